//! Rewrites the tokens of JSON operators. The tokenizer takes the question mark in `?`, `?|` and `?&` for a parameter.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Joins `?|` and `?&`. Returns whether `next` became part of `previous`.
pub(super) fn join_operator(next: &mut TokenWithSpan, previous: &mut TokenWithSpan) -> bool {
    let joined = match next.token {
        Token::Pipe => Token::QuestionPipe,
        Token::Ampersand => Token::QuestionAnd,
        _ => return false,
    };
    let joins = is_question_mark(&previous.token);
    if joins {
        previous.token = joined;
        previous.span.end = next.span.end;
    }
    joins
}

/// Turns each `?` that follows an operand into the operator. Any other `?` is rejected as a malformed parameter.
pub(super) fn mark_operators(tokens: &mut [TokenWithSpan]) {
    for index in 1..tokens.len().saturating_sub(1) {
        if is_question_mark(&tokens[index].token) && ends_operand(&tokens[index - 1].token) {
            tokens[index].token = Token::Question;
        }
    }
}

fn is_question_mark(token: &Token) -> bool {
    matches!(token, Token::Placeholder(name) if name == "?")
}

fn ends_operand(token: &Token) -> bool {
    use Keyword as K;
    match token {
        Token::Word(word) => !matches!(
            word.keyword,
            K::SELECT
                | K::WHERE
                | K::HAVING
                | K::ON
                | K::AND
                | K::OR
                | K::NOT
                | K::BETWEEN
                | K::LIKE
                | K::ILIKE
                | K::CASE
                | K::WHEN
                | K::THEN
                | K::ELSE
                | K::BY
                | K::FROM
                | K::LIMIT
                | K::OFFSET
        ),
        Token::RParen | Token::RBracket | Token::Number(..) | Token::SingleQuotedString(_) => true,
        Token::DollarQuotedString(_) | Token::EscapedStringLiteral(_) => true,
        Token::Placeholder(name) => name.starts_with('$'),
        _ => false,
    }
}
