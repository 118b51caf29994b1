//! Parses and validates the `oidc.providers` setting.

use std::net::IpAddr;

use kalam_model::{ProviderLink, UserId};
use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::value_types::Setting;

/// Maximum number of providers. Each one has its own key refresh loop.
const PROVIDERS_MAX: usize = 32;

/// The path of the discovery document relative to the issuer, as defined by OpenID Connect Discovery.
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// The OIDC providers whose tokens sign users in. No issuer or issuer alias occurs twice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<RawProvider>")]
pub struct ProviderList {
    written: Vec<RawProvider>,
    checked: Vec<ProviderSetting>,
}

/// The validated configuration of one provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProviderSetting {
    pub issuer: String,
    /// Other spellings of the issuer in tokens.
    pub issuer_aliases: Vec<String>,
    /// The accepted audiences. A token must name at least one.
    pub audiences: Vec<String>,
    pub audience_claim: AudienceClaim,
    pub keys: KeySource,
    /// Whether keys may be fetched from other hosts without TLS.
    pub allow_http: bool,
    /// Whether tokens may be exchanged for sessions, which outlive them.
    pub allow_exchange: bool,
    /// The prefix for automatic sign-up. If set, a subject without an account gets one named `<prefix><subject>`.
    pub sign_up_prefix: Option<String>,
}

impl ProviderSetting {
    /// Returns the issuer, followed by its aliases.
    pub(crate) fn issuers(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.issuer).chain(&self.issuer_aliases)
    }

    pub(crate) fn has_issuer(&self, issuer: &str) -> bool {
        self.issuers().any(|known| known == issuer)
    }
}

/// The claim of a token that names the application.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AudienceClaim {
    #[default]
    Aud,
    Azp,
    ClientId,
}

impl AudienceClaim {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Aud => "aud",
            Self::Azp => "azp",
            Self::ClientId => "client_id",
        }
    }
}

/// The location of a provider's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeySource {
    Jwks(Url),
    /// The URL of a discovery document, which contains the JWKS URL.
    Discovery(Url),
}

impl KeySource {
    pub(crate) const fn url(&self) -> &Url {
        match self {
            Self::Jwks(url) | Self::Discovery(url) => url,
        }
    }
}

/// One provider as it appears in the configuration, before validation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawProvider {
    issuer: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    issuer_aliases: Vec<String>,
    audience: Audience,
    #[serde(skip_serializing_if = "Option::is_none")]
    audience_claim: Option<AudienceClaim>,
    #[serde(skip_serializing_if = "Option::is_none")]
    discovery_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    jwks_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sign_up_prefix: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    allow_http: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    allow_exchange: bool,
}

/// The `audience` field: one string or a list of strings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "an audience must be a string or a list of strings"
)]
enum Audience {
    One(String),
    Several(Vec<String>),
}

impl Audience {
    fn names(&self) -> &[String] {
        match self {
            Self::One(name) => std::slice::from_ref(name),
            Self::Several(names) => names,
        }
    }
}

impl ProviderList {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &ProviderSetting> {
        self.checked.iter()
    }
}

impl TryFrom<Vec<RawProvider>> for ProviderList {
    type Error = String;

    fn try_from(written: Vec<RawProvider>) -> Result<Self, String> {
        if written.len() > PROVIDERS_MAX {
            return Err(format!("more than {PROVIDERS_MAX} providers"));
        }
        let mut checked = Vec::new();
        for (index, one) in written.iter().enumerate() {
            let setting = one.check(&checked);
            checked.push(setting.map_err(|reason| format!("provider {}: {reason}", index + 1))?);
        }
        Ok(Self { written, checked })
    }
}

impl RawProvider {
    fn check(&self, others: &[ProviderSetting]) -> Result<ProviderSetting, String> {
        check_issuer("`issuer`", &self.issuer, others)?;
        for alias in &self.issuer_aliases {
            check_issuer("each of `issuer_aliases`", alias, others)?;
        }
        let audiences = self.audience.names().to_vec();
        if audiences.is_empty() || audiences.iter().any(String::is_empty) {
            return Err("`audience` must not be empty".to_owned());
        }
        if let Some(prefix) = &self.sign_up_prefix {
            check_prefix(prefix, others)?;
        }
        Ok(ProviderSetting {
            issuer: self.issuer.clone(),
            issuer_aliases: self.issuer_aliases.clone(),
            audiences,
            audience_claim: self.audience_claim.unwrap_or_default(),
            keys: self.key_source()?,
            allow_http: self.allow_http,
            allow_exchange: self.allow_exchange,
            sign_up_prefix: self.sign_up_prefix.clone(),
        })
    }

    fn key_source(&self) -> Result<KeySource, String> {
        match (&self.jwks_url, &self.discovery_url) {
            (Some(_), Some(_)) => {
                Err("set either `jwks_url` or `discovery_url`, not both".to_owned())
            }
            (Some(url), None) => self.parse_url("jwks_url", url).map(KeySource::Jwks),
            (None, Some(url)) => self
                .parse_url("discovery_url", url)
                .map(KeySource::Discovery),
            (None, None) => {
                let url = format!("{}{DISCOVERY_PATH}", self.issuer.trim_end_matches('/'));
                self.parse_url("issuer", &url).map(KeySource::Discovery)
            }
        }
    }

    /// Parses a provider URL. Non-loopback hosts need TLS by default, because anyone who can replace the keys in
    /// transit can sign in as any user.
    fn parse_url(&self, name: &str, text: &str) -> Result<Url, String> {
        let is_valid = |url: &Url| {
            matches!(url.scheme(), "http" | "https")
                && url.username().is_empty()
                && url.password().is_none()
        };
        let url = Url::parse(text).ok().filter(is_valid);
        let url =
            url.ok_or_else(|| format!("`{name}` must be an https URL without credentials"))?;
        if url.scheme() == "https" || is_loopback(&url) || self.allow_http {
            return Ok(url);
        }
        Err(format!(
            "`{name}` must be an https URL: set `allow_http` for a provider on a trusted network"
        ))
    }
}

fn check_issuer(field: &str, issuer: &str, others: &[ProviderSetting]) -> Result<(), String> {
    let bytes_max = ProviderLink::TEXT_BYTES_MAX;
    if !(1..=bytes_max).contains(&issuer.len()) {
        return Err(format!("{field} must be 1 to {bytes_max} bytes long"));
    }
    if others.iter().any(|other| other.has_issuer(issuer)) {
        return Err(format!(
            "another provider has the same `issuer` or alias, `{issuer}`: `audience` may be a list"
        ));
    }
    Ok(())
}

/// Checks that subjects of different providers can never get the same user name.
fn check_prefix(prefix: &str, others: &[ProviderSetting]) -> Result<(), String> {
    if UserId::new(prefix).is_none() {
        return Err("`sign_up_prefix` must be a valid start of a user name".to_owned());
    }
    let mut taken = others
        .iter()
        .filter_map(|other| other.sign_up_prefix.as_deref());
    if taken.any(|other| other.starts_with(prefix) || prefix.starts_with(other)) {
        return Err("`sign_up_prefix` overlaps with another provider's prefix".to_owned());
    }
    Ok(())
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

impl ProviderList {
    /// Checks the prefix of accounts that no provider creates.
    pub(super) fn check_other_prefix(&self, prefix: &str) -> Result<(), String> {
        check_prefix(prefix, &self.checked)
    }
}

impl Setting for ProviderList {
    /// Parses a JSON array.
    fn from_text(text: &str) -> Result<Self, String> {
        let written: Vec<RawProvider> = serde_json::from_str(text)
            .map_err(|error| format!("not a JSON array of providers: {error}"))?;
        Self::try_from(written)
    }

    /// Treats an empty variable as unset, because Docker Compose passes unset variables as empty strings.
    fn is_unset(text: &str) -> bool {
        text.is_empty()
    }

    fn to_toml(&self) -> Option<String> {
        let value =
            toml::Value::try_from(&self.written).expect("providers can be represented in TOML");
        Some(value.to_string())
    }
}
