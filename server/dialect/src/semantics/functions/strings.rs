//! String functions with PostgreSQL's semantics.

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{Result, exec_err, plan_err};

use super::date_time::as_timestamps;
use super::scalar_function::{Kernel, as_strings, collect_strings, sql_error};

/// `upper`, which maps one character at a time. DataFusion's version turns `ß` into `SS`.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Upper;

impl Kernel for Upper {
    fn name(&self) -> &'static str {
        "upper_letters"
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Utf8)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let strings = as_strings(&columns[0])?;
        Ok(Arc::new(
            strings
                .iter()
                .map(|text| text.map(kalam_sql::upper))
                .collect::<StringArray>(),
        ))
    }
}

/// The function that formats a TIMESTAMP for concatenation with a string.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct TimestampInText;

impl Kernel for TimestampInText {
    fn name(&self) -> &'static str {
        "timestamp_in_text"
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Utf8)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let times = as_timestamps(&columns[0])?;
        let strings = times
            .iter()
            .map(|time| Some(kalam_sql::timestamp_in_text(time?).map_err(sql_error)));
        collect_strings(strings, self.name())
    }
}

/// `similar_to_escape(pattern, escape)`, which translates a SIMILAR TO pattern into a regular expression. DataFusion
/// would use the pattern as a regular expression without translating it.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct SimilarToEscape;

impl Kernel for SimilarToEscape {
    fn name(&self) -> &'static str {
        "similar_to_escape"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        if types.len() != 2 || !types.iter().all(|own| own.is_string() || own.is_null()) {
            return plan_err!("the pattern and the escape character of SIMILAR TO must be strings");
        }
        Ok(ArrowType::Utf8)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let (patterns, escapes) = (as_strings(&columns[0])?, as_strings(&columns[1])?);
        let rows = patterns.iter().zip(&escapes);
        collect_strings(
            rows.map(|(pattern, escape)| Some(regular_expression(pattern?, escape?))),
            self.name(),
        )
    }
}

fn regular_expression(pattern: &str, escape: &str) -> Result<String> {
    let mut escapes = escape.chars();
    let (escape, None) = (escapes.next(), escapes.next()) else {
        return exec_err!("ESCAPE must be a single character");
    };
    let mut regex = String::from("^(?:");
    // The depth is 2 inside `[[:alpha:]]`.
    let mut open_brackets = 0;
    let mut characters = pattern.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            _ if Some(character) == escape => match characters.next() {
                // A character class such as `\d`.
                Some(letter) if letter.is_ascii_alphabetic() => regex.extend(['\\', letter]),
                Some(itself) => regex.push_str(&regex::escape(itself.encode_utf8(&mut [0; 4]))),
                None => {
                    return exec_err!("the pattern of SIMILAR TO ends with its escape character");
                }
            },
            '[' if open_brackets == 0 || characters.peek() == Some(&':') => {
                open_brackets += 1;
                regex.push('[');
                regex.extend(characters.next_if_eq(&'^'));
                regex.extend(characters.next_if_eq(&']'));
            }
            ']' if open_brackets > 0 => {
                open_brackets -= 1;
                regex.push(']');
            }
            '%' if open_brackets == 0 => regex.push_str(".*"),
            '_' if open_brackets == 0 => regex.push('.'),
            '(' if open_brackets == 0 => regex.push_str("(?:"),
            '\\' | '.' | '^' | '$' | '[' | '&' | '~' => regex.extend(['\\', character]),
            other => regex.push(other),
        }
    }
    Ok(regex + ")$")
}
