//! Fetches a provider's signing keys, from the configured JWKS URL or from the one in its discovery document.

use std::time::Duration;

use reqwest::{Client, StatusCode, Url, redirect};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::jwks::Key;
use super::rejection_log::quoted;
use crate::config::{KeySource, ProviderSetting};

/// Maximum size of a discovery document or key set. Real ones are a few KB.
const DOCUMENT_BYTES_MAX: usize = 256 << 10;

/// Maximum number of keys in a set. Bounds the work for a token without `kid`, which is tried against every key.
const KEYS_MAX: usize = 64;

/// The reason why a key fetch failed. It is only logged; clients get a generic message.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("the request failed")]
    Request(#[from] reqwest::Error),
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error("{url} returned {status}")]
    Status { url: String, status: StatusCode },
    #[error("{url} returned more than {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge { url: String },
    #[error("{url} did not return the expected JSON document")]
    Malformed { url: String },
    #[error("the discovery document names a different issuer: {0}")]
    OtherIssuer(String),
    #[error("the discovery document's `jwks_uri` is less secure than the document's own URL")]
    InsecureJwksUri,
    #[error("the key set has more than {KEYS_MAX} keys")]
    TooManyKeys,
}

/// The fields of an OpenID Connect discovery document that the server uses.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

/// A JSON Web Key Set whose keys are not parsed yet, so that unsupported keys can be skipped.
#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Json>,
}

/// The HTTP client that fetches one provider's keys.
pub(super) struct KeyFetcher {
    client: Client,
    pub setting: ProviderSetting,
    timeout: Duration,
}

impl KeyFetcher {
    pub(super) fn new(setting: &ProviderSetting, timeout: Duration) -> reqwest::Result<Self> {
        let mut client = Client::builder()
            .tls_backend_preconfigured(kalam_tls::system_config())
            .user_agent(concat!("kalamdb/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect::Policy::none())
            .pool_max_idle_per_host(0);
        if !is_encrypted(setting.keys.url()) {
            // Bypass any proxy, so that unencrypted requests stay on this machine or on the trusted network.
            client = client.no_proxy();
        }
        Ok(Self {
            client: client.build()?,
            setting: setting.clone(),
            timeout,
        })
    }

    pub(super) async fn fetch(&self) -> Result<Vec<Key>, FetchError> {
        let fetched = tokio::time::timeout(self.timeout, self.read_keys()).await;
        fetched.map_err(|_| FetchError::Timeout(self.timeout))?
    }

    async fn read_keys(&self) -> Result<Vec<Key>, FetchError> {
        let url = match &self.setting.keys {
            KeySource::Jwks(url) => url.clone(),
            KeySource::Discovery(url) => self.discover(url).await?,
        };
        let KeySet { keys } = self.document(&url).await?;
        if keys.len() > KEYS_MAX {
            return Err(FetchError::TooManyKeys);
        }
        Ok(keys.iter().filter_map(Key::read).collect())
    }

    async fn discover(&self, url: &Url) -> Result<Url, FetchError> {
        let Discovery { issuer, jwks_uri } = self.document(url).await?;
        if !self.setting.has_issuer(&issuer) {
            return Err(FetchError::OtherIssuer(quoted(&issuer)));
        }
        let is_safe = |keys: &Url| {
            self.setting.allow_http
                || keys.origin() == url.origin()
                || (is_encrypted(url) && is_encrypted(keys))
        };
        let keys = Url::parse(&jwks_uri).ok().filter(is_safe);
        keys.ok_or(FetchError::InsecureJwksUri)
    }

    async fn document<T: DeserializeOwned>(&self, url: &Url) -> Result<T, FetchError> {
        let mut response = self.client.get(url.clone()).send().await?;
        let (url, status) = (url.to_string(), response.status());
        if status != StatusCode::OK {
            return Err(FetchError::Status { url, status });
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            if body.len() + chunk.len() > DOCUMENT_BYTES_MAX {
                return Err(FetchError::TooLarge { url });
            }
            body.extend_from_slice(&chunk);
        }
        serde_json::from_slice(&body).map_err(|_| FetchError::Malformed { url })
    }
}

fn is_encrypted(url: &Url) -> bool {
    url.scheme() == "https"
}
