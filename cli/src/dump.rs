//! `kalam dump --schema`: prints the statements that recreate the schema. The server generates and orders them.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use kalam_link::core::quote;
use kalam_link::core::statements::pieces;
use kalam_link::{Client, SqlResponse};

use crate::catalog::names;
use crate::error::Error;
use crate::migrate::is_history_namespace;
use crate::output::escape_for_terminal;
use crate::shell::{OutputSink, Pager};

/// Print SQL that recreates the schema
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Dump namespaces, tables, indexes, constraints, views, routines, triggers, policies, topics and schedules; `kalam export` writes rows
    #[arg(long, required = true)]
    schema: bool,
    /// Dump only this namespace; can be repeated [default: all namespaces]
    #[arg(long = "namespace", short = 'n', value_name = "NAME")]
    namespaces: Vec<String>,
    /// Dump only triggers and schedules (post-data) or only the rest (pre-data), to import rows in between
    #[arg(long, value_enum)]
    section: Option<Section>,
    /// Output file [default: standard output]
    #[arg(long, short = 'o', value_name = "FILE")]
    output: Option<PathBuf>,
}

/// The part of a dump that runs before or after the rows are imported.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Section {
    PreData,
    PostData,
}

pub async fn run(args: Args, client: &Client) -> Result<ExitCode, Error> {
    let response = show_create(client, args.namespaces).await?;
    let mut sink = match args.output.as_deref() {
        Some(path) if path != Path::new("-") => OutputSink::file(path)?,
        _ => OutputSink::Stdout,
    };
    let mut statements = names(&response, 0);
    if let Some(section) = args.section {
        statements.retain(|sql| is_post_data(sql) == (section == Section::PostData));
    }
    enclose_unordered_policies(&mut statements);
    sink.write(script(&statements).as_bytes(), Pager::Off)?;
    sink.finish()?;
    for notice in response.results.into_iter().flat_map(|one| one.notices) {
        let _ = writeln!(io::stderr(), "{}", escape_for_terminal(notice.to_string()));
    }
    Ok(ExitCode::SUCCESS)
}

/// Puts the policies into one transaction if a restrictive policy follows a permissive one, as for tables whose policies read
/// each other. A load that stops between the two could otherwise allow more than the whole dump.
fn enclose_unordered_policies(statements: &mut Vec<String>) {
    let is_policy = |sql: &String| sql.starts_with("CREATE POLICY ");
    let is_permissive = |sql: &String| !sql.contains(" AS RESTRICTIVE FOR ");
    let policies = statements.iter().filter(|sql| is_policy(sql));
    if !policies.map(is_permissive).is_sorted()
        && let Some(first) = statements.iter().position(is_policy)
        && let Some(last) = statements.iter().rposition(is_policy)
    {
        statements.insert(last + 1, "COMMIT;".to_owned());
        statements.insert(first, "BEGIN;".to_owned());
    }
}

/// Returns whether a statement defines a trigger or a schedule, which would act on imported rows.
fn is_post_data(sql: &str) -> bool {
    let starts = ["CREATE TRIGGER ", "CREATE SCHEDULE ", "ALTER SCHEDULE "];
    let words = Vec::from_iter(pieces(sql).map(|(_, text)| text));
    starts.iter().any(|start| sql.starts_with(start))
        || matches!(words[..], ["ALTER", .., "DISABLE", _, "TRIGGER", _, _, ";"])
}

/// Runs SHOW CREATE NAMESPACE. An empty list selects all namespaces except the migration history.
pub async fn show_create(
    client: &Client,
    mut namespaces: Vec<String>,
) -> Result<SqlResponse, kalam_link::Error> {
    if namespaces.is_empty() {
        namespaces = names(&client.query("SHOW NAMESPACES", &[]).await?, 0);
        namespaces.retain(|name| !is_history_namespace(name));
    }
    let namespaces = Vec::from_iter(namespaces.iter().map(|name| quote::if_needed(name)));
    let sql = format!("SHOW CREATE NAMESPACE {}", namespaces.join(", "));
    client.query(sql, &[]).await
}

/// Joins statements, with an empty line around each one that has several lines.
fn script(statements: &[String]) -> String {
    let (mut script, mut follows_block) = (String::new(), false);
    for statement in statements {
        let is_block = statement.contains('\n');
        if !script.is_empty() && (is_block || follows_block) {
            script.push('\n');
        }
        script.push_str(statement);
        script.push('\n');
        follows_block = is_block;
    }
    script
}
