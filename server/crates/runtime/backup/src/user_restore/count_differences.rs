//! Counts the rows that a restore would change, for DRY RUN. It compares rows as `plan_command` does, but writes nothing.

use std::sync::Arc;

use kalam_engine::{Engine, IdGenerator, Job, ReadView};
use kalam_model::{Row, RowKey};
use kalam_segment::block_on;
use kalam_store::{Direction, Lookup};

use super::plan_command::{COMMAND_BYTES, COMMAND_ROWS, RowCounts, differs};
use super::restored_files::keep_equal_files;
use super::table_pair::TablePair;
use super::write_differences::eval_context;
use crate::user_data_error::UserDataError;

/// Compares one table's rows in the backup with a snapshot of its current rows. Blocks.
pub(super) fn count(
    engine: &Arc<Engine>,
    pair: &TablePair,
    job: &Job,
) -> Result<RowCounts, UserDataError> {
    let view = ReadView::now(engine);
    let table = view.catalog.table_by_number(pair.number());
    if table.is_none_or(|table| table.def.schema_version != pair.table.def.schema_version) {
        return Err(pair.table_changed());
    }
    let mut current = Lookup::new(pair.current(&view.snapshot));
    let current_rows = current.reader().count_rows_up_to(usize::MAX - 1)?;
    let current_rows = current_rows.ok_or(UserDataError::Internal("a table has no row count"))?;
    let mut counts = RowCounts {
        deleted: current_rows as u64,
        ..RowCounts::default()
    };
    let ids = IdGenerator::new(Arc::clone(engine));
    let mut saved = pair.backup.rows(pair.unexpired, Direction::Forward)?;
    loop {
        if job.is_finished() {
            return Err(UserDataError::Cancelled);
        }
        // With the keys of a batch, the lookup fetches cold rows in bulk.
        let (mut keys, mut rows, mut bytes) = (Vec::<RowKey>::new(), Vec::<Row>::new(), 0);
        while rows.len() < COMMAND_ROWS
            && bytes < COMMAND_BYTES
            && let Some((_, row)) = block_on(saved.next())?
        {
            let (key, row) = pair.convert(row)?;
            bytes += row.encoded_bytes();
            keys.push(key);
            rows.push(row);
        }
        if rows.is_empty() {
            return Ok(counts);
        }
        let context = eval_context(pair, &ids);
        for (position, mut row) in rows.into_iter().enumerate() {
            let Some(old) = block_on(current.by_key(&keys[position], &keys[position + 1..]))?
            else {
                counts.inserted += 1;
                continue;
            };
            pair.fill_added(&mut row, Some(&old.1), &context)?;
            let lacks_files = !keep_equal_files(pair, &mut row, Some(&old.1)).is_empty();
            counts.deleted -= 1;
            counts.updated += u64::from(lacks_files || differs(Some(&old), Some(&row)));
        }
    }
}
