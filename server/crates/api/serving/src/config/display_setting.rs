//! The displayable form of a setting, used by `--print-config`, `system.settings` and the reference page.

use std::fmt::{self, Write as _};

use super::Config;
use super::value_types::Setting;

/// The source of a setting's value, from lowest to highest precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    Default,
    /// A default that was lowered to fit the server's memory.
    MemoryLimit,
    /// A share of `storage.cache_bytes`.
    CacheBudget,
    File,
    Environment,
    Argument,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Default => "default",
            Self::MemoryLimit => "memory limit",
            Self::CacheBudget => "cache budget",
            Self::File => "file",
            Self::Environment => "environment",
            Self::Argument => "argument",
        })
    }
}

/// A setting with its value and description. Secrets are redacted.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The full name, such as `server.port`.
    pub path: &'static str,
    /// The section, such as `server`. Empty for a top-level setting.
    pub section: &'static str,
    /// The description, as a single paragraph.
    pub description: String,
    /// The value in TOML syntax, if it is set.
    pub value: Option<String>,
    /// The default in TOML syntax, if there is one.
    pub default: Option<String>,
    pub origin: Origin,
}

impl Entry {
    /// Returns the name without its section.
    #[must_use]
    pub fn key(&self) -> &'static str {
        self.path.rsplit('.').next().unwrap_or(self.path)
    }

    /// Returns the name of the setting's environment variable.
    #[must_use]
    pub fn variable(&self) -> String {
        variable(self.path)
    }
}

/// Maps a setting's path to its environment variable: `server.port` becomes `KALAMDB_SERVER_PORT`.
pub(super) fn variable(path: &str) -> String {
    format!("KALAMDB_{}", path.replace('.', "_").to_ascii_uppercase())
}

impl Config {
    /// Returns the configuration as TOML, with the source of each value. Secrets are redacted.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut text = String::new();
        let mut section = "";
        for entry in self.entries() {
            if entry.section != section {
                section = entry.section;
                let _ = write!(text, "\n[{section}]\n");
            }
            let _ = match entry.value {
                Some(ref value) => writeln!(text, "{} = {value}  # {}", entry.key(), entry.origin),
                None => writeln!(text, "# {} is not set", entry.key()),
            };
        }
        text
    }

    pub(super) fn entry<T: Setting>(
        &self,
        path: &'static str,
        section: &'static str,
        description: &str,
        value: &T,
        default: &T,
    ) -> Entry {
        Entry {
            path,
            section,
            description: description.split_whitespace().collect::<Vec<_>>().join(" "),
            value: value.to_toml(),
            default: default.to_toml(),
            origin: self.origins.get(path).copied().unwrap_or(Origin::Default),
        }
    }
}
