//! `kalam`: the shell of KalamDB. Errors and broken pipes are handled here alone.

mod args;
// The benchmark needs epoll and /proc.
#[cfg(target_os = "linux")]
mod bench;
mod codegen;
mod connection;
mod doctor;
mod error;
mod error_report;
mod login;
mod output;
mod panic_hook;
mod repl;
mod run_sql;
mod script_parser;
mod shell;
mod transfer;

use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;

use clap::CommandFactory as _;
use kalam_cli_common::color::{Color, paint};

use crate::args::{Args, Command};
use crate::error::Error;
use crate::error_report::Origin;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    panic_hook::restore_terminal_on_panic();
    let (args, sources) = Args::read();
    let color = args.script.color;
    // One thread for the socket and timers: the prompt blocks the main one.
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
        // Whoever read our output has enough of it.
        Err(error) if error.is_broken_pipe() => ExitCode::SUCCESS,
        Err(error) => {
            tell(&error, color);
            error.exit_code()
        }
    }
}

async fn dispatch(args: Args, sources: Vec<args::Source>) -> Result<ExitCode, Error> {
    match args.subcommand {
        None => run_sql::run(args, sources).await,
        Some(Command::Import(import)) => transfer::import::run(import, &args.connection).await,
        Some(Command::Export(export)) => transfer::export::run(export, &args.connection).await,
        #[cfg(target_os = "linux")]
        Some(Command::Bench(_)) => Err(bench::exec()),
        Some(Command::Doctor(doctor)) => doctor::run(doctor, &args.connection).await,
        Some(Command::Gen(generate)) => codegen::run(generate, &args.connection).await,
        Some(Command::Login(login)) => login::save(&args.connection, &login.name).await,
        Some(Command::Logout(login)) => login::forget(&login.name),
        Some(Command::Completions { shell }) => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut Args::command(), "kalam", &mut text);
            print(&text)
        }
        Some(Command::Man { command }) => print(&manual(&command)?),
    }
}

/// The page of the program, or of one of its commands.
fn manual(words: &[String]) -> Result<Vec<u8>, Error> {
    let mut program = Args::command().disable_help_subcommand(true);
    // Gives the commands their whole names and the options that all of them take.
    program.build();
    let mut page = &program;
    for word in words {
        page = page.find_subcommand(word).ok_or_else(|| Error::Command {
            message: format!("there is no command `kalam {}`", words.join(" ")),
        })?;
    }
    let mut text = Vec::new();
    clap_mangen::Man::new(page.clone())
        .render(&mut text)
        .map_err(Error::Output)?;
    Ok(text)
}

fn print(text: &[u8]) -> Result<ExitCode, Error> {
    let mut stdout = io::stdout().lock();
    stdout
        .write_all(text)
        .and_then(|()| stdout.flush())
        .map_err(Error::Output)?;
    Ok(ExitCode::SUCCESS)
}

fn tell(error: &Error, color: Color) {
    if matches!(
        error,
        Error::Reported | Error::ConnectionLost | Error::Interrupted
    ) {
        return;
    }
    let paint = paint(color, io::stderr().is_terminal());
    let origin = Origin {
        file: None,
        line: 1,
    };
    let text = error_report::render(error, None, origin, paint);
    let _ = io::stderr().lock().write_all(text.as_bytes());
}
