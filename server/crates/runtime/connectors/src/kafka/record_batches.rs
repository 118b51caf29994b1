//! Encodes record batches, and decodes them as a `read_committed` consumer must. It does no I/O.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, Read, Write as _};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::compression::{Compressor as _, Decompressor as _, Snappy};
use kafka_protocol::records::{
    Compression, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, Record,
    RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

/// The positions of the header fields that the library does not return, or only for a complete batch.
const LENGTH_AT: usize = 8;
const LEADER_EPOCH_AT: usize = 12;
const LAST_OFFSET_DELTA_AT: usize = 23;

/// The maximum size of one batch after decompression.
const BATCH_BYTES_MAX: u64 = 64 << 20;

/// The decompressed size after which the remaining batches are left to the next fetch.
const DECODED_BYTES: usize = 8 << 20;

/// A record to produce. One without a value is a tombstone.
pub(crate) struct NewRecord {
    pub key: Bytes,
    pub value: Option<Bytes>,
    pub timestamp_ms: i64,
}

/// A record that was fetched.
pub(crate) struct FetchedRecord {
    pub offset: u64,
    pub leader_epoch: Option<u32>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
}

/// The records of a range of offsets. Compaction, aborted transactions and transaction markers leave gaps in the range.
pub(crate) struct CommittedRecords {
    pub records: Vec<FetchedRecord>,
    /// The offset of the next fetch.
    pub next: u64,
    /// The leader epoch of the batch that ends at `next`.
    pub leader_epoch: Option<u32>,
}

/// Encodes exactly one batch, which is all that a broker accepts per partition and request.
pub(super) fn encode(records: &[NewRecord], compression: Compression) -> io::Result<Bytes> {
    encode_records(
        &Vec::from_iter(records.iter().zip(0..).map(to_wire)),
        compression,
    )
}

/// Decodes the records from the offset `from` on. `aborted` has the first offset and the producer of each aborted transaction.
pub(super) fn decode(
    mut batches: Bytes,
    from: u64,
    mut aborted: BTreeSet<(i64, i64)>,
) -> io::Result<CommittedRecords> {
    let mut committed = CommittedRecords {
        records: Vec::new(),
        next: from,
        leader_epoch: None,
    };
    let (mut aborting, decoded_bytes) = (BTreeSet::new(), Cell::new(0));
    while decoded_bytes.get() < DECODED_BYTES
        && let Some(batch) = split_batch(&mut batches)
    {
        let records = match decode_batch(batch.clone(), &decoded_bytes) {
            // The next fetch starts at this batch, and reports its offset.
            Err(_) if committed.next > from => break,
            records => records?,
        };
        let last_offset = (&batch[..])
            .get_i64()
            .saturating_add((&batch[LAST_OFFSET_DELTA_AT..]).get_i32().into());
        let leader_epoch = u32::try_from((&batch[LEADER_EPOCH_AT..]).get_i32()).ok();
        aborting.extend(
            aborted
                .extract_if(..=(last_offset, i64::MAX), |_| true)
                .map(|(_, producer)| producer),
        );
        for Record {
            offset,
            key,
            value,
            control,
            transactional,
            producer_id,
            ..
        } in records
        {
            let offset = offset.cast_unsigned();
            if control {
                aborting.remove(&producer_id);
            } else if offset >= from && !(transactional && aborting.contains(&producer_id)) {
                committed.records.push(FetchedRecord {
                    offset,
                    leader_epoch,
                    key,
                    value,
                });
            }
        }
        committed.leader_epoch = leader_epoch;
        committed.next = committed
            .next
            .max(last_offset.saturating_add(1).cast_unsigned());
    }
    Ok(committed)
}

fn to_wire((record, index): (&NewRecord, i32)) -> Record {
    Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        timestamp_type: TimestampType::Creation,
        offset: index.into(),
        // The library starts a new batch unless the sequence advances with the offset. It encodes only the first.
        sequence: NO_SEQUENCE + index,
        timestamp: record.timestamp_ms,
        key: Some(record.key.clone()),
        value: record.value.clone(),
        headers: Default::default(),
    }
}

fn encode_records(records: &[Record], compression: Compression) -> io::Result<Bytes> {
    let (mut bytes, options) = (
        BytesMut::new(),
        RecordEncodeOptions {
            version: 2,
            compression,
        },
    );
    let compressor = |plain: &mut BytesMut, batch: &mut BytesMut, codec: Compression| {
        Ok(compress(plain, batch, codec)?)
    };
    RecordBatchEncoder::encode_with_custom_compression(
        &mut bytes,
        records,
        &options,
        Some(compressor),
    )
    .map_err(io::Error::other)?;
    Ok(bytes.freeze())
}

fn compress(plain: &[u8], batch: &mut BytesMut, codec: Compression) -> io::Result<()> {
    match codec {
        Compression::None => batch.writer().write_all(plain),
        Compression::Snappy => Snappy::compress(batch, |buffer: &mut BytesMut| {
            Ok(buffer.writer().write_all(plain)?)
        })
        .map_err(io::Error::other),
        Compression::Gzip => {
            let mut encoder =
                flate2::write::GzEncoder::new(batch.writer(), flate2::Compression::default());
            encoder.write_all(plain)?;
            encoder.try_finish()
        }
        // Kafka reads only frames with independent blocks, which are the encoder's default.
        Compression::Lz4 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(batch.writer());
            encoder.write_all(plain)?;
            encoder.finish().map(drop).map_err(io::Error::other)
        }
        Compression::Zstd => batch.writer().write_all(&zstd::bulk::compress(
            plain,
            zstd::DEFAULT_COMPRESSION_LEVEL,
        )?),
    }
}

/// Takes the next batch, unless the broker has truncated it at the size limit of the fetch.
fn split_batch(batches: &mut Bytes) -> Option<Bytes> {
    let length =
        LENGTH_AT + size_of::<u32>() + batches.get(LENGTH_AT..)?.try_get_u32().ok()? as usize;
    (length <= batches.len()).then(|| batches.split_to(length))
}

fn decode_batch(mut batch: Bytes, decoded_bytes: &Cell<usize>) -> io::Result<Vec<Record>> {
    let decompress = |bytes: &mut Bytes, compression: Compression| {
        let plain = match compression {
            Compression::None => bytes.clone(),
            // Snappy cannot expand its input more than about 21 times.
            Compression::Snappy => Snappy::decompress(bytes, |plain| Ok(plain.clone()))?,
            Compression::Gzip => read_within_limit(flate2::read::MultiGzDecoder::new(&bytes[..]))?,
            Compression::Lz4 => read_within_limit(lz4_flex::frame::FrameDecoder::new(&bytes[..]))?,
            Compression::Zstd => read_within_limit(zstd::Decoder::new(&bytes[..])?)?,
        };
        decoded_bytes.update(|total| total + plain.len());
        Ok(plain)
    };
    Ok(
        RecordBatchDecoder::decode_with_custom_compression(&mut batch, Some(decompress))
            .map_err(io::Error::other)?
            .records,
    )
}

fn read_within_limit(decoder: impl Read) -> io::Result<Bytes> {
    let (mut limited, mut plain) = (decoder.take(BATCH_BYTES_MAX + 1), Vec::new());
    limited.read_to_end(&mut plain)?;
    if limited.limit() == 0 {
        return Err(io::Error::other(format!(
            "it has more than {BATCH_BYTES_MAX} bytes"
        )));
    }
    Ok(plain.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> NewRecord {
        NewRecord {
            key: Bytes::new(),
            value: None,
            timestamp_ms: 0,
        }
    }

    /// Each letter is a record of that transactional producer, a capital is its marker, and `-` is an ordinary record.
    fn log(letters: &str) -> Bytes {
        let records = letters.bytes().zip(0..).map(|(letter, offset)| Record {
            transactional: letter != b'-',
            control: letter.is_ascii_uppercase(),
            producer_id: letter.to_ascii_lowercase().into(),
            ..to_wire((&record(), offset))
        });
        encode_records(&Vec::from_iter(records), Compression::Snappy).unwrap()
    }

    fn check(batches: Bytes, from: u64, aborted: &[(i64, u8)]) -> (Vec<u64>, u64) {
        let decoded = decode(
            batches,
            from,
            aborted
                .iter()
                .map(|&(offset, producer)| (offset, producer.into()))
                .collect(),
        )
        .unwrap();
        (
            decoded.records.iter().map(|record| record.offset).collect(),
            decoded.next,
        )
    }

    #[test]
    fn i23_aborted_transactions_and_markers_are_passed_over() {
        assert_eq!(
            check(log("aAab-aABaA"), 0, &[(2, b'a')]),
            (vec![0, 3, 4, 8], 10)
        );
        assert_eq!(check(log("aaAaA"), 1, &[(0, b'a'), (3, b'a')]), (vec![], 5));
    }

    #[test]
    fn a_fetch_can_start_and_end_inside_a_batch() {
        let batches = log("---a");
        for missing in 1..=log("a").len() {
            assert_eq!(
                check(batches.slice(..batches.len() - missing), 1, &[]),
                (vec![1, 2], 3)
            );
        }
    }

    #[test]
    fn a_corrupt_batch_fails_only_after_the_batches_before_it() {
        let mut batches = log("-a").to_vec();
        *batches.last_mut().unwrap() ^= 1;
        assert_eq!(check(batches.clone().into(), 0, &[]), (vec![0], 1));
        assert!(decode(batches.into(), 1, BTreeSet::new()).is_err());
    }

    #[test]
    fn new_records_form_one_batch_without_a_sequence() {
        let batches = RecordBatchDecoder::decode_batch_info(
            &mut encode(&[record(), record(), record()], Compression::Snappy).unwrap(),
        )
        .unwrap();
        assert_eq!(
            Vec::from_iter(
                batches
                    .iter()
                    .map(|batch| (batch.record_count, batch.base_sequence))
            ),
            [(3, NO_SEQUENCE)]
        );
    }
}
