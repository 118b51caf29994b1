//! Coloured terminal output: the `--color` option and the `NO_COLOR` environment variable.

use clap::ValueEnum;
use nu_ansi_term::{Color as AnsiColor, Style};

/// The value of the `--color` option.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Color {
    /// On a terminal, unless NO_COLOR is set
    Auto,
    Always,
    Never,
}

/// Whether output is coloured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColorMode {
    Plain,
    Colored,
}

impl ColorMode {
    /// Returns `text` in the given style, or unchanged if colours are off.
    #[must_use]
    pub fn apply(self, style: Style, text: &str) -> String {
        match self {
            Self::Plain => text.to_owned(),
            Self::Colored => style.paint(text).to_string(),
        }
    }

    /// Returns the `error:` prefix of an error message.
    #[must_use]
    pub fn error_label(self) -> String {
        self.apply(Style::new().fg(AnsiColor::Red).bold(), "error:")
    }
}

/// Decides whether to colour a stream, given the `--color` option and whether the stream is a terminal.
#[must_use]
pub fn color_mode(color: Color, terminal: bool) -> ColorMode {
    let colored = match color {
        Color::Always => true,
        Color::Never => false,
        Color::Auto => {
            terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
        }
    };
    if colored {
        ColorMode::Colored
    } else {
        ColorMode::Plain
    }
}
