//! Validates the reads of a transaction before its mutations are applied.
//!
//! Every check reads through the batch, never from the state in memory. A draft of a large write therefore conflicts
//! with each commit that makes one of its reads stale.

use kalam_model::{Read, Scope, SeqId};
use kalam_store::read_log::validation;
use kalam_store::{Error, Reader};

use super::membership_changes::{changed_at, lookups_changed_at};

/// Returns the first read whose data has changed since `as_of`. A command with such a read is rejected as stale.
pub fn first_stale_read<'a>(
    reader: &impl Reader,
    as_of: impl Fn(&Scope) -> SeqId,
    reads: &'a [Read],
) -> Result<Option<&'a Read>, Error> {
    for read in reads {
        let as_of = as_of(read.scope());
        let is_current = match read {
            Read::Rows(rows) => validation::is_current(reader, rows, as_of)?,
            Read::Members { table, user } => changed_at(reader, *table, user)? <= as_of,
            Read::MemberValues { table, hashes } => {
                lookups_changed_at(reader, *table, hashes.iter().copied())? <= as_of
            }
        };
        if !is_current {
            return Ok(Some(read));
        }
    }
    Ok(None)
}
