//! The options that select the statements to run and the format of their results.

use std::path::PathBuf;

use clap::{ArgMatches, Args as ClapArgs};
use kalam_cli_common::color::Color;

use crate::output::Format;
use crate::shell::OnError;

/// The options for running SQL and displaying its results.
#[derive(ClapArgs, Clone, Debug)]
#[command(next_help_heading = "Statements")]
pub struct SqlArgs {
    /// Run SQL or a \command and exit; can be repeated
    #[arg(long, short = 'c', value_name = "SQL", allow_hyphen_values = true)]
    pub command: Vec<String>,
    /// Run a file (`-` for standard input) and exit; can be repeated
    #[arg(long, short = 'f', value_name = "FILE")]
    pub file: Vec<PathBuf>,
    /// Value for $1, $2, … in order; parsed as JSON if possible, otherwise a string
    #[arg(
        long = "param",
        short = 'p',
        value_name = "VALUE",
        allow_hyphen_values = true
    )]
    pub params: Vec<String>,
    /// Set a variable that statements use as :NAME
    #[arg(long = "set", short = 'v', value_name = "NAME=VALUE", value_parser = assignment)]
    pub variables: Vec<(String, String)>,
    /// Default namespace for unqualified names
    #[arg(long, short = 'n', value_name = "NAMESPACE")]
    pub namespace: Option<String>,
    /// Output format
    #[arg(
        long,
        short = 'F',
        value_enum,
        default_value = "table",
        value_name = "FORMAT"
    )]
    format: Format,
    /// Same as `--format unaligned`
    #[arg(long, short = 'A', conflicts_with = "format")]
    no_align: bool,
    /// Same as `--format expanded`
    #[arg(long, short = 'x', conflicts_with_all = ["format", "no_align"])]
    expanded: bool,
    /// Print only rows, without column names or counts
    #[arg(long, short = 't')]
    pub tuples_only: bool,
    /// Write results to a file instead of standard output
    #[arg(long, short = 'o', value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Action to take when a statement fails
    #[arg(long, value_enum, default_value = "stop", value_name = "ACTION")]
    pub on_error: OnError,
    /// Do not ask for confirmation before changing or dropping a whole table
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Print only results and errors, without row counts or messages
    #[arg(long, short = 'q')]
    pub quiet: bool,
    /// Show how long each statement took
    #[arg(long)]
    pub timing: bool,
    /// When to use colours
    #[arg(long, value_enum, default_value = "auto", value_name = "WHEN")]
    pub color: Color,
}

/// One `-c` or `-f` argument. Sources run in command-line order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Text(String),
    File(PathBuf),
}

impl SqlArgs {
    pub fn format(&self) -> Format {
        match (self.no_align, self.expanded) {
            (true, _) => Format::Unaligned,
            (_, true) => Format::Expanded,
            _ => self.format,
        }
    }

    pub fn sources(&self, matches: &ArgMatches) -> Vec<Source> {
        let at = |name| matches.indices_of(name).into_iter().flatten();
        let texts = self.command.iter().cloned().map(Source::Text);
        let files = self.file.iter().cloned().map(Source::File);
        let mut placed: Vec<(usize, Source)> = at("command")
            .zip(texts)
            .chain(at("file").zip(files))
            .collect();
        placed.sort_by_key(|(index, _)| *index);
        placed.into_iter().map(|(_, source)| source).collect()
    }
}

fn assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    if !crate::script_parser::is_variable_name(name) {
        return Err(format!(
            "`{name}` is not a valid variable name: use letters, digits and _"
        ));
    }
    Ok((name.to_owned(), value.to_owned()))
}
