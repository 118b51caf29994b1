//! A batch of numbered writes, its outcomes, and the limit on new durable writers.

use std::num::NonZeroU32;

use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use kalam_link_core::http::SqlRequest;
use kalam_model::writer_record::{WriteId, WriterKey};
use kalam_model::{ErrorCode, ServerError, UserId};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::RoundedParams;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;

/// Writes that run in order, each with its own outcome.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WriteBatch {
    /// Without a writer, nothing detects a repeated number.
    pub writer: Option<Writer>,
    /// The writes, with increasing numbers.
    pub writes: Vec<NumberedWrite>,
}

/// The client's queue that a batch comes from.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Writer {
    pub id: String,
    pub is_durable: bool,
}

/// One statement, or one BEGIN … COMMIT.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NumberedWrite {
    pub number: u64,
    /// A random id, which tells apart two writes that copies of a writer have given the same number.
    pub id: String,
    pub request: SqlRequest,
    pub rounded: Option<Box<RoundedParams>>,
    /// The reason why the write must not run. An earlier outcome takes precedence.
    pub rejection: Option<ServerError>,
}

impl NumberedWrite {
    pub(crate) fn write_id(&self) -> WriteId {
        WriteId(self.number, XxHash64::oneshot(0, self.id.as_bytes()))
    }
}

impl WriteBatch {
    /// Returns the key for some of the batch's writes, if the batch has a writer.
    pub fn key_of(&self, writes: &[NumberedWrite]) -> Option<WriterKey> {
        let writer = self.writer.as_ref()?;
        Some(WriterKey {
            id: writer.id.clone(),
            is_durable: writer.is_durable,
            batch_start: self.writes.first()?.number,
            writes: writes.iter().map(NumberedWrite::write_id).collect(),
        })
    }
}

/// The outcomes of a batch's first writes. The other writes have not run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BatchOutcome<R = Vec<StatementResult>> {
    /// The highest number that the writer had used before the batch.
    pub last: u64,
    pub outcomes: Vec<WriteStatus<R>>,
}

impl<R> BatchOutcome<R> {
    /// Converts the results of the committed writes.
    pub fn try_map<T, E>(self, convert: impl Fn(R) -> Result<T, E>) -> Result<BatchOutcome<T>, E> {
        let outcomes = self.outcomes.into_iter().map(|status| {
            Ok(match status {
                WriteStatus::Committed(results) => WriteStatus::Committed(convert(results)?),
                WriteStatus::Rejected(error) => WriteStatus::Rejected(error),
                WriteStatus::Retry(error) => WriteStatus::Retry(error),
            })
        });
        Ok(BatchOutcome {
            last: self.last,
            outcomes: outcomes.collect::<Result<_, E>>()?,
        })
    }
}

/// The outcome of one write.
#[derive(Debug, Serialize, Deserialize)]
pub enum WriteStatus<R = Vec<StatementResult>> {
    Committed(R),
    /// The write has failed, and will never commit.
    Rejected(ServerError),
    /// The write may or may not have committed, and can be sent again.
    Retry(ServerError),
}

impl WriteStatus {
    /// Classifies the error of a write.
    pub fn of_error(error: ServerError) -> Self {
        let is_temporary = match error.code {
            ErrorCode::Conflict => error.details.as_deref() != Some("REQUEST_ID_REUSED"),
            code => matches!(code.http_status(), 429 | 503),
        };
        match is_temporary {
            true => Self::Retry(error),
            false => Self::Rejected(error),
        }
    }
}

/// The rate limit on durable writers, whose records stay until their account is purged.
pub struct NewWriters {
    per_hour: u32,
    limiter: Option<DefaultKeyedRateLimiter<UserId>>,
}

impl NewWriters {
    pub fn new(per_hour: u32) -> Self {
        let quota = NonZeroU32::new(per_hour).map(Quota::per_hour);
        Self {
            per_hour,
            limiter: quota.map(RateLimiter::keyed),
        }
    }

    /// Counts a new writer of `user`, or fails if the user has reached the limit.
    pub fn admit(&self, user: &UserId) -> Result<(), Error> {
        let is_admitted = self.limiter.as_ref().is_none_or(|limiter| {
            // Forgetting idle users visits all of them, so it is done rarely.
            if limiter.len().is_multiple_of(1_024) {
                limiter.retain_recent();
            }
            limiter.check_key(user).is_ok()
        });
        is_admitted.then_some(()).ok_or(Error::TooManyWriters {
            writers_max: self.per_hour,
        })
    }
}
