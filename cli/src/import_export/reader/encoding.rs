//! Detects an input's encoding and decodes its records.
//!
//! Without a byte order mark or `--encoding`, the input is read as UTF-8. If none of its non-ASCII text is valid UTF-8
//! and it looks Western European, it is read as Windows-1252. Any other encoding must be specified.

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, MACINTOSH, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

use crate::import_export::error::Error;
use crate::import_export::line_reader::Record;
use crate::import_export::print_warnings::{Notices, excerpt};
use crate::import_export::row_error::Rejection;

const SAMPLE_BYTES_MAX: usize = 64 << 10;
// The detector takes a top-level domain as a hint. Without one, a few Western names would give a random result.
const WESTERN_COUNTRY: &[u8] = b"fr";
const SIGNS_IN_WORDS: &str = "’´–—…·×\u{a0}\u{ad}";

/// The state of encoding detection.
pub enum Decoder {
    /// The encoding is known, and the records have already been transcoded to UTF-8.
    Known(&'static Encoding),
    /// Only ASCII has been seen so far.
    Ascii,
    /// A sample of records that are not UTF-8, and the line of the first one.
    Other {
        line: u64,
        sample: Vec<u8>,
    },
    Windows1252,
}

impl Decoder {
    pub fn new(encoding: Option<&'static Encoding>) -> Self {
        encoding.map_or(Self::Ascii, Self::Known)
    }

    /// Decodes a record into `text`. Even a rejected record is decoded as far as possible, for the error report.
    pub fn decode(&mut self, record: Record, text: &mut String) -> Result<(), Rejection> {
        let bytes = match String::from_utf8(record.bytes) {
            Ok(valid) => {
                *text = valid;
                return self.check(text);
            }
            Err(error) => error.into_bytes(),
        };
        match self {
            Self::Known(encoding) => {
                *text = String::from_utf8_lossy(&bytes).into_owned();
                return Err(Rejection::NotText {
                    encoding: encoding.name(),
                });
            }
            Self::Ascii => {
                *self = Self::Other {
                    line: record.line,
                    sample: bytes.clone(),
                }
            }
            Self::Other { sample, .. } if sample.len() < SAMPLE_BYTES_MAX => {
                sample.push(b'\n');
                sample.extend_from_slice(&bytes);
            }
            Self::Other { .. } | Self::Windows1252 => {}
        }
        *text = read_as(WINDOWS_1252, &bytes);
        Ok(())
    }

    fn check(&mut self, text: &str) -> Result<(), Rejection> {
        match self {
            Self::Ascii | Self::Other { .. } if !text.is_ascii() => *self = Self::Known(UTF_8),
            // Only Unicode encodings can contain U+FFFD. In any other encoding it marks invalid bytes.
            Self::Known(encoding)
                if ![UTF_8, UTF_16LE, UTF_16BE].contains(encoding)
                    && text.contains(char::REPLACEMENT_CHARACTER) =>
            {
                return Err(Rejection::NotText {
                    encoding: encoding.name(),
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// Decides on the encoding from the records seen so far.
    pub fn decide(&mut self, notices: &mut Notices) -> Result<(), Error> {
        let Self::Other { line, sample } = self else {
            return Ok(());
        };
        let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
        detector.feed(&sample[..sample.len().min(SAMPLE_BYTES_MAX)], false);
        let guess = |country| detector.guess(country, Utf8Detection::Deny);
        let (line, likely) = (*line, guess(None));
        let text = read_as(WINDOWS_1252, sample);
        let agrees = |encoding| read_as(encoding, sample) == text;
        let first_word = |encoding| {
            excerpt(
                accented_words(&read_as(encoding, sample))
                    .next()
                    .unwrap_or_default(),
            )
        };
        if !agrees(guess(Some(WESTERN_COUNTRY))) || is_garbled(&text) {
            // The detector does not know Mac Roman, which Excel uses on old Macs.
            let likely = if agrees(likely) { MACINTOSH } else { likely };
            return Err(Error::UndetectedEncoding {
                line,
                likely: likely.name(),
                word: first_word(likely),
            });
        }
        let taken = format!(
            "the text is read as Windows-1252 (line {line}: '{}')",
            first_word(WINDOWS_1252)
        );
        match agrees(likely) {
            true => notices.note(format_args!("{taken}; use --encoding to override")),
            false => notices.warn(format_args!(
                "{taken}; if characters look wrong, try --encoding {}",
                likely.name()
            )),
        }
        *self = Self::Windows1252;
        Ok(())
    }
}

fn accented_words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| letter.is_ascii() && !letter.is_ascii_alphabetic());
    words.filter(|word| !word.is_ascii())
}

/// Returns whether more than a third of the accented words are implausible in any Western language, such as `Èâàí`,
/// `Wa³êsa` or `cafŽ`.
fn is_garbled(text: &str) -> bool {
    let is_odd = |word: &&str| {
        let letters: Vec<char> = word.chars().collect();
        let is_accented = |letter: &char| !letter.is_ascii() && letter.is_alphabetic();
        let has_sign_inside = |three: &[char]| {
            three[0].is_alphabetic()
                && three[2].is_alphabetic()
                && !three[1].is_alphabetic()
                && !SIGNS_IN_WORDS.contains(three[1])
        };
        let has_capital_inside =
            |two: &[char]| two[0].is_alphabetic() && two[1].is_uppercase() && !two[1].is_ascii();
        (letters.len() > 3 && letters.iter().all(is_accented))
            || letters.windows(3).any(has_sign_inside)
            || (letters.iter().any(char::is_ascii_lowercase)
                && letters.windows(2).any(has_capital_inside))
    };
    3 * accented_words(text).filter(is_odd).count() > accented_words(text).count()
}

/// Decodes bytes without ever failing, for header detection.
pub fn decode_leniently(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(|error| read_as(WINDOWS_1252, error.as_bytes()))
}

fn read_as(encoding: &'static Encoding, bytes: &[u8]) -> String {
    encoding.decode_without_bom_handling(bytes).0.into_owned()
}
