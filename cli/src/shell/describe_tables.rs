//! The meta-commands that list and describe tables and views: `\dt`, `\dv`, `\d` and `\d+`.

use std::fmt::Write as _;

use kalam_link::core::quote;
use kalam_link::{Field, Json};

use crate::catalog::cell;
use crate::catalog::name_pattern::{NamePattern, has_wildcard, matches};
use crate::catalog::names;
use crate::error::Error;
use crate::output::{self, Header, Rows, escape_for_terminal};
use crate::script_parser::{qualified_name, substitute};
use crate::shell::Shell;

const DEFAULT_NAMESPACE: &str = "default";
/// The number of namespaces per request, which is below the server's limit on statements.
const NAMESPACES_PER_REQUEST: usize = 500;

/// The objects that a list includes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Listed {
    TablesAndViews,
    Views,
}

/// Whether a description ends with the statements that create the object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Summary,
    Definition,
}

/// Rows of SHOW TABLES, which start with the namespace, the name and the type.
#[derive(Default)]
struct TableList {
    schema: Vec<Field>,
    rows: Vec<Vec<Json>>,
}

/// Lists the objects that match a pattern. A pattern that is the name of a namespace lists that namespace.
pub async fn list(shell: &mut Shell, text: Option<&str>, listed: Listed) -> Result<(), Error> {
    let text = substitute(text.unwrap_or("*"), &shell.variables)?;
    let mut pattern = NamePattern::parse(&text);
    let is_literal = !pattern.has_wildcard();
    let mut is_namespace = false;
    if is_literal && pattern.namespace.is_none() {
        is_namespace = namespace_exists(shell, &pattern.name).await?;
    }
    if is_namespace {
        pattern.namespace = Some(std::mem::replace(&mut pattern.name, "*".to_owned()));
    }
    let mut found = find(shell, &pattern).await?;
    if listed == Listed::Views {
        found.rows.retain(|row| cell(row, 2).ends_with("VIEW"));
    }
    if is_literal && !is_namespace && found.rows.is_empty() {
        return Err(no_match(&text));
    }
    shell.write_rows(Rows {
        schema: &found.schema,
        rows: &found.rows,
    })
}

/// Describes each table or view that matches a pattern.
pub async fn describe(shell: &mut Shell, text: &str, detail: Detail) -> Result<(), Error> {
    let text = substitute(text, &shell.variables)?;
    let mut pattern = NamePattern::parse(&text);
    let is_literal = !pattern.has_wildcard();
    if is_literal {
        write_columns(shell, &text).await?;
        let current = shell.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE);
        pattern.namespace.get_or_insert_with(|| current.to_owned());
    }
    let found = find(shell, &pattern).await?;
    if !is_literal && found.rows.is_empty() {
        return Err(no_match(&text));
    }
    // A program that reads the output gets only the columns.
    let is_for_people =
        output::has_footer(shell.style.format) && shell.style.header == Header::Shown;
    for row in &found.rows {
        let name = qualified_name(cell(row, 0), cell(row, 1));
        if !is_literal {
            if is_for_people {
                write_text(shell, &format!("{name}\n"))?;
            }
            write_columns(shell, &name).await?;
        }
        if is_for_people {
            let footer = footer(shell, row, &name, detail).await?;
            write_text(shell, &footer)?;
        }
    }
    Ok(())
}

pub async fn namespace_exists(shell: &Shell, name: &str) -> Result<bool, Error> {
    match shell
        .query(&format!("USE NAMESPACE {}", quote::if_needed(name)))
        .await
    {
        Ok(_) => Ok(true),
        Err(Error::Link(kalam_link::Error::Server { error, .. }))
            if matches!(error.code.http_status(), 400 | 404) =>
        {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Finds the matching objects among those that the caller can see, without using the query planner.
async fn find(shell: &Shell, pattern: &NamePattern) -> Result<TableList, Error> {
    let namespaces = match pattern.namespace.as_deref().unwrap_or("*") {
        wanted if has_wildcard(wanted) => {
            let mut all = names(&shell.query("SHOW NAMESPACES").await?, 0);
            all.retain(|name| matches(wanted, name));
            all
        }
        name => vec![name.to_owned()],
    };
    let mut found = TableList::default();
    for chunk in namespaces.chunks(NAMESPACES_PER_REQUEST) {
        let show = |name: &String| format!("SHOW TABLES IN {}", quote::if_needed(name));
        let sql = Vec::from_iter(chunk.iter().map(show)).join("; ");
        for result in shell.query(&sql).await?.results {
            // A result has a last column for comments only if it contains a comment.
            if result.schema.len() > found.schema.len() {
                found.schema = result.schema;
            }
            found.rows.extend(result.rows.unwrap_or_default());
        }
    }
    found
        .rows
        .retain(|row| matches(&pattern.name, cell(row, 1)));
    for row in &mut found.rows {
        row.resize(found.schema.len(), Json::Null);
    }
    Ok(found)
}

async fn write_columns(shell: &mut Shell, name: &str) -> Result<(), Error> {
    let response = shell.query(&format!("DESCRIBE {name}")).await?;
    let mut results = response.results.iter().filter_map(Rows::from_result);
    results.try_for_each(|rows| shell.write_rows(rows))
}

/// Returns the sections below the columns. `object` is a row of SHOW TABLES.
async fn footer(
    shell: &Shell,
    object: &[Json],
    name: &str,
    detail: Detail,
) -> Result<String, Error> {
    let (namespace, table, kind) = (cell(object, 0), cell(object, 1), cell(object, 2));
    let mut text = String::new();
    if kind == "SYSTEM VIEW" || (kind == "VIEW" && detail == Detail::Summary) {
        return Ok(text);
    }
    let response = shell.query(&format!("SHOW CREATE TABLE {name}")).await?;
    let statements = names(&response, 0);
    if kind != "VIEW" {
        // `system.tables` also has the options, but only administrators can read it.
        let options = statements
            .iter()
            .find_map(|sql| sql.split_once("\n) WITH")?.1.strip_suffix(';'));
        let _ = writeln!(text, "Type: {kind}{}", options.unwrap_or_default());
        // Object names contain no quotes.
        let sql = format!(
            "SELECT constraint_name, definition FROM system.constraints
             WHERE namespace_id = '{namespace}' AND table_name = '{table}'
             ORDER BY constraint_type <> 'PRIMARY KEY', constraint_name;
             SELECT namespace_id, table_name, constraint_name, definition FROM system.constraints
             WHERE referenced_namespace_id = '{namespace}' AND referenced_table_name = '{table}' ORDER BY 1, 2, 3;
             SHOW INDEXES FOR TABLE {name}"
        );
        let mut results = shell.query(&sql).await?.results.into_iter();
        let mut next = || results.next().and_then(|one| one.rows).unwrap_or_default();
        let (constraints, references, indexes) = (next(), next(), next());
        section(&mut text, "Constraints", &constraints, |row| {
            format!("{} {}", cell(row, 0), cell(row, 1))
        });
        section(&mut text, "Indexes", &indexes, index_line);
        section(&mut text, "Referenced by", &references, |row| {
            let [namespace, table, name, definition] = [0, 1, 2, 3].map(|index| cell(row, index));
            format!("{namespace}.{table}: {name} {definition}")
        });
        let triggers = statements
            .iter()
            .filter_map(|sql| sql.strip_prefix("CREATE TRIGGER ")?.strip_suffix(';'));
        let triggers = Vec::from_iter(triggers.map(|sql| vec![sql.replace("\n  ", " ").into()]));
        section(&mut text, "Triggers", &triggers, |row| {
            cell(row, 0).to_owned()
        });
    }
    if detail == Detail::Definition {
        text += "Definition:\n";
        let notes = response
            .results
            .iter()
            .filter_map(|one| one.message.clone());
        for statement in statements.into_iter().chain(notes) {
            let _ = writeln!(text, "    {}", statement.replace('\n', "\n    "));
        }
    }
    Ok(text)
}

/// Formats a row of SHOW INDEXES.
fn index_line(row: &[Json]) -> String {
    let unique = match row.get(4) {
        Some(Json::Bool(true)) => " UNIQUE",
        _ => "",
    };
    let method = match cell(row, 8) {
        "" | "btree" => String::new(),
        method => format!(" USING {method}"),
    };
    let include = match cell(row, 10) {
        "" => String::new(),
        columns => format!(" INCLUDE ({columns})"),
    };
    let (name, columns) = (cell(row, 2), cell(row, 3));
    let line = format!("{name}{unique}{method} ({columns}){include}");
    match cell(row, 5) {
        "ready" => line,
        status => format!("{line}, {status}"),
    }
}

fn section(text: &mut String, title: &str, rows: &[Vec<Json>], line: impl Fn(&[Json]) -> String) {
    if !rows.is_empty() {
        let _ = writeln!(text, "{title}:");
    }
    for row in rows {
        let _ = writeln!(text, "    {}", line(row));
    }
}

pub fn write_text(shell: &mut Shell, text: &str) -> Result<(), Error> {
    let text = escape_for_terminal(text);
    shell.sink.write(text.as_bytes(), shell.pager)
}

pub fn no_match(pattern: &str) -> Error {
    Error::Command {
        message: format!("nothing matches `{pattern}`"),
    }
}
