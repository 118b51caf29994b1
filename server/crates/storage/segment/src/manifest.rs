//! `manifest.json`: a copy of the database's records for the segments in one directory. It exists for people and for
//! recovery, and queries never read it.

mod increments;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kalam_model::{Scope, Segment, SeqId, TableDef, UserId, versioned_msgpack};
use serde::de::Error as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::file_names;

const VERSION: u32 = 1;

/// The manifest of one directory of a slice.
pub struct Manifest {
    /// The schema versions that the files use, followed by the current version.
    pub versions: Vec<TableDef>,
    pub scope: Scope,
    /// The segments in sequence number order, each with the sequence numbers of its dead rows.
    pub segments: Vec<(Segment, Vec<SeqId>)>,
}

/// The JSON form of a manifest.
#[derive(Serialize, Deserialize)]
struct Document {
    version: u32,
    table: String,
    user: Option<UserId>,
    columns: Vec<String>,
    files: Vec<FileEntry>,
    /// The schema versions and segments in the database's record encoding, as base64. Plain JSON would lose a default
    /// such as NaN.
    records: String,
    records_crc32c: u32,
}

/// An entry in the manifest's list of files.
#[derive(Serialize, Deserialize)]
struct FileEntry {
    file: String,
    rows: u64,
    bytes: u64,
    #[serde(serialize_with = "in_one_line")]
    dead_seqs: Vec<SeqId>,
}

fn in_one_line<S: Serializer>(seqs: &[SeqId], serializer: S) -> Result<S::Ok, S::Error> {
    serde_json::value::to_raw_value(seqs)
        .map_err(serde::ser::Error::custom)?
        .serialize(serializer)
}

impl Manifest {
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let (segments, dead): (Vec<_>, Vec<_>) = self.segments.into_iter().unzip();
        let records = versioned_msgpack::encode(&(&self.versions, &segments));
        let table = self.versions.last().expect("a table has a current version");
        let listed = |(segment, dead_seqs): (Segment, _)| FileEntry {
            file: file_names::file(segment.name),
            rows: segment.rows,
            bytes: segment.bytes,
            dead_seqs,
        };
        let document = Document {
            version: VERSION,
            table: table.id.to_string(),
            user: match self.scope {
                Scope::Shared => None,
                Scope::User(user) => Some(user),
            },
            columns: table
                .columns
                .iter()
                .map(|column| format!("{} {}", column.name, column.data_type))
                .collect(),
            files: segments.into_iter().zip(dead).map(listed).collect(),
            records_crc32c: crc32c::crc32c(&records),
            records: STANDARD.encode(records),
        };
        serde_json::to_vec_pretty(&document).expect("a manifest is plain data")
    }

    pub fn decode(json: &[u8]) -> serde_json::Result<Self> {
        // An editor may have saved it with a byte order mark.
        let document: Document =
            serde_json::from_slice(json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json))?;
        if document.version != VERSION {
            return Err(serde_json::Error::custom(
                "it was written by a newer version of KalamDB",
            ));
        }
        let (versions, segments) = STANDARD
            .decode(&document.records)
            .ok()
            .filter(|records| crc32c::crc32c(records) == document.records_crc32c)
            .and_then(|records| {
                versioned_msgpack::decode::<(Vec<TableDef>, Vec<Segment>)>(&records).ok()
            })
            .filter(|(versions, segments)| {
                let files = document
                    .files
                    .iter()
                    .map(|listed| file_names::segment_of(&listed.file));
                !versions.is_empty() && files.eq(segments.iter().map(|segment| Some(segment.name)))
            })
            .ok_or_else(|| {
                serde_json::Error::custom("`records` is corrupt or does not match `files`")
            })?;
        let dead = document.files.into_iter().map(|listed| listed.dead_seqs);
        Ok(Self {
            versions,
            scope: document.user.map_or(Scope::Shared, Scope::User),
            segments: segments.into_iter().zip(dead).collect(),
        })
    }
}
