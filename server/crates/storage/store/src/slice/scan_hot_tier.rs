//! The part of a scan that reads RocksDB. It yields rows as undecoded bytes.

use kalam_model::{SeqId, SeqRange};

use super::SliceReader;
use crate::error::Error;
use crate::hot_tier::{self, Direction};
use crate::stream_table;

/// A scan over hot rows in sequence number order.
#[allow(clippy::large_enum_variant)] // a box would add an allocation to every scan
pub(super) enum HotRows {
    Range(hot_tier::Scan),
    Stream {
        scan: stream_table::Scan,
        last: SeqId,
        direction: Direction,
    },
    Listed {
        reader: SliceReader,
        seqs: std::vec::IntoIter<SeqId>,
        row: Vec<u8>,
    },
    None,
}

impl HotRows {
    pub fn of_range(
        reader: &SliceReader,
        seqs: SeqRange,
        direction: Direction,
    ) -> Result<Self, Error> {
        let (snapshot, slice) = (&reader.snapshot, &reader.slice);
        Ok(match reader.stream_floor {
            _ if seqs.is_empty() => Self::None,
            None => Self::Range(hot_tier::Scan::new(
                snapshot,
                slice,
                seqs.first..=seqs.last,
                direction,
            )),
            Some(floor) => {
                let scan =
                    stream_table::Scan::new(snapshot, slice, floor.max(seqs.first), direction)?;
                Self::Stream {
                    scan,
                    last: seqs.last,
                    direction,
                }
            }
        })
    }

    /// Reads specific rows. `seqs` must be in ascending order.
    pub fn of_seqs(reader: &SliceReader, mut seqs: Vec<SeqId>, direction: Direction) -> Self {
        if direction == Direction::Reverse {
            seqs.reverse();
        }
        Self::Listed {
            reader: reader.clone(),
            seqs: seqs.into_iter(),
            row: Vec::new(),
        }
    }

    pub fn next(&mut self) -> Result<Option<(SeqId, &[u8])>, Error> {
        match self {
            Self::None => Ok(None),
            Self::Range(scan) => scan.next(),
            // In reverse order, rows above the range come first. The filter that produced the range drops them.
            Self::Stream {
                scan,
                last,
                direction,
            } => Ok(scan
                .next()?
                .filter(|(seq, _)| seq <= last || *direction == Direction::Reverse)),
            Self::Listed { reader, seqs, row } => {
                for seq in seqs {
                    if let Some(found) = hot_tier::get(&reader.snapshot, &reader.slice, seq)? {
                        *row = found;
                        return Ok(Some((seq, row)));
                    }
                }
                Ok(None)
            }
        }
    }
}
