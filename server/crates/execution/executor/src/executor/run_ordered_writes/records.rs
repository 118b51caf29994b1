//! Reads the outcome of a write from its writer's two records, and stores rejections in them.

use std::time::Duration;

use kalam_engine::InjectedBug;
use kalam_engine::cluster::UserRows;
use kalam_model::writer_record::{WriterEntry, WriterKey, WriterOutcome, WriterRecord, WriterStep};
use kalam_model::{
    ApplyResult, Caller, RequestRecord, ServerError, Slot, Timestamp, WriteCommand,
    versioned_msgpack,
};
use kalam_query::request::idempotency::{RequestKey, WriteResult};
use kalam_query::request::statement_env::ExecutorState;
use kalam_query::request::write_batch::WriteStatus;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::{self, StatementResult};
use kalam_store::Snapshot;
use kalam_store::idempotent_requests::{self, writer_records};

use super::WriteShape;
use crate::statements::commit;
use crate::statements::transaction::one_request::{COMMITTED, STARTED};

/// The records of a writer, as they concern the one write of `key`.
pub(super) struct Records<'a> {
    pub state: &'a ExecutorState,
    pub caller: &'a Caller,
    pub key: &'a WriterKey,
    pub shape: &'a WriteShape,
}

impl Records<'_> {
    /// Returns the writer's highest number, and the write's final outcome if it has one.
    pub async fn find(&self) -> Result<(u64, Option<WriteStatus>), Error> {
        let (last, status, is_final) = self.read()?;
        match status {
            // The request that has stored the rejection was interrupted between the two records.
            Some(WriteStatus::Rejected(error)) if !is_final => {
                Ok((last, Some(Box::pin(self.reject(error)).await?)))
            }
            status => Ok((last, status)),
        }
    }

    /// Returns the outcome to report for an attempt. A duplicate of the request may have decided otherwise.
    pub async fn settle(&self, attempt: WriteStatus) -> Result<WriteStatus, Error> {
        let is_used = |error: &ServerError| error.details.as_deref() == Some("WRITER_CONFLICT");
        match attempt {
            WriteStatus::Rejected(error) => Box::pin(self.reject(error)).await,
            WriteStatus::Retry(error) if is_used(&error) => {
                self.catch_up().await?;
                self.find().await?.1.ok_or(Error::WriterConflict)
            }
            status => Ok(status),
        }
    }

    /// Stores a rejection in both records, after which no delayed duplicate can commit. Returns the final outcome.
    async fn reject(&self, error: ServerError) -> Result<WriteStatus, Error> {
        if self
            .state
            .engine
            .injected_bugs()
            .has(InjectedBug::RejectionsNotStored)
        {
            return Ok(WriteStatus::Rejected(error));
        }
        let [user, shared] = WriterRecord::slots_of(&self.shape.user);
        let stored = futures::try_join!(self.store(user, &error), self.store(shared, &error))?;
        if stored == (true, true) {
            return Ok(WriteStatus::Rejected(error));
        }
        self.catch_up().await?;
        self.read()?.1.ok_or(Error::WriterConflict)
    }

    /// Returns false if the record already has the write's number, or a higher one.
    async fn store(&self, slot: Slot, error: &ServerError) -> Result<bool, Error> {
        let key = RequestKey::of_writer(self.caller, self.key.clone());
        let impersonated = Some(&self.shape.user).filter(|user| **user != key.user);
        let command = WriteCommand {
            time: Timestamp::now(),
            request: Some(RequestRecord {
                answer: versioned_msgpack::encode(error),
                on_behalf_of: Vec::from_iter(impersonated.cloned()),
                ..key.record(slot, &[])
            }),
            writer_step: Some(Box::new(WriterStep {
                slot,
                key: self.key.clone(),
                outcome: WriterOutcome::Rejected(error.code),
            })),
            ..WriteCommand::default()
        };
        let applied = self.state.engine.write(command).await?;
        Ok(matches!(applied, ApplyResult::Written(_)))
    }

    async fn catch_up(&self) -> Result<Duration, Error> {
        let (engine, rows) = (&self.state.engine, UserRows::of(&self.shape.user));
        Ok(engine.catch_up_with(rows, Duration::ZERO).await?)
    }

    /// Returns the highest number, the write's outcome, and whether both records have passed the write's number.
    fn read(&self) -> Result<(u64, Option<WriteStatus>, bool), Error> {
        let (snapshot, write) = (self.state.engine.snapshot(), self.key.writes[0]);
        let get = |slot| writer_records::get(&snapshot, slot, &self.caller.user, &self.key.id);
        let [user, shared] = WriterRecord::slots_of(&self.shape.user).map(get);
        let (user, shared) = (user?, shared?);
        // A commit takes precedence, because a duplicate can fail on the rows that the commit has written.
        let entries = [user.find(write.0), shared.find(write.0)].into_iter();
        let is_rejection =
            |entry: &WriterEntry| matches!(entry.outcome, WriterOutcome::Rejected(_));
        let status = match entries
            .flatten()
            .min_by_key(|(entry, _)| is_rejection(entry))
        {
            None => None,
            Some((entry, at)) if entry.writes[at] != write => return Err(Error::WriterConflict),
            Some((entry, at)) => Some(self.status_of(&snapshot, entry, at)?),
        };
        let is_final = user.last.min(shared.last) >= write.0;
        Ok((user.last.max(shared.last), status, is_final))
    }

    /// Rebuilds the outcome of the write at position `at` of an entry. Its rows and messages may have expired.
    fn status_of(
        &self,
        snapshot: &Snapshot,
        entry: &WriterEntry,
        at: usize,
    ) -> Result<WriteStatus, Error> {
        let (slot, id) = &entry.response;
        let stored = idempotent_requests::get(snapshot, *slot, &self.caller.user, id)?;
        let mut results = match (&entry.outcome, stored) {
            (WriterOutcome::Rejected(_), Some(stored)) => {
                let error = versioned_msgpack::decode(&stored.answer).map_err(Error::library)?;
                return Ok(WriteStatus::Rejected(error));
            }
            (WriterOutcome::Rejected(code), None) => {
                let message = "the write was rejected earlier, and the reason has expired";
                return Ok(WriteStatus::Rejected(ServerError::new(*code, message)));
            }
            (WriterOutcome::Committed(_), Some(stored)) => {
                let first_seq = stored.outcome.first_seq;
                let mut results = WriteResult::decode_all(&stored.into_answer(Timestamp::now()))?;
                (results.iter_mut()).try_for_each(|result| result.reserve(&self.state.unsent))?;
                commit::finish(results, first_seq)
            }
            (WriterOutcome::Committed(row_counts), None) => {
                Vec::from_iter(row_counts.iter().map(|count| StatementResult {
                    row_count: *count,
                    message: None,
                    ..result::message(&self.shape.user, "")
                }))
            }
        };
        if entry.writes.len() > 1 {
            results = Vec::from_iter(results.into_iter().nth(at));
        }
        if self.shape.is_transaction {
            results.insert(0, result::message(&self.caller.user, STARTED));
            results.push(result::message(&self.caller.user, COMMITTED));
        }
        for result in &mut results {
            result::reserve_unsent(result, &self.state.unsent);
        }
        Ok(WriteStatus::Committed(results))
    }
}
