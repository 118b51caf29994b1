//! Builds object store clients. Endpoints come from SQL, so to prevent server-side request forgery the clients do not
//! follow redirects or connect to cloud metadata services.

use std::sync::Arc;
use std::time::Duration;

use kalam_model::{StorageDef, StorageKind};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{HttpClient, HttpConnector};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};

use crate::address_guard;
use crate::credentials::Credentials;

/// A failed request is retried for this long, plus at most one backoff. That outlasts throttling and still leaves time
/// for the statement.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The library requires a count. This one is never reached, since each backoff is at least 100 ms.
const RETRIES_MAX: usize = 100;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds a client without sending a request. Without credentials, the library uses the machine's own cloud role. Such
/// a storage cannot have a custom endpoint.
pub(crate) fn build(
    def: &StorageDef,
    credentials: Option<&Credentials>,
) -> object_store::Result<Arc<dyn ObjectStore>> {
    let retry = RetryConfig {
        max_retries: RETRIES_MAX,
        retry_timeout: RETRY_TIMEOUT,
        backoff: BackoffConfig {
            max_backoff: BACKOFF_MAX,
            ..BackoffConfig::default()
        },
    };
    Ok(match def.kind {
        StorageKind::S3 => Arc::new(s3(def, credentials).with_retry(retry).build()?),
        StorageKind::Azure => Arc::new(azure(def, credentials).with_retry(retry).build()?),
        StorageKind::Gcs => Arc::new(gcs(def, credentials).with_retry(retry).build()?),
        StorageKind::Filesystem => unreachable!("a filesystem storage has no client"),
    })
}

fn s3(def: &StorageDef, credentials: Option<&Credentials>) -> AmazonS3Builder {
    let mut builder = match credentials {
        Some(Credentials::S3(keys)) => {
            let builder = AmazonS3Builder::new()
                .with_http_connector(GuardedConnector)
                .with_access_key_id(&keys.access_key_id)
                .with_secret_access_key(&keys.secret_access_key);
            match &keys.session_token {
                Some(token) => builder.with_token(token),
                None => builder,
            }
        }
        _ => AmazonS3Builder::from_env(),
    };
    let is_virtual_hosted = def.config.path_style == Some(false);
    if let Some(endpoint) = &def.config.endpoint {
        let before_host = if is_virtual_hosted {
            format!("://{}.", def.base)
        } else {
            "://".to_owned()
        };
        builder = builder.with_endpoint(endpoint.replacen("://", &before_host, 1));
    }
    if let Some(region) = &def.config.region {
        builder = builder.with_region(region);
    }
    builder
        .with_virtual_hosted_style_request(is_virtual_hosted)
        .with_bucket_name(&def.base)
}

fn azure(def: &StorageDef, credentials: Option<&Credentials>) -> MicrosoftAzureBuilder {
    let mut builder = match credentials {
        Some(Credentials::Azure(key)) => MicrosoftAzureBuilder::new()
            .with_http_connector(GuardedConnector)
            .with_access_key(&key.access_key),
        _ => MicrosoftAzureBuilder::from_env(),
    };
    if let Some(endpoint) = &def.config.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    builder
        .with_account(def.config.account.clone().unwrap_or_default())
        .with_container_name(&def.base)
}

fn gcs(def: &StorageDef, credentials: Option<&Credentials>) -> GoogleCloudStorageBuilder {
    let mut builder = match credentials {
        Some(Credentials::Gcs(account)) => GoogleCloudStorageBuilder::new()
            .with_http_connector(GuardedConnector)
            .with_service_account_key(
                serde_json::to_string(account).expect("an account is plain data"),
            ),
        _ => GoogleCloudStorageBuilder::from_env(),
    };
    if let Some(endpoint) = &def.config.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    builder.with_bucket_name(&def.base)
}

/// An HTTP connector that rejects forbidden IP addresses on every lookup. An endpoint that is itself
/// an IP address is checked when the storage is defined.
#[derive(Debug)]
struct GuardedConnector;

impl HttpConnector for GuardedConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = address_guard::http_client()
            .connect_timeout(CONNECT_TIMEOUT)
            .build();
        client
            .map(HttpClient::new)
            .map_err(|error| object_store::Error::Generic {
                store: "HTTP",
                source: error.into(),
            })
    }
}
