//! Answers plain queries without the planner, as long as they read few rows.
//!
//! Nothing is sent before the whole result is there. So a query that turns out too large, or whose expressions fail, is handed to
//! the planner with the same snapshot and time, and nobody can tell which of the two has answered.

mod row_fetching;

use std::borrow::Cow;
use std::sync::Arc;

use kalam_link_core::{SeqId, Value, append_cell};
use kalam_model::Row;
use kalam_sql::plain::{BoundQuery, PlainQuery};

use crate::context::read_view::Moment;
use crate::error::Error;
use crate::output::result::{self, Answer};
use crate::prepared::direct_plan::DirectPlan;
use crate::request::statement_env::Call;
use row_fetching::{Gatherer, Stop, Trace};

/// Parts of expressions that one query evaluates at most, for all rows together: a few milliseconds.
const NODES_MAX: usize = 500_000;

/// The rows of a result, before their cells are computed.
pub(crate) struct DirectRows<'a> {
    plan: &'a DirectPlan,
    query: BoundQuery<'a>,
    rows: Vec<(SeqId, Row)>,
    trace: Trace,
}

impl DirectPlan {
    /// Reads the rows; `None` leaves them to the planner, also if a table is hidden from the caller.
    pub async fn run(
        &self,
        call: &Call<'_>,
        moment: &Moment,
    ) -> Result<Option<DirectRows<'_>>, Error> {
        call.reading(async {
            match self.gather(call, moment).await {
                Ok(rows) => Ok(Some(rows)),
                Err(Stop::ForPlanner) => Ok(None),
                Err(Stop::Failed(error)) => Err(error),
            }
        })
        .await
    }

    /// The same as values. Only columns of tables have a form in Arrow that is known without the planner.
    pub async fn values(
        &self,
        call: &Call<'_>,
        moment: &Moment,
    ) -> Result<Option<Vec<Vec<Value>>>, Error> {
        if !self
            .query
            .as_ref()
            .is_some_and(PlainQuery::has_only_columns)
        {
            return Ok(None);
        }
        Ok(self.run(call, moment).await?.and_then(|rows| rows.values()))
    }

    async fn gather(&self, call: &Call<'_>, moment: &Moment) -> Result<DirectRows<'_>, Stop> {
        let rows_max = call.inner.limits.direct_rows_max;
        let plain = self
            .query
            .as_ref()
            .filter(|_| rows_max > 0)
            .ok_or(Stop::ForPlanner)?;
        let mut readers = Vec::with_capacity(self.tables.len());
        for (table, columns) in self.tables.iter().zip(&plain.columns) {
            if !call.caller.sees(&table.def) {
                return Err(Stop::ForPlanner);
            }
            let reader = call.rights(moment).reader(table, call.now).await;
            let reader = reader.map_err(|error| Stop::Failed(error.into()))?;
            readers.push(reader.of_columns(Arc::clone(columns)));
        }
        let mut query = plain.bind(&call.eval())?;
        let gatherer = Gatherer::new(&mut query, &readers, rows_max.min(NODES_MAX / plain.nodes));
        let (rows, trace) = gatherer.gather(&self.tables[0], &plain.columns[0]).await?;
        Ok(DirectRows {
            plan: self,
            rows: query.finish(rows)?,
            query,
            trace,
        })
    }
}

impl DirectRows<'_> {
    /// `None` if a cell cannot be computed.
    pub fn answer(self, call: &Call<'_>) -> Result<Option<Answer>, Error> {
        const CELL_BYTES: usize = 32;
        let (count, fields) = (self.rows.len() as u64, self.plan.columns.len());
        let mut encoded = Vec::with_capacity(self.rows.len() * fields * CELL_BYTES);
        call.room.check(count, 0)?;
        for (seq, row) in &self.rows {
            for field in 0..fields {
                let Ok(cell) = self.query.cell(field, *seq, row) else {
                    return Ok(None);
                };
                encoded.push(if field == 0 { b'[' } else { b',' });
                append_cell(&call.meta.bytes.apply(&cell), &mut encoded);
                call.room.check_bytes(encoded.len())?;
            }
            encoded.extend_from_slice(b"],");
        }
        encoded.pop();
        Ok(Some(result::encoded_rows(
            &call.caller.user,
            self.plan.columns.clone(),
            encoded,
            count,
        )))
    }

    fn values(&self) -> Option<Vec<Vec<Value>>> {
        let cells = |(seq, row): &(SeqId, Row)| {
            (0..self.plan.columns.len())
                .map(|field| self.query.cell(field, *seq, row).map(Cow::into_owned).ok())
                .collect()
        };
        self.rows.iter().map(cells).collect()
    }

    /// How the rows were found, for EXPLAIN.
    pub fn explanation(&self) -> String {
        let Trace {
            via,
            is_sorted,
            rows_read,
        } = &self.trace;
        let mut parts = vec![format!("DirectRead: table={}", self.plan.tables[0].def.id)];
        parts.push(
            via.as_ref()
                .map_or_else(|| "scan".to_owned(), ToString::to_string),
        );
        parts.extend(is_sorted.then(|| "in order".to_owned()));
        parts.extend(
            self.plan.tables[1..]
                .iter()
                .map(|table| format!("joined_by_key={}", table.def.id)),
        );
        format!("{}, rows_read={rows_read}", parts.join(", "))
    }
}
