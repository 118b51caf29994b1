//! One tab's copy of the stored writes, and the commits that change them. `batches` sends the writes.
//!
//! A commit that conflicts with another tab's is built again after the tab has read the changes. The tab's own commits and
//! those that it reads take effect through the same code.

mod changes;
mod read;

use std::collections::VecDeque;
use std::sync::Arc;

use super::storage::{
    COMMITTED, Commit, OUTBOX, StorageRequest, StorageResponse, error, write_key,
};
use super::stored_write::{Patch, StoredWrite, WriteState};
use super::{Now, OfflineOutput};
use crate::http::write_queue::BATCH_BYTES_MAX;
use crate::json::{Object, field, number_field, one_value, text_field};

/// The limits on the committed writes whose patches are kept for closed queries.
const COMMITTED_MAX: usize = 1_000;
const COMMITTED_BYTES_MAX: usize = 2_000_000;

type Outputs = VecDeque<OfflineOutput>;

/// The value of the key `HEAD`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Head {
    pub writer: String,
    /// The highest number that has been assigned.
    last: u64,
    /// The highest number with a stored outcome. All lower ones have one too.
    pub settled: u64,
    /// The highest number that the server has reported as committed by `writer`.
    pub confirmed: u64,
    /// A counter of the changes to rejected writes, and of cancellations.
    rejections: u64,
}

/// The outcome of a write, with the JSON text of its results or of its error.
pub(super) type Outcome = (u64, Result<String, String>);

/// The stored writes.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The value of the key `IDENTITY`, once it is known.
    identity: Option<String>,
    random: String,
    keeps_ms: u64,
    pub head: Head,
    is_open: bool,
    is_stale: bool,
    step: Step,
    unstored: Vec<StoredWrite>,
    pub pending: VecDeque<StoredWrite>,
    committed: VecDeque<StoredWrite>,
    committed_bytes: usize,
    rejected: Vec<StoredWrite>,
    /// The outcomes that are not stored yet.
    pub outcomes: Vec<Outcome>,
    /// Whether the next commit replaces the writer.
    pub needs_new_writer: bool,
    dismissed: Vec<String>,
    /// The ids of the writes whose cancellation is requested, and of those whose cancellation is stored.
    cancelling: Vec<String>,
    cancelled: Vec<String>,
    /// The keys that the next commit deletes too.
    obsolete: Vec<String>,
    /// `Some` while an erasure is requested, with whether it may discard pending writes.
    erasure: Option<bool>,
    /// The error of the last storage request, until `batches` has taken it.
    pub failure: Option<String>,
    /// A counter of the changes to the patches.
    pub version: u64,
}

/// The storage request that is next, or in flight. It is only left after a response, so that a request can be repeated.
#[derive(Debug, Default)]
enum Step {
    #[default]
    Idle,
    ReadHead,
    /// Scans the last of `prefixes`, and collects the entries.
    ReadWrites {
        head: Head,
        prefixes: Vec<String>,
        entries: Vec<(String, String)>,
    },
    Create(Commit),
    /// The commit stores `head` and the first `added` unstored writes.
    Change {
        commit: Commit,
        head: Head,
        added: usize,
    },
    ReadAll,
    Erase(Commit),
    Closed,
}

impl Head {
    fn parse(text: &str) -> Self {
        let number = |name| number_field(text, name).unwrap_or_default();
        Self {
            writer: text_field(text, "writer").unwrap_or_default(),
            last: number("last"),
            settled: number("settled"),
            confirmed: number("confirmed"),
            rejections: number("rejections"),
        }
    }

    fn encode(&self) -> String {
        let mut head = Object::new();
        head.text("writer", &self.writer);
        head.number("last", Some(self.last));
        head.number("settled", Some(self.settled));
        head.number("confirmed", Some(self.confirmed));
        head.number("rejections", Some(self.rejections));
        head.end()
    }
}

impl Outbox {
    pub fn new(random: &str, keeps_ms: u64) -> Self {
        Self {
            random: random.to_owned(),
            keeps_ms,
            is_stale: true,
            ..Self::default()
        }
    }

    pub fn identity(&self) -> Option<&str> {
        self.identity.as_deref()
    }

    pub const fn settled(&self) -> u64 {
        self.head.settled
    }

    /// Returns whether the copy is as recent as this tab knows, and has every outcome that this tab has received.
    pub fn is_current(&self) -> bool {
        let is_reading = !matches!(self.step, Step::Idle | Step::Change { .. });
        let awaits_cancellation =
            |write: &StoredWrite| self.cancelling.contains(&write.id) && !self.is_cancelled(write);
        self.is_open
            && !self.is_stale
            && !is_reading
            && self.outcomes.is_empty()
            && !self.pending.iter().any(awaits_cancellation)
            && self.erasure.is_none()
    }

    /// Returns the patches of the writes after `covered`, in order.
    pub fn patches(&self, covered: u64) -> impl Iterator<Item = &Arc<Patch>> {
        let writes = self
            .committed
            .iter()
            .chain(&self.pending)
            .chain(&self.unstored);
        writes
            .filter(move |write| write.number > covered && !self.is_cancelled(write))
            .flat_map(|write| &write.patches)
    }

    pub fn add(&mut self, id: &str, write: &str, now: Now, outputs: &mut Outputs) {
        let mut text = Object::extending(one_value(write).unwrap_or_default());
        text.text("id", id);
        text.number("at", Some(now.unix_ms));
        let write = StoredWrite::parse(u64::MAX, text.end(), now.monotonic);
        let invalid = match write.request().map(str::len) {
            Some(..=BATCH_BYTES_MAX) => {
                self.version += 1;
                return self.unstored.push(write);
            }
            Some(_) => error(
                "STATEMENT_TOO_LARGE",
                "a write of the outbox can have at most 1 MB",
            ),
            None => error(
                "INVALID_INPUT",
                "the write is not valid JSON with a `request`",
            ),
        };
        outputs.push_back(write.event(WriteState::Failed, &invalid));
    }

    pub fn dismiss(&mut self, id: &str) {
        self.dismissed.push(id.to_owned());
    }

    pub fn cancel(&mut self, id: &str) {
        self.cancelling.push(id.to_owned());
    }

    pub fn is_cancelled(&self, write: &StoredWrite) -> bool {
        self.cancelled.contains(&write.id)
    }

    /// Adds a copy of the rejected write `id`.
    pub fn resubmit(&mut self, id: &str, new_id: &str, now: Now) {
        let rejected = self.undismissed(id).map_or("{}", |write| &write.text);
        let mut text = Object::new();
        for name in ["request", "patches", "needs_row"] {
            if let Some(value) = field(rejected, name) {
                text.raw(name, value);
            }
        }
        text.text("id", new_id);
        text.number("at", Some(now.unix_ms));
        let mut write = StoredWrite::parse(u64::MAX, text.end(), now.monotonic);
        // Without a request, the write fails before it is stored.
        write.replaces = Some(id.to_owned());
        self.unstored.push(write);
        self.version += 1;
    }

    fn undismissed(&self, id: &str) -> Option<&StoredWrite> {
        self.rejected
            .iter()
            .find(|write| write.id == id && write.request().is_some())
    }

    pub const fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    pub const fn erase(&mut self, discards_pending: bool) {
        (self.erasure, self.is_stale) = (Some(discards_pending), true);
    }

    /// Drops the oldest committed patches that exceed the limits. Open queries need those after `synced`.
    pub fn forget_patches(&mut self, synced: u64, unix_ms: u64) {
        while let Some(oldest) = self.committed.front()
            && oldest.number <= synced
            && (self.committed.len() > COMMITTED_MAX
                || self.committed_bytes > COMMITTED_BYTES_MAX
                || oldest.at.saturating_add(self.keeps_ms) < unix_ms)
        {
            self.committed_bytes -= oldest.text.len();
            self.obsolete.push(write_key(COMMITTED, oldest.number));
            self.committed.pop_front();
            self.version += 1;
        }
    }

    pub fn next_request(&mut self, outputs: &mut Outputs) -> Option<StorageRequest> {
        if let Step::Idle = self.step {
            self.step = if std::mem::take(&mut self.is_stale) {
                Step::ReadHead
            } else {
                self.next_change(outputs)?
            };
        }
        Some(match &self.step {
            Step::Idle | Step::Closed => return None,
            Step::ReadHead => StorageRequest::Scan(OUTBOX.to_owned()),
            Step::ReadWrites { prefixes, .. } => StorageRequest::Scan(prefixes.last()?.clone()),
            Step::ReadAll => StorageRequest::Scan(String::new()),
            Step::Create(commit) | Step::Change { commit, .. } | Step::Erase(commit) => {
                StorageRequest::Commit(commit.clone())
            }
        })
    }

    pub fn handle(&mut self, response: StorageResponse, now: Now, outputs: &mut Outputs) {
        use StorageResponse::{Committed, Conflict, Entries, Failed};
        self.step = match (std::mem::take(&mut self.step), response) {
            (step, Failed(message)) => self.fail(&step, &message, outputs),
            (Step::ReadHead, Entries(found)) => self.read_head(found, now, outputs),
            (
                Step::ReadWrites {
                    head,
                    mut prefixes,
                    mut entries,
                },
                Entries(found),
            ) => {
                prefixes.pop();
                entries.extend(found);
                self.read_writes(head, prefixes, entries, now, outputs)
            }
            (
                Step::Change {
                    commit,
                    head,
                    added,
                },
                Committed,
            ) => {
                self.adopt(head, commit.puts, added, now, outputs);
                outputs.push_back(OfflineOutput::Announce);
                Step::Idle
            }
            (Step::ReadAll, Entries(found)) => self.erase_entries(found, outputs),
            (Step::Erase(_), Committed) => {
                // Another tab may have saved a result since the scan.
                self.identity = None;
                outputs.push_back(OfflineOutput::Announce);
                Step::ReadAll
            }
            (Step::Erase(_), Conflict) if self.identity.is_none() => close(None, outputs),
            _ => Step::ReadHead,
        };
    }

    /// Fails the work that needed the storage. The outcomes are dropped, because the server returns them again.
    fn fail(&mut self, step: &Step, message: &str, outputs: &mut Outputs) -> Step {
        let failure = error(
            "LOCAL_STORAGE",
            &format!("the device's storage has failed: {message}"),
        );
        if !self.is_open || self.identity.is_none() {
            return close(Some(failure), outputs);
        }
        let failed = match step {
            Step::Change { added, .. } => *added,
            _ => self.unstored.len(),
        };
        let writes = self.unstored.drain(..failed);
        outputs.extend(writes.map(|write| write.event(WriteState::Failed, &failure)));
        if self.erasure.take().is_some() {
            outputs.push_back(OfflineOutput::EraseFailed(failure.clone()));
        }
        if !self.dismissed.is_empty() || !self.cancelling.is_empty() {
            self.dismissed.clear();
            self.cancelling.clear();
            outputs.push_back(OfflineOutput::Error(failure.clone()));
        }
        (self.outcomes, self.obsolete, self.needs_new_writer) = (Vec::new(), Vec::new(), false);
        self.failure = Some(failure);
        self.version += 1;
        Step::Idle
    }
}

fn close(error: Option<String>, outputs: &mut Outputs) -> Step {
    outputs.push_back(OfflineOutput::Closed(error));
    Step::Closed
}
