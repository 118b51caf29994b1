//! The top-level command-line parser. Each command defines its own arguments; this module assembles them and rejects
//! combinations that would have no effect.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args as _, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::connection::ConnectionArgs;
use crate::postgres_import;
use crate::run_sql::{Source, SqlArgs};
use crate::{
    codegen, doctor, dump, file, import_export, login, man_and_completions, migrate, project,
};

const EXAMPLES: &str = "\
Examples:
  kalam                                        open an interactive shell on the local server
  kalam -c 'SELECT * FROM chat.messages'       run a statement and exit
  kalam --format csv -f report.sql > out.csv   run a script
  kalam -c 'SUBSCRIBE TO chat.messages'        print a table's changes until Ctrl-C

Exit codes: 0 success, 1 a statement failed, 2 invalid arguments, 3 connection or sign-in failed,\n130 interrupted.
In the interactive shell, type \\? to list the commands.";

/// The command-line client for KalamDB.
#[derive(Parser, Debug)]
#[command(name = "kalam", version, after_help = EXAMPLES, max_term_width = 100, subcommand_negates_reqs = true)]
pub struct Args {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub script: SqlArgs,
    #[command(subcommand)]
    pub subcommand: Option<Command>,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    Init(project::init::Args),
    Dev(project::dev::Args),
    Import(Box<import_export::import::Args>),
    #[command(name = postgres_import::COMMAND, hide = true)]
    ImportPostgres(postgres_import::Args),
    Export(import_export::export::Args),
    File(file::Args),
    Migrate(migrate::Args),
    Dump(dump::Args),
    #[cfg(target_os = "linux")]
    Bench(Box<kalam_cli_common::bench_args::Args>),
    Doctor(doctor::Args),
    Gen(codegen::Args),
    /// Save a login for use with `--instance NAME` or as the default
    Login(login::LoginArgs),
    /// Remove a saved login
    Logout(login::LogoutArgs),
    /// Print a completion script for a shell
    Completions(man_and_completions::CompletionsArgs),
    /// Print the man page of kalam or of one command
    Man(man_and_completions::ManArgs),
}

impl Args {
    /// Parses the command line. Exits with code 2 after a usage error, or with 0 after `--help`.
    #[must_use]
    pub fn read() -> (Self, Vec<Source>) {
        let mut words = Vec::from_iter(std::env::args_os());
        // An import from a database has other options than that of a file, so it is a command of its own.
        if let Some(at) = words.iter().position(|word| word == "import")
            && words[at..].iter().any(|word| postgres_import::is_url(word))
        {
            words[at] = postgres_import::COMMAND.into();
        }
        let matches = Self::command().get_matches_from(words);
        Self::from_matches(&matches).unwrap_or_else(|error| error.exit())
    }

    fn from_matches(matches: &ArgMatches) -> Result<(Self, Vec<Source>), clap::Error> {
        let mut args = Self::from_arg_matches(matches)?;
        if let Some(command) = &args.subcommand {
            command.reject_unused_options(matches)?;
        }
        args.connection
            .override_environment(matches)
            .map_err(|problem| Self::command().error(ErrorKind::ArgumentConflict, problem))?;
        let sources = args.script.sources(matches);
        Ok((args, sources))
    }
}

impl Command {
    /// Rejects top-level options that would have no effect on this subcommand. Values from environment variables are
    /// allowed.
    fn reject_unused_options(&self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let script = SqlArgs::augment_args(clap::Command::new("kalam"));
        let mut unused: Vec<_> = script.get_arguments().collect();
        // `--color` also applies to the error messages of every subcommand.
        unused.retain(|argument| argument.get_id() != "color");
        let connection = ConnectionArgs::augment_args(clap::Command::new("kalam"));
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
            "`kalam {name}` does not accept the top-level option '--{option}'; see `kalam {name} --help`"
        );
        Err(Args::command().error(ErrorKind::ArgumentConflict, problem))
    }

    /// Returns whether the subcommand uses the connection options.
    fn connects(&self) -> bool {
        match self {
            Self::Import(_)
            | Self::ImportPostgres(_)
            | Self::Export(_)
            | Self::File(_)
            | Self::Migrate(_)
            | Self::Dump(_)
            | Self::Doctor(_)
            | Self::Gen(_)
            | Self::Login(_) => true,
            #[cfg(target_os = "linux")]
            Self::Bench(_) => false,
            Self::Init(_)
            | Self::Dev(_)
            | Self::Logout(_)
            | Self::Completions(_)
            | Self::Man(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        Args::command().debug_assert();
    }

    #[test]
    fn options_without_effect_are_rejected() {
        let check = |line: &str, problem: Option<&str>| {
            let matches = Args::command().get_matches_from(line.split(' '));
            let rejected = Args::from_matches(&matches)
                .err()
                .map(|error| error.to_string());
            match problem {
                Some(part) => assert!(rejected.unwrap().contains(part), "{line}"),
                None => assert_eq!(rejected, None, "{line}"),
            }
        };
        check("kalam -n chat import m.csv --into m", Some("--namespace"));
        check("kalam -F ndjson export t", Some("--format"));
        check("kalam bench run --url http://other:8080", Some("--url"));
        check("kalam --color never export t --format csv", None);
        check("kalam export t --url http://other:8080", None);
    }

    #[test]
    fn commands_and_files_run_in_the_order_given() {
        let line = ["kalam", "-c", "a", "-f", "b", "-c", "c"];
        let matches = Args::command().get_matches_from(line);
        let (_, sources) = Args::from_matches(&matches).unwrap();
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
