//! Separates a simple query from the literals in its conditions. Many ORMs send values as literals, so without this step
//! every execution would be parsed and compiled again.

use kalam_link_core::cell::parse_uuid;
use kalam_link_core::statements::{Piece, parameter_number, pieces};
use kalam_sql::code_pieces;

use crate::protocol::Type;
use crate::protocol::command::is_any;
use crate::protocol::parameters::Parameter;

/// The longest text that gets a template. It is scanned before any memory is reserved for it.
const SQL_BYTES_MAX: usize = 8 << 10;

/// The tokens that end an operand. Any other token may continue the expression, as in `a = 1 + b`.
const AFTER_OPERAND: [&str; 10] = [
    ")",
    ",",
    ";",
    "AND",
    "OR",
    "GROUP",
    "ORDER",
    "LIMIT",
    "FOR",
    "RETURNING",
];

/// The keywords after which no literal is replaced. In these clauses, an expression can name a result column or must match
/// another expression.
const STOP_KEYWORDS: [&str; 5] = ["SELECT", "GROUP", "HAVING", "ORDER", "RETURNING"];

/// A constant that a template has replaced with a parameter.
#[derive(Debug)]
pub(crate) enum Literal {
    Integer(i64),
    String(String),
}

impl Literal {
    /// Reads the literal at the start of `sql`, whose first piece is `piece`. Also returns its length in bytes.
    fn read(sql: &str, piece: &str) -> Option<(Self, usize)> {
        if let Some(quoted) = piece.strip_prefix('\'') {
            let text = quoted.strip_suffix('\'')?;
            let is_closed = text.matches('\'').count().is_multiple_of(2);
            return is_closed.then(|| (Self::String(text.replace("''", "'")), piece.len()));
        }
        // The lexer returns each digit separately.
        let is_after_token = |c: char| !c.is_alphanumeric() && c != '_';
        let bytes = sql.find(is_after_token).unwrap_or(sql.len());
        Some((Self::Integer(sql[..bytes].parse().ok()?), bytes))
    }

    /// Returns the literal as a value of the parameter, unless that would need a conversion. A conversion could fail with
    /// another error than the literal's, or fail where the literal only matches no row.
    fn value_for(&self, parameter: &Parameter) -> Option<String> {
        let is_exact = match (self, parameter.expected()?) {
            (Self::Integer(number), &Type::INT2) => i16::try_from(*number).is_ok(),
            (Self::Integer(number), &Type::INT4) => i32::try_from(*number).is_ok(),
            (Self::Integer(_), &Type::INT8) | (Self::String(_), &Type::TEXT) => true,
            (Self::String(text), &Type::UUID) => parse_uuid(text).is_some(),
            _ => false,
        };
        is_exact.then(|| match self {
            Self::Integer(number) => number.to_string(),
            Self::String(text) => text.clone(),
        })
    }
}

/// A statement in which parameters replace the literals of `name = literal` and `IN (literal, …)`.
#[derive(Debug)]
pub(crate) struct Template {
    pub sql: String,
    pub literals: Vec<Literal>,
}

impl Template {
    /// Returns the template of a single SELECT, UPDATE or DELETE, if it has such literals in its WHERE clause. The literals of
    /// SET stay, because the error for an invalid value would name a parameter.
    pub(crate) fn of(sql: &str) -> Option<Self> {
        let (_, verb) = pieces(sql).find(|(kind, _)| *kind == Piece::Word)?;
        if sql.len() > SQL_BYTES_MAX || !is_any(verb, &["SELECT", "UPDATE", "DELETE"]) {
            return None;
        }
        let (starts, code) = code_pieces(sql);
        let has_parameters = code.iter().any(|piece| parameter_number(piece).is_some());
        if has_parameters || code[..code.len() - 1].contains(&";") {
            return None;
        }
        // `FILTER (WHERE …)` belongs to the select list, and so can a subquery.
        let first = code.windows(2).position(|pair| {
            is_any(pair[1], &["SELECT"]) || (pair[0] != "(" && is_any(pair[1], &["WHERE"]))
        })? + 1;
        let (mut text, mut literals) = (String::with_capacity(sql.len()), Vec::new());
        let (mut copied, mut is_in_list) = (0, false);
        for at in (first + 1..code.len()).take_while(|at| !is_any(code[at - 1], &STOP_KEYWORDS)) {
            let (before, previous, piece) = (code[at - 2], code[at - 1], code[at]);
            if matches!(piece, "(" | ")" | "[") {
                is_in_list = piece == "(" && is_any(previous, &["IN"]);
            }
            let is_name = |c: char| c.is_alphabetic() || matches!(c, '_' | '"');
            let is_operand = (previous == "=" && before.starts_with(is_name))
                || (is_in_list && matches!(previous, "(" | ","));
            if is_operand && let Some((literal, bytes)) = Literal::read(&sql[starts[at]..], piece) {
                let end = starts[at] + bytes;
                let next = code.get(starts.partition_point(|start| *start < end));
                let touches_word = sql[end..].starts_with(char::is_alphabetic);
                if !touches_word && next.is_none_or(|next| is_any(next, &AFTER_OPERAND)) {
                    literals.push(literal);
                    text.extend([&sql[copied..starts[at]], "$"]);
                    text.push_str(itoa::Buffer::new().format(literals.len()));
                    copied = end;
                }
            }
        }
        text.push_str(&sql[copied..]);
        (!literals.is_empty()).then_some(Self {
            sql: text,
            literals,
        })
    }
}

/// Returns the literals as values in the text format, if each has exactly the type of its parameter.
pub(crate) fn values(
    literals: &[Literal],
    parameters: &[Parameter],
) -> Option<Vec<Option<String>>> {
    let pairs = literals.iter().zip(parameters);
    pairs
        .map(|(literal, parameter)| literal.value_for(parameter).map(Some))
        .collect()
}
