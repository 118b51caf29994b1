//! Verifies every record of a file in RocksDB's log format, which the write-ahead log and the MANIFEST share.

use std::io::{self, Read};

use super::inspect::{BLOCK_BYTES, HEADER_BYTES, record, unmask};

/// A record that is neither valid nor the incomplete last write of its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptRecord {
    pub offset: u64,
    /// True if only the length is wrong. RocksDB mistakes such a record for an incomplete write, and ignores the rest of
    /// the file.
    pub has_wrong_length: bool,
}

/// Returns whether a file of the database has the log format.
#[must_use]
pub fn is_log(name: &str) -> bool {
    name.ends_with(".log") || name.starts_with("MANIFEST-")
}

/// Returns the first corrupt record. The file may grow meanwhile, and may end with preallocated zeros.
pub fn find_corrupt(mut file: impl Read) -> io::Result<Option<CorruptRecord>> {
    let (mut block, mut start) = (Vec::with_capacity(BLOCK_BYTES), 0);
    loop {
        block.clear();
        file.by_ref()
            .take(BLOCK_BYTES as u64)
            .read_to_end(&mut block)?;
        let mut at = 0;
        while let (length, Some(_)) = record(&block[at..]) {
            at += length;
        }
        if let [c0, c1, c2, c3, l0, l1, checked @ ..] = &block[at..]
            && !checked.is_empty()
        {
            if block[at..].iter().all(|byte| *byte == 0) && has_only_zeros(&mut file)? {
                return Ok(None);
            }
            let end = at + HEADER_BYTES + usize::from(u16::from_le_bytes([*l0, *l1]));
            let has_wrong_length = has_prefix_with(unmask([*c0, *c1, *c2, *c3]), checked);
            let is_incomplete = block.len() < end && end <= BLOCK_BYTES && !has_wrong_length;
            let offset = start + at as u64;
            return Ok((!is_incomplete).then_some(CorruptRecord {
                offset,
                has_wrong_length,
            }));
        }
        if block.len() < BLOCK_BYTES {
            return Ok(None);
        }
        start += BLOCK_BYTES as u64;
    }
}

fn has_only_zeros(file: impl Read) -> io::Result<bool> {
    let mut bytes = io::BufReader::new(file).bytes();
    let other = bytes.find(|byte| !matches!(byte, Ok(0)));
    Ok(other.transpose()?.is_none())
}

fn has_prefix_with(checksum: u32, bytes: &[u8]) -> bool {
    let mut of_prefix = 0;
    bytes.iter().any(|byte| {
        of_prefix = crc32c::crc32c_append(of_prefix, &[*byte]);
        of_prefix == checksum
    })
}
