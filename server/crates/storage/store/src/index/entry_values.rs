//! Computes the entries that a row has in an index, for each index method.

use kalam_model::{
    IndexColumn, IndexCondition, IndexDef, IndexMethod, IndexValues, Row, RowKey, TableDef, Value,
};
use kalam_search::{Analyzer, AnalyzerVersion, Term, quantization};

use crate::error::Error;
use crate::row_layout::Layouts;
use crate::{key_encoding, row_codec};

/// The maximum length of a string in a full-text index. `apply` analyzes it while other writes wait.
pub const TEXT_BYTES_MAX: usize = 1 << 20;

/// The number of postings that one command adds, and the number that it removes, before it leaves the rest to a job.
pub const COMMAND_POSTINGS_MAX: usize = 250_000;

/// The length of a primary key that takes about as much memory as the rest of a posting.
const KEY_BYTES_PER_POSTING: usize = 64;

/// The byte after a term. No term contains it.
pub(crate) const TERM_END: u8 = 0;

/// The maximum encoded size of one row's indexed values.
pub const VALUES_BYTES_MAX: usize = key_encoding::KEY_BYTES_MAX;

/// The maximum size of the row in an entry of a covering index. Fetching a larger row costs little more than copying it.
pub const COVERED_ROW_BYTES_MAX: usize = 1 << 10;

/// Encodes the values of a row of `table` in a B-tree or unique index. They are empty if a partial unique index omits the row.
#[must_use]
pub fn values_of(index: &IndexDef, table: &TableDef, row: &Row) -> IndexValues {
    let mut values = IndexValues {
        bytes: Vec::with_capacity(32),
        is_exclusive: index.is_unique,
        payload: Vec::new(),
    };
    let mut lowered = &[][..];
    if let Some(declared) = &index.declared {
        if !declared
            .conditions
            .iter()
            .all(|one| satisfies(one, table, row))
        {
            return IndexValues::default();
        }
        lowered = &declared.lowered;
    }
    for (column, position) in index.columns.iter().zip(index.positions(table)) {
        let value = match &row.0[position] {
            // Nodes with the same cluster protocol have the same Unicode version (I2).
            Value::Text(text) if lowered.contains(&column.id) => &Value::Text(text.to_lowercase()),
            other => other,
        };
        key_encoding::push_indexed(&mut values.bytes, value, *column);
        values.is_exclusive &= !value.is_null();
    }
    values
}

fn satisfies(condition: &IndexCondition, table: &TableDef, row: &Row) -> bool {
    let id = condition.column;
    let own = table
        .position_of(id)
        .map_or(&Value::Null, |position| &row.0[position]);
    let encoded = |value: &Value| {
        let mut bytes = Vec::new();
        key_encoding::push_indexed(
            &mut bytes,
            value,
            IndexColumn {
                id,
                is_descending: false,
            },
        );
        bytes
    };
    let is_equal = |listed: &Value| match own.compare(listed) {
        Some(order) => order.is_eq(),
        // The column was widened.
        None => encoded(own) == encoded(listed),
    };
    condition.values.iter().any(is_equal) != condition.is_negated
}

/// Returns the entries of a row in any index. A row that is too long for the index has an entry whose values exceed
/// [`VALUES_BYTES_MAX`].
pub fn entries_of(
    index: &IndexDef,
    table: &TableDef,
    row: &Row,
) -> impl Iterator<Item = IndexValues> + use<> {
    let value = index
        .positions(table)
        .next()
        .map(|position| &row.0[position]);
    let (single, several) = match (index.method, value) {
        (IndexMethod::BTree, _) => (Some(values_of(index, table, row)), Vec::new()),
        (IndexMethod::Uniqueness, _) => (
            Some(values_of(index, table, row)).filter(|values| values.is_exclusive),
            Vec::new(),
        ),
        (IndexMethod::FullText(analyzer), Some(Value::Text(text))) => {
            (None, postings(analyzer, index.analyzer_version, text))
        }
        (IndexMethod::Vector, Some(Value::Embedding(vector))) => (
            Some(entry(Vec::new(), quantization::encode(vector))),
            Vec::new(),
        ),
        _ => (None, Vec::new()),
    };
    single.into_iter().chain(several)
}

/// Works like [`entries_of`], and adds the payload of a covering index. Only storing an entry needs it.
pub fn stored_entries_of(
    index: &IndexDef,
    layouts: &Layouts,
    row: &Row,
) -> Result<impl Iterator<Item = IndexValues> + use<>, Error> {
    let mut covered = covered_row(index, layouts, row)?;
    let entries = entries_of(index, layouts.current(), row);
    Ok(entries.map(move |values| IndexValues {
        payload: covered.take().unwrap_or(values.payload),
        ..values
    }))
}

/// Encodes a row with NULL in the columns that the index does not cover. Returns `None` if the index has no INCLUDE, or if
/// the result is too large.
fn covered_row(index: &IndexDef, layouts: &Layouts, row: &Row) -> Result<Option<Vec<u8>>, Error> {
    if index.included.is_empty() {
        return Ok(None);
    }
    let values = row.0.iter().enumerate().map(|(position, value)| {
        if index.covers(layouts.current(), position) {
            value
        } else {
            &Value::Null
        }
    });
    // This check avoids copying large values.
    if values.clone().map(Value::heap_bytes).sum::<usize>() > COVERED_ROW_BYTES_MAX {
        return Ok(None);
    }
    let bytes = row_codec::encode(layouts, &Row(values.cloned().collect()))?;
    Ok(Some(bytes).filter(|bytes| bytes.len() <= COVERED_ROW_BYTES_MAX))
}

/// Returns how often a posting counts towards a limit. Every posting repeats its row's primary key, which can be long.
#[must_use]
pub const fn posting_weight(key: &[u8]) -> usize {
    1 + key.len() / KEY_BYTES_PER_POSTING
}

/// Returns the common prefix of the postings that a query's term matches.
pub(crate) fn term_prefix(term: &Term) -> RowKey {
    RowKey(
        term.text
            .bytes()
            .chain((!term.is_prefix).then_some(TERM_END))
            .collect(),
    )
}

/// The payload of a posting. Both numbers saturate.
#[derive(Clone, Copy)]
pub(crate) struct PostingCounts {
    /// The number of occurrences of the term.
    pub frequency: u16,
    /// The number of tokens in the text.
    pub length: u16,
}

impl PostingCounts {
    pub fn decode(payload: &[u8]) -> Result<Self, Error> {
        match payload.as_chunks() {
            ([frequency, length], []) => Ok(Self {
                frequency: u16::from_be_bytes(*frequency),
                length: u16::from_be_bytes(*length),
            }),
            _ => Err(Error::corrupt(
                "full-text index entry",
                "has the wrong length",
            )),
        }
    }
}

/// Returns the entries of a text in a full-text index.
pub(crate) fn postings(
    analyzer: Analyzer,
    version: AnalyzerVersion,
    text: &str,
) -> Vec<IndexValues> {
    if text.len() > TEXT_BYTES_MAX {
        return vec![entry(vec![0; VALUES_BYTES_MAX + 1], Vec::new())];
    }
    let analyzed = analyzer.analyze(text, version);
    let posting = |(term, frequency): (String, usize)| {
        let counts =
            [frequency, analyzed.length].map(|count| u16::try_from(count).unwrap_or(u16::MAX));
        entry(
            key_encoding::joined(term.as_bytes(), &[TERM_END]),
            counts.map(u16::to_be_bytes).concat(),
        )
    };
    analyzed.frequencies.into_iter().map(posting).collect()
}

const fn entry(bytes: Vec<u8>, payload: Vec<u8>) -> IndexValues {
    IndexValues {
        bytes,
        is_exclusive: false,
        payload,
    }
}
