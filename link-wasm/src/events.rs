//! Encodes session events as JSON, which the host parses in a single call. `link-ts/src/core.ts` declares their types.

use kalam_link_core::codec::append_schema;
use kalam_link_core::ids::{SeqId, SubscriptionId};
use kalam_link_core::json::{Object, append_string, array, field};
use kalam_link_core::live_rows::{LiveRows, LiveStatus};
use kalam_link_core::message::{
    BatchControl, BatchStatus, Change, ChangeReason, ChangeType, ResyncReason, Row, SubscriptionAck,
};
use kalam_link_core::session::{
    Load, QueryError, Session, SessionError, SessionEvent, SubscriptionError, SubscriptionEvent,
};
use kalam_link_core::value::Field;

use crate::row_positions::RowPositions;

pub fn of(event: &SessionEvent, session: &Session) -> String {
    let mut object = Object::new();
    match event {
        SessionEvent::Connected { user, role } => {
            object.text("type", "connected");
            object.text("user", user.as_str());
            object.text("role", role.as_str());
        }
        SessionEvent::Disconnected { reason, retry_at } => {
            object.text("type", "disconnected");
            object.text("message", &reason.to_string());
            object.number("retry_at", retry_at.map(|at| at.0));
        }
        SessionEvent::Failed(error) => {
            object.text("type", "failed");
            object.text("code", session_code(error));
            object.text("message", &error.to_string());
        }
        SessionEvent::ServerRefused { code, message } => {
            object.text("type", "refused");
            object.text("code", code.as_str());
            object.text("message", message);
        }
        SessionEvent::Query { id, outcome } => {
            object.text("type", "answer");
            object.number("number", Some(id.0));
            match outcome {
                Ok(envelope) => object.raw("envelope", envelope.as_str()),
                Err(QueryError::Interrupted | QueryError::NotSent) => {}
                Err(error) => object.text("refusal", &error.to_string()),
            }
        }
        SessionEvent::Subscription { id, event } => subscription(id, event, session, &mut object),
    }
    object.end()
}

fn subscription(
    id: &SubscriptionId,
    event: &SubscriptionEvent,
    session: &Session,
    object: &mut Object,
) {
    object.text("id", id.as_str());
    match event {
        SubscriptionEvent::Acknowledged { ack, load } => {
            object.text("type", "subscription_ack");
            object.raw(
                "resumed",
                if *load == Load::Resumed {
                    "true"
                } else {
                    "false"
                },
            );
            acknowledgement(ack, session.element_types(id), object);
        }
        SubscriptionEvent::Batch { rows, control } => {
            object.text("type", "initial_data_batch");
            object.raw("rows", &list(rows));
            object.raw("batch_control", &batch_control(control));
        }
        SubscriptionEvent::Change(change) => {
            object.text("type", "change");
            self::change(change, object);
        }
        SubscriptionEvent::Live => object.text("type", "live"),
        SubscriptionEvent::Offline => object.text("type", "offline"),
        SubscriptionEvent::Resync { reason } => {
            object.text("type", "resync");
            object.text("reason", resync_reason(*reason));
        }
        SubscriptionEvent::Suspended(error) => {
            object.text("type", "suspended");
            ended(error, session, object);
        }
        SubscriptionEvent::Ended(error) => {
            object.text("type", "ended");
            ended(error, session, object);
        }
        // The driver encodes this event with `of_rows` instead.
        SubscriptionEvent::RowsChanged => object.text("type", "rows"),
    }
}

/// Encodes an update of the rows that the session maintains: their status, and the edits to the host's array.
pub fn of_rows(id: &SubscriptionId, rows: &LiveRows, positions: &mut RowPositions) -> String {
    let (name, value) = positions.edits(rows);
    of_edits(id, rows.status(), name, &value)
}

/// Encodes the progress of `sync`.
pub fn of_sync(synced: u64) -> String {
    let mut object = Object::new();
    object.text("type", "synced");
    object.number("number", Some(synced));
    object.end()
}

/// Encodes a `rows` event, whose field `name` has the JSON text `value`.
pub fn of_edits(id: &SubscriptionId, status: LiveStatus, name: &str, value: &str) -> String {
    let mut object = Object::new();
    object.text("type", "rows");
    object.text("id", id.as_str());
    object.text(
        "status",
        match status {
            LiveStatus::Loading => "loading",
            LiveStatus::Live => "live",
            LiveStatus::CatchingUp => "catching_up",
            LiveStatus::Offline => "offline",
            LiveStatus::Failed => "failed",
        },
    );
    object.raw(name, value);
    object.end()
}

fn acknowledgement(ack: &SubscriptionAck, element_types: Option<&str>, object: &mut Object) {
    for (name, columns) in [
        ("schema", &ack.schema),
        ("others", &unselected_columns(ack)),
    ] {
        object.raw(name, &schema(columns, element_types));
    }
    object.number("total_rows", Some(ack.total_rows));
    object.number("limit", ack.limit);
    object.number("ttl_ms", ack.ttl_ms);
    if let Some((ttl_ms, now_ms)) = ack.ttl_ms.zip(ack.server_time_ms) {
        let (mut expiry, mut key) = (Object::new(), Vec::new());
        for column in &ack.key {
            append_string(&column.name, key.push_mut(String::new()));
        }
        expiry.raw("key", &array(key.iter().map(String::as_str)));
        seq(
            "seq",
            Some(SeqId::at_time(now_ms.saturating_sub(ttl_ms))),
            &mut expiry,
        );
        object.raw("expiry", &expiry.end());
    }
    object.raw("batch_control", &batch_control(&ack.batch_control));
}

/// Encodes columns as a query's result describes them.
pub fn schema(columns: &[Field], element_types: Option<&str>) -> String {
    let columns = Vec::from_iter(columns.iter().map(|one| column(one, element_types)));
    array(columns.iter().map(String::as_str))
}

fn column(column: &Field, element_types: Option<&str>) -> String {
    let mut list = String::new();
    append_schema(std::slice::from_ref(column), &mut list);
    let mut object = Object::extending(&list[1..list.len() - 1]);
    if let Some(element) = element_types.and_then(|types| field(types, &column.name)) {
        object.raw("element_type", element);
    }
    object.end()
}

/// Returns the key and ORDER BY columns that every row includes although they are not selected. `_seq` and `_row_id` are
/// left out, because they stay strings.
fn unselected_columns(ack: &SubscriptionAck) -> Vec<Field> {
    let key = ack.key.iter();
    let key = key.map(|column| (&column.name, column.data_type));
    let terms = ack.order_by.iter();
    let terms = terms.map(|term| (&term.column, term.data_type));
    key.chain(terms)
        .filter(|(name, _)| {
            *name != "_seq"
                && *name != "_row_id"
                && ack.schema.iter().all(|field| field.name != **name)
        })
        .map(|(name, data_type)| Field {
            name: name.clone(),
            data_type,
            index: 0,
            flags: Vec::new(),
            element_type: None,
        })
        .collect()
}

fn batch_control(control: &BatchControl) -> String {
    let mut object = Object::new();
    object.number("batch_num", Some(control.batch_num.into()));
    object.raw("has_more", if control.has_more { "true" } else { "false" });
    object.text(
        "status",
        match control.status {
            BatchStatus::Loading => "loading",
            BatchStatus::LoadingBatch => "loading_batch",
            BatchStatus::Ready => "ready",
        },
    );
    seq("last_seq_id", control.last_seq_id, &mut object);
    object.end()
}

fn change(change: &Change, object: &mut Object) {
    object.text(
        "change_type",
        match change.change_type {
            ChangeType::Insert => "insert",
            ChangeType::Update => "update",
            ChangeType::Delete => "delete",
        },
    );
    for (name, rows) in [("rows", &change.rows), ("old_values", &change.old_values)] {
        if let Some(rows) = rows {
            object.raw(name, &list(rows));
        }
    }
    seq("seq", change.seq, object);
    seq("old_seq", change.old_seq, object);
    if let Some(reason) = change.reason {
        object.text(
            "reason",
            match reason {
                ChangeReason::LeftFilter => "left_filter",
                ChangeReason::EnteredFilter => "entered_filter",
                ChangeReason::LeftWindow => "left_window",
                ChangeReason::EnteredWindow => "entered_window",
                ChangeReason::Unknown => "unknown",
            },
        );
    }
}

fn ended(error: &SubscriptionError, session: &Session, object: &mut Object) {
    let (code, message) = match error {
        SubscriptionError::Server { code, message } => {
            for name in ["hint", "position", "request_id"] {
                if let Some(value) = field(session.last_error(), name) {
                    object.raw(name, value);
                }
            }
            (code.as_str(), message.clone())
        }
        SubscriptionError::TooMany => ("SUBSCRIPTION_LIMIT_EXCEEDED", error.to_string()),
        SubscriptionError::InvalidId => ("INVALID_SUBSCRIPTION_ID", error.to_string()),
        SubscriptionError::TooLarge => ("MESSAGE_TOO_LARGE", error.to_string()),
    };
    object.text("code", code);
    object.text("message", &message);
    object.raw(
        "retryable",
        if error.is_retryable() {
            "true"
        } else {
            "false"
        },
    );
}

fn seq(name: &str, seq: Option<SeqId>, object: &mut Object) {
    object.number(name, seq.map(|seq| seq.0));
}

/// Encodes rows as a JSON array.
fn list(rows: &[Row]) -> String {
    array(rows.iter().map(Row::as_json))
}

const fn resync_reason(reason: ResyncReason) -> &'static str {
    match reason {
        ResyncReason::SchemaChanged => "schema_changed",
        ResyncReason::BelowResumeFloor => "below_resume_floor",
        ResyncReason::AheadOfServer => "ahead_of_server",
        ResyncReason::WindowReloaded => "window_reloaded",
        ResyncReason::RightsChanged => "rights_changed",
        ResyncReason::Unknown => "unknown",
    }
}

const fn session_code(error: &SessionError) -> &'static str {
    match error {
        SessionError::CredentialsRefused { .. } => "INVALID_CREDENTIALS",
        SessionError::NoCredentials { .. } => "MISSING_AUTHORIZATION",
        SessionError::AttemptsExhausted { .. } => "UNREACHABLE",
        SessionError::NoAddress => "INVALID_INPUT",
    }
}
