//! Counts the table's new rows while an import runs, so that a resumed import can check that they are all still stored.

use std::time::Duration;

use crate::import_export::error::Error;
use crate::import_export::insert_batches::BatchWriter;

const COUNT_EVERY: Duration = Duration::from_millis(200);

/// Keeps the count current, in case the process is killed. Never returns.
pub async fn keep_counting(writer: &BatchWriter) {
    loop {
        tokio::time::sleep(COUNT_EVERY).await;
        // The next count includes the rows that a failed one has missed.
        let _ = count_new_rows(writer).await;
    }
}

/// Adds the rows that were written since the last count.
async fn count_new_rows(writer: &BatchWriter) -> Result<(), Error> {
    let Some(mut new) = writer.progress().state.new_rows else {
        return Ok(());
    };
    let (client, table) = (&writer.client, &writer.table);
    let (count, last_seq) = table.count_rows(client, new.last_seq, None).await?;
    new.count += count;
    new.last_seq = new.last_seq.max(last_seq);
    writer.progress().state.new_rows = Some(new);
    Ok(())
}

/// Counts the remaining rows of a run that has stopped sending, and records whether the count is complete.
pub async fn count_last_rows(writer: &BatchWriter, was_complete: bool) {
    let is_counted = count_new_rows(writer).await.is_ok();
    let mut progress = writer.progress();
    let is_settled = progress.unrecorded == 0;
    if let Some(new) = &mut progress.state.new_rows {
        new.is_complete = was_complete && is_counted && is_settled;
    }
}

/// Checks that every counted row is still stored. `was_complete` says whether the earlier runs have counted all their rows.
pub async fn verify_rows(writer: &BatchWriter, was_complete: bool) -> Result<(), Error> {
    count_new_rows(writer).await?;
    let state = writer.progress().state.clone();
    let new = state.new_rows.ok_or(Error::RowsUnconfirmed)?;
    let (client, table) = (&writer.client, &writer.table);
    let (found, _) = (table.count_rows(client, new.after_seq, Some(new.last_seq))).await?;
    // Without its request id, a row of the interrupted run is skipped as existing.
    let resent = if state.ids_forgotten {
        state.skipped
    } else {
        0
    };
    match new.count.max(state.rows).saturating_sub(found) {
        // Another writer's rows could stand in for rows that were deleted before they were counted.
        0 if !was_complete && found != state.rows + resent => Err(Error::RowsUnconfirmed),
        0 => Ok(()),
        missing => Err(Error::RowsMissing { missing }),
    }
}
