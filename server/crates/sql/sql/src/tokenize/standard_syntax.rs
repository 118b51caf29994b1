//! Rewrites the tokens of PostgreSQL syntax that sqlparser accepts only in part, or only in its own dialects.
//!
//! - `FETCH FIRST n ROWS ONLY` becomes `LIMIT n`.
//! - `[NOT] MATERIALIZED` is removed from a CTE. It chooses a plan, and changes the result only if the CTE calls a
//!   volatile function, which is rejected.
//! - `OVERRIDING SYSTEM VALUE` becomes a `PARTITION` clause, which sqlparser accepts in the same place and prints again.
//! - `TRIM(BOTH FROM x)` becomes `TRIM(BOTH x)`.
//! - `COLLATE` is removed if it names the order of code points, which all strings have.
//! - `top` is a name, unless a number follows it. sqlparser would read `SELECT top` as SQL Server's clause.
//! - `TABLESPACE pg_default` is removed.
//! - `OPERATOR(schema.=)`, which a dump writes for the comparisons of an extension's type, becomes `=`.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Span, Token, TokenWithSpan, Whitespace};

use crate::error::Error;
use crate::functions::VOLATILE_FUNCTIONS;

/// The mark of a token that is removed at the end.
pub(super) const REMOVED: Token = Token::Whitespace(Whitespace::Space);

/// The only string in the `PARTITION` clause that stands for these words.
pub(crate) const OVERRIDING: &str = "OVERRIDING SYSTEM VALUE";

/// Rewrites a list of tokens that has no whitespace.
pub(super) fn rewrite(tokens: &mut Vec<TokenWithSpan>) -> Result<(), Error> {
    let is_trigger = |index| {
        matches!(
            keyword(tokens, index),
            Keyword::FETCH
                | Keyword::MATERIALIZED
                | Keyword::SYSTEM
                | Keyword::TRIM
                | Keyword::COLLATE
                | Keyword::TABLESPACE
                | Keyword::OPERATOR
                | Keyword::TOP
        )
    };
    if !(0..tokens.len()).any(is_trigger) {
        return Ok(());
    }
    // Each open parenthesis, with whether it is part of a materialized CTE.
    let mut open: Vec<(usize, bool)> = Vec::new();
    let mut last_closed = 0;
    for index in 0..tokens.len() {
        if tokens[index].token == Token::LParen {
            let is_inside = open.last().is_some_and(|(_, is_inside)| *is_inside);
            if is_inside {
                check_not_volatile(&tokens[index - 1].token)?;
            }
            open.push((index, remove_materialized(tokens, index) || is_inside));
        } else if tokens[index].token == Token::RParen {
            last_closed = open.pop().map_or(index, |(start, _)| start);
        } else if matches!(keyword(tokens, index), Keyword::ROW | Keyword::ROWS)
            && keyword(tokens, index + 1) == Keyword::ONLY
        {
            fetch_to_limit(tokens, index, last_closed);
        } else {
            remove_noise_words(tokens, index);
        }
    }
    for token in std::mem::take(tokens) {
        if token.token != REMOVED {
            tokens.push(token);
            overriding_to_partition(tokens);
        }
    }
    Ok(())
}

/// Rewrites `OVERRIDING SYSTEM VALUE` if the tokens end with it.
fn overriding_to_partition(tokens: &mut Vec<TokenWithSpan>) {
    let end = tokens.len();
    if [2, 1].map(|distance| keyword_before(tokens, end, distance))
        == [Keyword::SYSTEM, Keyword::VALUE]
        && end > 2
        && is_name(tokens, end - 3, &["overriding"])
    {
        tokens[end - 3].token = Token::make_keyword("PARTITION");
        tokens[end - 2].token = Token::LParen;
        tokens[end - 1].token = Token::SingleQuotedString(OVERRIDING.to_owned());
        let span = tokens[end - 1].span;
        tokens.push(TokenWithSpan::new(Token::RParen, span));
    }
}

/// Returns whether the tokens contain `INTO [namespace.]table AS`.
pub(super) fn has_insert_alias(tokens: &[TokenWithSpan]) -> bool {
    (0..tokens.len()).any(|index| {
        keyword(tokens, index) == Keyword::INTO
            && (keyword(tokens, index + 2) == Keyword::AS
                || (token(tokens, index + 2) == Some(&Token::Period)
                    && keyword(tokens, index + 4) == Keyword::AS))
    })
}

/// Returns the name in lower case if it belongs to a volatile function.
pub(crate) fn volatile_function(name: &str) -> Option<&'static str> {
    let mut known = VOLATILE_FUNCTIONS.into_iter();
    known.find(|known| name.eq_ignore_ascii_case(known))
}

fn token(tokens: &[TokenWithSpan], index: usize) -> Option<&Token> {
    tokens.get(index).map(|token| &token.token)
}

pub(super) fn keyword(tokens: &[TokenWithSpan], index: usize) -> Keyword {
    match token(tokens, index) {
        Some(Token::Word(word)) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

fn keyword_before(tokens: &[TokenWithSpan], index: usize, distance: usize) -> Keyword {
    let index = index.checked_sub(distance);
    index.map_or(Keyword::NoKeyword, |index| keyword(tokens, index))
}

fn remove_noise_words(tokens: &mut [TokenWithSpan], at: usize) {
    use Keyword as K;
    match [0, 1, 2, 3].map(|offset| keyword(tokens, at + offset)) {
        [K::TRIM, _, K::BOTH | K::LEADING | K::TRAILING, K::FROM]
            if tokens[at + 1].token == Token::LParen =>
        {
            tokens[at + 3].token = REMOVED
        }
        [K::OPERATOR, ..]
            if let [name, open, schema, period, operator, close, ..] = &mut tokens[at..]
                && [&open.token, &period.token, &close.token]
                    == [&Token::LParen, &Token::Period, &Token::RParen]
                && operator
                    .token
                    .to_string()
                    .starts_with(['<', '>', '=', '~', '!']) =>
        {
            for part in [name, open, schema, period, close] {
                part.token = REMOVED;
            }
        }
        [K::TOP, ..] if !matches!(token(tokens, at + 1), Some(Token::Number(..))) => {
            if let Token::Word(word) = &mut tokens[at].token {
                word.keyword = K::NoKeyword;
            }
        }
        [K::COLLATE, ..] => {
            let is_qualified = is_name(tokens, at + 1, &["pg_catalog"])
                && token(tokens, at + 2) == Some(&Token::Period);
            let name = at + if is_qualified { 3 } else { 1 };
            if keyword(tokens, name) != K::DEFAULT
                && is_name(tokens, name, &["default", "C", "POSIX", "ucs_basic"])
            {
                remove(&mut tokens[at..=name]);
            }
        }
        [K::TABLESPACE, ..]
            if keyword(tokens, 0) == K::CREATE && is_name(tokens, at + 1, &["pg_default"]) =>
        {
            remove(&mut tokens[at..at + 2]);
        }
        _ => {}
    }
}

fn is_name(tokens: &[TokenWithSpan], index: usize, names: &[&str]) -> bool {
    matches!(token(tokens, index), Some(Token::Word(word))
        if names.contains(&crate::fold(&word.to_ident(Span::empty())).as_str()))
}

pub(super) fn remove(tokens: &mut [TokenWithSpan]) {
    for word in tokens {
        word.token = REMOVED;
    }
}

/// Removes `[NOT] MATERIALIZED` before the parenthesis at `open`, and returns whether it starts a materialized CTE.
fn remove_materialized(tokens: &mut [TokenWithSpan], open: usize) -> bool {
    // In `FROM t AS materialized (a, b)`, the word is an alias.
    let starts_query = token(tokens, open + 1) == Some(&Token::LParen)
        || matches!(
            keyword(tokens, open + 1),
            Keyword::SELECT
                | Keyword::WITH
                | Keyword::VALUES
                | Keyword::INSERT
                | Keyword::UPDATE
                | Keyword::DELETE
        );
    let words = match [3, 2, 1].map(|distance| keyword_before(tokens, open, distance)) {
        [_, Keyword::AS, Keyword::MATERIALIZED] if starts_query => 1,
        [Keyword::AS, Keyword::NOT, Keyword::MATERIALIZED] => 2,
        _ => 0,
    };
    remove(&mut tokens[open - words..open]);
    words == 1
}

fn check_not_volatile(function: &Token) -> Result<(), Error> {
    let Token::Word(word) = function else {
        return Ok(());
    };
    match volatile_function(&word.value) {
        None => Ok(()),
        Some(name) => Err(Error::unsupported_with_hint(
            format!("`{name}` in a MATERIALIZED query"),
            "a CTE is evaluated once for each reference: remove MATERIALIZED, and refer to the CTE only once",
        )),
    }
}

/// Rewrites the FETCH clause that ends with the `ROWS ONLY` at `rows`. `last_closed` is the position at which the most
/// recently closed parenthesis opened.
fn fetch_to_limit(tokens: &mut [TokenWithSpan], rows: usize, last_closed: usize) {
    let Some(previous) = rows.checked_sub(1) else {
        return;
    };
    // The count is missing, in parentheses, or a single token.
    let count = match &tokens[previous].token {
        Token::Word(word) if word.keyword != Keyword::NULL => rows,
        Token::RParen => last_closed,
        _ => previous,
    };
    let [Keyword::FETCH, Keyword::FIRST | Keyword::NEXT] =
        [2, 1].map(|distance| keyword_before(tokens, count, distance))
    else {
        return;
    };
    tokens[count - 2].token = Token::make_keyword("LIMIT");
    tokens[count - 1].token = if count == rows {
        Token::Number("1".to_owned(), false)
    } else {
        REMOVED
    };
    tokens[rows].token = REMOVED;
    tokens[rows + 1].token = REMOVED;
}
