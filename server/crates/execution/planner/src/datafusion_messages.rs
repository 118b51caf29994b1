//! Rewrites the text of DataFusion's and Arrow's errors in terms of SQL.
//!
//! These libraries report most errors as strings that contain Arrow's type names, Rust's debug output or advice for
//! their own developers. Known messages get our own wording. In the others, type names are translated and debug output
//! is removed.

use std::iter::once;
use std::sync::LazyLock;

use kalam_link_core::diagnostics::{ErrorFields, ErrorKind};
use kalam_link_core::{DataType, ErrorCode};
use kalam_model::name_suggestions::nearest;
use kalam_query_runtime::Error;
use regex::{Captures, Regex};

/// Patterns of Arrow's types with their SQL names. The first match applies.
const TYPES: [(&str, &str); 20] = [
    (r"FixedSizeList\(\d+ x Float32\)", "EMBEDDING"),
    (
        r"(?:Fixed[Ss]ize|Large)?List\((?:[^()]|\([^()]*\))*\)",
        "LIST",
    ),
    (r"Struct\((?:[^()]|\([^()]*\))*\)", "ROW"),
    (r"Utf8View|LargeUtf8|Utf8", "TEXT"),
    (r"BinaryView|LargeBinary", "BYTES"),
    (r"U?Int8|Int16", "SMALLINT"),
    (r"UInt16|Int32", "INT"),
    (r"UInt32|U?Int64", "BIGINT"),
    (r"Float(?:16|32)", "REAL"),
    (r"Float64", "DOUBLE"),
    (r"Decimal(?:32|64|128|256)", "DECIMAL"),
    (r"Date(?:32|64)", "DATE"),
    (r"Time(?:32|64)\([^()]*\)", "TIME"),
    (r"Timestamp\([^(),]*(?:, None)?\)", "TIMESTAMP"),
    (r"Timestamp\((?:[^()]|\([^()]*\))*\)", "DATETIME"),
    (r"(?:Interval|Duration)\([^()]*\)", "INTERVAL"),
    (r"IntervalMonthDayNano", "INTERVAL"),
    (r"Boolean", "BOOLEAN"),
    (r"Binary", "BYTES"),
    (r"Null", "NULL"),
];

/// Patterns of messages with their replacements and kinds. The first match applies.
const REWORDINGS: [(&str, &str, Option<ErrorKind>); 25] = [
    (
        r"(?i)(?:scalar subquery returned more than one row|more than one row returned by a subquery)",
        "more than one row returned by a subquery used as an expression",
        Some(ErrorKind::CardinalityViolation),
    ),
    // The functions that return rows are rewritten to calls of helper functions.
    (
        r"function json_keys_to_json(\(.*)",
        "function json_object_keys$1",
        Some(ErrorKind::UndefinedFunction),
    ),
    (
        r"function regexp_split_to_json(\(.*)",
        "function regexp_split_to_table$1",
        Some(ErrorKind::UndefinedFunction),
    ),
    (
        r"json_array_to(_text)?_list (takes .*)",
        "json_array_elements$1 $2",
        None,
    ),
    (
        r"(?i)^unnest should be rewritten",
        "call a function that returns rows in the select list of a subquery, and use that column here",
        None,
    ),
    (
        r"Error parsing timestamp from '(\d{10,})'",
        "'$1' is not a valid TIMESTAMP: convert milliseconds since 1970 with to_timestamp_millis(n)",
        Some(ErrorKind::InvalidTextRepresentation),
    ),
    (
        r"(?s)^Invalid HexStringLiteral (.*)",
        "invalid hexadecimal string $1",
        None,
    ),
    (
        r"(?s)^Cannot cast string ('.*') to value of (.+) type$",
        "$1 is not a valid $2",
        Some(ErrorKind::InvalidTextRepresentation),
    ),
    (
        r"^Cannot cast to FixedSizeList\((\d+)\): .* has length (\d+)",
        "a list of $2 numbers is not a valid EMBEDDING($1)",
        Some(ErrorKind::InvalidTextRepresentation),
    ),
    (
        r"^Cannot infer common argument type for (?:\w+ )*?operation (.+)",
        "operator does not exist: $1",
        Some(ErrorKind::UndefinedFunction),
    ),
    (
        r"^Cannot coerce arithmetic expression (.+) to valid types",
        "operator does not exist: $1",
        Some(ErrorKind::UndefinedFunction),
    ),
    (
        r"^Cannot get result type for \w+ operation ([^:]+):",
        "operator does not exist: $1",
        Some(ErrorKind::UndefinedFunction),
    ),
    (
        r"^Cannot create filter with non-boolean predicate .* returning (.+)",
        "a condition must be BOOLEAN, not $1",
        Some(ErrorKind::DatatypeMismatch),
    ),
    (
        r#"column "(.+?)" must appear in the GROUP BY clause"#,
        "column `$1` must appear in GROUP BY or be used in an aggregate function",
        Some(ErrorKind::GroupingError),
    ),
    (
        r"SELECT DISTINCT ON expressions must match initial ORDER BY",
        "SELECT DISTINCT ON expressions must match initial ORDER BY expressions",
        Some(ErrorKind::InvalidColumnReference),
    ),
    (
        r"For SELECT DISTINCT, ORDER BY expressions .* must appear",
        "for SELECT DISTINCT, ORDER BY expressions must appear in select list",
        Some(ErrorKind::InvalidColumnReference),
    ),
    (
        r"Order by column out of bounds, specified: (\d+)",
        "ORDER BY position $1 is not in the select list",
        Some(ErrorKind::InvalidColumnReference),
    ),
    (
        r"Order by index starts at 1",
        "ORDER BY position 0 is not in the select list",
        Some(ErrorKind::InvalidColumnReference),
    ),
    (
        r"Cannot find column with position (\S+) in SELECT clause",
        "position $1 is not in the select list",
        Some(ErrorKind::InvalidColumnReference),
    ),
    (
        r"In an aggregate with DISTINCT, ORDER BY expressions must appear",
        "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list",
        Some(ErrorKind::InvalidColumnReference),
    ),
    (
        r"^Inconsistent metadata across values list",
        "the rows of VALUES have different types in one column",
        None,
    ),
    (
        r"(?s)regex parse error:.*\nerror: ([^\n]+)",
        "invalid regular expression: $1",
        None,
    ),
    (
        r"CompiledTooBig|Compiled regex exceeds size limit",
        "invalid regular expression: it is too large",
        None,
    ),
    (
        r"(?s)^Regular expression did not compile: (.*)",
        "invalid regular expression: '$1'",
        None,
    ),
    (
        r"(?s)No function matches the given name and argument types '(\w+)\((.*?)\)'\.",
        "function $1($2) does not exist: check the number and types of its arguments",
        Some(ErrorKind::UndefinedFunction),
    ),
];

/// Patterns of normalized messages about a failed cast, with their kinds.
const FAILED_CASTS: [(&str, ErrorKind); 4] = [
    ("^cannot cast value '", ErrorKind::InvalidTextRepresentation),
    (
        "^can't cast value |^[-0-9.]+ is too (?:large|small) to store|^cannot cast string .*: value does not fit$",
        ErrorKind::NumericValueOutOfRange,
    ),
    (
        "^invalid input syntax for type interval",
        ErrorKind::InvalidDatetimeFormat,
    ),
    (
        r"^cannot cast to INTERVAL\. Overflowing",
        ErrorKind::DatetimeFieldOverflow,
    ),
];

/// Patterns for features that DataFusion does not implement, each with our name for the feature and a hint.
const UNSUPPORTED: [(&str, &str, Option<&str>); 8] = [
    (
        r"^Unsupported (LIMIT|OFFSET) expression",
        "this expression in $1",
        Some("compute the number first, and pass it as a parameter"),
    ),
    (
        r"logical expression OuterReferenceColumn",
        "this use of an outer column in a LATERAL or correlated subquery",
        Some(
            "for the first rows of each group, filter on row_number() OVER (PARTITION BY … ORDER BY …)",
        ),
    ),
    (
        r"logical expression (?:Window|Aggregate)Function",
        "a window or aggregate function in this clause",
        Some("compute it in a subquery, and use its column here"),
    ),
    (
        r"logical expression ",
        "this expression in this clause",
        None,
    ),
    (
        r"(?i)binary operator '\w+'|unary operator \w+",
        "this operator",
        None,
    ),
    (
        r"(?i)^Unsupported SQL type (vector\S*)",
        "the type $1",
        Some("write VECTOR(n), or leave the cast out"),
    ),
    (r"^Unsupported SQL type (.+)", "the type $1", None),
    (r"^Unsupported CAST from (.+)", "a cast from $1", None),
];

fn compiled(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the patterns in this file are valid")
}

/// Finds the first of `patterns` that matches. Returns its index, and the `replacement` for that index with the
/// captures filled in.
fn first_match(
    patterns: &[Regex],
    message: &str,
    replacement: impl Fn(usize) -> &'static str,
) -> Option<(usize, String)> {
    patterns.iter().enumerate().find_map(|(index, pattern)| {
        let mut text = String::new();
        pattern
            .captures(message)?
            .expand(replacement(index), &mut text);
        Some((index, text))
    })
}

/// Returns our wording for a known message.
pub(super) fn reworded(message: &str) -> Option<(String, Option<ErrorKind>)> {
    static PATTERNS: LazyLock<[Regex; REWORDINGS.len()]> =
        LazyLock::new(|| REWORDINGS.map(|(pattern, ..)| compiled(pattern)));
    let (index, text) = first_match(&*PATTERNS, message, |index| REWORDINGS[index].1)?;
    Some((with_sql_types(&text), REWORDINGS[index].2))
}

/// Returns the normalized message and its kind.
fn classify(code: ErrorCode, original: &str) -> (String, Option<ErrorKind>) {
    let message = normalize_message(original);
    let kind = failed_cast_kind(&message).or_else(|| {
        reworded(original).map_or_else(|| ErrorKind::from_message(code, &message), |(_, kind)| kind)
    });
    (message, kind)
}

/// Returns the kind that the same cast fails with when it is evaluated without the planner.
fn failed_cast_kind(message: &str) -> Option<ErrorKind> {
    static PATTERNS: LazyLock<[Regex; FAILED_CASTS.len()]> =
        LazyLock::new(|| FAILED_CASTS.map(|(pattern, _)| compiled(pattern)));
    static INPUT: LazyLock<Regex> = LazyLock::new(|| {
        compiled(r"(?s)^(?:error parsing timestamp from )?'(.*)'(?:: | is not a valid (\w+))")
    });
    let Some(input) = INPUT.captures(message) else {
        let index = PATTERNS.iter().position(|one| one.is_match(message))?;
        return Some(FAILED_CASTS[index].1);
    };
    let data_type = match input.get(2).map(|name| name.as_str()) {
        Some("SMALLINT" | "INT" | "BIGINT") => DataType::BigInt,
        Some("DATE" | "TIME" | "TIMESTAMP" | "DATETIME") | None => DataType::Timestamp,
        Some(_) => return None,
    };
    let (shown, mut fields) = (input[1].to_owned(), ErrorFields::default());
    kalam_sql::Error::InvalidValue { shown, data_type }.fill(&mut fields);
    fields.kind
}

/// Returns the error for a message about a failed evaluation.
pub(super) fn failed_evaluation(message: &str) -> Error {
    let (message, kind) = classify(ErrorCode::SqlExecutionError, message);
    Error::Execution { message, kind }
}

/// Normalizes any message to our style: lower case, without a full stop and without internals.
pub(super) fn normalize_message(message: &str) -> String {
    static PREFIXES: LazyLock<Regex> = LazyLock::new(|| {
        compiled(
            r"^(?:(?:Error during planning|(?:Execution|Internal|Arrow|Schema|External) error): )+",
        )
    });
    // Matches a struct in debug output, a Rust path, or DataFusion's request to report a bug. Quoted values are
    // skipped.
    static INTERNALS: LazyLock<Regex> = LazyLock::new(|| {
        compiled(r"\B'[^']*'|(\b[A-Z]\w*(?:\(\w+)* \{ \w+: |\b\w+::\w+::|DataFusion)")
    });
    let (message, _) =
        reworded(message).unwrap_or_else(|| (with_sql_types(&PREFIXES.replace(message, "")), None));
    let internals = INTERNALS
        .captures_iter(&message)
        .find_map(|found| found.get(1));
    let message = match internals {
        Some(internals) => format!("{}…", &message[..internals.start()]),
        None => message,
    };
    lower_first(message.trim().trim_end_matches('.'))
}

/// Returns the error for a message from DataFusion's planner.
pub(super) fn invalid_query(message: &str) -> Error {
    static UNKNOWN_FUNCTION: LazyLock<Regex> =
        LazyLock::new(|| compiled(r"(?s)^Invalid function '(.*)'\.\nDid you mean '(.*)'\?"));
    match UNKNOWN_FUNCTION.captures(message) {
        // DataFusion suggests the closest name, however different it is.
        Some(names) => Error::FunctionNotFound {
            name: names[1].to_owned(),
            suggestion: nearest(&names[1], once(names[2].to_owned())),
        },
        None => {
            let (message, kind) = classify(ErrorCode::InvalidSql, message);
            Error::Plan { message, kind }
        }
    }
}

/// Returns the error for a feature that DataFusion does not implement.
pub(super) fn unsupported(message: &str) -> Error {
    static PATTERNS: LazyLock<[Regex; UNSUPPORTED.len()]> =
        LazyLock::new(|| UNSUPPORTED.map(|(pattern, ..)| compiled(pattern)));
    static NOT_SUPPORTED: LazyLock<Regex> = LazyLock::new(|| {
        compiled(
            r"^[Uu]nsupported:? | (?:is |are )?not (?:yet )?(?:supported|implemented)(?: yet)?$",
        )
    });
    if let Some((index, what)) = first_match(&*PATTERNS, message, |index| UNSUPPORTED[index].1) {
        return Error::Unsupported {
            what: with_sql_types(&what),
            hint: UNSUPPORTED[index].2.map(str::to_owned),
        };
    }
    let message = normalize_message(message);
    match NOT_SUPPORTED.replace(&message, "") {
        what if what != message => Error::unsupported(what),
        // The message is a complete sentence, such as "the delimiter must be a string literal".
        _ => Error::Unsupported {
            what: "this query".to_owned(),
            hint: Some(message.clone()),
        },
    }
}

/// Translates Arrow's type names, and writes a literal such as `Int64(1)` as `1`. Values in single quotes stay
/// unchanged.
fn with_sql_types(message: &str) -> String {
    static LITERALS: LazyLock<Regex> =
        LazyLock::new(|| compiled(r#"\B'[^']*'|\b(?:U?Int\d+|Float\d+|Utf8|Boolean)\(([^()]*)\)"#));
    static NAMES: LazyLock<Regex> = LazyLock::new(|| {
        let types = TYPES.map(|(pattern, _)| format!("({pattern})")).join("|");
        compiled(&format!(r"\B'[^']*'|\b(?:{types})(\w*)"))
    });
    let message = LITERALS.replace_all(message, |found: &Captures<'_>| {
        found
            .get(1)
            .map_or(&found[0], |value| value.as_str())
            .to_owned()
    });
    let message = NAMES.replace_all(&message, |found: &Captures<'_>| {
        let is_whole_word = found
            .get(TYPES.len() + 1)
            .is_some_and(|rest| rest.is_empty());
        let index = (0..TYPES.len()).find(|index| is_whole_word && found.get(index + 1).is_some());
        index.map_or(&found[0], |index| TYPES[index].1).to_owned()
    });
    message.into_owned()
}

fn lower_first(message: &str) -> String {
    let mut characters = message.chars();
    match (characters.next(), characters.clone().next()) {
        (Some(first), Some(second)) if first.is_uppercase() && !second.is_uppercase() => {
            first.to_lowercase().chain(characters).collect()
        }
        _ => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_translated_but_values_are_not() {
        assert_eq!(
            normalize_message("Cannot cast string 'Int32 a::b::c' to value of Int32 type"),
            "'Int32 a::b::c' is not a valid INT"
        );
        assert_eq!(
            normalize_message("Can't add Timestamp(µs) to List(Int64) in Nullable + Int64(1)."),
            "can't add TIMESTAMP to LIST in Nullable + 1"
        );
    }

    #[test]
    fn debug_output_of_an_unknown_message_is_left_out() {
        assert_eq!(
            normalize_message(r#"Execution error: No rule for Column { name: "a" }"#),
            "no rule for …"
        );
    }
}
