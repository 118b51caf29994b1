//! Decodes server messages field by field. Unknown fields are skipped, and rows are kept as unparsed JSON text.

use std::borrow::Cow;

use super::delta::{DeltaDecoder, DeltaFields};
use crate::diagnostics::Position;
use crate::ids::{SeqId, SubscriptionId, UserId};
use crate::json::{self, JsonError, JsonErrorKind, Reader};
use crate::json_text::JsonText;
use crate::message::{
    AuthSuccess, BatchControl, BatchStatus, Change, ChangeReason, ChangeType, KeyField, LiveError,
    LiveErrorCode, OrderBy, QueryReply, ResyncReason, Row, ServerMessage, SubscriptionAck,
};
use crate::value::{DataType, Field, FieldFlag};

/// The error for a frame that is not a valid server message.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("invalid protocol message: {0}")]
    Unreadable(#[from] JsonError),
    /// The server would send neither sequence numbers nor commit boundaries.
    #[error("the server is too old for this client: upgrade the server")]
    ServerTooOld,
    /// A message type from a newer server, which is safe to ignore. Any other error means that a message was lost.
    #[error("unknown message type `{0}`")]
    UnknownKind(String),
}

/// Decodes a server message.
///
/// # Errors
///
/// Fails if the frame is not a message that this version knows.
pub fn decode_server(text: &str) -> Result<ServerMessage, DecodeError> {
    decode_with_deltas(text, None)
}

pub(super) fn decode_delta(
    text: &str,
    deltas: &mut DeltaDecoder,
) -> Result<ServerMessage, JsonError> {
    let mut fields = Fields::default();
    fields.read(text)?;
    fields.expand_delta(deltas)?;
    fields.change()
}

/// The union of the fields of all message types. Fields with the same name have the same type.
#[derive(Default)]
struct Fields<'a> {
    kind: Option<Cow<'a, str>>,
    id: Option<Cow<'a, str>>,
    subscription_id: Option<Cow<'a, str>>,
    message: Option<Cow<'a, str>>,
    code: Option<Cow<'a, str>>,
    reason: Option<Cow<'a, str>>,
    user_id: Option<Cow<'a, str>>,
    role: Option<Cow<'a, str>>,
    expires_at: Option<Cow<'a, str>>,
    change_type: Option<Cow<'a, str>>,
    has_features: bool,
    history: Option<Cow<'a, str>>,
    hint: Option<Cow<'a, str>>,
    position: Option<Position>,
    request_id: Option<Cow<'a, str>>,
    sync_id: Option<u64>,
    seqs: Vec<(SubscriptionId, SeqId)>,
    element_types: Option<JsonText>,
    batch_control: Option<BatchControl>,
    rows: Option<Vec<Row>>,
    old_values: Option<Vec<Row>>,
    seq: Option<SeqId>,
    old_seq: Option<SeqId>,
    more: bool,
    delta: DeltaFields<'a>,
    total_rows: Option<u64>,
    schema: Option<Vec<Field>>,
    key: Vec<KeyField>,
    order_by: Vec<OrderBy>,
    limit: Option<u64>,
    ttl_ms: Option<u64>,
    server_time_ms: Option<u64>,
}

/// Like [`decode_server`], and converts a `delta` to its `change` if the connection has slots.
pub(crate) fn decode_with_deltas(
    text: &str,
    deltas: Option<&mut DeltaDecoder>,
) -> Result<ServerMessage, DecodeError> {
    let mut fields = Fields::default();
    fields.read(text)?;
    let kind = fields.kind.take().ok_or_else(|| missing("type"))?;
    let name = match (&*kind, deltas) {
        ("delta", Some(deltas)) => {
            fields.expand_delta(deltas)?;
            "change"
        }
        (name, _) => name,
    };
    Ok(match name {
        "change" => fields.change()?,
        "commit" => ServerMessage::Commit {
            subscription_id: fields.subscription()?,
        },
        "initial_data_batch" => ServerMessage::InitialDataBatch {
            subscription_id: fields.subscription()?,
            rows: fields.rows.ok_or_else(|| missing("rows"))?,
            batch_control: fields
                .batch_control
                .ok_or_else(|| missing("batch_control"))?,
        },
        "subscription_ack" => ServerMessage::SubscriptionAck(fields.acknowledgement()?),
        "query_result" => ServerMessage::QueryResult(QueryReply {
            id: required(fields.id, "id")?,
            text: JsonText::checked(text),
        }),
        "pong" => ServerMessage::Pong,
        "resync" => ServerMessage::Resync {
            subscription_id: fields.subscription()?,
            reason: resync_reason(&required(fields.reason, "reason")?),
        },
        "error" => ServerMessage::Error(LiveError {
            subscription_id: fields.subscription()?,
            code: LiveErrorCode::of(&required(fields.code, "code")?),
            message: required(fields.message, "message")?,
            hint: fields.hint.map(Cow::into_owned),
            position: fields.position,
            request_id: fields.request_id.map(Cow::into_owned),
        }),
        "synced" => ServerMessage::Synced {
            id: fields.sync_id.ok_or_else(|| missing("id"))?,
        },
        "progress" => ServerMessage::Progress { seqs: fields.seqs },
        "auth_success" if !fields.has_features => return Err(DecodeError::ServerTooOld),
        "auth_success" => {
            let user = required(fields.user_id, "user_id")?;
            let user = UserId::new(user).ok_or_else(|| missing("user_id"))?;
            let role = required(fields.role, "role")?
                .parse()
                .map_err(|_| missing("role"))?;
            ServerMessage::AuthSuccess(AuthSuccess::new(
                user,
                role,
                fields.history.map(Cow::into_owned),
            ))
        }
        "auth_error" => ServerMessage::AuthError {
            message: required(fields.message, "message")?,
        },
        "auth_expiring" => ServerMessage::AuthExpiring {
            expires_at: required(fields.expires_at, "expires_at")?,
        },
        _ => return Err(DecodeError::UnknownKind(kind.into_owned())),
    })
}

pub(super) fn missing(expected: &'static str) -> JsonError {
    JsonError {
        expected,
        at: 0,
        kind: JsonErrorKind::Shape,
    }
}

fn required(text: Option<Cow<'_, str>>, name: &'static str) -> Result<String, JsonError> {
    text.map(Cow::into_owned).ok_or_else(|| missing(name))
}

impl<'a> Fields<'a> {
    fn read(&mut self, text: &'a str) -> Result<(), JsonError> {
        let mut reader = Reader::new(text);
        reader.object(&mut |name, value| self.take(name, value))?;
        reader.end()
    }

    fn take(&mut self, name: &str, value: &mut Reader<'a>) -> Result<(), JsonError> {
        if value.null() {
            return Ok(());
        }
        match name {
            "type" => self.kind = Some(value.text()?),
            "id" if value.is_text() => self.id = Some(value.text()?),
            "id" => self.sync_id = value.raw()?.parse().ok(),
            "history" => self.history = Some(value.text()?),
            "hint" => self.hint = Some(value.text()?),
            "request_id" => self.request_id = Some(value.text()?),
            "position" => self.position = position(value.raw()?),
            "seqs" => self.seqs = seqs(value)?,
            "element_types" => self.element_types = Some(JsonText::checked(value.raw()?)),
            "subscription_id" => self.subscription_id = Some(value.text()?),
            "message" => self.message = Some(value.text()?),
            "code" => self.code = Some(value.text()?),
            "reason" => self.reason = Some(value.text()?),
            "user_id" => self.user_id = Some(value.text()?),
            "role" => self.role = Some(value.text()?),
            "expires_at" => self.expires_at = Some(value.text()?),
            "change_type" => self.change_type = Some(value.text()?),
            "protocol" => self.has_features = json::field(value.raw()?, "features").is_some(),
            "batch_control" => self.batch_control = Some(batch_control(value)?),
            "rows" => self.rows = Some(list(value, Row::read)?),
            "old_values" => self.old_values = Some(list(value, Row::read)?),
            "seq" => self.seq = Some(SeqId(value.unsigned()?)),
            "old_seq" => self.old_seq = Some(SeqId(value.unsigned()?)),
            "more" => self.more = value.boolean()?,
            "slot" => self.delta.slot = value.raw()?,
            "old" => self.delta.old = Some(value.raw()?),
            "set" => self.delta.set = Some(value.raw()?),
            "append" => self.delta.append = Some(value.raw()?),
            "total_rows" => self.total_rows = Some(value.unsigned()?),
            "schema" => self.schema = Some(list(value, field)?),
            "key" => self.key = list(value, key_field)?,
            "order_by" => self.order_by = list(value, order_by)?,
            "limit" => self.limit = Some(value.unsigned()?),
            "ttl_ms" => self.ttl_ms = Some(value.unsigned()?),
            "server_time_ms" => self.server_time_ms = Some(value.unsigned()?),
            _ => drop(value.raw()?),
        }
        Ok(())
    }

    fn subscription(&mut self) -> Result<SubscriptionId, JsonError> {
        let id = self.subscription_id.take();
        Ok(SubscriptionId::new(
            id.ok_or_else(|| missing("subscription_id"))?,
        ))
    }

    /// Adds the fields of the `change` message that a delta replaces.
    fn expand_delta(&mut self, deltas: &mut DeltaDecoder) -> Result<(), JsonError> {
        let (old, new) = deltas.apply(&self.delta, self.seq.ok_or_else(|| missing("seq"))?)?;
        self.change_type = Some(Cow::Borrowed("update"));
        self.old_values = Some(vec![old]);
        self.rows = Some(vec![new]);
        Ok(())
    }

    fn change(&mut self) -> Result<ServerMessage, JsonError> {
        let change = Change {
            subscription_id: self.subscription()?,
            change_type: match self.change_type.as_deref() {
                Some("insert") => ChangeType::Insert,
                Some("update") => ChangeType::Update,
                Some("delete") => ChangeType::Delete,
                _ => return Err(missing("change_type")),
            },
            rows: self.rows.take(),
            old_values: self.old_values.take(),
            seq: self.seq,
            old_seq: self.old_seq,
            reason: self.reason.as_deref().map(|reason| match reason {
                "left_filter" => ChangeReason::LeftFilter,
                "entered_filter" => ChangeReason::EnteredFilter,
                "left_window" => ChangeReason::LeftWindow,
                "entered_window" => ChangeReason::EnteredWindow,
                _ => ChangeReason::Unknown,
            }),
        };
        Ok(match self.more {
            true => ServerMessage::PartialChange(change),
            false => ServerMessage::Change(change),
        })
    }

    fn acknowledgement(mut self) -> Result<SubscriptionAck, JsonError> {
        Ok(SubscriptionAck {
            subscription_id: self.subscription()?,
            total_rows: self.total_rows.ok_or_else(|| missing("total_rows"))?,
            batch_control: self.batch_control.ok_or_else(|| missing("batch_control"))?,
            schema: self.schema.ok_or_else(|| missing("schema"))?,
            key: self.key,
            order_by: self.order_by,
            limit: self.limit,
            ttl_ms: self.ttl_ms,
            server_time_ms: self.server_time_ms,
            element_types: self.element_types,
        })
    }
}

fn list<'a, T>(
    reader: &mut Reader<'a>,
    item: fn(&mut Reader<'a>) -> Result<T, JsonError>,
) -> Result<Vec<T>, JsonError> {
    let mut items = Vec::new();
    reader.array(&mut |reader| {
        items.push(item(reader)?);
        Ok(())
    })?;
    Ok(items)
}

fn position(object: &str) -> Option<Position> {
    Some(Position {
        line: json::number_field(object, "line")?,
        column: json::number_field(object, "column")?,
    })
}

fn seqs(reader: &mut Reader<'_>) -> Result<Vec<(SubscriptionId, SeqId)>, JsonError> {
    let mut seqs = Vec::new();
    reader.object(&mut |id, value| {
        seqs.push((SubscriptionId::new(id), SeqId(value.unsigned()?)));
        Ok(())
    })?;
    Ok(seqs)
}

fn resync_reason(text: &str) -> ResyncReason {
    match text {
        "schema_changed" => ResyncReason::SchemaChanged,
        "below_resume_floor" => ResyncReason::BelowResumeFloor,
        "ahead_of_server" => ResyncReason::AheadOfServer,
        "window_reloaded" => ResyncReason::WindowReloaded,
        "rights_changed" => ResyncReason::RightsChanged,
        _ => ResyncReason::Unknown,
    }
}

fn batch_control(reader: &mut Reader<'_>) -> Result<BatchControl, JsonError> {
    let mut control = BatchControl::new(0, false, None);
    let mut has_status = false;
    reader.object(&mut |name, value| {
        match name {
            "batch_num" => {
                let number = value.unsigned()?;
                control.batch_num = u32::try_from(number).map_err(|_| missing("batch_num"))?;
            }
            "has_more" => control.has_more = value.boolean()?,
            "status" => {
                has_status = true;
                control.status = match &*value.text()? {
                    "loading" => BatchStatus::Loading,
                    "loading_batch" => BatchStatus::LoadingBatch,
                    "ready" => BatchStatus::Ready,
                    _ => return Err(missing("a batch status")),
                }
            }
            "last_seq_id" if !value.null() => control.last_seq_id = Some(SeqId(value.unsigned()?)),
            "last_seq_id" => {}
            _ => drop(value.raw()?),
        }
        Ok(())
    })?;
    if has_status {
        Ok(control)
    } else {
        Err(missing("status"))
    }
}

fn field(reader: &mut Reader<'_>) -> Result<Field, JsonError> {
    let (mut found_name, mut found_type) = (None, None);
    let (mut index, mut flags) = (None, Vec::new());
    reader.object(&mut |name, value| {
        match name {
            "name" => found_name = Some(value.text()?.into_owned()),
            "data_type" => found_type = Some(data_type(value)?),
            "index" => index = Some(value.unsigned()?),
            "flags" => flags = list(value, flag)?.into_iter().flatten().collect(),
            _ => drop(value.raw()?),
        }
        Ok(())
    })?;
    let index = index.and_then(|index| usize::try_from(index).ok());
    Ok(Field {
        name: found_name.ok_or_else(|| missing("name"))?,
        data_type: found_type.ok_or_else(|| missing("data_type"))?,
        index: index.ok_or_else(|| missing("index"))?,
        flags,
        element_type: None,
    })
}

/// Reads a column flag. Returns `None` for an unknown flag from a newer server.
fn flag(reader: &mut Reader<'_>) -> Result<Option<FieldFlag>, JsonError> {
    Ok(match &*reader.text()? {
        "pk" => Some(FieldFlag::PrimaryKey),
        "nn" => Some(FieldFlag::NotNull),
        "uq" => Some(FieldFlag::Unique),
        _ => None,
    })
}

fn key_field(reader: &mut Reader<'_>) -> Result<KeyField, JsonError> {
    let term = order_by(reader)?;
    Ok(KeyField {
        name: term.column,
        data_type: term.data_type,
    })
}

/// Reads an ORDER BY term or a key column. They store the column name in `column` and `name` respectively.
fn order_by(reader: &mut Reader<'_>) -> Result<OrderBy, JsonError> {
    let (mut column, mut found_type) = (None, None);
    let (mut descending, mut nulls_first) = (false, false);
    reader.object(&mut |name, value| {
        match name {
            "column" | "name" => column = Some(value.text()?.into_owned()),
            "data_type" => found_type = Some(data_type(value)?),
            "descending" => descending = value.boolean()?,
            "nulls_first" => nulls_first = value.boolean()?,
            _ => drop(value.raw()?),
        }
        Ok(())
    })?;
    Ok(OrderBy {
        column: column.ok_or_else(|| missing("column"))?,
        data_type: found_type.ok_or_else(|| missing("data_type"))?,
        descending,
        nulls_first,
    })
}

/// Reads a type such as `"BigInt"`, `{"Decimal":{"precision":10,"scale":2}}` or `{"Embedding":3}`.
fn data_type(reader: &mut Reader<'_>) -> Result<DataType, JsonError> {
    let mut found = None;
    if reader.is_text() {
        let name = reader.text()?;
        let mut plain = DataType::PLAIN.into_iter().chain([DataType::File]);
        found = plain.find(|data_type| data_type.wire_name() == name);
    } else {
        reader.object(&mut |name, value| {
            found = match name {
                "Decimal" => Some(decimal_type(value)?),
                "Embedding" => u32::try_from(value.unsigned()?)
                    .ok()
                    .map(DataType::Embedding),
                _ => return Err(missing("a data type")),
            };
            Ok(())
        })?;
    }
    found.ok_or_else(|| missing("a data type"))
}

fn decimal_type(reader: &mut Reader<'_>) -> Result<DataType, JsonError> {
    let (mut precision, mut scale) = (None, None);
    reader.object(&mut |name, value| {
        let number = u8::try_from(value.unsigned()?).map_err(|_| missing("a small number"))?;
        match name {
            "precision" => precision = Some(number),
            "scale" => scale = Some(number),
            _ => {}
        }
        Ok(())
    })?;
    match (precision, scale) {
        (Some(precision), Some(scale)) => Ok(DataType::Decimal { precision, scale }),
        _ => Err(missing("precision and scale")),
    }
}
