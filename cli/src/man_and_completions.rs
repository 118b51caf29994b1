//! `kalam man` and `kalam completions`, which are both generated from the command-line definition.

use std::process::ExitCode;

use crate::error::Error;

#[derive(clap::Args, Debug)]
pub struct CompletionsArgs {
    #[arg(value_enum)]
    shell: clap_complete::Shell,
}

#[derive(clap::Args, Debug)]
pub struct ManArgs {
    /// A command, such as `import` or `bench run`
    command: Vec<String>,
}

/// Prints the completion script for a shell.
pub fn completions(args: &CompletionsArgs, mut program: clap::Command) -> Result<ExitCode, Error> {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut program, "kalam", &mut text);
    print(&text)
}

/// Prints the man page of `kalam` or of one of its commands.
pub fn man_page(args: &ManArgs, program: clap::Command) -> Result<ExitCode, Error> {
    let words = &args.command;
    let mut program = program.disable_help_subcommand(true);
    // Building resolves the full command names and propagates the global options.
    program.build();
    let mut page = &program;
    for word in words {
        page = page.find_subcommand(word).ok_or_else(|| Error::Command {
            message: format!("unknown command `kalam {}`", words.join(" ")),
        })?;
    }
    let mut text = Vec::new();
    clap_mangen::Man::new(page.clone())
        .render(&mut text)
        .map_err(Error::Output)?;
    print(&text)
}

fn print(text: &[u8]) -> Result<ExitCode, Error> {
    crate::output::print(text).map_err(Error::Output)?;
    Ok(ExitCode::SUCCESS)
}
