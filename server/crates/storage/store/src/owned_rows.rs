//! Finds the owner of a row, and the rows of an owner, in a table that has an owner column.

use std::sync::Arc;

use kalam_model::user_column;
use kalam_model::{AllowedValues, Restriction, Row, Scope, SeqId, TableDef, Timestamp, UserId};

use crate::system_records::INDEXES;
use crate::{
    CandidateRows, Error, IndexSelector, Layouts, Reader, Slice, SliceReader, Snapshot, hot_tier,
    row_codec,
};

/// Returns the user that the owner column names, who need not have an account.
#[must_use]
pub fn owner_of(table: &TableDef, row: &Row) -> Option<UserId> {
    user_column::user_of(row.0.get(table.owner_position()?)?)
}

/// Returns the owner and the encoded size of a row version, or `None` if the version is not in the hot tier.
pub fn hot_version(
    reader: &impl Reader,
    layouts: &Layouts,
    slice: &Slice,
    seq: SeqId,
) -> Result<Option<(Option<UserId>, usize)>, Error> {
    let table = layouts.current();
    hot_tier::read(reader, slice, seq, |bytes| {
        let row = row_codec::decode_partly(layouts, bytes, table.owner_position().as_slice())?;
        Ok((owner_of(table, &row), bytes.len()))
    })
}

/// Lists the versions that a user owns in a SHARED table, regardless of policies. Some may no longer be live. Returns `None`
/// while the index on the owner column is being built.
pub fn list(
    snapshot: &Snapshot,
    layouts: &Arc<Layouts>,
    user: &UserId,
) -> Result<Option<CandidateRows>, Error> {
    let table = layouts.current();
    let slice = Slice::new(table.number, &Scope::Shared);
    let indexes = INDEXES.under(snapshot, &table.number)?.into_iter();
    let restriction = table.owner_position().map(|column| Restriction {
        column,
        allowed: AllowedValues::OneOf(Vec::from_iter(user_column::value_of(
            user,
            table.columns[column].data_type,
        ))),
    });
    let selector = IndexSelector {
        reader: &SliceReader::new(snapshot, layouts, slice, Timestamp::default()),
        indexes: &Vec::from_iter(indexes.map(Arc::new)),
        restrictions: restriction.as_slice(),
    };
    selector.list(u32::MAX as usize)
}
