//! Tab completion. It suggests meta-commands after a backslash and tables where a table name is expected. Elsewhere it
//! suggests keywords, functions and the columns of the statement's tables.

use std::collections::BTreeMap;

use kalam_link::core::quote;
use kalam_link::core::statements::{Piece, split};
use reedline::{Completer, CompletionResult, Span, Suggestion};

use crate::repl::keywords::{FUNCTIONS, KEYWORDS, TYPES, is_keyword};
use crate::repl::schema_cache::{Schema, SchemaCache};
use crate::script_parser::{code_pieces, is_any_of, qualified_name};
use crate::shell::meta_command::MetaCommand;

/// Keywords that are followed by a table name.
const BEFORE_TABLE: &[&str] = &[
    "FROM", "JOIN", "INTO", "UPDATE", "TABLE", "DESCRIBE", "TO", "VIEW",
];

/// Reedline's completer, backed by the schema cache.
pub struct SqlCompleter {
    schema: SchemaCache,
}

impl SqlCompleter {
    #[must_use]
    pub fn new(schema: SchemaCache) -> Self {
        Self { schema }
    }
}

impl Completer for SqlCompleter {
    fn complete(&mut self, line: &str, position: usize) -> CompletionResult {
        let found = candidates(line, position, &self.schema.get());
        let suggestions: Vec<Suggestion> = found
            .items
            .into_iter()
            .map(|(value, description)| Suggestion {
                value,
                description,
                span: Span::new(found.start, position),
                append_whitespace: false,
                ..Suggestion::default()
            })
            .collect();
        CompletionResult::fresh(suggestions)
    }
}

/// Completions, with their descriptions, that replace the text from `start` to the cursor.
#[derive(Debug, PartialEq, Eq)]
struct Candidates {
    start: usize,
    items: Vec<(String, Option<String>)>,
}

fn candidates(line: &str, position: usize, schema: &Schema) -> Candidates {
    let before = line.get(..position).unwrap_or(line);
    if let Some(command) = before.trim_start().strip_prefix('\\')
        && !command.contains(char::is_whitespace)
    {
        return commands(before, command);
    }
    let begin = split(before).last().map_or(0, |statement| statement.start);
    let statement = whole_statement(line, begin);
    let word = before
        .rfind(|c: char| !(c.is_alphanumeric() || c == '_'))
        .map_or(0, |at| {
            at + before[at..].chars().next().map_or(0, char::len_utf8)
        });
    let typed = &before[word..];
    let context = Context::at(&before[begin.min(word)..word]);
    let tables = tables_of(statement);
    let mut items: Vec<String> = match &context {
        Context::Member(of) => members(of, &tables, schema),
        Context::Table => table_names(schema),
        Context::Namespace => schema
            .namespaces
            .keys()
            .map(|name| quote::if_needed(name))
            .collect(),
        Context::Other => {
            let columns = columns_of(&tables, schema);
            let functions = FUNCTIONS.iter().map(|name| format!("{name}("));
            let words = KEYWORDS.iter().chain(TYPES).map(|word| (*word).to_owned());
            columns.into_iter().chain(functions).chain(words).collect()
        }
    };
    items.retain(|item| starts_with(item, typed) && item.len() > typed.len());
    items.dedup();
    let lower = !typed.is_empty() && typed.chars().all(|c| !c.is_uppercase());
    let in_case = |item: String| {
        if lower && is_keyword(&item) {
            item.to_lowercase()
        } else {
            item
        }
    };
    Candidates {
        start: word,
        items: items
            .into_iter()
            .map(|item| (in_case(item), None))
            .collect(),
    }
}

fn commands(before: &str, typed: &str) -> Candidates {
    let fitting = MetaCommand::names()
        .into_iter()
        .filter(|(name, _)| name.starts_with(typed));
    Candidates {
        start: before.len() - typed.len(),
        items: fitting.map(|(name, about)| (name, Some(about))).collect(),
    }
}

fn starts_with(item: &str, typed: &str) -> bool {
    item.get(..typed.len())
        .is_some_and(|start| start.eq_ignore_ascii_case(typed))
}

/// Returns the whole statement that starts at `begin`, including the text after the cursor. `SELECT | FROM t` needs it
/// to find `t`.
fn whole_statement(line: &str, begin: usize) -> &str {
    let rest = line.get(begin..).unwrap_or_default();
    split(rest).next().map_or(rest, |statement| statement.text)
}

/// The kind of name that is expected at the cursor.
#[derive(Debug, PartialEq, Eq)]
enum Context {
    /// A column or a table, after `name.`.
    Member(String),
    Table,
    Namespace,
    Other,
}

impl Context {
    fn at(before: &str) -> Self {
        let code: Vec<(Piece, &str)> = code_pieces(before).collect();
        match code.as_slice() {
            [.., (Piece::Word | Piece::QuotedName, name), (_, ".")] => Self::Member(unquoted(name)),
            code if is_before_table(code) => Self::Table,
            code if is_before_namespace(code) => Self::Namespace,
            _ => Self::Other,
        }
    }
}

/// Returns whether a table name comes next: after a keyword that introduces one, or after a comma in a FROM list.
fn is_before_table(code: &[(Piece, &str)]) -> bool {
    let code = without_if_exists(code);
    match code {
        [.., (_, "\\"), (_, command)] => ["d", "di"].contains(command),
        [.., (_, "\\"), (_, "d"), (_, "+")] => true,
        [.., (_, before), (_, word)]
            if is_any_of(before, &["DO"]) && is_any_of(word, &["UPDATE"]) =>
        {
            false
        }
        // `DESC` means DESCRIBE only as the first word. Elsewhere it is a sort order.
        [(_, word)] if is_any_of(word, &["DESC"]) => true,
        [.., (Piece::Word, word)] => is_any_of(word, BEFORE_TABLE),
        [list @ .., (_, ",")] => is_in_from_list(list),
        _ => false,
    }
}

fn is_before_namespace(code: &[(Piece, &str)]) -> bool {
    match without_if_exists(code) {
        [.., (_, "\\"), (_, command)] => ["dt", "dv"].contains(command),
        [.., (_, tables), (_, word)] if is_any_of(tables, &["TABLES"]) => is_any_of(word, &["IN"]),
        [.., (Piece::Word, word)] => is_any_of(word, &["USE", "NAMESPACE"]),
        _ => false,
    }
}

/// Strips a trailing `IF EXISTS`, so that `DROP TABLE IF EXISTS` completes like `DROP TABLE`.
fn without_if_exists<'a, 'b>(code: &'a [(Piece, &'b str)]) -> &'a [(Piece, &'b str)] {
    match code {
        [rest @ .., (_, first), (_, exists)]
            if is_any_of(first, &["IF"]) && is_any_of(exists, &["EXISTS"]) =>
        {
            rest
        }
        _ => code,
    }
}

/// Returns whether the last clause is FROM and its parentheses are balanced.
fn is_in_from_list(code: &[(Piece, &str)]) -> bool {
    let begins_clause = |index: usize| {
        let (piece, word) = code[index];
        // In `t.from`, `from` is a column. In `SELECT t. FROM x`, the column name has not been typed yet.
        let follows =
            |before: &str| before == "." && before.as_bytes().as_ptr_range().end == word.as_ptr();
        let is_name = index > 0 && follows(code[index - 1].1);
        piece == Piece::Word && !is_name && !word.eq_ignore_ascii_case("AS") && is_keyword(word)
    };
    let Some(begin) = (0..code.len()).rev().find(|index| begins_clause(*index)) else {
        return false;
    };
    let count = |wanted: &str| {
        let list = code[begin..].iter();
        list.filter(|(_, text)| *text == wanted).count()
    };
    code[begin].1.eq_ignore_ascii_case("FROM") && count("(") == count(")")
}

/// Returns the tables that a statement references, keyed by both alias and name.
fn tables_of(statement: &str) -> BTreeMap<String, (Option<String>, String)> {
    let code: Vec<(Piece, &str)> = code_pieces(statement).collect();
    let mut tables = BTreeMap::new();
    for index in 0..code.len() {
        if !is_before_table(&code[..=index]) {
            continue;
        }
        let name = |at: usize| match code.get(at) {
            Some((Piece::Word | Piece::QuotedName, name)) if !is_keyword(name) => {
                Some(unquoted(name))
            }
            _ => None,
        };
        let Some(first) = name(index + 1) else {
            continue;
        };
        let dotted = matches!(code.get(index + 2), Some((_, ".")));
        let (table, mut next) = match name(index + 3) {
            Some(second) if dotted => ((Some(first), second), index + 4),
            // Only the namespace has been typed so far.
            None if dotted => continue,
            _ => ((None, first), index + 2),
        };
        if code
            .get(next)
            .is_some_and(|(_, word)| word.eq_ignore_ascii_case("AS"))
        {
            next += 1;
        }
        if let Some(alias) = name(next) {
            tables.insert(alias, table.clone());
        }
        tables.insert(table.1.clone(), table);
    }
    tables
}

/// Normalizes an identifier as the server does: removes its quotes, or else folds it to lower case.
fn unquoted(name: &str) -> String {
    match name.strip_prefix('"') {
        Some(inner) => inner.trim_end_matches('"').replace("\"\"", "\""),
        None => name.to_lowercase(),
    }
}

/// Returns the columns of the table called `of`, or else the tables of the namespace with that name.
fn members(
    of: &str,
    tables: &BTreeMap<String, (Option<String>, String)>,
    schema: &Schema,
) -> Vec<String> {
    if let Some(table) = tables.get(of) {
        return columns(table, schema)
            .map(|column| quote::if_needed(column))
            .collect();
    }
    let found = schema
        .namespaces
        .get(of)
        .into_iter()
        .flat_map(BTreeMap::keys);
    found.map(|table| quote::if_needed(table)).collect()
}

fn columns<'a>(
    (namespace, table): &'a (Option<String>, String),
    schema: &'a Schema,
) -> impl Iterator<Item = &'a String> {
    let fits = move |name: &String| namespace.as_ref().is_none_or(|wanted| wanted == name);
    let found = schema.namespaces.iter().filter(move |(name, _)| fits(name));
    found
        .filter_map(move |(_, tables)| tables.get(table))
        .flatten()
}

fn columns_of(tables: &BTreeMap<String, (Option<String>, String)>, schema: &Schema) -> Vec<String> {
    let mut all: Vec<String> = tables
        .values()
        .flat_map(|table| columns(table, schema))
        .map(|column| quote::if_needed(column))
        .collect();
    all.sort();
    all.dedup();
    all
}

/// Returns qualified table names, unqualified table names and namespaces.
fn table_names(schema: &Schema) -> Vec<String> {
    let whole = schema.namespaces.iter().flat_map(|(namespace, tables)| {
        tables
            .keys()
            .map(move |table| qualified_name(namespace, table))
    });
    let bare = schema
        .namespaces
        .values()
        .flat_map(BTreeMap::keys)
        .map(|table| quote::if_needed(table));
    let namespaces = schema
        .namespaces
        .keys()
        .map(|name| format!("{}.", quote::if_needed(name)));
    let mut all: Vec<String> = whole.chain(bare).chain(namespaces).collect();
    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schema() -> Schema {
        let table = |name: &str, columns: &[&str]| {
            (
                name.to_owned(),
                columns.iter().map(|column| (*column).to_owned()).collect(),
            )
        };
        let chat = BTreeMap::from([
            table("messages", &["id", "body", "Created"]),
            table("typing", &["who"]),
        ]);
        Schema {
            namespaces: BTreeMap::from([
                ("chat".to_owned(), chat),
                ("default".to_owned(), BTreeMap::new()),
            ]),
        }
    }

    /// Asserts that the completions at the cursor `|` include all of `expected` and none of `not`.
    fn check(line: &str, expected: &[&str], not: &[&str]) {
        let position = line.find('|').unwrap();
        let line = line.replacen('|', "", 1);
        let found = candidates(&line, position, &schema());
        let items: Vec<&str> = found.items.iter().map(|(item, _)| item.as_str()).collect();
        for item in expected {
            assert!(items.contains(item), "{line:?}: {item} is not in {items:?}");
        }
        for item in not {
            assert!(!items.contains(item), "{line:?}: {item} is in {items:?}");
        }
    }

    #[test]
    fn tables_are_suggested_where_a_table_is_expected() {
        check(
            "SELECT * FROM |",
            &["chat.messages", "messages", "chat."],
            &["SELECT", "id"],
        );
        check(
            "SELECT * FROM chat.|",
            &["messages", "typing"],
            &["chat.messages"],
        );
        check("INSERT INTO ch|", &["chat.messages"], &["messages"]);
        check("SELECT * FROM a, |", &["chat.messages"], &["SELECT"]);
        check(
            "SELECT * FROM chat.messages AS m, generate_series(1, 2) n, |",
            &["chat.typing"],
            &["SELECT"],
        );
        check("SELECT * FROM f(a, |", &["count("], &["chat.messages"]);
        check(
            "SELECT a FROM t ORDER BY b, |",
            &["count("],
            &["chat.messages"],
        );
    }

    #[test]
    fn table_commands_and_statements_suggest_tables() {
        for line in [
            "\\d ch|",
            "\\di ch|",
            "DROP TABLE IF EXISTS ch|",
            "DESC ch|",
        ] {
            check(line, &["chat.messages"], &["SELECT"]);
        }
        for line in [
            "\\dt |",
            "USE |",
            "SHOW TABLES IN |",
            "DROP NAMESPACE IF EXISTS |",
        ] {
            check(line, &["chat", "default"], &["chat.messages", "SELECT"]);
        }
        check("SELECT id FROM t ORDER BY id DESC lim|", &["limit"], &[]);
        check(
            "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE s|",
            &["set"],
            &[],
        );
    }

    #[test]
    fn columns_come_from_the_tables_of_the_statement() {
        check(
            "SELECT | FROM chat.messages",
            &["id", "body", "\"Created\"", "count("],
            &["who"],
        );
        check(
            "SELECT m.| FROM chat.messages m JOIN chat.typing t",
            &["id", "body"],
            &["who"],
        );
        check(
            "SELECT * FROM chat.messages AS m, x WHERE m.b|",
            &["body"],
            &["id"],
        );
        check(
            "SELECT t.| FROM chat.messages m, chat.typing t",
            &["who"],
            &["body"],
        );
        check(
            "SELECT who FROM chat.typing; SELECT b| FROM messages",
            &["body"],
            &["who"],
        );
    }

    #[test]
    fn keywords_follow_the_typed_case() {
        check("SEL|", &["SELECT"], &[]);
        check("sel|", &["select"], &["SELECT"]);
        check("\\sub|", &["subscribe"], &["set"]);
    }
}
