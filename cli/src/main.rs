//! `kalam`, the command-line client for KalamDB. This module dispatches to a command and turns its outcome into an exit
//! code.
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `args` | Defines the command line. |
//! | `panic_hook` | Restores the terminal after a panic. |
//! | `bench` | Starts `kalam-bench`. |
//! | `doctor` | Checks a server. |
//! | `login` | Saves and removes logins. |
//! | `man_and_completions` | Generates the manual page and shell completions. |
//! | `postgres_import` | Imports a PostgreSQL database. |
//! | `project` | Creates and runs a web app. |
//! | `dump` | Writes a schema as SQL. |
//! | `file` | Uploads and downloads files. |
//! | `run_sql` | Runs scripts, or starts the prompt. |
//! | `repl` | Provides the interactive prompt. |
//! | `shell` | Runs statements and meta-commands. |
//! | `migrate` | Applies migrations. |
//! | `codegen` | Generates TypeScript types. |
//! | `import_export` | Imports and exports data files. |
//! | `catalog` | Reads the names and signatures of database objects. |
//! | `connection` | Chooses the server and the credentials. |
//! | `script_parser` | Splits a script into statements and meta-commands. |
//! | `sql_file` | Decodes SQL files, and reads old dumps. |
//! | `format_error` | Formats errors. |
//! | `output` | Formats query results. |
//! | `terminal` | Reads the terminal's settings. |
//! | `error` | Defines the error type. |

mod args;
// The benchmark needs epoll and /proc.
#[cfg(target_os = "linux")]
mod bench;
mod catalog;
mod codegen;
mod connection;
mod doctor;
mod dump;
mod error;
mod file;
mod format_error;
mod import_export;
mod login;
mod man_and_completions;
mod migrate;
mod output;
mod panic_hook;
mod postgres_import;
mod project;
mod repl;
mod run_sql;
mod script_parser;
mod shell;
mod sql_file;
mod terminal;

use std::process::ExitCode;

use clap::CommandFactory as _;

use crate::args::{Args, Command};
use crate::connection::connect;
use crate::error::Error;
use crate::format_error::print_error;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    panic_hook::restore_terminal_on_panic();
    let (args, sources) = Args::read();
    let color = args.script.color;
    // One worker thread drives the socket and the timers, because the line editor blocks the main thread.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(dispatch(args, sources)),
        Err(error) => Err(Error::Terminal(error)),
    };
    match outcome {
        Ok(code) => code,
        // The reader closed the pipe, as `head` does. That is not a failure.
        Err(error) if error.is_broken_pipe() => ExitCode::SUCCESS,
        Err(error) => {
            print_error(&error, color);
            error.exit_code()
        }
    }
}

async fn dispatch(args: Args, sources: Vec<run_sql::Source>) -> Result<ExitCode, Error> {
    let connection = &args.connection;
    Ok(match args.subcommand {
        None => run_sql::run(args.script, connection, sources).await?,
        Some(Command::Init(init)) => project::init::run(&init)?,
        Some(Command::Dev(dev)) => project::dev::run(&dev, args.script.color).await?,
        Some(Command::Import(import)) => {
            import_export::import::run(import, &connect(connection).await?).await?
        }
        Some(Command::ImportPostgres(import)) => postgres_import::run(&import, connection).await?,
        Some(Command::Export(export)) => {
            import_export::export::run(export, &connect(connection).await?).await?
        }
        Some(Command::File(file)) => file::run(file, &connect(connection).await?).await?,
        Some(Command::Migrate(migrate)) => {
            migrate::run(migrate, connection, args.script.color).await?
        }
        Some(Command::Dump(dump)) => dump::run(dump, &connect(connection).await?).await?,
        #[cfg(target_os = "linux")]
        Some(Command::Bench(_)) => return Err(bench::exec()),
        Some(Command::Doctor(doctor)) => doctor::run(doctor, connection).await?,
        Some(Command::Gen(generate)) => {
            codegen::run(generate, &connect(connection).await?).await?;
            ExitCode::SUCCESS
        }
        Some(Command::Login(login)) => login::save(connection, &login.name).await?,
        Some(Command::Logout(login)) => login::remove(&login.name)?,
        Some(Command::Completions(completions)) => {
            man_and_completions::completions(&completions, Args::command())?
        }
        Some(Command::Man(man)) => man_and_completions::man_page(&man, Args::command())?,
    })
}
