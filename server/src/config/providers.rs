//! The setting that names OIDC providers.

use std::net::IpAddr;

use kalam_model::{ProviderLink, UserId};
use reqwest_of_object_store::Url;
use serde::{Deserialize, Serialize};

use super::setting::Setting;

/// Each has a task that keeps its keys.
const PROVIDERS_MAX: usize = 32;

/// Below the issuer, by OpenID Connect Discovery.
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// The OIDC providers whose tokens sign users in. No two have the same issuer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<Written>")]
pub struct ProviderList {
    written: Vec<Written>,
    checked: Vec<ProviderSetting>,
}

/// One provider, checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProviderSetting {
    pub issuer: String,
    /// A token must name one of them.
    pub audiences: Vec<String>,
    pub keys: KeySource,
    /// With it, a subject without an account gets one, named by this and the subject.
    pub sign_up_prefix: Option<String>,
}

/// Where the keys of a provider are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeySource {
    Jwks(Url),
    /// A document that says where.
    Discovery(Url),
}

impl KeySource {
    pub(crate) const fn url(&self) -> &Url {
        match self {
            Self::Jwks(url) | Self::Discovery(url) => url,
        }
    }
}

/// One provider as people write it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    issuer: String,
    audience: Audience,
    #[serde(skip_serializing_if = "Option::is_none")]
    discovery_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    jwks_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sign_up_prefix: Option<String>,
}

/// Whom tokens are for, in the configuration and in a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "an audience is a text or a list of texts")]
pub(crate) enum Audience {
    One(String),
    Several(Vec<String>),
}

impl Audience {
    pub(crate) fn names(&self) -> &[String] {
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

impl TryFrom<Vec<Written>> for ProviderList {
    type Error = String;

    fn try_from(written: Vec<Written>) -> Result<Self, String> {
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

impl Written {
    fn check(&self, others: &[ProviderSetting]) -> Result<ProviderSetting, String> {
        let bytes_max = ProviderLink::TEXT_BYTES_MAX;
        if !(1..=bytes_max).contains(&self.issuer.len()) {
            return Err(format!("`issuer` must have 1 to {bytes_max} bytes"));
        }
        if others.iter().any(|other| other.issuer == self.issuer) {
            return Err("another has the same `issuer`: `audience` may be a list".to_owned());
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
            audiences,
            keys: self.key_source()?,
            sign_up_prefix: self.sign_up_prefix.clone(),
        })
    }

    fn key_source(&self) -> Result<KeySource, String> {
        match (&self.jwks_url, &self.discovery_url) {
            (Some(_), Some(_)) => Err("give `jwks_url` or `discovery_url`, not both".to_owned()),
            (Some(url), None) => address("jwks_url", url).map(KeySource::Jwks),
            (None, Some(url)) => address("discovery_url", url).map(KeySource::Discovery),
            (None, None) => {
                let url = format!("{}{DISCOVERY_PATH}", self.issuer.trim_end_matches('/'));
                address("issuer", &url).map(KeySource::Discovery)
            }
        }
    }
}

/// No subject of one provider may take the name that a subject of another would get.
fn check_prefix(prefix: &str, others: &[ProviderSetting]) -> Result<(), String> {
    if UserId::new(prefix).is_none() {
        return Err("`sign_up_prefix` must be the beginning of a user name".to_owned());
    }
    let mut taken = others
        .iter()
        .filter_map(|other| other.sign_up_prefix.as_deref());
    if taken.any(|other| other.starts_with(prefix) || prefix.starts_with(other)) {
        return Err("`sign_up_prefix` and that of another begin with each other".to_owned());
    }
    Ok(())
}

/// Whoever can change keys on their way can be every user: they come encrypted, or from this machine.
fn address(name: &str, text: &str) -> Result<Url, String> {
    let is_sound = |url: &Url| {
        let is_safe = url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url));
        is_safe && url.username().is_empty() && url.password().is_none()
    };
    Url::parse(text).ok().filter(is_sound).ok_or_else(|| {
        format!("`{name}` must be an https address, or an http one of this machine, without a user")
    })
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

impl Setting for ProviderList {
    /// A JSON array.
    fn from_text(text: &str) -> Result<Self, String> {
        let written: Vec<Written> = serde_json::from_str(text)
            .map_err(|error| format!("not a JSON array of providers: {error}"))?;
        Self::try_from(written)
    }

    /// Compose files pass on variables that are not set as empty ones.
    fn is_unset(text: &str) -> bool {
        text.is_empty()
    }

    fn to_toml(&self) -> Option<String> {
        let value = toml::Value::try_from(&self.written).expect("providers are texts and lists");
        Some(value.to_string())
    }
}
