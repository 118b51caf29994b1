//! The topic consumer API. It runs the loop that `docs/sql/topics.md` describes over the client's WebSocket.

mod event;
mod statements;
mod worker;

use std::fmt::{self, Display};
use std::num::NonZeroU16;
use std::sync::Arc;

use futures::TryFutureExt as _;
use serde_json::Value as Json;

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
    condition: Option<Callback<Condition>>,
    on_warning: Option<Callback<WarningListener>>,
}

/// The argument of [`Consumer::run_while`], which returns a live query and its parameters.
type Condition = Arc<dyn Fn(&Event) -> (String, Vec<Json>) + Send + Sync>;

type WarningListener = Arc<dyn Fn(&str) + Send + Sync>;

/// A function of the application, which has no `Debug` of its own.
#[derive(Clone)]
struct Callback<F>(F);

impl<F> fmt::Debug for Callback<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Callback")
    }
}

/// The error of a handler for [`Consumer::run_with`]. The `?` operator converts any error to a temporary one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandlerError {
    /// The message is redelivered, unless it has reached the group's attempt limit.
    Temporary(String),
    /// The message fails for good, and is listed in `system.failed_messages`.
    Permanent(String),
}

impl<E: std::error::Error> From<E> for HandlerError {
    fn from(error: E) -> Self {
        Self::Temporary(error.to_string())
    }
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
            condition: None,
            on_warning: None,
        }
    }
}

impl Consumer {
    /// Sets the position at which a new consumer group starts. The default is [`Start::Earliest`].
    pub fn start(self, start: Start) -> Self {
        Self { start, ..self }
    }

    /// Sets the number of handlers that run concurrently, each for a different user or ordering key. The default is 16.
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

    /// Runs each handler only while a live query has rows, which implements a Stop button.
    ///
    /// `query` returns the SQL and its parameters. The query runs [as the message's user](Client::connect_as). Once its
    /// result is empty, the handler's future is dropped and the message is acknowledged. If the first result is empty, the
    /// future is never polled.
    pub fn run_while(
        self,
        query: impl Fn(&Event) -> (String, Vec<Json>) + Send + Sync + 'static,
    ) -> Self {
        let condition = Some(Callback::<Condition>(Arc::new(query)));
        Self { condition, ..self }
    }

    /// Calls `listener` with the problems that no handler sees and that do not stop the consumer: a failed connection, or a
    /// failed [`run_while`](Self::run_while) query. By default, they are logged as `tracing` warnings.
    pub fn on_warning(self, listener: impl Fn(&str) + Send + Sync + 'static) -> Self {
        let on_warning = Some(Callback::<WarningListener>(Arc::new(listener)));
        Self { on_warning, ..self }
    }

    /// Calls `handler` for each message, at least once and in order per user, and reconnects as needed.
    ///
    /// Returning `Ok` acknowledges the message. An `Err` is logged, and the message is redelivered with exponential
    /// backoff, which delays only that user's messages. At the group's attempt limit, the message fails instead. A
    /// handler's future is dropped if its message is reassigned to another consumer.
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
        mut handler: impl FnMut(Event) -> F,
    ) -> Result<(), Error>
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let temporary = |error: E| HandlerError::Temporary(error.to_string());
        self.run_with(stop, |event| handler(event).map_err(temporary))
            .await
    }

    /// Like [`run_until`](Self::run_until), for a handler that can fail a message for good.
    pub async fn run_with<F: Future<Output = Result<(), HandlerError>>>(
        self,
        stop: impl Future<Output = ()>,
        handler: impl FnMut(Event) -> F,
    ) -> Result<(), Error> {
        let concurrency = usize::from(self.concurrency.get());
        worker::run(&Group::new(self)?, concurrency, stop, handler).await
    }
}
