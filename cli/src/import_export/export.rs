//! `kalam export`: streams a table or a query's result to a file. The file appears under its final name only once it is
//! complete.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use arrow::array::RecordBatch;
use arrow::buffer::Buffer;
use arrow::datatypes::SchemaRef;
use arrow::ipc::reader::StreamDecoder;
use futures::TryStreamExt as _;
use kalam_link::{Client, DataType, Error as LinkError, SqlRequest, StreamFormat};

use super::array_columns::arrays_as_json;
use super::error::Error;
use super::file_format::Format;
use super::file_options::{CsvOptions, Location};
use super::file_writer::{ExportTarget, FileWriter, is_written_atomically};
use super::print_warnings::Notices;
use super::progress_tracker::bar;
use super::report::{Completion, Direction, Report, print_summary};
use super::target_table::table_name;
use super::value_encoding;
use crate::error::INTERRUPTED;
use crate::error::SubcommandError as _;

const EXAMPLES: &str = "\
Examples:
  kalam export chat.messages --to messages.csv
  kalam export chat.messages --to messages.csv --excel
  kalam export chat.messages --to messages.parquet
  kalam export --query 'SELECT id, content FROM chat.messages ORDER BY id' --format ndjson

Exit codes: 0 all rows were exported, 1 the export failed, 3 connection or sign-in failed,
130 interrupted.";

/// Export a table or a query's result to a file
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Table to export
    #[arg(
        value_name = "NS.TABLE",
        required_unless_present = "query",
        conflicts_with = "query"
    )]
    pub table: Option<String>,
    /// Default namespace for unqualified names
    #[arg(long, short = 'n', value_name = "NAMESPACE")]
    pub namespace: Option<String>,
    /// Export the result of a SELECT instead of a table
    #[arg(long, value_name = "SQL")]
    pub query: Option<String>,
    /// Output file, or - for standard output
    #[arg(short = 'o', long, value_name = "FILE", default_value = "-")]
    pub to: PathBuf,
    /// File format [default: from the file extension; csv on standard output]
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub format: Option<Format>,
    #[command(flatten)]
    pub csv: CsvOptions,
}

pub async fn run(args: Args, client: &Client) -> Result<ExitCode, Error> {
    match export(args, client).await {
        Ok(report) => {
            print_summary(&report);
            Ok(match report.end {
                Completion::Complete => ExitCode::SUCCESS,
                Completion::Interrupted { .. } => ExitCode::from(INTERRUPTED),
            })
        }
        // The reader closed the pipe, which is not a failure.
        Err(error) if error.is_broken_pipe() => Ok(ExitCode::SUCCESS),
        Err(error) => Err(error),
    }
}

/// Exports until the rows run out, Ctrl-C is pressed or an error occurs. With several servers, an interrupted export to
/// a regular file restarts, because its partial output can be discarded.
pub async fn export(args: Args, client: &Client) -> Result<Report, Error> {
    let started = Instant::now();
    let mut attempts_left = client.addresses().len();
    loop {
        attempts_left -= 1;
        match export_once(&args, client, started).await {
            Err(Error::Link(LinkError::BrokenOff { .. } | LinkError::Timeout { .. }))
                if attempts_left > 0 && is_written_atomically(&Location::new(args.to.clone())) => {}
            result => return result,
        }
    }
}

async fn export_once(args: &Args, client: &Client, started: Instant) -> Result<Report, Error> {
    let location = Location::new(args.to.clone());
    let format = format_of(args, &location)?;
    let sql = match (&args.query, &args.table) {
        (Some(query), _) => query.clone(),
        (None, Some(table)) => format!("SELECT * FROM {}", table_name(None, table)?),
        (None, None) => {
            return Err(Error::TableName {
                name: String::new(),
            });
        }
    };
    let request = SqlRequest {
        sql,
        namespace_id: args.namespace.clone(),
        ..SqlRequest::default()
    };
    // Start the query before creating the file, so that a rejected statement leaves no file behind.
    let mut interrupt = std::pin::pin!(tokio::signal::ctrl_c());
    let interrupted = |rows| {
        let end = Completion::Interrupted { resumable: false };
        Ok(report(&location, rows, started, end))
    };
    let chunks = tokio::select! {
        chunks = client.query_stream(request, StreamFormat::Arrow) => chunks.map_err(rejection)?,
        _ = &mut interrupt => return interrupted(0),
    };
    let mut target = Some(ExportTarget::open(&location)?);
    let mut writer: Option<FileWriter> = None;
    let mut decoder = StreamDecoder::new();
    let mut rows = 0_u64;
    let bar = bar(None, "rows");
    tokio::pin!(chunks);
    loop {
        let chunk = tokio::select! {
            chunk = chunks.try_next() => chunk?,
            _ = &mut interrupt => {
                bar.finish_and_clear();
                return interrupted(rows);
            }
        };
        let Some(chunk) = chunk else { break };
        let mut buffer = Buffer::from(chunk);
        while !buffer.is_empty() {
            let Some(batch) = decoder.decode(&mut buffer).map_err(Error::Decode)? else {
                continue;
            };
            let batch = arrays_as_json(&batch)?;
            let writer = writer_for(&mut writer, &mut target, batch.schema(), format, &args.csv)?;
            writer.write(&batch)?;
            rows += batch.num_rows() as u64;
            bar.set_message(format!("{rows} rows"));
            bar.tick();
        }
    }
    decoder.finish().map_err(Error::Decode)?;
    if let Some(schema) = decoder.schema() {
        let schema = arrays_as_json(&RecordBatch::new_empty(schema))?.schema();
        warn_about_files(&schema, &mut Notices::new(bar.clone()));
        writer_for(&mut writer, &mut target, schema, format, &args.csv)?;
    }
    if let Some(writer) = writer {
        writer.finish()?;
    }
    bar.finish_and_clear();
    Ok(report(&location, rows, started, Completion::Complete))
}

/// Converts the error of the query. The server's hint about other users' rows is mostly advice for writes.
fn rejection(error: LinkError) -> Error {
    let table = error.hint().and_then(|hint| {
        let (_, rest) = hint.split_once("read all rows from all_users('")?;
        Some(rest.split_once("')")?.0.to_owned())
    });
    match table {
        Some(table) => Error::OtherUsersRows { table },
        None => Error::Link(error),
    }
}

fn format_of(args: &Args, location: &Location) -> Result<Format, Error> {
    let format = match location {
        Location::Standard => args.format.unwrap_or(Format::Csv),
        Location::File(_) => location.format(args.format)?,
    };
    match format {
        Format::Xlsx => Err(Error::WorkbookExport),
        _ => args.csv.check(format).map(|()| format),
    }
}

fn warn_about_files(schema: &SchemaRef, notices: &mut Notices) {
    for field in schema.fields() {
        if value_encoding::column(field).is_some_and(|column| column.data_type == DataType::File) {
            notices.warn(format_args!(
                "the export of FILE column `{}` has the descriptions of the files, not their content; use `kalam file download` for the content",
                field.name()
            ));
        }
    }
}

/// Returns the writer, and creates it on the first call, when the schema is known.
fn writer_for<'a>(
    writer: &'a mut Option<FileWriter>,
    target: &mut Option<ExportTarget>,
    schema: SchemaRef,
    format: Format,
    csv: &CsvOptions,
) -> Result<&'a mut FileWriter, Error> {
    if let Some(target) = target.take() {
        *writer = Some(FileWriter::begin(target, schema, format, csv)?);
    }
    Ok(writer
        .as_mut()
        .expect("the target is only taken to create the writer"))
}

fn report(location: &Location, rows: u64, started: Instant, end: Completion) -> Report {
    Report {
        direction: Direction::Export,
        to: match location {
            Location::Standard => "standard output".to_owned(),
            Location::File(path) => path.display().to_string(),
        },
        rows,
        rows_of_this_run: rows,
        took: started.elapsed(),
        end,
        ..Report::default()
    }
}
