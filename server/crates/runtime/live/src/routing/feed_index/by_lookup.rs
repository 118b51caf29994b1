//! Indexes feeds by the keys that the nested subqueries of their policies looked up. For example, it maps an
//! organisation to the feeds of its members, whose colleagues change when somebody joins it.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::LookupKey;

use crate::feed::Feed;

/// The feeds by lookup key, and then by their address.
#[derive(Default)]
pub(super) struct LookupIndex(BTreeMap<(LookupKey, usize), Arc<Feed>>);

impl LookupIndex {
    pub(super) fn insert(&mut self, feed: &Arc<Feed>) {
        self.0
            .extend(entries(feed).map(|entry| (entry, Arc::clone(feed))));
    }

    pub(super) fn remove(&mut self, feed: &Arc<Feed>) {
        for entry in entries(feed) {
            self.0.remove(&entry);
        }
    }

    /// Returns the feeds whose policy filter depends on the rows with this key.
    pub(super) fn get(&self, key: LookupKey) -> impl Iterator<Item = &Arc<Feed>> {
        [key, LookupKey::any(key.table)]
            .into_iter()
            .flat_map(move |key| self.0.range((key, 0)..=(key, usize::MAX)))
            .map(|(_, feed)| feed)
    }
}

fn entries(feed: &Arc<Feed>) -> impl Iterator<Item = (LookupKey, usize)> {
    let address = Arc::as_ptr(feed).addr();
    let filter = feed.policy_filter().into_iter();
    filter
        .flat_map(|filter| filter.lookups())
        .map(move |key| (*key, address))
}
