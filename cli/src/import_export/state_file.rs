//! The state file, which records an import's progress so that it can be resumed after any exit. It is small and is
//! replaced atomically.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use kalam_link::Json;
use kalam_link::core::parents_first::SelfReferences;
use serde::{Deserialize, Serialize};

use super::conventions::word_for;
use super::error::Error;
use super::file_format::Format;
use super::file_options::{CsvOptions, Location};
use super::input_options::{ForColumn, ReadOptions};
use super::target_table::OnConflict;
use crate::connection::split_urls;

const VERSION: u32 = 1;
const ID_BYTES: usize = 12;

/// The parameters that identify an import. They determine how the input is split into batches, and therefore what each
/// request id stands for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ImportPlan {
    /// The server's URL.
    pub server: String,
    pub user: String,
    pub table: String,
    pub columns: Vec<String>,
    pub format: Format,
    pub csv: CsvOptions,
    /// The reading options, or `None` if an older version without them started the import. That version sent numeric
    /// times as numbers, and a resent batch must be identical.
    #[serde(default)]
    pub reading: Option<ReadOptions>,
    /// `None` if an older version, which did not record these options, started the import.
    #[serde(default)]
    pub creating: Option<CreateOptions>,
    pub batch_rows: usize,
    pub on_conflict: OnConflict,
    pub input: InputFingerprint,
}

/// The values of `--create` and `--key`. With `--create`, column types are inferred, so the statements can differ.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CreateOptions {
    pub create: bool,
    pub key: Vec<String>,
}

/// The size and modification time of the input file when the import started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct InputFingerprint {
    pub bytes: u64,
    pub modified_ms: u64,
}

/// The contents of a state file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ImportState {
    version: u32,
    pub import_id: String,
    pub plan: ImportPlan,
    /// Number of leading batches that are done.
    pub batches: u64,
    pub rows: u64,
    /// Number of rejected rows. Existing state files use this field name.
    pub refused: u64,
    pub skipped: u64,
    pub last_line: u64,
    /// The table's creation time, which distinguishes it from a later table with the same name.
    #[serde(default)]
    pub table_created_at: Option<Json>,
    /// The table's greatest `_seq` before the import, or 0. Every imported row has a greater one.
    #[serde(default)]
    pub after_seq: u64,
    /// The absolute path of the `--rejects` file.
    #[serde(default)]
    pub rejects_path: Option<String>,
    /// The length of the `--rejects` file at this point.
    pub rejects_bytes: u64,
    /// Ids of unfinished batches and batch parts that were rejected and are being sent in halves.
    pub halved: BTreeSet<String>,
    /// Whether the server has expired the request ids of batches that may have been written.
    #[serde(default)]
    pub ids_forgotten: bool,
    /// Whether the last run recorded the outcome of every batch that it sent.
    #[serde(default)]
    pub is_settled: bool,
    /// The last save of the first run that was not settled. The request ids of its batches expire first.
    #[serde(default)]
    pub unsettled_ms: Option<u64>,
    /// The foreign keys that determine the order of the rows. A resumed import must keep that order.
    #[serde(default)]
    pub self_references: SelfReferences,
    /// Whether batches are sent as Arrow where possible. A resent batch must have the same encoding.
    #[serde(default)]
    pub sends_arrow: bool,
    pub saved_ms: u64,
}

impl ImportState {
    pub fn new(plan: ImportPlan, self_references: SelfReferences) -> Result<Self, Error> {
        let mut bytes = [0_u8; ID_BYTES];
        getrandom::fill(&mut bytes).map_err(Error::Random)?;
        Ok(Self {
            version: VERSION,
            import_id: format!("import-{}", hex::encode(bytes)),
            plan,
            batches: 0,
            rows: 0,
            refused: 0,
            skipped: 0,
            last_line: 0,
            table_created_at: None,
            after_seq: 0,
            rejects_path: None,
            rejects_bytes: 0,
            halved: BTreeSet::new(),
            ids_forgotten: false,
            is_settled: false,
            unsettled_ms: None,
            self_references,
            sends_arrow: false,
            saved_ms: now_ms(),
        })
    }

    /// Reads a state file. Returns `None` if it does not exist.
    pub fn load(path: &Path) -> Result<Option<Self>, Error> {
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                let name = path.display().to_string();
                return Err(Error::Read { name, source });
            }
        };
        let state = serde_json::from_slice(&bytes).ok();
        let state = state.filter(|state: &Self| state.version == VERSION);
        state.map(Some).ok_or_else(|| Error::MalformedState {
            state: path.to_owned(),
        })
    }

    pub fn save(&mut self, path: &Path) -> Result<(), Error> {
        self.saved_ms = now_ms();
        let write = || -> std::io::Result<()> {
            let directory = match path.parent() {
                Some(directory) if !directory.as_os_str().is_empty() => directory,
                _ => Path::new("."),
            };
            let mut file = tempfile::NamedTempFile::new_in(directory)?;
            file.write_all(&serde_json::to_vec_pretty(self)?)?;
            file.as_file().sync_data()?;
            file.persist(path)?;
            Ok(())
        };
        write().map_err(Error::writing(path.display()))
    }

    /// Returns whether the import wrote to an earlier table than the one that was created at `created_at`.
    pub fn is_table_replaced(&self, created_at: Option<&Json>) -> bool {
        let times = self.table_created_at.as_ref().zip(created_at);
        times.is_some_and(|(before, now)| before != now)
    }

    /// Checks that the state belongs to `plan`, and names the first difference if it does not.
    pub fn check(&self, plan: &ImportPlan, path: &Path) -> Result<(), Error> {
        let saved = &self.plan;
        let differs = |what, before: String, remedy: String| {
            Err(Error::StateMismatch {
                state: path.to_owned(),
                what,
                before,
                remedy,
            })
        };
        // Any node of the same cluster can resume the import.
        if !split_urls(&saved.server)
            .any(|before| split_urls(&plan.server).any(|url| url == before))
        {
            let remedy = format!("resume with --url {}", saved.server);
            return differs("server", saved.server.clone(), remedy);
        }
        if saved.user != plan.user {
            let remedy = format!("resume as {}", saved.user);
            return differs("user", saved.user.clone(), remedy);
        }
        if saved.table != plan.table {
            let remedy = "resume with the same --into and --namespace".to_owned();
            return differs("table", saved.table.clone(), remedy);
        }
        if saved.columns != plan.columns {
            let remedy = "resume with the same columns".to_owned();
            return differs("list of columns", saved.columns.join(","), remedy);
        }
        if saved.input != plan.input {
            let before = "a file with another size or modification time".to_owned();
            return differs("input", before, "resume with the original file".to_owned());
        }
        let mut options = saved.options().into_iter().zip(plan.options());
        match options.find(|(before, now)| before != now) {
            None => Ok(()),
            Some(((name, None), _)) => {
                differs(name, "not set".to_owned(), format!("resume without {name}"))
            }
            Some(((name, Some(value)), _)) if value.is_empty() => {
                differs(name, "set".to_owned(), format!("resume with {name}"))
            }
            Some(((name, Some(value)), _)) => {
                let remedy = format!("resume with {name} {value}");
                differs(name, value, remedy)
            }
        }
    }
}

impl ImportPlan {
    /// Returns the name of each option, and its value if the option is set. The value of a flag is empty.
    fn options(&self) -> [(&'static str, Option<String>); 15] {
        // The patterns name every field, so that a new option cannot be left out of the comparison.
        let Self {
            server: _,
            user: _,
            table: _,
            columns: _,
            input: _,
            format,
            csv,
            reading,
            creating,
            batch_rows,
            on_conflict,
        } = self;
        let CsvOptions {
            no_header,
            delimiter,
            null,
            excel,
        } = csv;
        let ReadOptions {
            encoding,
            skip_lines,
            sheet,
            decimal,
            date_order,
            time_unit,
        } = reading.clone().unwrap_or_default();
        let CreateOptions { create, key } = creating.clone().unwrap_or_default();
        [
            ("--create", create.then(String::new)),
            ("--key", (!key.is_empty()).then(|| key.join(","))),
            ("--batch-rows", Some(batch_rows.to_string())),
            ("--on-conflict", Some(word_for(on_conflict))),
            ("--format", Some(word_for(format))),
            ("--no-header", no_header.then(String::new)),
            ("--null", (!null.is_empty()).then(|| format!("'{null}'"))),
            ("--excel", excel.then(String::new)),
            ("--encoding", encoding),
            ("--skip-lines", skip_lines.map(|lines| lines.to_string())),
            ("--sheet", sheet.map(|name| format!("'{name}'"))),
            ("--delimiter", delimiter.map(|own| format!("{own:?}"))),
            ("--decimal", as_argument(&decimal)),
            ("--date-order", as_argument(&date_order)),
            ("--time-unit", as_argument(&time_unit)),
        ]
    }
}

fn as_argument<T: clap::ValueEnum>(given: &[ForColumn<T>]) -> Option<String> {
    let words = given.iter().map(|one| match &one.column {
        Some(column) => format!("{column}={}", word_for(&one.value)),
        None => word_for(&one.value),
    });
    (!given.is_empty()).then(|| Vec::from_iter(words).join(","))
}

impl InputFingerprint {
    /// Returns the fingerprint of an input, or `None` if it is not a regular file.
    pub fn from_location(location: &Location) -> Result<Option<Self>, Error> {
        let Location::File(path) = location else {
            return Ok(None);
        };
        let metadata = fs::metadata(path).map_err(Error::reading(path.display()))?;
        let modified = metadata.modified().unwrap_or(UNIX_EPOCH);
        let bytes = metadata.len();
        let modified_ms = millis_of(modified);
        Ok(metadata.is_file().then_some(Self { bytes, modified_ms }))
    }
}

/// Returns the default path of the state file for `input`.
pub fn default_path(input: &Path) -> PathBuf {
    let mut name = input.as_os_str().to_owned();
    name.push(".import-state");
    PathBuf::from(name)
}

pub fn now_ms() -> u64 {
    millis_of(SystemTime::now())
}

fn millis_of(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
