//! Sends a topic's messages to a webhook: one request per message, in order for each user, and concurrently across users.
//!
//! A user's next message is sent only after the acknowledgement of the previous one is durable. A crash therefore repeats at most
//! the last message of each user.

mod endpoint;

use std::sync::Arc;
use std::time::Duration;

use kalam_engine::topics::{Delivery, Pacing, SinkConsumer};
use kalam_model::TableId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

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
    delivered: mpsc::Sender<Delivery>,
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

    /// Runs until the database fails. A failed request only delays the messages of its user.
    pub async fn run(self, task: &TaskContext, topic: &TableId) -> Result<(), Error> {
        let (delivered, unacknowledged) = mpsc::channel(UNACKNOWLEDGED_MAX);
        let running = Arc::new(RunningSink {
            sink: self,
            task: task.clone(),
            consumer: task.consumer(topic)?,
            id_prefix: format!("{}-{}", topic.namespace, topic.name),
            delivered,
        });
        task.record_success(0);
        tokio::try_join!(running.dispatch(), running.acknowledge(unacknowledged)).map(drop)
    }
}

impl RunningSink {
    /// Leases a message only when it can be sent immediately, so that its lease outlasts its request.
    async fn dispatch(self: &Arc<Self>) -> Result<(), Error> {
        let mut requests = JoinSet::<Result<(), Error>>::new();
        loop {
            let is_probing = self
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
                finished.map_err(|_| Error::Panicked)??;
                continue;
            }
            if is_probing {
                tokio::time::sleep(PROBE_PAUSE).await;
            }
            for delivery in self
                .consumer
                .consume(free, Pacing::OnePerUser)
                .await?
                .deliveries
            {
                requests.spawn(Arc::clone(self).deliver(delivery));
            }
        }
    }

    async fn deliver(self: Arc<Self>, mut delivery: Delivery) -> Result<(), Error> {
        let (partition, offset) = (delivery.partition, delivery.message.offset);
        let id = format!(
            "{}-{partition}-{offset}-{}",
            self.id_prefix, delivery.message.at.0
        );
        let body = event::body(&delivery.message);
        // The acknowledgement needs only the offset.
        delivery.message.payload = String::new();
        match self.sink.endpoint.post(&id, body).await {
            Ok(()) => self.task.record_success(1),
            Err(error) => {
                self.task.record_failure(&error);
                if self
                    .sink
                    .attempts_max
                    .is_none_or(|max| delivery.attempt < max)
                {
                    return Ok(self
                        .consumer
                        .retry_later(
                            &delivery,
                            backoff_seconds(delivery.attempt, RETRY_SECONDS_MAX),
                        )
                        .await?);
                }
                tracing::warn!(connector = %self.task.def.id, partition, offset, "a message is skipped after MAX_ATTEMPTS");
                self.consumer.give_up(&delivery).await?;
            }
        }
        // If the sink has stopped, the message is redelivered.
        let _ = self.delivered.send(delivery).await;
        Ok(())
    }

    /// Acknowledges in batches, which share an fsync.
    async fn acknowledge(&self, mut queue: mpsc::Receiver<Delivery>) -> Result<(), Error> {
        let mut batch = Vec::new();
        while queue.recv_many(&mut batch, UNACKNOWLEDGED_MAX).await > 0 {
            self.consumer.acknowledge(&batch).await?;
            batch.clear();
        }
        Ok(())
    }
}
