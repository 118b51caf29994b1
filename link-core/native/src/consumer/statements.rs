//! The statements of a worker, over the socket.

use std::fmt;
use std::time::Duration;

use kalam_link_core::ErrorCode;
use kalam_link_core::http::{QueryResult, SqlRequest};
use kalam_link_core::session::QueryError;
use kalam_link_core::statements::{Piece, pieces};
use serde_json::json;
use tokio::sync::oneshot;

use super::{Consumer, Event, Start};
use crate::client::Client;
use crate::error::Error;

/// How long a CONSUME waits. One that nobody wants any more stays with the server for so long.
const WAIT: Duration = Duration::from_secs(20);

/// Messages of one CONSUME; the server takes no higher LIMIT.
const LIMIT_MAX: usize = 10_000;

/// Before a statement is sent again.
const PAUSE: Duration = Duration::from_millis(250);

/// Where a message is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) partition: Partition,
    pub(super) offset: u64,
}

/// A partition as one incarnation of the group consumes it. Offsets are unique only within this.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Partition {
    index: u16,
    incarnation: Option<u64>,
}

impl Place {
    pub(super) const fn of(event: &Event) -> Self {
        Self {
            partition: Partition {
                index: event.partition,
                incarnation: event.incarnation,
            },
            offset: event.offset,
        }
    }
}

/// The clauses that name it in ACK, NACK and KEEP.
impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PARTITION {}", self.index)?;
        self.incarnation
            .map_or(Ok(()), |number| write!(f, " INCARNATION {number}"))
    }
}

/// The answer to a CONSUME, when it comes.
pub(super) type Asked = oneshot::Receiver<Result<Vec<Event>, Error>>;

/// A group of a topic, as one client reaches it.
#[derive(Clone)]
pub(super) struct Group(Consumer);

impl Group {
    /// The name of the topic becomes part of statements, so it must be nothing but a name.
    pub(super) fn new(consumer: Consumer) -> Result<Self, Error> {
        let is_name = |(piece, _): &(Piece, &str)| matches!(piece, Piece::Word | Piece::QuotedName);
        let is_sound = match &Vec::from_iter(pieces(&consumer.topic))[..] {
            [name] => is_name(name),
            [namespace, (_, "."), name] => is_name(namespace) && is_name(name),
            _ => false,
        };
        if is_sound {
            Ok(Self(consumer))
        } else {
            Err(Error::TopicName(consumer.topic))
        }
    }

    pub(super) const fn client(&self) -> &Client {
        &self.0.client
    }

    /// The next messages, of different users; none if none came for a while. The server cannot be told to end a wait, so that
    /// is left to a task, which gives back what comes for a receiver that is gone. It ends with the wait, or with the client.
    pub(super) fn ask(&self, limit: usize) -> Asked {
        let (sender, receiver) = oneshot::channel();
        let group = self.clone();
        tokio::spawn(async move {
            if let Err(Ok(events)) = sender.send(group.consume(limit).await) {
                for event in events {
                    // Otherwise it comes again after a minute.
                    let _ = group.give_back(Place::of(&event), 0).await;
                }
            }
        });
        receiver
    }

    async fn consume(&self, limit: usize) -> Result<Vec<Event>, Error> {
        let start = match self.0.start {
            Start::Earliest => "EARLIEST".to_owned(),
            Start::Latest => "LATEST".to_owned(),
            Start::Offset(offset) => offset.to_string(),
        };
        let (limit, seconds) = (limit.min(LIMIT_MAX), WAIT.as_secs());
        let rest = format!("FROM {start} LIMIT {limit} ONE PER USER WAIT {seconds}");
        match self.send("CONSUME FROM", &rest, WAIT).await? {
            Some(result) => Ok(Event::all_of(&result)?),
            None => Ok(Vec::new()),
        }
    }

    /// False if it has to be sent again.
    pub(super) async fn acknowledge(
        &self,
        partition: Partition,
        offsets: &[u64],
    ) -> Result<bool, Error> {
        let offsets = Vec::from_iter(offsets.iter().map(u64::to_string)).join(",");
        let rest = format!("{partition} OFFSETS ({offsets})");
        Ok(self.send("ACK", &rest, Duration::ZERO).await?.is_some())
    }

    /// Without an answer the message comes again all the same.
    pub(super) async fn give_back(&self, place: Place, delay_seconds: u32) -> Result<(), Error> {
        let Place { partition, offset } = place;
        let rest = format!("{partition} OFFSETS ({offset}) DELAY {delay_seconds}");
        self.send("NACK", &rest, Duration::ZERO).await.map(drop)
    }

    /// False if the server says that this worker has the message no more.
    pub(super) async fn keep(&self, Place { partition, offset }: Place) -> Result<bool, Error> {
        let rest = format!("{partition} OFFSETS ({offset})");
        let kept = self.send("KEEP", &rest, Duration::ZERO).await?;
        Ok(kept.is_none_or(|result| result.row_count > 0))
    }

    /// `None`, after a pause, if it failed in a way that passes.
    async fn send(
        &self,
        verb: &str,
        rest: &str,
        wait: Duration,
    ) -> Result<Option<QueryResult>, Error> {
        let request = SqlRequest {
            sql: format!("{verb} {} GROUP $1 {rest}", self.0.topic),
            params: Some(vec![json!(self.0.group)]),
            namespace_id: self.0.namespace.clone(),
            request_id: None,
        };
        match self.client().request_over_socket(request, wait).await {
            Ok(mut response) => Ok(response.results.pop()),
            Err(error) if passes(&error) => {
                tracing::debug!(%error, verb, "a statement of a consumer failed");
                tokio::time::sleep(PAUSE).await;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

fn passes(error: &Error) -> bool {
    const UNAVAILABLE: u16 = 503;
    match error {
        Error::Server { error, .. } => {
            error.code == ErrorCode::RateLimitExceeded || error.code.http_status() == UNAVAILABLE
        }
        Error::Query(QueryError::Interrupted | QueryError::TooMany)
        | Error::Timeout { .. }
        | Error::Disconnected(_) => true,
        _ => false,
    }
}
