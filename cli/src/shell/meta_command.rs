//! The meta-commands (`\commands`), defined once for parsing, help and completion.

use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser, ValueEnum};

use crate::error::Error;
use crate::output::Format;

/// A parsed meta-command.
#[derive(Parser, Clone, Debug, PartialEq)]
#[command(
    name = "",
    no_binary_name = true,
    disable_help_flag = true,
    disable_help_subcommand = true
)]
pub enum MetaCommand {
    /// List the commands, or show help for one
    #[command(name = "?", alias = "help")]
    Help { command: Option<String> },
    /// Quit
    #[command(name = "q", alias = "quit")]
    Quit,
    /// Connect to a saved login, a URL or `-` (this server), optionally as another user; or use a namespace
    #[command(name = "connect", visible_alias = "c")]
    Connect {
        to: Option<String>,
        user: Option<String>,
    },
    /// Show the current server and user
    #[command(name = "conninfo")]
    ConnectionInfo,
    /// List saved logins and local servers
    #[command(name = "l")]
    Instances,
    /// List namespaces
    #[command(name = "dn")]
    Namespaces,
    /// List the tables and views of a namespace, or those that match a pattern such as chat.mess*
    #[command(name = "dt")]
    Tables { pattern: Option<String> },
    /// Like \dt, for views only
    #[command(name = "dv")]
    Views { pattern: Option<String> },
    /// Show a table's columns, constraints, indexes and triggers, or list tables
    #[command(name = "d")]
    Describe { table: Option<String> },
    /// Like \d, and also show the statements that create the table or view
    #[command(name = "d+")]
    DescribeFully { table: Option<String> },
    /// List functions and procedures
    #[command(name = "df")]
    Routines { pattern: Option<String> },
    /// Show the statements that create functions and procedures
    #[command(name = "df+")]
    RoutineDefinitions { pattern: Option<String> },
    /// List users
    #[command(name = "du")]
    Users,
    /// List the indexes of one table or of all
    #[command(name = "di")]
    Indexes { table: Option<String> },
    /// List background jobs
    #[command(name = "dj")]
    Jobs,
    /// List live queries
    #[command(name = "dlive")]
    LiveQueries,
    /// Toggle expanded output, with one line per value
    #[command(name = "x")]
    Expanded { state: Option<Expansion> },
    /// Toggle unaligned output
    #[command(name = "a")]
    Unaligned,
    /// Show how long statements take
    #[command(name = "timing")]
    Timing { state: Option<Switch> },
    /// Show only rows, without column names or counts
    #[command(name = "t")]
    TuplesOnly { state: Option<Switch> },
    /// Show or set the output format
    #[command(name = "format")]
    Format { format: Option<Format> },
    /// Show or change display settings
    #[command(name = "pset")]
    Setting {
        name: Option<Setting>,
        #[arg(allow_hyphen_values = true)]
        value: Option<String>,
    },
    /// Send results to a file or |program, or back to the screen
    #[command(name = "o")]
    Output { target: Option<String> },
    /// Copy rows: NS.TABLE [(COLUMNS)] from|to 'FILE', (SELECT …) to 'FILE'
    #[command(name = "copy")]
    Copy { what: String },
    /// Run a file
    #[command(name = "i")]
    Include { file: PathBuf },
    /// Edit the current or last statement, or a file, and run it if it changed
    #[command(name = "e")]
    Edit { file: Option<PathBuf> },
    /// Run the current or last statement, optionally into a file or |program
    #[command(name = "g")]
    Run { target: Option<String> },
    /// Like \g, with expanded output
    #[command(name = "gx")]
    RunExpanded,
    /// Show or set variables, which statements use as :NAME, :'NAME' and :"NAME"
    #[command(name = "set")]
    Set {
        name: Option<String>,
        #[arg(allow_hyphen_values = true)]
        value: Vec<String>,
    },
    /// Remove a variable
    #[command(name = "unset")]
    Unset { name: String },
    /// Repeat the current or last statement at an interval
    #[command(name = "watch")]
    Watch { seconds: Option<f64> },
    /// Print each change of a query until Ctrl-C
    #[command(name = "subscribe")]
    Subscribe {
        #[arg(allow_hyphen_values = true)]
        sql: String,
    },
    /// Show the live rows of a query full-screen until Ctrl-C
    #[command(name = "live")]
    Live {
        #[arg(allow_hyphen_values = true)]
        sql: String,
    },
    /// Print and acknowledge a topic's messages for a consumer group until Ctrl-C
    #[command(name = "consume")]
    Consume { topic: String, group: String },
    /// Show how a query is executed
    #[command(name = "explain")]
    Explain {
        #[arg(allow_hyphen_values = true)]
        sql: String,
    },
    /// Show the server's health
    #[command(name = "health")]
    Health,
    /// Show the nodes of the cluster
    #[command(name = "cluster")]
    Cluster,
    /// Print text
    #[command(name = "echo")]
    Echo {
        #[arg(allow_hyphen_values = true)]
        text: Vec<String>,
    },
}

/// The argument of a toggle command.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    On,
    Off,
}

/// The argument of `\x`.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expansion {
    On,
    Off,
    /// Only for results that are wider than the terminal
    Auto,
}

/// A display setting that `\pset` changes.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// Text to show for NULL
    Null,
    /// Use a pager for long results: on, off
    Pager,
    /// Show column names: on, off
    Header,
    /// Same as \format
    Format,
}

/// Commands whose argument is the unparsed rest of the line.
const RAW: [&str; 11] = [
    "copy",
    "subscribe",
    "live",
    "explain",
    "d",
    "d+",
    "df",
    "df+",
    "di",
    "dt",
    "dv",
];
/// Commands whose argument is an unparsed shell command if it starts with `|`.
const PIPES: [&str; 2] = ["o", "g"];

impl MetaCommand {
    /// Parses a meta-command line without its leading backslash.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownCommand`], or [`Error::Command`] with the command's usage.
    pub fn parse(line: &str) -> Result<Self, Error> {
        let line = line.trim().trim_end_matches(';').trim_end();
        let (name, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let rest = rest.trim();
        let mut words = vec![name.to_owned()];
        if RAW.contains(&name) || (PIPES.contains(&name) && rest.starts_with('|')) {
            words.extend((!rest.is_empty()).then(|| rest.to_owned()));
        } else {
            words.extend(split_words(rest)?);
        }
        Self::try_parse_from(words).map_err(|error| match error.kind() {
            ErrorKind::InvalidSubcommand | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                Error::UnknownCommand {
                    name: name.to_owned(),
                }
            }
            _ => Error::Command {
                message: format!("usage: {}", usage(name).unwrap_or_else(|| line.to_owned())),
            },
        })
    }

    /// Returns whether the command consumes the unterminated statement before it.
    #[must_use]
    pub fn takes_statement(&self) -> bool {
        matches!(
            self,
            Self::Run { .. } | Self::RunExpanded | Self::Watch { .. } | Self::Edit { file: None }
        )
    }

    /// Returns the usage and the description of every command, for `\?`.
    #[must_use]
    pub fn all() -> Vec<(String, String)> {
        let grammar = Self::command();
        let commands = grammar.get_subcommands();
        commands
            .map(|command| (usage_of(command), about(command)))
            .collect()
    }

    /// Returns the name and the description of every command, for completion.
    #[must_use]
    pub fn names() -> Vec<(String, String)> {
        let grammar = Self::command();
        let commands = grammar.get_subcommands();
        commands
            .map(|command| (command.get_name().to_owned(), about(command)))
            .collect()
    }

    /// Returns the detailed help for one command.
    #[must_use]
    pub fn explanation(name: &str) -> Option<String> {
        let name = name.trim_start_matches('\\');
        let grammar = Self::command();
        let command = grammar.find_subcommand(name)?;
        let mut text = format!("{}\n    {}\n", usage_of(command), about(command));
        for argument in command.get_arguments() {
            for value in argument.get_possible_values() {
                let help = value
                    .get_help()
                    .map(ToString::to_string)
                    .unwrap_or_default();
                text.push_str(format!("    {:<10} {help}", value.get_name()).trim_end());
                text.push('\n');
            }
        }
        Some(text)
    }
}

fn usage(name: &str) -> Option<String> {
    MetaCommand::command().find_subcommand(name).map(usage_of)
}

fn usage_of(command: &clap::Command) -> String {
    let mut text = format!("\\{}", command.get_name());
    for argument in command.get_positionals() {
        let name = argument.get_id().as_str().to_uppercase();
        let dots = if argument
            .get_num_args()
            .is_some_and(|count| count.max_values() > 1)
        {
            "…"
        } else {
            ""
        };
        if argument.is_required_set() {
            text.push_str(&format!(" {name}{dots}"));
        } else {
            text.push_str(&format!(" [{name}{dots}]"));
        }
    }
    text
}

fn about(command: &clap::Command) -> String {
    command
        .get_about()
        .map(ToString::to_string)
        .unwrap_or_default()
}

/// Splits arguments on whitespace, honouring quotes such as `'it''s'` and `"a b"`.
fn split_words(text: &str) -> Result<Vec<String>, Error> {
    let mut words = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(first) = chars.next() {
        if first.is_whitespace() {
            continue;
        }
        let mut word = String::new();
        if first == '\'' || first == '"' {
            loop {
                match chars.next() {
                    Some(c) if c == first && chars.peek() == Some(&first) => {
                        chars.next();
                        word.push(first);
                    }
                    Some(c) if c == first => break,
                    Some(c) => word.push(c),
                    None => {
                        return Err(Error::Command {
                            message: format!("{first} is not closed"),
                        });
                    }
                }
            }
        } else {
            word.push(first);
            while let Some(c) = chars.next_if(|c| !c.is_whitespace()) {
                word.push(c);
            }
        }
        words.push(word);
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        MetaCommand::command().debug_assert();
    }

    #[test]
    fn lines_are_parsed_into_commands() {
        let check = |line: &str, expected: MetaCommand| {
            assert_eq!(MetaCommand::parse(line).unwrap(), expected)
        };
        check("q", MetaCommand::Quit);
        check(
            "? d",
            MetaCommand::Help {
                command: Some("d".into()),
            },
        );
        check(
            "d chat.messages;",
            MetaCommand::Describe {
                table: Some("chat.messages".into()),
            },
        );
        check(
            "x on",
            MetaCommand::Expanded {
                state: Some(Expansion::On),
            },
        );
        check(
            "subscribe SELECT 'a  b' -- c",
            MetaCommand::Subscribe {
                sql: "SELECT 'a  b' -- c".into(),
            },
        );
        check(
            "set who 'it''s me'",
            MetaCommand::Set {
                name: Some("who".into()),
                value: vec!["it's me".into()],
            },
        );
        check(
            "set n -5",
            MetaCommand::Set {
                name: Some("n".into()),
                value: vec!["-5".into()],
            },
        );
        check(
            "echo -x y",
            MetaCommand::Echo {
                text: vec!["-x".into(), "y".into()],
            },
        );
        check(
            "o |sort -r 'x'",
            MetaCommand::Output {
                target: Some("|sort -r 'x'".into()),
            },
        );
        check(
            "d \"A b\".\"C\"",
            MetaCommand::Describe {
                table: Some("\"A b\".\"C\"".into()),
            },
        );
        check(
            "dt \"A b\"",
            MetaCommand::Tables {
                pattern: Some("\"A b\"".into()),
            },
        );
        check("watch 0.5", MetaCommand::Watch { seconds: Some(0.5) });
        check(
            "format csv",
            MetaCommand::Format {
                format: Some(Format::Csv),
            },
        );
    }

    #[test]
    fn invalid_commands_show_their_usage() {
        let check = |line: &str, expected: &str| {
            assert_eq!(MetaCommand::parse(line).unwrap_err().to_string(), expected)
        };
        check("nope", "unknown command `\\nope`");
        check("i", "usage: \\i FILE");
        check("x maybe", "usage: \\x [STATE]");
        check("live", "usage: \\live SQL");
        check("set a 'b", "' is not closed");
    }

    #[test]
    fn every_command_is_explained() {
        let names = MetaCommand::names();
        let all: Vec<String> = names
            .iter()
            .filter_map(|(name, _)| MetaCommand::explanation(name))
            .collect();
        assert_eq!(all.len(), names.len());
        insta::assert_snapshot!(all.join("\n"));
    }
}
