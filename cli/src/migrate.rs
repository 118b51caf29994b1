//! `kalam migrate`: creates, applies and lists numbered SQL files.
//!
//! `files` reads the directory, and `steps` splits each file into the units that are recorded. `history` stores those
//! records on the server. `runner` sends each pending file with its records as a `script`. `down_sections` keeps a file from
//! undoing itself. `record_files` changes only the history.

mod down_sections;
mod error;
mod files;
mod history;
mod private_rows;
mod queued_writes;
mod record_files;
mod runner;
mod script;
mod steps;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;
use kalam_cli_common::color::{Color, color_mode};
use kalam_link::{Client, DataType, Field, Json, json};

use crate::connection::{ConnectionArgs, connect};
use crate::error::Error;
use crate::output::{self, ColorMode, Format, Header, Rows, Style};
use files::Migration;
use history::{History, Progress};
pub use runner::Notices;

pub use error::MigrateError;
pub use history::is_history_namespace;

/// Create, apply and list schema migrations
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    #[command(subcommand)]
    action: Action,
    /// Directory of the migration files
    #[arg(long, global = true, default_value = "migrations", value_name = "DIR")]
    dir: PathBuf,
    /// Name of a separate history, for one of several applications on a server
    #[arg(long, global = true, value_name = "NAME", value_parser = history::project_name)]
    project: Option<String>,
}

#[derive(Subcommand, Clone, Debug)]
enum Action {
    /// Create the next migration file
    New {
        /// Name of the migration, such as `add rooms`
        #[arg(required = true)]
        name: Vec<String>,
    },
    /// Apply the pending migrations in order
    Up {
        /// Run the pending migrations, print each result, and roll back
        #[arg(long)]
        dry_run: bool,
    },
    /// List the migrations and their state
    Status {
        /// Output format
        #[arg(long, short = 'F', value_enum, default_value = "table")]
        format: Format,
    },
    /// Record the migrations that an existing schema already has, without running them
    Baseline {
        /// Name or number of the last such file
        file: PathBuf,
    },
    /// Accept an applied file that has been corrected, without running it
    Repair {
        /// Name or number of the file
        file: PathBuf,
    },
}

pub async fn run(args: Args, connection: &ConnectionArgs, color: Color) -> Result<ExitCode, Error> {
    let project = args.project.as_deref();
    let connection = &ConnectionArgs {
        is_untimed: !matches!(args.action, Action::Status { .. }),
        ..connection.clone()
    };
    match args.action {
        Action::New { name } => create(&args.dir, &name.join(" "))?,
        Action::Up { dry_run } => {
            let migrations = files::read_all(&args.dir)?;
            let client = connect(connection).await?;
            let colors = color_mode(color, io::stderr().is_terminal());
            let history = History::new(&client, project);
            match dry_run {
                true => runner::dry_run(&history, &migrations, colors).await?,
                false => runner::apply(&history, &migrations, Notices::Show, colors).await?,
            }
        }
        Action::Status { format } => {
            let migrations = files::read_all(&args.dir)?;
            status(&connect(connection).await?, project, &migrations, format).await?;
        }
        Action::Baseline { file } => {
            let migrations = files::read_all(&args.dir)?;
            let client = connect(connection).await?;
            record_files::baseline(&History::new(&client, project), &migrations, &file).await?;
        }
        Action::Repair { file } => {
            let migrations = files::read_all(&args.dir)?;
            let client = connect(connection).await?;
            record_files::repair(&History::new(&client, project), &migrations, &file).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Applies the pending migrations, except for empty files at the end, which `kalam migrate new` has just created.
pub async fn apply_written(
    client: &Client,
    directory: &Path,
    notices: Notices,
    color: Color,
) -> Result<(), Error> {
    let mut migrations = files::read_all(directory)?;
    while migrations.pop_if(|last| last.steps.is_empty()).is_some() {}
    let colors = color_mode(color, io::stderr().is_terminal());
    let history = History::new(client, None);
    runner::apply(&history, &migrations, notices, colors).await
}

fn create(directory: &Path, name: &str) -> Result<(), Error> {
    let path = files::create_next(directory, name)?;
    writeln!(io::stdout(), "{}", path.display()).map_err(Error::Output)
}

/// Prints one row per file, and then fails if the files contradict the history.
async fn status(
    client: &Client,
    project: Option<&str>,
    migrations: &[Migration],
    format: Format,
) -> Result<(), Error> {
    const COLUMNS: [(&str, DataType); 6] = [
        ("version", DataType::BigInt),
        ("file", DataType::Text),
        ("state", DataType::Text),
        ("statements", DataType::Int),
        ("applied", DataType::Int),
        ("applied_at", DataType::Timestamp),
    ];
    let records = History::new(client, project).read_if_exists().await?;
    let field = |(index, (name, data_type)): (usize, (&str, DataType))| Field {
        name: name.to_owned(),
        data_type,
        index,
        flags: Vec::new(),
        element_type: None,
    };
    let schema = Vec::from_iter(COLUMNS.into_iter().enumerate().map(field));
    let row = |migration: &Migration| status_row(migration, records.of(migration));
    let rows = Vec::from_iter(migrations.iter().map(row));
    let style = Style {
        format,
        null: String::new(),
        header: Header::Shown,
        colors: ColorMode::Plain,
    };
    let rows = Rows {
        schema: &schema,
        rows: &rows,
    };
    output::write(rows, &style, &mut io::stdout().lock()).map_err(Error::Output)?;
    for migration in migrations {
        let pending = migration
            .steps
            .iter()
            .skip(records.of(migration).checksums.len());
        for warning in pending.filter_map(|step| queued_writes::warning(migration, step)) {
            let _ = writeln!(io::stderr(), "{}", output::escape_for_terminal(&warning));
        }
    }
    Ok(records.check(migrations)?)
}

fn status_row(migration: &Migration, progress: &Progress) -> Vec<Json> {
    let state = if progress.check(migration).is_err() {
        "changed"
    } else if progress.applied_at.is_some() {
        "applied"
    } else if progress.has_unknown_outcome {
        "started"
    } else if progress.checksums.is_empty() {
        "pending"
    } else {
        "partial"
    };
    vec![
        json!(migration.version),
        json!(migration.name),
        json!(state),
        json!(migration.steps.len()),
        json!(progress.checksums.len()),
        json!(progress.applied_at),
    ]
}
