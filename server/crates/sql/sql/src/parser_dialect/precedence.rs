//! The precedence of operators, where sqlparser's differs from PostgreSQL's.
//!
//! The numbers fit between sqlparser's own: 17 for IS, 19 for LIKE, 20 for IN and BETWEEN, 30 for `+` and 40 for `*`.

use sqlparser::tokenizer::Token;

const IS: u8 = 17;
const COMPARISON: u8 = 18;
/// Pattern matches, JSON tests and distances. PostgreSQL gives them the level [`OTHER`], at which `a ~ b || c` would append
/// to a boolean.
const TEST: u8 = 21;
/// The level that PostgreSQL calls "any other operator".
const OTHER: u8 = 22;
const PRODUCT: u8 = 40;
/// `^` binds more tightly than `*` and less tightly than unary minus: `-2 ^ 2` is 4.
const POWER: u8 = 41;

/// A set of rules for operator precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precedence {
    Current,
    /// The rules of SQL version 1. They are only used to print its conditions again, with parentheses.
    Original,
}

/// Returns the precedence of an infix or postfix operator, or `None` if sqlparser's applies.
pub(super) fn of_operator(token: &Token, rules: Precedence) -> Option<u8> {
    use Token as T;
    Some(match token {
        T::Caret => POWER,
        T::CustomBinaryOperator(_)
        | T::AtArrow
        | T::AtAt
        | T::ArrowAt
        | T::Overlap
        | T::Question
        | T::QuestionPipe
        | T::QuestionAnd => TEST,
        T::Arrow | T::LongArrow | T::HashArrow | T::HashLongArrow | T::HashMinus => match rules {
            Precedence::Original => PRODUCT,
            Precedence::Current => OTHER,
        },
        _ if rules == Precedence::Original => return None,
        T::CaretAt
        | T::StringConcat
        | T::Pipe
        | T::Ampersand
        | T::Sharp
        | T::ShiftLeft
        | T::ShiftRight => OTHER,
        T::Spaceship
        | T::Tilde
        | T::TildeAsterisk
        | T::ExclamationMarkTilde
        | T::ExclamationMarkTildeAsterisk
        | T::DoubleTilde
        | T::DoubleTildeAsterisk
        | T::ExclamationMarkDoubleTilde
        | T::ExclamationMarkDoubleTildeAsterisk => TEST,
        T::Eq | T::DoubleEq | T::Neq | T::Lt | T::LtEq | T::Gt | T::GtEq => COMPARISON,
        _ if super::null_test(token).is_some() => IS,
        _ => return None,
    })
}

/// Returns the precedence of the prefix operators `|/`, `||/` and `@`.
pub(super) const fn of_root(rules: Precedence) -> u8 {
    match rules {
        Precedence::Original => TEST,
        Precedence::Current => OTHER,
    }
}

/// Returns the precedence of a prefix `-` or `~`, or `None` if sqlparser's applies.
pub(super) const fn of_prefix(token: &Token, rules: Precedence) -> Option<u8> {
    match (token, rules) {
        (Token::Minus, _) => Some(POWER),
        (_, Precedence::Original) => None,
        (Token::Tilde, _) => Some(OTHER),
        _ => None,
    }
}
