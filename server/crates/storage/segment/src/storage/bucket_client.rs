//! Builds object store clients. Endpoints come from SQL, so to prevent server-side request forgery the clients do not
//! follow redirects or connect to cloud metadata services.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kalam_model::{StorageDef, StorageKind};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::memory::InMemory;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};

use super::content_md5::WithContentMd5;
use crate::address_guard;
use crate::credentials::Credentials;

/// The pauses between the attempts add up to about 3.5 seconds. That outlasts throttling and still leaves time for the
/// statement.
const RETRIES_MAX: usize = 8;
const BACKOFF: BackoffConfig = BackoffConfig {
    init_backoff: Duration::from_millis(250),
    max_backoff: Duration::from_millis(500),
    base: 4.0,
};

/// The library counts the attempts themselves towards this time, so a short one would prevent the retry of a slow
/// request. A retry reuses the request's signature, which is valid for 15 minutes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The client of one bucket.
pub(crate) struct BucketClient {
    pub store: Arc<dyn ObjectStore>,
    /// The same client, for listing one page at a time. An in-memory store has no pages.
    pub pages: Option<Arc<dyn PaginatedListStore>>,
}

impl BucketClient {
    pub fn in_memory() -> Self {
        Self {
            store: Arc::new(InMemory::new()),
            pages: None,
        }
    }

    fn remote(client: impl ObjectStore + PaginatedListStore) -> Self {
        let client = Arc::new(client);
        Self {
            store: client.clone(),
            pages: Some(client),
        }
    }
}

/// Builds a client without sending a request. Without credentials, the library uses the machine's own cloud role. Such
/// a storage cannot have a custom endpoint.
pub(crate) fn build(
    def: &StorageDef,
    credentials: Option<&Credentials>,
) -> object_store::Result<BucketClient> {
    let retry = RetryConfig {
        max_retries: RETRIES_MAX,
        retry_timeout: RETRY_TIMEOUT,
        backoff: BACKOFF,
    };
    Ok(match def.kind {
        StorageKind::S3 => BucketClient::remote(s3(def, credentials, retry)?),
        StorageKind::Azure => {
            BucketClient::remote(azure(def, credentials).with_retry(retry).build()?)
        }
        StorageKind::Gcs => BucketClient::remote(gcs(def, credentials).with_retry(retry).build()?),
        StorageKind::Filesystem => unreachable!("a filesystem storage has no client"),
    })
}

fn s3(
    def: &StorageDef,
    credentials: Option<&Credentials>,
    retry: RetryConfig,
) -> object_store::Result<AmazonS3> {
    match credentials {
        Some(Credentials::S3(keys)) => {
            let mut builder = AmazonS3Builder::new()
                .with_retry(retry)
                .with_access_key_id(&keys.access_key_id)
                .with_secret_access_key(&keys.secret_access_key);
            if let Some(token) = &keys.session_token {
                builder = builder.with_token(token);
            }
            build_s3(def, builder, || GuardedConnector)
        }
        _ => {
            let builder = AmazonS3Builder::from_env().with_retry(retry);
            build_s3(def, builder, ReqwestConnector::default)
        }
    }
}

fn build_s3<C: HttpConnector>(
    def: &StorageDef,
    mut builder: AmazonS3Builder,
    connector: fn() -> C,
) -> object_store::Result<AmazonS3> {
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
    let builder = builder
        .with_virtual_hosted_style_request(is_virtual_hosted)
        .with_bucket_name(&def.base);
    // Only a finished client reveals the provider of its credentials, which the checksum's signature needs.
    let plain = builder.clone().with_http_connector(Retryable(connector()));
    let credentials = Arc::clone(plain.build()?.credentials());
    let inner = Retryable(connector());
    builder
        .with_credentials(Arc::clone(&credentials))
        .with_http_connector(WithContentMd5 { inner, credentials })
        .build()
}

fn azure(def: &StorageDef, credentials: Option<&Credentials>) -> MicrosoftAzureBuilder {
    let mut builder = match credentials {
        Some(Credentials::Azure(key)) => MicrosoftAzureBuilder::new()
            .with_http_connector(Retryable(GuardedConnector))
            .with_access_key(&key.access_key),
        _ => MicrosoftAzureBuilder::from_env()
            .with_http_connector(Retryable(ReqwestConnector::default())),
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
            .with_http_connector(Retryable(GuardedConnector))
            .with_service_account_key(
                serde_json::to_string(account).expect("an account is plain data"),
            ),
        _ => GoogleCloudStorageBuilder::from_env()
            .with_http_connector(Retryable(ReqwestConnector::default())),
    };
    if let Some(endpoint) = &def.config.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    // Bulk deletes need the JSON API, which a custom endpoint may lack.
    builder
        .with_disable_bulk_delete(true)
        .with_bucket_name(&def.base)
}

/// An HTTP connector that rejects forbidden IP addresses on every lookup. An endpoint that is itself
/// an IP address is checked when the storage is defined.
#[derive(Debug)]
struct GuardedConnector;

impl HttpConnector for GuardedConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = address_guard::http_client(kalam_tls::system_config())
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

/// A connector or client whose broken connections are all retried. The library does not repeat a delete or a conditional
/// PUT after a connection reset, although it repeats both after a 5xx, whose outcome is equally unknown.
#[derive(Debug)]
struct Retryable<T>(T);

impl<C: HttpConnector> HttpConnector for Retryable<C> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Retryable(self.0.connect(options)?)))
    }
}

impl HttpService for Retryable<HttpClient> {
    fn call<'client, 'future>(
        &'client self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'client: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            let response = send(&self.0, request).await;
            response.map_err(|error| match error.kind() {
                HttpErrorKind::Connect | HttpErrorKind::Request => error,
                _ => HttpError::new(HttpErrorKind::Request, error),
            })
        })
    }
}

/// Sends a request. The library resumes an interrupted download, but not the response to a query such as a listing, so that
/// body is read as a part of the attempt.
async fn send(client: &HttpClient, request: HttpRequest) -> Result<HttpResponse, HttpError> {
    if request.uri().query().is_none() {
        return client.execute(request).await;
    }
    let (head, body) = client.execute(request).await?.into_parts();
    Ok(HttpResponse::from_parts(head, body.bytes().await?.into()))
}
