//! Determines the server URL and the credentials, and opens the connection.
//!
//! Options and environment variables take precedence, then the server of the current project, then a saved login, then a
//! server running on this machine.

mod args;
mod current_project;
mod directories;
mod local_servers;
mod password_prompt;
mod saved_logins;
mod trust;

use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use kalam_link::{Auth, Client};

use crate::error::Error;

pub use args::ConnectionArgs;
pub use current_project::{DEV_DATA_OWNER, DEV_DATA_POINTER, dev_data};
pub use directories::{UserDirectories, touch_private};
pub use local_servers::LocalServer;
pub use saved_logins::{Login, Logins, TokenCache};
pub use trust::Trust;

use password_prompt::ask_password;

const DEFAULT_HOST: &str = "127.0.0.1";
const DEFAULT_PORT: u16 = 8080;
const DEFAULT_USER: &str = "root";
const DEFAULT_INSTANCE: &str = "default";
/// Effectively no limit. The client adds its timeout to an `Instant`, which must not overflow.
const NO_TIMEOUT: Duration = Duration::from_hours(24 * 365);

/// The server URL and the credentials to use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// One URL, or a comma-separated list of the URLs of a cluster's nodes.
    pub url: String,
    pub identity: Identity,
    pub trust: Trust,
    pub is_untimed: bool,
}

impl Target {
    /// Returns the URL of the server that `client` currently uses.
    #[must_use]
    pub fn current_url<'a>(&'a self, client: &'a Client) -> &'a str {
        match client.addresses() {
            [_] => &self.url,
            _ => client.address(),
        }
    }
}

/// Splits a comma-separated list of URLs. It yields at least one item.
pub fn split_urls(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(|url| url.trim().trim_end_matches('/'))
}

/// The credentials for signing in.
#[derive(Clone, PartialEq, Eq)]
pub enum Identity {
    Token(String),
    Password {
        user: String,
        password: String,
        source: PasswordSource,
    },
    /// The password is unknown, so the user must be prompted for it.
    Prompt {
        user: String,
    },
}

/// The origin of a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordSource {
    /// Supplied by the user for this run.
    Given,
    /// Read from a saved login or from a local server's credential file, so it may be outdated.
    Stored,
}

impl std::fmt::Debug for Identity {
    /// Formats the identity without its secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Token(_) => f.write_str("Token"),
            Self::Password { user, .. } => write!(f, "Password({user})"),
            Self::Prompt { user } => write!(f, "Ask({user})"),
        }
    }
}

impl Identity {
    /// Returns the user name, which is unknown for a token.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::Token(_) => None,
            Self::Password { user, .. } | Self::Prompt { user } => Some(user),
        }
    }
}

/// The saved logins and the local servers, which supply defaults for the connection options.
#[derive(Clone, Debug, Default)]
pub struct ConnectionDefaults {
    pub logins: Logins,
    pub servers: Vec<LocalServer>,
    /// The root of the project that contains the working directory.
    pub project: Option<PathBuf>,
}

impl ConnectionDefaults {
    /// Loads the saved logins and discovers the local servers.
    ///
    /// # Errors
    ///
    /// Fails if the logins file is unreadable or malformed.
    pub fn load(directories: &UserDirectories) -> Result<Self, Error> {
        Ok(Self {
            logins: Logins::load(directories)?,
            servers: local_servers::running(directories),
            project: current_project::find(),
        })
    }
}

/// Resolves the URL and the credentials from the options and the defaults.
///
/// # Errors
///
/// [`Error::UnknownInstance`], [`Error::NoProjectServer`] or [`Error::SeveralServers`].
pub fn resolve(
    connection: &ConnectionArgs,
    defaults: &ConnectionDefaults,
) -> Result<Target, Error> {
    let login = chosen_login(connection, defaults)?;
    let url = match (
        &connection.url,
        connection.host.is_some() || connection.port.is_some(),
    ) {
        (Some(url), _) => Vec::from_iter(split_urls(url)).join(","),
        (None, true) => address(connection, defaults),
        (None, false) => match (&login, &defaults.project) {
            (Some(login), _) => login.url.clone(),
            (None, Some(root)) => current_project::server(root, &defaults.servers)?
                .url
                .clone(),
            (None, None) => local_servers::default_server(&defaults.servers)?.map_or_else(
                || address(connection, defaults),
                |server| server.url.clone(),
            ),
        },
    };
    let identity = identity(connection, defaults, &url);
    let trust = Trust::resolve(connection, defaults, &url);
    Ok(Target {
        url,
        identity,
        trust,
        is_untimed: connection.is_untimed,
    })
}

/// Returns the login named by `--instance`, or the default login if neither an option nor a project selects a server.
fn chosen_login(
    connection: &ConnectionArgs,
    defaults: &ConnectionDefaults,
) -> Result<Option<Login>, Error> {
    if let Some(name) = &connection.instance {
        let login = defaults.logins.get(name).cloned();
        return login
            .map(Some)
            .ok_or_else(|| Error::UnknownInstance { name: name.clone() });
    }
    let elsewhere =
        connection.url.is_some() || connection.host.is_some() || connection.port.is_some();
    Ok(defaults
        .logins
        .get(DEFAULT_INSTANCE)
        .filter(|_| !elsewhere && defaults.project.is_none())
        .cloned())
}

/// Builds the URL from `--host` and `--port`. The scheme is that of the local server at this address. For any other
/// server, it is `https` if a CA is given.
fn address(connection: &ConnectionArgs, defaults: &ConnectionDefaults) -> String {
    let host = connection.host.as_deref().unwrap_or(DEFAULT_HOST);
    let port = connection.port.unwrap_or(DEFAULT_PORT);
    let [plain, secure] = ["http", "https"].map(|scheme| {
        if host.contains(':') && !host.starts_with('[') {
            format!("{scheme}://[{host}]:{port}")
        } else {
            format!("{scheme}://{host}:{port}")
        }
    });
    let is_local = |url: &str| defaults.servers.iter().any(|server| server.is_at(url));
    if is_local(&secure) || (connection.ca_cert.is_some() && !is_local(&plain)) {
        secure
    } else {
        plain
    }
}

fn identity(connection: &ConnectionArgs, defaults: &ConnectionDefaults, url: &str) -> Identity {
    if let Some(token) = &connection.token {
        return Identity::Token(token.clone());
    }
    let fits = |user: &str| {
        connection
            .user
            .as_deref()
            .is_none_or(|wanted| wanted == user)
    };
    let named = connection
        .instance
        .as_deref()
        .and_then(|name| defaults.logins.get(name));
    let saved = named
        .filter(|login| login.is_for(url) && fits(&login.user))
        .or_else(|| defaults.logins.find(url, fits));
    let user = connection.user.clone();
    let user = user.or_else(|| saved.map(|login| login.user.clone()));
    let user = user.unwrap_or_else(|| DEFAULT_USER.to_owned());
    if let Some(password) = &connection.password {
        return Identity::Password {
            user,
            password: password.clone(),
            source: PasswordSource::Given,
        };
    }
    let password = saved.map(|login| login.password.clone()).or_else(|| {
        (user == DEFAULT_USER).then(|| local_servers::root_password(&defaults.servers, url))?
    });
    match password {
        Some(password) => Identity::Password {
            user,
            password,
            source: PasswordSource::Stored,
        },
        None => Identity::Prompt { user },
    }
}

/// Resolves the connection options and returns a signed-in client.
///
/// # Errors
///
/// Fails if the options cannot be resolved, the server is unreachable or it rejects the credentials.
pub async fn connect(connection: &ConnectionArgs) -> Result<Client, Error> {
    let directories = UserDirectories::from_environment();
    let target = resolve(connection, &ConnectionDefaults::load(&directories)?)?;
    Ok(open(target, &directories).await?.0)
}

/// Builds a client without sending a request, so the URL and the credentials are not verified yet.
///
/// # Errors
///
/// Fails if the options cannot be resolved or the logins file is unreadable.
pub fn prepare(connection: &ConnectionArgs) -> Result<Client, Error> {
    let directories = UserDirectories::from_environment();
    let target = resolve(connection, &ConnectionDefaults::load(&directories)?)?;
    Ok(build(target, &directories)?.0)
}

/// Signs in and returns the client, together with the target and any password that was prompted for. On a terminal, it
/// prompts again if the server rejects a stored password.
///
/// # Errors
///
/// Fails if the server is unreachable or rejects the credentials.
pub async fn open(
    target: Target,
    directories: &UserDirectories,
) -> Result<(Client, Target), Error> {
    let (mut client, mut target) = build(target, directories)?;
    if let Some(user) = user_with_rejected_password(&client, &target).await? {
        let _ = writeln!(
            std::io::stderr(),
            "The stored password for {user} was rejected. Run `kalam login` to save a new one."
        );
        let identity = Identity::Prompt { user };
        (client, target) = build(Target { identity, ..target }, directories)?;
    }
    sign_in_and_cache_token(&client, &target, directories).await?;
    Ok((client, target))
}

/// Returns the user's name if the server rejects their stored password and a terminal is available to prompt for a new
/// one.
async fn user_with_rejected_password(
    client: &Client,
    target: &Target,
) -> Result<Option<String>, Error> {
    const UNAUTHORIZED: u16 = 401;
    let Identity::Password {
        user,
        source: PasswordSource::Stored,
        ..
    } = &target.identity
    else {
        return Ok(None);
    };
    if !std::io::stdin().is_terminal() {
        return Ok(None);
    }
    // A cached token skips the sign-in request, so only a statement can reveal the rejection. This statement does not
    // need the query planner.
    match client.query("SHOW NAMESPACES", &[]).await {
        Ok(_) => Ok(None),
        Err(kalam_link::Error::SignIn {
            status: UNAUTHORIZED,
            ..
        }) => Ok(Some(user.clone())),
        Err(error) => Err(error.into()),
    }
}

fn build(target: Target, directories: &UserDirectories) -> Result<(Client, Target), Error> {
    let identity = match target.identity {
        Identity::Prompt { user } => {
            let password = ask_password(&user, &target.url)?;
            let source = PasswordSource::Given;
            Identity::Password {
                user,
                password,
                source,
            }
        }
        defaults => defaults,
    };
    let auth = match &identity {
        Identity::Token(token) => Auth::jwt(token),
        Identity::Password { user, password, .. } => {
            let auth = Auth::basic(user, password);
            // A cached token is tied to its password, so that a wrong password is still detected.
            match TokenCache::load(directories).get(&target.url, user, password) {
                Some(token) => auth.with_token(token),
                None => auth,
            }
        }
        Identity::Prompt { .. } => Auth::none(),
    };
    let first = split_urls(&target.url).next().unwrap_or_default();
    let others = split_urls(&target.url).skip(1);
    let mut builder = others.fold(Client::builder(first), |builder, url| builder.url(url));
    if target.is_untimed {
        builder = builder.request_timeout(NO_TIMEOUT);
    }
    let client = target.trust.build_client(builder.auth(auth))?;
    Ok((client, Target { identity, ..target }))
}

/// Signs in and caches the token, so that the next run can skip password verification.
async fn sign_in_and_cache_token(
    client: &Client,
    target: &Target,
    directories: &UserDirectories,
) -> Result<(), Error> {
    let token = client.sign_in().await?;
    if let (Some(token), Identity::Password { user, password, .. }) = (token, &target.identity) {
        TokenCache::load(directories).put(&target.url, user, password, &token, directories);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
