//! What the user typed: the grammar of the command line. What it means is `settings.rs`' and the subcommands' affair.

use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{
    ArgMatches, Args as ClapArgs, CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
    ValueEnum,
};
use kalam_cli_common::color::Color;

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

/// Which server, and as whom.
#[derive(ClapArgs, Clone, Debug, Default)]
#[command(next_help_heading = "Connection")]
pub struct Connection {
    /// Address of the server, such as http://127.0.0.1:8080
    #[arg(long, global = true, env = "KALAM_URL", value_name = "URL")]
    pub url: Option<String>,
    /// Name or address of the server's machine
    #[arg(long, short = 'H', global = true, value_name = "HOST")]
    pub host: Option<String>,
    /// Its port [default: 8080]
    #[arg(long, short = 'P', global = true, value_name = "PORT")]
    pub port: Option<u16>,
    /// Who signs in
    #[arg(
        long,
        short = 'u',
        global = true,
        env = "KALAM_USER",
        value_name = "NAME"
    )]
    pub user: Option<String>,
    /// The password; without it the saved one is taken, or asked for
    #[arg(
        long,
        global = true,
        env = "KALAM_PASSWORD",
        hide_env_values = true,
        value_name = "PASSWORD"
    )]
    pub password: Option<String>,
    /// A token instead of user and password
    #[arg(
        long,
        global = true,
        env = "KALAM_TOKEN",
        hide_env_values = true,
        value_name = "JWT"
    )]
    pub token: Option<String>,
    /// A login that `kalam login` saved
    #[arg(
        long,
        short = 'i',
        global = true,
        env = "KALAM_INSTANCE",
        value_name = "NAME"
    )]
    pub instance: Option<String>,
}

/// What runs, and how its results look.
#[derive(ClapArgs, Clone, Debug)]
#[command(next_help_heading = "Statements")]
pub struct Script {
    /// Run statements or a \command and exit; may be repeated
    #[arg(long, short = 'c', value_name = "SQL")]
    pub command: Vec<String>,
    /// Run a file, or standard input for `-`, and exit; may be repeated
    #[arg(long, short = 'f', value_name = "FILE")]
    pub file: Vec<PathBuf>,
    /// Value of $1, $2, … in the order given: JSON where it reads as such, else text
    #[arg(
        long = "param",
        short = 'p',
        value_name = "VALUE",
        allow_hyphen_values = true
    )]
    pub params: Vec<String>,
    /// Value of :NAME in statements
    #[arg(long = "set", short = 'v', value_name = "NAME=VALUE", value_parser = assignment)]
    pub variables: Vec<(String, String)>,
    /// Namespace of names without one
    #[arg(long, short = 'n', value_name = "NAMESPACE")]
    pub namespace: Option<String>,
    /// How results are written
    #[arg(
        long,
        short = 'F',
        value_enum,
        default_value = "table",
        value_name = "FORMAT"
    )]
    pub format: Format,
    /// Write results to a file instead of standard output
    #[arg(long, short = 'o', value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// What follows a statement that failed
    #[arg(long, value_enum, default_value = "stop", value_name = "ACTION")]
    pub on_error: OnError,
    /// Do not ask before statements that change or drop a whole table
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Only results and errors: no counts, no messages
    #[arg(long, short = 'q')]
    pub quiet: bool,
    /// Show how long each statement took
    #[arg(long)]
    pub timing: bool,
    /// Colours
    #[arg(long, value_enum, default_value = "auto", value_name = "WHEN")]
    pub color: Color,
}

/// How results are written.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Aligned columns with lines
    Table,
    /// One line a cell
    Expanded,
    /// An array of objects for each result
    Json,
    /// One object a line
    Ndjson,
    /// RFC 4180, with a header
    Csv,
    /// A table for documents
    Markdown,
}

/// What follows a statement that failed.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// End with exit code 1
    Stop,
    /// Go on with the next statement, and end with exit code 1
    Continue,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    Import(Box<crate::transfer::import::Args>),
    Export(crate::transfer::export::Args),
    #[cfg(target_os = "linux")]
    Bench(Box<kalam_cli_common::bench_args::Args>),
    Doctor(crate::doctor::Args),
    Gen(crate::codegen::Args),
    /// Save a login, so that `--instance NAME` or plain `kalam` uses it
    Login(Login),
    /// Forget a saved login
    Logout(Logout),
    /// Print a completion script for a shell
    Completions {
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Print the manual page, or that of a command
    Man {
        /// Such as `import` or `bench run`
        command: Vec<String>,
    },
}

#[derive(ClapArgs, Debug)]
pub struct Login {
    /// What to call it; `default` is taken when nothing else says where to connect
    #[arg(default_value = "default")]
    pub name: String,
}

#[derive(ClapArgs, Debug)]
pub struct Logout {
    #[arg(default_value = "default")]
    pub name: String,
}

/// One thing to run, in the order in which `-c` and `-f` stood.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Text(String),
    File(PathBuf),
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
        args.connection.put_before_environment(matches)?;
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
            Self::Logout(_) | Self::Completions { .. } | Self::Man { .. } => false,
        }
    }
}

/// Options that say the same in other ways, each with those that it excludes.
const EXCLUSIVE: [(&str, &[&str]); 3] = [
    ("url", &["host", "port", "instance"]),
    ("instance", &["host", "port"]),
    ("token", &["user", "password"]),
];

impl Connection {
    /// Drops what the environment says where options say it in another way. Only options can contradict each other.
    fn put_before_environment(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let typed = |name: &str| matches.value_source(name) == Some(ValueSource::CommandLine);
        for (option, others) in EXCLUSIVE {
            if let Some(other) = others.iter().find(|other| typed(option) && typed(other)) {
                let problem = format!("the argument '--{option}' cannot be used with '--{other}'");
                return Err(Args::command().error(ErrorKind::ArgumentConflict, problem));
            }
        }
        let keep = |value: &mut Option<String>, name: &str, others: &[&str]| {
            // An empty variable says nothing.
            let is_empty = value.as_deref() == Some("");
            if !typed(name) && (is_empty || others.iter().any(|other| typed(other))) {
                *value = None;
            }
        };
        keep(&mut self.url, "url", &["host", "port", "instance"]);
        keep(&mut self.instance, "instance", &["url", "host", "port"]);
        keep(&mut self.user, "user", &["instance"]);
        keep(&mut self.password, "password", &["instance"]);
        keep(&mut self.token, "token", &["instance", "user", "password"]);
        Ok(())
    }
}

impl Script {
    fn sources(&self, matches: &ArgMatches) -> Vec<Source> {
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
    let (name, value) = text.split_once('=').ok_or("NAME=VALUE is wanted")?;
    if !crate::script_parser::is_variable_name(name) {
        return Err(format!("`{name}` is not a name: letters, digits and _ are"));
    }
    Ok((name.to_owned(), value.to_owned()))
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
