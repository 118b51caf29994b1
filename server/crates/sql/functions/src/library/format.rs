//! Functions that build a string from values of any type: `format`, `concat_ws` and the quoting functions.

use std::borrow::Cow;

use kalam_link_core::quote;

use super::Kind::{Any, Printable, Text};
use super::signature::TEXT;
use super::{Call, Datum, Function, Type};
use crate::cast::{join_argument, timestamp_in_text, to_text};
use crate::error::Error;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("format", &[Text, Any], TEXT, format)
        .optional(1)
        .variadic()
        .accepting_nulls(),
    Function::new("concat", &[Printable], TEXT, |call| {
        concatenate(call, "", call.arguments)
    })
    .variadic()
    .accepting_nulls()
    .with_kernel(),
    Function::new("concat_ws", &[Text, Printable], TEXT, |call| {
        if call.arguments[0].is_null() {
            return Ok(Datum::Null);
        }
        concatenate(call, call.text(0)?, &call.arguments[1..])
    })
    .variadic()
    .accepting_nulls()
    .with_kernel(),
    Function::new("quote_ident", &[Text], TEXT, |call| {
        Ok(Datum::text(quote::postgres_identifier(call.text(0)?)))
    }),
    Function::new("quote_literal", &[Any], TEXT, quote_argument),
    Function::new("quote_nullable", &[Any], TEXT, quote_argument).accepting_nulls(),
    // PostgreSQL drivers search the string for `PostgreSQL` and a version number.
    Function::new("version", &[], TEXT, |_| {
        let release = env!("CARGO_PKG_VERSION");
        Ok(Datum::text(format!(
            "KalamDB {release}, with the SQL dialect of PostgreSQL 15.0"
        )))
    })
    .platform_dependent(),
    Function::new("current_database", &[], TEXT, |_| {
        Ok(Datum::text("kalamdb"))
    }),
];

/// Returns the text form that PostgreSQL gives a value, or `None` for NULL. An interval is in ISO 8601 format.
pub(super) fn output_text<'a>(datum: &'a Datum<'a>) -> Result<Option<Cow<'a, str>>, Error> {
    Ok(Some(Cow::Owned(match datum {
        Datum::Null => return Ok(None),
        Datum::Text(text) | Datum::Json(text) => return Ok(Some(Cow::Borrowed(text))),
        Datum::Boolean(flag) => (if *flag { "t" } else { "f" }).to_owned(),
        Datum::Bytes(bytes) => crate::bytea::format(bytes),
        Datum::Timestamp(micros) => timestamp_in_text(*micros)?,
        Datum::DateTime(micros) => timestamp_in_text(*micros)? + "+00",
        Datum::Time(micros) => timestamp_in_text(*micros)?.split_off("1970-01-01 ".len()),
        Datum::Interval(interval) => interval.to_string(),
        Datum::Integer(_)
        | Datum::Float(_)
        | Datum::Double(_)
        | Datum::Decimal(_)
        | Datum::Date(_) => to_text(&datum.clone().into_value(Type::Unknown)?)?,
    })))
}

fn concatenate<'a>(
    call: &Call<'a>,
    separator: &str,
    parts: &[Datum<'_>],
) -> Result<Datum<'a>, Error> {
    let mut joined = String::new();
    for (index, part) in parts.iter().filter(|part| !part.is_null()).enumerate() {
        if index > 0 {
            joined.push_str(separator);
        }
        let value = part.clone().into_value(Type::Unknown)?;
        join_argument(&mut joined, &value)?;
        call.check_size(joined.len())?;
    }
    Ok(Datum::text(joined))
}

fn quote_literal(text: Option<&str>) -> String {
    let Some(text) = text else {
        return "NULL".to_owned();
    };
    let prefix = if text.contains('\\') { "E" } else { "" };
    format!("{prefix}{}", quote::literal(&text.replace('\\', "\\\\")))
}

fn quote_argument<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let quoted = match &call.arguments[0] {
        Datum::Boolean(flag) => format!("'{flag}'"),
        other => quote_literal(output_text(other)?.as_deref()),
    };
    call.check_size(quoted.len())?;
    Ok(Datum::text(quoted))
}

/// Evaluates `format`, whose specifiers have the form `%[position$][-][width]type`.
fn format<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    if call.arguments[0].is_null() {
        return Ok(Datum::Null);
    }
    let mut reader = SpecifierReader {
        call,
        rest: call.text(0)?,
        last: 0,
    };
    let mut result = String::new();
    while let Some((literal, rest)) = reader.rest.split_once('%') {
        result.push_str(literal);
        reader.rest = rest;
        reader.append_specifier(&mut result)?;
    }
    Ok(Datum::text(result + reader.rest))
}

/// A cursor over the format string of `format`.
struct SpecifierReader<'c, 'a> {
    call: &'c Call<'a>,
    rest: &'a str,
    /// The index of the argument that was used last.
    last: usize,
}

impl<'a> SpecifierReader<'_, 'a> {
    /// Consumes the specifier after a `%`, and appends its text to `result`.
    fn append_specifier(&mut self, result: &mut String) -> Result<(), Error> {
        if self.consume('%') {
            result.push('%');
            return Ok(());
        }
        let position = self.position();
        let mut is_left_aligned = self.consume('-');
        let width = if self.consume('*') {
            let position = self.position();
            let width = match self.argument(position)? {
                Datum::Null => 0,
                Datum::Integer(width) => *width,
                _ => return Err(Error::argument("the width in format() must be an integer")),
            };
            is_left_aligned |= width < 0;
            width.unsigned_abs() as usize
        } else {
            self.number().unwrap_or(0)
        };
        let text = self.converted(position)?;
        let padding = width.saturating_sub(text.chars().count());
        self.call
            .check_size(padding.saturating_add(result.len() + text.len()))?;
        let (padding, text) = (" ".repeat(padding), &*text);
        result.extend(if is_left_aligned {
            [text, padding.as_str()]
        } else {
            [padding.as_str(), text]
        });
        Ok(())
    }

    /// Consumes the type of a specifier, and returns its argument in that form.
    fn converted(&mut self, position: Option<usize>) -> Result<Cow<'a, str>, Error> {
        let Some(conversion) = ['s', 'I', 'L'].into_iter().find(|own| self.consume(*own)) else {
            return Err(Error::argument(
                "format() accepts only the specifiers %s, %I and %L; write %% for a percent sign",
            ));
        };
        match (conversion, output_text(self.argument(position)?)?) {
            ('s', text) => Ok(text.unwrap_or_default()),
            ('L', text) => Ok(Cow::Owned(quote_literal(text.as_deref()))),
            (_, Some(name)) => Ok(Cow::Owned(quote::postgres_identifier(&name))),
            (_, None) => Err(Error::argument(
                "NULL cannot be formatted as an SQL identifier",
            )),
        }
    }

    fn consume(&mut self, wanted: char) -> bool {
        let rest = self.rest.strip_prefix(wanted);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn number(&mut self) -> Option<usize> {
        let length = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        (length > 0).then(|| digits.parse().unwrap_or(usize::MAX))
    }

    /// Consumes an argument position such as `2$`, if one follows.
    fn position(&mut self) -> Option<usize> {
        let before = self.rest;
        let position = self.number().filter(|_| self.consume('$'));
        if position.is_none() {
            self.rest = before;
        }
        position
    }

    /// Returns the argument at `position`, or else the one after the last.
    fn argument(&mut self, position: Option<usize>) -> Result<&'a Datum<'a>, Error> {
        self.last = position.unwrap_or(self.last + 1);
        let arguments = self.call.arguments;
        let argument = arguments.get(self.last).filter(|_| self.last > 0);
        argument.ok_or_else(|| Error::argument("too few arguments for format()"))
    }
}
