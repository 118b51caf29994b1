//! The result of a write statement before the commit has assigned sequence numbers to its rows.

use kalam_link_core::cell::value_from_cell;
use kalam_link_core::diagnostics::Notice;
use kalam_link_core::{SeqId, UserId, Value};
use kalam_model::{Field, Row, is_provisional};
use kalam_query::prepared::row_projection::{RowProjection, RowSeq};
use kalam_query::request::idempotency::WriteResult;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::{FoldedWrites, PendingRowId, SealedWrites};
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::output::unsent_responses::GrowingReservation;
use kalam_query_runtime::{Error, ResultBudget};
use kalam_routines::values::{Column, Rows};
use serde_json::value::RawValue;

/// The result of a step, before its rows have sequence numbers.
pub(crate) struct PendingResult {
    verb: &'static str,
    schema: Vec<Field>,
    pub row_count: u64,
    rows: Vec<u8>,
    memory: GrowingReservation,
    placeholders: Vec<Placeholder>,
    message: Option<String>,
    /// The notices that routines have raised.
    pub notices: Vec<Notice>,
}

/// The row version whose sequence number belongs into one placeholder of RETURNING.
#[derive(Clone, Copy)]
enum Placeholder {
    /// A row of a write set.
    Row(PendingRowId),
    /// A row of a transaction's overlay. It gets no sequence number unless it is linked to a write set again.
    Provisional(SeqId),
}

/// The number of sequence number placeholders in the most recently appended row.
#[derive(Clone, Copy)]
pub(crate) struct PlaceholderCount(usize);

impl PendingResult {
    pub fn new(verb: &'static str, returning: &RowProjection) -> Self {
        Self {
            verb,
            schema: returning.fields.clone(),
            row_count: 0,
            rows: Vec::new(),
            memory: GrowingReservation::default(),
            placeholders: Vec::new(),
            message: None,
            notices: Vec::new(),
        }
    }

    /// Wraps the finished result of a step that only reads.
    pub fn from_result(mut result: StatementResult) -> Self {
        let memory = result.rows.as_mut().and_then(|rows| rows.take_unsent());
        let rows = result.rows.map_or_else(Vec::new, |rows| {
            let text = rows.get();
            text.as_bytes()[1..text.len() - 1].to_vec()
        });
        Self {
            verb: "",
            schema: result.schema.to_vec(),
            row_count: result.row_count,
            rows,
            memory: memory.into(),
            placeholders: Vec::new(),
            message: result.message,
            notices: Vec::new(),
        }
    }

    /// Encodes a row for RETURNING. Call it before adding the row to the write set, so that an error leaves nothing
    /// written.
    pub fn append(
        &mut self,
        returning: &RowProjection,
        env: &StatementEnv<'_>,
        row: &Row,
        seq: Option<SeqId>,
    ) -> Result<PlaceholderCount, Error> {
        if returning.is_empty() {
            return Ok(PlaceholderCount(0));
        }
        if self.row_count == 0 {
            self.schema = returning.fields_for(row, &env.eval());
        }
        let known = seq.filter(|seq| !is_provisional(*seq));
        let row_seq = known.map_or(RowSeq::Pending, RowSeq::Known);
        let context = env.eval();
        let (out, memory) = (&mut self.rows, &mut self.memory);
        let mut count = returning.append(row, row_seq, &context, env, out, memory)?;
        env.check_time_after(&context)?;
        env.result_budget
            .check(self.row_count + 1, self.rows.len())?;
        if let Some(seq) = seq {
            let placeholder = Placeholder::Provisional(seq);
            self.placeholders
                .extend(std::iter::repeat_n(placeholder, std::mem::take(&mut count)));
        }
        Ok(PlaceholderCount(count))
    }

    /// Counts the most recently appended row, and links its placeholders to the pending row.
    pub fn count(&mut self, count: PlaceholderCount, row_id: PendingRowId) {
        self.row_count += 1;
        self.placeholders
            .extend(std::iter::repeat_n(Placeholder::Row(row_id), count.0));
    }

    /// Returns the columns of RETURNING, and its rows as a JSON array.
    pub fn returned(&self) -> (&[Field], Vec<u8>) {
        (&self.schema, [b"[".as_slice(), &self.rows, b"]"].concat())
    }

    /// Decodes the rows of RETURNING for a routine.
    pub fn returned_values(&self) -> Result<Rows, Error> {
        if self.has_placeholders() {
            return Err(Error::pending_seq());
        }
        let mut result = Rows {
            count: self.row_count,
            ..Rows::default()
        };
        if !self.schema.is_empty() {
            let (fields, encoded) = self.returned();
            let rows: Vec<&RawValue> = serde_json::from_slice(&encoded).map_err(Error::library)?;
            result.columns = Column::of_fields(fields);
            result.rows = rows
                .iter()
                .map(|row| decode(fields, row))
                .collect::<Result<_, _>>()?;
        }
        Ok(result)
    }

    pub fn has_placeholders(&self) -> bool {
        !self.placeholders.is_empty()
    }

    /// Counts the result towards the limit on the results of a request.
    pub fn charge(&self, budget: &mut ResultBudget) {
        budget.charge(&self.schema, self.rows.len());
    }

    /// Links the placeholders to the overlay, which has applied `sealed` with provisional numbers from `first_seq` on.
    pub fn link_to_overlay(&mut self, sealed: &SealedWrites, first_seq: SeqId) {
        for placeholder in &mut self.placeholders {
            if let Placeholder::Row(row_id) = *placeholder {
                let seq = sealed.offset(row_id).map(|offset| first_seq.0 + offset);
                *placeholder = Placeholder::Provisional(SeqId(seq.unwrap_or_default()));
            }
        }
    }

    /// Links the placeholders to the write set into which a transaction's writes were folded.
    pub fn link_to_folded(&mut self, folded: &FoldedWrites) {
        for placeholder in &mut self.placeholders {
            if let Placeholder::Provisional(seq) = *placeholder
                && let Some(row_id) = folded.row_of(seq)
            {
                *placeholder = Placeholder::Row(row_id);
            }
        }
    }

    pub fn into_write_result(
        self,
        as_user: &UserId,
        sealed: &SealedWrites,
    ) -> Result<WriteResult, Error> {
        let message = match (self.verb, self.message) {
            ("", message) => message,
            (verb, _) => Some([verb, " ", self.row_count.to_string().as_str(), " row(s)"].concat()),
        };
        Ok(WriteResult {
            message,
            row_count: self.row_count,
            as_user: as_user.clone(),
            schema: self.schema,
            notices: self.notices,
            memory: self.memory,
            rows: String::from_utf8(self.rows).map_err(Error::library)?,
            holes: self
                .placeholders
                .into_iter()
                .map(|placeholder| match placeholder {
                    Placeholder::Row(row_id) => sealed.offset(row_id),
                    Placeholder::Provisional(_) => None,
                })
                .collect(),
        })
    }
}

pub(crate) fn decode(fields: &[Field], row: &RawValue) -> Result<Vec<Value>, Error> {
    let cells: Vec<serde_json::Value> = serde_json::from_str(row.get()).map_err(Error::library)?;
    let values = cells.iter().zip(fields).map(|(cell, field)| {
        value_from_cell(cell, field.data_type).map_err(|_| Error::Plan {
            kind: None,
            message: format!(
                "the type of `{}` in RETURNING is not known: add a cast",
                field.name
            ),
        })
    });
    values.collect()
}
