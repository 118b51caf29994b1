//! Parses option lists: `WITH (name = value, …)` for tables and topic sources, and `OPTIONS (…)` for subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::str::FromStr;

use kalam_link_core::SeqId;
use kalam_link_core::message::SubscribeOptions;
use kalam_model::topic::Payload;
use kalam_model::{AccessLevel, Analyzer, TableKind};
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::parse::no_effect;
use crate::parse::topic::SourceOptions;
use crate::statement::NewOptions;
use crate::token_reader::TokenReader;

/// The maximum TTL of a stream row and the maximum retention period: ten years.
pub(crate) const HOURS_MAX: u32 = 10 * 366 * 24;
const SECONDS_MAX: u32 = HOURS_MAX * 3_600;

/// Parses the options after WITH in CREATE TABLE. Also returns the table type, if TYPE is among them.
pub(crate) fn create_options(
    input: &mut TokenReader<'_>,
) -> Result<(Option<TableKind>, NewOptions), Error> {
    let (mut kind, mut has_storage_parameter) = (None, false);
    let mut options = NewOptions::default();
    parse_options(input, "CREATE TABLE", |name, value| {
        match name {
            "TYPE" => kind = Some(value.parsed(name)?),
            // PostgreSQL accepts only this value too.
            "OIDS" if !value.flag(name)? => {}
            "STORAGE_ID" => options.storage_id = Some(value.text(name)?),
            "DELETED_RETENTION_HOURS" => {
                options.deleted_retention_hours = Some(value.number(name, HOURS_MAX)?)
            }
            "USE_USER_STORAGE" => options.use_user_storage = Some(value.flag(name)?),
            "ON_DISCONNECT" if value.as_str().eq_ignore_ascii_case("DELETE") => {
                options.deletes_on_disconnect = true
            }
            "ON_DISCONNECT" => return Err(invalid_value(name, "expected 'DELETE'")),
            _ if is_storage_parameter(name) => has_storage_parameter = true,
            _ => return set_property(&mut options, name, value),
        }
        Ok(true)
    })?;
    if has_storage_parameter {
        no_effect::notify(input, "a storage parameter", no_effect::NO_TUNING);
    }
    Ok((kind, options))
}

/// Parses `SET (name = value, …)` or `RESET (name, …)` in ALTER TABLE.
pub(crate) fn storage_parameters(input: &mut TokenReader<'_>) -> Result<(), Error> {
    if input.eat("SET") {
        return parse_options(input, "ALTER TABLE … SET", |name, _| {
            Ok(is_storage_parameter(name))
        });
    }
    input.expect("RESET")?;
    let mut names = input.parenthesized_list(option_name)?.into_iter();
    let unknown = names.find(|name| !is_storage_parameter(name));
    unknown.map_or(Ok(()), |option| {
        Err(Error::UnknownOption {
            option,
            of: "ALTER TABLE … RESET",
        })
    })
}

/// Returns whether an option is one of PostgreSQL's storage parameters for tables.
fn is_storage_parameter(name: &str) -> bool {
    let name = name.strip_prefix("TOAST.").unwrap_or(name);
    matches!(
        name,
        "FILLFACTOR" | "PARALLEL_WORKERS" | "TOAST_TUPLE_TARGET" | "LOG_AUTOVACUUM_MIN_DURATION"
    ) || name.starts_with("AUTOVACUUM_")
        || name.starts_with("VACUUM_")
}

/// Parses the name of an option, which can have a prefix such as `toast.`.
fn option_name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let word = |input: &mut TokenReader<'_>| {
        let word = input
            .word(0)
            .ok_or_else(|| input.expected("the name of an option"));
        word.inspect(|_| input.parser.advance_token())
    };
    let first = word(input)?;
    match first == "TOAST" && input.eat_token(&Token::Period) {
        true => Ok(format!("{first}.{}", word(input)?)),
        false => Ok(first),
    }
}

/// Parses the options after SET TBLPROPERTIES, which are those that can change after creation.
pub(crate) fn table_properties(input: &mut TokenReader<'_>) -> Result<NewOptions, Error> {
    let mut options = NewOptions::default();
    parse_options(input, "TBLPROPERTIES", |name, value| {
        set_property(&mut options, name, value)
    })?;
    Ok(options)
}

/// Parses the value after SET ACCESS LEVEL.
pub(crate) fn access_level(input: &mut TokenReader<'_>) -> Result<AccessLevel, Error> {
    Value::read(input)?.parsed("ACCESS LEVEL")
}

/// Parses the options after OPTIONS in SUBSCRIBE TO.
pub(crate) fn subscribe_options(input: &mut TokenReader<'_>) -> Result<SubscribeOptions, Error> {
    let mut options = SubscribeOptions::default();
    parse_options(input, "SUBSCRIBE TO", |name, value| {
        match name {
            "LAST_ROWS" => options.last_rows = Some(value.integer(name, 0..=u64::MAX)?),
            "BATCH_SIZE" => options.batch_size = Some(value.number(name, u32::MAX)?),
            "FROM_SEQ_ID" => options.from = Some(SeqId(value.integer(name, 0..=u64::MAX)?)),
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(options)
}

/// Parses the options after WITH in ADD SOURCE.
pub(crate) fn source_options(input: &mut TokenReader<'_>) -> Result<SourceOptions, Error> {
    let mut options = SourceOptions::default();
    parse_options(input, "ADD SOURCE", |name, value| {
        let matches_value = |known: &Payload| known.as_str().eq_ignore_ascii_case(value.as_str());
        match name {
            "PAYLOAD" => {
                options.payload = (Payload::ALL.into_iter().find(matches_value))
                    .ok_or_else(|| invalid_value(name, "expected 'key', 'full' or 'diff'"))?;
            }
            "ORDERING_KEY" => options.ordering_key = Some(value.text(name)?),
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(options)
}

/// Parses the options after WITH in the definition of a full-text index.
pub(crate) fn index_language(input: &mut TokenReader<'_>) -> Result<Analyzer, Error> {
    let mut analyzer = Analyzer::default();
    let set = |name: &str, value: &Value| {
        if name == "LANGUAGE" {
            analyzer = value.parsed(name)?;
        }
        Ok(name == "LANGUAGE")
    };
    parse_options(input, "CREATE INDEX", set)?;
    Ok(analyzer)
}

/// Parses the settings of one of PostgreSQL's index methods, each of which is a number or a switch.
pub(crate) fn index_settings(
    input: &mut TokenReader<'_>,
    known: &[&str],
) -> Result<Vec<(String, String)>, Error> {
    let mut settings = Vec::new();
    parse_options(input, "CREATE INDEX", |name, value| {
        let text = value.as_str().to_ascii_lowercase();
        let is_valid =
            text.parse::<u32>().is_ok() || ["on", "off", "true", "false", "auto"].contains(&&*text);
        if !is_valid && known.contains(&name) {
            return Err(invalid_value(name, "expected a number, on or off"));
        }
        settings.push((name.to_ascii_lowercase(), text));
        Ok(known.contains(&name))
    })?;
    Ok(settings)
}

/// Parses options whose names and values the caller checks. The keyword DEFAULT becomes `None`.
pub(crate) fn uninterpreted(
    input: &mut TokenReader<'_>,
) -> Result<BTreeMap<String, Option<String>>, Error> {
    let mut options = BTreeMap::new();
    let set = |name: &str, value: &Value| {
        let is_default = match value {
            Value::Word(word) if word.eq_ignore_ascii_case("DEFAULT") => true,
            // The slow-query log redacts only literals, so it would show an unquoted password.
            Value::Word(_) if value.flag(name).is_err() => {
                return Err(invalid_value(name, "expected a value in single quotes"));
            }
            _ => false,
        };
        options.insert(
            name.to_owned(),
            (!is_default).then(|| value.as_str().to_owned()),
        );
        Ok(true)
    };
    parse_options(input, "this statement", set)?;
    Ok(options)
}

/// Sets an option that can change after creation. Returns false if `name` is not such an option.
fn set_property(options: &mut NewOptions, name: &str, value: &Value) -> Result<bool, Error> {
    let is_null = matches!(value, Value::Word(word) if word.eq_ignore_ascii_case("NULL"));
    match name {
        "RETENTION_SECONDS" if is_null => options.retention_seconds = Some(None),
        "RETENTION_SECONDS" => {
            options.retention_seconds = Some(Some(value.number(name, SECONDS_MAX)?))
        }
        "OWNER_COLUMN" if is_null => options.owner_column = Some(None),
        "OWNER_COLUMN" => options.owner_column = Some(Some(value.text(name)?)),
        "ON_PURGE" => {
            let expected = |_| invalid_value(name, "expected 'DELETE' or 'SET NULL'");
            options.on_purge = Some(value.parsed(name).map_err(expected)?);
        }
        "OWNER_CHECK" => options.owner_check = Some(value.parsed(name)?),
        "ACCESS_LEVEL" => options.access_level = Some(value.parsed(name)?),
        "WRITE_LEVEL" => options.write_level = Some(value.parsed(name)?),
        "FLUSH_POLICY" => options.flush_policy = Some(value.parsed(name)?),
        "TTL_SECONDS" => options.ttl_seconds = Some(value.number(name, SECONDS_MAX)?),
        _ => return Ok(false),
    }
    Ok(true)
}

/// Parses `(name = value, …)` and rejects duplicate names. `set` returns false for an unknown name.
fn parse_options(
    input: &mut TokenReader<'_>,
    of: &'static str,
    mut set: impl FnMut(&str, &Value) -> Result<bool, Error>,
) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    input.expect_token(&Token::LParen)?;
    input.comma_separated(|input| {
        let name = option_name(input)?;
        input.expect_token(&Token::Eq)?;
        let value = Value::read(input)?;
        if !set(&name, &value)? {
            return Err(Error::UnknownOption { option: name, of });
        }
        if !seen.insert(name.clone()) {
            return Err(Error::invalid(format!(
                "option {name} is specified more than once"
            )));
        }
        Ok(())
    })?;
    input.expect_token(&Token::RParen)
}

/// The unparsed value of an option.
enum Value {
    Text(String),
    /// An unquoted word.
    Word(String),
    Number(String),
}

impl Value {
    fn read(input: &mut TokenReader<'_>) -> Result<Self, Error> {
        let value = match input.token() {
            Token::SingleQuotedString(text) => Self::Text(text.clone()),
            Token::Word(word) if word.quote_style.is_none() => Self::Word(word.value.clone()),
            Token::Number(digits, false) => Self::Number(digits.clone()),
            _ => return Err(input.expected("a string, a word or a number")),
        };
        input.parser.advance_token();
        Ok(value)
    }

    fn as_str(&self) -> &str {
        let (Self::Text(text) | Self::Word(text) | Self::Number(text)) = self;
        text
    }

    fn parsed<T: FromStr<Err: ToString>>(&self, option: &str) -> Result<T, Error> {
        self.as_str()
            .trim()
            .parse()
            .map_err(|error: T::Err| invalid_value(option, error.to_string()))
    }

    fn text(&self, option: &str) -> Result<String, Error> {
        match self {
            Self::Text(text) | Self::Word(text) if !text.trim().is_empty() => Ok(text.clone()),
            _ => Err(invalid_value(option, "expected a name in single quotes")),
        }
    }

    fn number(&self, option: &str, max: u32) -> Result<u32, Error> {
        let number = self.integer(option, 1..=u64::from(max))?;
        Ok(u32::try_from(number).unwrap_or(max))
    }

    fn integer(&self, option: &str, range: RangeInclusive<u64>) -> Result<u64, Error> {
        let number = self
            .as_str()
            .trim()
            .parse()
            .ok()
            .filter(|number| range.contains(number));
        number.ok_or_else(|| {
            let (min, max) = range.into_inner();
            invalid_value(option, format!("expected a number from {min} to {max}"))
        })
    }

    fn flag(&self, option: &str) -> Result<bool, Error> {
        match self.as_str().to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err(invalid_value(option, "expected true or false")),
        }
    }
}

fn invalid_value(option: &str, reason: impl Into<String>) -> Error {
    Error::OptionValue {
        option: option.to_owned(),
        reason: reason.into(),
    }
}
