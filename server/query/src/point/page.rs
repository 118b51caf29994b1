//! Pages in the order of the primary key: `WHERE conversation_id = $1 ORDER BY id DESC LIMIT 50` reads fifty keys and
//! their rows, however many the table has.

use kalam_engine::Table;
use kalam_sql::{Bound, ColumnScope, KeyPage, KeyPageRange, ast};
use kalam_store::{Direction, KeyRange, SliceReader, key};

use super::{Conditions, Rows, alias_of};
use crate::call::Call;
use crate::dml::returning::Output;
use crate::error::Error;
use crate::pushdown::is_ordered_alike;
use crate::result::Answer;

/// Longer pages are read faster by columns, and would keep their thread.
const ROWS_MAX: u64 = 1_000;

/// What is read in one go stays in memory until it is written out.
const ROWS_AT_ONCE: usize = 64;

/// Where more rows than this do not fulfil the filter, a scan finds those that do.
const REJECTED_MAX: usize = 256;

/// A SELECT of the first rows of a range of keys.
pub(crate) struct PageSelect {
    page: KeyPage,
    rest: Conditions,
    output: Output,
}

impl PageSelect {
    /// `None` leaves the query to the planner.
    pub fn compile(query: &ast::Query, select: &ast::Select, table: &Table) -> Option<Self> {
        let alias = alias_of(select);
        let alias = alias.as_deref();
        let page = KeyPage::of(query, select, &table.def, alias)?;
        if !page.order_types().iter().copied().all(is_ordered_alike) {
            return None;
        }
        let scope = ColumnScope::Table {
            table: &table.def,
            alias,
        };
        // The planner finds the same mistakes and words them for whole queries.
        let rest = Conditions::compile(&page.rest, &scope).ok()??;
        let output = Output::compile(&select.projection, table, alias).ok()?;
        output
            .is_plain(&select.projection)
            .then_some(Self { page, rest, output })
    }

    /// Reads the rows of a slice; `None` leaves them to the planner.
    pub async fn answer(
        &self,
        call: &Call<'_>,
        reader: &SliceReader,
    ) -> Result<Option<Answer>, Error> {
        let range = self.page.range(&call.eval())?;
        let Some(range) = range else {
            return Ok(None);
        };
        let Some(keys) = keys_of(&range).filter(|_| range.limit <= ROWS_MAX) else {
            return Ok(None);
        };
        let direction = if self.page.is_descending {
            Direction::Reverse
        } else {
            Direction::Forward
        };
        let mut scan = reader.seqs_of(&keys, direction);
        let mut rows = Rows::new(call, &self.rest, &self.output, 4 << 10);
        let mut rejected = 0;
        while rows.count < range.limit {
            let missing = usize::try_from(range.limit - rows.count).unwrap_or(usize::MAX);
            let seqs = (&mut scan).take(missing.min(ROWS_AT_ONCE));
            let seqs = seqs.collect::<Result<Vec<_>, _>>()?;
            if seqs.is_empty() {
                break;
            }
            let found = call.reading(reader.rows_at(&seqs)).await?;
            for (seq, row) in seqs.iter().zip(found) {
                let row = row.ok_or_else(|| Error::internal("a key leads to no row"))?;
                match rows.add(&row, *seq)? {
                    Some(true) => {}
                    Some(false) => rejected += 1,
                    None => return Ok(None),
                }
            }
            if rejected > REJECTED_MAX {
                return Ok(None);
            }
        }
        Ok(Some(rows.answer()))
    }
}

fn keys_of(range: &KeyPageRange) -> Option<KeyRange> {
    let mut values: Vec<_> = range.fixed.iter().collect();
    let mut keys = KeyRange::default();
    if !values.is_empty() {
        let beginning = key::encode_key(&values)?;
        keys.at_least(&beginning);
        keys.at_most(&beginning);
    }
    for (bound, value) in &range.bounds {
        values.push(value);
        let end = key::encode_key(&values)?;
        values.pop();
        match bound {
            Bound::Above => keys.above(&end),
            Bound::AtLeast => keys.at_least(&end),
            Bound::Below => keys.below(&end),
            Bound::AtMost => keys.at_most(&end),
        }
    }
    Some(keys)
}
