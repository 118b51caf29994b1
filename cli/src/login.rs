//! `kalam login` and `kalam logout`: saved logins.

use std::io::Write as _;
use std::process::ExitCode;

use crate::connection::{self, Connection, Folders, Identity, Known, Login, PasswordSource};
use crate::error::Error;

#[derive(clap::Args, Debug)]
pub struct LoginArgs {
    /// What to call it; `default` is taken when nothing else says where to connect
    #[arg(default_value = "default")]
    pub name: String,
}

#[derive(clap::Args, Debug)]
pub struct LogoutArgs {
    #[arg(default_value = "default")]
    pub name: String,
}

/// Signs in and, if that works, saves how. A password that is stored already is no answer: it may be the one to replace.
///
/// # Errors
///
/// A server that cannot be reached or refuses, and a file that cannot be written.
pub async fn save(connection: &Connection, name: &str) -> Result<ExitCode, Error> {
    let folders = Folders::of_user();
    let mut known = Known::load(&folders)?;
    let mut target = connection::resolve(connection, &known)?;
    if let Identity::Password {
        user,
        source: PasswordSource::Stored,
        ..
    } = target.identity
    {
        target.identity = Identity::Ask { user };
    }
    let (_, target) = connection::open(target, &folders).await?;
    let Identity::Password { user, password, .. } = target.identity else {
        return Err(Error::Command {
            message: "a token cannot be saved: it ends. Give a user and a password".to_owned(),
        });
    };
    let login = Login {
        url: target.url,
        user,
        password,
    };
    let said = format!("{} at {} is saved as `{name}`", login.user, login.url);
    known.logins.insert(name, login);
    let path = known.logins.save(&folders)?;
    let _ = writeln!(std::io::stderr(), "{said} in {}", path.display());
    Ok(ExitCode::SUCCESS)
}

/// # Errors
///
/// [`Error::UnknownInstance`], and a file that cannot be written.
pub fn forget(name: &str) -> Result<ExitCode, Error> {
    let folders = Folders::of_user();
    let mut known = Known::load(&folders)?;
    if known.logins.remove(name).is_none() {
        return Err(Error::UnknownInstance {
            name: name.to_owned(),
        });
    }
    known.logins.save(&folders)?;
    let _ = writeln!(std::io::stderr(), "`{name}` is forgotten");
    Ok(ExitCode::SUCCESS)
}
