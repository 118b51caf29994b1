//! The types that a setting may have: how each is read from text and written as TOML.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use serde::Deserialize;

/// A value that a variable of the environment can hold.
pub(super) trait Setting: Sized {
    /// Reads the text of a variable or of an argument. The error is a reason for people.
    fn from_text(text: &str) -> Result<Self, String>;

    /// Whether a variable with this text sets nothing, so that what the file says holds.
    fn is_unset(_text: &str) -> bool {
        false
    }

    /// The value in TOML, hidden if it is a secret; none if the setting is not set.
    fn to_toml(&self) -> Option<String>;
}

macro_rules! number_settings {
    ($($type:ty),*) => {$(
        impl Setting for $type {
            fn from_text(text: &str) -> Result<Self, String> {
                text.trim().parse().map_err(|_| {
                    format!("`{text}` is not a whole number from {} to {}", <$type>::MIN, <$type>::MAX)
                })
            }

            fn to_toml(&self) -> Option<String> {
                Some(self.to_string())
            }
        }
    )*};
}

number_settings!(u16, u32, u64, usize);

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

/// Stands for a secret wherever settings are shown.
const HIDDEN: &str = "***";

/// Text that is neither logged nor printed.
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

    /// Whether this is what a printed configuration has in the place of the secret.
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

    /// Compose files pass on variables that are not set as empty ones.
    fn is_unset(text: &str) -> bool {
        text.is_empty()
    }

    fn to_toml(&self) -> Option<String> {
        self.as_ref().map(|_| quoted(HIDDEN))
    }
}

/// A type that stands as one word of text in TOML and in the environment.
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

/// `sync`, `relaxed` or `relaxed:50ms`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum DurabilitySetting {
    #[default]
    Sync,
    Relaxed {
        window_ms: u32,
    },
}

/// Window of `relaxed` without a number.
const RELAXED_WINDOW_MS: u32 = 100;

/// Longest window: what a crash of the machine may lose stays below a minute of writes.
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
            format!("`{text}` is not a durability: `sync`, `relaxed` or `relaxed:50ms` (1 to {RELAXED_WINDOW_MS_MAX} ms)")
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

/// A setting that is one of a few words.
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
                    _ => Err(format!("`{text}` is none of {}", [$($text),+].join(", "))),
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
    /// The least severe kind of line that is logged.
    LogLevel { Error = "error", Warn = "warn", Info = "info", Debug = "debug", Trace = "trace" }
}

word_setting! {
    /// How a log line looks.
    LogFormat { Text = "text", Json = "json" }
}

/// Origins as browsers send them: scheme, host and port, nothing else.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Origins(Vec<String>);

/// How an origin ends that is allowed with every port.
const ANY_PORT: &str = ":*";

impl Origins {
    pub fn new(origins: Vec<String>) -> Result<Self, String> {
        for origin in &origins {
            let sound = origin
                .split_once("://")
                .filter(|(scheme, _)| is_scheme_of_pages(scheme))
                .is_some_and(|(_, host)| {
                    let host = host.strip_suffix(ANY_PORT).unwrap_or(host);
                    !host.is_empty()
                        && host
                            .chars()
                            .all(|c| c.is_ascii_graphic() && !"/*?#@".contains(c))
                });
            if !sound {
                return Err(format!(
                    "`{origin}` is not an origin such as `https://app.example.com`"
                ));
            }
        }
        Ok(Self(
            origins
                .into_iter()
                .map(|origin| as_browsers_send(&origin))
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

/// Apps and extensions have schemes of their own: `capacitor`, `tauri`, `chrome-extension`.
fn is_scheme_of_pages(scheme: &str) -> bool {
    scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
        && !matches!(scheme, "ws" | "wss" | "file")
}

/// An origin or a host, less the port that it may end with.
pub(crate) fn without_port(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((rest, port)) if port.parse::<u16>().is_ok() => rest,
        _ => address,
    }
}

/// In lower case, and without the port that the scheme has anyway.
fn as_browsers_send(origin: &str) -> String {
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
    /// Separated by commas.
    fn from_text(text: &str) -> Result<Self, String> {
        Self::new(list(text))
    }

    fn to_toml(&self) -> Option<String> {
        Some(toml_list(self.0.iter().map(String::as_str)))
    }
}

/// What stands between the commas.
pub(super) fn list(text: &str) -> Vec<String> {
    let words = text.split(',').map(str::trim);
    let words = words.filter(|word| !word.is_empty());
    words.map(str::to_owned).collect()
}

pub(super) fn toml_list<'a>(words: impl Iterator<Item = &'a str>) -> String {
    format!("[{}]", words.map(quoted).collect::<Vec<_>>().join(", "))
}
