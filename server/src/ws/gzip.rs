//! Compresses outgoing messages with gzip.

use std::cell::RefCell;

use flate2::{Compress, Compression, Crc, FlushCompress, Status};

/// The smallest message worth compressing.
const BYTES_MIN: usize = 512;

/// The gzip header: deflate, no file name, no timestamp, unknown OS.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// The size of the gzip trailer, which holds the CRC-32 and the length.
const TRAILER_BYTES: usize = 8;

thread_local! {
    // A compressor's tables take a few hundred kilobytes, so each thread reuses one.
    static COMPRESS: RefCell<Compress> = RefCell::new(Compress::new(Compression::fast(), false));
}

/// Returns the compressed message, or `None` if the message is short or does not shrink.
pub(super) fn gzip(message: &[u8]) -> Option<Vec<u8>> {
    if message.len() < BYTES_MIN {
        return None;
    }
    // Output that does not fit in this capacity would not be smaller than the input.
    let mut out = Vec::with_capacity(message.len() - TRAILER_BYTES - 1);
    out.extend_from_slice(&HEADER);
    let status = COMPRESS.with_borrow_mut(|compress| {
        compress.reset();
        compress.compress_vec(message, &mut out, FlushCompress::Finish)
    });
    if !matches!(status, Ok(Status::StreamEnd)) || out.len() + TRAILER_BYTES >= message.len() {
        return None;
    }
    let mut crc = Crc::new();
    crc.update(message);
    out.extend_from_slice(&crc.sum().to_le_bytes());
    // RFC 1952 stores the length modulo 2^32.
    out.extend_from_slice(&(message.len() as u32).to_le_bytes());
    out.shrink_to_fit();
    Some(out)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use kalam_link_core::codec::is_gzip;
    use proptest::prelude::*;

    use super::*;

    fn inflated(bytes: &[u8]) -> Vec<u8> {
        let mut message = Vec::new();
        flate2::read::GzDecoder::new(bytes)
            .read_to_end(&mut message)
            .unwrap();
        message
    }

    #[test]
    fn only_messages_that_shrink_are_compressed() {
        assert_eq!(gzip(&[b'x'; BYTES_MIN - 1]), None);
        let small = gzip(&[b'x'; BYTES_MIN]).unwrap();
        assert!(is_gzip(&small) && small.len() < 64);
        let mut state = 1_u32;
        let noise: Vec<u8> = (0..4_096)
            .map(|_| {
                // Xorshift.
                state ^= state << 13;
                state ^= state >> 17;
                state ^= state << 5;
                state.to_le_bytes()[0]
            })
            .collect();
        assert_eq!(gzip(&noise), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(kalam_testkit::short_or_long(24, 256)))]

        #[test]
        fn compression_round_trips(
            words in prop::collection::vec("[a-e]{1,8}|.{1,4}", 0..2_000)
        ) {
            let message = words.concat().into_bytes();
            if let Some(compressed) = gzip(&message) {
                prop_assert!(compressed.len() < message.len());
                prop_assert_eq!(inflated(&compressed), message);
            }
        }
    }
}
