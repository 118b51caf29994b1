//! `kalam gen ts`: generates TypeScript types for the tables and routines of a namespace. The output is deterministic.

mod typescript;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Subcommand, ValueEnum};
use kalam_link::{Client, Json, json};

use crate::shell::describe_queries::real_namespace;
use crate::shell::describe_routines;

/// An error from `kalam gen`.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Link(#[from] kalam_link::Error),
    #[error("namespace `{namespace}` has no tables that you can access")]
    NoTables { namespace: String },
    #[error("column `{column}` has type {kind}, which this client does not support")]
    UnknownType { column: String, kind: String },
    #[error("tables `{first}` and `{second}` would both generate the type name `{name}`")]
    SameName {
        first: String,
        second: String,
        name: String,
    },
    #[error("the server returned an unexpected column description")]
    Unexpected,
    #[error("cannot write {name}: {source}")]
    Write { name: String, source: io::Error },
}

/// Generate code from the schema
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    #[command(subcommand)]
    pub language: Language,
}

#[derive(Subcommand, Clone, Debug)]
pub enum Language {
    Ts(TypeScript),
}

/// Generate a TypeScript interface per table, the `Database` type and the primary keys
#[derive(clap::Args, Clone, Debug)]
pub struct TypeScript {
    /// Namespace to generate types for
    #[arg(long, value_name = "NAME")]
    pub namespace: String,
    /// Output file [default: standard output]
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Type for TIMESTAMP and DATETIME columns: a Date, a number of microseconds since 1970, or an ISO 8601 string
    #[arg(long, value_enum, default_value = "date", value_name = "FORM")]
    pub timestamps: Timestamps,
    /// Type for BIGINT columns
    #[arg(long, value_enum, default_value = "bigint", value_name = "FORM")]
    pub bigint: BigInts,
}

/// The TypeScript type to use for timestamps.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timestamps {
    Date,
    Number,
    String,
}

/// The TypeScript type to use for 64-bit integers.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum BigInts {
    Bigint,
    String,
}

/// A column, as described by `information_schema.columns`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    /// The SQL type, such as `DECIMAL(10,2)`.
    pub kind: String,
    pub nullable: bool,
    pub has_default: bool,
    pub is_key: bool,
}

/// The columns of each table, in definition order, keyed by table name.
pub type Tables = BTreeMap<String, Vec<Column>>;

pub async fn run(args: Args, client: &Client) -> Result<ExitCode, Error> {
    let Language::Ts(options) = args.language;
    let namespace = real_namespace(client, &options.namespace).await?;
    let tables = tables(client, &namespace).await?;
    let mut routines = describe_routines::read(client).await?;
    routines.retain(|one| one.namespace == namespace && one.returns != "TRIGGER");
    if tables.is_empty() && routines.is_empty() {
        return Err(Error::NoTables { namespace });
    }
    let code = typescript::code(&tables, &routines, &options)?;
    write(&code, options.out.as_deref())?;
    Ok(ExitCode::SUCCESS)
}

async fn tables(client: &Client, namespace: &str) -> Result<Tables, Error> {
    let sql = "SELECT c.table_name, c.column_name, data_type, is_nullable = 'YES', \
            column_default IS NOT NULL, k.column_name IS NOT NULL \
        FROM information_schema.columns c LEFT JOIN ( \
            SELECT table_name, column_name FROM information_schema.key_column_usage \
            JOIN information_schema.table_constraints USING (table_schema, table_name, constraint_name) \
            WHERE table_schema = $1 AND constraint_type = 'PRIMARY KEY' \
        ) k ON k.table_name = c.table_name AND k.column_name = c.column_name \
        WHERE table_schema = $1 ORDER BY c.table_name, ordinal_position";
    let response = client.query(sql, &[json!(namespace)]).await?;
    let result = response
        .results
        .into_iter()
        .next()
        .ok_or(Error::Unexpected)?;
    let mut tables = Tables::new();
    for row in result.rows.unwrap_or_default() {
        let [
            Json::String(table),
            Json::String(name),
            Json::String(kind),
            Json::Bool(nullable),
            Json::Bool(has_default),
            Json::Bool(is_key),
        ] = row.as_slice()
        else {
            return Err(Error::Unexpected);
        };
        tables.entry(table.clone()).or_default().push(Column {
            name: name.clone(),
            kind: kind.clone(),
            nullable: *nullable,
            has_default: *has_default,
            is_key: *is_key,
        });
    }
    Ok(tables)
}

/// Writes the generated code. A file that already has this content is left untouched, so that file watchers are not
/// triggered.
fn write(code: &str, out: Option<&Path>) -> Result<(), Error> {
    let Some(path) = out else {
        let written = crate::output::print(code.as_bytes());
        let name = "standard output".to_owned();
        return written.map_err(|source| Error::Write { name, source });
    };
    if std::fs::read(path).is_ok_and(|existing| existing == code.as_bytes()) {
        return Ok(());
    }
    std::fs::write(path, code).map_err(|source| Error::Write {
        name: path.display().to_string(),
        source,
    })
}
