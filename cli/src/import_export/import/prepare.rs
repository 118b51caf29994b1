//! Prepares an import before the first row is sent: infers the input's format, loads or creates the table, and sets up
//! the state.

use std::path::{Path, PathBuf};
use std::time::Duration;

use indicatif::ProgressBar;
use kalam_link::{Client, ErrorCode};
use tokio::sync::oneshot;

use super::Args;
use super::drop_new_table::NewTable;
use crate::import_export::column_mapping::ColumnMapping;
use crate::import_export::error::Error;
use crate::import_export::file_options::{CsvOptions, Location};
use crate::import_export::insert_batches::rows_that_fit;
use crate::import_export::print_warnings::Notices;
use crate::import_export::reader::{ExpectedColumns, Input};
use crate::import_export::row_source::RowSource;
use crate::import_export::schema_inference;
use crate::import_export::state_file::{self, CreateOptions, ImportPlan, ImportState, now_ms};
use crate::import_export::target_table::generated_columns;
use crate::import_export::target_table::{OnConflict, TargetTable, table_name};

const SPINNER_STEP: Duration = Duration::from_millis(200);
// The server's default retention of request ids.
const REQUEST_HOURS: u64 = 24;

/// An import that is ready to send its first batch.
pub struct PreparedImport {
    pub source: RowSource,
    pub table: TargetTable,
    pub state: ImportState,
    /// The path of the state file, or `None` if the input is a pipe.
    pub state_path: Option<PathBuf>,
    /// Whether this run relies on the rows of an earlier run.
    pub is_continued: bool,
}

pub async fn prepare(
    args: &Args,
    input: Input,
    client: &Client,
    bar: &ProgressBar,
    new_table: &mut NewTable,
) -> Result<PreparedImport, Error> {
    let notices = Notices::new(bar.clone());
    let name = table_name(args.namespace.as_deref(), &args.into)?;
    let file = state_file::InputFingerprint::from_location(&input.location)?;
    let (earlier, state_path) = match (&input.location, &file) {
        (Location::File(path), Some(file)) => {
            let path = args
                .state
                .clone()
                .unwrap_or_else(|| state_file::default_path(path));
            (earlier_state(args, &name, file, &path)?, Some(path))
        }
        _ if args.resume || args.state.is_some() => return Err(Error::ResumeFromPipe),
        _ => (None, None),
    };
    let (mut source, table) = match args.create {
        true => into_new_table(args, name, input, client, notices, new_table).await?,
        false => into_table(args, name, input, client, notices).await?,
    };
    let plan = plan(args, &source, &table, file.unwrap_or_default());
    let is_idempotent =
        plan.on_conflict != OnConflict::Error && detects_duplicates(&table, &plan, client).await?;
    let mut state = match earlier.zip(state_path.as_deref()) {
        // Sending every row again also restores those that were deleted since the interruption.
        Some((earlier, path)) if args.resume && is_idempotent => {
            check_plan(&earlier, path, plan)?;
            let mut state = new_state(earlier.plan, &table, client).await?;
            state.rejects_path = earlier.rejects_path;
            state
        }
        Some((state, path)) if args.resume => resume(state, path, plan, &table, client).await?,
        earlier => {
            let mut state = new_state(plan, &table, client).await?;
            if state_path.is_some() && !is_idempotent {
                // Only the check after a resume needs this bound, and 0 is a valid one.
                state.after_seq = table.last_seq(client).await.unwrap_or(0);
            }
            if let Some((earlier, path)) = earlier {
                let source_name = args.file.display().to_string();
                if !can_start_over(&earlier, &state, &table, client).await? {
                    let state = path.to_owned();
                    return Err(Error::RestartRepeatsRows { source_name, state });
                }
                source.notices.warn(format_args!(
                    "{source_name} has changed since its import was interrupted; starting over"
                ));
            }
            state
        }
    };
    if state.plan.reading.is_none() {
        for converter in &mut source.columns.converters {
            converter.keeps_numbers = true;
        }
    }
    if let Some(path) = &args.rejects {
        let absolute = std::path::absolute(path).map_err(Error::writing(path.display()))?;
        let absolute = Some(absolute.display().to_string());
        if args.resume && state.rejects_path != absolute {
            // The saved length belongs to another file, so keep all of this one.
            state.rejects_bytes = u64::MAX;
        }
        state.rejects_path = absolute;
    }
    Ok(PreparedImport {
        source,
        table,
        state,
        state_path,
        is_continued: args.resume && !is_idempotent,
    })
}

async fn new_state(
    plan: ImportPlan,
    table: &TargetTable,
    client: &Client,
) -> Result<ImportState, Error> {
    let mut state = ImportState::new(plan, table.self_references(client).await?)?;
    state.table_created_at = table.created_at(client).await?;
    state.sends_arrow =
        state.plan.on_conflict == OnConflict::Error && table.takes_arrow(client).await?;
    Ok(state)
}

/// Returns the state to resume from. Without `--resume`, returns the state of an input that has changed since.
fn earlier_state(
    args: &Args,
    table: &str,
    file: &state_file::InputFingerprint,
    path: &Path,
) -> Result<Option<ImportState>, Error> {
    match (ImportState::load(path)?, args.resume) {
        (None, true) => Err(Error::NothingToResume {
            state: path.to_owned(),
        }),
        (Some(state), true) => {
            // Check these before reading the input, which could otherwise ask for an option that the state knows. Accept
            // the options that an older version did not record: this version may need them to resolve an ambiguity.
            let saved = &state.plan;
            let given = ImportPlan {
                table: table.to_owned(),
                input: file.clone(),
                reading: saved.reading.as_ref().map(|_| args.reading.clone()),
                creating: saved.creating.as_ref().map(|_| create_options(args)),
                ..saved.clone()
            };
            state.check(&given, path)?;
            Ok(Some(state))
        }
        (Some(state), false) if state.plan.input == *file || state.plan.table != table => {
            Err(Error::UnfinishedImport {
                source_name: args.file.display().to_string(),
                state: path.to_owned(),
            })
        }
        (state, false) => Ok(state),
    }
}

fn check_plan(state: &ImportState, path: &Path, mut plan: ImportPlan) -> Result<(), Error> {
    // `earlier_state` has checked these options.
    plan.reading.clone_from(&state.plan.reading);
    plan.creating.clone_from(&state.plan.creating);
    state.check(&plan, path)
}

/// Checks that continuing from `state` neither loses nor repeats rows, and returns the state for this run.
async fn resume(
    mut state: ImportState,
    path: &Path,
    plan: ImportPlan,
    table: &TargetTable,
    client: &Client,
) -> Result<ImportState, Error> {
    check_plan(&state, path, plan)?;
    if state.is_table_replaced(table.created_at(client).await?.as_ref()) {
        let state = path.to_owned();
        return Err(Error::TableReplaced { state });
    }
    if !std::mem::take(&mut state.is_settled) {
        state.unsettled_ms = state.unsettled_ms.or(Some(state.saved_ms));
    }
    if let Some(since_ms) = state.unsettled_ms {
        state.ids_forgotten |= have_request_ids_expired(since_ms, client).await;
    }
    if state.ids_forgotten && !detects_duplicates(table, &state.plan, client).await? {
        return Err(Error::ResumeTooLate {
            line: state.last_line,
            state: path.to_owned(),
        });
    }
    Ok(state)
}

/// Returns whether the import `new` cannot store the rows of the interrupted import `earlier` again.
async fn can_start_over(
    earlier: &ImportState,
    new: &ImportState,
    table: &TargetTable,
    client: &Client,
) -> Result<bool, Error> {
    Ok(earlier.is_table_replaced(new.table_created_at.as_ref())
        || (detects_duplicates(table, &earlier.plan, client).await?
            && detects_duplicates(table, &new.plan, client).await?))
}

async fn into_table(
    args: &Args,
    name: String,
    input: Input,
    client: &Client,
    mut notices: Notices,
) -> Result<(RowSource, TargetTable), Error> {
    let table = TargetTable::load(client, name)
        .await
        .map_err(with_hint_to_create)?
        .with_identities(client)
        .await?;
    if table.has_other_owners {
        notices.warn(format_args!(
            "each user has separate rows in {}, so only `{}` will see the imported rows; to import another user's rows, sign in as that user",
            table.name, table.user
        ));
    }
    // Check `--on-conflict` before the potentially long inference pass.
    table.conflict_clause(&[], args.sending.on_conflict)?;
    let mapping = ColumnMapping::new(&table.columns, table.choose(&args.columns)?)
        .without(generated_columns(client, table.names()).await?);
    let step_rows = Some(args.sending.batch_rows as usize);
    let source = run_detached(spinner(&input, &notices), move || {
        let reader = input.open(ExpectedColumns::Columns(&mapping.fields), &mut notices)?;
        RowSource::open(input, reader, mapping, step_rows, notices)
    });
    Ok((source.await?, table))
}

fn with_hint_to_create(mut failure: Error) -> Error {
    if let Error::Link(kalam_link::Error::Server { error, .. }) = &mut failure
        && error.code == ErrorCode::TableNotFound
    {
        error
            .hint
            .get_or_insert_with(|| "use --create to create it from the file".into());
    }
    failure
}

async fn into_new_table(
    args: &Args,
    name: String,
    input: Input,
    client: &Client,
    notices: Notices,
    new_table: &mut NewTable,
) -> Result<(RowSource, TargetTable), Error> {
    if !args.resume && TargetTable::load(client, name.clone()).await.is_ok() {
        return Err(Error::TableExists { name });
    }
    let (table, key) = (name.clone(), args.key.clone());
    let opened = run_detached(spinner(&input, &notices), move || {
        schema_inference::open(input, &table, &key, notices)
    });
    let (mut source, statement) = opened.await?;
    if !args.resume {
        source.notices.print(statement.clone());
        client.query(statement, &[]).await?;
        *new_table = Some(name.clone());
    }
    Ok((source, TargetTable::load(client, name).await?))
}

/// Returns the spinner. It is hidden for standard input, where it would overwrite what the user types.
fn spinner(input: &Input, notices: &Notices) -> ProgressBar {
    match input.location {
        Location::Standard => ProgressBar::hidden(),
        Location::File(_) => notices.bar.clone(),
    }
}

/// Runs blocking work on a detached thread. After Ctrl-C the thread is abandoned, because it may block forever on an
/// idle pipe.
async fn run_detached<T: Send + 'static>(
    spinner: ProgressBar,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let (done, mut outcome) = oneshot::channel();
    std::thread::spawn(move || done.send(work()).is_ok());
    loop {
        match tokio::time::timeout(SPINNER_STEP, &mut outcome).await {
            Ok(outcome) => return outcome.map_err(|_| Error::ReaderGone)?,
            Err(_) => spinner.tick(),
        }
    }
}

fn plan(
    args: &Args,
    source: &RowSource,
    table: &TargetTable,
    input: state_file::InputFingerprint,
) -> ImportPlan {
    let columns = source.columns.filled().take(source.columns.leading);
    let format = source.input.format;
    let delimiter = source
        .outline
        .delimiter
        .or(Some(args.csv.delimiter_byte(format).into()));
    ImportPlan {
        server: table.server.clone(),
        user: table.user.clone(),
        table: table.name.clone(),
        batch_rows: (args.sending.batch_rows as usize).min(rows_that_fit(columns.len())),
        columns: columns.map(|field| field.name.clone()).collect(),
        format,
        csv: CsvOptions {
            delimiter,
            ..args.csv.clone()
        },
        reading: Some(args.reading.clone()),
        creating: Some(create_options(args)),
        on_conflict: args.sending.on_conflict,
        input,
    }
}

fn create_options(args: &Args) -> CreateOptions {
    CreateOptions {
        create: args.create,
        key: args.key.clone(),
    }
}

/// Returns whether the primary key stops a resent row from being stored twice. The input must supply the whole key, and
/// a STREAM table does not enforce it.
async fn detects_duplicates(
    table: &TargetTable,
    plan: &ImportPlan,
    client: &Client,
) -> Result<bool, Error> {
    let has_key =
        table.key().next().is_some() && table.key().all(|key| plan.columns.contains(&key.name));
    Ok(has_key && !table.takes_arrow(client).await?)
}

/// Returns whether the server may have expired the request ids used around `since_ms`. Only administrators can read the
/// retention setting, so the default is assumed for other users.
async fn have_request_ids_expired(since_ms: u64, client: &Client) -> bool {
    let sql = "SELECT value FROM system.settings WHERE name = 'retention.request_hours'";
    let response = client.query(sql, &[]).await.ok();
    let cell = response.and_then(|response| {
        let rows = response.results.into_iter().next()?.rows?;
        rows.into_iter().next()?.into_iter().next()
    });
    let hours = cell.and_then(|cell| cell.as_str()?.parse().ok());
    let hours: u64 = hours.unwrap_or(REQUEST_HOURS);
    let age = Duration::from_millis(now_ms().saturating_sub(since_ms));
    // The margin covers batches that were sent before that time, and the time until they are resent.
    age >= Duration::from_secs(hours.saturating_mul(3600) / 10 * 9)
}
