//! Rewrites the SQL that has another meaning on a PostgreSQL connection than over HTTP.
//!
//! The text is changed, and not the syntax tree, because caches, replay lists and other nodes identify a statement by its text.

use std::borrow::Cow;

use kalam_link_core::statements::parameter_number;
use kalam_link_core::{Decimal, quote};
use kalam_sql::code_pieces;
use kalam_sql::parse::call::is_definition;

use crate::protocol::command::is_any;
use crate::protocol::{Oid, Type};

/// Clients take the first number for the version of PostgreSQL.
pub(crate) const VERSION: &str =
    concat!("PostgreSQL 15.0 (KalamDB ", env!("CARGO_PKG_VERSION"), ")");
pub(crate) const DATABASE: &str = "kalamdb";

/// The functions whose result is the same on every connection.
pub(crate) const SERVER_CONSTANTS: [(&str, &str); 2] =
    [("version", VERSION), ("current_database", DATABASE)];

/// The pieces of a statement other than whitespace and comments, with a position among them.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    code: &'a [&'a str],
    at: usize,
    /// The word before the innermost open parenthesis. It is empty for a name in a user's namespace.
    call: &'a str,
    /// Whether the position is between DECLARE and BEGIN.
    is_in_declarations: bool,
}

impl Cursor<'_> {
    fn is(self, offset: isize, words: &[&str]) -> bool {
        let piece = self
            .at
            .checked_add_signed(offset)
            .and_then(|at| self.code.get(at));
        piece.is_some_and(|piece| is_any(piece, words))
    }
}

/// Applies PostgreSQL's meaning of `IDENTITY`, `now()`, `to_timestamp()`, `version()` and `pg_catalog.function()`.
pub(crate) fn postgres_syntax(sql: &str) -> String {
    replace(sql, &|cursor| {
        // With an option, a BIGINT identity counts from 1. JavaScript ORMs would round snowflake ids.
        if cursor.is(0, &["IDENTITY"])
            && cursor.is(-1, &["AS"])
            && (cursor.is(-3, &["GENERATED"]) && cursor.is(-2, &["ALWAYS"])
                || cursor.is(-3, &["BY"]) && cursor.is(-2, &["DEFAULT"]))
            && !cursor.is(1, &["("])
        {
            return Some((1, "IDENTITY (START WITH 1)".to_owned()));
        }
        if cursor.is(0, &["pg_catalog"])
            && cursor.is(1, &["."])
            && (cursor.is(3, &["("]) || cursor.is(-1, &[":"]))
        {
            return Some((2, String::new()));
        }
        now(cursor)
            .or_else(|| to_timestamp(cursor))
            .or_else(|| server_constant(cursor))
    })
}

/// Adds SHARED to a CREATE TABLE that states no table type.
pub(crate) fn shared_by_default(sql: &str) -> String {
    replace(sql, &|cursor| {
        if cursor.at != 1 || !cursor.is(-1, &["CREATE"]) || !cursor.is(0, &["TABLE"]) {
            return None;
        }
        let options = cursor
            .code
            .windows(2)
            .skip_while(|pair| !is_any(pair[0], &["WITH"]) || pair[1] != "(");
        let has_type = options
            .take_while(|pair| pair[0] != ")")
            .any(|pair| is_any(pair[0], &["TYPE"]));
        (!has_type).then(|| (1, "SHARED TABLE".to_owned()))
    })
}

/// Gives each NUMERIC without a precision this number of decimal places.
pub(crate) fn with_numeric_scale(sql: &str, scale: &str) -> String {
    replace(sql, &|cursor| {
        let is_plain =
            cursor.is(0, &["NUMERIC", "DECIMAL"]) && !cursor.is(1, &["("]) && is_type(cursor);
        is_plain.then(|| (1, format!("NUMERIC({}, {scale})", Decimal::PRECISION_MAX)))
    })
}

/// Replaces the arguments that are parameters of the type `void` with spaces. PostgreSQL ignores them too, because JDBC sends
/// `{? = call f(?)}` as `f($1, $2)`.
pub(crate) fn without_void_arguments<'a>(sql: &'a str, declared: &[Oid]) -> Cow<'a, str> {
    let (void, mut text) = (Type::VOID.oid(), Cow::Borrowed(sql));
    if !declared.contains(&void) {
        return text;
    }
    let (starts, code) = code_pieces(sql);
    let is_void = |piece: &str| {
        parameter_number(piece).and_then(|number| declared.get(number.checked_sub(1)?))
            == Some(&void)
    };
    // The position of the last piece that stays, and of the next piece to look at.
    let (mut kept, mut at) = (0, 1);
    while at + 1 < code.len() {
        let removed = match (code[kept], code[at], code[at + 1]) {
            ("(", piece, ")") if is_void(piece) => 1,
            ("(", piece, ",") if is_void(piece) => 2,
            (_, ",", piece) if is_void(piece) && matches!(code.get(at + 2), Some(&("," | ")"))) => {
                2
            }
            _ => {
                (kept, at) = (at, at + 1);
                continue;
            }
        };
        for (start, piece) in starts[at..].iter().zip(&code[at..at + removed]) {
            let spaces = " ".repeat(piece.len());
            text.to_mut()
                .replace_range(*start..start + piece.len(), &spaces);
        }
        at += removed;
    }
    text
}

/// Makes the current time a TIMESTAMPTZ, because clients read a TIMESTAMP as their local time.
fn now(cursor: Cursor<'_>) -> Option<(usize, String)> {
    let pieces = match cursor.code[cursor.at..] {
        [name, "(", ")", ..] if is_any(name, &["now", "current_timestamp"]) => 3,
        [name, ..]
            if is_any(name, &["current_timestamp"])
                && !cursor.is(-1, &["AS", "."])
                && !cursor.is(1, &["("]) =>
        {
            1
        }
        _ => return None,
    };
    let call = cursor.code[cursor.at..][..pieces].concat();
    (!keeps_text(cursor.code)).then(|| (pieces, format!("CAST({call} AS TIMESTAMPTZ)")))
}

/// Works like [`now`] for the parenthesis that closes a call of `to_timestamp`.
fn to_timestamp(cursor: Cursor<'_>) -> Option<(usize, String)> {
    let is_cast = || cursor.is(1, &[":"]) && cursor.is(3, &["TIMESTAMPTZ"]);
    let ends_call = cursor.is(0, &[")"]) && is_any(cursor.call, &["to_timestamp"]);
    (ends_call && !is_cast() && !keeps_text(cursor.code)).then(|| (1, ")::TIMESTAMPTZ".to_owned()))
}

/// Returns whether a statement can define defaults or policies, whose text migration tools compare.
fn keeps_text(code: &[&str]) -> bool {
    is_any(code[0], &["CREATE", "ALTER"]) && !creates(code, &["VIEW"])
}

/// Replaces `version()` or `current_database()` in a query with its value. The subquery keeps the name of the column.
fn server_constant(cursor: Cursor<'_>) -> Option<(usize, String)> {
    let [name, "(", ")", ..] = cursor.code[cursor.at..] else {
        return None;
    };
    let (name, value) = SERVER_CONSTANTS
        .iter()
        .find(|(own, _)| is_any(name, &[own]))?;
    let is_other = cursor.is(-1, &["FROM", "JOIN"])
        || (cursor.is(-1, &["."]) && !cursor.is(-2, &["pg_catalog"]));
    (is_any(cursor.code[0], &["SELECT", "WITH"]) && !is_other)
        .then(|| (3, format!("(SELECT {} AS {name})", quote::literal(value))))
}

/// Returns whether the word is a type, and not a name.
fn is_type(cursor: Cursor<'_>) -> bool {
    let follows_column = is_any(cursor.code[0], &["CREATE", "ALTER"])
        && cursor.is(-2, &["(", ",", "ADD", "COLUMN", "EXISTS", "MODIFY"])
        && !cursor.is(
            -1,
            &[
                "COLUMN",
                "CONSTRAINT",
                "SELECT",
                "DISTINCT",
                "NOT",
                "CASE",
                "(",
                "-",
            ],
        );
    const MODES: &[&str] = &["IN", "OUT", "INOUT", "VARIADIC"];
    let is_in_signature = (cursor.is(-1, &["RETURNS", "SETOF", "(", ","])
        || cursor.is(-1, MODES)
        || cursor.is(-2, MODES))
        && defines_routine(cursor.code);
    let follows_variable = cursor.is_in_declarations
        && (cursor.is(-2, &["DECLARE", ";"]) || cursor.is(-1, &["CONSTANT"]));
    let next = cursor.code.get(cursor.at + 1);
    let starts_literal = next.is_some_and(|next| next.starts_with('\''));
    follows_column
        || is_in_signature
        || follows_variable
        || starts_literal
        || cursor.is(-1, &[":", "TYPE"])
        || (cursor.is(-1, &["AS"]) && is_any(cursor.call, &["CAST", "TRY_CAST"]))
}

fn defines_routine(code: &[&str]) -> bool {
    creates(code, &["FUNCTION", "PROCEDURE"])
}

fn creates(code: &[&str], objects: &[&str]) -> bool {
    let mut words = code.iter().filter(|word| !is_any(word, &["OR", "REPLACE"]));
    matches!((words.next(), words.next()), (Some(first), Some(second)) if is_any(first, &["CREATE"]) && is_any(second, objects))
}

/// A function that returns the number of pieces to replace at a position, and their replacement.
type Rule<'r> = &'r dyn Fn(Cursor<'_>) -> Option<(usize, String)>;

/// Applies `rule` to the DDL in the body of a DO block, so that it creates the same objects as outside the block.
fn replace_in_definitions(body: &str, rule: Rule<'_>) -> String {
    let (starts, code) = code_pieces(body);
    let (mut text, mut copied, mut first) = (String::new(), 0, None);
    for (at, start) in starts.into_iter().enumerate() {
        first = first.or(is_definition(&code[at..]).then_some(start));
        if let Some(first) = first.take_if(|_| code[at] == ";") {
            text.extend([&body[copied..first], &replace(&body[first..start], rule)]);
            copied = start;
        }
    }
    text + &body[copied..]
}

/// Calls `rule` at each position.
fn replace(sql: &str, rule: Rule<'_>) -> String {
    let (starts, code) = code_pieces(sql);
    if code.first().is_some_and(|first| is_any(first, &["DO"]))
        && let Some(at) = code.iter().position(|piece| piece.starts_with('$'))
        && let Some(tag_end) = code[at][1..].find('$')
    {
        let (before, body) = sql.split_at(starts[at] + tag_end + 2);
        return before.to_owned() + &replace_in_definitions(body, rule);
    }
    let (mut text, mut copied) = (String::with_capacity(sql.len()), 0);
    let (mut parentheses, mut is_in_declarations) = (Vec::new(), false);
    for (at, start) in starts.iter().enumerate() {
        let cursor = Cursor {
            code: &code,
            at,
            call: parentheses.last().copied().unwrap_or(""),
            is_in_declarations,
        };
        match code[at] {
            "(" if at == 0 || (cursor.is(-2, &["."]) && !cursor.is(-3, &["pg_catalog"])) => {
                parentheses.push("")
            }
            "(" => parentheses.push(code[at - 1]),
            ")" => drop(parentheses.pop()),
            word if is_any(word, &["DECLARE", "BEGIN"]) => {
                is_in_declarations = is_any(word, &["DECLARE"])
            }
            _ => {}
        }
        if *start >= copied
            && let Some((pieces, replacement)) = rule(cursor)
        {
            text.extend([&sql[copied..*start], &replacement]);
            copied = starts[at + pieces - 1] + code[at + pieces - 1].len();
        }
    }
    text + &sql[copied..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ddl_in_a_do_block_is_rewritten() {
        let block = |ddl: &str| {
            format!(
                "DO $x$ BEGIN IF true THEN {ddl}; END IF; RAISE NOTICE 'CREATE TABLE;'; END $x$"
            )
        };
        let rewritten = shared_by_default(&block("CREATE TABLE t (a INT)"));
        assert_eq!(rewritten, block("CREATE SHARED TABLE t (a INT)"));
    }
}
