//! The result of a statement, encoded as it is sent to the client.

use std::ops::Deref;
use std::sync::Arc;

use kalam_link_core::diagnostics::{Notice, Severity};
use kalam_link_core::{DataType, UserId, Value};
use kalam_model::Field;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

use super::json_encoding;
use super::unsent_responses::{ResponseReservation, UnsentResponses};
use crate::error::Error;

/// The result of one statement: a [`kalam_link_core::http::QueryResult`] whose columns and rows are already encoded.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound(
    serialize = "Rows: Serialize, Columns: Serialize + AsRef<[Field]>",
    deserialize = "Rows: Deserialize<'de>, Columns: Deserialize<'de> + Default"
))]
pub struct StatementResult<Rows = EncodedRows, Columns = EncodedColumns> {
    #[serde(default, skip_serializing_if = "is_empty")]
    pub schema: Columns,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<Rows>,
    pub row_count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Notice>,
    pub as_user: UserId,
    pub truncated: bool,
}

fn is_empty(columns: &impl AsRef<[Field]>) -> bool {
    columns.as_ref().is_empty()
}

impl<Rows, Columns> StatementResult<Rows, Columns> {
    /// Adds a notice, and repeats it in the message for the clients that show only the message.
    pub fn notify(&mut self, severity: Severity, message: String) {
        let notice = Notice { severity, message };
        self.message = Some(match &self.message {
            Some(message) => format!("{message}. {notice}"),
            None => notice.to_string(),
        });
        self.notices.push(notice);
    }

    /// Changes the encoding of the rows and the columns.
    pub fn map<R, C>(
        self,
        rows: impl FnOnce(Option<Rows>) -> Option<R>,
        columns: impl FnOnce(Columns) -> C,
    ) -> StatementResult<R, C> {
        StatementResult {
            schema: columns(self.schema),
            rows: rows(self.rows),
            row_count: self.row_count,
            message: self.message,
            notices: self.notices,
            as_user: self.as_user,
            truncated: self.truncated,
        }
    }
}

/// The columns of a result, with their JSON encoding. A cached statement encodes its columns once, and all of its
/// results share them.
#[derive(Clone, Debug, Default)]
pub struct EncodedColumns(Option<Arc<ColumnsWithJson>>);

/// The shared contents of [`EncodedColumns`].
#[derive(Debug)]
struct ColumnsWithJson {
    fields: Vec<Field>,
    json: Box<RawValue>,
}

impl From<Vec<Field>> for EncodedColumns {
    fn from(fields: Vec<Field>) -> Self {
        if fields.is_empty() {
            return Self::default();
        }
        let columns = Vec::from_iter(fields.iter().map(Field::for_clients));
        let json = serde_json::value::to_raw_value(&columns).expect("columns are plain data");
        Self(Some(Arc::new(ColumnsWithJson { fields, json })))
    }
}

impl Deref for EncodedColumns {
    type Target = [Field];

    #[inline]
    fn deref(&self) -> &[Field] {
        self.0.as_ref().map_or(&[], |columns| &columns.fields)
    }
}

impl AsRef<[Field]> for EncodedColumns {
    fn as_ref(&self) -> &[Field] {
        self
    }
}

/// Serializes the cached JSON, so this only works with a JSON serializer. Other formats must serialize the fields.
impl Serialize for EncodedColumns {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(columns) => columns.json.serialize(serializer),
            None => [(); 0].serialize(serializer),
        }
    }
}

/// The encoded rows of a result. They count towards the limit on unsent responses until they are dropped.
#[derive(Debug)]
pub struct EncodedRows {
    pub(crate) data: RowData,
    unsent: Option<ResponseReservation>,
}

/// The bytes of a result's rows.
#[derive(Clone, Debug)]
pub(crate) enum RowData {
    Json(Box<RawValue>),
    /// Messages of the PostgreSQL protocol. Only a request with a `DataRowEncoder` can receive them.
    DataRows(Box<[u8]>),
}

const NOT_JSON: &str = "only the PostgreSQL listener receives DataRow messages";

impl EncodedRows {
    /// Returns the JSON array of the rows.
    #[must_use]
    pub fn get(&self) -> &str {
        self.json().get()
    }

    /// Returns the DataRow messages, unless the rows are JSON.
    #[inline]
    #[must_use]
    pub fn data_rows(&self) -> Option<&[u8]> {
        match &self.data {
            RowData::Json(_) => None,
            RowData::DataRows(messages) => Some(messages),
        }
    }

    /// Returns the size of the rows in bytes.
    #[inline]
    #[must_use]
    #[allow(clippy::len_without_is_empty, reason = "it is not a collection")]
    pub fn len(&self) -> usize {
        self.data_rows()
            .map_or_else(|| self.get().len(), <[u8]>::len)
    }

    /// Returns the size that was checked against the result budget, which excludes the brackets around JSON rows.
    #[must_use]
    pub fn checked_bytes(&self) -> usize {
        self.len() - self.data_rows().map_or("[]".len(), |_| 0)
    }

    fn json(&self) -> &RawValue {
        match &self.data {
            RowData::Json(json) => json,
            RowData::DataRows(_) => unreachable!("{NOT_JSON}"),
        }
    }

    /// Takes the memory reservation of the rows, for a caller that sends them in another format.
    pub fn take_unsent(&mut self) -> Option<ResponseReservation> {
        self.unsent.take()
    }
}

impl From<Box<RawValue>> for EncodedRows {
    fn from(json: Box<RawValue>) -> Self {
        Self {
            data: RowData::Json(json),
            unsent: None,
        }
    }
}

impl From<EncodedRows> for Box<RawValue> {
    fn from(rows: EncodedRows) -> Self {
        match rows.data {
            RowData::Json(json) => json,
            RowData::DataRows(_) => unreachable!("{NOT_JSON}"),
        }
    }
}

impl Serialize for EncodedRows {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json().serialize(serializer)
    }
}

/// Reserves memory for the result of a read until it is sent. Fails if too many response bytes are already waiting.
#[inline]
pub fn try_reserve_unsent(
    mut result: StatementResult,
    unsent: &UnsentResponses,
) -> Result<StatementResult, Error> {
    if let Some(rows) = &mut result.rows {
        rows.unsent = unsent.try_reserve(&result.as_user, rows.len())?;
    }
    Ok(result)
}

/// Reserves memory for a result that has no reservation yet, even if that exceeds the limit.
#[inline]
pub fn reserve_unsent(result: &mut StatementResult, unsent: &UnsentResponses) {
    if let Some(rows) = &mut result.rows
        && rows.unsent.is_none()
    {
        rows.unsent = unsent.reserve(&result.as_user, rows.len());
    }
}

/// Returns a result that has a message and no rows.
pub fn message(as_user: &UserId, text: impl Into<String>) -> StatementResult {
    StatementResult {
        schema: EncodedColumns::default(),
        rows: None,
        row_count: 0,
        message: Some(text.into()),
        notices: Vec::new(),
        as_user: as_user.clone(),
        truncated: false,
    }
}

/// Returns a result with rows. `encoded` contains them as comma-separated JSON arrays.
pub fn encoded_rows(
    as_user: &UserId,
    columns: impl Into<EncodedColumns>,
    encoded: Vec<u8>,
    row_count: u64,
) -> StatementResult {
    raw_rows(
        as_user,
        columns.into(),
        RowData::Json(json_encoding::raw_rows(encoded)),
        row_count,
    )
}

/// Returns a result whose rows are completely encoded.
#[inline]
pub(crate) fn raw_rows(
    as_user: &UserId,
    schema: EncodedColumns,
    data: RowData,
    row_count: u64,
) -> StatementResult {
    StatementResult {
        rows: (!schema.is_empty()).then_some(EncodedRows { data, unsent: None }),
        schema,
        row_count,
        message: None,
        notices: Vec::new(),
        as_user: as_user.clone(),
        truncated: false,
    }
}

/// Encodes rows of values as a result.
pub fn rows(as_user: &UserId, fields: Vec<Field>, rows: &[Vec<Value>]) -> StatementResult {
    let mut encoded = Vec::new();
    json_encoding::json_value_rows(rows, &mut encoded);
    encoded_rows(as_user, fields, encoded, rows.len() as u64)
}

/// Builds result columns from names and types, for statements such as SHOW and DESCRIBE.
pub fn fields(columns: &[(&str, DataType)]) -> Vec<Field> {
    columns
        .iter()
        .enumerate()
        .map(|(index, (name, data_type))| Field::new(*name, *data_type, index))
        .collect()
}
