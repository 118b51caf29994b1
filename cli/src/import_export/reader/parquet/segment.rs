//! Recognizes KalamDB's own segment files. They store JSON and UUID as text and an EMBEDDING as a plain list, so the
//! exact types come from the `manifest.json` in their directory. So does the list of their outdated and deleted rows.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;

use arrow::array::AsArray as _;
use arrow::datatypes::{DataType as ArrowType, UInt64Type};
use kalam_link::DataType;
use serde::Deserialize;

use super::file::ParquetFile;
use crate::import_export::error::Error;
use crate::import_export::file_options::Location;

/// The last column of every segment. It is not part of the table.
pub const SEQ_COLUMN: &str = "_seq";
/// Every segment has this key in its footer.
const CHECKSUMS_KEY: &str = "kalamdb.crc32c";
/// The start of a cold segment's name. The files of a user's export have the same format, but only live rows and no manifest.
const COLD_PREFIX: &str = "batch-";

/// The parts of `manifest.json` that an import needs.
#[derive(Default, Deserialize)]
pub struct Manifest {
    /// Column definitions, each a name and a type separated by a space.
    columns: Vec<String>,
    files: Vec<ListedFile>,
    /// The `_seq` of each row of the imported segment that was later updated or deleted.
    #[serde(skip)]
    dead_seqs: BTreeSet<u64>,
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
    pub fn load_for(file: &ParquetFile) -> Result<Self, Error> {
        let (Location::File(segment), true) = (&file.input.location, is_segment(file)) else {
            return Ok(Self::default());
        };
        let path = segment.with_file_name("manifest.json");
        let read = std::fs::read_to_string(&path).and_then(|text| {
            Ok(serde_json::from_str::<Self>(
                text.trim_start_matches('\u{feff}'),
            )?)
        });
        let mut manifest = match read {
            Ok(manifest) => manifest,
            Err(error) if error.kind() == ErrorKind::NotFound => Self::default(),
            Err(source) => {
                let name = path.display().to_string();
                return Err(Error::Read { name, source });
            }
        };
        let mut files = manifest.files.iter();
        let Some(listed) = files.find(|listed| segment.ends_with(&listed.file)) else {
            let name = segment
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
            return match name.starts_with(COLD_PREFIX) {
                true => Err(Error::UnlistedSegment { name }),
                false => Ok(Self::default()),
            };
        };
        let mut dead_seqs =
            dead_in_increments(&path, &listed.file).map_err(|source| Error::Read {
                name: path
                    .with_file_name("dead-seqs-*.json")
                    .display()
                    .to_string(),
                source,
            })?;
        dead_seqs.extend(listed.dead_seqs.iter().copied());
        manifest.dead_seqs = dead_seqs;
        Ok(manifest)
    }

    /// Returns the 1-based numbers of the rows that were later updated or deleted.
    pub fn dead_rows(&self, file: &ParquetFile) -> Result<BTreeSet<u64>, Error> {
        let (mut dead, mut number) = (BTreeSet::new(), 0);
        let column = file.fields().find(SEQ_COLUMN);
        let Some((index, _)) = column.filter(|_| !self.dead_seqs.is_empty()) else {
            return Ok(dead);
        };
        for batch in file.read(vec![index])? {
            let seqs =
                batch.and_then(|batch| arrow::compute::cast(batch.column(0), &ArrowType::UInt64));
            let seqs = seqs.map_err(Error::Decode)?;
            for seq in seqs.as_primitive::<UInt64Type>().values() {
                number += 1;
                dead.extend(self.dead_seqs.contains(seq).then_some(number));
            }
        }
        Ok(dead)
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

/// Returns the dead rows of a segment that the `dead-seqs-*.json` files next to the manifest list.
fn dead_in_increments(manifest: &Path, segment: &str) -> io::Result<BTreeSet<u64>> {
    let mut seqs = BTreeSet::new();
    for entry in std::fs::read_dir(manifest.with_file_name("."))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("dead-seqs-") && name.ends_with(".json") {
            let dead: BTreeMap<String, Vec<u64>> =
                serde_json::from_slice(&std::fs::read(entry.path())?)?;
            seqs.extend(dead.get(segment).into_iter().flatten().copied());
        }
    }
    Ok(seqs)
}
