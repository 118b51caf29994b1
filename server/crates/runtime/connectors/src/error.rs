//! The error type of this crate. No message contains a secret.

use kalam_model::{ErrorCode, ServerError, UserId};

/// The failure of a connector, or of a statement that defines one.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Engine(#[from] kalam_engine::Error),
    /// The failure of a source's transaction or a schedule's statement.
    #[error(transparent)]
    Write(#[from] ServerError),
    #[error("option {name} {problem}")]
    Option { name: String, problem: String },
    #[error("the connector's secrets were encrypted with another `storage.key`: set them again")]
    WrongKey,
    #[error("the owner '{0}' must be an existing account with the role service or higher")]
    UnfitOwner(UserId),
    #[error("the request failed: {cause}")]
    Request { cause: String },
    #[error("the receiver returned status {status}")]
    Status {
        status: u16,
        retry_after_seconds: Option<u32>,
    },
    #[error("the receiver returned status 410, which asks for no more requests")]
    Gone,
    #[error("Kafka broker {broker}: {cause}")]
    Broker {
        broker: String,
        cause: std::io::Error,
    },
    #[error("Kafka topic '{topic}': {problem}")]
    KafkaTopic { topic: String, problem: String },
    #[error("the topic has no partition {partition}: it has {partitions}, numbered from 0")]
    NoPartition { partition: u32, partitions: u32 },
    #[error("the topic has several partitions, so an offset needs a PARTITION clause")]
    AmbiguousOffset,
    /// A source cannot get past this offset, however often it retries.
    #[error("partition {partition}, offset {offset}: {reason}")]
    Unreadable {
        partition: u32,
        offset: u64,
        reason: String,
    },
    #[error("invalid cron pattern: {0}")]
    Cron(#[from] croner::errors::CronError),
    #[error("the cron pattern matches no date")]
    NoTick,
    #[error("a schedule cannot read the topic `{topic}`, which must have {requirement}")]
    UnfitTopic {
        topic: String,
        requirement: &'static str,
    },
    #[error("START and REPLAY need a schedule with FROM TOPIC")]
    NoTopic,
    /// A schedule cannot get past this tick or message, however often it retries.
    #[error("{at}: {reason}")]
    FailedRun { at: String, reason: String },
    #[error("internal error: the connector panicked")]
    Panicked,
}

impl Error {
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Engine(error) => error.code(),
            Self::Write(error) => error.code,
            Self::Option { .. }
            | Self::WrongKey
            | Self::UnfitOwner(_)
            | Self::NoPartition { .. }
            | Self::AmbiguousOffset
            | Self::Cron(_)
            | Self::NoTick
            | Self::UnfitTopic { .. }
            | Self::NoTopic
            | Self::FailedRun { .. }
            | Self::Unreadable { .. } => ErrorCode::InvalidInput,
            // A code with status 503 would make clients retry, or fail over to another node.
            Self::Request { .. }
            | Self::Status { .. }
            | Self::Gone
            | Self::Broker { .. }
            | Self::KafkaTopic { .. } => ErrorCode::SqlExecutionError,
            Self::Panicked => ErrorCode::InternalError,
        }
    }

    /// Returns whether the connector must wait for an administrator, because a retry cannot help.
    pub(crate) const fn stops_connector(&self) -> bool {
        matches!(
            self,
            Self::Unreadable { .. } | Self::Gone | Self::FailedRun { .. }
        )
    }

    pub(crate) fn option(name: &str, problem: impl Into<String>) -> Self {
        Self::Option {
            name: name.to_owned(),
            problem: problem.into(),
        }
    }
}

impl From<kalam_store::Error> for Error {
    fn from(error: kalam_store::Error) -> Self {
        Self::Engine(error.into())
    }
}

/// Keeps only the innermost cause. The outer message has the URL, whose query string can be a secret.
impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Self {
        let error = error.without_url();
        let mut cause: &dyn std::error::Error = &error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self::Request {
            cause: cause.to_string(),
        }
    }
}
