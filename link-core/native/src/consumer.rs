//! Consuming a topic as a worker of a group: the loop that `docs/reference/topics.md` describes, over the client's socket.

mod event;
mod statements;
mod worker;

use std::fmt::Display;
use std::num::NonZeroU16;

pub use event::Event;
use statements::Group;

use crate::client::Client;
use crate::error::Error;

const CONCURRENCY_DEFAULT: NonZeroU16 = NonZeroU16::new(16).expect("it is not zero");

/// Where a group begins. It counts only when the group consumes for the first time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// At the oldest message that the topic has.
    #[default]
    Earliest,
    /// With the messages that come from then on.
    Latest,
    Offset(u64),
}

/// A worker that has not begun; made by [`Client::consume`].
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
    /// Describes a worker of `group` for a topic, whose name is written as in SQL. It needs the role `service` or a higher one.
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
    pub fn start(self, start: Start) -> Self {
        Self { start, ..self }
    }

    /// How many handlers run at a time, each for another user: 16 by default.
    pub fn concurrency(self, concurrency: NonZeroU16) -> Self {
        Self {
            concurrency,
            ..self
        }
    }

    /// The namespace of a topic whose name has none.
    pub fn namespace(self, namespace: impl Into<String>) -> Self {
        let namespace = Some(namespace.into());
        Self { namespace, ..self }
    }

    /// Calls `handler` for each message, at least once and in order per user, across lost connections. `Ok` acknowledges the
    /// message. After `Err`, which is logged, it comes again with a growing delay, and only its user waits for that. A handler is
    /// dropped when its message goes to another worker.
    ///
    /// Returns only with an error that asking again does not end. If the future is dropped, its messages go to other workers when
    /// the client is closed, or after a minute.
    pub async fn run<F, E>(self, handler: impl FnMut(Event) -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        self.run_until(std::future::pending(), handler).await
    }

    /// [`run`](Self::run) until `stop`. Then it takes no more messages, and returns when the handlers have ended and the server
    /// knows, or cannot be told.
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
