//! `kalam` without a subcommand: starts the interactive prompt, or runs the SQL from `-c`, `-f` or standard input.

mod args;

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::Path;
use std::process::ExitCode;

use kalam_cli_common::color::color_mode;
use kalam_link::Json;

use crate::connection::{self, ConnectionArgs, ConnectionDefaults, UserDirectories};
use crate::error::Error;
use crate::output::{Header, Style};
use crate::repl;
use crate::shell::{
    Confirmation, Flow, Interrupts, Messages, Mode, OnError, OutputSink, Pager, ScriptInput, Shell,
    Timing, TransactionBlock,
};

pub use args::{Source, SqlArgs};

/// Connects, then runs the sources or the interactive prompt.
///
/// # Errors
///
/// Fails if the session cannot start, a statement fails or the session is aborted.
pub async fn run(
    script: SqlArgs,
    connection: &ConnectionArgs,
    sources: Vec<Source>,
) -> Result<ExitCode, Error> {
    let mut sources = sources;
    let terminal = std::io::stdin().is_terminal();
    if sources.is_empty() && !terminal {
        sources.push(Source::File("-".into()));
    }
    let prompt = sources.is_empty();
    let mut shell = start(script, connection, prompt).await?;
    let outcome = if prompt {
        repl::run(&mut shell).await
    } else {
        run_sources(&mut shell, &sources).await
    };
    let sink = std::mem::replace(&mut shell.sink, OutputSink::Stdout);
    sink.finish()?;
    // Exiting closes the WebSocket, which rolls back.
    let is_in_transaction = !shell.transaction.is_outside();
    if prompt && is_in_transaction {
        shell.print_message("The open transaction was rolled back.");
    }
    match outcome {
        Ok(()) if is_in_transaction && !prompt => Err(Error::OpenTransaction),
        Ok(()) if shell.failures == 0 => Ok(ExitCode::SUCCESS),
        Ok(()) => Err(Error::Reported),
        Err(error) => Err(error),
    }
}

async fn run_sources(shell: &mut Shell, sources: &[Source]) -> Result<(), Error> {
    for source in sources {
        let outcome = match source {
            Source::Text(text) => shell.run(ScriptInput { text, file: None }).await,
            Source::File(path) => shell.run_file(path).await,
        };
        match outcome {
            Ok(Flow::Quit) => break,
            Ok(Flow::Continue) => {}
            Err(Error::Reported) if shell.on_error == OnError::Continue => shell.failures += 1,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn start(script: SqlArgs, connection: &ConnectionArgs, prompt: bool) -> Result<Shell, Error> {
    let directories = UserDirectories::from_environment();
    let target = connection::resolve(connection, &ConnectionDefaults::load(&directories)?)?;
    let (client, target) = connection::open(target, &directories).await?;
    let sink = match script.output.as_deref() {
        Some(path) if path != Path::new("-") => OutputSink::file(path)?,
        _ => OutputSink::Stdout,
    };
    let colors_for = |terminal: bool| color_mode(script.color, terminal);
    let on_screen = std::io::stdout().is_terminal() && matches!(sink, OutputSink::Stdout);
    let can_confirm = prompt || (std::io::stdin().is_terminal() && std::io::stderr().is_terminal());
    let format = script.format();
    Ok(Shell {
        client,
        target,
        ca_cert: connection.ca_cert.clone(),
        directories,
        namespace: script.namespace,
        transaction: TransactionBlock::Outside,
        params: script.params.iter().map(|value| parameter(value)).collect(),
        variables: script.variables.into_iter().collect::<BTreeMap<_, _>>(),
        style: Style {
            format,
            null: "NULL".to_owned(),
            header: if script.tuples_only {
                Header::Hidden
            } else {
                Header::Shown
            },
            colors: colors_for(on_screen),
        },
        pager: if prompt { Pager::On } else { Pager::Off },
        timing: if script.timing {
            Timing::Shown
        } else {
            Timing::Hidden
        },
        messages: if script.quiet || script.tuples_only {
            Messages::Hidden
        } else {
            Messages::Shown
        },
        confirmation: if can_confirm && !script.yes {
            Confirmation::Ask
        } else {
            Confirmation::None
        },
        on_error: script.on_error,
        sink,
        colors: colors_for(std::io::stderr().is_terminal()),
        last: None,
        unfinished: None,
        includes: 0,
        failures: 0,
        mode: if prompt { Mode::Prompt } else { Mode::Script },
        interrupts: Interrupts::listen()?,
    })
}

/// Converts the value of `--param` to JSON.
///
/// Valid JSON such as `7`, `true`, `null` or `"7"` is parsed, and anything else is sent as a string. Values that
/// parsing would alter are sent as strings too: objects, whose key order would change, and numbers with more digits
/// than a DOUBLE holds.
pub fn parameter(value: &str) -> Json {
    let is_kept = |json: &Json| match json {
        Json::Object(_) => false,
        // Most columns accept an array as a string. BYTES does not, because it reads strings as base64, so byte arrays
        // stay JSON.
        Json::Array(_) => serde_json::from_str::<Vec<u8>>(value).is_ok(),
        Json::Number(number) if number.is_f64() => digits(value) == digits(&number.to_string()),
        _ => true,
    };
    let json: Option<Json> = serde_json::from_str(value).ok();
    json.filter(is_kept)
        .unwrap_or_else(|| Json::String(value.to_owned()))
}

/// Returns the significant digits of a number: `15` for both `0.0150` and `1.5e2`.
fn digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let digits = mantissa.replace(|c: char| !c.is_ascii_digit(), "");
    digits.trim_matches('0').to_owned()
}
