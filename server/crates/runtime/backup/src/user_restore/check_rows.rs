//! Checks a user's rows in a backup against the current constraints, so that a restore that cannot succeed changes
//! nothing.

use std::collections::HashSet;
use std::hash::Hasher as _;

use kalam_engine::Job;
use kalam_model::ConstraintState;
use kalam_segment::block_on;
use kalam_store::index::{VALUES_BYTES_MAX, entries_of};
use kalam_store::{Direction, SliceReader, Snapshot};
use twox_hash::XxHash64;

use super::serial_counters::UsedSerial;
use super::table_pair::TablePair;
use crate::user_data_error::UserDataError;

/// Reads and checks the rows of one table, records them in `serials`, and returns their number. Blocks.
///
/// Added columns are NULL here, so an index or a CHECK on such a column is checked only when the rows are written.
pub(super) fn check(
    pair: &TablePair,
    current: &Snapshot,
    serials: &mut [UsedSerial],
    job: &Job,
) -> Result<u64, UserDataError> {
    let (current, is_insertable) = (pair.current(current), pair.check_insertable().is_ok());
    let mut seen = vec![HashSet::<[u64; 2]>::new(); pair.new_indexes.len()];
    let mut saved = pair.backup.rows(pair.unexpired, Direction::Forward)?;
    let is_decided = |name: &str| {
        let constraint = pair.table.def.constraint(name);
        constraint
            .is_some_and(|one| one.state == ConstraintState::Valid && pair.has_saved_columns(one))
    };
    let mut rows = 0;
    let mut saved_has_values = vec![false; pair.saved.columns.len()];
    while let Some((_, row)) = block_on(saved.next())? {
        if job.is_finished() {
            return Err(UserDataError::Cancelled);
        }
        for (has_values, value) in saved_has_values.iter_mut().zip(&row.0) {
            *has_values |= !value.is_null();
        }
        let (key, row) = pair.convert(row)?;
        if !is_insertable && current.seq_of(&key)?.is_none() {
            pair.check_insertable()?;
        }
        pair.check_row(&row, is_decided)?;
        for (index, seen) in pair.new_indexes.iter().zip(&mut seen) {
            for values in entries_of(index, &pair.table.def, &row) {
                if values.bytes.len() > VALUES_BYTES_MAX {
                    return Err(pair.values_too_long(&index.name));
                }
                if values.is_exclusive && !seen.insert(fingerprint(&values.bytes)) {
                    return Err(pair.duplicate_values(&index.name));
                }
            }
        }
        serials.iter_mut().for_each(|serial| serial.record(&row));
        rows += 1;
    }
    check_backfills(pair, &current, &saved_has_values, job)?;
    Ok(rows)
}

/// Fails if the restore would empty a column that a migration may have filled from a dropped column, because nothing could
/// fill it again. `saved_has_values` has an element for each column of the backup.
fn check_backfills(
    pair: &TablePair,
    current: &SliceReader,
    saved_has_values: &[bool],
    job: &Job,
) -> Result<(), UserDataError> {
    let Some((_, dropped)) = pair.dropped_columns().find(|(at, _)| saved_has_values[*at]) else {
        return Ok(());
    };
    let def = &pair.table.def;
    let emptied = Vec::from_iter((0..def.columns.len()).filter(|at| {
        let source = pair.saved_column(*at);
        let position = source.and_then(|column| pair.saved.position_of(column.id));
        def.columns[*at].generation().is_none()
            && position.is_some_and(|position| !saved_has_values[position])
    }));
    if emptied.is_empty() {
        return Ok(());
    }
    let mut rows = current.rows(pair.unexpired, Direction::Forward)?;
    while let Some((_, row)) = block_on(rows.next())? {
        if job.is_finished() {
            return Err(UserDataError::Cancelled);
        }
        if let Some(at) = emptied.iter().find(|at| !row.0[**at].is_null()) {
            let (column, dropped) = (&def.columns[*at].name, &dropped.name);
            return Err(UserDataError::NotRestorable {
                table: def.id.clone(),
                reason: format!(
                    "the backup has no values for `{column}`, which a migration may have filled from the dropped column `{dropped}`: use a newer backup, or set the user's `{column}` to NULL first"
                ),
            });
        }
    }
    Ok(())
}

/// Returns a 128-bit hash, which stands for indexed values of any length.
fn fingerprint(bytes: &[u8]) -> [u64; 2] {
    [0, 1].map(|seed| {
        let mut hasher = XxHash64::with_seed(seed);
        hasher.write(bytes);
        hasher.finish()
    })
}
