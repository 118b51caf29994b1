//! The destination of results: standard output (with a pager if needed), a file or a command.

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use unicode_width::UnicodeWidthStr as _;

use crate::error::Error;
use crate::shell::Pager;

/// The exit codes of `sh` for a command that is not executable or not found.
const NOT_RUN: [i32; 2] = [126, 127];
/// The default pager. It exits if the output fits on one screen, keeps colours and truncates long lines.
const DEFAULT_PAGER: &str = "less -SRFX";

/// The current destination of results.
#[derive(Debug)]
pub enum OutputSink {
    Stdout,
    File {
        path: PathBuf,
        writer: BufWriter<File>,
    },
    /// A command started by `\o |program` or `\g |program`.
    Program {
        name: String,
        child: Child,
    },
}

impl OutputSink {
    /// Opens a file, or starts a command if `target` begins with `|`.
    ///
    /// # Errors
    ///
    /// [`Error::Write`] or [`Error::Program`].
    pub fn to(target: &str) -> Result<Self, Error> {
        match target.strip_prefix('|') {
            Some(program) => Self::program(program.trim()),
            None => Self::file(Path::new(target)),
        }
    }

    /// Creates or truncates a file.
    ///
    /// # Errors
    ///
    /// [`Error::Write`].
    pub fn file(path: &Path) -> Result<Self, Error> {
        let file = File::create(path).map_err(Error::writing(path))?;
        Ok(Self::File {
            path: path.to_owned(),
            writer: BufWriter::new(file),
        })
    }

    /// Starts a command that reads the results from its standard input.
    ///
    /// # Errors
    ///
    /// [`Error::Program`].
    fn program(name: &str) -> Result<Self, Error> {
        let child = start(name)?;
        Ok(Self::Program {
            name: name.to_owned(),
            child,
        })
    }

    /// Writes output, through the pager if it is on and the output does not fit on the screen.
    ///
    /// # Errors
    ///
    /// [`Error::Output`] or [`Error::Write`].
    pub fn write(&mut self, text: &[u8], pager: Pager) -> Result<(), Error> {
        match self {
            Self::Stdout => {
                if pager == Pager::On && !fits_on_screen(text) {
                    return page(text);
                }
                print(text)
            }
            Self::File { path, writer } => writer.write_all(text).map_err(Error::writing(path)),
            Self::Program { child, .. } => match child.stdin.as_mut() {
                Some(stdin) => stdin
                    .write_all(text)
                    .and_then(|()| stdin.flush())
                    .map_err(Error::Output),
                None => Ok(()),
            },
        }
    }

    /// Flushes buffered output, so that streaming results appear immediately.
    ///
    /// # Errors
    ///
    /// The same as [`write`](Self::write).
    pub fn flush(&mut self) -> Result<(), Error> {
        match self {
            Self::File { path, writer } => writer.flush().map_err(Error::writing(path)),
            Self::Stdout | Self::Program { .. } => Ok(()),
        }
    }

    /// Flushes buffered output, or waits for the command to exit.
    ///
    /// # Errors
    ///
    /// The same as [`write`](Self::write).
    pub fn finish(mut self) -> Result<(), Error> {
        match self {
            Self::Stdout | Self::File { .. } => self.flush(),
            Self::Program { name, mut child } => {
                drop(child.stdin.take());
                child.wait().map(drop).map_err(|source| Error::Program {
                    program: name,
                    source,
                })
            }
        }
    }
}

/// Returns the columns and lines of the terminal on standard output.
#[must_use]
pub fn terminal_size() -> Option<(usize, usize)> {
    if !io::stdout().is_terminal() {
        return None;
    }
    // SAFETY: the call only writes to the given `winsize` and does not keep the pointer.
    let size = unsafe {
        let mut size: libc::winsize = std::mem::zeroed();
        (libc::ioctl(libc::STDOUT_FILENO, libc::TIOCGWINSZ, &raw mut size) == 0).then_some(size)?
    };
    (size.ws_col > 0 && size.ws_row > 0).then(|| (size.ws_col.into(), size.ws_row.into()))
}

/// Returns whether the output fits on the screen. Always true without a terminal.
fn fits_on_screen(text: &[u8]) -> bool {
    let Some((columns, lines)) = terminal_size() else {
        return true;
    };
    let text = String::from_utf8_lossy(text);
    // Leave one line for the prompt.
    text.lines().count() < lines && text.lines().all(|line| line.width() <= columns)
}

/// Returns the first of the environment variables that is not blank, or else `default`.
pub fn configured_program(variables: [&str; 2], default: &str) -> String {
    variables
        .into_iter()
        .filter_map(|name| std::env::var(name).ok())
        .find(|program| !program.trim().is_empty())
        .unwrap_or_else(|| default.to_owned())
}

fn page(text: &[u8]) -> Result<(), Error> {
    let program = configured_program(["KALAM_PAGER", "PAGER"], DEFAULT_PAGER);
    let Ok(mut child) = start(&program) else {
        return print(text);
    };
    if let Some(mut stdin) = child.stdin.take() {
        // The user may quit the pager before reading everything.
        let _ = stdin.write_all(text);
    }
    match child.wait() {
        Ok(status) if status.code().is_some_and(|code| NOT_RUN.contains(&code)) => print(text),
        Ok(_) => Ok(()),
        Err(source) => Err(Error::Program { program, source }),
    }
}

fn print(text: &[u8]) -> Result<(), Error> {
    crate::output::print(text).map_err(Error::Output)
}

fn start(command: &str) -> Result<Child, Error> {
    std::process::Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::piped())
        .spawn()
        .map_err(|source| Error::Program {
            program: command.to_owned(),
            source,
        })
}
