//! Makes an input's records rewindable: a file is reopened, and a pipe is spooled to a temporary file.

use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};

use tempfile::SpooledTempFile;

use super::Input;
use super::text_stream::{Stream, TextStream};
use crate::import_export::error::Error;
use crate::import_export::line_reader::Record;

const SPOOL_MEMORY_BYTES_MAX: usize = 8 << 20;
const SPOOL_BYTES_MAX: u64 = 1 << 30;

pub type Records = Box<dyn Iterator<Item = Result<Record, Error>> + Send>;

/// Turns a function into an iterator that ends at the first `None`.
pub fn records_from(
    mut next: impl FnMut() -> Result<Option<Record>, Error> + Send + 'static,
) -> Records {
    Box::new(std::iter::from_fn(move || next().transpose()).fuse())
}

/// A rewindable stream of records.
pub struct Replay {
    records: Records,
    rewind_strategy: RewindStrategy,
}

/// The way in which a stream is rewound.
enum RewindStrategy {
    Reopen(Box<dyn Fn() -> Result<Records, Error> + Send>),
    Spool(RecordSpool),
}

impl Replay {
    /// Creates a stream over `text`, which is the opened `input`. `cut` splits its bytes into records.
    pub fn new(
        input: &Input,
        text: TextStream,
        cut: impl Fn(Stream) -> Records + Send + 'static,
    ) -> Self {
        let records = cut(text.bytes.into_stream());
        let input = input.clone();
        let reopen = move || Ok(cut(TextStream::open(&input)?.bytes.into_stream()));
        let rewind_strategy = match text.length {
            Some(_) => RewindStrategy::Reopen(Box::new(reopen)),
            None => RewindStrategy::Spool(RecordSpool::default()),
        };
        Self {
            records,
            rewind_strategy,
        }
    }

    pub fn next(&mut self) -> Result<Option<Record>, Error> {
        let RewindStrategy::Spool(spool) = &mut self.rewind_strategy else {
            return self.records.next().transpose();
        };
        if let Some(record) = spool.next()? {
            return Ok(Some(record));
        }
        let record = self.records.next().transpose()?;
        if let Some(record) = &record {
            spool.push(record)?;
        }
        Ok(record)
    }

    pub fn rewind(&mut self) -> Result<(), Error> {
        match &mut self.rewind_strategy {
            RewindStrategy::Reopen(reopen) => self.records = reopen()?,
            RewindStrategy::Spool(spool) => spool.rewind()?,
        }
        Ok(())
    }

    pub fn release(&mut self) {
        if let RewindStrategy::Spool(spool) = &mut self.rewind_strategy {
            *spool = RecordSpool::default();
        }
    }
}

/// A buffer of records that are written once and can be read repeatedly. It spills to a temporary file.
pub struct RecordSpool {
    /// The storage, positioned at the first unread record or at the end.
    file: BufWriter<BufferedReads>,
    bytes: u64,
    records: u64,
    unread: u64,
}

impl Default for RecordSpool {
    fn default() -> Self {
        let file = BufReader::new(SpooledTempFile::new(SPOOL_MEMORY_BYTES_MAX));
        Self {
            file: BufWriter::new(BufferedReads(file)),
            bytes: 0,
            records: 0,
            unread: 0,
        }
    }
}

impl RecordSpool {
    /// Appends a record. All earlier records must have been read.
    pub fn push(&mut self, record: &Record) -> Result<(), Error> {
        let (line, length) = (record.line, record.bytes.len() as u64);
        for part in [
            &line.to_le_bytes()[..],
            &length.to_le_bytes(),
            &record.bytes,
        ] {
            self.bytes += part.len() as u64;
            self.file.write_all(part).map_err(Error::Spool)?;
        }
        self.records += 1;
        match self.bytes > SPOOL_BYTES_MAX {
            true => Err(Error::SpoolFull {
                line,
                bytes_max: SPOOL_BYTES_MAX,
            }),
            false => Ok(()),
        }
    }

    pub fn rewind(&mut self) -> Result<(), Error> {
        self.unread = self.records;
        self.file.flush().map_err(Error::Spool)?;
        self.file.get_mut().0.rewind().map_err(Error::Spool)
    }

    pub fn next(&mut self) -> Result<Option<Record>, Error> {
        if self.unread == 0 {
            return Ok(None);
        }
        self.unread -= 1;
        self.read().map(Some).map_err(Error::Spool)
    }

    fn read(&mut self) -> io::Result<Record> {
        let file = &mut self.file.get_mut().0;
        let mut numbers = [[0; size_of::<u64>()]; 2];
        file.read_exact(numbers.as_flattened_mut())?;
        let [line, length] = numbers.map(u64::from_le_bytes);
        let mut bytes = vec![0; length as usize];
        file.read_exact(&mut bytes)?;
        Ok(Record { line, bytes })
    }
}

/// A file with buffered reads that can also be appended to once it has been read to the end.
struct BufferedReads(BufReader<SpooledTempFile>);

impl io::Write for BufferedReads {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.get_mut().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spool_supports_rereading_and_appending_in_memory_and_on_disk() {
        let record = |line: u64| Record {
            line,
            bytes: vec![line as u8; SPOOL_MEMORY_BYTES_MAX / 3],
        };
        let mut spool = RecordSpool::default();
        for last in 1..=5 {
            spool.push(&record(last)).unwrap();
            spool.rewind().unwrap();
            let read = std::iter::from_fn(|| spool.next().unwrap());
            assert!(read.eq((1..=last).map(record)));
        }
    }
}
