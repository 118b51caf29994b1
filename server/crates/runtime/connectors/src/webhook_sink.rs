//! Sends a topic's messages to a webhook: one request per message, in order for each user, and concurrently across users.
//!
//! A user's next message is sent only after the acknowledgement of the previous one is durable. A crash therefore repeats at most
//! the last message of each user.

mod endpoint;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kalam_engine::topics::{Delivery, Pacing, SinkConsumer};
use kalam_model::TableId;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::endpoint::Endpoint;
use crate::error::Error;
use crate::event;
use crate::options::Options;
use crate::task::{TaskContext, backoff_seconds};

const CONCURRENCY_DEFAULT: u32 = 16;
const CONCURRENCY_MAX: u32 = 256;
const RETRY_SECONDS_MAX: u32 = 3_600;

/// The number of consecutive failures after which the sink sends one request at a time, with a pause before each.
const FAILURES_BEFORE_PROBING: u32 = 20;
const PROBE_PAUSE: Duration = Duration::from_millis(20);

/// The statuses that describe the receiver's load rather than one message.
const OVERLOAD_STATUSES: [u16; 4] = [429, 502, 503, 504];

/// The number of delivered messages that can wait for the next acknowledgement.
const UNACKNOWLEDGED_MAX: usize = 1_024;

/// The validated options of a webhook sink.
pub(crate) struct WebhookSink {
    pub endpoint: Endpoint,
    concurrency: usize,
    attempts_max: Option<u32>,
}

/// The state that the requests of a running sink share.
struct RunningSink {
    sink: WebhookSink,
    task: TaskContext,
    consumer: SinkConsumer,
    /// The start of each `webhook-id`. It has no full stop, which separates the signed fields.
    id_prefix: String,
    /// The messages to acknowledge, or the error that ends the run.
    finished: mpsc::Sender<Result<Delivery, Error>>,
    /// Whether the receiver has reported an overload since the last success. The sink then probes too.
    is_overloaded: AtomicBool,
    /// The end of the wait that an overloaded receiver has requested.
    paused_until: watch::Sender<Instant>,
}

impl WebhookSink {
    pub fn new(mut options: Options) -> Result<Self, Error> {
        let sink = Self {
            endpoint: Endpoint::new(&mut options)?,
            concurrency: options
                .number("CONCURRENCY", CONCURRENCY_MAX)?
                .unwrap_or(CONCURRENCY_DEFAULT) as usize,
            attempts_max: options.number("MAX_ATTEMPTS", u32::MAX)?,
        };
        options.finish().map(|()| sink)
    }

    /// Runs until the database fails or the receiver is gone.
    pub async fn run(self, task: &TaskContext, topic: &TableId) -> Result<(), Error> {
        let (finished, unacknowledged) = mpsc::channel(UNACKNOWLEDGED_MAX);
        let running = Arc::new(RunningSink {
            sink: self,
            task: task.clone(),
            consumer: task.consumer(topic)?,
            id_prefix: format!("{}-{}", topic.namespace, topic.name),
            finished,
            is_overloaded: AtomicBool::new(false),
            paused_until: watch::Sender::new(Instant::now()),
        });
        task.record_success(0);
        tokio::try_join!(running.dispatch(), running.acknowledge(unacknowledged)).map(drop)
    }
}

impl RunningSink {
    /// Leases a message only when it can be sent immediately, so that its lease outlasts its request.
    async fn dispatch(self: &Arc<Self>) -> Result<(), Error> {
        let (mut requests, mut paused_until) =
            (JoinSet::<()>::new(), self.paused_until.subscribe());
        loop {
            let resume_at = *paused_until.borrow_and_update();
            if resume_at > Instant::now() {
                tokio::time::sleep_until(resume_at).await;
            }
            let is_probing = self.is_overloaded.load(Ordering::Relaxed)
                || self
                    .task
                    .activity(|activity| activity.consecutive_failures >= FAILURES_BEFORE_PROBING);
            let free =
                if is_probing { 1 } else { self.sink.concurrency }.saturating_sub(requests.len());
            let finished = if free == 0 {
                requests.join_next().await
            } else {
                requests.try_join_next()
            };
            if let Some(finished) = finished {
                finished.map_err(|_| Error::Panicked)?;
                continue;
            }
            if is_probing {
                tokio::time::sleep(PROBE_PAUSE).await;
            }
            let consumed = tokio::select! {
                biased;
                _ = paused_until.changed() => continue,
                consumed = self.consumer.consume(free, Pacing::OnePerUser) => consumed?,
            };
            for delivery in consumed.deliveries {
                let running = Arc::clone(self);
                requests.spawn(async move {
                    if let Some(outcome) = running.deliver(delivery).await.transpose() {
                        // If the sink has stopped, the message is redelivered.
                        let _ = running.finished.send(outcome).await;
                    }
                });
            }
        }
    }

    /// Returns the message if it is to be acknowledged.
    async fn deliver(&self, mut delivery: Delivery) -> Result<Option<Delivery>, Error> {
        let (partition, offset) = (delivery.partition, delivery.message.offset);
        let id = format!(
            "{}-{partition}-{offset}-{}",
            self.id_prefix, delivery.message.at.0
        );
        let body = event::body(&delivery.message);
        // The acknowledgement needs only the offset.
        delivery.message.payload = String::new();
        match self.sink.endpoint.post(&id, body).await {
            Ok(()) => {
                self.is_overloaded.store(false, Ordering::Relaxed);
                self.task.record_success(1);
            }
            Err(error) if error.stops_connector() => return Err(error),
            Err(error) => {
                let requested_seconds = self.throttle(&error);
                self.task.record_failure(&error);
                if self
                    .sink
                    .attempts_max
                    .is_none_or(|max| delivery.attempt < max)
                {
                    let seconds = retry_seconds(delivery.attempt).max(requested_seconds);
                    self.consumer.retry_later(&delivery, seconds).await?;
                    return Ok(None);
                }
                tracing::warn!(connector = %self.task.def.id, partition, offset, "a message is skipped after MAX_ATTEMPTS");
                self.consumer.give_up(&delivery).await?;
            }
        }
        Ok(Some(delivery))
    }

    /// Slows the whole sink down if the receiver is overloaded. Returns the seconds of the response's `Retry-After`, or 0.
    fn throttle(&self, error: &Error) -> u32 {
        let Error::Status {
            status,
            retry_after_seconds,
        } = error
        else {
            return 0;
        };
        if OVERLOAD_STATUSES.contains(status) {
            self.is_overloaded.store(true, Ordering::Relaxed);
            if let Some(seconds) = *retry_after_seconds {
                let requested = Instant::now() + Duration::from_secs(seconds.into());
                self.paused_until
                    .send_modify(|until| *until = requested.max(*until));
            }
        }
        retry_after_seconds.unwrap_or(0)
    }

    /// Acknowledges in batches, which share an fsync.
    async fn acknowledge(
        &self,
        mut queue: mpsc::Receiver<Result<Delivery, Error>>,
    ) -> Result<(), Error> {
        let mut batch = Vec::new();
        while queue.recv_many(&mut batch, UNACKNOWLEDGED_MAX).await > 0 {
            let deliveries = batch.drain(..).collect::<Result<Vec<_>, _>>()?;
            self.consumer.acknowledge(&deliveries).await?;
        }
        Ok(())
    }
}

/// Returns the backoff plus a random jitter of up to half, so that messages that failed together are not retried together.
fn retry_seconds(attempt: u32) -> u32 {
    let backoff = backoff_seconds(attempt, RETRY_SECONDS_MAX);
    backoff + RandomState::new().hash_one(attempt) as u32 % (backoff / 2 + 1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn retries_are_spread_after_their_backoff() {
        let delays = BTreeSet::from_iter((0..1_000).map(|_| super::retry_seconds(4)));
        assert_eq!(Vec::from_iter(delays), [8, 9, 10, 11, 12]);
    }
}
