//! Decides when a Kafka connector reconnects. A partition that has failed waits until then, while the others continue.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Error;
use crate::task::{RESTART_SECONDS_MAX, TaskContext, backoff_seconds};

/// The age at which a connector reconnects, to learn of new partitions. Brokers close idle connections after twice this time.
const METADATA_AGE_MAX: Duration = Duration::from_secs(300);

/// The deadline of one set of connections, which the first failure replaces with the time of the retry.
pub(crate) struct ReconnectTimer<'a> {
    task: &'a TaskContext,
    refresh_at: Instant,
    retry_at: OnceLock<Instant>,
}

impl<'a> ReconnectTimer<'a> {
    /// Starts the timer. `outage` is the reason why some partitions are already unavailable.
    pub fn start(task: &'a TaskContext, outage: Option<&Error>) -> Self {
        let timer = Self {
            task,
            refresh_at: Instant::now() + METADATA_AGE_MAX,
            retry_at: OnceLock::new(),
        };
        if let Some(error) = outage {
            timer.record_failure(error);
        }
        timer
    }

    pub fn deadline(&self) -> Instant {
        *self.retry_at.get().unwrap_or(&self.refresh_at)
    }

    pub fn is_due(&self) -> bool {
        Instant::now() >= self.deadline()
    }

    /// Schedules the retry. Only the first failure counts, so that the delay does not depend on the number of partitions.
    pub fn record_failure(&self, error: &Error) {
        self.retry_at.get_or_init(|| {
            let seconds = backoff_seconds(self.task.record_failure(error), RESTART_SECONDS_MAX);
            Instant::now() + Duration::from_secs(seconds.into())
        });
    }

    /// Counts records. The connector stays in the state `retrying` while any partition waits.
    pub fn record_progress(&self, processed: usize) {
        match self.retry_at.get() {
            Some(_) => self
                .task
                .activity(|activity| activity.processed += processed as u64),
            None => self.task.record_success(processed),
        }
    }
}
