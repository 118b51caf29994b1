//! Sends a consumer's CONSUME, ACK, NACK and KEEP statements over the WebSocket.

use std::error::Error as _;
use std::fmt;
use std::time::Duration;

use kalam_link_core::http::{QueryResult, SqlRequest};
use kalam_link_core::message::SKIP_UNCHANGED_HINT;
use kalam_link_core::retry::PAUSE_MS;
use kalam_link_core::session::QueryError;
use kalam_link_core::statements::{Piece, in_namespace, pieces};
use kalam_link_core::{ErrorCode, quote};
use serde_json::json;
use tokio::sync::oneshot;

use super::{Consumer, Event, Start};
use crate::client::Client;
use crate::error::Error;
use crate::live::Live;

/// The long-poll duration of a CONSUME. An abandoned CONSUME stays on the server for this long.
const WAIT: Duration = Duration::from_secs(20);

/// The highest LIMIT that the server accepts for CONSUME.
const LIMIT_MAX: usize = 10_000;

/// The length at which the server truncates the error of a failed message.
const ERROR_BYTES_MAX: usize = 1 << 10;

/// The partition and offset that identify a message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MessageId {
    pub(super) partition: Partition,
    pub(super) offset: u64,
}

/// A partition as seen by one incarnation of the consumer group. Offsets are unique only within that pair.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Partition {
    index: u16,
    incarnation: Option<u64>,
}

impl MessageId {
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

/// Formats the PARTITION and INCARNATION clauses of ACK, NACK and KEEP.
impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PARTITION {}", self.index)?;
        self.incarnation
            .map_or(Ok(()), |number| write!(f, " INCARNATION {number}"))
    }
}

/// The pending result of a CONSUME.
pub(super) type PendingFetch = oneshot::Receiver<Result<Vec<Event>, Error>>;

/// A client's handle to one consumer group of a topic.
#[derive(Clone)]
pub(super) struct Group(Consumer);

impl Group {
    /// Validates the topic name, which is interpolated into SQL.
    pub(super) fn new(consumer: Consumer) -> Result<Self, Error> {
        let is_name = |(piece, _): &(Piece, &str)| matches!(piece, Piece::Word | Piece::QuotedName);
        let is_valid = match &Vec::from_iter(pieces(&consumer.topic))[..] {
            [name] => is_name(name),
            [namespace, (_, "."), name] => is_name(namespace) && is_name(name),
            _ => false,
        };
        if is_valid {
            Ok(Self(consumer))
        } else {
            Err(Error::TopicName(consumer.topic))
        }
    }

    pub(super) const fn client(&self) -> &Client {
        &self.0.client
    }

    /// Reports a problem that does not stop the consumer. Only the root cause names a wrong certificate, for example.
    pub(super) fn warn(&self, problem: &str, error: &Error) {
        let causes = std::iter::successors(error.source(), |&cause| cause.source());
        let warning = match causes.last() {
            Some(cause) => format!("{problem}: {error}: {cause}"),
            None => format!("{problem}: {error}"),
        };
        match &self.0.on_warning {
            Some(listener) => listener.0(&warning),
            None => tracing::warn!("{warning}"),
        }
    }

    /// Fetches the next messages, at most one per user and ordering key. The result is empty if the long poll times out.
    ///
    /// A long poll cannot be cancelled on the server, so it runs in its own task, which nacks the messages if the
    /// receiver has been dropped. The task exits when the poll completes or the client closes.
    pub(super) fn fetch(&self, limit: usize) -> PendingFetch {
        let (sender, receiver) = oneshot::channel();
        let group = self.clone();
        tokio::spawn(async move {
            if let Err(Ok(events)) = sender.send(group.consume(limit).await) {
                for event in events {
                    let MessageId { partition, offset } = MessageId::of(&event);
                    let rest = format!("{partition} OFFSETS ({offset}) UNHANDLED");
                    // If the NACK fails, the lease expires after a minute anyway.
                    let _ = group.send("NACK", &rest, None, Duration::ZERO).await;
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
        match self.send("CONSUME FROM", &rest, None, WAIT).await? {
            Some(result) => Ok(Event::all_of(&result)?),
            None => Ok(Vec::new()),
        }
    }

    /// Acknowledges messages. Returns false if the ACK must be retried.
    pub(super) async fn acknowledge(
        &self,
        partition: Partition,
        offsets: &[u64],
    ) -> Result<bool, Error> {
        let offsets = Vec::from_iter(offsets.iter().map(u64::to_string)).join(",");
        let rest = format!("{partition} OFFSETS ({offsets})");
        Ok(self
            .send("ACK", &rest, None, Duration::ZERO)
            .await?
            .is_some())
    }

    /// Nacks a message. A lost NACK is not retried, because the message is redelivered anyway.
    pub(super) async fn nack(&self, id: MessageId, delay_seconds: u32) -> Result<(), Error> {
        let MessageId { partition, offset } = id;
        let rest = format!("{partition} OFFSETS ({offset}) DELAY {delay_seconds}");
        self.send("NACK", &rest, None, Duration::ZERO)
            .await
            .map(drop)
    }

    /// Fails a message for good. If that is lost, the message is redelivered.
    pub(super) async fn fail(&self, id: MessageId, error: String) -> Result<(), Error> {
        let rest = format!("{} OFFSETS ({}) FAILED $2", id.partition, id.offset);
        let error = Some(&error[..error.floor_char_boundary(ERROR_BYTES_MAX)]);
        self.send("ACK", &rest, error, Duration::ZERO)
            .await
            .map(drop)
    }

    /// Starts the live query of [`Consumer::run_while`], if there is one.
    pub(super) async fn watch(&self, event: &Event) -> Result<Option<Live>, Error> {
        let Some(condition) = &self.0.condition else {
            return Ok(None);
        };
        let (mut sql, params) = condition.0(event);
        if let Some(namespace) = &self.0.namespace {
            sql = in_namespace(&sql, &quote::identifier(namespace));
        }
        let sql = format!("{sql}\n{SKIP_UNCHANGED_HINT}");
        let client = self.client().connect_as(event.user.as_str())?;
        client.live(sql, &params).await.map(Some)
    }

    /// Extends a message's lease. Returns false if the server reports that this consumer has lost it.
    pub(super) async fn extend_lease(
        &self,
        MessageId { partition, offset }: MessageId,
    ) -> Result<bool, Error> {
        let rest = format!("{partition} OFFSETS ({offset})");
        let kept = self.send("KEEP", &rest, None, Duration::ZERO).await?;
        Ok(kept.is_none_or(|result| result.row_count > 0))
    }

    /// Sends a statement. On a transient error, pauses and returns `None`.
    async fn send(
        &self,
        verb: &str,
        rest: &str,
        error: Option<&str>,
        wait: Duration,
    ) -> Result<Option<QueryResult>, Error> {
        let request = SqlRequest {
            sql: format!("{verb} {} GROUP $1 {rest}", self.0.topic),
            params: Some(
                [&*self.0.group]
                    .into_iter()
                    .chain(error)
                    .map(|text| json!(text))
                    .collect(),
            ),
            namespace_id: self.0.namespace.clone(),
            request_id: None,
        };
        match self.client().request_over_socket(request, wait).await {
            Ok(mut response) => Ok(response.results.pop()),
            Err(error) if is_transient(&error) => {
                tracing::debug!(%error, verb, "consumer statement failed");
                tokio::time::sleep(Duration::from_millis(PAUSE_MS)).await;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

fn is_transient(error: &Error) -> bool {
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
