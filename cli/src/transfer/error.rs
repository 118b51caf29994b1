//! Why a transfer cannot go on. A row that is refused is no such reason.

use std::io;
use std::path::PathBuf;

use arrow::error::ArrowError;
use parquet::errors::ParquetError;

use super::file_format::Format;
use super::format_inference::Question;
use super::notices::listed;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Link(#[from] kalam_link::Error),
    #[error("cannot read {name}: {source}")]
    Read { name: String, source: io::Error },
    #[error("cannot write {name}: {source}")]
    Write { name: String, source: io::Error },
    #[error("{name} is no Parquet file that can be read: {source}")]
    Parquet { name: String, source: ParquetError },
    #[error("cannot write {name} as Parquet: {source}")]
    WriteParquet { name: String, source: ParquetError },
    #[error("the rows cannot be decoded: {0}")]
    Decode(#[source] ArrowError),
    #[error("column `{column}` of type {kind} has no form in a file")]
    NoForm { column: String, kind: String },
    #[error("column `{column}` of type {kind} has values that no column keeps")]
    Lost { column: String, kind: String },
    #[error("column `{column}` of type {kind} suits no column of a table")]
    NoColumnFor { column: String, kind: String },
    #[error("the format of {name} is not known")]
    UnknownFormat { name: String },
    #[error("`{name}` is not the name of a table")]
    TableName { name: String },
    #[error("the table {name} exists already")]
    TableExists { name: String },
    #[error("the table has no column `{column}`")]
    NoColumn { column: String },
    #[error("column `{column}` stands twice in the list of columns")]
    ColumnTwice { column: String },
    #[error("the input has no column `{column}`")]
    NotInInput { column: String },
    #[error("the table has no primary key to meet a conflict at")]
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
    #[error("the table has none of the input's columns: {}", listed(names))]
    NoCommonColumn {
        names: Vec<String>,
        columns: Vec<String>,
    },
    #[error("column `{column}`: {question}")]
    Question {
        column: String,
        question: Box<Question>,
    },
    #[error("{option} does not apply to {format}")]
    NotForFormat {
        option: &'static str,
        format: Format,
    },
    #[error("{option} names `{column}`, which is no column that it applies to")]
    NotForColumn {
        option: &'static str,
        column: String,
    },
    #[error("`{value}` is none of {}", listed(known))]
    UnknownValue { value: String, known: Vec<String> },
    #[error("both {first:?} and {second:?} may be what stands between the fields")]
    TwoDelimiters { first: char, second: char },
    #[error("there is no encoding `{name}`")]
    UnknownEncoding { name: String },
    #[error("line {line} is not text in UTF-8, and does not look like Windows-1252")]
    OtherEncoding {
        line: u64,
        likely: &'static str,
        word: String,
    },
    #[error("{name} is not text: it is {kind}")]
    NotText { name: String, kind: &'static str },
    #[error("{name} has changed while it was read")]
    Changed { name: String },
    #[error("{name} is no workbook that can be read: {source}")]
    Workbook {
        name: String,
        source: Box<calamine::XlsxError>,
    },
    #[error("{name} unpacks to more than {bytes_max} bytes")]
    WorkbookTooLarge { name: String, bytes_max: u64 },
    #[error("the workbook has no sheet `{sheet}`")]
    NoSheet { sheet: String, sheets: Vec<String> },
    #[error("a workbook cannot be written")]
    WorkbookExport,
    #[error("cannot hold rows in a temporary file: {0}")]
    Hold(#[source] io::Error),
    #[error("line {line}: more than {bytes_max} bytes wait until it is clear how they are read")]
    TooMuchToHold { line: u64, bytes_max: u64 },
    #[error("line {line}: the objects have more than {keys_max} different keys, or too long ones")]
    TooManyKeys { line: u64, keys_max: usize },
    #[error("line {line}: the header has more than {fields_max} fields")]
    HeaderTooWide { line: u64, fields_max: usize },
    #[error("the input has more than the {columns_max} columns that a table may have")]
    TooManyColumns { columns_max: usize },
    #[error("line {line}: the object has more than {bytes_max} bytes")]
    ObjectTooLong { line: u64, bytes_max: usize },
    #[error("line {line}: the bracket that opens here is never closed")]
    OpenBracket { line: u64 },
    #[error("line {line}: '{shown}' is no JSON object")]
    NotAnObject { line: u64, shown: String },
    #[error("line {line}: the record has more than {bytes_max} bytes: is a quote not closed?")]
    RecordTooLong { line: u64, bytes_max: usize },
    #[error("line {line} has more than {bytes_max} bytes")]
    LineTooLong { line: u64, bytes_max: usize },
    #[error("none of the first {lines} lines of {name} is a JSON object or array")]
    NotNdjson { name: String, lines: u64 },
    #[error("line {line}: the quote that opens here is never closed")]
    OpenQuote { line: u64 },
    #[error("a delimiter is one ASCII character that is no quote and no line break")]
    Delimiter,
    #[error("the text for NULL has a quote, a line break or the delimiter in it")]
    Null,
    #[error("{format} cannot be read from standard input")]
    NotFromPipe { format: Format },
    #[error("--rejects names the input itself: {}", path.display())]
    RejectsAreInput { path: PathBuf },
    #[error("standard input cannot be resumed")]
    ResumeFromPipe,
    #[error("an import of {source_name} was broken off: {rows} rows are in, up to line {line}")]
    BrokenOffBefore {
        source_name: String,
        rows: u64,
        line: u64,
        state: PathBuf,
    },
    #[error("there is nothing to resume: {} does not exist", state.display())]
    NothingToResume { state: PathBuf },
    #[error("{} is not the state of an import", state.display())]
    MalformedState { state: PathBuf },
    #[error("the import in {} had another {what}: it was {before}", state.display())]
    OtherImport {
        state: PathBuf,
        what: &'static str,
        before: String,
    },
    #[error("the batches of the import that is resumed ended at line {line}, and do not this time")]
    OtherBatches { line: u64 },
    #[error("{refused} rows were refused, more than --max-rejects {max}")]
    TooManyRefused { refused: u64, max: u64 },
    #[error("the system gave no random number")]
    Random(#[source] getrandom::Error),
    #[error("cannot listen for Ctrl-C: {0}")]
    Interrupts(#[source] io::Error),
    #[error("the reader of the input ended too soon")]
    ReaderGone,
    #[error("\\copy: {problem}")]
    Copy { problem: String },
}

impl Error {
    /// What to do about it.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Link(error) => error.hint()?.to_owned(),
            Self::Question { question, .. } => question.hint(),
            Self::BrokenOffBefore { state, .. } => {
                format!(
                    "--resume goes on; to begin anew, remove {}",
                    state.display()
                )
            }
            Self::OtherImport { state, .. } | Self::MalformedState { state } => {
                format!(
                    "to begin anew, remove {} and leave out --resume",
                    state.display()
                )
            }
            Self::NoHeader { columns, .. } => format!(
                "the columns are {}; --no-header fills them in this order, --skip-lines passes over lines, --delimiter says what stands between fields",
                listed(columns)
            ),
            Self::NoCommonColumn { columns, .. } => format!(
                "its columns are {}; if JSON has the rows under a key, `jq .KEY` takes them out",
                listed(columns)
            ),
            Self::OtherEncoding { likely, word, .. } => {
                format!(
                    "name the encoding: --encoding {likely} reads '{word}' there; --encoding windows-1252 takes it as Western"
                )
            }
            Self::NoSheet { sheets, .. } => format!("it has {}", listed(sheets)),
            other => other.fixed_hint()?.to_owned(),
        })
    }

    fn fixed_hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::UnknownFormat { name }
                if ends_with_any(name, &[".gz", ".zst", ".bz2", ".xz", ".zip"]) =>
            {
                "a pipe unpacks it, `xz -dc FILE | kalam import - --format csv`, or packs it"
            }
            Self::UnknownFormat { name }
                if ends_with_any(name, &[".xls", ".xlsb", ".ods", ".numbers"]) =>
            {
                "spreadsheets come in as .xlsx or .csv, and go out as .csv with --excel"
            }
            Self::UnknownFormat { .. } | Self::NotNdjson { .. } => {
                "--format csv, tsv, ndjson, json, parquet or xlsx says it"
            }
            Self::LineTooLong { .. } => {
                "that is the limit of one row; --format json reads an array of any length"
            }
            Self::ObjectTooLong { .. } | Self::TooManyKeys { .. } => {
                "each object is one row; if the rows stand under a key, `jq .KEY` takes them out"
            }
            Self::NotAnObject { .. } => "the file has to be an array of objects, without comments",
            Self::OpenBracket { .. } => "the file may be cut off, or lack a quote",
            Self::OpenQuote { .. } => "close it; a quote inside a quoted field is written twice",
            Self::NotText { .. } => {
                "--format xlsx reads an .xlsx workbook; unpack other files, or save them as CSV"
            }
            Self::Workbook { .. } => "save it as .xlsx without a password, or as CSV",
            Self::WorkbookTooLarge { .. } => "save the sheet as CSV, which may have any size",
            Self::WorkbookExport => "--excel writes CSV for spreadsheets: --to FILE.csv --excel",
            Self::Hold(_) => "TMPDIR names another folder for it",
            Self::TooMuchToHold { .. } => {
                "import a CSV or JSON file instead, or give --decimal, --date-order and --time-unit"
            }
            Self::NotFromPipe { .. } | Self::ResumeFromPipe => "save the input as a file first",
            Self::Changed { .. } => "import a copy that nobody writes to, or pipe it in",
            Self::UnknownEncoding { .. } => {
                "usual ones are utf-8, utf-16le, windows-1252, macintosh, gbk and shift_jis"
            }
            Self::NoForm { .. } => "CAST it to TEXT in a --query",
            Self::NoColumnFor { .. } => "--columns names the others",
            Self::TooManyColumns { .. } => "--columns chooses among them",
            Self::ColumnTwice { .. } => "rename or remove one of the two",
            Self::NothingToResume { .. } => "leave out --resume",
            Self::OtherBatches { .. } => {
                "remove the state file, and import again with --on-conflict nothing"
            }
            Self::TableExists { .. } => "leave out --create to add the rows to it",
            Self::TwoDelimiters { .. } => "--delimiter says which",
            Self::NoKey => "leave out --on-conflict",
            Self::Copy { .. } => {
                "\\copy ns.table [(columns)] from|to 'file' [(format csv, delimiter ',')]"
            }
            _ => return None,
        })
    }

    /// Whoever read the output does not want more of it.
    #[must_use]
    pub fn is_broken_pipe(&self) -> bool {
        matches!(self, Self::Write { source, .. } if source.kind() == io::ErrorKind::BrokenPipe)
    }
}

fn ends_with_any(name: &str, ends: &[&str]) -> bool {
    ends.iter().any(|end| name.ends_with(end))
}
