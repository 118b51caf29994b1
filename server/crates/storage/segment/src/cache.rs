//! A size-limited cache of parsed footers, file blocks and decoded pages. Only data with a verified checksum is inserted.

use std::sync::Arc;

use arrow::array::ArrayRef;
use bytes::Bytes;
use kalam_model::{Segment, SeqId};

use crate::footer::{BLOCK_BYTES, Footer, PageId};

/// The segment's name, its tail checksum, and a part of its file.
type Key = (SeqId, u32, Part);

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Part {
    Footer,
    Block(usize),
    Page(PageId),
}

#[derive(Clone)]
enum Entry {
    Footer { footer: Arc<Footer>, bytes: usize },
    Block(Bytes),
    Page { values: ArrayRef, bytes: usize },
}

/// The memory of the allocations that own the buffers of an array.
const ARRAY_OVERHEAD_BYTES: usize = 256;

/// Weighs cache entries by their size in memory.
#[derive(Clone)]
struct SizeWeighter;

impl quick_cache::Weighter<Key, Entry> for SizeWeighter {
    fn weight(&self, _: &Key, entry: &Entry) -> u64 {
        let bytes = match entry {
            Entry::Footer { bytes, .. } | Entry::Page { bytes, .. } => *bytes,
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
        match self.0.get(&key(segment, Part::Footer))? {
            Entry::Footer { footer, .. } => Some(footer),
            _ => None,
        }
    }

    pub fn insert_footer(&self, segment: &Segment, footer: Arc<Footer>) {
        let bytes = footer.memory_bytes();
        self.0
            .insert(key(segment, Part::Footer), Entry::Footer { footer, bytes });
    }

    pub fn block(&self, segment: &Segment, number: usize) -> Option<Bytes> {
        match self.0.get(&key(segment, Part::Block(number)))? {
            Entry::Block(block) => Some(block),
            _ => None,
        }
    }

    pub fn insert_block(&self, segment: &Segment, number: usize, block: Bytes) {
        self.0
            .insert(key(segment, Part::Block(number)), Entry::Block(block));
    }

    pub fn page(&self, segment: &Segment, id: PageId) -> Option<ArrayRef> {
        match self.0.get(&key(segment, Part::Page(id)))? {
            Entry::Page { values, .. } => Some(values),
            _ => None,
        }
    }

    pub fn insert_page(&self, segment: &Segment, id: PageId, values: &ArrayRef) {
        let page = Entry::Page {
            values: Arc::clone(values),
            bytes: values.get_array_memory_size() + ARRAY_OVERHEAD_BYTES,
        };
        self.0.insert(key(segment, Part::Page(id)), page);
    }
}

fn key(segment: &Segment, part: Part) -> Key {
    (segment.name, segment.tail_crc, part)
}
