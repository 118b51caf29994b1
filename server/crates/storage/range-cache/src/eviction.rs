//! Keeps the cache within its size with the clock algorithm. All shards share one limit, because one table can be in a single
//! shard.

use std::ops::Bound;

use crate::map_key::MapKey;
use crate::{RangeCache, SHARDS};

/// The position of the clock.
#[derive(Default)]
pub(crate) struct ClockHand {
    shard: usize,
    /// `None` before the first space of the shard.
    space: Option<MapKey>,
    /// The start of the next run, or `None` after the last run of the space.
    run: Option<MapKey>,
}

impl RangeCache {
    /// Drops runs until the cache fits its limit. The caller must hold no lock.
    pub(crate) fn evict(&self) {
        while self.bytes() > self.bytes_max {
            let hand = &mut *self.hand.lock();
            let mut shard = self.shards[hand.shard].write();
            if let (Some(space), Some(run)) = (&hand.space, &hand.run) {
                hand.run = self.update(&mut shard, space, |runs| runs.visit(run));
                continue;
            }
            let after = (hand.space.as_ref()).map_or(Bound::Unbounded, Bound::Excluded);
            let next = shard.spaces.range((after, Bound::Unbounded)).next();
            hand.space = next.map(|(space, _)| space.clone());
            hand.run = next.map(|_| MapKey::default());
            if next.is_none() {
                hand.shard = (hand.shard + 1) % SHARDS;
            }
        }
    }
}
