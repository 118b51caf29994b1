//! Joins working rows to the next source of their block.
//!
//! The matches of a table are found by key or index for a batch of rows, and then fetched together, so that a cold page is
//! decoded once.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use kalam_link_core::SeqId;
use kalam_model::RowKey;
use kalam_sql::plain_query::{BoundQuery, Relation, Rows};
use kalam_store::key_encoding;

use super::block_runner::{Access, BlockRunner, FetchError};

/// The rows of a table that may match a batch of working rows.
#[derive(Default)]
struct Candidates {
    /// The distinct sequence numbers.
    seqs: Vec<SeqId>,
    /// The indexes into `seqs` for the first working row, then those for the second, and so on.
    indexes: Vec<usize>,
    /// The number of `indexes` for each working row.
    counts: Vec<usize>,
}

impl BlockRunner<'_> {
    pub async fn join(
        &mut self,
        query: &mut BoundQuery<'_>,
        source: usize,
        rows: Rows,
    ) -> Result<Rows, FetchError> {
        let (mut joined, joining) = (Vec::with_capacity(rows.len()), &query.sources()[source]);
        match joining.relation {
            Relation::Table(table) => {
                let candidates = if joining.is_joined_by_key() {
                    self.look_up_keys(query, source, table, &rows)?
                } else {
                    self.look_up_ranges(query, source, table, &rows).await?
                };
                let fetched = self.read(table, &candidates.seqs).await?;
                let mut indexes = &candidates.indexes[..];
                for (row, count) in rows.into_iter().zip(candidates.counts) {
                    let own = indexes.split_off(..count).unwrap_or_default().iter();
                    let own = own.filter_map(|index| fetched[*index].as_ref());
                    query.join(source, row, own, &mut joined, &mut self.bytes_left)?;
                }
            }
            Relation::Subquery(subquery) => {
                let is_lateral = query.is_correlated(subquery);
                self.probe(if is_lateral { rows.len() } else { 0 })?;
                for (seq, row) in rows {
                    if is_lateral {
                        self.run_subquery(query, subquery, seq, &row).await?;
                    }
                    let own = query.subquery_rows(subquery);
                    self.spend_steps(own.len())?;
                    query.join(
                        source,
                        (seq, row),
                        own.iter(),
                        &mut joined,
                        &mut self.bytes_left,
                    )?;
                }
            }
            Relation::OneRow => return Ok(rows),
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
        self.spend_steps(rows.len())?;
        let (mut found, mut known) = (Candidates::default(), HashMap::<RowKey, _>::new());
        for (seq, row) in rows {
            let key = query.join_key(source, *seq, row)?;
            let key = key.and_then(|values| key_encoding::encode_key(&Vec::from_iter(&values)));
            let index = match key.map(|key| known.entry(key)) {
                None => None,
                Some(Entry::Occupied(entry)) => *entry.get(),
                Some(Entry::Vacant(entry)) => {
                    let matched = self.readers[table].seq_of(entry.key())?;
                    found.seqs.extend(matched);
                    *entry.insert(matched.map(|_| found.seqs.len() - 1))
                }
            };
            found.indexes.extend(index);
            found.counts.push(usize::from(index.is_some()));
        }
        Ok(found)
    }

    /// Falls back to the planner, which has hash joins, if no key or index serves the join.
    async fn look_up_ranges(
        &mut self,
        query: &mut BoundQuery<'_>,
        source: usize,
        table: usize,
        rows: &Rows,
    ) -> Result<Candidates, FetchError> {
        self.probe(rows.len())?;
        let (mut found, mut known) = (Candidates::default(), HashMap::new());
        for (seq, row) in rows {
            tokio::task::coop::consume_budget().await;
            let restrictions = query.restrictions(source, &self.tables[table].def, *seq, row);
            let selector = self.selector(table, &restrictions)?;
            let listed = selector.list_visible(self.rows_max - self.rows_read);
            let listed = listed.await?.ok_or(FetchError::NeedsPlanner)?;
            self.spend_steps(listed.seqs.len())?;
            for seq in listed.seqs.iter() {
                let index = *known.entry(*seq).or_insert(found.seqs.len());
                found
                    .seqs
                    .extend((index == found.seqs.len()).then_some(*seq));
                found.indexes.push(index);
            }
            found.counts.push(listed.seqs.len());
            self.accesses[table] = Access::Listed(listed.via);
        }
        Ok(found)
    }
}
