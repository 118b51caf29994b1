//! Loads the configuration from a file, the environment and the command line.

use std::path::{Path, PathBuf};

use super::display_setting::variable;
use super::{Config, Origin};

/// The variables of `install.sh`, the Compose files, `kalam bench` and `make`, which a server can inherit.
const VARIABLES_OF_TOOLS: [&str; 10] = [
    "KALAMDB_BACKUP_VOLUME",
    "KALAMDB_CONDA_FORGE_URL",
    "KALAMDB_IMAGE",
    "KALAMDB_INSTALL_DIR",
    "KALAMDB_LISTEN",
    "KALAMDB_LONG_TESTS",
    "KALAMDB_OLDER_SERVER_BINARY",
    "KALAMDB_RELEASES_URL",
    "KALAMDB_SERVER_BINARY",
    "KALAMDB_VERSION",
];

/// An error in reading or validating the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the configuration file {}: {source}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A TOML error. The parser's own error is not kept, because it quotes the line, which may contain a secret.
    #[error("the configuration file {} is not valid at line {line}: {reason}", path.display())]
    Syntax {
        path: PathBuf,
        line: usize,
        reason: String,
    },
    /// An invalid value. `name` is the setting's path, environment variable or argument.
    #[error("the setting {name} is not valid: {reason}")]
    Value { name: String, reason: String },
    #[error(
        "the environment variable {name} is not a setting: unset it, or use a setting such as {closest}"
    )]
    UnknownVariable { name: String, closest: String },
    #[error(
        "the environment variable KALAMDB_URL is not a setting: the prefix KALAMDB_ is reserved for the server, so give clients the server's URL in KALAM_URL"
    )]
    ClientUrl,
}

/// The settings given on the command line.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    pub host: Option<String>,
    pub port: Option<u16>,
    pub data_dir: Option<PathBuf>,
}

impl Config {
    /// Applies `file` (if any), then `environment` (which looks up a variable by name), then `overrides`, and validates
    /// the result.
    pub fn load(
        file: Option<&Path>,
        environment: impl Fn(&str) -> Option<String>,
        overrides: &Overrides,
    ) -> Result<Self, ConfigError> {
        let mut config = match file {
            Some(path) => Self::from_file(path)?,
            None => Self::default(),
        };
        config
            .set_each(Origin::Environment, |path| {
                let name = variable(path);
                environment(&name).filter(|value| !is_service_link(&name, value))
            })
            .map_err(|(path, reason)| ConfigError::Value {
                name: variable(path),
                reason,
            })?;
        config.override_with(overrides);
        config.divide_cache_budget()?;
        config.fit_defaults_to_memory();
        config.check()?;
        Ok(config)
    }

    fn from_file(path: &Path) -> Result<Self, ConfigError> {
        let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Read {
            path: path.to_owned(),
            source,
        })?;
        let syntax = |error| syntax_error(path, &text, error);
        let mut config: Self = toml::from_str(&text).map_err(syntax)?;
        let table: toml::Table = toml::from_str(&text).map_err(syntax)?;
        for entry in config.entries() {
            let holder = if entry.section.is_empty() {
                Some(&table)
            } else {
                table.get(entry.section).and_then(toml::Value::as_table)
            };
            if holder.is_some_and(|table| table.contains_key(entry.key())) {
                config.origins.insert(entry.path, Origin::File);
            }
        }
        Ok(config)
    }

    fn override_with(&mut self, overrides: &Overrides) {
        if let Some(host) = &overrides.host {
            self.server.host.clone_from(host);
            self.origins.insert("server.host", Origin::Argument);
        }
        if let Some(port) = overrides.port {
            self.server.port = port;
            self.origins.insert("server.port", Origin::Argument);
        }
        if let Some(dir) = &overrides.data_dir {
            self.data.dir.clone_from(dir);
            self.origins.insert("data.dir", Origin::Argument);
        }
    }

    /// Fails if a `KALAMDB_*` variable matches no setting, because a typo could leave TLS or backups off.
    pub fn check_variables(
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<(), ConfigError> {
        let known = Vec::from_iter(Self::default().entries().iter().map(super::Entry::variable));
        let unknown = variables.filter(|(name, value)| {
            name.starts_with("KALAMDB_")
                && !known.contains(name)
                && !VARIABLES_OF_TOOLS.contains(&name.as_str())
                && !is_service_link(name, value)
        });
        let Some((name, _)) = unknown.min() else {
            return Ok(());
        };
        if name == "KALAMDB_URL" {
            return Err(ConfigError::ClientUrl);
        }
        // `KALAMDB_PORT` lacks only its section, so it resembles `KALAMDB_SERVER_PORT` most.
        let key = name.trim_start_matches("KALAMDB");
        let likeness = |other: &String| {
            let pairs = other.bytes().zip(name.bytes());
            let shared_start = pairs.take_while(|(left, right)| left == right).count();
            (other.ends_with(key), shared_start)
        };
        let closest = known.into_iter().rev().max_by_key(likeness);
        Err(ConfigError::UnknownVariable {
            name,
            closest: closest.unwrap_or_default(),
        })
    }
}

/// Returns whether Kubernetes has derived a variable from a service whose name starts with `kalamdb`.
fn is_service_link(name: &str, value: &str) -> bool {
    let has_port_number = |(_, rest): (&str, &str)| rest.starts_with(|c: char| c.is_ascii_digit());
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || (name.ends_with("_PORT") && value.contains("://"))
        || name.rsplit_once("_PORT_").is_some_and(has_port_number)
}

/// Builds an error that names the line and the key but never the value.
fn syntax_error(path: &Path, text: &str, mut error: toml::de::Error) -> ConfigError {
    let start = error.span().map_or(0, |span| span.start);
    let before = &text.as_bytes()[..start.min(text.len().saturating_sub(1))];
    error.set_input(None);
    let message = error.to_string().trim_end().replace('\n', " ");
    let is_about_value =
        message.starts_with("invalid type: ") || message.starts_with("invalid value: ");
    let reason = match message.rsplit_once(", expected ") {
        Some((_, expected)) if is_about_value => format!("expected {expected}"),
        _ => message,
    };
    ConfigError::Syntax {
        path: path.to_owned(),
        line: before.split(|byte| *byte == b'\n').count(),
        reason,
    }
}
