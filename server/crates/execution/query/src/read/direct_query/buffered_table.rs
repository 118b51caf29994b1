//! Reads an inner table that has no suitable index once, and finds its rows with hash tables.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kalam_direct_read::{BoundQuery, Rows};
use kalam_model::{Restriction, SeqRange};
use kalam_store::key_encoding::encode_tuple;
use kalam_store::{Direction, IndexSelector};

use super::Fallback;
use super::block_runner::{Access, BlockRunner, FetchError, unreadable, why_unlisted};

/// The memory of a row's entry in a hash table, apart from its value.
const ENTRY_BYTES: usize = 96;

/// The buffered tables by their index, or `None` for a table that is too large.
pub(super) type BufferedTables = BTreeMap<usize, Option<BufferedTable>>;

/// All visible rows of a table.
pub(super) struct BufferedTable {
    /// The rows, oldest first.
    rows: Rows,
    /// For each column that has been searched, the indexes of the rows by its encoded value.
    by_column: BTreeMap<usize, HashMap<Vec<u8>, RowIndexes>>,
    all: RowIndexes,
}

/// Indexes of buffered rows in ascending order. They are shared, because a probe may need only the first.
type RowIndexes = Arc<[usize]>;

impl BlockRunner<'_> {
    /// Buffers the table for which `selector` has listed no rows. Only a run without a row limit buffers a large table, or
    /// one that has hidden rows. Returns false if the table needs more than half of that run's remaining memory.
    pub async fn buffer(
        &mut self,
        query: &mut BoundQuery<'_>,
        table: usize,
        selector: IndexSelector<'_>,
    ) -> Result<bool, FetchError> {
        if let Some(known) = self.buffered.get(&table) {
            return Ok(known.is_some());
        }
        let (reader, rows_left) = (&self.readers[table], self.budget.listed_rows_max());
        if !self.budget.is_unlimited()
            && (reader.policy_filter().is_some()
                || (reader.cold_part(SeqRange::ALL)?)
                    .is_some_and(|cold| !cold.is_local || cold.rows > rows_left as u64)
                || reader.has_more_hot_rows(SeqRange::ALL, rows_left)?)
        {
            return Err(why_unlisted(selector).into());
        }
        let (before, bytes_max) = (self.budget.working_bytes(), self.budget.bytes_left() / 2);
        let (mut rows, mut scan) = (Vec::new(), reader.rows(SeqRange::ALL, Direction::Forward)?);
        while let Some((seq, row)) = scan.next().await.map_err(unreadable)? {
            self.budget.spend(1, row.memory_bytes())?;
            if self.budget.is_unlimited() && self.budget.working_bytes() - before > bytes_max {
                self.budget.recount(|| before)?;
                self.buffered.insert(table, None);
                return Ok(false);
            }
            self.budget.checkpoint(query).await?;
            rows.push((seq, row));
        }
        self.budget.keep_since(before);
        let (by_column, all) = (BTreeMap::new(), (0..rows.len()).collect());
        (self.buffered).insert(
            table,
            Some(BufferedTable {
                rows,
                by_column,
                all,
            }),
        );
        self.accesses[table] = Access::Buffered;
        Ok(true)
    }

    pub fn is_buffered(&self, table: usize) -> bool {
        matches!(self.buffered.get(&table), Some(Some(_)))
    }

    /// Returns the indexes of the buffered rows that may satisfy the restrictions.
    pub fn buffered_candidates(
        &mut self,
        table: usize,
        restrictions: &[Restriction],
    ) -> Result<RowIndexes, Fallback> {
        let buffered = self.buffered.get_mut(&table).and_then(Option::as_mut);
        let BufferedTable {
            rows,
            by_column,
            all,
        } = buffered.expect("the table is buffered");
        let mut columns = Vec::from_iter(restrictions.iter().map(|one| one.column));
        // The last column is `_seq`.
        columns.retain(|column| {
            *column < self.tables[table].def.columns.len()
                && Restriction::values(restrictions, *column).is_some()
        });
        for column in &columns {
            if !by_column.contains_key(column) {
                let bytes = rows
                    .iter()
                    .map(|(_, row)| ENTRY_BYTES + row.0[*column].heap_bytes());
                self.budget.keep(bytes.sum())?;
                by_column.insert(*column, hash_table(rows, *column));
            }
        }
        let matches = |column: &usize| {
            let values = Restriction::values(restrictions, *column).unwrap_or_default();
            Vec::from_iter(
                values
                    .iter()
                    .filter_map(|value| by_column[column].get(&encode_tuple([value]))),
            )
        };
        let count = |lists: &Vec<&RowIndexes>| lists.iter().map(|list| list.len()).sum::<usize>();
        let Some(fewest) = columns.iter().map(matches).min_by_key(count) else {
            return Ok(Arc::clone(all));
        };
        if let [only] = fewest[..] {
            return Ok(Arc::clone(only));
        }
        self.budget.spend_steps(count(&fewest))?;
        let mut indexes = Vec::from_iter(fewest.into_iter().flat_map(|list| list.iter().copied()));
        indexes.sort_unstable();
        indexes.dedup();
        Ok(indexes.into())
    }
}

/// Returns the rows of a table that has been buffered.
pub(super) fn buffered_rows(buffered: &BufferedTables, table: usize) -> &Rows {
    &buffered[&table]
        .as_ref()
        .expect("the table is buffered")
        .rows
}

fn hash_table(rows: &Rows, column: usize) -> HashMap<Vec<u8>, RowIndexes> {
    let mut indexes = HashMap::<_, Vec<_>>::new();
    for (index, (_, row)) in rows.iter().enumerate() {
        indexes
            .entry(encode_tuple([&row.0[column]]))
            .or_default()
            .push(index);
    }
    HashMap::from_iter(
        indexes
            .into_iter()
            .map(|(value, list)| (value, list.into())),
    )
}
