//! Gives an array or object parameter the type that its use implies. Without a column, it would be read as its JSON text,
//! so `$1::bytea` would store the characters of `[1,2]`.

use std::collections::BTreeMap;

use kalam_functions::bytea;
use kalam_link_core::statements::parameter_number;
use serde_json::Value as Json;

use super::ExpandedSql;
use crate::error::Error;

const BYTES_TYPES: &str = "bytea bytes binary blob";

/// The functions whose first argument can be BYTES.
const BYTES_FUNCTIONS: &str =
    "md5 sha224 sha256 sha384 sha512 digest encode convert_from length octet_length bit_length";

/// The functions that embed their arguments in a document.
const JSON_FUNCTIONS: &str = "to_json to_jsonb array_to_json \
    json_build_array jsonb_build_array json_build_object jsonb_build_object \
    json_agg jsonb_agg json_object_agg jsonb_object_agg";

/// The keywords that an expression can follow. A bracket after any other word belongs to a call or a list.
const KEYWORDS: &str =
    "select distinct case when then else where having on and or not between by returning";

/// Returns whether `sql` may name one of the [`JSON_FUNCTIONS`] or [`BYTES_TYPES`]. It spares an ordinary write of an object
/// the lexer.
pub(super) fn may_type_object(sql: &str) -> bool {
    let sql = sql.to_ascii_lowercase();
    (BYTES_TYPES.split(' '))
        .chain(["to_json", "_build_", "_agg"])
        .any(|part| sql.contains(part))
}

/// Returns the request with each such use rewritten, or `None` if it has none. `code` has the pieces of `sql`, which begin
/// at `starts`.
pub(super) fn rewrite(
    sql: &str,
    params: &[Json],
    starts: &[usize],
    code: &[&str],
) -> Result<Option<ExpandedSql>, Error> {
    let (mut rewritten, mut copied, mut added) = (String::new(), 0, Vec::new());
    // The number of the added parameter with the hexadecimal digits, keyed by the number of the original.
    let mut hex_numbers: BTreeMap<usize, Option<usize>> = BTreeMap::new();
    // The word before each open bracket.
    let mut calls: Vec<&str> = Vec::new();
    for at in 1..code.len() {
        match code[at] {
            "(" => calls.push(code[at - 1]),
            "[" => calls.push(""),
            ")" | "]" => _ = calls.pop(),
            _ => {}
        }
        let Some(number @ 1..) = parameter_number(code[at]) else {
            continue;
        };
        let value = &params[number - 1];
        if !value.is_array() && !value.is_object() {
            continue;
        }
        let depth = redundant_brackets(code, at);
        let (before, after) = (code[at - depth - 1], &code[at + depth + 1..]);
        let is_argument = is_among(before, "( , distinct")
            && after
                .first()
                .is_some_and(|next| is_among(next, ") , order"));
        let call = calls.iter().rev().nth(depth);
        let is_passed_to =
            |names: &str| is_argument && call.is_some_and(|call| is_among(call, names));
        let is_cast = is_cast_to_bytes(before, after);
        let replacement = if is_cast || (before == "(" && is_passed_to(BYTES_FUNCTIONS)) {
            let hex_number = hex_numbers.entry(number).or_insert_with(|| {
                added.push(hex_digits(value)?);
                Some(params.len() + added.len())
            });
            if is_cast && hex_number.is_none() {
                return Err(Error::argument(format!(
                    "parameter ${number}: only a string or an array of integers from 0 to 255 can be cast to BYTES"
                )));
            }
            hex_number.map(|hex_number| format!("decode(${hex_number}, 'hex')"))
        } else {
            is_passed_to(JSON_FUNCTIONS).then(|| format!("${number}::json"))
        };
        if let Some(replacement) = replacement {
            rewritten.push_str(&sql[copied..starts[at]]);
            rewritten.push(' ');
            rewritten.push_str(&replacement);
            copied = starts[at] + code[at].len();
        }
    }
    Ok((copied > 0).then(|| ExpandedSql {
        sql: rewritten + &sql[copied..],
        params: params.iter().cloned().chain(added).collect(),
        elements: BTreeMap::new(),
    }))
}

/// Returns how many pairs of brackets enclose only the piece at `at`, apart from the brackets of a call or a list.
fn redundant_brackets(code: &[&str], at: usize) -> usize {
    let is_name = |piece: &str| {
        piece.ends_with(|last: char| last.is_alphanumeric() || matches!(last, '_' | '"'))
            && !is_among(piece, KEYWORDS)
    };
    (code[..at].windows(2).rev())
        .zip(&code[at + 1..])
        .take_while(|(before, after)| before[1] == "(" && **after == ")" && !is_name(before[0]))
        .count()
}

/// Returns whether the pieces around a parameter cast it to BYTES, and not to an array of BYTES.
fn is_cast_to_bytes(before: &str, after: &[&str]) -> bool {
    match after {
        [":", ":", _, next, ..] if is_among(next, "[ array") => false,
        [":", ":", name, ..] => is_among(name, BYTES_TYPES),
        [word, name, ")", ..] => {
            before == "(" && is_among(word, "as") && is_among(name, BYTES_TYPES)
        }
        _ => false,
    }
}

/// Returns an array of bytes as a string of hexadecimal digits, or `None` for any other value.
fn hex_digits(value: &Json) -> Option<Json> {
    let bytes = (value.as_array()?.iter())
        .map(|item| u8::try_from(item.as_u64()?).ok())
        .collect::<Option<Vec<u8>>>()?;
    Some(Json::from(bytea::format(&bytes).split_off("\\x".len())))
}

fn is_among(word: &str, names: &str) -> bool {
    names.split(' ').any(|name| word.eq_ignore_ascii_case(name))
}
