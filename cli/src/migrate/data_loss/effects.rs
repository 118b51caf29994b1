//! Finds the tables and columns that a statement copies, renames or drops.
//!
//! The CLI has no SQL parser, so a write is taken to read every name that could be a source.

use std::collections::BTreeSet;

use crate::migrate::steps::tokens;

/// The entry of [`Write::names`] for `SELECT *`.
pub const ALL_COLUMNS: &str = "*";
const DEFAULT_NAMESPACE: &str = "default";

/// The meaning of a statement for copied data.
pub enum Effect {
    Write(Write),
    WriteForAllUsers(Write),
    CreateView(Write),
    RenameTable {
        from: TableName,
        to: String,
    },
    RenameColumn {
        table: TableName,
        from: String,
        to: String,
    },
    DropColumns {
        table: TableName,
        columns: Vec<String>,
    },
    /// DROP TABLE, or a DELETE for all users.
    DeleteRows(Vec<TableName>),
    DropNamespace(String),
}

/// The destination and the sources of an INSERT, UPDATE, CREATE TABLE … AS or CREATE VIEW.
pub struct Write {
    pub target: TableName,
    /// The columns that an UPDATE sets.
    pub assigned: BTreeSet<String>,
    pub sources: Vec<TableName>,
    /// The other names in the statement, which include the columns that it reads.
    pub names: BTreeSet<String>,
}

impl Write {
    pub fn reads(&self, table: &TableName) -> bool {
        self.sources.contains(table) || (!self.assigned.is_empty() && self.target == *table)
    }
}

/// A qualified table name. The namespace `public` equals `default`, whose alias it can be.
#[derive(Clone)]
pub struct TableName {
    pub namespace: String,
    pub name: String,
}

impl PartialEq for TableName {
    fn eq(&self, other: &Self) -> bool {
        let is_default =
            |table: &Self| matches!(table.namespace.as_str(), DEFAULT_NAMESPACE | "public");
        self.name == other.name
            && (self.namespace == other.namespace || (is_default(self) && is_default(other)))
    }
}

/// Returns the effect of one statement, whose unqualified names are in `namespace`.
pub fn of(sql: &str, namespace: Option<&str>) -> Option<Effect> {
    let namespace = namespace.unwrap_or(DEFAULT_NAMESPACE);
    let folded = folded_tokens(sql);
    let mut words = Vec::from_iter(folded.iter().map(String::as_str));
    words.retain(|word| !matches!(*word, "if" | "not" | "exists" | "column"));
    let table = |words: &[&str]| Some(table_name(words, namespace)?.0);
    let write_after = |keywords: &[&str]| write(&words, keywords, namespace);
    match words.as_slice() {
        [
            "execute",
            "for",
            "all",
            "users",
            "(",
            "delete",
            "from",
            rest @ ..,
        ] => Some(Effect::DeleteRows(vec![table(rest)?])),
        ["execute", "for", ..] => write_after(&["into", "update"]).map(Effect::WriteForAllUsers),
        ["insert" | "update" | "with" | "execute", ..] => {
            write_after(&["into", "update"]).map(Effect::Write)
        }
        ["create", .., "with", "no", "data"] => None,
        ["create", "table", ..] | ["create", _, "table", ..] => {
            write_after(&["table"]).map(Effect::Write)
        }
        ["create", "view", ..] | ["create", "or", "replace", "view", ..] => {
            write_after(&["view"]).map(Effect::CreateView)
        }
        ["drop", "table", rest @ ..] | ["drop", _, "table", rest @ ..] => Some(Effect::DeleteRows(
            rest.split(|word| *word == ",").filter_map(table).collect(),
        )),
        ["drop", "namespace" | "schema", name, "cascade"] => {
            identifier(name).map(Effect::DropNamespace)
        }
        ["alter", "table", "only", name, ..]
            if !matches!(
                *name,
                "." | "add" | "alter" | "drop" | "modify" | "rename" | "validate"
            ) =>
        {
            alter_table(&words[3..], namespace)
        }
        ["alter", "table", rest @ ..] => alter_table(rest, namespace),
        _ => None,
    }
}

/// Describes a query in a body, which is a write to variables.
pub fn of_query(sql: &str, namespace: Option<&str>) -> Option<Write> {
    let folded = folded_tokens(sql);
    let mut words = vec!["into", "variables"];
    words.extend(folded.iter().map(String::as_str));
    write(&words, &["into"], namespace.unwrap_or(DEFAULT_NAMESPACE))
}

/// Returns the name of the function or procedure that a statement creates.
pub fn created_routine(sql: &str, namespace: Option<&str>) -> Option<TableName> {
    let folded = folded_tokens(sql);
    match Vec::from_iter(folded.iter().map(String::as_str)).as_slice() {
        ["create", "function" | "procedure", rest @ ..]
        | [
            "create",
            "or",
            "replace",
            "function" | "procedure",
            rest @ ..,
        ] => Some(table_name(rest, namespace.unwrap_or(DEFAULT_NAMESPACE))?.0),
        _ => None,
    }
}

/// Returns the names that an argument list follows.
pub fn called_names(sql: &str, namespace: Option<&str>) -> Vec<TableName> {
    let folded = folded_tokens(sql);
    let words = Vec::from_iter(folded.iter().map(String::as_str));
    let starts = (1..words.len()).filter(|at| !matches!(words[at - 1], "." | "into"));
    let calls = starts.filter_map(|at| {
        let (name, length) = table_name(&words[at..], namespace.unwrap_or(DEFAULT_NAMESPACE))?;
        (words.get(at + length) == Some(&"(")).then_some(name)
    });
    calls.collect()
}

fn folded_tokens(sql: &str) -> Vec<String> {
    let fold = |token: &str| match token.starts_with('"') {
        true => token.to_owned(),
        false => token.to_ascii_lowercase(),
    };
    tokens(sql).map(fold).collect()
}

fn alter_table(words: &[&str], namespace: &str) -> Option<Effect> {
    let (table, length) = table_name(words, namespace)?;
    Some(match words[length..] {
        ["rename", "to", to] => Effect::RenameTable {
            from: table,
            to: identifier(to)?,
        },
        ["rename", from, "to", to] => Effect::RenameColumn {
            table,
            from: identifier(from)?,
            to: identifier(to)?,
        },
        _ => {
            let changes = words[length..].split(|word| *word == ",");
            let dropped = changes.filter_map(|change| match change {
                ["drop", column] | ["drop", column, "cascade" | "restrict"] => identifier(column),
                _ => None,
            });
            Effect::DropColumns {
                table,
                columns: dropped.collect(),
            }
        }
    })
}

/// Describes a statement whose target follows the first of `keywords`.
fn write(words: &[&str], keywords: &[&str], namespace: &str) -> Option<Write> {
    let start = words.iter().position(|word| keywords.contains(word))?;
    let mut write = Write {
        target: table_name(&words[start + 1..], namespace)?.0,
        assigned: BTreeSet::new(),
        sources: Vec::new(),
        names: BTreeSet::new(),
    };
    let (mut follows_from, mut is_assigned) = (false, false);
    for at in 1..words.len() {
        let (previous, word) = (words[at - 1], words[at]);
        follows_from |= previous == "from";
        if follows_from && matches!(previous, "from" | "join" | "," | "(") {
            write
                .sources
                .extend(table_name(&words[at..], namespace).map(|(table, _)| table));
        }
        let starts_assignment =
            previous == "set" || (previous == "," && words.get(at + 1) == Some(&"="));
        is_assigned = words[start] == "update" && word != "=" && (is_assigned || starts_assignment);
        if is_assigned {
            write.assigned.extend(identifier(word));
        } else if word == "*" && matches!(previous, "select" | "distinct" | "returning" | "," | ".")
        {
            write.names.insert(ALL_COLUMNS.to_owned());
        } else {
            write.names.extend(identifier(word));
        }
    }
    Some(write)
}

/// Returns the table name at the start of `words`, and the number of words in it.
fn table_name(words: &[&str], namespace: &str) -> Option<(TableName, usize)> {
    let (namespace, name, length) = match words {
        [namespace, ".", name, ..] => (identifier(namespace)?, name, 3),
        _ => (namespace.to_owned(), words.first()?, 1),
    };
    Some((
        TableName {
            namespace,
            name: identifier(name)?,
        },
        length,
    ))
}

/// Returns a name without its quotes, or `None` for any other token.
fn identifier(word: &str) -> Option<String> {
    let name = word.trim_matches('"');
    let is_name = word.starts_with(|c: char| c.is_alphabetic() || c == '_' || c == '"');
    (is_name && !name.contains(['"', '\''])).then(|| name.to_owned())
}
