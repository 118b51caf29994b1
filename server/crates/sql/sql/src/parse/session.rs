//! Parses the statements that exist only on a PostgreSQL connection, because they use the connection's state.

use std::time::Duration;

use sqlparser::tokenizer::{Span, Token};

use super::copy::{self, CopyStatement};
use super::transaction::{self, TransactionModes};
use crate::error::Error;
use crate::parser_dialect::KalamDialect;
use crate::token_reader::{TokenReader, fold};
use crate::tokenize::Tokens;

/// A statement that a PostgreSQL connection runs itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionStatement {
    /// SET, or RESET if there are no values.
    Set {
        name: String,
        values: Vec<String>,
        is_local: bool,
    },
    /// SET SESSION CHARACTERISTICS AS TRANSACTION.
    SetDefaultModes(TransactionModes),
    ResetAll,
    /// SHOW with one name, which may be that of a setting.
    Show(String),
    DiscardAll,
    /// DEALLOCATE for one prepared statement, or for all.
    Deallocate(Option<String>),
    CloseAll,
    /// A statement with which connection pools reset state that KalamDB does not have, such as `UNLISTEN *`.
    NothingToReset,
    SetConstraints,
    Copy(Box<CopyStatement>),
}

/// Parses one statement. Returns `None` if it is not a session statement.
pub fn parse(text: &str) -> Result<Option<SessionStatement>, Error> {
    use SessionStatement as S;
    let dialect = KalamDialect::default();
    let input = &mut TokenReader::new(&dialect, Tokens::read(&dialect, text)?.list);
    let statement = if input.is("SET TRANSACTION") || input.is("SET NAMESPACE") {
        return Ok(None);
    } else if input.eat("SHOW") {
        return Ok(setting_name(input)
            .ok()
            .filter(|_| input.is_at_end())
            .map(S::Show));
    } else if input.eat("SET SESSION CHARACTERISTICS AS TRANSACTION") {
        S::SetDefaultModes(transaction::modes(input)?)
    } else if input.eat("SET SESSION AUTHORIZATION DEFAULT") {
        S::Set {
            name: "role".to_owned(),
            values: Vec::new(),
            is_local: false,
        }
    } else if input.eat("SET CONSTRAINTS") {
        if !input.eat("ALL") {
            input.comma_separated(|input| input.table("the name of a constraint"))?;
        }
        if !input.eat("DEFERRED") {
            input.expect("IMMEDIATE")?;
        }
        S::SetConstraints
    } else if input.eat("SET") {
        set(input)?
    } else if input.eat("RESET ALL") {
        S::ResetAll
    } else if input.eat("RESET") {
        S::Set {
            name: setting_name(input)?,
            values: Vec::new(),
            is_local: false,
        }
    } else if input.eat("DISCARD ALL") {
        S::DiscardAll
    } else if input.eat("DEALLOCATE") {
        input.eat("PREPARE");
        S::Deallocate((!input.eat("ALL")).then(|| value(input)).transpose()?)
    } else if input.eat("CLOSE ALL") {
        S::CloseAll
    } else if input.eat("COPY") {
        S::Copy(Box::new(copy::statement(input)?))
    } else if ["DISCARD SEQUENCES", "DISCARD TEMP", "DISCARD TEMPORARY"]
        .into_iter()
        .any(|words| input.eat(words))
        || (input.eat("UNLISTEN") && input.eat_token(&Token::Mul))
    {
        S::NothingToReset
    } else {
        return Ok(None);
    };
    input.expect_end()?;
    Ok(Some(statement))
}

/// The units of a duration, largest first, with their milliseconds.
pub const UNITS_MS: [(&str, u32); 6] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("min", 60_000),
    ("s", 1_000),
    ("ms", 1),
    ("", 1),
];

/// Parses the value of a timeout setting, such as `5s`.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let (_, unit_ms) = UNITS_MS
        .into_iter()
        .find(|(name, _)| *name == unit.trim())?;
    let ms = number.trim().parse::<f64>().ok()? * f64::from(unit_ms);
    (0.0..=f64::from(i32::MAX))
        .contains(&ms)
        .then(|| Duration::from_millis(ms.round() as u64))
}

fn set(input: &mut TokenReader<'_>) -> Result<SessionStatement, Error> {
    let is_local = !input.eat("SESSION") && input.eat("LOCAL");
    let is_sign_optional = ["ROLE", "TIME ZONE", "SCHEMA", "NAMES"]
        .into_iter()
        .any(|words| input.is(words));
    let name = setting_name(input)?;
    if !input.eat("TO") && !input.eat_token(&Token::Eq) && !is_sign_optional {
        return Err(input.expected("TO or `=`"));
    }
    let is_reset = input.eat("DEFAULT") || (name == "role" && input.eat("NONE"));
    let values = if is_reset {
        Vec::new()
    } else if name == "timezone" && input.eat("INTERVAL") {
        let offset = input.string("an offset")?;
        let _ = input.eat("HOUR") && input.eat("TO MINUTE");
        // A string has the sign of POSIX, which is positive west of UTC.
        vec![match offset.strip_prefix('-') {
            Some(west) => format!("<{offset}>+{west}"),
            None => format!("<{offset}>-{}", offset.trim_start_matches('+')),
        }]
    } else if name == "timezone" && input.eat_token(&Token::Minus) {
        vec![format!("-{}", value(input)?)]
    } else {
        input.comma_separated(value)?
    };
    Ok(SessionStatement::Set {
        name,
        values,
        is_local,
    })
}

fn setting_name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    const SYNONYMS: [(&str, &str); 4] = [
        ("TIME ZONE", "timezone"),
        ("TRANSACTION ISOLATION LEVEL", "transaction_isolation"),
        ("SCHEMA", "search_path"),
        ("NAMES", "client_encoding"),
    ];
    if let Some((_, name)) = SYNONYMS.into_iter().find(|(words, _)| input.eat(words)) {
        return Ok(name.to_owned());
    }
    let mut name = input.name("the name of a setting")?;
    while input.eat_token(&Token::Period) {
        name.extend([".", &input.name("the name of a setting")?]);
    }
    Ok(name)
}

/// Parses a word, a string or a number.
pub(super) fn value(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let value = match input.token() {
        Token::Word(word) => fold(&word.to_ident(Span::empty())),
        Token::SingleQuotedString(text) | Token::Number(text, _) => text.clone(),
        _ => return Err(input.expected("a value")),
    };
    input.parser.advance_token();
    Ok(value)
}
