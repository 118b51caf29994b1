//! Parses topic messages from the rows that CONSUME returns.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kalam_link_core::http::QueryResult;
use kalam_link_core::message::{ChangeType, RowObject};
use kalam_link_core::session::QueryError;
use kalam_link_core::{Field, UserId};
use serde_json::Value as Json;

/// The longest redelivery delay, unless the handler chooses one. The first delay is one second.
const BACKOFF_SECONDS_MAX: u32 = 60;

/// The longest delay that the server accepts.
const DELAY_MAX: Duration = Duration::from_secs(3_600);

/// A topic message, which describes a change to one row.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Event {
    /// The partition that holds the message.
    pub partition: u16,
    /// The message's position in its partition.
    pub offset: u64,
    /// The user who made the change.
    pub user: UserId,
    /// The operation that changed the row.
    pub op: ChangeType,
    /// The source table, as `namespace.table`.
    pub table: String,
    /// The row's primary key, or `None` if the table has none.
    pub key: Option<RowObject>,
    /// The payload: the values by column name, and `_seq`.
    pub row: RowObject,
    /// The message's timestamp, in milliseconds since the Unix epoch.
    pub timestamp_ms: u64,
    /// The delivery attempt. It starts at 1 and increases with each redelivery to the group.
    pub attempt: u32,
    /// Distinguishes the consumer group from dropped groups of the same name. `None` without a group.
    pub incarnation: Option<u64>,
    /// A hash of the value in the source's ordering column. Messages of one user with the same key are handled in order.
    pub ordering_key: Option<u64>,
    /// The attempt limit of the consumer group.
    pub max_attempts: Option<u32>,
    /// The handler's choice, which the consumer reads from its own clone.
    retry_delay: Arc<OnceLock<Duration>>,
}

impl Event {
    /// Parses all rows of a CONSUME result. Fails if they are not topic messages.
    pub fn all_of(result: &QueryResult) -> Result<Vec<Self>, QueryError> {
        let rows = result.rows.iter().flatten();
        rows.map(|row| Self::of(&result.schema, row))
            .collect::<Option<_>>()
            .ok_or_else(|| QueryError::Unreadable("the rows are not topic messages".to_owned()))
    }

    /// Returns whether an error of the handler makes the message fail for good.
    #[must_use]
    pub fn is_last_attempt(&self) -> bool {
        self.max_attempts.is_some_and(|max| self.attempt >= max)
    }

    /// Chooses when the message is redelivered if the handler returns an error, instead of the exponential backoff.
    ///
    /// The delay is rounded up to seconds, and limited to an hour. Only the first call for a delivery has an effect.
    pub fn set_retry_delay(&self, delay: Duration) {
        self.retry_delay.get_or_init(|| delay.min(DELAY_MAX));
    }

    pub(super) fn retry_delay_seconds(&self) -> u32 {
        match self.retry_delay.get() {
            Some(delay) => delay.as_secs_f64().ceil() as u32,
            None => 2_u32
                .saturating_pow(self.attempt.saturating_sub(1))
                .min(BACKOFF_SECONDS_MAX),
        }
    }

    fn of(schema: &[Field], row: &[Json]) -> Option<Self> {
        let cell = |name: &str| row.get(schema.iter().position(|field| field.name == name)?);
        let text = |name| cell(name)?.as_str();
        let object = |text| serde_json::from_str::<RowObject>(text).ok();
        Some(Self {
            partition: cell("partition_id")?.as_u64()?.try_into().ok()?,
            offset: text("offset")?.parse().ok()?,
            user: UserId::new(text("user")?)?,
            op: serde_json::from_value(text("op")?.to_ascii_lowercase().into()).ok()?,
            table: text("table_id")?.to_owned(),
            key: text("key").and_then(object),
            row: object(text("payload")?)?,
            timestamp_ms: text("timestamp_ms")?.parse().ok()?,
            attempt: cell("attempt")?.as_u64()?.try_into().ok()?,
            incarnation: text("incarnation").and_then(|number| number.parse().ok()),
            ordering_key: text("ordering_key").and_then(|number| number.parse().ok()),
            max_attempts: cell("max_attempts").and_then(|max| max.as_u64()?.try_into().ok()),
            retry_delay: Arc::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use kalam_link_core::DataType;
    use serde_json::json;

    use super::*;

    fn parse(op: &str, attempt: u32) -> Event {
        let cells = json!({"partition_id": 0, "offset": "7", "user": "ann", "op": op,
            "table_id": "a.t", "payload": "{}", "timestamp_ms": "1", "attempt": attempt});
        let cells = cells.as_object().unwrap();
        let schema = Vec::from_iter(cells.keys().enumerate().map(|(index, name)| Field {
            name: name.clone(),
            data_type: DataType::Text,
            index,
            flags: Vec::new(),
            element_type: None,
        }));
        Event::of(&schema, &Vec::from_iter(cells.values().cloned())).unwrap()
    }

    #[test]
    fn a_chosen_retry_delay_replaces_the_backoff() {
        let backoff = [1, 3, 99].map(|attempt| parse("insert", attempt).retry_delay_seconds());
        assert_eq!(backoff, [1, 4, 60]);
        for (ms, seconds) in [(0, 0), (9_001, 10), (u64::MAX, 3_600)] {
            let event = parse("insert", 3);
            event.clone().set_retry_delay(Duration::from_millis(ms));
            assert_eq!(event.retry_delay_seconds(), seconds);
        }
    }

    #[test]
    fn both_spellings_of_an_operation_are_parsed() {
        for op in ["update", "Update"] {
            let event = parse(op, 1);
            assert_eq!((event.op, event.incarnation), (ChangeType::Update, None));
        }
    }
}
