//! Adds the start of a subscription to its totals, and prepares its query for the log of failed and slow operations.

use std::sync::Arc;
use std::time::Instant;

use kalam_link_core::message::LiveErrorCode;
use kalam_model::UserId;
use kalam_sql::LiveSelect;
use kalam_state::statement_log::{
    LogEntry, NOT_PARSED, Operation, redacted, redacted_without_quoted_names,
};

use super::{LoadJob, LoadOutcome};
use crate::service::Live;

/// The facts about a starting subscription that outlive its job.
pub(super) struct SubscribeTimer {
    live: Arc<Live>,
    user: UserId,
    sql: Box<str>,
    started: Instant,
}

impl LoadJob {
    /// Returns `None` unless the job starts a subscription.
    pub(super) fn start_timer(&self) -> Option<SubscribeTimer> {
        let (sql, _) = self.query()?;
        Some(SubscribeTimer {
            live: Arc::clone(&self.live),
            user: self.user().clone(),
            sql: sql.into(),
            started: Instant::now(),
        })
    }
}

impl SubscribeTimer {
    pub(super) fn finish(self, outcome: &mut LoadOutcome) {
        let (state, took) = (&self.live.state, self.started.elapsed());
        let is_missing_table = matches!(outcome, LoadOutcome::Failed(failure) if matches!(failure.code, LiveErrorCode::NotFound));
        if state.statement_log.is_slow(took) {
            state.statement_log.push(LogEntry {
                sql: Some(self.loggable_sql(is_missing_table)),
                slow: Some(took),
                ..LogEntry::new(Operation::Subscription, Some(&self.user))
            });
        }
        match outcome {
            LoadOutcome::Failed(failure) => {
                failure.sql = Some(self.loggable_sql(is_missing_table).into())
            }
            _ => (state
                .statement_totals
                .of(Operation::Subscription, &self.sql))
            .add(took, 0),
        }
    }

    fn loggable_sql(&self, is_missing_table: bool) -> String {
        match LiveSelect::parse(&self.sql, self.live.catalog().public_schema()) {
            Ok(_) if is_missing_table => redacted_without_quoted_names(&self.sql),
            Ok(_) => redacted(&self.sql),
            Err(_) => NOT_PARSED.to_owned(),
        }
    }
}
