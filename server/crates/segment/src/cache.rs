//! A size-limited cache of parsed footers and file blocks. Only data with a verified checksum is inserted.

use std::sync::Arc;

use bytes::Bytes;
use kalam_model::{Segment, SeqId};

use crate::footer::{BLOCK_BYTES, Footer};

/// The segment's name, its tail checksum, and the block number, which is `None` for the footer.
type Key = (SeqId, u32, Option<usize>);

/// A cached footer or block.
#[derive(Clone)]
enum Entry {
    Footer { footer: Arc<Footer>, bytes: usize },
    Block(Bytes),
}

/// Weighs cache entries by their size in memory.
#[derive(Clone)]
struct SizeWeighter;

impl quick_cache::Weighter<Key, Entry> for SizeWeighter {
    fn weight(&self, _: &Key, entry: &Entry) -> u64 {
        let bytes = match entry {
            Entry::Footer { bytes, .. } => *bytes,
            Entry::Block(block) => block.len(),
        };
        (size_of::<(Key, Entry)>() + bytes) as u64
    }
}

/// The segment cache that all storages share.
pub(crate) struct Cache(quick_cache::sync::Cache<Key, Entry, SizeWeighter>);

impl Cache {
    pub fn new(bytes_max: usize) -> Self {
        // A low estimate of the entry count yields few shards, so that each shard is big enough for the footer of a
        // large file.
        let entries = bytes_max / (4 * BLOCK_BYTES);
        Self(quick_cache::sync::Cache::with_weighter(
            entries,
            bytes_max as u64,
            SizeWeighter,
        ))
    }

    pub fn bytes(&self) -> u64 {
        self.0.weight()
    }

    pub fn footer(&self, segment: &Segment) -> Option<Arc<Footer>> {
        match self.0.get(&key(segment, None))? {
            Entry::Footer { footer, .. } => Some(footer),
            Entry::Block(_) => None,
        }
    }

    pub fn insert_footer(&self, segment: &Segment, footer: Arc<Footer>) {
        let bytes = footer.memory_bytes();
        self.0
            .insert(key(segment, None), Entry::Footer { footer, bytes });
    }

    pub fn block(&self, segment: &Segment, number: usize) -> Option<Bytes> {
        match self.0.get(&key(segment, Some(number)))? {
            Entry::Block(block) => Some(block),
            Entry::Footer { .. } => None,
        }
    }

    pub fn insert_block(&self, segment: &Segment, number: usize, block: Bytes) {
        self.0
            .insert(key(segment, Some(number)), Entry::Block(block));
    }
}

fn key(segment: &Segment, block: Option<usize>) -> Key {
    (segment.name, segment.tail_crc, block)
}
