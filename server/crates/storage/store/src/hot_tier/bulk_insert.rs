//! Inserts the encoded rows of a table with a primary key. Their keys are sorted once, so that they are checked together
//! and added to the batch in order.

use kalam_link_core::{SeqId, Value};
use kalam_model::{EncodedRows, Row};

use super::encode_seq;
use crate::db::Family;
use crate::error::Error;
use crate::key_encoding::{self, KEY_BYTES_MAX, Slice};
use crate::row_codec;
use crate::row_layout::Layouts;
use crate::write_batch::Batch;

/// The reason why a row cannot be inserted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyProblem {
    /// A key column is NULL, or cannot be decoded.
    Malformed,
    TooLong,
    Duplicate,
}

/// Inserts rows with consecutive sequence numbers from `first`. If any row cannot be inserted, it inserts none, and returns
/// the position of the first such row.
pub fn insert_encoded(
    batch: &mut Batch,
    slice: &Slice,
    layouts: &Layouts,
    first: SeqId,
    rows: &EncodedRows,
) -> Result<Option<(u64, KeyProblem)>, Error> {
    let (mut keys, mut problems) = (Vec::with_capacity(rows.count() as usize), Vec::new());
    let mut row = Row(vec![Value::Null; layouts.current().columns.len()]);
    let mut key = slice.prefix().to_vec();
    for (position, bytes) in (0..).zip(rows.iter()) {
        key.truncate(slice.prefix().len());
        let columns = layouts.key_indexes();
        let is_valid = row_codec::decode_into(layouts, bytes, columns, &mut row).is_ok()
            && (columns.iter()).all(|at| key_encoding::push_value(&mut key, &row.0[*at]).is_some());
        match key.len() - slice.prefix().len() {
            length if !is_valid || length == 0 => problems.push((position, KeyProblem::Malformed)),
            length if length > KEY_BYTES_MAX => problems.push((position, KeyProblem::TooLong)),
            _ => keys.push((key.clone(), position)),
        }
    }
    // The stable sort keeps equal keys in the order of their rows, and only has to merge ascending runs.
    keys.sort_by(|one, other| one.0.cmp(&other.0));
    let repeated = keys.windows(2).filter(|pair| pair[0].0 == pair[1].0);
    problems.extend(repeated.map(|pair| (pair[1].1, KeyProblem::Duplicate)));
    let used = batch.used_keys(&Vec::from_iter(keys.iter().map(|(key, _)| &key[..])))?;
    problems.extend(used.iter().map(|at| (keys[*at].1, KeyProblem::Duplicate)));
    if !problems.is_empty() {
        return Ok(problems.into_iter().min());
    }
    for (seq, bytes) in (first.0..).zip(rows.iter()) {
        batch.put(Family::Rows, slice.seq_key(SeqId(seq)), bytes.to_vec());
    }
    for (key, position) in keys {
        batch.put(Family::Keys, key, encode_seq(SeqId(first.0 + position)));
    }
    Ok(None)
}
