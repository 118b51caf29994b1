//! The CLI's error type, with the hint and the exit code for each error.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use kalam_cli_common::text::with_causes;
use kalam_link::core::diagnostics::ErrorFields;

/// Exit code when a statement or a command failed.
pub const FAILED: u8 = 1;
/// Exit code when the server is unreachable or rejects the credentials.
pub const NO_CONNECTION: u8 = 3;
/// Exit code after Ctrl-C: 128 + SIGINT.
pub const INTERRUPTED: u8 = 130;

/// An error type of one subcommand.
pub trait SubcommandError: std::error::Error + Send + Sync + 'static {
    /// Returns advice on how to fix the error.
    fn hint(&self) -> Option<String> {
        None
    }

    /// Returns the underlying client error, if this is a server or network error.
    fn link(&self) -> Option<&kalam_link::Error> {
        None
    }

    /// Returns whether the reader of the output closed the pipe.
    fn is_broken_pipe(&self) -> bool {
        false
    }
}

impl std::error::Error for Box<dyn SubcommandError> {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        (**self).source()
    }
}

impl<E: SubcommandError> From<E> for Error {
    fn from(error: E) -> Self {
        Self::Subcommand(Box::new(error))
    }
}

/// An error from any `kalam` command.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Link(#[from] kalam_link::Error),
    /// A server error that has a position in the statement, or a context in a routine.
    #[error("{0}")]
    Located(Box<kalam_link::Error>, Box<ErrorFields>),
    #[error(transparent)]
    Subcommand(Box<dyn SubcommandError>),
    #[cfg(target_os = "linux")]
    #[error("`kalam-bench` was not found next to `kalam` or on the PATH")]
    BenchNotFound,
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot write the result: {0}")]
    Output(io::Error),
    #[error("{} is not valid: {problem}", path.display())]
    Malformed { path: PathBuf, problem: String },
    #[error("{} is not valid {encoding} in line {line}", path.display())]
    NotText {
        path: PathBuf,
        encoding: &'static str,
        line: usize,
    },
    #[error("{} already exists", path.display())]
    FileExists { path: PathBuf },
    #[error("the download is corrupt: its SHA-256 hash is {actual} instead of {expected}")]
    FileHash { expected: String, actual: String },
    #[error("the download cannot be verified, because the response has no ETag header")]
    NoFileHash,
    #[error("the statement changed no rows, so the uploaded file is not attached to a row")]
    FileNotAttached,
    #[error("saved login not found: `{name}`")]
    UnknownInstance { name: String },
    #[error("several servers are running on this machine: {}", urls.join(", "))]
    SeveralServers { urls: Vec<String> },
    #[error("the server of the project in {} is not running", root.display())]
    NoProjectServer { root: PathBuf },
    #[error("a password is required for `{user}`, but there is no terminal to prompt for it")]
    NoPassword { user: String },
    #[error("no home directory was found for storing settings")]
    NoHome,
    #[error("unknown command `\\{name}`")]
    UnknownCommand { name: String },
    #[error("{message}")]
    Command { message: String },
    #[error("variable `{name}` is not set")]
    UnknownVariable { name: String },
    #[error("{rows} rows were rejected")]
    RowsRejected { rows: u64 },
    #[error("`\\{command}` follows an unterminated statement: `;` or `\\g` is missing")]
    UnterminatedStatement { command: String },
    #[error("there is no statement to run")]
    NothingToRun,
    #[error("the transaction is not closed: COMMIT or ROLLBACK is missing")]
    OpenTransaction,
    #[error("the transaction was rolled back, so its remaining statements are not run")]
    AbortedTransaction,
    #[error("nothing was committed, because the transaction was rolled back")]
    NotCommitted,
    #[error("`\\{command}` cannot run in a transaction")]
    CommandInTransaction { command: &'static str },
    #[error("`{}` was not run because it was not confirmed", shorten(statement))]
    Declined { statement: String },
    #[error("cannot start `{program}`: {source}")]
    Program { program: String, source: io::Error },
    #[error("`\\{name}` requires a terminal")]
    NoTerminal { name: &'static str },
    #[error("terminal error: {0}")]
    Terminal(io::Error),
    #[error("interrupted")]
    Interrupted,
    /// The connection error has already been printed, and later statements would fail in the same way.
    #[error("the connection was lost")]
    ConnectionLost,
    /// The error has already been printed where it occurred.
    #[error("a statement failed")]
    Reported,
}

impl Error {
    /// Returns the conversion for a failed read of `path`.
    pub fn reading(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Read {
            path: path.to_owned(),
            source,
        }
    }

    /// Returns the conversion for a failed write of `path`.
    pub fn writing(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Write {
            path: path.to_owned(),
            source,
        }
    }

    /// Makes the error show the position and the context that the server has reported, if any.
    #[must_use]
    pub fn located(self) -> Self {
        let Self::Link(link) = self else { return self };
        match &link {
            kalam_link::Error::Server { error, .. }
                if error.fields.position.is_some() || error.fields.context.is_some() =>
            {
                let fields = error.fields.clone();
                Self::Located(Box::new(link), fields)
            }
            _ => Self::Link(link),
        }
    }

    /// Returns the subcommand's own error, if it has the type `E`.
    #[must_use]
    pub fn downcast_ref<E: SubcommandError>(&self) -> Option<&E> {
        match self {
            Self::Subcommand(error) => (&**error as &dyn std::error::Error).downcast_ref(),
            _ => None,
        }
    }

    /// Returns advice on how to fix the error.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        if let Some(error) = self.link() {
            return Some(match error {
                kalam_link::Error::Unreachable { .. } => tls_hint(error)
                    .unwrap_or("check that the server is running, or use `--url` to connect to another one")
                    .to_owned(),
                kalam_link::Error::SignIn { status: 503, .. } => {
                    "the credentials were not rejected: try again later, or pass an API key with `--token`, which \
                     needs no sign-in"
                        .to_owned()
                }
                kalam_link::Error::SignIn { .. } => tls_hint(error)
                    .unwrap_or("check `--user` and `--password`, or save a login with `kalam login`")
                    .to_owned(),
                error => error.hint()?.to_owned(),
            });
        }
        Some(match self {
            Self::Subcommand(error) => error.hint()?,
            Self::FileExists { .. } => {
                "choose another name with `-o FILE`, or replace the file with `-o FILE --force`"
                    .to_owned()
            }
            Self::NoFileHash => "pass the column's whole value instead of the id".to_owned(),
            Self::NotText { .. } => "save the file as UTF-8".to_owned(),
            #[cfg(target_os = "linux")]
            Self::BenchNotFound => "it is part of every Linux release: copy it next to `kalam`, \
                or build it from source with `make release`"
                .to_owned(),
            Self::UnknownInstance { .. } => "save a login with `kalam login NAME`".to_owned(),
            Self::SeveralServers { .. } => "choose one with `--url` or `--port`".to_owned(),
            Self::NoProjectServer { .. } => {
                "start it with `kalam dev`, or choose another server with `--url` or `--instance`"
                    .to_owned()
            }
            Self::NoPassword { .. } => {
                "pass --password, set KALAM_PASSWORD, or save the password with `kalam login`"
                    .to_owned()
            }
            Self::OpenTransaction => "its writes were rolled back".to_owned(),
            Self::AbortedTransaction => "run ROLLBACK to leave the transaction".to_owned(),
            Self::CommandInTransaction { .. } => {
                "run ROLLBACK, and use the command before BEGIN or after COMMIT".to_owned()
            }
            Self::UnknownCommand { .. } => "type \\? to list the commands".to_owned(),
            Self::UnknownVariable { name } => {
                format!(
                    "set it with \\set {name} VALUE; colons in '::' and inside quotes are not substituted"
                )
            }
            _ => return None,
        })
    }

    /// Returns the underlying client error, if this is a server or network error.
    #[must_use]
    pub fn link(&self) -> Option<&kalam_link::Error> {
        match self {
            Self::Link(error) => Some(error),
            Self::Subcommand(error) => error.link(),
            Self::Located(error, _) => Some(error),
            _ => None,
        }
    }

    pub fn exit_code(&self) -> ExitCode {
        if self.link().is_some_and(is_connection_error) {
            return ExitCode::from(NO_CONNECTION);
        }
        ExitCode::from(match self {
            Self::UnknownInstance { .. }
            | Self::SeveralServers { .. }
            | Self::NoProjectServer { .. }
            | Self::NoPassword { .. }
            | Self::ConnectionLost => NO_CONNECTION,
            Self::Interrupted => INTERRUPTED,
            _ => FAILED,
        })
    }

    /// Returns whether the reader of the output closed the pipe.
    #[must_use]
    pub fn is_broken_pipe(&self) -> bool {
        match self {
            Self::Output(error) => error.kind() == io::ErrorKind::BrokenPipe,
            Self::Subcommand(error) => error.is_broken_pipe(),
            _ => false,
        }
    }
}

/// Returns whether an error concerns the connection or the credentials, so that any other statement would fail too.
#[must_use]
pub fn is_connection_error(error: &kalam_link::Error) -> bool {
    use kalam_link::Error as E;
    match error {
        E::Server { error, .. } => error.code.http_status() == 401,
        E::Address { .. }
        | E::Unreachable { .. }
        | E::SignIn { .. }
        | E::NoCredentials
        | E::TokenEnded
        | E::Tls(_)
        | E::Setup(_)
        | E::Provider(_)
        | E::Disconnected(_)
        | E::TransactionLost
        | E::CommitUnknown
        | E::Session(_) => true,
        _ => false,
    }
}

/// Returns advice for an error that TLS caused. The HTTP client exposes such causes only as text.
#[must_use]
pub fn tls_hint(error: &kalam_link::Error) -> Option<&'static str> {
    const HINTS: [(&str, &str); 5] = [
        (
            "not valid for name",
            "use a host name that the server's certificate lists",
        ),
        ("certificate expired", "renew the server's certificate"),
        (
            "invalid peer certificate",
            "pass the certificate of the server's CA with `--ca-cert FILE`",
        ),
        (
            "InvalidContentType",
            "the server does not use TLS on this port: use an http:// URL",
        ),
        (
            "requires TLS",
            "pass the server's https:// URL with `--url`",
        ),
    ];
    let message = with_causes(error);
    let (_, hint) = HINTS.iter().find(|(cause, _)| message.contains(cause))?;
    Some(*hint)
}

/// Returns the start of a statement on a single line.
fn shorten(statement: &str) -> String {
    const SHOWN: usize = 60;
    let line = statement.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}
