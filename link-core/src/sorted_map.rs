//! An ordered map that compiles to a tenth of the code of `BTreeMap`, which keeps the browser download small.
//!
//! Entries are stored in chunks. A lookup is two binary searches. An insertion or removal shifts at most one chunk, and
//! occasionally the list of chunks.

// An insertion shifts half a chunk on average, which at this size costs less than the search.
const CHUNK_ENTRIES_MAX: usize = 256;

/// A map whose entries are sorted by key.
#[derive(Clone, Debug)]
pub(crate) struct SortedMap<K, V> {
    /// The sorted chunks. None of them is empty.
    chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The position of a key, or the position at which it would be inserted.
#[derive(Clone, Copy)]
struct Slot {
    chunk: usize,
    index: usize,
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            len: 0,
        }
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        let slot = self.find(key).ok()?;
        Some(&self.chunks[slot.chunk][slot.index].1)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let slot = self.find(key).ok()?;
        Some(&mut self.chunks[slot.chunk][slot.index].1)
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.find(key).is_ok()
    }

    /// Inserts an entry and returns the key's previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let slot = match self.find(&key) {
            Ok(slot) => {
                let entry = &mut self.chunks[slot.chunk][slot.index];
                return Some(std::mem::replace(&mut entry.1, value));
            }
            Err(slot) => slot,
        };
        self.len += 1;
        let Some(chunk) = self.chunks.get_mut(slot.chunk) else {
            self.chunks.push(vec![(key, value)]);
            return None;
        };
        chunk.insert(slot.index, (key, value));
        if chunk.len() > CHUNK_ENTRIES_MAX {
            // Rows often arrive in order, so a chunk that overflows by an append is left full.
            let half = match slot.index + 1 == chunk.len() {
                true => CHUNK_ENTRIES_MAX,
                false => CHUNK_ENTRIES_MAX / 2,
            };
            let rest = chunk.split_off(half);
            self.chunks.insert(slot.chunk + 1, rest);
        }
        None
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let slot = self.find(key).ok()?;
        let chunk = &mut self.chunks[slot.chunk];
        let (_, value) = chunk.remove(slot.index);
        if chunk.is_empty() {
            self.chunks.remove(slot.chunk);
        }
        self.len -= 1;
        Some(value)
    }

    pub fn first(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        let entries = self.chunks.iter().flatten();
        entries.map(|(key, value)| (key, value))
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        let entries = self.chunks.iter_mut().flatten();
        entries.map(|(key, value)| (&*key, value))
    }

    pub fn into_values(self) -> impl Iterator<Item = V> {
        let entries = self.chunks.into_iter().flatten();
        entries.map(|(_, value)| value)
    }

    fn find(&self, key: &K) -> Result<Slot, Slot> {
        // Find the last chunk whose first key is not greater than `key`.
        let after = self.chunks.partition_point(|chunk| chunk[0].0 <= *key);
        let chunk = after.saturating_sub(1);
        let entries = self.chunks.get(chunk).map_or(&[][..], Vec::as_slice);
        let found = entries.binary_search_by(|(other, _)| other.cmp(key));
        found
            .map(|index| Slot { chunk, index })
            .map_err(|index| Slot { chunk, index })
    }
}

#[cfg(test)]
#[cfg(not(target_arch = "wasm32"))]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_btree_map(steps in proptest::collection::vec((0..3_u8, 0..900_u16), 0..4_000)) {
            let (mut map, mut tree) = (SortedMap::default(), BTreeMap::new());
            for (step, (kind, key)) in steps.into_iter().enumerate() {
                if kind == 0 {
                    prop_assert_eq!(map.remove(&key), tree.remove(&key));
                } else {
                    prop_assert_eq!(map.insert(key, step), tree.insert(key, step));
                }
                prop_assert_eq!(map.get(&key), tree.get(&key));
            }
            prop_assert_eq!(map.len(), tree.len());
            prop_assert_eq!(map.first(), tree.first_key_value());
            prop_assert!(map.iter().eq(tree.iter()));
            prop_assert!(map.iter().rev().eq(tree.iter().rev()));
        }
    }

    #[test]
    fn entries_in_order_fill_their_chunks() {
        let mut map = SortedMap::default();
        for key in 0..10_000 {
            map.insert(key, ());
        }
        assert_eq!(map.chunks.len(), 10_000_usize.div_ceil(CHUNK_ENTRIES_MAX));
    }
}
