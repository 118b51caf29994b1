//! Joins working rows to the next source of their block.
//!
//! The matches of a table are found by key or index for a batch of rows, and then fetched together, so that a cold page is
//! decoded once.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use kalam_direct_read::{BoundQuery, Relation, Rows};
use kalam_link_core::SeqId;
use kalam_model::{Row, RowKey};
use kalam_store::{RowRef, key_encoding};
use quick_cache::DefaultHashBuilder;

use super::Fallback;
use super::block_runner::{Access, BlockRunner, FetchError, memory_bytes};
use super::budget::Budget;
use super::buffered_table::buffered_rows;

/// The memory that [`Candidates`] needs for one candidate.
const CANDIDATE_BYTES: usize = 48;

/// The rows of a table that may match a batch of working rows.
struct Candidates {
    /// The distinct rows.
    rows: Vec<RowRef>,
    /// The indexes into `rows` for the first working row, then those for the second, and so on.
    indexes: Vec<usize>,
    /// The number of `indexes` for each working row.
    counts: Vec<usize>,
}

impl Candidates {
    /// Creates the list for `count` working rows, and a map from the identity of each candidate to its index.
    fn for_rows<K, V>(count: usize) -> (Self, HashMap<K, V, DefaultHashBuilder>) {
        let candidates = Self {
            rows: Vec::with_capacity(count),
            indexes: Vec::with_capacity(count),
            counts: Vec::with_capacity(count),
        };
        let known = HashMap::with_capacity_and_hasher(count, DefaultHashBuilder::default());
        (candidates, known)
    }
}

impl BlockRunner<'_> {
    pub async fn join(
        &mut self,
        query: &mut BoundQuery<'_>,
        source: usize,
        rows: Rows,
    ) -> Result<Rows, FetchError> {
        let joining = &query.sources()[source];
        let table = match joining.relation {
            Relation::Table(table) => table,
            Relation::Subquery(subquery) => {
                return self.join_subquery(query, source, subquery, rows).await;
            }
            Relation::Function(function) => {
                return self.join_function(query, source, function, rows).await;
            }
            // These are always the first source.
            Relation::Union(_) | Relation::OneRow => return Ok(rows),
        };
        let candidates = if joining.is_joined_by_key() {
            Some(self.look_up_keys(query, source, table, &rows)?)
        } else {
            self.look_up_ranges(query, source, table, &rows).await?
        };
        let Some(candidates) = candidates else {
            return self.join_buffered(query, source, table, rows).await;
        };
        let mut fetched = Vec::with_capacity(candidates.rows.len());
        for found in candidates.rows.chunks(self.budget.batch_rows_max()) {
            fetched.append(&mut self.read(table, found).await?);
            self.budget.checkpoint(query).await?;
        }
        let (mut joined, mut indexes) = (Vec::with_capacity(rows.len()), &candidates.indexes[..]);
        for (row, count) in rows.into_iter().zip(candidates.counts) {
            let own = indexes.split_off(..count).unwrap_or_default().iter();
            let own = own.filter_map(|index| fetched[*index].as_ref());
            join_row(query, source, row, own, &mut joined, &mut self.budget)?;
            self.budget.checkpoint(query).await?;
        }
        Ok(joined)
    }

    pub async fn join_function(
        &mut self,
        query: &mut BoundQuery<'_>,
        source: usize,
        function: usize,
        rows: Rows,
    ) -> Result<Rows, FetchError> {
        let mut joined = Vec::new();
        for (seq, row) in rows {
            let own = query.function_rows(function, seq, &row)?;
            self.budget.spend_steps(1 + own.len())?;
            join_row(
                query,
                source,
                (seq, row),
                own.iter(),
                &mut joined,
                &mut self.budget,
            )?;
            self.budget.checkpoint(query).await?;
        }
        Ok(joined)
    }

    async fn join_subquery(
        &mut self,
        query: &mut BoundQuery<'_>,
        source: usize,
        subquery: usize,
        rows: Rows,
    ) -> Result<Rows, FetchError> {
        let (mut joined, is_lateral) = (
            Vec::with_capacity(rows.len()),
            query.is_correlated(subquery),
        );
        self.budget.probe(if is_lateral { rows.len() } else { 0 })?;
        let mut unmatched = match query.sources()[source].has_full_join() {
            true => query.unmatched_rows(source, subquery, &rows)?,
            false => Vec::new(),
        };
        self.budget.spend(0, memory_bytes(&unmatched))?;
        for (seq, row) in rows {
            if is_lateral {
                self.run_subquery(query, subquery, seq, &row).await?;
            }
            let own = &query.subquery_rows(subquery)
                [query.subquery_candidates(source, subquery, seq, &row)];
            self.budget.spend_steps(own.len())?;
            join_row(
                query,
                source,
                (seq, row),
                own.iter(),
                &mut joined,
                &mut self.budget,
            )?;
            self.budget.checkpoint(query).await?;
        }
        joined.append(&mut unmatched);
        Ok(joined)
    }

    async fn join_buffered(
        &mut self,
        query: &mut BoundQuery<'_>,
        source: usize,
        table: usize,
        rows: Rows,
    ) -> Result<Rows, FetchError> {
        let mut joined = Vec::with_capacity(rows.len());
        for (seq, row) in rows {
            let restrictions = query.restrictions(source, &self.tables[table].def, seq, &row);
            let indexes = self.buffered_candidates(table, &restrictions)?;
            self.budget.spend_steps(1 + indexes.len())?;
            let buffered = buffered_rows(&self.buffered, table);
            let own = indexes.iter().map(|index| &buffered[*index].1);
            join_row(
                query,
                source,
                (seq, row),
                own,
                &mut joined,
                &mut self.budget,
            )?;
            self.budget.checkpoint(query).await?;
        }
        Ok(joined)
    }

    fn look_up_keys(
        &mut self,
        query: &BoundQuery<'_>,
        source: usize,
        table: usize,
        rows: &Rows,
    ) -> Result<Candidates, FetchError> {
        self.accesses[table] = Access::JoinedByKey;
        self.budget.spend_steps(rows.len())?;
        let (mut found, mut known) = Candidates::for_rows::<RowKey, _>(rows.len());
        for (seq, row) in rows {
            let key = query.join_key(source, *seq, row)?;
            let key = key.and_then(|values| key_encoding::key_of_values(&values));
            let index = match key.map(|key| known.entry(key)) {
                None => None,
                Some(Entry::Occupied(entry)) => *entry.get(),
                Some(Entry::Vacant(entry)) => {
                    let matched = self.readers[table].find(entry.key())?;
                    let index = matched.is_some().then_some(found.rows.len());
                    found.rows.extend(matched);
                    *entry.insert(index)
                }
            };
            found.indexes.extend(index);
            found.counts.push(usize::from(index.is_some()));
        }
        Ok(found)
    }

    /// Returns `None`, after buffering the table, if no key or index serves the join.
    async fn look_up_ranges(
        &mut self,
        query: &mut BoundQuery<'_>,
        source: usize,
        table: usize,
        rows: &Rows,
    ) -> Result<Option<Candidates>, FetchError> {
        if self.is_buffered(table) {
            return Ok(None);
        }
        let (mut found, mut known) = Candidates::for_rows(rows.len());
        for (seq, row) in rows {
            tokio::task::coop::consume_budget().await;
            let restrictions = query.restrictions(source, &self.tables[table].def, *seq, row);
            let selector = self.selector(table, &restrictions)?;
            let Some(listed) = selector.list_visible(self.budget.listed_rows_max()).await? else {
                if !Box::pin(self.buffer(query, table, selector)).await? {
                    return Err(Fallback::TooManyBytes.into());
                }
                return Ok(None);
            };
            if found.counts.is_empty() {
                self.budget.probe(rows.len())?;
            }
            self.budget.spend_steps(listed.seqs.len())?;
            self.budget.spend(0, listed.seqs.len() * CANDIDATE_BYTES)?;
            found.counts.push(listed.seqs.len());
            self.accesses[table] = Access::Listed(listed.via.clone());
            for row in listed.into_rows() {
                let index = *known.entry(row.seq).or_insert(found.rows.len());
                found
                    .rows
                    .extend((index == found.rows.len()).then_some(row));
                found.indexes.push(index);
            }
            self.budget.checkpoint(query).await?;
        }
        Ok(Some(found))
    }
}

/// Joins one working row to its candidates, and pays for the memory of the results.
fn join_row<'c>(
    query: &BoundQuery<'_>,
    source: usize,
    row: (SeqId, Row),
    candidates: impl Iterator<Item = &'c Row>,
    joined: &mut Rows,
    budget: &mut Budget<'_>,
) -> Result<(), Fallback> {
    let mut bytes_left = budget.bytes_left();
    match query.join(source, row, candidates, joined, &mut bytes_left) {
        Ok(()) => budget.spend(0, budget.bytes_left() - bytes_left),
        Err(_) if bytes_left == 0 => Err(Fallback::TooManyBytes),
        Err(error) => Err(error.into()),
    }
}
