//! The context in which one revision of a connector runs.

use std::sync::Arc;

use kalam_engine::Engine;
use kalam_engine::connectors::Activity;
use kalam_engine::topics::SinkConsumer;
use kalam_model::connector::{ConnectorDef, SourcePosition, SourceStep};
use kalam_model::{Caller, Role, TableId, Timestamp};

use crate::error::Error;

/// The longest pause before a connector that has failed starts again.
pub(crate) const RESTART_SECONDS_MAX: u32 = 30;

/// A connector's access to the database.
#[derive(Clone)]
pub(crate) struct TaskContext {
    pub engine: Arc<Engine>,
    pub def: ConnectorDef,
}

impl TaskContext {
    /// Returns the owner with the current role.
    pub fn owner(&self) -> Result<Caller, Error> {
        let owner = self.def.owner.clone();
        match self.engine.users().active(&owner)? {
            Some(account) if account.role >= Role::Service => Ok(Caller::new(owner, account.role)),
            _ => Err(Error::UnfitOwner(owner)),
        }
    }

    pub fn consumer(&self, topic: &TableId) -> Result<SinkConsumer, Error> {
        Ok(SinkConsumer::open(
            Arc::clone(&self.engine),
            self.def.clone(),
            self.engine.topic(topic)?,
            self.owner()?,
        )?)
    }

    pub fn step(&self, from: u64, to: SourcePosition) -> SourceStep {
        SourceStep {
            source: self.def.id.clone(),
            number: self.def.number,
            revision: self.def.revision,
            from,
            to,
        }
    }

    pub fn activity<T>(&self, access: impl FnOnce(&mut Activity) -> T) -> T {
        access(
            self.engine
                .connector_activities()
                .entry(self.def.number)
                .or_default(),
        )
    }

    pub fn record_success(&self, processed: usize) {
        self.activity(|activity| {
            activity.processed += processed as u64;
            activity.consecutive_failures = 0;
        });
    }

    /// Returns the number of consecutive failures. A failure is logged only if it differs from the last one or follows a quiet minute.
    pub fn record_failure(&self, error: &Error) -> u32 {
        const QUIET_MS: u64 = 60_000;
        let (message, now) = (error.to_string(), Timestamp::now());
        let (previous, consecutive) = self.activity(|activity| {
            activity.failures += 1;
            activity.consecutive_failures = activity.consecutive_failures.saturating_add(1);
            (
                activity.last_error.replace((message.clone(), now)),
                activity.consecutive_failures,
            )
        });
        if previous.is_none_or(|(last, at)| last != message || at.plus_ms(QUIET_MS) < now) {
            tracing::warn!(connector = %self.def.id, %error, "a connector has failed");
        }
        consecutive
    }
}

/// Returns the delay after this many failures, which doubles from one second.
pub(crate) fn backoff_seconds(failures: u32, max: u32) -> u32 {
    2_u32.saturating_pow(failures.saturating_sub(1)).min(max)
}
