//! The value types of settings, and how each is parsed from a string and written as TOML.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use serde::Deserialize;

/// A value type that can be set from an environment variable.
pub(super) trait Setting: Sized {
    /// Parses the value of an environment variable or argument. The error is a human-readable reason.
    fn from_text(text: &str) -> Result<Self, String>;

    /// Returns whether a variable with this value counts as unset, which leaves the file's value in effect.
    fn is_unset(_text: &str) -> bool {
        false
    }

    /// Returns the value in TOML syntax, redacted if it is a secret, or `None` if it is not set.
    fn to_toml(&self) -> Option<String>;
}

macro_rules! number_settings {
    ($($type:ty),*) => {$(
        impl Setting for $type {
            fn from_text(text: &str) -> Result<Self, String> {
                text.trim().parse().map_err(|_| {
                    format!("`{text}` is not an integer from {} to {}", <$type>::MIN, <$type>::MAX)
                })
            }

            fn to_toml(&self) -> Option<String> {
                Some(self.to_string())
            }
        }
    )*};
}

number_settings!(u16, u32, u64, usize);

impl Setting for Option<u64> {
    fn from_text(text: &str) -> Result<Self, String> {
        u64::from_text(text).map(Some)
    }

    fn is_unset(text: &str) -> bool {
        text.is_empty()
    }

    fn to_toml(&self) -> Option<String> {
        self.map(|number| number.to_string())
    }
}

impl Setting for String {
    fn from_text(text: &str) -> Result<Self, String> {
        Ok(text.to_owned())
    }

    fn to_toml(&self) -> Option<String> {
        Some(quoted(self))
    }
}

impl Setting for PathBuf {
    fn from_text(text: &str) -> Result<Self, String> {
        Ok(Self::from(text))
    }

    fn to_toml(&self) -> Option<String> {
        Some(quoted(&self.to_string_lossy()))
    }
}

fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

impl Setting for bool {
    fn from_text(text: &str) -> Result<Self, String> {
        text.trim()
            .parse()
            .map_err(|_| format!("`{text}` is neither true nor false"))
    }

    fn to_toml(&self) -> Option<String> {
        Some(self.to_string())
    }
}

/// The placeholder that replaces a secret wherever settings are shown.
const HIDDEN: &str = "***";

/// A string that is never logged or printed.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns whether the value is the redaction placeholder, presumably copied from `--print-config`.
    pub(super) fn is_hidden(&self) -> bool {
        self.0 == HIDDEN
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

impl Setting for Option<Secret> {
    fn from_text(text: &str) -> Result<Self, String> {
        Ok(Some(Secret::new(text)))
    }

    /// Treats an empty variable as unset, because Docker Compose passes unset variables as empty strings.
    fn is_unset(text: &str) -> bool {
        text.is_empty()
    }

    fn to_toml(&self) -> Option<String> {
        self.as_ref().map(|_| quoted(HIDDEN))
    }
}

/// Implements `Setting` for a type that is written as a string in both TOML and the environment.
macro_rules! text_setting {
    ($type:ty) => {
        impl TryFrom<String> for $type {
            type Error = String;

            fn try_from(text: String) -> Result<Self, String> {
                text.parse()
            }
        }

        impl Setting for $type {
            fn from_text(text: &str) -> Result<Self, String> {
                text.trim().parse()
            }

            fn to_toml(&self) -> Option<String> {
                Some(quoted(&self.to_string()))
            }
        }
    };
}

/// The `durability` setting: `sync`, `relaxed` or `relaxed:50ms`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum DurabilitySetting {
    #[default]
    Sync,
    Relaxed {
        window_ms: u32,
    },
}

/// The fsync interval of plain `relaxed`.
const RELAXED_WINDOW_MS: u32 = 100;

/// The longest fsync interval. It limits what a machine crash can lose to one minute of writes.
const RELAXED_WINDOW_MS_MAX: u32 = 60_000;

impl FromStr for DurabilitySetting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let window_ms = match text {
            "sync" => return Ok(Self::Sync),
            "relaxed" => Some(RELAXED_WINDOW_MS),
            _ => text
                .strip_prefix("relaxed:")
                .and_then(|window| window.strip_suffix("ms"))
                .and_then(|digits| digits.parse().ok())
                .filter(|window_ms| (1..=RELAXED_WINDOW_MS_MAX).contains(window_ms)),
        };
        window_ms.map(|window_ms| Self::Relaxed { window_ms }).ok_or_else(|| {
            format!("`{text}` is not a durability mode: use `sync`, `relaxed` or `relaxed:50ms` (1 to {RELAXED_WINDOW_MS_MAX} ms)")
        })
    }
}

impl fmt::Display for DurabilitySetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sync => f.write_str("sync"),
            Self::Relaxed { window_ms } => write!(f, "relaxed:{window_ms}ms"),
        }
    }
}

text_setting!(DurabilitySetting);

/// Declares a setting whose value is one of a fixed set of keywords.
macro_rules! word_setting {
    ($(#[doc = $doc:literal])+ $type:ident { $($variant:ident = $text:literal),+ $(,)? }) => {
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
        #[serde(try_from = "String")]
        pub enum $type {
            $($variant),+
        }

        impl FromStr for $type {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text.to_ascii_lowercase().as_str() {
                    $($text => Ok(Self::$variant),)+
                    _ => Err(format!("`{text}` is not one of {}", [$($text),+].join(", "))),
                }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$variant => $text),+ })
            }
        }

        text_setting!($type);
    };
}

word_setting! {
    /// The lowest severity that is logged.
    LogLevel { Error = "error", Warn = "warn", Info = "info", Debug = "debug", Trace = "trace" }
}

word_setting! {
    /// The format of log lines.
    LogFormat { Text = "text", Json = "json" }
}

/// The allowed origins, in the form that browsers send: scheme, host and port only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Origins(Vec<String>);

/// The suffix that allows an origin on any port.
const ANY_PORT: &str = ":*";

impl Origins {
    pub fn new(origins: Vec<String>) -> Result<Self, String> {
        for origin in &origins {
            let is_valid = origin
                .split_once("://")
                .filter(|(scheme, _)| is_web_app_scheme(scheme))
                .is_some_and(|(_, host)| {
                    let host = host.strip_suffix(ANY_PORT).unwrap_or(host);
                    !host.is_empty()
                        && host
                            .chars()
                            .all(|c| c.is_ascii_graphic() && !"/*?#@".contains(c))
                });
            if !is_valid {
                return Err(format!(
                    "`{origin}` is not an origin such as `https://app.example.com`"
                ));
            }
        }
        Ok(Self(
            origins
                .into_iter()
                .map(|origin| normalize_origin(&origin))
                .collect(),
        ))
    }

    #[must_use]
    pub fn contains(&self, origin: &str) -> bool {
        self.0
            .iter()
            .any(|allowed| match allowed.strip_suffix(ANY_PORT) {
                Some(allowed) => allowed.eq_ignore_ascii_case(without_port(origin)),
                None => allowed.eq_ignore_ascii_case(origin),
            })
    }
}

/// Returns whether a web app can be served from this scheme. Hybrid apps and extensions have their own, such as
/// `capacitor`, `tauri` and `chrome-extension`.
fn is_web_app_scheme(scheme: &str) -> bool {
    scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
        && !matches!(scheme, "ws" | "wss" | "file")
}

/// Strips the port, if any, from an origin or host.
pub fn without_port(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((rest, port)) if port.parse::<u16>().is_ok() => rest,
        _ => address,
    }
}

/// Converts an origin to lower case and strips the scheme's default port, as browsers do.
fn normalize_origin(origin: &str) -> String {
    let origin = origin.to_ascii_lowercase();
    let port = match origin.split_once(':') {
        Some(("https", _)) => ":443",
        Some(("http", _)) => ":80",
        _ => "",
    };
    origin.strip_suffix(port).unwrap_or(&origin).to_owned()
}

impl TryFrom<Vec<String>> for Origins {
    type Error = String;

    fn try_from(origins: Vec<String>) -> Result<Self, String> {
        Self::new(origins)
    }
}

impl Setting for Origins {
    /// Parses a comma-separated list.
    fn from_text(text: &str) -> Result<Self, String> {
        Self::new(split_list(text))
    }

    fn to_toml(&self) -> Option<String> {
        Some(toml_list(self.0.iter().map(String::as_str)))
    }
}

/// Splits a comma-separated list, dropping empty items.
pub(super) fn split_list(text: &str) -> Vec<String> {
    let words = text.split(',').map(str::trim);
    let words = words.filter(|word| !word.is_empty());
    words.map(str::to_owned).collect()
}

pub(super) fn toml_list<'a>(words: impl Iterator<Item = &'a str>) -> String {
    format!("[{}]", words.map(quoted).collect::<Vec<_>>().join(", "))
}
