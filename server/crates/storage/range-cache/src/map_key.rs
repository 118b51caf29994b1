//! Keys for ordered maps that are usually compared without following a pointer.

const HEAD_BYTES: usize = 23;

/// The first bytes of a key, padded with zeros and followed by their number. Heads sort as their keys do, but different keys
/// can have the same head.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyHead(u64, u64, u64);

impl KeyHead {
    pub const MIN: Self = Self(0, 0, 0);
    pub const MAX: Self = Self(u64::MAX, u64::MAX, u64::MAX);

    pub fn new(key: &[u8]) -> Self {
        let (mut bytes, length) = ([0; HEAD_BYTES + 1], key.len().min(HEAD_BYTES));
        bytes[..length].copy_from_slice(&key[..length]);
        bytes[HEAD_BYTES] = length as u8;
        let word = |index: usize| u64::from_be_bytes(bytes.as_chunks().0[index]);
        Self(word(0), word(1), word(2))
    }
}

/// A byte string that sorts as its bytes do. A short one needs no allocation.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MapKey {
    head: KeyHead,
    tail: Option<Box<[u8]>>,
}

impl MapKey {
    pub fn new(key: &[u8]) -> Self {
        Self {
            head: KeyHead::new(key),
            tail: (key.len() > HEAD_BYTES).then(|| key[HEAD_BYTES..].into()),
        }
    }
}
