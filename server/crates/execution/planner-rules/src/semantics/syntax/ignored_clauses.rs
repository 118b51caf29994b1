//! Rejects clauses of function calls that DataFusion would parse and then silently ignore, such as FILTER on a scalar
//! function.
//!
//! It also rewrites `LIKE … ESCAPE` to use a backslash, the only escape character that DataFusion supports.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    DuplicateTreatment, Expr, Function, FunctionArgumentClause, FunctionArguments, Query, Value,
    ValueWithSpan, VisitorMut,
};
use kalam_sql::{fold, walk};

use crate::error::Error;

/// The default escape character of LIKE patterns.
const ESCAPE: char = '\\';

/// The kind of a function, which determines the clauses that a call may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FunctionKind {
    /// A function that computes a value from a single row.
    Scalar,
    /// A window function. Some of these can also be called as aggregates, without OVER.
    Window,
    /// An aggregate function. DataFusion itself rejects the clauses that these do not support.
    Aggregate,
}

/// Rejects the clauses that DataFusion would ignore, and rewrites ESCAPE.
pub fn check_clauses(
    query: &mut Query,
    kind_of: impl Fn(&str) -> FunctionKind,
) -> Result<(), Error> {
    match walk::visit_mut(query, &mut ClauseChecker(kind_of)) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(error) => Err(error),
    }
}

/// The visitor that checks each expression. It holds the function that classifies function names.
struct ClauseChecker<F>(F);

impl<F: Fn(&str) -> FunctionKind> VisitorMut for ClauseChecker<F> {
    type Break = Error;

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        let checked = match expr {
            Expr::Function(function) => self.check(function),
            Expr::Like {
                pattern,
                escape_char,
                ..
            }
            | Expr::ILike {
                pattern,
                escape_char,
                ..
            } => unescape(pattern, escape_char),
            _ => Ok(()),
        };
        match checked {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => ControlFlow::Break(error),
        }
    }
}

impl<F: Fn(&str) -> FunctionKind> ClauseChecker<F> {
    fn check(&self, function: &Function) -> Result<(), Error> {
        let Some(name) = function.name.0.last().and_then(|part| part.as_ident()) else {
            return Ok(());
        };
        let kind = (self.0)(&fold(name));
        let ignored = match kind {
            FunctionKind::Window if function.over.is_some() => ignored_by_windows(function),
            FunctionKind::Window | FunctionKind::Aggregate => None,
            FunctionKind::Scalar => ignored_by_windows(function)
                .or_else(|| function.over.is_some().then_some("OVER"))
                .or_else(|| (!function.within_group.is_empty()).then_some("WITHIN GROUP"))
                .or_else(|| ignored_by_scalars(function)),
        };
        match ignored {
            None => Ok(()),
            Some(clause) => Err(Error::unsupported(format!("{clause} of `{name}`"))),
        }
    }
}

fn ignored_by_windows(function: &Function) -> Option<&'static str> {
    if function.filter.is_some() {
        return Some("FILTER");
    }
    match &function.args {
        FunctionArguments::List(list)
            if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) =>
        {
            Some("DISTINCT")
        }
        _ => None,
    }
}

fn ignored_by_scalars(function: &Function) -> Option<&'static str> {
    const NULLS: &str = "IGNORE or RESPECT NULLS";
    if function.null_treatment.is_some() {
        return Some(NULLS);
    }
    let FunctionArguments::List(list) = &function.args else {
        return None;
    };
    list.clauses.iter().find_map(|clause| match clause {
        FunctionArgumentClause::OrderBy(_) => Some("ORDER BY"),
        FunctionArgumentClause::IgnoreOrRespectNulls(_) => Some(NULLS),
        _ => None,
    })
}

/// Rewrites a pattern with a custom escape character into an equivalent pattern with the default one.
fn unescape(pattern: &mut Expr, escape_char: &mut Option<Box<Expr>>) -> Result<(), Error> {
    let Some(Expr::Value(ValueWithSpan {
        value: Value::SingleQuotedString(written),
        ..
    })) = escape_char.as_deref()
    else {
        return Ok(());
    };
    let mut characters = written.chars();
    let (Some(escape), None) = (characters.next(), characters.next()) else {
        return Err(kalam_sql::Error::Invalid {
            message: "ESCAPE must be a single character".to_owned(),
            hint: None,
        }
        .into());
    };
    if escape == ESCAPE {
        return Ok(());
    }
    let Expr::Value(ValueWithSpan {
        value: Value::SingleQuotedString(text),
        ..
    }) = pattern
    else {
        return Err(Error::unsupported(format!(
            "ESCAPE after the pattern `{pattern}`, which is not a string literal,"
        )));
    };
    *text = with_default_escape(text, escape);
    *escape_char = None;
    Ok(())
}

fn with_default_escape(pattern: &str, escape: char) -> String {
    let mut rewritten = String::with_capacity(pattern.len() + 8);
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        let literal = if character == escape {
            // An escape character at the end of the pattern matches itself.
            characters.next().unwrap_or(escape)
        } else if matches!(character, '%' | '_') {
            rewritten.push(character);
            continue;
        } else {
            character
        };
        if matches!(literal, '%' | '_' | ESCAPE) {
            rewritten.push(ESCAPE);
        }
        rewritten.push(literal);
    }
    rewritten
}

#[cfg(test)]
mod tests {
    use super::with_default_escape;

    #[test]
    fn patterns_keep_their_meaning_without_an_escape_character() {
        for (pattern, rewritten) in [
            ("50!%", r"50\%"),
            ("!!_%", "!_%"),
            (r"a\%", r"a\\%"),
            ("a!b!", "ab!"),
            ("%!_", r"%\_"),
        ] {
            assert_eq!(with_default_escape(pattern, '!'), rewritten, "{pattern}");
        }
    }
}
