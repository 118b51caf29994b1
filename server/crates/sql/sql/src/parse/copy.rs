//! Parses `COPY … FROM STDIN` and `COPY … TO STDOUT`.

use std::collections::BTreeMap;

use kalam_link_core::quote;
use sqlparser::tokenizer::Token;

use super::dml::check_distinct;
use super::session::value;
use super::{canonical_query, checked_query};
use crate::error::Error;
use crate::statement::TableRef;
use crate::token_reader::TokenReader;

/// A parsed COPY statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyStatement {
    /// The query for the rows of an export, or for the columns of an import.
    pub query: String,
    /// The quoted name of the table that an import fills.
    pub into: Option<String>,
    /// The table, if the statement lists no columns. Its generated columns are then not copied.
    pub whole_table: Option<TableRef>,
    pub format: CopyFormat,
    pub import: ImportOptions,
}

/// The options that only an import has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportOptions {
    /// Whether the header must have the names of the columns.
    pub matches_header: bool,
    /// The columns in which the NULL string is NULL even in quotes.
    pub force_null: Vec<String>,
    /// The columns in which the NULL string is an ordinary value.
    pub force_not_null: Vec<String>,
}

/// The layout of COPY data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyFormat {
    /// In the binary format, the other fields do not apply.
    pub is_binary: bool,
    pub delimiter: u8,
    pub null: String,
    pub has_header: bool,
    /// `None` in the text format.
    pub csv: Option<CsvQuoting>,
}

/// The special characters of a quoted CSV value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CsvQuoting {
    pub quote: u8,
    pub escape: u8,
}

/// Parses the rest of `COPY`.
pub(super) fn statement(input: &mut TokenReader<'_>) -> Result<CopyStatement, Error> {
    let mut whole_table = None;
    let (query, table) = if input.eat_token(&Token::LParen) {
        let query = canonical_query(&*checked_query(input)?);
        input.expect_token(&Token::RParen)?;
        (query, None)
    } else {
        let table = input.table("the name of a table")?;
        whole_table = (*input.token() != Token::LParen).then(|| table.clone());
        let quoted = |name: String| quote::identifier(&name);
        let table =
            Vec::from_iter(table.namespace.into_iter().chain([table.name]).map(quoted)).join(".");
        let mut columns = "*".to_owned();
        if input.eat_token(&Token::LParen) {
            let names = input.comma_separated(|input| input.name("the name of a column"))?;
            input.expect_token(&Token::RParen)?;
            if input.is("FROM") {
                check_distinct(&names)?;
            }
            columns = Vec::from_iter(names.into_iter().map(quoted)).join(", ");
        }
        (format!("SELECT {columns} FROM {table}"), Some(table))
    };
    let into = table.filter(|_| input.eat("FROM STDIN"));
    if into.is_none() && !input.eat("TO STDOUT") {
        return Err(Error::unsupported_with_hint(
            "COPY without FROM STDIN or TO STDOUT",
            "use \\copy in psql to read or write a file",
        ));
    }
    let mut import = ImportOptions::default();
    let options = options(input, &mut import)?;
    import.matches_header =
        (options.get("header")).is_some_and(|value| value.eq_ignore_ascii_case("match"));
    if into.is_none() && import != ImportOptions::default() {
        return Err(Error::invalid(
            "FORCE_NULL, FORCE_NOT_NULL and HEADER MATCH apply only to COPY FROM",
        ));
    }
    Ok(CopyStatement {
        query,
        into,
        whole_table,
        format: format(options)?,
        import,
    })
}

/// Parses `(FORMAT csv, HEADER)`, or the older syntax `CSV HEADER`.
fn options(
    input: &mut TokenReader<'_>,
    import: &mut ImportOptions,
) -> Result<BTreeMap<String, String>, Error> {
    let mut list = Vec::new();
    input.eat("WITH");
    if input.eat_token(&Token::LParen) {
        list = input.comma_separated(|input| {
            for (name, columns) in [
                ("FORCE_NULL", &mut import.force_null),
                ("FORCE_NOT_NULL", &mut import.force_not_null),
            ] {
                if input.eat(name) {
                    input.expect_token(&Token::LParen)?;
                    *columns = input.comma_separated(|input| input.name("the name of a column"))?;
                    input.expect_token(&Token::RParen)?;
                    return Ok((name.to_ascii_lowercase(), String::new()));
                }
            }
            let name = option_name(input)?;
            let is_flag = matches!(input.token(), Token::Comma | Token::RParen);
            Ok((
                name,
                if is_flag {
                    "true".to_owned()
                } else {
                    value(input)?
                },
            ))
        })?;
        input.expect_token(&Token::RParen)?;
    }
    while !input.is_at_end() {
        list.push(if input.is("CSV") || input.is("BINARY") {
            ("format".to_owned(), value(input)?)
        } else if input.eat("HEADER") {
            ("header".to_owned(), "true".to_owned())
        } else {
            let name = option_name(input)?;
            input.eat("AS");
            (name, value(input)?)
        });
    }
    let (count, options) = (list.len(), BTreeMap::from_iter(list));
    if options.len() < count {
        return Err(Error::invalid(
            "an option of COPY is specified more than once",
        ));
    }
    Ok(options)
}

fn option_name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let name = input.name("an option of COPY")?;
    match name.as_str() {
        "format" | "header" | "delimiter" | "null" | "quote" | "escape" | "encoding" => Ok(name),
        _ => Err(Error::unsupported(format!(
            "{} in COPY",
            name.to_ascii_uppercase()
        ))),
    }
}

fn format(options: BTreeMap<String, String>) -> Result<CopyFormat, Error> {
    let word = |name: &str| options.get(name).map(|value| value.to_ascii_lowercase());
    let unsupported = |name: &str, hint: &'static str| {
        Error::unsupported_with_hint(format!("this {name} of COPY"), hint)
    };
    let character = |name: &str, default: u8| match options.get(name).map(String::as_bytes) {
        None => Ok(default),
        Some([byte]) if !b"\r\n".contains(byte) && !byte.is_ascii_alphanumeric() => Ok(*byte),
        Some(_) => Err(unsupported(
            name,
            "use one ASCII character other than a letter, a digit or a line break",
        )),
    };
    let quote = character("quote", b'"')?;
    let needs_csv = ["quote", "escape", "force_null", "force_not_null"]
        .iter()
        .any(|name| options.contains_key(*name));
    let (csv, delimiter, null) = match word("format").as_deref() {
        Some("csv") => (
            Some(CsvQuoting {
                quote,
                escape: character("escape", quote)?,
            }),
            b',',
            "",
        ),
        Some("binary") if options.len() == 1 => (None, b'\t', ""),
        None | Some("text") if !needs_csv => (None, b'\t', "\\N"),
        _ => {
            return Err(unsupported(
                "format",
                "use csv, text without QUOTE, ESCAPE, FORCE_NULL and FORCE_NOT_NULL, or binary without other options",
            ));
        }
    };
    if !matches!(word("encoding").as_deref(), None | Some("utf8" | "utf-8")) {
        return Err(unsupported("encoding", "convert the data to UTF-8"));
    }
    let has_header = match word("header").as_deref() {
        None | Some("false" | "off" | "0") => false,
        Some("true" | "on" | "1" | "match") => true,
        Some(_) => return Err(unsupported("header", "use true, false or match")),
    };
    let (delimiter, null) = (
        character("delimiter", delimiter)?,
        options.get("null").map_or(null, String::as_str),
    );
    let is_quote = |byte: u8| csv.is_some() && byte == quote;
    let is_escape = csv.is_none() && b"\\.".contains(&delimiter);
    if is_quote(delimiter)
        || is_escape
        || null
            .bytes()
            .any(|byte| is_quote(byte) || [delimiter, b'\r', b'\n'].contains(&byte))
    {
        return Err(Error::invalid(
            "the DELIMITER or NULL of COPY contains a character that has another meaning",
        ));
    }
    Ok(CopyFormat {
        is_binary: word("format").as_deref() == Some("binary"),
        delimiter,
        null: null.to_owned(),
        has_header,
        csv,
    })
}
