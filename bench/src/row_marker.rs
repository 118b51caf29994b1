//! A marker embedded in a row's text that holds the send time and the intended recipient.
//!
//! A subscriber uses it to measure latency and to check routing without decoding JSON.

use std::sync::LazyLock;
use std::time::Instant;

/// The chat message that follows the marker.
pub const TEXT: &str =
    "See you at noon then, and bring the notes of yesterday's meeting with you \u{1f44d}";

const TIME: &[u8; 2] = b"@T";
const TIME_DIGITS: usize = 16;
const TARGET_DIGITS: usize = 8;

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The send time and the recipient of a row.
#[derive(Clone, Copy, Debug)]
pub struct Marker {
    pub sent_ns: u64,
    /// Number of the subscription or conversation that the row is for.
    pub target: u64,
}

/// Returns the nanoseconds since the first call.
pub fn now_ns() -> u64 {
    START.elapsed().as_nanos() as u64
}

impl Marker {
    /// Returns the marker of a row that is sent now.
    pub fn now(target: u64) -> Self {
        let sent_ns = now_ns();
        Self { sent_ns, target }
    }

    /// Returns the row's text, which always has the same length.
    pub fn text(self) -> String {
        let Self { sent_ns, target } = self;
        format!("@T{sent_ns:0TIME_DIGITS$}@K{target:0TARGET_DIGITS$};{TEXT}")
    }

    /// Parses the marker in a message, if there is one.
    pub fn find(message: &[u8]) -> Option<Self> {
        let time = time_at(message)?;
        // Skip the two-byte `@K` separator between the numbers.
        let target = time + TIME_DIGITS + 2;
        Some(Self {
            sent_ns: number(message.get(time..time + TIME_DIGITS)?)?,
            target: number(message.get(target..target + TARGET_DIGITS)?)?,
        })
    }
}

/// Overwrites the send time in a message that has a marker.
pub fn stamp(message: &mut [u8], sent_ns: u64) {
    if let Some(time) = time_at(message) {
        let digits = format!("{sent_ns:0TIME_DIGITS$}");
        message[time..time + TIME_DIGITS].copy_from_slice(digits.as_bytes());
    }
}

/// Counts the occurrences of `needle`.
pub fn count(haystack: &[u8], needle: &[u8]) -> usize {
    let mut rest = haystack;
    let mut count = 0;
    while let Some(at) = find(rest, needle) {
        count += 1;
        rest = &rest[at + needle.len()..];
    }
    count
}

/// Returns the offset of the first occurrence of `needle`.
pub fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    // SAFETY: both pointers are valid for the given lengths.
    let found = unsafe {
        libc::memmem(
            haystack.as_ptr().cast(),
            haystack.len(),
            needle.as_ptr().cast(),
            needle.len(),
        )
    };
    (!found.is_null()).then(|| found as usize - haystack.as_ptr() as usize)
}

/// Returns the offset of the send time's digits.
fn time_at(message: &[u8]) -> Option<usize> {
    find(message, TIME).map(|at| at + TIME.len())
}

/// Parses the decimal digits at the start of `bytes`.
pub fn leading_number(bytes: &[u8]) -> Option<u64> {
    let digits = bytes.iter().take_while(|byte| byte.is_ascii_digit());
    number(&bytes[..digits.count()])
}

fn number(digits: &[u8]) -> Option<u64> {
    if digits.is_empty() {
        return None;
    }
    digits.iter().try_fold(0_u64, |number, byte| {
        let digit = byte.is_ascii_digit().then(|| u64::from(byte - b'0'))?;
        number.checked_mul(10)?.checked_add(digit)
    })
}
