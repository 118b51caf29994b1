//! What a statement answers, in the form in which it leaves the server.

use std::ops::Deref;
use std::sync::Arc;

use kalam_link_core::http::QueryResult;
use kalam_link_core::{DataType, Field, UserId, Value};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use super::json_encoding;
use super::unsent_responses::{Unsent, UnsentAnswers};
use crate::error::Error;

/// One result.
pub(crate) type Answer = QueryResult<EncodedRows, EncodedColumns>;

/// The columns of a result with their JSON. Those of a statement that is kept are made once and shared by its answers.
#[derive(Clone, Debug, Default)]
pub struct EncodedColumns(Option<Arc<Described>>);

#[derive(Debug)]
struct Described {
    fields: Vec<Field>,
    json: Box<RawValue>,
}

impl From<Vec<Field>> for EncodedColumns {
    fn from(fields: Vec<Field>) -> Self {
        if fields.is_empty() {
            return Self::default();
        }
        let json = serde_json::value::to_raw_value(&fields).expect("columns are plain data");
        Self(Some(Arc::new(Described { fields, json })))
    }
}

impl Deref for EncodedColumns {
    type Target = [Field];

    fn deref(&self) -> &[Field] {
        self.0.as_ref().map_or(&[], |described| &described.fields)
    }
}

impl AsRef<[Field]> for EncodedColumns {
    fn as_ref(&self) -> &[Field] {
        self
    }
}

/// For JSON only: other formats take the fields.
impl Serialize for EncodedColumns {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(described) => described.json.serialize(serializer),
            None => [(); 0].serialize(serializer),
        }
    }
}

/// Rows in the form in which they leave the server, counted until they have.
#[derive(Debug)]
pub struct EncodedRows {
    json: Box<RawValue>,
    unsent: Option<Unsent>,
}

impl EncodedRows {
    #[must_use]
    pub fn get(&self) -> &str {
        self.json.get()
    }

    /// What counts the rows, for whoever sends them in another form.
    pub fn take_unsent(&mut self) -> Option<Unsent> {
        self.unsent.take()
    }
}

impl From<Box<RawValue>> for EncodedRows {
    fn from(json: Box<RawValue>) -> Self {
        Self { json, unsent: None }
    }
}

impl From<EncodedRows> for Box<RawValue> {
    fn from(rows: EncodedRows) -> Self {
        rows.json
    }
}

impl Serialize for EncodedRows {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

/// Counts the answer to a read until it is sent, or refuses it if too much waits already.
pub(crate) fn admitted(mut answer: Answer, unsent: &UnsentAnswers) -> Result<Answer, Error> {
    if let Some(rows) = &mut answer.rows {
        rows.unsent = unsent.admit(rows.get().len())?;
    }
    Ok(answer)
}

/// Counts an answer that is not counted yet.
pub(crate) fn count(answer: &mut Answer, unsent: &UnsentAnswers) {
    if let Some(rows) = &mut answer.rows
        && rows.unsent.is_none()
    {
        rows.unsent = unsent.count(rows.get().len());
    }
}

/// An answer that is only a sentence.
pub(crate) fn message(as_user: &UserId, text: impl Into<String>) -> Answer {
    QueryResult {
        schema: EncodedColumns::default(),
        rows: None,
        row_count: 0,
        message: Some(text.into()),
        as_user: as_user.clone(),
        truncated: false,
    }
}

/// An answer of rows. `encoded` holds them as JSON arrays with commas between.
pub(crate) fn encoded_rows(
    as_user: &UserId,
    columns: impl Into<EncodedColumns>,
    encoded: Vec<u8>,
    row_count: u64,
) -> Answer {
    let schema = columns.into();
    QueryResult {
        rows: (!schema.is_empty()).then(|| json_encoding::raw_rows(encoded).into()),
        schema,
        row_count,
        message: None,
        as_user: as_user.clone(),
        truncated: false,
    }
}

/// An answer of rows of values.
pub(crate) fn rows(as_user: &UserId, fields: Vec<Field>, rows: &[Vec<Value>]) -> Answer {
    let mut encoded = Vec::new();
    json_encoding::json_value_rows(rows, &mut encoded);
    encoded_rows(as_user, fields, encoded, rows.len() as u64)
}

/// Names and types of the columns of SHOW and DESCRIBE.
pub(crate) fn fields(columns: &[(&str, DataType)]) -> Vec<Field> {
    columns
        .iter()
        .enumerate()
        .map(|(index, (name, data_type))| Field {
            name: (*name).to_owned(),
            data_type: *data_type,
            index,
            flags: Vec::new(),
        })
        .collect()
}
