//! `kalam import postgres://…`: copies the schema, the rows and Supabase's users from one snapshot of a PostgreSQL database.
//!
//! `source` reads the `plan`, whose statements `target` runs. `rows` copies and verifies each table. The tables stay closed to
//! users unless `access` has understood all their rules. `triggers` drops the triggers that cannot run.
//! `progress` records what a repeated command can skip.

mod access;
mod accounts;
mod checksum;
mod error;
mod libpq;
mod plan;
mod progress;
mod rehearsal;
mod report;
mod review;
mod rows;
mod source;
mod target;
mod tls;
mod triggers;

use std::ffi::OsStr;
use std::process::ExitCode;

use kalam_cli_common::stop_signal::stop_signal;
use kalam_link::Client;
use twox_hash::XxHash64;

pub use self::error::ImportError;
use self::plan::{Plan, Stage};
use self::progress::Progress;
use self::report::Report;
use self::source::Source;
use self::target::Target;
use crate::connection::{ConnectionArgs, connect};
use crate::error::Error;

/// The name of the hidden subcommand that `import` stands for if its argument is a URL.
pub const COMMAND: &str = "postgres-import";
const DEFAULT_ROLE: &str = "authenticated";

const EXAMPLES: &str = "\
Examples:
  kalam import postgres://postgres@db.example.com/shop --check
  PGPASSWORD=secret kalam import 'postgres://postgres@db.example.com/shop?sslmode=verify-full'

Repeat an interrupted command to resume it.

Exit codes: 0 everything was imported, 1 something was not, 3 connection or sign-in to KalamDB failed, 130 interrupted.";

/// Import a PostgreSQL or Supabase database
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = EXAMPLES, override_usage = "kalam import <URL> [OPTIONS]")]
pub struct Args {
    /// Database to read, as postgres://user@host:port/database
    #[arg(value_name = "URL")]
    source: String,
    /// Change nothing: import into a temporary server, and report the result
    #[arg(long)]
    check: bool,
    /// Skip the rows and the accounts
    #[arg(long)]
    schema_only: bool,
    /// Schemas to import [default: all except those of PostgreSQL and Supabase]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    schemas: Vec<String>,
    /// Tables and views to skip
    #[arg(long, value_name = "SCHEMA.NAME", value_delimiter = ',')]
    exclude: Vec<String>,
    /// Role whose privileges and policies your users get [default: authenticated, if it exists]
    #[arg(long, value_name = "ROLE")]
    role: Option<String>,
    /// Schemas that your users can address [default: all, or for Supabase its pgrst.db_schemas or public]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    exposed_schemas: Vec<String>,
}

impl Args {
    fn role(&self) -> &str {
        self.role.as_deref().unwrap_or(DEFAULT_ROLE)
    }
}

/// Returns whether the argument is a PostgreSQL URL. Its scheme can name a driver, as in SQLAlchemy's `postgresql+psycopg://`.
#[must_use]
pub fn is_url(argument: &OsStr) -> bool {
    let scheme = || argument.to_str()?.split_once("://")?.0.split('+').next();
    matches!(scheme(), Some("postgres" | "postgresql"))
}

pub async fn run(args: &Args, connection: &ConnectionArgs) -> Result<ExitCode, Error> {
    let stop = stop_signal().map_err(Error::Terminal)?;
    let importing = async {
        let source = Source::connect(&args.source).await?;
        let mut report = Report::default();
        let plan = source.plan(args, &mut report).await?;
        let result = if args.check {
            match connect(connection).await {
                Ok(client) => drop(Progress::read(&client, &source.identity, &plan).await?),
                Err(error) => {
                    report.differ("target", &format!("its tables were not checked: {error}"))
                }
            }
            let server = rehearsal::Server::start().await?;
            import(args, &source, &plan, &server.client, &mut report).await
        } else {
            import(
                args,
                &source,
                &plan,
                &connect(connection).await?,
                &mut report,
            )
            .await
        };
        report.print_findings().map_err(Error::Output)?;
        result?;
        report.print_summary(args.check).map_err(Error::Output)
    };
    tokio::select! {
        outcome = Box::pin(importing) => outcome,
        () = stop => Err(Error::Interrupted),
    }
}

async fn import(
    args: &Args,
    source: &Source,
    plan: &Plan,
    client: &Client,
    report: &mut Report,
) -> Result<(), Error> {
    let progress = Progress::read(client, &source.identity, plan).await?;
    progress.begin().await?;
    let target = Target {
        client,
        is_resumed: progress.is_resumed(),
    };
    target.run_stage(plan, Stage::Types, report).await?;
    for table in &plan.tables {
        let loading = async {
            let created = target.create_table(table, report).await;
            if created.is_err() {
                report.absent_tables.insert(table.name.clone());
            }
            let table = &created?;
            match args.schema_only {
                true => Ok(0),
                false => rows::copy(source, client, table, &progress, report).await,
            }
        };
        match loading.await {
            Ok(rows) => report.add_table(rows),
            Err(error) => {
                let object = format!("table {}", table.name);
                // PostgreSQL's message does not name the table.
                if let Some(ImportError::Source(_)) = error.downcast_ref() {
                    report.lose(&object, error.to_string());
                }
                report.lose_for(&object, error)?;
                report.doubt(&table.name, "that table is not imported".to_owned());
            }
        }
    }
    // A table cannot be reloaded after its foreign keys and triggers are created.
    if report.tables() < plan.tables.len() && !args.check {
        return Err(ImportError::IncompleteRows.into());
    }
    progress.finish_rows().await?;
    // An object that an earlier run has created keeps its definition.
    let statements = plan.steps.iter().filter_map(|step| step.sql.as_deref());
    let hash = statements.fold(0, |hash, sql| XxHash64::oneshot(hash, sql.as_bytes()));
    if progress.has_changed("schema", hash).await? {
        let what = "the schema".to_owned();
        return Err(ImportError::SourceChanged { what }.into());
    }
    if plan.has_accounts && !args.schema_only {
        accounts::import(source, args.role(), client, &progress, report).await?;
    }
    for stage in [Stage::Constraints, Stage::Validation, Stage::Code] {
        target.run_stage(plan, stage, report).await?;
    }
    let openings = access::grant(&target, plan, report).await?;
    // The script must create a trigger before it opens the trigger's commands.
    let mut review = triggers::drop_broken(client, plan, report).await?;
    review.append(&openings);
    target.run_stage(plan, Stage::Review, report).await?;
    access::protect_negations(client, plan, &mut review).await?;
    report.review_file = review.write(args.check)?;
    progress.remove().await
}
