//! Drops the table of a failed `--create`, so that the same command can be run again.

use indicatif::ProgressBar;
use kalam_link::Client;

use crate::import_export::print_warnings::Notices;

/// The name of the table that this run created, while a failure should still drop it.
pub type NewTable = Option<String>;

/// Drops the table. A failure is only a warning, because the import's own error matters more.
pub async fn drop_table(name: &str, client: &Client, bar: &ProgressBar) {
    let mut notes = Notices::new(bar.clone());
    match client.query(format!("DROP TABLE {name}"), &[]).await {
        Ok(_) => notes.note(format_args!(
            "dropped the new table {name}, because the import did not succeed"
        )),
        Err(error) => notes.warn(format_args!(
            "the new table {name} could not be dropped: {error}"
        )),
    }
}
