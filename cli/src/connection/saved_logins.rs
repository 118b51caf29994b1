//! Stores saved logins and cached access tokens. Both files are readable only by their owner.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::connection::directories::{UserDirectories, write_private};
use crate::connection::split_urls;
use crate::error::Error;

const LOGINS: &str = "logins.toml";
const TOKENS: &str = "tokens.json";

/// A server URL, or a comma-separated list of URLs, with a user name and password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Login {
    pub url: String,
    pub user: String,
    pub password: String,
    /// The absolute path of the `--ca-cert` file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_cert: Option<PathBuf>,
}

impl Login {
    /// Returns whether the login was saved for every URL of a list, so that no other server receives its password.
    #[must_use]
    pub fn is_for(&self, urls: &str) -> bool {
        split_urls(urls).all(|url| split_urls(&self.url).any(|saved| saved == url))
    }
}

/// The saved logins, keyed by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Logins(BTreeMap<String, Login>);

impl Logins {
    /// Reads the logins file. A missing file means that there are no logins.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or malformed.
    pub fn load(directories: &UserDirectories) -> Result<Self, Error> {
        let Ok(path) = path(directories) else {
            return Ok(Self::default());
        };
        match std::fs::read_to_string(&path) {
            Ok(text) => toml::from_str(&text).map_err(|error| Error::Malformed {
                path,
                problem: error.message().to_owned(),
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(source) => Err(Error::Read { path, source }),
        }
    }

    /// Writes the logins file and returns its path.
    ///
    /// # Errors
    ///
    /// Fails if there is no home directory or the file cannot be written.
    pub fn save(&self, directories: &UserDirectories) -> Result<PathBuf, Error> {
        let path = path(directories)?;
        let text = toml::to_string(self).map_err(|error| Error::Malformed {
            path: path.clone(),
            problem: error.to_string(),
        })?;
        match write_private(&path, &text) {
            Ok(()) => Ok(path),
            Err(source) => Err(Error::Write { path, source }),
        }
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Login> {
        self.0.get(name)
    }

    /// Returns the first login for `url` whose user satisfies the predicate.
    pub fn find(&self, url: &str, fits: impl Fn(&str) -> bool) -> Option<&Login> {
        self.0
            .values()
            .find(|login| login.is_for(url) && fits(&login.user))
    }

    pub fn insert(&mut self, name: impl Into<String>, login: Login) {
        self.0.insert(name.into(), login);
    }

    pub fn remove(&mut self, name: &str) -> Option<Login> {
        self.0.remove(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &Login)> {
        self.0.iter()
    }
}

fn path(directories: &UserDirectories) -> Result<PathBuf, Error> {
    directories
        .config
        .as_ref()
        .map(|directory| directory.join(LOGINS))
        .ok_or(Error::NoHome)
}

/// Cached access tokens, keyed by URL, user and password. Losing the file only costs another sign-in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TokenCache(BTreeMap<String, String>);

impl TokenCache {
    #[must_use]
    pub fn load(directories: &UserDirectories) -> Self {
        let read = || {
            let text = std::fs::read(directories.cache.as_ref()?.join(TOKENS)).ok()?;
            serde_json::from_slice(&text).ok()
        };
        read().unwrap_or_default()
    }

    #[must_use]
    pub fn get(&self, url: &str, user: &str, password: &str) -> Option<&str> {
        self.0.get(&key(url, user, password)).map(String::as_str)
    }

    /// Caches a token if it has changed, and drops this user's tokens for other passwords.
    pub fn put(
        mut self,
        url: &str,
        user: &str,
        password: &str,
        token: &str,
        directories: &UserDirectories,
    ) {
        let key = key(url, user, password);
        if self.0.get(&key).is_some_and(|known| known == token) {
            return;
        }
        let prefix = prefix(url, user);
        self.0.retain(|known, _| !known.starts_with(&prefix));
        self.0.insert(key, token.to_owned());
        if let (Some(directory), Ok(text)) = (&directories.cache, serde_json::to_string(&self)) {
            // If the write fails, the next run simply signs in again.
            let _ = write_private(&directory.join(TOKENS), &text);
        }
    }
}

fn prefix(url: &str, user: &str) -> String {
    format!("{user} {url} ")
}

/// Builds the cache key. One byte of the password's hash distinguishes most passwords. The full hash would let anyone
/// who reads the file crack a weak password, which is worth more than the token.
fn key(url: &str, user: &str, password: &str) -> String {
    let mut hasher = DefaultHasher::new();
    (url, user, password).hash(&mut hasher);
    format!("{}{:02x}", prefix(url, user), hasher.finish() as u8)
}
