//! `kalam login` and `kalam logout`, which save and remove logins.

use std::io::Write as _;
use std::process::ExitCode;

use crate::connection::{
    self, ConnectionArgs, ConnectionDefaults, Identity, Login, PasswordSource, UserDirectories,
};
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
pub async fn save(connection: &ConnectionArgs, name: &str) -> Result<ExitCode, Error> {
    let directories = UserDirectories::from_environment();
    let mut defaults = ConnectionDefaults::load(&directories)?;
    let mut target = connection::resolve(connection, &defaults)?;
    if let Identity::Password {
        user,
        source: PasswordSource::Stored,
        ..
    } = target.identity
    {
        target.identity = Identity::Prompt { user };
    }
    let (_, target) = connection::open(target, &directories).await?;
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
        ca_cert: target.trust.absolute_ca_path()?,
    };
    let message = format!(
        "saved the login for {} at {} as `{name}`",
        login.user, login.url
    );
    defaults.logins.insert(name, login);
    let path = defaults.logins.save(&directories)?;
    let _ = writeln!(std::io::stderr(), "{message} in {}", path.display());
    Ok(ExitCode::SUCCESS)
}

/// Removes a saved login.
///
/// # Errors
///
/// Fails if the login does not exist or the file cannot be written.
pub fn remove(name: &str) -> Result<ExitCode, Error> {
    let directories = UserDirectories::from_environment();
    let mut defaults = ConnectionDefaults::load(&directories)?;
    if defaults.logins.remove(name).is_none() {
        return Err(Error::UnknownInstance {
            name: name.to_owned(),
        });
    }
    defaults.logins.save(&directories)?;
    let _ = writeln!(std::io::stderr(), "removed the login `{name}`");
    Ok(ExitCode::SUCCESS)
}
