//! Expands array parameters before parsing: `= ANY($1)` becomes `IN (…)` and `<> ALL($1)` becomes `NOT IN (…)`, with a
//! new parameter for each element.
//!
//! Key lookups, indexes, writes and live queries therefore see an ordinary list. [`typed_uses`] rewrites the parameters that
//! are used as BYTES or JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use kalam_functions::PARAMETERS_MAX;
use kalam_link_core::statements::{Piece, parameter_number, pieces};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use crate::error::Error;
use crate::parse::CODE_BYTES_MAX;

mod typed_uses;

/// The SQL text and parameters of a request after its array parameters have been expanded.
#[derive(Debug)]
pub struct ExpandedSql {
    pub sql: String,
    /// The original parameters, followed by the array elements.
    pub params: Vec<Json>,
    /// The parameter numbers of each array's elements, keyed by the array's parameter number.
    elements: BTreeMap<usize, Range<usize>>,
}

/// One occurrence of `= ANY($n)` or `<> ALL($n)` in the SQL text.
struct ArrayComparison<'a> {
    is_negated: bool,
    number: usize,
    /// The element type of a cast such as `$1::BIGINT[]`.
    element_type: Option<&'a str>,
    /// The number of lexical pieces that the comparison spans.
    pieces: usize,
}

/// Expands the array and object parameters of `sql`. Returns `None` if there is nothing to expand, or if the number of
/// parameters is wrong, which the caller reports.
pub fn expand_array_params(sql: &str, params: &[Json]) -> Result<Option<ExpandedSql>, Error> {
    let is_array = |param: &Json| param.is_array() || exponent_array_text(param).is_some();
    let may_expand = params.iter().any(is_array)
        || (params.iter().any(Json::is_object) && typed_uses::may_type_object(sql));
    if !may_expand {
        return Ok(None);
    }
    let (starts, code) = code_pieces(sql);
    if code.iter().copied().filter_map(parameter_number).max() != Some(params.len()) {
        return Ok(None);
    }
    match typed_uses::rewrite(sql, params, &starts, &code)? {
        Some(typed) => Ok(ExpandedSql::of_comparisons(&typed.sql, &typed.params)?.or(Some(typed))),
        None => expand_comparisons(sql, params, &starts, &code),
    }
}

fn expand_comparisons(
    sql: &str,
    params: &[Json],
    starts: &[usize],
    code: &[&str],
) -> Result<Option<ExpandedSql>, Error> {
    if !code.iter().any(|piece| is_any(piece) || is_all(piece))
        || code.iter().copied().filter_map(parameter_number).max() != Some(params.len())
    {
        return Ok(None);
    }
    let mut expanded = ExpandedSql {
        sql: String::new(),
        params: params.to_vec(),
        elements: BTreeMap::new(),
    };
    let (mut at, mut copied, mut used_whole) = (0, 0, BTreeSet::new());
    let mut parsed: BTreeMap<usize, Option<Vec<Json>>> = BTreeMap::new();
    while at < code.len() {
        // The `=` may be the second character of `<=`, `>=` or `!=`.
        let comparison = ArrayComparison::read(&code[at..])
            .filter(|_| at > 0 && !matches!(code[at - 1], "<" | ">" | "!"));
        if let Some(comparison) = comparison
            && let Some(array) = params[comparison.number - 1].as_array().or(parsed
                .entry(comparison.number)
                .or_insert_with(|| parse_exponent_array(&params[comparison.number - 1]))
                .as_ref())
        {
            expanded.sql.push_str(&sql[copied..starts[at]]);
            expanded.write(&comparison, array, sql.len() + CODE_BYTES_MAX)?;
            at += comparison.pieces;
            copied = starts[at - 1] + 1;
        } else {
            used_whole.extend(parameter_number(code[at]));
            at += 1;
        }
    }
    expanded.sql.push_str(&sql[copied..]);
    for number in expanded
        .elements
        .keys()
        .filter(|number| !used_whole.contains(number))
    {
        expanded.params[number - 1] = Json::Null;
    }
    Ok((copied > 0).then_some(expanded))
}

/// Returns the byte offsets and the text of all pieces other than whitespace and comments.
pub fn code_pieces(sql: &str) -> (Vec<usize>, Vec<&str>) {
    const USUAL_PIECES: usize = 64;
    let (mut starts, mut code) = (
        Vec::with_capacity(USUAL_PIECES),
        Vec::with_capacity(USUAL_PIECES),
    );
    let mut start = 0;
    for (kind, piece) in pieces(sql) {
        if !matches!(kind, Piece::Space | Piece::Comment) {
            starts.push(start);
            code.push(piece);
        }
        start += piece.len();
    }
    (starts, code)
}

/// Returns the text of an array that JavaScript sends as a string, because an element may be a rounded id.
fn exponent_array_text(param: &Json) -> Option<&str> {
    param
        .as_str()
        .filter(|text| text.starts_with('[') && text.contains("e+"))
}

/// Parses such an array. A number with an exponent becomes a string, which is a valid DOUBLE but not a valid BIGINT.
fn parse_exponent_array(param: &Json) -> Option<Vec<Json>> {
    let text =
        exponent_array_text(param).filter(|text| text.matches(',').count() < PARAMETERS_MAX)?;
    let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
    items
        .into_iter()
        .map(|item| match item.get() {
            nested if nested.starts_with(['[', '{']) => None,
            number if !number.starts_with('"') && number.contains("e+") => Some(Json::from(number)),
            other => serde_json::from_str(other).ok(),
        })
        .collect()
}

fn is_any(word: &str) -> bool {
    word.eq_ignore_ascii_case("ANY") || word.eq_ignore_ascii_case("SOME")
}

fn is_all(word: &str) -> bool {
    word.eq_ignore_ascii_case("ALL")
}

impl<'a> ArrayComparison<'a> {
    fn read(code: &[&'a str]) -> Option<Self> {
        let (is_negated, inside) = match code {
            ["=", word, "(", inside @ ..] if is_any(word) => (false, inside),
            ["<", ">", word, "(", inside @ ..] | ["!", "=", word, "(", inside @ ..]
                if is_all(word) =>
            {
                (true, inside)
            }
            _ => return None,
        };
        let (parameter, element_type, rest) = match inside {
            [parameter, ")", rest @ ..] => (parameter, None, rest),
            [parameter, ":", ":", name, "[", "]", ")", rest @ ..] => (parameter, Some(*name), rest),
            [cast, "(", parameter, _, name, "[", "]", ")", ")", rest @ ..]
                if cast.eq_ignore_ascii_case("CAST") =>
            {
                (parameter, Some(*name), rest)
            }
            _ => return None,
        };
        Some(Self {
            is_negated,
            number: parameter_number(parameter).filter(|number| *number > 0)?,
            element_type,
            pieces: code.len() - rest.len(),
        })
    }
}

impl ExpandedSql {
    /// Like [`expand_array_params`], but expands only `= ANY($n)` and `<> ALL($n)`.
    pub fn of_comparisons(sql: &str, params: &[Json]) -> Result<Option<Self>, Error> {
        let (starts, code) = code_pieces(sql);
        expand_comparisons(sql, params, &starts, &code)
    }

    fn write(
        &mut self,
        comparison: &ArrayComparison<'_>,
        array: &[Json],
        bytes_max: usize,
    ) -> Result<(), Error> {
        let numbers = self.elements.entry(comparison.number).or_insert_with(|| {
            let first = self.params.len() + 1;
            self.params.extend_from_slice(if array.is_empty() {
                &[Json::Null]
            } else {
                array
            });
            first..self.params.len() + 1
        });
        Error::check_count(
            self.params.len(),
            PARAMETERS_MAX,
            "parameters and array elements",
        )?;
        // SQL has no empty list, so an empty array becomes `IN (NULL) IS TRUE`. That is false for every operand, even
        // NULL.
        let (before, after) = match (array.is_empty(), comparison.is_negated) {
            (false, false) => (" IN (", ")"),
            (false, true) => (" NOT IN (", ")"),
            (true, false) => (" IN (", ") IS TRUE "),
            (true, true) => (" IN (", ") IS NOT TRUE "),
        };
        let cast = comparison
            .element_type
            .map(|name| format!("::{name}"))
            .unwrap_or_default();
        for number in numbers.clone() {
            let before = if number == numbers.start { before } else { "," };
            self.sql.push_str(&format!("{before}${number}{cast}"));
            if self.sql.len() > bytes_max {
                return Err(Error::TooLong {
                    max: CODE_BYTES_MAX,
                });
            }
        }
        self.sql.push_str(after);
        Ok(())
    }

    /// Maps a parameter number back to the one that the client used. An element maps to the number of its array.
    #[must_use]
    pub fn original_number(&self, number: usize) -> usize {
        self.elements
            .iter()
            .find(|(_, elements)| elements.contains(&number))
            .map_or(number, |(array, _)| *array)
    }
}
