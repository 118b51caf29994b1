//! Caches the encoded results of queries for each user. `read::cached_result` decides which queries use the cache.
//!
//! Writes do not touch the cache. Instead, each use validates the result against the statement's own snapshot, as a
//! commit validates the reads of a transaction. A cached result is therefore as fresh as a computed one, on every node
//! (I19).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kalam_engine::ReadView;
use kalam_engine::live::QuerySources;
use kalam_model::{Caller, Field, PolicyPurpose, Scope, SeqId, SliceRead};
use kalam_store::read_log::validation;
use kalam_store::{Slice, Snapshot, raft_groups};
use quick_cache::sync::Cache;

use crate::error::Error;
use crate::output::result::{self, EncodedColumns, RowData, StatementResult};

/// The size of the largest entry, so that one result cannot evict most of the others.
const ENTRY_BYTES_MAX: usize = 256 << 10;

/// The approximate memory of an entry without its key, columns and rows.
const ENTRY_BYTES: usize = 512;

/// The encoding of everything besides the database that determines a result, including the user and the role (I8).
pub type Key = Vec<u8>;

/// A cached result with its dependencies.
struct Entry {
    columns: EncodedColumns,
    rows: RowData,
    row_count: u64,
    sources: Arc<QuerySources>,
    /// Each read with the newest sequence number of its Raft group in the query's snapshot.
    reads: Vec<(SliceRead, SeqId)>,
    bytes: usize,
}

/// Weighs a cache entry by its estimated size in bytes.
#[derive(Clone)]
struct Weighter;

impl quick_cache::Weighter<Key, Arc<Entry>> for Weighter {
    fn weight(&self, _: &Key, entry: &Arc<Entry>) -> u64 {
        entry.bytes as u64
    }
}

/// A cache of query results, bounded by their estimated size in bytes.
pub struct ResultCache {
    entries: Cache<Key, Arc<Entry>, Weighter>,
    hits: AtomicU64,
    misses: AtomicU64,
}

impl ResultCache {
    pub(crate) fn new(bytes_max: u64) -> Self {
        // A low estimate of the entry count yields few shards, so that each shard can hold the largest entry.
        let expected = usize::try_from(bytes_max / (16 << 10)).unwrap_or(usize::MAX);
        Self {
            entries: Cache::with_weighter(expected.max(1), bytes_max, Weighter),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    /// Returns the cached result if the query would return the same rows in `view`.
    pub fn get(
        &self,
        key: &Key,
        caller: &Caller,
        view: &ReadView,
    ) -> Result<Option<StatementResult>, Error> {
        if let Some(entry) = self.entries.get(key)
            && entry.is_current(view)?
        {
            self.hits.fetch_add(1, Ordering::Relaxed);
            let (columns, rows) = (entry.columns.clone(), entry.rows.clone());
            return Ok(Some(result::raw_rows(
                &caller.user,
                columns,
                rows,
                entry.row_count,
            )));
        }
        self.misses.fetch_add(1, Ordering::Relaxed);
        Ok(None)
    }

    /// Caches the result that a query of `sources` has returned in `snapshot`, unless it is too large.
    pub fn insert(
        &self,
        key: Key,
        caller: &Caller,
        snapshot: &Snapshot,
        sources: Arc<QuerySources>,
        result: &StatementResult,
    ) -> Result<(), Error> {
        let (Some(rows), slices) = (&result.rows, slices_of(caller, &sources)) else {
            return Ok(());
        };
        // Each column is stored as a struct and as JSON.
        let columns = result
            .schema
            .iter()
            .map(|field| 2 * (size_of::<Field>() + field.name.len()));
        let bytes = ENTRY_BYTES
            + key.capacity()
            + rows.len()
            + columns.sum::<usize>()
            + slices.len() * size_of::<(SliceRead, SeqId)>();
        if bytes > ENTRY_BYTES_MAX {
            return Ok(());
        }
        let reads = slices.iter().map(|slice| {
            Ok((
                validation::read_of_slice(snapshot, slice)?,
                raft_groups::last_seq(snapshot, slice)?,
            ))
        });
        let entry = Entry {
            columns: result.schema.clone(),
            rows: rows.data.clone(),
            row_count: result.row_count,
            reads: reads.collect::<Result<_, Error>>()?,
            sources,
            bytes,
        };
        self.entries.insert(key, Arc::new(entry));
        Ok(())
    }

    /// Returns the cache's counters for `system.stats`.
    pub(crate) fn metrics(&self) -> [(&'static str, u64); 4] {
        [
            ("result_cache_entries", self.entries.len() as u64),
            ("result_cache_bytes", self.entries.weight()),
            ("result_cache_hits", self.hits.load(Ordering::Relaxed)),
            ("result_cache_misses", self.misses.load(Ordering::Relaxed)),
        ]
    }
}

impl Entry {
    /// Returns whether the definitions and the rows are unchanged. A definition includes the table's permissions.
    fn is_current(&self, view: &ReadView) -> Result<bool, Error> {
        if !self.sources.are_current(&view.catalog) {
            return Ok(false);
        }
        for (read, as_of) in &self.reads {
            if !validation::is_current(&view.snapshot, read, *as_of)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns the caller's slices of the tables, and the membership tables that their policies read.
fn slices_of(caller: &Caller, sources: &QuerySources) -> Vec<Slice> {
    let mut slices = Vec::with_capacity(sources.tables.len());
    for table in &sources.tables {
        // The query has succeeded, so it has not read a table that the caller may not read.
        let scope = caller.may_read(table);
        slices.extend(scope.map(|scope| Slice::new(table.number, &scope)));
        if caller.is_subject_to_policies(table) {
            let queries = table.member_queries(PolicyPurpose::Read);
            slices.extend(queries.map(|query| Slice::new(query.table, &Scope::Shared)));
        }
    }
    slices.sort_unstable();
    slices.dedup();
    slices
}
