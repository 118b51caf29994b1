//! Estimates the memory that a request will take, without allocating any.
//!
//! The sizes of tokens were measured as the peak resident memory of statements with long IN and VALUES lists.

use kalam_link_core::statements::{Piece, parameter_number, pieces};
use kalam_sql::{CODE_BYTES_MAX, PARAMETERS_MAX};
use serde_json::Value as Json;

/// The longest SQL text that is not counted, and the longest whose tokens are estimated from its length.
const UNCOUNTED_SQL_BYTES_MAX: usize = 512;
const UNSCANNED_SQL_BYTES_MAX: usize = 4 << 10;
const TYPICAL_TOKEN_LENGTH: usize = 4;

/// The largest parameters that are not counted.
const UNCOUNTED_PARAMS_BYTES_MAX: usize = 4 << 10;

/// The memory per token of a syntax tree. The trees of all statements of a request exist together.
const TREE_BYTES: usize = 256;
/// The additional memory per token of the statement that is being parsed or planned.
const PLAN_BYTES: usize = 640;
/// The tokenizer keeps each whitespace character and comment until it has read the whole statement.
const SPACE_BYTES: usize = 192;
/// The number of copies that a statement makes of its strings and parameters.
const VALUE_COPIES: usize = 3;

/// The first node of the B-tree that holds a JSON object.
const OBJECT_BYTES: usize = 640;
/// The smallest allocation of a JSON array.
const ARRAY_BYTES: usize = 4 * size_of::<Json>();

/// Returns the memory of the values in a message, apart from the bytes of its strings.
pub(super) fn decoded_bytes(message: &[u8]) -> usize {
    let (mut rest, mut is_in_string, mut bytes) = (message.iter(), false, 0);
    while let Some(byte) = rest.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = rest.next(),
            _ if is_in_string => {}
            b',' | b':' => bytes += size_of::<Json>(),
            b'[' => bytes += ARRAY_BYTES,
            b'{' => bytes += OBJECT_BYTES,
            _ => {}
        }
    }
    bytes
}

/// Returns the memory for parsing and planning a request, or `None` if the request is too small to count.
pub(super) fn syntax_bytes(sql: &str, params: &[Json]) -> Option<usize> {
    let params_bytes = values_bytes(params);
    let tokens_bytes =
        if sql.len() > UNSCANNED_SQL_BYTES_MAX || params_bytes > UNCOUNTED_PARAMS_BYTES_MAX {
            scan_tokens(sql, params)
        } else if sql.len() > UNCOUNTED_SQL_BYTES_MAX {
            sql.len() / TYPICAL_TOKEN_LENGTH * (TREE_BYTES + PLAN_BYTES)
        } else {
            return None;
        };
    Some(tokens_bytes + VALUE_COPIES * (sql.len() + params_bytes))
}

/// Returns the memory of a compiled live query, or `None` if the query is too small to count.
pub(super) fn live_query_bytes(sql: &str, params: &[Json]) -> Option<usize> {
    const BYTES_PER_SQL_BYTE: usize = 16;
    const UNCOUNTED_BYTES_MAX: usize = 128 << 10;
    let bytes = BYTES_PER_SQL_BYTE * sql.len() + VALUE_COPIES * values_bytes(params);
    (bytes > UNCOUNTED_BYTES_MAX).then_some(bytes)
}

/// Returns the memory of all syntax trees, and of the work on the largest statement.
fn scan_tokens(sql: &str, params: &[Json]) -> usize {
    let (mut trees, mut work_max, mut tokens, mut spaces) = (0, 0, 0, 0);
    let mut before = [""; 2];
    for (kind, piece) in pieces(sql).chain([(Piece::Semicolon, ";")]) {
        match kind {
            Piece::Space | Piece::Comment => {
                spaces += 1;
                continue;
            }
            Piece::Semicolon => {
                // A longer statement is rejected before it is parsed.
                let parsed = CODE_BYTES_MAX.min(tokens);
                trees += parsed * TREE_BYTES;
                work_max = usize::max(work_max, parsed * PLAN_BYTES + spaces * SPACE_BYTES);
                (tokens, spaces) = (0, 0);
            }
            // The lexer returns each character of a number separately.
            _ if is_in_number(piece) && is_in_number(before[1]) => {}
            _ => tokens += expanded_tokens(before[0], piece, params).unwrap_or(1),
        }
        before = [before[1], piece];
    }
    trees + work_max
}

const fn is_in_number(piece: &str) -> bool {
    matches!(piece.as_bytes(), [b'0'..=b'9' | b'.'])
}

/// Returns the number of tokens that replace the array parameter of `ANY($1)`.
fn expanded_tokens(keyword: &str, piece: &str, params: &[Json]) -> Option<usize> {
    let array = params
        .get(parameter_number(piece)?.checked_sub(1)?)?
        .as_array()?;
    let is_expanded = ["ANY", "SOME", "ALL"]
        .iter()
        .any(|word| keyword.eq_ignore_ascii_case(word));
    is_expanded.then(|| 2 * array.len().min(PARAMETERS_MAX))
}

fn values_bytes(values: &[Json]) -> usize {
    values.iter().map(value_bytes).sum()
}

fn value_bytes(value: &Json) -> usize {
    let content = match value {
        Json::String(text) => text.len(),
        Json::Array(items) => values_bytes(items),
        Json::Object(members) => {
            let members = members
                .iter()
                .map(|(key, value)| key.len() + value_bytes(value));
            OBJECT_BYTES + members.sum::<usize>()
        }
        Json::Null | Json::Bool(_) | Json::Number(_) => 0,
    };
    size_of::<Json>() + content
}
