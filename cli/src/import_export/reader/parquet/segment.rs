//! Recognizes KalamDB's own segment files. They store JSON and UUID as text and an EMBEDDING as a plain list, so the
//! exact types come from the `manifest.json` in their directory.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;

use kalam_link::DataType;
use serde::Deserialize;

use super::file::ParquetFile;
use crate::import_export::error::Error;
use crate::import_export::file_format::Location;
use crate::import_export::print_warnings::Notices;

/// The last column of every segment. It is not part of the table.
pub const SEQ_COLUMN: &str = "_seq";
/// Every segment has this key in its footer.
const CHECKSUMS_KEY: &str = "kalamdb.crc32c";

/// The parts of `manifest.json` that an import needs.
#[derive(Default, Deserialize)]
pub struct Manifest {
    /// Column definitions, each a name and a type separated by a space.
    columns: Vec<String>,
    files: Vec<ListedFile>,
}

/// One segment listed in the manifest.
#[derive(Deserialize)]
struct ListedFile {
    file: String,
    dead_seqs: Vec<u64>,
}

pub fn is_segment(file: &ParquetFile) -> bool {
    let mut entries = file.footer().key_value_metadata().into_iter().flatten();
    entries.any(|entry| entry.key == CHECKSUMS_KEY)
}

impl Manifest {
    /// Loads the manifest next to a segment. The result is empty unless the file is a segment that the manifest lists.
    pub fn load_for(file: &ParquetFile, notices: &mut Notices) -> Result<Self, Error> {
        let (Location::File(segment), true) = (&file.input.location, is_segment(file)) else {
            return Ok(Self::default());
        };
        let path = segment.with_file_name("manifest.json");
        let read = std::fs::read_to_string(&path).and_then(|text| {
            Ok(serde_json::from_str::<Self>(
                text.trim_start_matches('\u{feff}'),
            )?)
        });
        let manifest = match read {
            Ok(manifest) => manifest,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            Err(source) => {
                let name = path.display().to_string();
                return Err(Error::Read { name, source });
            }
        };
        let mut files = manifest.files.iter();
        let Some(listed) = files.find(|listed| segment.ends_with(&listed.file)) else {
            return Ok(Self::default());
        };
        let added = count_in_increments(&path, &listed.file).map_err(|source| Error::Read {
            name: path
                .with_file_name("dead-seqs-*.json")
                .display()
                .to_string(),
            source,
        })?;
        let dead_rows = listed.dead_seqs.len() + added;
        if dead_rows > 0 {
            notices.warn(format_args!(
                "this segment has rows that were later updated or deleted ({dead_rows} in `dead_seqs` of {} and its increments); they are imported too",
                path.display()
            ));
        }
        Ok(manifest)
    }

    /// Returns a column's declared type, if the segment's own schema cannot express it.
    pub fn declared_type(&self, column: &str) -> Option<DataType> {
        let mut columns = self.columns.iter().filter_map(|text| text.rsplit_once(' '));
        match columns.find(|(name, _)| *name == column)?.1 {
            "JSON" | "FILE" => Some(DataType::Json),
            "UUID" => Some(DataType::Uuid),
            other => {
                let length = other.strip_prefix("EMBEDDING(")?.strip_suffix(')')?;
                length.parse().ok().map(DataType::Embedding)
            }
        }
    }
}

/// Counts the dead rows of a segment that the `dead-seqs-*.json` files next to the manifest list.
fn count_in_increments(manifest: &Path, segment: &str) -> io::Result<usize> {
    let mut count = 0;
    for entry in std::fs::read_dir(manifest.with_file_name("."))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("dead-seqs-") && name.ends_with(".json") {
            let dead: BTreeMap<String, Vec<u64>> =
                serde_json::from_slice(&std::fs::read(entry.path())?)?;
            count += dead.get(segment).map_or(0, Vec::len);
        }
    }
    Ok(count)
}
