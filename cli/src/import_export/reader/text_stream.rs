//! Opens a file or a pipe as a text stream. It decompresses the bytes, and transcodes them to UTF-8.

use std::io::{self, BufReader, Chain, Cursor, Read, Seek as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::{Input, ReadMonitor};
use crate::import_export::error::Error;
use crate::import_export::file_options::Location;
use crate::import_export::line_reader::Record;

const READ_BUFFER_BYTES: usize = 256 << 10;
/// The maximum number of bytes to read ahead for header detection.
const HEAD_BYTES_MAX: usize = 1 << 20;
const SIGNATURE_BYTES: usize = 4;
const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
const UTF_32: &str = "encoded as UTF-32, so save it as UTF-8";
const BINARY_SIGNATURES: [(&[u8], &str); 6] = [
    (b"PK\x03\x04", "a workbook or a zip archive"),
    (b"\xd0\xcf\x11\xe0", "an Excel 97 workbook"),
    (b"\xfd7zX", "compressed with xz"),
    (b"BZh9", "compressed with bzip2"),
    (b"\xff\xfe\0\0", UTF_32),
    (b"\0\0\xfe\xff", UTF_32),
];

type Bytes = Box<dyn Read + Send>;
pub type Stream = BufReader<Chain<Cursor<Vec<u8>>, Bytes>>;

/// An opened text input.
pub struct TextStream {
    pub bytes: Lookahead,
    /// The file's length, or `None` for a pipe.
    pub length: Option<u64>,
    /// The encoding of the byte order mark, or else of `--encoding`, or else UTF-8.
    pub encoding: &'static Encoding,
}

impl TextStream {
    pub fn open(input: &Input) -> Result<Self, Error> {
        let unreadable = |source| input.unreadable(source);
        let (inner, length) = open_location(&input.location).map_err(unreadable)?;
        input.monitor.position.store(0, Ordering::Relaxed);
        let watch = Arc::clone(&input.monitor);
        let mut bytes =
            decompressed(Lookahead::new(CountingReader { inner, watch })).map_err(unreadable)?;
        let signature = bytes.signature().map_err(unreadable)?;
        if let Some((_, kind)) = BINARY_SIGNATURES
            .iter()
            .find(|(own, _)| signature.starts_with(own))
        {
            let name = input.location.to_string();
            return Err(Error::NotText { name, kind });
        }
        let (marked, chosen) = (Encoding::for_bom(signature), input.options.encoding()?);
        let (encoding, mark_bytes) = marked.unwrap_or((chosen.unwrap_or(UTF_8), 0));
        bytes.head.drain(..mark_bytes);
        if encoding != UTF_8 {
            let mut decoder = DecodeReaderBytesBuilder::new();
            bytes = Lookahead::new(decoder.encoding(Some(encoding)).build(bytes.into_stream()));
        }
        if chosen != Some(UTF_8) {
            check_head(bytes.lines(1).map_err(unreadable)?, encoding)?;
        }
        Ok(Self {
            bytes,
            length,
            encoding,
        })
    }
}

/// Returns the text of a record, unless the input had bytes there that are invalid in its `encoding`.
pub fn decode(
    Record { line, bytes }: Record,
    encoding: &'static Encoding,
) -> Result<String, Error> {
    // Transcoding has replaced such bytes with U+FFFD.
    let is_valid = |text: &String| encoding == UTF_8 || !text.contains(char::REPLACEMENT_CHARACTER);
    let text = String::from_utf8(bytes).ok().filter(is_valid);
    text.ok_or_else(|| Error::InvalidText {
        line,
        encoding: encoding.name(),
    })
}

/// Checks the first lines, so that a wrong encoding is not reported as a wrong header.
fn check_head(head: &[u8], encoding: &'static Encoding) -> Result<(), Error> {
    // UTF-16 without a byte order mark can be valid UTF-8, but it has a zero byte beside each line ending.
    let first_line = head
        .iter()
        .take_while(|byte| !b"\r\n".contains(byte))
        .count();
    if head.iter().take(first_line + 2).any(|byte| *byte == 0) {
        return Err(Error::InvalidText {
            line: 1,
            encoding: encoding.name(),
        });
    }
    let lines = head.split_inclusive(|byte| *byte == b'\n');
    for (line, bytes) in (1..).zip(lines.filter(|bytes| bytes.ends_with(b"\n"))) {
        decode(
            Record {
                line,
                bytes: bytes.to_vec(),
            },
            encoding,
        )?;
    }
    Ok(())
}

fn open_location(location: &Location) -> io::Result<(Bytes, Option<u64>)> {
    let Location::File(path) = location else {
        return Ok((Box::new(io::stdin()), None));
    };
    let mut file = std::fs::File::open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Ok((Box::new(file), None));
    }
    // On some systems, `/dev/stdin` opens at the position where the last reader stopped.
    file.rewind()?;
    Ok((Box::new(file), Some(metadata.len())))
}

fn decompressed(mut bytes: Lookahead) -> io::Result<Lookahead> {
    let signature = bytes.signature()?;
    Ok(if signature.starts_with(GZIP) {
        Lookahead::new(flate2::bufread::MultiGzDecoder::new(bytes.into_stream()))
    } else if signature.starts_with(ZSTD) {
        Lookahead::new(zstd::Decoder::with_buffer(bytes.into_stream())?)
    } else {
        bytes
    })
}

/// A byte stream whose start can be inspected without consuming it.
pub struct Lookahead {
    head: Vec<u8>,
    /// The rest of the stream, or `None` after its end. A terminal reports the end only once.
    rest: Option<Bytes>,
}

impl Lookahead {
    fn new(bytes: impl Read + Send + 'static) -> Self {
        Self {
            head: Vec::new(),
            rest: Some(Box::new(bytes)),
        }
    }

    fn signature(&mut self) -> io::Result<&[u8]> {
        self.until(|head| head.len() >= SIGNATURE_BYTES)
    }

    /// Returns the start of the stream, with at least this many lines if it has them.
    pub fn lines(&mut self, lines: usize) -> io::Result<&[u8]> {
        self.until(|head| {
            let count = |end: u8| head.iter().filter(|byte| **byte == end).take(lines).count();
            count(b'\n').max(count(b'\r')) == lines
        })
    }

    /// Reads ahead until `is_enough` is satisfied, so that it does not wait on a pipe longer than necessary.
    pub fn until(&mut self, is_enough: impl Fn(&[u8]) -> bool) -> io::Result<&[u8]> {
        let mut buffer = vec![0; READ_BUFFER_BYTES];
        while let Some(rest) = &mut self.rest
            && self.head.len() < HEAD_BYTES_MAX
            && !is_enough(&self.head)
        {
            match rest.read(&mut buffer)? {
                0 => self.rest = None,
                read => self.head.extend_from_slice(&buffer[..read]),
            }
        }
        Ok(&self.head)
    }

    pub fn into_stream(self) -> Stream {
        let rest = self.rest.unwrap_or_else(|| Box::new(io::empty()));
        BufReader::with_capacity(READ_BUFFER_BYTES, Cursor::new(self.head).chain(rest))
    }
}

/// A reader that counts the bytes read, for the progress bar.
struct CountingReader {
    inner: Bytes,
    watch: Arc<ReadMonitor>,
}

impl Read for CountingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.inner.read(buffer)?;
        self.watch
            .position
            .fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(bytes)
    }
}
