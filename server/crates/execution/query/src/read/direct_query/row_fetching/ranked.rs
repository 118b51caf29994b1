//! Fetches the rows of a direct read whose first table is a call of `text_search`.

use std::sync::Arc;

use kalam_link_core::Value;
use kalam_store::{AccessMethod, RankedRows, RowRef};

use super::{Access, Fallback, FetchError, RowFetcher, Rows, SCAN_BATCH_ROWS};

/// The maximum number of postings, which take about as much memory as the rows of a direct read.
const POSTINGS_MAX: usize = 131_072;

impl RowFetcher<'_, '_, '_> {
    /// Fetches matching rows by descending score, until the result needs no more.
    pub(super) async fn fetch_ranked(mut self, column: usize) -> Result<Rows, FetchError> {
        let table = &self.runner.tables[self.table];
        let index = table.search_index(column).ok_or(Fallback::Search)?;
        if !self.reader.can_read(index)? {
            return Err(Fallback::Search.into());
        }
        let query = self
            .query
            .search_query(index.method.analyzer().ok_or(Fallback::Search)?)?;
        let restrictions = self.query.required_rows(&table.def).restrictions;
        let mut ranked =
            match RankedRows::search(self.reader, index, &query, &restrictions, POSTINGS_MAX).await
            {
                Err(kalam_store::Error::SearchTooBroad { .. }) => {
                    return Err(Fallback::Search.into());
                }
                ranked => ranked?,
            };
        let rows_needed = self.query.ranked_rows_needed(&table.def);
        while self.matching.len() < rows_needed {
            let (seqs, scores) = ranked.peek(self.next_count(rows_needed).min(SCAN_BATCH_ROWS));
            if seqs.is_empty() {
                break;
            }
            ranked.advance(seqs.len());
            let mut rows = Vec::with_capacity(seqs.len());
            let found = Vec::from_iter(seqs.iter().copied().map(RowRef::from));
            for ((row, seq), score) in self.read(&found).await?.into_iter().zip(seqs).zip(scores) {
                if let Some(mut row) = row
                    && self.query.passes_recheck(&query, &row)?
                {
                    row.0.push(Value::Double(score));
                    rows.push((seq, row));
                }
            }
            self.keep_matching(rows).await?;
        }
        let via = AccessMethod::Index(Arc::clone(index));
        self.runner.accesses[self.table] = match rows_needed {
            usize::MAX => Access::Listed(via),
            _ => Access::Sorted(via),
        };
        Ok(self.matching)
    }
}
