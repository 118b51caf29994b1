//! Ranks rows by their BM25 score for a search query, from the postings of a full-text index.
//!
//! Stored statistics would reveal hidden rows (I16), so each search computes them from the visible rows and postings. It counts
//! at most [`SAMPLE_ROWS`] of each. The statistics do not depend on the query's other conditions.

mod count_documents;
mod postings;
mod scan_rows;

use kalam_model::{IndexDef, Restriction, SeqId};
use kalam_search::{Bm25, TermSet, TextQuery};

use super::SliceReader;
use crate::error::Error;
use postings::{KeyArena, KeyRef, Posting, PostingList};

/// The number of rows, and of postings of each term, from which the statistics are computed.
const SAMPLE_ROWS: usize = 10_000;

/// The number of rows that are sorted first. Most queries need no more.
const FIRST_SORTED_ROWS: usize = 128;

/// The rows that [may match](TextQuery::may_match) a query, by descending score and then by primary key.
pub struct RankedRows {
    hits: Vec<Hit>,
    keys: KeyArena,
    /// The number of hits that have been returned.
    returned: usize,
    /// The number of hits that are in their final position.
    sorted: usize,
}

/// A row with its score for some of the terms.
#[derive(Clone, Copy)]
struct Hit {
    seq: SeqId,
    key: KeyRef,
    score: f64,
    terms: TermSet,
}

impl RankedRows {
    /// Runs a search that reads at most `postings_max` postings. It may omit the rows that do not satisfy `restrictions`.
    pub async fn search(
        reader: &SliceReader,
        index: &IndexDef,
        query: &TextQuery,
        restrictions: &[Restriction],
        postings_max: usize,
    ) -> Result<Self, Error> {
        reader.record_whole_read();
        let (is_readable, markers) = (reader.can_read(index)?, reader.markers(index)?);
        let completed = if is_readable && !markers.is_empty() {
            Some(Box::pin(scan_rows::with_postings_of(reader, index, query, &markers)).await?)
        } else {
            None
        };
        let source = completed.as_deref().unwrap_or(reader);
        let (mut keys, mut lists) = (KeyArena::new(postings_max), Vec::new());
        let (visible, wanted) = (reader.key_ranges(&[]), reader.key_ranges(restrictions));
        for (terms, positions) in query.scored_terms() {
            lists.push((PostingList::new(source, index, terms, &visible)?, positions));
        }
        if is_readable {
            for (list, _) in &mut lists {
                list.read(SAMPLE_ROWS, &mut keys).await?;
            }
        } else {
            let computed =
                Box::pin(scan_rows::compute_postings(reader, index, query, &mut keys)).await?;
            for ((list, _), postings) in lists.iter_mut().zip(computed) {
                list.use_computed(postings, SAMPLE_ROWS);
            }
        }
        let scorers = scorers(reader, &mut lists).await?;
        let mut lists = Vec::from_iter(lists.into_iter().zip(scorers));
        // The rare terms come first, because they may leave few rows to look up for the common ones.
        lists.sort_by_key(|((list, _), _)| !list.is_complete());
        let is_restricted = wanted != visible;
        let (mut hits, mut unread) = (Vec::<Hit>::new(), TermSet::MAX);
        for ((mut list, terms), scorer) in lists {
            if !list.is_complete() {
                if !query.may_match(unread) && hits.len() <= SAMPLE_ROWS / 2 {
                    list.restrict(keys.ranges_of(hits.iter().map(|hit| hit.key)));
                } else if is_restricted {
                    list.restrict(wanted.clone());
                }
                list.read(usize::MAX, &mut keys).await?;
            }
            add_term(&mut hits, list.by_row(), scorer, terms);
            unread &= !terms;
            hits.retain(|hit| {
                query.may_match(hit.terms | unread)
                    && (!is_restricted || postings::covers(&wanted, keys.get(hit.key)))
            });
        }
        Ok(Self {
            hits,
            keys,
            returned: 0,
            sorted: 0,
        })
    }

    /// Returns the next rows with their scores, without consuming them. The rows are live and visible.
    pub fn peek(&mut self, count: usize) -> (Vec<SeqId>, Vec<f64>) {
        let end = self.hits.len().min(self.returned.saturating_add(count));
        if end > self.sorted {
            let order = |a: &Hit, b: &Hit| {
                b.score
                    .total_cmp(&a.score)
                    .then_with(|| self.keys.get(a.key).cmp(self.keys.get(b.key)))
            };
            let rest = &mut self.hits[self.sorted..];
            let count = (4 * end).max(FIRST_SORTED_ROWS).min(rest.len());
            rest.select_nth_unstable_by(count - 1, order)
                .0
                .sort_unstable_by(order);
            self.sorted += count;
        }
        self.hits[self.returned..end]
            .iter()
            .map(|hit| (hit.seq, hit.score))
            .unzip()
    }

    /// Consumes rows that [`peek`](Self::peek) has returned.
    pub const fn advance(&mut self, count: usize) {
        self.returned += count;
    }

    #[must_use]
    pub const fn memory_bytes(&self) -> usize {
        self.hits.capacity() * size_of::<Hit>() + self.keys.memory_bytes()
    }
}

/// Returns the scoring function of each term, given the sample of its postings.
async fn scorers(
    reader: &SliceReader,
    lists: &mut [(PostingList<'_>, TermSet)],
) -> Result<Vec<Bm25>, Error> {
    let documents = count_documents::up_to_sample(reader).await?;
    let samples = Vec::from_iter(lists.iter_mut().map(|(list, _)| list.by_row()));
    let lengths = samples
        .iter()
        .copied()
        .flatten()
        .map(|posting| f64::from(posting.counts.length));
    let mean_length = lengths.clone().sum::<f64>() / lengths.count() as f64;
    Ok(samples
        .iter()
        .map(|sample| Bm25::new(sample.len(), documents, mean_length))
        .collect())
}

/// Adds the scores for one term. Both lists are ordered by sequence number, so the stable sort only merges them.
fn add_term(hits: &mut Vec<Hit>, postings: &[Posting], scorer: Bm25, terms: TermSet) {
    hits.extend(postings.iter().map(|&Posting { seq, key, counts }| Hit {
        seq,
        key,
        score: scorer.score(counts.frequency, counts.length),
        terms,
    }));
    hits.sort_by_key(|hit| hit.seq);
    hits.dedup_by(|new, known| {
        if new.seq == known.seq {
            known.score += new.score;
            known.terms |= new.terms;
        }
        new.seq == known.seq
    });
}
