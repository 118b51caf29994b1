//! Parses and runs psql-style `\copy`: `ns.table [(columns)] from|to 'file' [(option [value], …)]` and `(SELECT …) to
//! 'file'`.

use std::iter::Peekable;
use std::path::PathBuf;
use std::str::CharIndices;

use clap::ValueEnum;
use kalam_link::Client;
use kalam_link::core::quote;

use super::error::Error;
use super::export::{self, export};
use super::file_format::Format;
use super::file_options::{self, CsvOptions};
use super::import::{self, import};
use super::input_options::{ForColumn, ReadOptions};
use super::report::Report;
use super::target_table;

/// A parsed `\copy` command.
#[derive(Clone, Debug)]
enum CopyCommand {
    Import(Box<import::Args>),
    Export(export::Args),
}

/// Runs a `\copy` command. `text` is everything after `\copy`, and `namespace` is the default for unqualified names.
pub async fn copy(text: &str, namespace: Option<&str>, client: &Client) -> Result<Report, Error> {
    let namespace = namespace.map(str::to_owned);
    match parse(text)? {
        CopyCommand::Import(args) => import(import::Args { namespace, ..*args }, client).await,
        CopyCommand::Export(args) => export(export::Args { namespace, ..args }, client).await,
    }
}

fn parse(text: &str) -> Result<CopyCommand, Error> {
    let mut tokens = Tokenizer {
        text,
        rest: text.char_indices().peekable(),
    };
    let subject = tokens.subject()?;
    let columns = tokens.parenthesised()?.unwrap_or_default();
    let columns = list(columns).map(column).collect::<Vec<_>>();
    let direction = tokens.word()?.to_ascii_lowercase();
    let file = tokens.path(&direction)?;
    let mut options = Options::default();
    options.read(&mut tokens)?;
    match direction.as_str() {
        "from" => {
            let Subject::Table(table) = subject else {
                return Err(syntax_error("cannot import into a query"));
            };
            if !options.create && !options.key.is_empty() {
                return Err(syntax_error("`key` requires `create`"));
            }
            let mut args = import::Args::new(file, table);
            args.columns = columns;
            args.format = options.format;
            args.csv = options.csv;
            args.reading = options.reading;
            args.create = options.create;
            args.key = options.key;
            args.resume = options.resume;
            args.rejects = options.rejects;
            Ok(CopyCommand::Import(Box::new(args)))
        }
        "to" => {
            if options.resume || options.rejects.is_some() {
                return Err(syntax_error("resume and rejects apply only to an import"));
            }
            if options.create
                || !options.key.is_empty()
                || options.reading != ReadOptions::default()
            {
                return Err(syntax_error(
                    "an export accepts only format, header, delimiter, null and excel",
                ));
            }
            let (table, query) = match subject {
                Subject::Query(query) if columns.is_empty() => (None, Some(query)),
                Subject::Query(_) => return Err(syntax_error("a column list requires a table")),
                Subject::Table(table) if columns.is_empty() => (Some(table), None),
                Subject::Table(table) => (None, Some(select(&table, &columns)?)),
            };
            let (format, csv) = (options.format, options.csv);
            Ok(CopyCommand::Export(export::Args {
                table,
                namespace: None,
                query,
                to: file,
                format,
                csv,
            }))
        }
        other => Err(syntax_error(&format!(
            "expected `from` or `to`, found `{other}`"
        ))),
    }
}

fn syntax_error(text: &str) -> Error {
    Error::Copy {
        problem: text.to_owned(),
    }
}

fn select(table: &str, columns: &[String]) -> Result<String, Error> {
    let names: Vec<String> = columns.iter().map(|name| quote::identifier(name)).collect();
    let table = target_table::table_name(None, table)?;
    Ok(format!("SELECT {} FROM {table}", names.join(", ")))
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

/// Normalizes a column name as the server does: lower case unless it is quoted.
fn column(name: &str) -> String {
    let inner = name
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    inner.map_or_else(|| name.to_ascii_lowercase(), str::to_owned)
}

/// The table or query that is copied.
enum Subject {
    Table(String),
    Query(String),
}

/// The parenthesized options of `\copy`.
#[derive(Default)]
struct Options {
    format: Option<Format>,
    csv: CsvOptions,
    reading: ReadOptions,
    create: bool,
    key: Vec<String>,
    resume: bool,
    rejects: Option<PathBuf>,
}

impl Options {
    fn read(&mut self, tokens: &mut Tokenizer<'_>) -> Result<(), Error> {
        tokens.take_keyword("with");
        let Some(inside) = tokens.parenthesised()? else {
            return self.read_keywords(tokens);
        };
        let mut inner = Tokenizer {
            text: inside,
            rest: inside.char_indices().peekable(),
        };
        while !inner.is_at_end() {
            let name = inner.word()?.to_ascii_lowercase();
            // Also accept the command-line spelling of an option, because hints use that spelling.
            let name = name.trim_start_matches('-').replace('-', "_");
            let value = if inner.is_at_end() || inner.next_is(',') {
                None
            } else {
                Some(inner.file()?)
            };
            self.set(&name, value)?;
            if !inner.is_at_end() && !inner.take(',') {
                return Err(syntax_error("expected a comma between options"));
            }
        }
        tokens.end()
    }

    /// Reads PostgreSQL's older option syntax, such as `CSV HEADER DELIMITER ';'`. As there, a header must be requested.
    fn read_keywords(&mut self, tokens: &mut Tokenizer<'_>) -> Result<(), Error> {
        self.csv.no_header = !tokens.is_at_end();
        while !tokens.is_at_end() {
            match tokens.word()?.to_ascii_lowercase().as_str() {
                "csv" => self.format = Some(Format::Csv),
                "header" => self.csv.no_header = false,
                name @ ("delimiter" | "null" | "encoding") => {
                    tokens.take_keyword("as");
                    self.set(name, Some(tokens.file()?))?;
                }
                other => return Err(syntax_error(&format!("unexpected `{other}`"))),
            }
        }
        Ok(())
    }

    fn set(&mut self, name: &str, value: Option<String>) -> Result<(), Error> {
        let needed = || {
            value
                .clone()
                .ok_or_else(|| syntax_error(&format!("`{name}` requires a value")))
        };
        match name {
            "format" => {
                let format =
                    Format::from_str(&needed()?, true).map_err(|error| syntax_error(&error))?;
                self.format = Some(format);
            }
            "header" => self.csv.no_header = !flag(name, value.as_deref())?,
            "delimiter" => self.csv.delimiter = Some(file_options::delimiter(&needed()?)?),
            "null" => self.csv.null = needed()?,
            "excel" => self.csv.excel = flag(name, value.as_deref())?,
            "encoding" => self.reading.encoding = Some(needed()?),
            "sheet" => self.reading.sheet = Some(needed()?),
            "skip_lines" => {
                let lines = needed()?
                    .parse()
                    .map_err(|_| syntax_error("`skip_lines` must be a number"))?;
                self.reading.skip_lines = Some(lines);
            }
            "decimal" => self.reading.decimal.extend(parsed(&needed()?)?),
            "date_order" => self.reading.date_order.extend(parsed(&needed()?)?),
            "time_unit" => self.reading.time_unit.extend(parsed(&needed()?)?),
            "create" => self.create = flag(name, value.as_deref())?,
            "key" => self.key.extend(list(&needed()?).map(str::to_owned)),
            "resume" => self.resume = flag(name, value.as_deref())?,
            "rejects" => self.rejects = Some(PathBuf::from(needed()?)),
            _ => return Err(syntax_error(&format!("unknown option `{name}`"))),
        }
        Ok(())
    }
}

fn parsed<T: ValueEnum>(text: &str) -> Result<Vec<ForColumn<T>>, Error> {
    list(text).map(str::parse).collect()
}

fn flag(name: &str, value: Option<&str>) -> Result<bool, Error> {
    match value.map(str::to_ascii_lowercase).as_deref() {
        None | Some("true" | "on" | "1") => Ok(true),
        Some("false" | "off" | "0") => Ok(false),
        Some(other) => Err(syntax_error(&format!(
            "`{name}` must be true or false, not `{other}`"
        ))),
    }
}

/// A tokenizer for the text of `\copy`.
struct Tokenizer<'a> {
    text: &'a str,
    rest: Peekable<CharIndices<'a>>,
}

impl<'a> Tokenizer<'a> {
    fn skip_space(&mut self) {
        while self.rest.next_if(|(_, c)| c.is_whitespace()).is_some() {}
    }

    fn is_at_end(&mut self) -> bool {
        self.skip_space();
        self.rest.peek().is_none()
    }

    fn next_is(&mut self, wanted: char) -> bool {
        self.skip_space();
        self.rest.peek().is_some_and(|(_, c)| *c == wanted)
    }

    fn take(&mut self, wanted: char) -> bool {
        let is_next = self.next_is(wanted);
        if is_next {
            self.rest.next();
        }
        is_next
    }

    /// Consumes the next word if it is `keyword`.
    fn take_keyword(&mut self, keyword: &str) {
        let before = self.rest.clone();
        if !self
            .word()
            .is_ok_and(|word| word.eq_ignore_ascii_case(keyword))
        {
            self.rest = before;
        }
    }

    fn end(&mut self) -> Result<(), Error> {
        match self.is_at_end() {
            true => Ok(()),
            false => Err(syntax_error("unexpected text at the end of the command")),
        }
    }

    /// Reads up to the next whitespace, comma or parenthesis outside double quotes.
    fn word(&mut self) -> Result<&'a str, Error> {
        self.skip_space();
        let Some(&(begin, _)) = self.rest.peek() else {
            return Err(syntax_error("the command is not complete"));
        };
        let mut in_quotes = false;
        let mut end = begin;
        while let Some((at, c)) = self
            .rest
            .next_if(|&(_, c)| in_quotes || !(c.is_whitespace() || matches!(c, ',' | '(' | ')')))
        {
            in_quotes ^= c == '"';
            end = at + c.len_utf8();
        }
        match end > begin {
            true => Ok(&self.text[begin..end]),
            false => Err(syntax_error("expected a word")),
        }
    }

    /// Reads a word or a single-quoted string. `E'\t'` is a tab.
    fn file(&mut self) -> Result<String, Error> {
        let before = self.rest.clone();
        if matches!(self.word(), Ok("E'\\t'" | "e'\\t'")) {
            return Ok("\t".to_owned());
        }
        self.rest = before;
        if !self.take('\'') {
            return self.word().map(str::to_owned);
        }
        let mut value = String::new();
        while let Some((_, c)) = self.rest.next() {
            if c == '\'' && self.rest.next_if(|(_, next)| *next == '\'').is_none() {
                return Ok(value);
            }
            value.push(c);
        }
        Err(syntax_error("a quote is not closed"))
    }

    /// Reads a file name. An unquoted `stdin` or `stdout` becomes `-`.
    fn path(&mut self, direction: &str) -> Result<PathBuf, Error> {
        let is_quoted = self.next_is('\'');
        let name = self.file()?;
        let standard = match direction {
            "from" => "stdin",
            _ => "stdout",
        };
        let is_standard = !is_quoted && name.eq_ignore_ascii_case(standard);
        Ok(PathBuf::from(if is_standard { "-" } else { &name }))
    }

    fn subject(&mut self) -> Result<Subject, Error> {
        match self.parenthesised()? {
            Some(query) => Ok(Subject::Query(query.trim().to_owned())),
            None => Ok(Subject::Table(self.word()?.to_owned())),
        }
    }

    /// Reads the text between parentheses, if they come next. Parentheses inside quotes are ignored.
    fn parenthesised(&mut self) -> Result<Option<&'a str>, Error> {
        if !self.take('(') {
            return Ok(None);
        }
        let begin = self.rest.peek().map_or(self.text.len(), |(at, _)| *at);
        let mut depth = 1;
        let mut quote = None;
        for (at, c) in self.rest.by_ref() {
            match (quote, c) {
                (Some(open), c) if c == open => quote = None,
                (Some(_), _) => {}
                (None, '\'' | '"') => quote = Some(c),
                (None, '(') => depth += 1,
                (None, ')') => {
                    depth -= 1;
                    if depth == 0 {
                        return Ok(Some(&self.text[begin..at]));
                    }
                }
                _ => {}
            }
        }
        Err(syntax_error("a parenthesis is not closed"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_are_parsed_like_psql() {
        let text = "chat.messages (ID, \"Body\") FROM 'it''s.csv' WITH (format csv, header false, delimiter ';', null 'NULL')";
        let CopyCommand::Import(args) = parse(text).unwrap() else {
            panic!("{text}");
        };
        assert_eq!(args.into, "chat.messages");
        assert_eq!(args.columns, ["id", "Body"]);
        assert_eq!(args.file, PathBuf::from("it's.csv"));
        assert_eq!(args.format, Some(Format::Csv));
        let csv = CsvOptions {
            no_header: true,
            delimiter: Some(';'),
            excel: false,
            null: "NULL".to_owned(),
        };
        assert_eq!(args.csv, csv);
    }

    #[test]
    fn exports_accept_tables_columns_and_queries() {
        for (text, table, query) in [
            ("a.b to out.csv", Some("a.b"), None),
            (
                "a.b (C, \"D\") to out.csv",
                None,
                Some("SELECT \"c\", \"D\" FROM a.b"),
            ),
            (
                "(SELECT ')', f(1) FROM t) to 'x y.ndjson'",
                None,
                Some("SELECT ')', f(1) FROM t"),
            ),
        ] {
            let CopyCommand::Export(args) = parse(text).unwrap() else {
                panic!("{text}");
            };
            assert_eq!(
                (args.table.as_deref(), args.query.as_deref()),
                (table, query)
            );
        }
    }

    #[test]
    fn stdin_and_stdout_select_the_standard_streams() {
        let locations = [
            ("a to stdout", "-"),
            ("a to 'stdout'", "stdout"),
            ("a to stdin", "stdin"),
            ("a from STDIN (format csv)", "-"),
        ];
        for (text, place) in locations {
            let found = match parse(text).unwrap() {
                CopyCommand::Import(args) => args.file,
                CopyCommand::Export(args) => args.to,
            };
            assert_eq!(found, PathBuf::from(place), "{text}");
        }
    }

    #[test]
    fn syntax_errors_name_the_problem() {
        for (text, part) in [
            ("", "not complete"),
            ("a.b into x", "`into`"),
            ("a.b to", "not complete"),
            ("a.b to 'x", "quote"),
            ("a.b to x (zip)", "`zip`"),
            ("a.b to x csv binary", "`binary`"),
            ("a.b to x (header maybe)", "`maybe`"),
            ("(SELECT 1) from x", "query"),
            ("a.b to x (resume)", "resume"),
            ("a.b to x (sheet one)", "an export accepts only"),
            ("a.b from x (key id)", "`create`"),
            ("a.b from x (date_order dym)", "`dmy`, `mdy`, `ymd`"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
