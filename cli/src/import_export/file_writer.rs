//! Writes exported record batches to a file in the selected format.

mod text;

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;
use tempfile::NamedTempFile;

use self::text::TextWriter;
use super::error::Error;
use super::file_format::Format;
use super::file_options::{CsvOptions, Location};

/// Paths of descriptors that the process already has open. They are appended to, because the caller may already have
/// written to them.
const DESCRIPTORS: [&str; 4] = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc/self/fd"];

/// The destination of an export or a download.
pub struct ExportTarget {
    name: String,
    out: Out,
}

/// The behaviour when the destination of a temporary file already exists.
#[derive(Clone, Copy)]
pub enum IfExists {
    Replace,
    Fail,
}

/// The kind of destination, which determines how it is opened and closed.
enum Out {
    Standard(io::Stdout),
    /// A pipe, a device or an already open file, which is written directly.
    Special(File),
    /// A temporary file that is renamed to the given path once it is complete.
    File(NamedTempFile, PathBuf),
}

impl ExportTarget {
    pub fn open(location: &Location) -> Result<Self, Error> {
        let name = location.to_string();
        let out = match location {
            Location::Standard => Ok(Out::Standard(io::stdout())),
            Location::File(path) => Out::open(path),
        };
        match out {
            Ok(out) => Ok(Self { name, out }),
            Err(source) => Err(Error::Write { name, source }),
        }
    }

    pub fn failed(&self, source: io::Error) -> Error {
        Error::Write {
            name: self.name.clone(),
            source,
        }
    }

    fn close(self) -> Result<(), Error> {
        self.close_with(IfExists::Replace)
    }

    pub fn close_with(self, if_exists: IfExists) -> Result<(), Error> {
        let Self { name, out } = self;
        let closed = match out {
            Out::Standard(mut out) => out.flush(),
            Out::Special(mut file) => file.flush(),
            Out::File(file, path) => persist(file, &path, if_exists),
        };
        closed.map_err(|source| Error::Write { name, source })
    }
}

/// Returns whether output to `location` goes to a temporary file until it is complete.
pub fn is_written_atomically(location: &Location) -> bool {
    matches!(location, Location::File(path) if !is_special(path))
}

fn is_special(path: &Path) -> bool {
    DESCRIPTORS.iter().any(|open| path.starts_with(open))
        || std::fs::metadata(path).is_ok_and(|existing| !existing.is_file())
}

impl Out {
    fn open(path: &Path) -> io::Result<Self> {
        let existing = std::fs::metadata(path).ok();
        if is_special(path) {
            return Ok(Self::Special(File::options().append(true).open(path)?));
        }
        // Resolve symlinks, so that a link to the old file points to the new one.
        let path = match existing {
            Some(_) => path.canonicalize()?,
            None => path.to_owned(),
        };
        let directory = match path.parent() {
            Some(directory) if !directory.as_os_str().is_empty() => directory,
            _ => Path::new("."),
        };
        // Check the directory first, so that an error does not mention a temporary file that the user never named.
        std::fs::metadata(directory)?;
        let mut builder = tempfile::Builder::new();
        builder.prefix(".kalam-export-");
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt as _;
            // Keep the permissions of the file being replaced. A new file gets the default permissions, restricted by
            // the umask.
            let mode = existing.map_or(0o666, |existing| existing.permissions().mode() & 0o777);
            builder.permissions(std::fs::Permissions::from_mode(mode));
        }
        Ok(Self::File(builder.tempfile_in(directory)?, path))
    }
}

fn persist(file: NamedTempFile, path: &Path, if_exists: IfExists) -> io::Result<()> {
    file.as_file().sync_data()?;
    match if_exists {
        IfExists::Replace => file.persist(path)?,
        IfExists::Fail => file.persist_noclobber(path)?,
    };
    Ok(())
}

impl Write for ExportTarget {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.out {
            Out::Standard(out) => out.write(bytes),
            Out::Special(file) => file.write(bytes),
            Out::File(file, _) => file.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.out {
            Out::Standard(out) => out.flush(),
            Out::Special(file) => file.flush(),
            Out::File(file, _) => file.flush(),
        }
    }
}

/// A writer for one of the export formats.
pub enum FileWriter {
    Text(TextWriter),
    Parquet {
        name: String,
        writer: Box<ArrowWriter<ExportTarget>>,
    },
}

impl FileWriter {
    pub fn begin(
        target: ExportTarget,
        schema: SchemaRef,
        format: Format,
        csv: &CsvOptions,
    ) -> Result<Self, Error> {
        if format == Format::Parquet {
            let name = target.name.clone();
            let compression = Compression::ZSTD(ZstdLevel::default());
            let properties = WriterProperties::builder()
                .set_compression(compression)
                .build();
            return match ArrowWriter::try_new(target, schema, Some(properties)) {
                Ok(writer) => Ok(Self::Parquet {
                    name,
                    writer: Box::new(writer),
                }),
                Err(source) => Err(Error::WriteParquet { name, source }),
            };
        }
        TextWriter::begin(target, &schema, format, csv).map(Self::Text)
    }

    pub fn write(&mut self, batch: &RecordBatch) -> Result<(), Error> {
        match self {
            Self::Text(text) => text.write(batch),
            Self::Parquet { name, writer } => {
                writer.write(batch).map_err(|source| Error::WriteParquet {
                    name: name.clone(),
                    source,
                })
            }
        }
    }

    pub fn finish(self) -> Result<(), Error> {
        match self {
            Self::Text(text) => text.finish(),
            Self::Parquet { name, writer } => match writer.into_inner() {
                Ok(target) => target.close(),
                Err(source) => Err(Error::WriteParquet { name, source }),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn replaced_file_keeps_its_permissions_and_symlinks() {
        let directory = tempfile::tempdir().unwrap();
        let (file, link) = (
            directory.path().join("a.csv"),
            directory.path().join("link.csv"),
        );
        std::fs::write(&file, "old").unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        symlink("a.csv", &link).unwrap();
        let mut target = ExportTarget::open(&Location::File(link.clone())).unwrap();
        target.write_all(b"new").unwrap();
        target.close().unwrap();
        assert!(link.is_symlink());
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "new");
        let mode = file.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn already_open_file_is_appended_to() {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "first\n").unwrap();
        let descriptor = format!("/proc/self/fd/{}", file.as_file().as_raw_fd());
        let mut target = ExportTarget::open(&Location::File(descriptor.into())).unwrap();
        target.write_all(b"second\n").unwrap();
        target.close().unwrap();
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(text, "first\nsecond\n");
    }
}
