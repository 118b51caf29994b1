//! What the user typed: the grammar of the command line. What it means is `settings.rs`' and the subcommands' affair.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args as _, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::connection::Connection;
use crate::run_sql::{Script, Source};
use crate::{codegen, doctor, login, manual, transfer};

const EXAMPLES: &str = "\
Examples:
  kalam                                        a prompt, at the server on this machine
  kalam -c 'SELECT * FROM chat.messages'       run a statement and exit
  kalam --format csv -f report.sql > out.csv   run a script
  kalam -c 'SUBSCRIBE TO chat.messages'        follow a table until Ctrl-C

Exit codes: 0 success, 1 a statement failed, 2 wrong arguments, 3 no connection or no sign-in, 130 interrupted.
In the prompt, \\? lists its commands.";

/// The shell of KalamDB.
#[derive(Parser, Debug)]
#[command(name = "kalam", version, after_help = EXAMPLES, max_term_width = 100, subcommand_negates_reqs = true)]
pub struct Args {
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub script: Script,
    #[command(subcommand)]
    pub subcommand: Option<Command>,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    Import(Box<transfer::import::Args>),
    Export(transfer::export::Args),
    #[cfg(target_os = "linux")]
    Bench(Box<kalam_cli_common::bench_args::Args>),
    Doctor(doctor::Args),
    Gen(codegen::Args),
    /// Save a login, so that `--instance NAME` or plain `kalam` uses it
    Login(login::LoginArgs),
    /// Forget a saved login
    Logout(login::LogoutArgs),
    /// Print a completion script for a shell
    Completions(manual::CompletionsArgs),
    /// Print the manual page, or that of a command
    Man(manual::ManArgs),
}

impl Args {
    /// Reads the command line, or prints what is wrong with it and exits with 2 (with 0 after `--help`).
    #[must_use]
    pub fn read() -> (Self, Vec<Source>) {
        let matches = Self::command().get_matches();
        Self::of(&matches).unwrap_or_else(|error| error.exit())
    }

    fn of(matches: &ArgMatches) -> Result<(Self, Vec<Source>), clap::Error> {
        let mut args = Self::from_arg_matches(matches)?;
        if let Some(command) = &args.subcommand {
            command.refuse_unused(matches)?;
        }
        args.connection
            .put_before_environment(matches)
            .map_err(|problem| Self::command().error(ErrorKind::ArgumentConflict, problem))?;
        let sources = args.script.sources(matches);
        Ok((args, sources))
    }
}

impl Command {
    /// Options of `kalam` itself that would do nothing for this command. Values of the environment may.
    fn refuse_unused(&self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let script = Script::augment_args(clap::Command::new("kalam"));
        let mut unused: Vec<_> = script.get_arguments().collect();
        // Errors of all commands have colours.
        unused.retain(|argument| argument.get_id() != "color");
        let connection = Connection::augment_args(clap::Command::new("kalam"));
        if !self.connects() {
            unused.extend(connection.get_arguments());
        }
        let typed =
            |id: &clap::Id| matches.value_source(id.as_str()) == Some(ValueSource::CommandLine);
        let Some(argument) = unused.iter().find(|argument| typed(argument.get_id())) else {
            return Ok(());
        };
        let name = matches.subcommand_name().unwrap_or_default();
        let option = argument.get_long().unwrap_or_default();
        let problem = format!(
            "`kalam {name}` does not take the '--{option}' of `kalam`; see `kalam {name} --help`"
        );
        Err(Args::command().error(ErrorKind::ArgumentConflict, problem))
    }

    /// Whether it talks to the server that the options name.
    fn connects(&self) -> bool {
        match self {
            Self::Import(_) | Self::Export(_) | Self::Doctor(_) | Self::Gen(_) | Self::Login(_) => {
                true
            }
            #[cfg(target_os = "linux")]
            Self::Bench(_) => false,
            Self::Logout(_) | Self::Completions(_) | Self::Man(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grammar_is_sound() {
        Args::command().debug_assert();
    }

    #[test]
    fn options_that_would_do_nothing_are_refused() {
        let check = |line: &str, problem: Option<&str>| {
            let matches = Args::command().get_matches_from(line.split(' '));
            let refused = Args::of(&matches).err().map(|error| error.to_string());
            match problem {
                Some(part) => assert!(refused.unwrap().contains(part), "{line}"),
                None => assert_eq!(refused, None, "{line}"),
            }
        };
        check("kalam -n chat import m.csv --into m", Some("--namespace"));
        check("kalam -F ndjson export t", Some("--format"));
        check("kalam bench run --url http://other:8080", Some("--url"));
        check("kalam --color never export t --format csv", None);
        check("kalam export t --url http://other:8080", None);
    }

    #[test]
    fn texts_and_files_run_in_the_order_given() {
        let line = ["kalam", "-c", "a", "-f", "b", "-c", "c"];
        let matches = Args::command().get_matches_from(line);
        let (_, sources) = Args::of(&matches).unwrap();
        assert_eq!(
            sources,
            [
                Source::Text("a".into()),
                Source::File("b".into()),
                Source::Text("c".into())
            ]
        );
    }
}
