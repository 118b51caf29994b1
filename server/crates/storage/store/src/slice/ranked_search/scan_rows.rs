//! Computes the postings of a query from the visible rows, while a full-text index is outdated or incomplete. A search then
//! takes longer, but has the same rows and scores (I15). The postings of marked rows are always computed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_model::{IndexDef, SeqRange, Value};
use kalam_search::{AnalyzerVersion, TextQuery};
use kalam_segment::yield_now;

use super::postings::{KeyArena, Posting};
use crate::db::Family;
use crate::error::Error;
use crate::hot_tier::{self, Direction};
use crate::index::markers::Marker;
use crate::index::{IndexEntries, PostingCounts, entry_value, postings, term_prefix};
use crate::row_codec;
use crate::slice::SliceReader;

/// The amount of text between two yields, which takes a few milliseconds.
const BYTES_PER_YIELD: usize = 64 << 10;

/// The amount of text that takes as long as reading a row.
const BYTES_PER_ROW: usize = 16;

/// The postings of one word of a query, by stored term.
type ByTerm = BTreeMap<Vec<u8>, Vec<Posting>>;

/// Returns the postings of each of the query's [scored words](TextQuery::scored_terms), in the order of an index.
pub(super) async fn compute_postings(
    reader: &SliceReader,
    index: &IndexDef,
    query: &TextQuery,
    keys: &mut KeyArena,
) -> Result<Vec<Vec<Posting>>, Error> {
    let mut words = Vec::new();
    for (terms, _) in query.scored_terms() {
        words.push((Vec::from_iter(terms.iter().map(term_prefix)), ByTerm::new()));
    }
    let table = reader.layouts.current();
    let column = index.positions(table).next();
    let columns = Arc::from_iter(BTreeSet::from_iter(table.key_indexes().chain(column)));
    let mut rows = reader
        .clone()
        .of_columns(columns)
        .rows(SeqRange::ALL, Direction::Forward)?;
    let mut work = 0;
    while let Some((seq, row)) = rows.next().await? {
        let text = match column.map(|column| &row.0[column]) {
            Some(Value::Text(text)) => text.as_str(),
            _ => "",
        };
        work += BYTES_PER_ROW + text.len();
        if work >= BYTES_PER_YIELD {
            work = 0;
            yield_now().await;
        }
        if !query.has_term_in(text) {
            continue;
        }
        let key = reader.layouts.key_of(&row).unwrap_or_default();
        for entry in postings(query.analyzer(), AnalyzerVersion::CURRENT, text) {
            for (prefixes, found) in &mut words {
                if prefixes
                    .iter()
                    .any(|prefix| entry.bytes.starts_with(&prefix.0))
                {
                    found.entry(entry.bytes.clone()).or_default().push(Posting {
                        seq,
                        key: keys.add(&key.0)?,
                        counts: PostingCounts::decode(&entry.payload)?,
                    });
                }
            }
        }
    }
    Ok(words
        .into_iter()
        .map(|(_, found)| in_index_order(found, keys))
        .collect())
}

/// Returns a reader whose snapshot also has the marked rows' postings for the query. They are then filtered, sampled and
/// counted like stored postings.
pub(super) async fn with_postings_of(
    reader: &SliceReader,
    index: &IndexDef,
    query: &TextQuery,
    markers: &[Marker],
) -> Result<Box<SliceReader>, Error> {
    let mut prefixes = Vec::new();
    for (terms, _) in query.scored_terms() {
        prefixes.extend(terms.iter().map(term_prefix));
    }
    let columns = Vec::from_iter(index.positions(reader.layouts.current()));
    let entries = IndexEntries::new(&reader.slice, index.number);
    let (mut completed, mut work) = (Box::new(reader.clone()), 0);
    for Marker { key, seq, weight } in markers {
        if !reader.allows_key(key)? {
            continue;
        }
        work += *weight as usize;
        if work >= BYTES_PER_YIELD {
            work = 0;
            yield_now().await;
        }
        let values = hot_tier::read(&reader.snapshot, &reader.slice, *seq, |bytes| {
            row_codec::decode_columns(&reader.layouts, bytes, &columns)
        })?;
        if let Some([Value::Text(text), ..]) = values.as_deref()
            && query.has_term_in(text)
        {
            for entry in postings(query.analyzer(), index.analyzer_version, text) {
                if prefixes
                    .iter()
                    .any(|prefix| entry.bytes.starts_with(&prefix.0))
                {
                    let stored = entries.stored_key(&entry, key);
                    let value = entry_value(*seq, &key.0, &entry.payload);
                    completed
                        .snapshot
                        .set_pending(Family::Keys, &stored, Some(value.as_slice()));
                }
            }
        }
    }
    Ok(completed)
}

fn in_index_order(mut found: ByTerm, keys: &KeyArena) -> Vec<Posting> {
    for postings in found.values_mut() {
        postings.sort_unstable_by_key(|posting| keys.get(posting.key));
    }
    found.into_values().flatten().collect()
}
