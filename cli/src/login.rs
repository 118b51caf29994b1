//! `kalam login` and `kalam logout`, which save and remove logins.

use std::io::Write as _;
use std::process::ExitCode;

use crate::connection::{self, Connection, Folders, Identity, Known, Login, PasswordSource};
use crate::error::Error;

#[derive(clap::Args, Debug)]
pub struct LoginArgs {
    /// Name of the login; `default` is used when no option selects a server
    #[arg(default_value = "default")]
    pub name: String,
}

#[derive(clap::Args, Debug)]
pub struct LogoutArgs {
    #[arg(default_value = "default")]
    pub name: String,
}

/// Signs in and saves the login if that succeeds. A stored password is never reused, because the user may want to
/// replace it.
///
/// # Errors
///
/// Fails if the server is unreachable, it rejects the credentials, or the file cannot be written.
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
            message:
                "a token cannot be saved because it expires; sign in with a user name and password"
                    .to_owned(),
        });
    };
    let login = Login {
        url: target.url,
        user,
        password,
    };
    let said = format!(
        "saved the login for {} at {} as `{name}`",
        login.user, login.url
    );
    known.logins.insert(name, login);
    let path = known.logins.save(&folders)?;
    let _ = writeln!(std::io::stderr(), "{said} in {}", path.display());
    Ok(ExitCode::SUCCESS)
}

/// Removes a saved login.
///
/// # Errors
///
/// Fails if the login does not exist or the file cannot be written.
pub fn forget(name: &str) -> Result<ExitCode, Error> {
    let folders = Folders::of_user();
    let mut known = Known::load(&folders)?;
    if known.logins.remove(name).is_none() {
        return Err(Error::UnknownInstance {
            name: name.to_owned(),
        });
    }
    known.logins.save(&folders)?;
    let _ = writeln!(std::io::stderr(), "removed the login `{name}`");
    Ok(ExitCode::SUCCESS)
}
