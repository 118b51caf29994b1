//! Converts a bulk insert to the changes that subscribers need. An alert matches few rows of a batch, so its filter sees
//! only its own columns, in one reused row.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::Change;
use kalam_state::BulkInsert;

use super::SubscriptionRegistry;
use crate::feed::Feed;

/// The maximum number of feeds that each evaluate every row. For more feeds, the index finds each row's candidates faster.
const FILTERING_FEEDS_MAX: usize = 16;

impl SubscriptionRegistry {
    /// Adds a change for at least each row that affects a feed. A feed that joins later has the rows in its snapshot (I6).
    pub(super) fn expand(
        &self,
        insert: &BulkInsert,
        changes: &mut Vec<Change>,
    ) -> Result<(), kalam_store::Error> {
        let Some(feeds) = self.filtering_feeds(insert) else {
            return insert.add_changes(changes, &[], |_, _| true);
        };
        if feeds.is_empty() {
            return Ok(());
        }
        let columns = BTreeSet::from_iter(feeds.iter().flat_map(|feed| feed.filter_columns()));
        insert.add_changes(changes, &Vec::from_iter(columns), |row, seq| {
            feeds.iter().any(|feed| {
                // Routing postpones the row for a feed whose subscribers have no time left.
                let time = feed.charge_time();
                time.is_none() || !matches!(feed.matches(row, seq), Ok(false))
            })
        })
    }

    /// Returns the feeds that the rows can affect, or `None` if every row is needed.
    fn filtering_feeds(&self, insert: &BulkInsert) -> Option<Vec<Arc<Feed>>> {
        if self.derived.reads_table(insert.table()) {
            return None;
        }
        let (version, index) = (insert.layouts.current().schema_version, self.index.lock());
        let feeds = index.feeds_of(&insert.slice());
        let feeds = feeds.filter(|feed| feed.key.schema_version == version);
        let feeds = Vec::from_iter(feeds.take(FILTERING_FEEDS_MAX + 1).cloned());
        (feeds.len() <= FILTERING_FEEDS_MAX).then_some(feeds)
    }
}
