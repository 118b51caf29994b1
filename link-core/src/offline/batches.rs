//! Sends the outbox's pending writes in batches, and retries until each has an outcome.

use std::collections::VecDeque;

use super::OfflineOutput;
use super::outbox::{Outbox, Outcome};
use super::storage::error;
use crate::http::write_queue::batch_body;
use crate::ids::UserId;
use crate::json::{Object, field, items, number_field, text_field};
use crate::random::Random;
use crate::session::BackoffOptions;
use crate::time::Millis;

type Outputs = VecDeque<OfflineOutput>;

/// The sender of one tab.
#[derive(Debug)]
pub(super) struct Batches {
    user: UserId,
    random: Random,
    in_flight: Option<Batch>,
    /// A batch that has failed with `WRITER_CONFLICT`, until the outbox has been read again.
    conflict: Option<Batch>,
    /// The highest number that is sent alone, because its batch was rejected as a whole.
    last_suspect: u64,
    /// A write whose request was rejected as a whole, and the error. An earlier attempt may have committed, so its number is
    /// sent with invalid SQL, to which the server responds with the stored outcome or a rejection. So is a cancelled write.
    unsendable: Option<(u64, String)>,
    failures: u32,
    not_before: Millis,
    deadline: Option<Millis>,
    delay: Option<String>,
}

/// The state of the outbox at the time a batch was sent.
#[derive(Debug)]
struct Batch {
    writer: String,
    first: u64,
    last: u64,
    confirmed: u64,
}

impl Batches {
    pub fn new(user: UserId, random: &str) -> Self {
        let seed = random
            .bytes()
            .fold(0, |seed: u64, byte| seed.rotate_left(7) ^ u64::from(byte));
        Self {
            user,
            random: Random::new(seed),
            in_flight: None,
            conflict: None,
            last_suspect: 0,
            unsendable: None,
            failures: 0,
            not_before: Millis(0),
            deadline: None,
            delay: None,
        }
    }

    pub const fn deadline(&self) -> Option<Millis> {
        self.deadline
    }

    pub const fn retry(&mut self) {
        self.not_before = Millis(0);
    }

    /// Sends the next batch if it is due.
    pub fn advance(&mut self, outbox: &mut Outbox, now: Millis, outputs: &mut Outputs) {
        self.deadline = None;
        if let Some(failure) = outbox.failure.take() {
            self.back_off(failure, now, outputs);
        }
        if self.in_flight.is_some() || !outbox.is_current() {
            return;
        }
        if let Some(batch) = self.conflict.take()
            && batch.writer == outbox.head.writer
            && outbox.settled() < batch.first
        {
            // No other tab has the outcome, so a copy of the storage has used these numbers.
            let unknown = error(
                "COMMIT_UNKNOWN",
                "a copy of the offline data has sent writes too, so this one may or may not have committed",
            );
            outbox.outcomes = outbox
                .pending
                .iter()
                .map(|write| (write.number, Err(unknown.clone())))
                .collect();
            outbox.needs_new_writer = !outbox.outcomes.is_empty();
            return;
        }
        let Some(due) = outbox.pending.iter().map(|write| write.due).min() else {
            return self.set_delay(None, outputs);
        };
        if now < due.max(self.not_before) {
            self.deadline = Some(due.max(self.not_before));
            return;
        }
        self.send(outbox, outputs);
    }

    fn send(&mut self, outbox: &Outbox, outputs: &mut Outputs) {
        let mut writer = Object::new();
        writer.text("id", &outbox.head.writer);
        writer.raw("durable", "true");
        writer.text("account", self.user.as_str());
        let first = outbox.pending[0].number;
        let offered = if first <= self.last_suspect {
            1
        } else {
            usize::MAX
        };
        let writes = outbox.pending.iter().take(offered);
        let mut writes = writes.map(|write| {
            let request = write
                .request()
                .filter(|_| self.error_of(write.number).is_none() && !outbox.is_cancelled(write));
            (write.number, &*write.id, request.unwrap_or(r#"{"sql":""}"#))
        });
        let (body, count) = batch_body(Some(&writer.end()), &mut writes);
        self.in_flight = Some(Batch {
            writer: outbox.head.writer.clone(),
            first,
            last: outbox.pending[count - 1].number,
            confirmed: outbox.head.confirmed,
        });
        outputs.push_back(OfflineOutput::Send(body));
    }

    fn error_of(&self, number: u64) -> Option<&str> {
        let (unsendable, error) = self.unsendable.as_ref()?;
        (*unsendable == number).then_some(error)
    }

    pub fn responded(
        &mut self,
        status: u16,
        body: &str,
        outbox: &mut Outbox,
        now: Millis,
        outputs: &mut Outputs,
    ) {
        let Some(batch) = self
            .in_flight
            .take()
            .filter(|batch| batch.writer == outbox.head.writer)
        else {
            return;
        };
        let outcomes = items(body, "outcomes").into_iter();
        outbox.outcomes = outcomes
            .filter_map(|outcome| self.final_outcome(outcome, outbox))
            .collect();
        let has_progress = !outbox.outcomes.is_empty();
        if has_progress {
            self.failures = 0;
            if number_field(body, "last").is_some_and(|last| last < batch.confirmed) {
                let message =
                    "the server has lost committed writes, probably because a backup was restored";
                outputs.push_back(OfflineOutput::Error(error("WRITES_LOST", message)));
            }
        }
        let failure = field(body, "error").filter(|error| field(error, "code").is_some());
        let is_sendable = self.error_of(batch.first).is_none();
        match (status, failure) {
            (200, _) if field(body, "outcomes").is_some() => self.set_delay(None, outputs),
            (_, Some(failure))
                if text_field(failure, "details").is_some_and(|it| it == "WRITER_CONFLICT") =>
            {
                outbox.mark_stale();
                self.conflict = Some(batch);
            }
            // A proxy's 403 may be about one write's content. The writes before that one can still commit.
            (400 | 403 | 413, _) if batch.first < batch.last => self.last_suspect = batch.last,
            (400, Some(failure)) if is_sendable => {
                self.unsendable = Some((batch.first, failure.to_owned()))
            }
            (413, _) if is_sendable => {
                let too_large = error(
                    "BODY_TOO_LARGE",
                    "the write is too large for the server or a proxy",
                );
                self.unsendable = Some((batch.first, too_large));
            }
            (_, Some(failure)) => self.back_off(failure.to_owned(), now, outputs),
            (_, None) => {
                let unexpected = error(
                    "PROTOCOL",
                    &format!("unexpected response with status {status}"),
                );
                self.back_off(unexpected, now, outputs);
            }
        }
    }

    fn back_off(&mut self, failure: String, now: Millis, outputs: &mut Outputs) {
        let bound_ms = BackoffOptions::default()
            .delay_bound_ms(self.failures)
            .unwrap_or_default();
        self.failures = self.failures.saturating_add(1);
        self.not_before = now.plus_ms(self.random.up_to(bound_ms));
        self.set_delay(Some(failure), outputs);
    }

    fn set_delay(&mut self, delay: Option<String>, outputs: &mut Outputs) {
        if self.delay != delay {
            self.delay.clone_from(&delay);
            outputs.push_back(OfflineOutput::Delay(delay));
        }
    }

    /// Reads an outcome of a response. Returns `None` if the write must be sent again, or is no longer pending.
    fn final_outcome(&self, outcome: &str, outbox: &Outbox) -> Option<Outcome> {
        let number = number_field(outcome, "number")?;
        let index = outbox
            .pending
            .binary_search_by_key(&number, |write| write.number)
            .ok()?;
        let is_empty = |result: &&str| number_field(result, "row_count") == Some(0);
        let needs_row = || field(&outbox.pending[index].text, "needs_row") == Some("true");
        let result = match &*text_field(outcome, "status")? {
            "committed" if items(outcome, "results").iter().all(is_empty) && needs_row() => {
                Err(error(
                    "NOT_FOUND",
                    "the row does not exist, or no policy allows the change",
                ))
            }
            "committed" => Ok(field(outcome, "results")?.to_owned()),
            "rejected" if outbox.is_cancelled(&outbox.pending[index]) => {
                Err(error("CANCELLED", "the write was cancelled"))
            }
            "rejected" => Err(self
                .error_of(number)
                .or(field(outcome, "error"))?
                .to_owned()),
            _ => return None,
        };
        Some((number, result))
    }
}
