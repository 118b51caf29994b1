//! Encodes the JSON result of a query such as `SELECT * FROM todos` straight from the stored rows. Nothing is filtered, sorted
//! or computed, so no row has to be decoded.

use kalam_model::{Field, SeqRange};
use kalam_query_runtime::output::result::{self, StatementResult};

use super::block_runner::FetchError;
use super::budget::BYTES_MAX;
use super::row_fetching::SCAN_BATCH_ROWS;
use super::{BoundRead, Fallback};
use crate::request::statement_env::StatementEnv;

/// The initial capacity of the result.
const TYPICAL_BYTES: usize = 8 << 10;

/// Returns `None` if the query or its slice needs the general direct read.
pub(super) fn try_encode(
    read: &BoundRead<'_>,
    env: &StatementEnv<'_>,
) -> Result<Option<StatementResult>, FetchError> {
    let is_simple = env.meta.data_rows.is_none()
        && read.plain.is_simple
        && !read.plan.fields().iter().any(Field::is_array);
    let Some((columns, limit)) = (is_simple.then(|| read.query.as_column_scan()).flatten())
        // The scan cannot repeat a column.
        .filter(|(columns, _)| columns.len() == read.plain.columns[0].len())
    else {
        return Ok(None);
    };
    let reader = &read.readers[0];
    let Some(mut scan) = reader.json_rows()? else {
        return Ok(None);
    };
    let (mut encoded, mut count, mut stored_bytes) = (Vec::with_capacity(TYPICAL_BYTES), 0, 0);
    while count < limit
        && let Some(row_bytes) =
            scan.append_next(&columns, env.meta.settings.bytes, &mut encoded)?
    {
        count += 1;
        stored_bytes += row_bytes;
        // Counting rows is cheaper than encoding them and then falling back. Small tables skip the count.
        let checks_size = count == SCAN_BATCH_ROWS && limit > read.rows_max;
        if count > read.rows_max
            || (checks_size && reader.has_more_hot_rows(SeqRange::ALL, read.rows_max)?)
        {
            return Err(Fallback::TooManyRows.into());
        }
        if stored_bytes.max(encoded.len()) > BYTES_MAX {
            return Err(Fallback::TooManyBytes.into());
        }
        env.result_budget.check(count as u64, encoded.len())?;
        encoded.push(b',');
    }
    encoded.pop();
    Ok(Some(result::encoded_rows(
        &env.caller.user,
        read.plan.columns(),
        encoded,
        count as u64,
    )))
}
