//! An in-memory bucket that implements the XML APIs of S3 and GCS, with the quirks of real providers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{AppendHeaders, IntoResponse as _, Response};
use axum::routing::any;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use tokio::net::TcpListener;

type Parameters = BTreeMap<String, String>;

/// The number of keys in a page of a listing.
pub const PAGE_KEYS: usize = 2;

/// A hook that returns the HTTP status with which a request should fail, given its operation and key.
type Fault = Box<dyn FnMut(Operation, &str) -> Option<u16> + Send>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Get,
    Put,
    Copy,
    List,
    Delete,
}

/// The way in which the bucket treats `If-Match`.
#[derive(Clone, Copy, Default)]
pub enum Conditions {
    #[default]
    Quoted,
    /// Only unquoted ETags match, as on DigitalOcean Spaces.
    Unquoted,
    Ignored,
    AlwaysFail,
}

/// The contents and configured behaviour of the mock.
#[derive(Default)]
pub struct Bucket {
    pub conditions: Conditions,
    pub keeps_versions: bool,
    /// The time that each page of a listing takes, apart from the first.
    pub page_delay: Duration,
    /// The content and generation of each key.
    pub objects: BTreeMap<String, (Bytes, u64)>,
    last_generation: u64,
    fault: Option<Fault>,
}

pub struct MockBucket {
    address: SocketAddr,
    bucket: Arc<Mutex<Bucket>>,
}

impl MockBucket {
    pub async fn start() -> Self {
        let bucket = Arc::<Mutex<Bucket>>::default();
        let routes = Router::new()
            .route("/rows", any(serve_bucket))
            .route("/rows/{*key}", any(serve_object))
            .with_state(Arc::clone(&bucket));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Self { address, bucket }
    }

    pub fn state(&self) -> MutexGuard<'_, Bucket> {
        self.bucket.lock()
    }

    pub fn fail(&self, fault: impl FnMut(Operation, &str) -> Option<u16> + Send + 'static) {
        self.state().fault = Some(Box::new(fault));
    }

    pub fn recover(&self) {
        self.state().fault = None;
    }

    /// Returns the keys of the segments that begin with the prefix.
    pub fn segments(&self, prefix: &str) -> Vec<String> {
        let mut keys = Vec::from_iter(self.state().objects.keys().cloned());
        keys.retain(|key| key.starts_with(prefix) && key.ends_with(".parquet"));
        keys
    }

    /// Returns a CREATE STORAGE statement of type `s3` or `gcs`. The GCS client signs its own token, so it contacts no
    /// other server.
    pub fn create_storage(&self, kind: &str) -> String {
        let credentials = if kind == "gcs" {
            let key =
                BASE64_STANDARD.encode(include_bytes!("../auth/mock_oidc_provider/rsa-2048.der"));
            let pem =
                format!("-----BEGIN RSA PRIVATE KEY-----\n{key}\n-----END RSA PRIVATE KEY-----\n");
            json!({"private_key": pem, "private_key_id": "1", "client_email": "test@example.com"})
        } else {
            json!({"access_key_id": "a", "secret_access_key": "b"})
        };
        let config = json!({"endpoint": format!("http://{}", self.address), "allow_http": true});
        format!(
            "CREATE STORAGE far TYPE '{kind}' BUCKET 'rows' CREDENTIALS '{credentials}' CONFIG '{config}'"
        )
    }
}

/// Serves a listing, or S3's DeleteObjects with one key.
async fn serve_bucket(
    State(bucket): State<Arc<Mutex<Bucket>>>,
    Query(parameters): Query<Parameters>,
    body: String,
) -> Result<Response, StatusCode> {
    let (token, delay) = (
        parameters.get("continuation-token"),
        bucket.lock().page_delay,
    );
    if token.is_some() {
        tokio::time::sleep(delay).await;
    }
    let mut bucket = bucket.lock();
    if let Some((_, rest)) = body.split_once("<Key>") {
        let key = rest.split_once("</Key>").unwrap().0;
        bucket.delete(key)?;
        let deleted = format!("<DeleteResult><Deleted><Key>{key}</Key></Deleted></DeleteResult>");
        return Ok(deleted.into_response());
    }
    bucket.list(parameters.get("prefix").map_or("", String::as_str), token)
}

async fn serve_object(
    State(bucket): State<Arc<Mutex<Bucket>>>,
    Path(key): Path<String>,
    Query(parameters): Query<Parameters>,
    method: Method,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, StatusCode> {
    let mut bucket = bucket.lock();
    match method {
        Method::PUT => bucket.put(&key, &headers, body),
        Method::DELETE => bucket.delete(&key).map(|()| ().into_response()),
        _ => bucket.get(&key, &headers, &parameters),
    }
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap())
}

/// Percent-decodes the source of a copy, and removes the name of the bucket.
fn copy_source(headers: &HeaderMap) -> Option<String> {
    let source = header(headers, "x-amz-copy-source").or(header(headers, "x-goog-copy-source"))?;
    let uri = format!("/?key={}", source.strip_prefix("rows/").unwrap());
    let Query(mut decoded) = Query::<Parameters>::try_from_uri(&uri.parse().unwrap()).unwrap();
    decoded.remove("key")
}

impl Bucket {
    fn admit(&mut self, operation: Operation, key: &str) -> Result<(), StatusCode> {
        match self.fault.as_mut().and_then(|fault| fault(operation, key)) {
            Some(status) => Err(StatusCode::from_u16(status).unwrap()),
            None => Ok(()),
        }
    }

    fn list(&mut self, prefix: &str, from: Option<&String>) -> Result<Response, StatusCode> {
        self.admit(Operation::List, prefix)?;
        let mut xml = String::new();
        let mut listed = self.objects.iter().filter(|(key, _)| {
            Some(*key) >= from
                && key
                    .strip_prefix(prefix)
                    .is_some_and(|name| !name.contains('/'))
        });
        for (key, (content, _)) in listed.by_ref().take(PAGE_KEYS) {
            xml += &format!(
                "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2025-01-01T00:00:00Z</LastModified></Contents>",
                content.len()
            );
        }
        if let Some((key, _)) = listed.next() {
            xml += &format!("<NextContinuationToken>{key}</NextContinuationToken>");
        }
        Ok(format!("<ListBucketResult>{xml}</ListBucketResult>").into_response())
    }

    fn delete(&mut self, key: &str) -> Result<(), StatusCode> {
        self.admit(Operation::Delete, key)?;
        self.objects.remove(key);
        Ok(())
    }

    fn put(&mut self, key: &str, headers: &HeaderMap, body: Bytes) -> Result<Response, StatusCode> {
        let (operation, content) = match copy_source(headers) {
            Some(source) => {
                let (content, _) = self.objects.get(&source).ok_or(StatusCode::NOT_FOUND)?;
                (Operation::Copy, content.clone())
            }
            None => (Operation::Put, body),
        };
        self.admit(operation, key)?;
        if !self.conditions_hold(key, headers) {
            return Err(StatusCode::PRECONDITION_FAILED);
        }
        self.last_generation += 1;
        // Strip trailing dots from each path component, as Azure does.
        let trimmed = Vec::from_iter(key.split('/').map(|name| name.trim_end_matches('.')));
        self.objects
            .insert(trimmed.join("/"), (content, self.last_generation));
        Ok(AppendHeaders(self.headers_of(self.last_generation)).into_response())
    }

    fn conditions_hold(&self, key: &str, headers: &HeaderMap) -> bool {
        let generation = self.objects.get(key).map_or(0, |object| object.1);
        let matches = |etag: &str| match self.conditions {
            Conditions::Quoted => etag == format!("\"{generation}\""),
            Conditions::Unquoted => etag == generation.to_string(),
            Conditions::Ignored => true,
            Conditions::AlwaysFail => false,
        };
        header(headers, "if-match").is_none_or(matches)
            && (header(headers, "if-none-match").is_none() || generation == 0)
            && header(headers, "x-goog-if-generation-match")
                .is_none_or(|wanted| wanted == generation.to_string())
    }

    fn get(
        &mut self,
        key: &str,
        headers: &HeaderMap,
        parameters: &Parameters,
    ) -> Result<Response, StatusCode> {
        self.admit(Operation::Get, key)?;
        let (content, generation) = self.objects.get(key).ok_or(StatusCode::NOT_FOUND)?.clone();
        let wanted = parameters.get("generation");
        if !self.keeps_versions && wanted.is_some_and(|wanted| *wanted != generation.to_string()) {
            return Err(StatusCode::NOT_FOUND);
        }
        let described = AppendHeaders(self.headers_of(generation));
        let Some(range) = header(headers, "range") else {
            return Ok((described, content).into_response());
        };
        let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
        let [first, last] = [first, last].map(|number| number.parse::<usize>().unwrap());
        let range = [(
            "content-range",
            format!("bytes {first}-{last}/{}", content.len()),
        )];
        let part = content.slice(first..=last);
        Ok((StatusCode::PARTIAL_CONTENT, described, range, part).into_response())
    }

    fn headers_of(&self, generation: u64) -> Vec<(&'static str, String)> {
        let mut headers = vec![
            ("etag", format!("\"{generation}\"")),
            ("last-modified", "Wed, 01 Jan 2025 00:00:00 GMT".to_owned()),
            ("x-goog-generation", generation.to_string()),
        ];
        if self.keeps_versions {
            headers.push(("x-amz-version-id", generation.to_string()));
        }
        headers
    }
}
