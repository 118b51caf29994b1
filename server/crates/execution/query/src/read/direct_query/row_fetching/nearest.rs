//! Fetches the rows that a vector index lists for `ORDER BY distance LIMIT k`. The block sorts them by their exact distances.

use kalam_search::quantization::Estimator;
use kalam_store::{NearestSearch, ScanRequest};

use super::{Access, FetchError, RowFetcher};

/// The size of the codes that a direct read searches, in a few milliseconds. Planning adds little to a longer search.
const CODE_BYTES_MAX: u64 = 64 << 20;

impl RowFetcher<'_, '_, '_> {
    /// Returns false unless the query has no other condition, and the index's codes are cached and few. The planner runs
    /// the other searches, and fills the cache.
    pub(super) async fn fetch_nearest(&mut self) -> Result<bool, FetchError> {
        let (reader, table) = (self.reader, &self.runner.tables[self.table]);
        let unfiltered = ScanRequest::of_columns(Vec::new());
        let search = self.query.nearest_rows().and_then(|nearest| {
            Some(NearestSearch {
                reader,
                index: table.search_index(nearest.column)?,
                estimator: Estimator::new(
                    nearest.metric,
                    &Vec::from_iter(nearest.vector.iter().copied().map(f64::from)),
                )?,
                k: Some(nearest.rows).filter(|k| (1..=NearestSearch::K_MAX).contains(k))?,
                request: &unfiltered,
                listed: None,
            })
        });
        // The cache also counts hidden rows (I16).
        let Some(search) = search.filter(|_| reader.policy_filter().is_none()) else {
            return Ok(false);
        };
        if search
            .cached_bytes()?
            .is_none_or(|bytes| bytes > CODE_BYTES_MAX)
            || !reader.can_read(search.index)?
        {
            return Ok(false);
        }
        let Some(listed) = search.run().await.map_err(super::unreadable)? else {
            return Ok(false);
        };
        self.runner.accesses[self.table] = Access::Listed(listed.via.clone());
        self.read_listed(&listed.into_rows(), usize::MAX).await?;
        Ok(true)
    }
}
