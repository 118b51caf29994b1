//! The topic consumer API. It runs the loop that `docs/sql/topics.md` describes over the client's WebSocket.

mod event;
mod statements;
mod worker;

use std::fmt::Display;
use std::num::NonZeroU16;

pub use event::Event;
use statements::Group;

use crate::client::Client;
use crate::error::Error;

const CONCURRENCY_DEFAULT: NonZeroU16 = NonZeroU16::new(16).expect("16 is not zero");

/// The position at which a new consumer group starts. An existing group ignores it and continues from its stored
/// position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// The oldest message that the topic retains.
    #[default]
    Earliest,
    /// The first message published after the group is created.
    Latest,
    /// The message at this offset.
    Offset(u64),
}

/// A configured topic consumer, created by [`Client::consume`]. It does nothing until it is [`run`](Self::run).
#[derive(Clone, Debug)]
#[must_use = "nothing is consumed before `run`"]
pub struct Consumer {
    client: Client,
    topic: String,
    group: String,
    namespace: Option<String>,
    start: Start,
    concurrency: NonZeroU16,
}

impl Client {
    /// Creates a consumer of `topic` in the consumer group `group`.
    ///
    /// `topic` is written as in SQL. Consuming requires the role `service` or higher.
    pub fn consume(&self, topic: impl Into<String>, group: impl Into<String>) -> Consumer {
        Consumer {
            client: self.clone(),
            topic: topic.into(),
            group: group.into(),
            namespace: None,
            start: Start::default(),
            concurrency: CONCURRENCY_DEFAULT,
        }
    }
}

impl Consumer {
    /// Sets the position at which a new consumer group starts. The default is [`Start::Earliest`].
    pub fn start(self, start: Start) -> Self {
        Self { start, ..self }
    }

    /// Sets the number of handlers that run concurrently, each for a different user. The default is 16.
    pub fn concurrency(self, concurrency: NonZeroU16) -> Self {
        Self {
            concurrency,
            ..self
        }
    }

    /// Sets the namespace of an unqualified topic name.
    pub fn namespace(self, namespace: impl Into<String>) -> Self {
        let namespace = Some(namespace.into());
        Self { namespace, ..self }
    }

    /// Calls `handler` for each message, at least once and in order per user, and reconnects as needed.
    ///
    /// Returning `Ok` acknowledges the message. An `Err` is logged, and the message is redelivered with exponential
    /// backoff, which delays only that user's messages. A handler's future is dropped if its message is reassigned to
    /// another consumer.
    ///
    /// This method returns only on an error that cannot be retried. If its future is dropped, the unacknowledged
    /// messages are redelivered when the client closes, or after a minute.
    pub async fn run<F, E>(self, handler: impl FnMut(Event) -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        self.run_until(std::future::pending(), handler).await
    }

    /// Like [`run`](Self::run), but shuts down gracefully when `stop` completes.
    ///
    /// The consumer then takes no new messages, waits for the running handlers, and makes a final attempt to report
    /// their outcomes to the server.
    pub async fn run_until<F, E>(
        self,
        stop: impl Future<Output = ()>,
        handler: impl FnMut(Event) -> F,
    ) -> Result<(), Error>
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let concurrency = usize::from(self.concurrency.get());
        worker::run(&Group::new(self)?, concurrency, stop, handler).await
    }
}
