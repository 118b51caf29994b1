//! Writes the audit records of `EXECUTE AS USER`, and of a `CONSUME` that returns other users' rows.
//!
//! A worker that streams an answer impersonates its user hundreds of times. A node therefore records queries and writes
//! once per actor, user, set of tables and minute.
//!
//! Committing a record first would cost a write a second fsync. A single node instead queues the record
//! directly before the write, so the two usually share a commit. The write is never committed without its record, and no
//! response is sent before the record is committed.

use kalam_model::{AuditRecord, Timestamp, UserId};
use kalam_query_runtime::Error;
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use super::statement_env::ExecutorState;

/// The time for which a record covers repetitions.
const COVERED_MS: u64 = 60_000;

/// The number of records that are remembered. Forgetting one only causes an additional record.
const REMEMBERED_MAX: usize = 8_192;

/// The actor, the action, the impersonated user or the topic, and the table names.
type Key = (UserId, String, String, String);

/// The times of the latest records. A record is added only after its commit, so no statement relies on one that is lost.
pub struct RecentImpersonations(Cache<Key, Timestamp>);

impl Default for RecentImpersonations {
    fn default() -> Self {
        Self(Cache::new(REMEMBERED_MAX))
    }
}

impl RecentImpersonations {
    fn covers(&self, record: &AuditRecord) -> bool {
        let recorded_at = key_of(record).and_then(|key| self.0.get(&key));
        recorded_at.is_some_and(|at| (at..at.plus_ms(COVERED_MS)).contains(&record.at))
    }
}

/// Returns `None` for a statement without tables, which is always recorded.
fn key_of(record: &AuditRecord) -> Option<Key> {
    Some((
        record.actor.clone(),
        record.action.clone(),
        record.target.clone(),
        record.details.clone()?,
    ))
}

/// An audit record that is written at most once: with the statement's first command, or before its response.
pub struct PendingAudit(Mutex<Option<AuditRecord>>);

impl PendingAudit {
    /// Takes a record whose `details` are the statement's tables, and drops it if a recent record covers it.
    pub fn new(state: &ExecutorState, record: AuditRecord) -> Self {
        Self(Mutex::new(
            (!state.impersonations.covers(&record)).then_some(record),
        ))
    }

    /// Writes the record, unless it was already written.
    pub async fn write(&self, state: &ExecutorState) -> Result<(), Error> {
        let Some(record) = self.0.lock().take() else {
            return Ok(());
        };
        let (key, at) = (key_of(&record), record.at);
        state.engine.audit(record).await?;
        if let Some(key) = key {
            state.impersonations.0.insert(key, at);
        }
        Ok(())
    }

    /// Runs `write` with the record queued ahead of it.
    pub async fn before<T>(
        &self,
        state: &ExecutorState,
        write: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        if state.engine.cluster().is_some() {
            // In a cluster, a queued command can time out while a later one is still applied.
            self.write(state).await?;
            return write.await;
        }
        let (audited, written) = futures::future::join(self.write(state), write).await;
        audited.and(written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_covers_one_minute() {
        let record = |ms| AuditRecord {
            at: Timestamp::from_unix_ms(ms),
            actor: UserId::new("agent").unwrap(),
            as_user: UserId::new("ann"),
            action: "EXECUTE_AS".to_owned(),
            target: "ann".to_owned(),
            result: "allowed".to_owned(),
            details: Some("chat.messages".to_owned()),
            request_id: None,
            address: None,
        };
        let (recent, first) = (RecentImpersonations::default(), record(1_000));
        recent.0.insert(key_of(&first).unwrap(), first.at);
        let covered = [999, 1_000, 60_999, 61_000].map(|ms| recent.covers(&record(ms)));
        assert_eq!(covered, [false, true, true, false]);
    }
}
