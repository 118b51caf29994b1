//! `kalam import`: loads a file into a table in batches. A state file records the progress, so that an interrupted
//! import can be resumed.

mod advance_serials;
mod drop_new_table;
mod prepare;
mod verify_rows;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures::stream::{self, Stream, StreamExt as _};
use indicatif::ProgressBar;
use kalam_link::Client;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, mpsc, oneshot};

use self::advance_serials::advance_serials;
use self::drop_new_table::{NewTable, drop_table};
use self::prepare::{PreparedImport, prepare};
use self::verify_rows::verify_rows;
use super::error::Error;
use super::file_format::Format;
use super::file_options::{CsvOptions, Location};
use super::input_options::ReadOptions;
use super::insert_batches::{Batch, BatchWriter, split_into_batches};
use super::print_warnings::Notices;
use super::progress_tracker::{Progress, bar, style};
use super::reader::{Input, ReadMonitor};
use super::report::{Completion, Direction, Report, print_summary};
use super::row_source::RowSource;
use super::state_file::ImportState;
use super::target_table::OnConflict;
use crate::error::{FAILED, INTERRUPTED};
use crate::output::pluralize;

const EXAMPLES: &str = "\
Examples:
  kalam import messages.csv --into chat.messages
  kalam import orders.xlsx --into shop.orders --create --key order_id
  kalam import orders.csv.gz --into shop.orders --date-order dmy --null n/a
  kalam import - --into chat.messages --format ndjson < messages.ndjson
  kalam import messages.csv --into chat.messages --rejects rejected.ndjson
  kalam import messages.csv --into chat.messages --resume

To import a PostgreSQL or Supabase database, see `kalam import postgres:// --help`.

Exit codes: 0 all rows were imported, 1 rows were rejected or the import failed, 3 connection or
sign-in failed, 130 interrupted.";

/// Import a file into a table
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Input file, or - for standard input
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Target table
    #[arg(long, value_name = "NS.TABLE")]
    pub into: String,
    /// Namespace of the table, if its name is unqualified
    #[arg(long, short = 'n', value_name = "NAMESPACE")]
    pub namespace: Option<String>,
    /// File format [default: from the file extension]
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub format: Option<Format>,
    /// Columns to fill [default: those in the header, or else all]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub columns: Vec<String>,
    /// Create the table from the file, and print the CREATE statement
    #[arg(long)]
    pub create: bool,
    /// Primary key of the new table [default: an added column with generated ids]
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "create")]
    pub key: Vec<String>,
    #[command(flatten)]
    pub csv: CsvOptions,
    #[command(flatten)]
    pub reading: ReadOptions,
    #[command(flatten)]
    pub sending: SendOptions,
    /// Write rejected rows to a file, one JSON object per line
    #[arg(long, value_name = "FILE")]
    pub rejects: Option<PathBuf>,
    /// Abort when more than this many rows are rejected
    #[arg(long, value_name = "N")]
    pub max_rejects: Option<u64>,
    /// Continue an interrupted import
    #[arg(long)]
    pub resume: bool,
    /// File that records the import's progress [default: FILE.import-state]
    #[arg(long, value_name = "FILE")]
    pub state: Option<PathBuf>,
}

/// The options that control how rows are sent.
#[derive(clap::Args, Clone, Debug)]
#[command(next_help_heading = "Sending")]
pub struct SendOptions {
    /// Rows per statement; reduced automatically for wide or large rows
    #[arg(long, value_name = "N", default_value = "1000", value_parser = clap::value_parser!(u32).range(1..=65_535))]
    pub batch_rows: u32,
    /// Number of statements in flight
    #[arg(long, value_name = "N", default_value = "4", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub in_flight: u32,
    /// Action for a row whose primary key already exists
    #[arg(long, value_enum, value_name = "ACTION", default_value = "error")]
    pub on_conflict: OnConflict,
}

impl Default for SendOptions {
    fn default() -> Self {
        Self {
            batch_rows: 1000,
            in_flight: 4,
            on_conflict: OnConflict::Error,
        }
    }
}

impl Args {
    /// Returns the default arguments for importing a file into a table.
    pub fn new(file: PathBuf, into: String) -> Self {
        Self {
            file,
            into,
            namespace: None,
            format: None,
            columns: Vec::new(),
            create: false,
            key: Vec::new(),
            csv: CsvOptions::default(),
            reading: ReadOptions::default(),
            sending: SendOptions::default(),
            rejects: None,
            max_rejects: None,
            resume: false,
            state: None,
        }
    }
}

pub async fn run(args: Box<Args>, client: &Client) -> Result<ExitCode, Error> {
    let report = import(*args, client).await?;
    print_summary(&report);
    Ok(match report.end {
        Completion::Interrupted { .. } => ExitCode::from(INTERRUPTED),
        Completion::Complete if report.rejected > 0 => ExitCode::from(FAILED),
        Completion::Complete => ExitCode::SUCCESS,
    })
}

/// Imports until the input ends, Ctrl-C is pressed or an error occurs.
pub async fn import(args: Args, client: &Client) -> Result<Report, Error> {
    let started = Instant::now();
    let input = input_of(&args)?;
    let watch = Arc::clone(&input.monitor);
    let mut interrupts = signal(SignalKind::interrupt()).map_err(Error::Interrupts)?;
    let bar = bar(None, "rows");
    let mut new_table = None;
    let outcome = tokio::select! {
        prepared = prepare(&args, input, client, &bar, &mut new_table) => prepared.map(Some),
        _ = interrupts.recv() => Ok(None),
    };
    let report = match outcome {
        Ok(Some(prepared)) => {
            send(
                &args,
                prepared,
                client,
                &bar,
                &mut interrupts,
                &mut new_table,
            )
            .await
        }
        Ok(None) => Ok(Report {
            end: Completion::Interrupted { resumable: false },
            ..Report::default()
        }),
        Err(error) => Err(error),
    };
    watch.is_abandoned.store(true, Ordering::Relaxed);
    let succeeded = matches!(
        report,
        Ok(Report {
            end: Completion::Complete,
            rejected: 0,
            ..
        })
    );
    if let Some(name) = new_table.filter(|_| !succeeded) {
        tokio::select! {
            () = drop_table(&name, client, &bar) => {}
            _ = interrupts.recv() => {}
        }
    }
    bar.finish_and_clear();
    Ok(Report {
        direction: Direction::Import,
        to: args.into,
        took: started.elapsed(),
        ..report?
    })
}

/// Sends all batches. The returned report has only the counts and the completion status.
async fn send(
    args: &Args,
    prepared: PreparedImport,
    client: &Client,
    bar: &ProgressBar,
    interrupts: &mut Signal,
    new_table: &mut NewTable,
) -> Result<Report, Error> {
    let PreparedImport {
        source,
        table,
        state,
        state_path,
        is_continued,
    } = prepared;
    show_length(bar, &source);
    let has_state_file = state_path.is_some();
    let progress = Progress::begin(
        state.clone(),
        state_path,
        args.rejects.as_deref(),
        bar.clone(),
    )?;
    let run = ImportRun {
        writer: BatchWriter {
            client: client.clone(),
            on_conflict: args.sending.on_conflict,
            table,
            request_ids_expired: state.ids_forgotten,
            progress: Arc::new(Mutex::new(progress)),
        },
        in_flight: in_flight(args, &state),
        max_rejects: args.max_rejects,
        watch: Arc::clone(&source.input.monitor),
        bar: bar.clone(),
        is_continued,
        rows_before: state.rows,
        started: Instant::now(),
    };
    let (sender, receiver) = mpsc::channel(run.in_flight);
    let drive_result = run
        .drive(receiver, read(source, state, sender), interrupts)
        .await;
    let mut progress = run.writer.progress();
    progress.state.is_settled = progress.unrecorded == 0;
    let may_have_stored = args.resume || progress.possible_writes > 0;
    // Keep a new table if it may have rows and the import finished, or was interrupted by Ctrl-C or a server error.
    if may_have_stored && matches!(drive_result, Ok(_) | Err(Error::Link(_))) {
        *new_table = None;
    }
    let keeps_rows = may_have_stored && new_table.is_none();
    match drive_result {
        Ok(false) | Err(_) if keeps_rows => progress.save()?,
        _ => progress.finish()?,
    }
    let state = &progress.state;
    let lacks_rows = matches!(drive_result, Err(Error::RowsMissing { .. }));
    if drive_result.is_err() && !lacks_rows && keeps_rows && state.rows > 0 {
        let (rows, line) = (pluralize(state.rows, "row"), state.last_line);
        Notices::new(bar.clone()).note(format_args!(
            "imported {rows} before the error, up to line {line}"
        ));
    }
    let resumable = has_state_file && keeps_rows;
    Ok(Report {
        rows: state.rows,
        rows_of_this_run: state.rows - run.rows_before,
        rejected: state.refused,
        skipped: state.skipped,
        last_line: state.last_line,
        end: if drive_result? {
            Completion::Complete
        } else {
            Completion::Interrupted { resumable }
        },
        ..Report::default()
    })
}

/// Returns the number of concurrent batches. A batch must wait for the previous one if that can contain its parents, or if
/// `--on-conflict` chooses between rows with the same key.
fn in_flight(args: &Args, state: &ImportState) -> usize {
    match state.self_references.foreign_keys.is_empty()
        && args.sending.on_conflict == OnConflict::Error
    {
        true => args.sending.in_flight as usize,
        false => 1,
    }
}

fn show_length(bar: &ProgressBar, source: &RowSource) {
    let unit = match source.input.format {
        Format::Parquet | Format::Xlsx => "rows",
        Format::Csv | Format::Tsv | Format::Ndjson | Format::Json => "bytes",
    };
    bar.set_style(style(source.outline.length, unit));
    bar.set_length(source.outline.length.unwrap_or(0));
}

/// Describes the input, and checks that `--rejects` would not overwrite it.
fn input_of(args: &Args) -> Result<Input, Error> {
    let location = Location::new(args.file.clone());
    if let Some(path) = args
        .rejects
        .as_ref()
        .filter(|path| location.is_same_file(path))
    {
        return Err(Error::RejectsAreInput { path: path.clone() });
    }
    Ok(Input {
        format: location.input_format(args.format)?,
        location,
        columns: args.columns.clone(),
        csv: args.csv.clone(),
        options: args.reading.clone(),
        monitor: Arc::default(),
    })
}

/// Reads the input on a detached thread. It is never joined, because it may block forever on an idle pipe.
/// The outcome has the names of the columns that the input has filled.
fn read(
    mut source: RowSource,
    state: ImportState,
    sender: mpsc::Sender<Batch>,
) -> oneshot::Receiver<Result<Vec<String>, Error>> {
    let (done, outcome) = oneshot::channel();
    std::thread::spawn(move || {
        let outcome = split_into_batches(&mut source, &state, &sender)
            .map(|()| Vec::from_iter(source.fields().into_iter().map(|field| field.name)));
        // Send the outcome before closing the channel, so that it is available when the receiver sees the end.
        let _ = done.send(outcome);
        drop(sender);
    });
    outcome
}

/// The sending phase of an import.
struct ImportRun {
    writer: BatchWriter,
    in_flight: usize,
    max_rejects: Option<u64>,
    watch: Arc<ReadMonitor>,
    bar: ProgressBar,
    is_continued: bool,
    rows_before: u64,
    started: Instant,
}

impl ImportRun {
    /// Sends batches until the input ends, and returns false if interrupted.
    ///
    /// After Ctrl-C it waits for the requests in flight, so that the counts are exact. A second Ctrl-C stops waiting,
    /// in case the server does not respond.
    async fn drive(
        &self,
        receiver: mpsc::Receiver<Batch>,
        reader: oneshot::Receiver<Result<Vec<String>, Error>>,
        interrupts: &mut Signal,
    ) -> Result<bool, Error> {
        let stop = Notify::new();
        let writes = batches(receiver, &stop)
            .map(|batch| self.writer.write(batch))
            .buffer_unordered(self.in_flight);
        tokio::pin!(writes);
        let mut interrupted = false;
        let mut failure = None;
        loop {
            let next = tokio::select! {
                next = writes.next() => next,
                _ = interrupts.recv() => {
                    if interrupted {
                        return failure.map_or(Ok(false), Err);
                    }
                    interrupted = true;
                    stop.notify_one();
                    continue;
                }
            };
            let Some(done) = next else { break };
            if let Err(error) =
                done.and_then(|(number, written)| self.record_batch(number, written))
            {
                failure.get_or_insert(error);
                stop.notify_one();
            }
        }
        if let Some(error) = failure {
            return Err(error);
        }
        if interrupted {
            return Ok(false);
        }
        let filled = reader.await.map_err(|_| Error::ReaderGone)??;
        tokio::select! {
            completed = self.complete(&filled) => completed.map(|()| true),
            _ = interrupts.recv() => Ok(false),
        }
    }

    /// Advances the serial columns among `filled`. After a resume, also checks that the imported rows are still stored.
    async fn complete(&self, filled: &[String]) -> Result<(), Error> {
        let (client, table) = (&self.writer.client, &self.writer.table);
        advance_serials(client, &table.name, filled, &self.bar).await?;
        if self.is_continued {
            verify_rows(&self.writer, &self.bar).await?;
        }
        Ok(())
    }

    fn record_batch(
        &self,
        number: u64,
        written: super::progress_tracker::BatchOutcome,
    ) -> Result<(), Error> {
        let mut progress = self.writer.progress();
        progress.finished(number, written)?;
        let state = &progress.state;
        let seconds = self.started.elapsed().as_secs_f64().max(0.001);
        #[expect(clippy::cast_precision_loss, reason = "shown without decimals")]
        let speed = (state.rows - self.rows_before) as f64 / seconds;
        self.bar
            .set_position(self.watch.position.load(Ordering::Relaxed));
        self.bar
            .set_message(format!("{} rows, {speed:.0} rows/s,", state.rows));
        match self.max_rejects {
            Some(max) if state.refused > max => {
                let rejected = state.refused;
                Err(Error::TooManyRejected { rejected, max })
            }
            _ => Ok(()),
        }
    }
}

fn batches(receiver: mpsc::Receiver<Batch>, stop: &Notify) -> impl Stream<Item = Batch> + '_ {
    stream::unfold(receiver, move |mut receiver| async move {
        tokio::select! {
            biased;
            () = stop.notified() => None,
            batch = receiver.recv() => Some((batch?, receiver)),
        }
    })
}
