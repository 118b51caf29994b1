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
        let file = File::create(path).map_err(|source| Error::Write {
            path: path.to_owned(),
            source,
        })?;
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
        let child = start(name, Stdio::inherit())?;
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
            Self::File { path, writer } => writer.write_all(text).map_err(|source| Error::Write {
                path: path.clone(),
                source,
            }),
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
            Self::File { path, writer } => writer.flush().map_err(|source| Error::Write {
                path: path.clone(),
                source,
            }),
            Self::Stdout | Self::Program { .. } => Ok(()),
        }
    }

    /// Flushes buffered output, or waits for the command to exit.
    ///
    /// # Errors
    ///
    /// The same as [`write`](Self::write).
    pub fn finish(self) -> Result<(), Error> {
        match self {
            Self::Stdout => Ok(()),
            Self::File { path, mut writer } => writer
                .flush()
                .map_err(|source| Error::Write { path, source }),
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

fn page(text: &[u8]) -> Result<(), Error> {
    let from_env = |name| {
        std::env::var(name)
            .ok()
            .filter(|program| !program.trim().is_empty())
    };
    let program = from_env("KALAM_PAGER")
        .or_else(|| from_env("PAGER"))
        .unwrap_or_else(|| DEFAULT_PAGER.to_owned());
    let Ok(mut child) = start(&program, Stdio::inherit()) else {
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
    let mut stdout = io::stdout().lock();
    stdout
        .write_all(text)
        .and_then(|()| stdout.flush())
        .map_err(Error::Output)
}

fn start(command: &str, stdout: Stdio) -> Result<Child, Error> {
    std::process::Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::piped())
        .stdout(stdout)
        .spawn()
        .map_err(|source| Error::Program {
            program: command.to_owned(),
            source,
        })
}
