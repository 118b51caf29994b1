//! Errors that abort an import or export. A rejected row does not abort it; see `row_error`.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;

use arrow::error::ArrowError;
use parquet::errors::ParquetError;

use super::ambiguity::Ambiguity;
use super::file_format::Format;
use super::print_warnings::format_list;
use crate::error::SubcommandError;

/// An error that aborts an import or export.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Link(#[from] kalam_link::Error),
    #[error(
        "other accounts have rows in the per-user table `{table}`, and the export would have only yours"
    )]
    OtherUsersRows { table: String },
    #[error("cannot read {name}: {source}")]
    Read { name: String, source: io::Error },
    #[error("cannot write {name}: {source}")]
    Write { name: String, source: io::Error },
    #[error("{name} is not a readable Parquet file: {source}")]
    Parquet { name: String, source: ParquetError },
    #[error("cannot write {name} as Parquet: {source}")]
    WriteParquet { name: String, source: ParquetError },
    #[error("cannot decode the rows: {0}")]
    Decode(#[source] ArrowError),
    #[error("column `{column}` of type {kind} cannot be written in this format")]
    NotExportable { column: String, kind: String },
    #[error("column `{column}` of type {kind} has values that cannot be converted without loss")]
    LossyConversion { column: String, kind: String },
    #[error("column `{column}` of type {kind} has no matching column type")]
    NoColumnType { column: String, kind: String },
    #[error("cannot determine the format of {name}")]
    UnknownFormat { name: String },
    #[error("`{name}` is not a valid table name")]
    TableName { name: String },
    #[error("the table {name} already exists")]
    TableExists { name: String },
    #[error("the table has no column `{column}`")]
    NoColumn { column: String },
    #[error("column `{column}` appears twice in the column list")]
    ColumnTwice { column: String },
    #[error("the input has no column `{column}`")]
    NotInInput { column: String },
    #[error("the table has no primary key to detect conflicts with")]
    NoKey,
    #[error("{name} has neither a header nor a row")]
    Empty { name: String },
    #[error("{name} has no header that names a column of the table: line {line} is '{shown}'")]
    NoHeader {
        name: String,
        line: u64,
        shown: String,
        columns: Vec<String>,
    },
    #[error("the table has none of the input's columns: {}", format_list(names))]
    NoCommonColumn {
        names: Vec<String>,
        columns: Vec<String>,
    },
    #[error(
        "the table has no column for {}{}",
        format_list(names),
        without_values(columns)
    )]
    UnmatchedColumns {
        names: Vec<String>,
        /// The table columns that the input does not fill.
        columns: Vec<String>,
        /// The table columns that the input fills, separated by commas.
        matched: String,
    },
    #[error("the input has the column `_user`, but an import cannot keep the owners of its rows")]
    OwnersInInput {
        /// The table columns that the input fills, separated by commas.
        matched: String,
    },
    #[error("column `{column}`: {question}")]
    AmbiguousFormat {
        column: String,
        question: Box<Ambiguity>,
    },
    #[error("{option} does not apply to {format}")]
    NotForFormat {
        option: &'static str,
        format: Format,
    },
    #[error("{option} names `{column}`, which is not a column that it applies to")]
    NotForColumn {
        option: &'static str,
        column: String,
    },
    #[error("`{value}` is not one of {}", format_list(known))]
    UnknownValue { value: String, known: Vec<String> },
    #[error("the delimiter could be either {first:?} or {second:?}")]
    TwoDelimiters { first: char, second: char },
    #[error("unknown encoding `{name}`")]
    UnknownEncoding { name: String },
    #[error("line {line} is not valid {encoding} text")]
    InvalidText { line: u64, encoding: &'static str },
    #[error(
        "the segment {name} can have outdated and deleted rows, and no manifest beside it lists them"
    )]
    UnlistedSegment { name: String },
    #[error("{name} cannot be read as text: it is {kind}")]
    NotText { name: String, kind: &'static str },
    #[error("{name} changed while it was being read")]
    Changed { name: String },
    #[error("{name} is not a readable workbook: {source}")]
    Workbook {
        name: String,
        source: Box<calamine::XlsxError>,
    },
    #[error("{name} decompresses to more than {bytes_max} bytes")]
    WorkbookTooLarge { name: String, bytes_max: u64 },
    #[error("the workbook has no sheet `{sheet}`")]
    NoSheet { sheet: String, sheets: Vec<String> },
    #[error("exporting to a workbook is not supported")]
    WorkbookExport,
    #[error("cannot buffer rows in a temporary file: {0}")]
    Spool(#[source] io::Error),
    #[error(
        "line {line}: more than {bytes_max} bytes were buffered, and their format is still ambiguous"
    )]
    SpoolFull { line: u64, bytes_max: u64 },
    #[error(
        "line {line}: the objects have more than {keys_max} different keys, or the keys are too long"
    )]
    TooManyKeys { line: u64, keys_max: usize },
    #[error("line {line}: the header has more than {fields_max} fields")]
    HeaderTooWide { line: u64, fields_max: usize },
    #[error("the input has more than the {columns_max} columns that a table may have")]
    TooManyColumns { columns_max: usize },
    #[error("line {line}: the object has more than {bytes_max} bytes")]
    ObjectTooLong { line: u64, bytes_max: usize },
    #[error("line {line}: the bracket that opens here is never closed")]
    OpenBracket { line: u64 },
    #[error("line {line}: '{shown}' is not a JSON object")]
    NotAnObject { line: u64, shown: String },
    #[error(
        "line {line}: the record has more than {bytes_max} bytes, probably because a quote is not closed"
    )]
    RecordTooLong { line: u64, bytes_max: usize },
    #[error("line {line} has more than {bytes_max} bytes")]
    LineTooLong { line: u64, bytes_max: usize },
    #[error("none of the first {lines} lines of {name} is a JSON object or array")]
    NotNdjson { name: String, lines: u64 },
    #[error("line {line}: the quote that opens here is never closed")]
    OpenQuote { line: u64 },
    #[error("the delimiter must be one ASCII character other than a quote or a line break")]
    Delimiter,
    #[error("the NULL string must not contain a quote, a line break or the delimiter")]
    Null,
    #[error("{format} cannot be read from standard input")]
    NotFromPipe { format: Format },
    #[error("--rejects names the input itself: {}", path.display())]
    RejectsAreInput { path: PathBuf },
    #[error("an import from standard input cannot be resumed")]
    ResumeFromPipe,
    #[error("an import of {source_name} was interrupted or is still running")]
    UnfinishedImport { source_name: String, state: PathBuf },
    #[error(
        "{source_name} has changed since its import was interrupted, and starting over would store rows twice, because no primary key would detect them"
    )]
    RestartRepeatsRows { source_name: String, state: PathBuf },
    #[error(
        "cannot resume: the table was dropped and created again, so it lacks the imported rows"
    )]
    TableReplaced { state: PathBuf },
    #[error(
        "all rows were sent, but the table lacks {missing} of the rows that the import wrote: they were deleted, or row-level security hides them"
    )]
    RowsMissing { missing: u64 },
    #[error("there is nothing to resume: {} does not exist", state.display())]
    NothingToResume { state: PathBuf },
    #[error("{} is not a valid import state file", state.display())]
    MalformedState { state: PathBuf },
    #[error("the import in {} had a different {what}: it was {before}", state.display())]
    StateMismatch {
        state: PathBuf,
        what: &'static str,
        before: String,
        remedy: String,
    },
    #[error("cannot resume: the earlier run ended a batch at line {line}, but this run does not")]
    BatchMismatch { line: u64 },
    #[error(
        "cannot resume: rows after line {line} could be stored twice, because their request ids may have expired and no primary key would detect them"
    )]
    ResumeTooLate { line: u64, state: PathBuf },
    #[error("{rejected} rows were rejected, more than --max-rejects {max}")]
    TooManyRejected { rejected: u64, max: u64 },
    #[error("cannot get random bytes from the operating system")]
    Random(#[source] getrandom::Error),
    #[error("cannot listen for Ctrl-C: {0}")]
    Interrupts(#[source] io::Error),
    #[error("the input reader stopped unexpectedly")]
    ReaderGone,
    #[error("\\copy: {problem}")]
    Copy { problem: String },
}

impl SubcommandError for Error {
    fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Link(error) => error.hint()?.to_owned(),
            Self::OtherUsersRows { table } => format!(
                "export all users' rows with --query \"SELECT * FROM all_users('{table}')\"; for your own rows, run ALTER USER … SET kalam.user_rows = 'own'"
            ),
            Self::AmbiguousFormat { question, .. } => question.hint(),
            Self::UnfinishedImport { state, .. } => {
                format!(
                    "use --resume to continue; to start over, delete the imported rows and remove {}",
                    state.display()
                )
            }
            Self::StateMismatch { state, remedy, .. } => format!(
                "{remedy}; to start over instead, delete the imported rows, remove {} and omit --resume",
                state.display()
            ),
            Self::MalformedState { state } | Self::RestartRepeatsRows { state, .. } => {
                format!(
                    "to start over, delete the imported rows, remove {} and omit --resume",
                    state.display()
                )
            }
            Self::TableReplaced { state } => format!(
                "to start over, remove {} and omit --resume",
                state.display()
            ),
            Self::ResumeTooLate { state, .. } => format!(
                "delete the imported rows, remove {} and omit --resume; or import a file with only the missing rows",
                state.display()
            ),
            Self::NoHeader { columns, .. } => format!(
                "the columns are {}; use --no-header to fill them in this order, --skip-lines to skip leading lines, or --delimiter to set the field separator",
                format_list(columns)
            ),
            Self::NoCommonColumn { columns, .. } => format!(
                "the table's columns are {}; if the JSON rows are nested under a key, extract them with `jq .KEY`",
                format_list(columns)
            ),
            Self::UnmatchedColumns { matched, .. } => format!(
                "correct the names in the input, add the columns to the table, or skip the unmatched values with --columns {matched}"
            ),
            Self::OwnersInInput { matched } => format!(
                "to import all rows as the signed-in user, pass --columns {matched}; to keep the owners, import each user's rows as that user"
            ),
            Self::NoSheet { sheets, .. } => format!("its sheets are {}", format_list(sheets)),
            other => other.fixed_hint()?.to_owned(),
        })
    }

    fn is_broken_pipe(&self) -> bool {
        matches!(self, Self::Write { source, .. } if source.kind() == io::ErrorKind::BrokenPipe)
    }

    fn link(&self) -> Option<&kalam_link::Error> {
        match self {
            Self::Link(error) => Some(error),
            _ => None,
        }
    }
}

impl Error {
    /// Returns the conversion for a failed read of `name`.
    pub fn reading(name: impl Display) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Read {
            name: name.to_string(),
            source,
        }
    }

    /// Returns the conversion for a failed write of `name`.
    pub fn writing(name: impl Display) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Write {
            name: name.to_string(),
            source,
        }
    }

    fn fixed_hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::UnknownFormat { name }
                if ends_with_any(name, &[".gz", ".zst", ".bz2", ".xz", ".zip"]) =>
            {
                "use a pipe to decompress or compress it, as in `xz -dc FILE | kalam import - --format csv`"
            }
            Self::UnknownFormat { name }
                if ends_with_any(name, &[".xls", ".xlsb", ".ods", ".numbers"]) =>
            {
                "import spreadsheets as .xlsx or .csv, and export them as .csv with --excel"
            }
            Self::UnknownFormat { .. } | Self::NotNdjson { .. } => {
                "specify --format csv, tsv, ndjson, json, parquet or xlsx"
            }
            Self::LineTooLong { .. } => {
                "that is the size limit for one row; use --format json to read an array of any length"
            }
            Self::ObjectTooLong { .. } | Self::TooManyKeys { .. } => {
                "each object is one row; if the rows are nested under a key, extract them with `jq .KEY`"
            }
            Self::NotAnObject { .. } => "the file must be an array of objects, without comments",
            Self::OpenBracket { .. } => "the file may be truncated, or a quote may be missing",
            Self::OpenQuote { .. } => {
                "add the closing quote; a quote inside a quoted field must be doubled"
            }
            Self::NotText { .. } => {
                "use --format xlsx for an .xlsx workbook; decompress other files, or save them as CSV"
            }
            Self::Workbook { .. } => "save it as .xlsx without a password, or as CSV",
            Self::WorkbookTooLarge { .. } => "save the sheet as CSV, which has no size limit",
            Self::WorkbookExport => "export CSV for spreadsheets instead: --to FILE.csv --excel",
            Self::Spool(_) => "set TMPDIR to use another directory",
            Self::SpoolFull { .. } => {
                "import a CSV or JSON file instead, or specify --decimal, --date-order and --time-unit"
            }
            Self::NotFromPipe { .. } | Self::ResumeFromPipe => "save the input as a file first",
            Self::Changed { .. } => "import a copy that is not being written to, or pipe it in",
            Self::UnlistedSegment { .. } => {
                "copy its whole directory, and import the segments that manifest.json lists; to import every row version, rename the file"
            }
            Self::InvalidText { .. } => {
                "name the file's encoding with --encoding, such as windows-1252 for Western European CSV from Excel, or utf-16le"
            }
            Self::UnknownEncoding { .. } => {
                "common encodings are utf-8, utf-16le, windows-1252, macintosh, gbk and shift_jis"
            }
            Self::NotExportable { .. } => "CAST it to TEXT in a --query",
            Self::NoColumnType { .. } => "use --columns to import the other columns",
            Self::TooManyColumns { .. } => "use --columns to select fewer columns",
            Self::ColumnTwice { .. } => "rename or remove one of the two",
            Self::NothingToResume { .. } => {
                "repeat the interrupted import's file name and --state; omit --resume only if none of the file's rows are stored"
            }
            Self::BatchMismatch { .. } => {
                "to start over, delete the imported rows, remove the state file and omit --resume"
            }
            Self::RowsMissing { .. } => {
                "remove the state file; to restore missing rows, then import again with --on-conflict nothing if the input has the primary key, or else after deleting the imported rows"
            }
            Self::TableExists { .. } => "omit --create to add the rows to the existing table",
            Self::TwoDelimiters { .. } => "specify it with --delimiter",
            Self::NoKey => "omit --on-conflict",
            Self::Copy { .. } => {
                "\\copy ns.table [(columns)] from|to 'file' [(format csv, delimiter ',')]"
            }
            _ => return None,
        })
    }
}

/// Returns the end of a message that names the unfilled columns, because an unknown name may be a misspelling of one.
fn without_values(columns: &[String]) -> String {
    match columns.is_empty() {
        true => String::new(),
        false => format!(", and the input has no values for {}", format_list(columns)),
    }
}

fn ends_with_any(name: &str, ends: &[&str]) -> bool {
    ends.iter().any(|end| name.ends_with(end))
}
