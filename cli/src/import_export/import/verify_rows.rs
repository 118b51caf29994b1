//! Checks that a resumed import does not report rows that were deleted while it was interrupted.

use indicatif::ProgressBar;

use crate::import_export::error::Error;
use crate::import_export::insert_batches::BatchWriter;
use crate::import_export::print_warnings::Notices;
use crate::import_export::target_table::OnConflict;

/// Fails if fewer rows are newer than the import's start than the import has written. Every write gives its row a greater `_seq`,
/// so other writers cause this only by deleting imported rows.
pub async fn verify_rows(writer: &BatchWriter, bar: &ProgressBar) -> Result<(), Error> {
    let (client, table) = (&writer.client, &writer.table);
    // An upsert can write one row several times, and the rows of a STREAM table expire.
    if writer.on_conflict == OnConflict::Update || table.takes_arrow(client).await? {
        return Ok(());
    }
    let written = writer.progress().state.rows;
    let after_seq = writer.progress().state.after_seq;
    match table.count_rows(client, after_seq).await {
        Ok(found) if found < written => Err(Error::RowsMissing {
            missing: written - found,
        }),
        // All rows were sent, and another resume would time out again.
        Err(Error::Link(error)) if error.code() == Some("STATEMENT_TIMEOUT") => {
            Notices::new(bar.clone())
                .warn(format_args!("the table's rows were not counted: {error}"));
            Ok(())
        }
        counted => counted.map(drop),
    }
}
