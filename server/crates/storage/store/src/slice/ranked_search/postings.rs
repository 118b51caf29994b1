//! Reads the postings of one word that belong to live, visible rows. Nothing that it returns or counts depends on any other
//! posting (I16).

use std::cmp::Reverse;
use std::ops::ControlFlow;

use kalam_model::{IndexDef, RowKey, SeqId};
use kalam_search::Term;

use crate::error::Error;
use crate::hot_tier::KeyRange;
use crate::index::{PostingCounts, posting_weight, term_prefix};
use crate::slice::SliceReader;
use crate::slice::entry_scan::EntryScan;

/// The maximum number of postings whose rows are checked together.
const CHUNK_POSTINGS_MAX: usize = 1_024;

/// An occurrence of a term in a row.
#[derive(Clone, Copy)]
pub(super) struct Posting {
    pub seq: SeqId,
    pub key: KeyRef,
    pub counts: PostingCounts,
}

/// The postings of one word's alternative terms that have been read so far.
pub(super) struct PostingList<'a> {
    reader: &'a SliceReader,
    terms: &'a [Term],
    prefix: Vec<u8>,
    /// The primary keys whose postings are read.
    ranges: Vec<KeyRange>,
    /// Whether only the row of a posting shows that it is live and visible.
    needs_rows: bool,
    /// The remaining entries of each term, with the next term last.
    scans: Vec<(&'a Term, EntryScan<'a>)>,
    /// The remaining postings, if they were computed from the rows.
    computed: Option<Vec<Posting>>,
    postings: Vec<Posting>,
}

impl<'a> PostingList<'a> {
    pub fn new(
        reader: &'a SliceReader,
        index: &IndexDef,
        terms: &'a [Term],
        ranges: &[KeyRange],
    ) -> Result<Self, Error> {
        let mut list = Self {
            reader,
            terms,
            prefix: reader.slice.entries_prefix(index.number),
            ranges: Vec::new(),
            needs_rows: reader.checks_whole_rows() || !reader.has_only_live_entries()?,
            scans: Vec::new(),
            computed: None,
            postings: Vec::new(),
        };
        list.restrict(ranges.to_vec());
        Ok(list)
    }

    /// Replaces the index with all postings of the word, of which the first `total` count as read.
    pub fn use_computed(&mut self, mut postings: Vec<Posting>, total: usize) {
        self.scans.clear();
        self.computed = (postings.len() >= total).then(|| postings.split_off(total));
        self.postings = postings;
    }

    /// Starts reading the index again, with only the primary keys in these disjoint, ascending ranges.
    pub fn restrict(&mut self, ranges: Vec<KeyRange>) {
        if self.computed.is_some() {
            return;
        }
        self.scans.clear();
        for term in self.terms.iter().rev() {
            let scanned = if term.is_prefix {
                vec![KeyRange::default()]
            } else {
                ranges.clone()
            };
            let prefix = [&self.prefix[..], &term_prefix(term).0].concat();
            self.scans
                .push((term, EntryScan::new(self.reader, prefix, scanned)));
        }
        self.ranges = ranges;
        self.postings.clear();
    }

    pub const fn is_complete(&self) -> bool {
        self.scans.is_empty() && self.computed.is_none()
    }

    /// Reads until the list is complete or has exactly `total` postings from the index.
    pub async fn read(&mut self, total: usize, keys: &mut KeyArena) -> Result<(), Error> {
        self.postings
            .extend(self.computed.take().unwrap_or_default());
        while self.postings.len() < total
            && let Some((term, scan)) = self.scans.last_mut()
        {
            let count = CHUNK_POSTINGS_MAX.min(total - self.postings.len());
            let (mut chunk, mut chunk_keys) = (Vec::new(), KeyArena::new(usize::MAX));
            let reading = scan.visit(|seq, entry| {
                if !term.is_prefix || covers(&self.ranges, entry.key) {
                    chunk.push(Posting {
                        seq,
                        key: chunk_keys.add(entry.key)?,
                        counts: PostingCounts::decode(entry.payload)?,
                    });
                }
                Ok(if chunk.len() < count {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                })
            });
            if reading.await? {
                self.scans.pop();
            }
            if self.needs_rows {
                Box::pin(keep_visible(self.reader, &mut chunk)).await?;
            }
            for posting in chunk {
                self.postings.push(Posting {
                    key: keys.add(chunk_keys.get(posting.key))?,
                    ..posting
                });
            }
        }
        Ok(())
    }

    /// Returns one posting for each row so far, ordered by sequence number. A word has the frequency of its most frequent
    /// term.
    pub fn by_row(&mut self) -> &[Posting] {
        self.postings
            .sort_unstable_by_key(|posting| (posting.seq, Reverse(posting.counts.frequency)));
        self.postings.dedup_by_key(|posting| posting.seq);
        &self.postings
    }
}

async fn keep_visible(reader: &SliceReader, postings: &mut Vec<Posting>) -> Result<(), Error> {
    let mut seqs = Vec::from_iter(postings.iter().map(|posting| posting.seq));
    seqs.sort_unstable();
    seqs.dedup();
    let rows = reader
        .clone()
        .of_columns([].into())
        .rows_of_entries(&seqs, usize::MAX)
        .await?;
    let rows = rows.expect("the size is not limited");
    postings.retain(|posting| {
        seqs.binary_search(&posting.seq)
            .is_ok_and(|at| rows[at].is_some())
    });
    Ok(())
}

/// Returns whether one of the disjoint, ascending ranges contains the key.
pub(super) fn covers(ranges: &[KeyRange], key: &[u8]) -> bool {
    ranges.binary_search_by(|range| range.compare(key)).is_ok()
}

/// The primary keys of a search's postings, in one allocation. It also limits the number of postings.
pub(super) struct KeyArena {
    bytes: Vec<u8>,
    postings: usize,
    postings_max: usize,
}

/// The position of a key in a [`KeyArena`].
#[derive(Clone, Copy)]
pub(super) struct KeyRef {
    start: u32,
    end: u32,
}

impl KeyArena {
    pub const fn new(postings_max: usize) -> Self {
        Self {
            bytes: Vec::new(),
            postings: 0,
            postings_max,
        }
    }

    pub fn add(&mut self, key: &[u8]) -> Result<KeyRef, Error> {
        self.postings += posting_weight(key);
        if self.postings > self.postings_max {
            return Err(Error::SearchTooBroad {
                max: self.postings_max,
            });
        }
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(key);
        Ok(KeyRef {
            start,
            end: self.bytes.len() as u32,
        })
    }

    pub fn get(&self, key: KeyRef) -> &[u8] {
        &self.bytes[key.start as usize..key.end as usize]
    }

    /// Returns one range for each of these distinct keys, in ascending order.
    pub fn ranges_of(&self, keys: impl Iterator<Item = KeyRef>) -> Vec<KeyRange> {
        let mut ranges =
            Vec::from_iter(keys.map(|key| KeyRange::with_prefix(&RowKey(self.get(key).to_vec()))));
        ranges.sort_unstable();
        ranges
    }

    pub const fn memory_bytes(&self) -> usize {
        self.bytes.capacity()
    }
}
