//! Formats an error for the terminal: the message and its code, a caret under the position in the statement, the
//! context in a routine, and a hint.

use std::fmt::Write as _;
use std::io::{self, IsTerminal as _, Write as _};

use kalam_cli_common::color::{Color as ColorChoice, color_mode};
use kalam_cli_common::text::with_causes;
use kalam_link::core::diagnostics::Position;
use nu_ansi_term::{Color, Style as Ansi};
use unicode_width::UnicodeWidthStr as _;

use crate::error::Error;
use crate::output::{ColorMode, escape_for_terminal};

/// Prints an error that no statement has caused, unless it has been printed already.
pub fn print_error(error: &Error, color: ColorChoice) {
    if matches!(
        error,
        Error::Reported | Error::ConnectionLost | Error::Interrupted
    ) {
        return;
    }
    let colors = color_mode(color, io::stderr().is_terminal());
    let text = render(error, None, Origin::NONE, colors);
    let _ = io::stderr().lock().write_all(text.as_bytes());
}

/// The source location of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin<'a> {
    /// The file name, if the statement comes from a file.
    pub file: Option<&'a str>,
    /// The 1-based line on which the statement starts.
    pub line: u64,
}

impl Origin<'_> {
    /// The origin of an error that belongs to no file.
    pub const NONE: Self = Self {
        file: None,
        line: 1,
    };
}

/// Renders an error, ending with a newline. `sql` is the statement that positions in the message refer to.
#[must_use]
pub fn render(error: &Error, sql: Option<&str>, origin: Origin<'_>, colors: ColorMode) -> String {
    let mut out = String::new();
    let code = error.link().and_then(kalam_link::Error::code);
    let message = with_causes(error);
    // The code is always printed after the message, so strip it if the message starts with it.
    let message = match code.and_then(|code| message.strip_prefix(code)?.strip_prefix(": ")) {
        Some(rest) => rest.to_owned(),
        None => message,
    };
    // The message may quote row data.
    let message = escape_for_terminal(message);
    let position = sql.zip(match error {
        Error::Located(_, fields) => fields.position,
        // The error of a subscription has no fields.
        _ => Position::split_off(&message).map(|(_, position)| position),
    });
    let position = position.filter(|(_, at)| at.line > 0 && at.column > 0);
    if let Some(file) = origin.file {
        let line = origin.line + position.map_or(0, |(_, at)| at.line - 1);
        let _ = write!(out, "{file}:{line}: ");
    }
    let label = colors.error_label();
    let _ = write!(out, "{label} {message}");
    if let Some(code) = code {
        let code = colors.apply(Ansi::new().dimmed(), &format!("[{code}]"));
        let _ = write!(out, " {code}");
    }
    out.push('\n');
    if let Some((sql, Position { line, column })) = position {
        out.push_str(&excerpt(sql, line, column, colors));
    }
    let context = match error {
        Error::Located(_, fields) => fields.context.clone(),
        _ => None,
    };
    for (label, text) in [("context:", context), ("hint:", error.hint())] {
        if let Some(text) = text {
            let label = colors.apply(Ansi::new().fg(Color::Cyan), label);
            let _ = writeln!(out, "{label} {}", escape_for_terminal(text));
        }
    }
    out
}

/// Returns a line of the statement with a caret under the given column.
fn excerpt(sql: &str, line: u64, column: u64, colors: ColorMode) -> String {
    let index = |number: u64| usize::try_from(number - 1).unwrap_or(usize::MAX);
    let Some(text) = sql.lines().nth(index(line)) else {
        return String::new();
    };
    let before: String = text
        .chars()
        .take(index(column))
        .map(|c| if c == '\t' { ' ' } else { c })
        .collect();
    let number = line.to_string();
    let gutter = " ".repeat(number.width());
    let mark = colors.apply(Ansi::new().fg(Color::Red).bold(), "^");
    let text = text.replace('\t', " ");
    format!(
        "{number} │ {text}\n{gutter} │ {}{mark}\n",
        " ".repeat(before.width())
    )
}

#[cfg(test)]
mod tests {
    use kalam_link::{ErrorCode, ServerError};

    use super::*;

    fn server(message: &str) -> Error {
        let error = ServerError::new(ErrorCode::InvalidSql, message).with_hint("a hint");
        Error::Link(kalam_link::Error::Server {
            error,
            completed: Vec::new(),
        })
    }

    fn check(message: &str, sql: &str, file: Option<&str>, expected: &str) {
        let origin = Origin { file, line: 10 };
        let text = render(&server(message), Some(sql), origin, ColorMode::Plain);
        assert_eq!(text, expected);
    }

    #[test]
    fn error_position_is_marked_under_the_statement() {
        check(
            "expected an expression at line 2, column 4",
            "SELECT 1,\n日 x",
            Some("a.sql"),
            "a.sql:11: error: expected an expression at line 2, column 4 [INVALID_SQL]\n\
             2 │ 日 x\n  │     ^\nhint: a hint\n",
        );
    }

    #[test]
    fn message_without_a_position_has_no_excerpt() {
        check(
            "table not found: `t`",
            "SELECT 1",
            None,
            "error: table not found: `t` [INVALID_SQL]\nhint: a hint\n",
        );
        check(
            "'\u{1b}]0;title\u{7}' is no number",
            "SELECT 1",
            None,
            "error: '\\u{1b}]0;title\\u{7}' is no number [INVALID_SQL]\nhint: a hint\n",
        );
        check(
            "line 7, column 1 is beyond",
            "SELECT 1",
            None,
            "error: line 7, column 1 is beyond [INVALID_SQL]\nhint: a hint\n",
        );
    }
}
