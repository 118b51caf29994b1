//! The storage backend for S3, Azure and GCS. Every request has a timeout. After an outage, a circuit breaker makes
//! statements fail immediately, so that they do not each wait for the timeout.

mod circuit_breaker;
mod conditional_put;
mod multipart;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use kalam_model::StorageKind;
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{
    Error as StoreError, ListResult, ObjectStore, ObjectStoreExt as _, UpdateVersion,
};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::circuit_breaker::{CircuitBreaker, is_outage, with_causes};
use self::conditional_put::EtagForm;
pub(super) use self::multipart::MultipartFile;
use super::VersionedFile;
use super::bucket_client::BucketClient;

/// A request's timeout is extended by the time that its bytes take at this rate.
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// The number of pages after which a listing is treated as endless. A page usually has 1,000 files.
const PAGES_MAX: u32 = 20_000;

/// The number of deletes that share a timeout. GCS has no batches, and deletes ten objects at a time.
const DELETES_PER_REQUEST: usize = 250;

/// An object store bucket, or an in-memory store in tests.
pub(crate) struct Bucket {
    client: BucketClient,
    kind: StorageKind,
    etag_form: Mutex<EtagForm>,
    prefix: String,
    /// The runtime on which requests are spawned. An in-memory bucket needs none.
    pub runtime: Option<Handle>,
    timeout: Duration,
    /// The deadline for requests, set when the server shuts down.
    closing: watch::Receiver<Option<Instant>>,
    /// Reads and writes have separate circuit breakers, because a bucket that rejects writes may still be readable.
    reads: CircuitBreaker,
    writes: CircuitBreaker,
}

/// The reason why a request failed.
enum Failure {
    /// The whole bucket is affected.
    Outage(String),
    Request(String),
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        if is_outage(&error) {
            Self::Outage(with_causes(&error))
        } else {
            Self::Request(with_causes(&error))
        }
    }
}

impl Bucket {
    pub fn new(
        client: BucketClient,
        kind: StorageKind,
        prefix: String,
        runtime: Option<Handle>,
        timeout: Duration,
        closing: watch::Receiver<Option<Instant>>,
    ) -> Self {
        Self {
            client,
            kind,
            etag_form: Mutex::new(EtagForm::AsReturned),
            prefix,
            runtime,
            timeout,
            closing,
            reads: CircuitBreaker::default(),
            writes: CircuitBreaker::default(),
        }
    }

    pub async fn put(&self, path: &str, bytes: &Bytes) -> io::Result<()> {
        let ((store, path), payload) = (self.locate(path)?, bytes.clone().into());
        let request = async move { store.put(&path, payload).await.map(drop) };
        self.call(&self.writes, bytes.len() as u64, request).await
    }

    pub async fn remove(&self, path: &str) -> io::Result<()> {
        let (store, path) = self.locate(path)?;
        let request = async move { unless_missing(store.delete(&path).await).map(drop) };
        self.call(&self.writes, 0, request).await
    }

    pub async fn remove_all(&self, paths: Vec<String>) -> io::Result<()> {
        for batch in paths.chunks(DELETES_PER_REQUEST) {
            let located = batch.iter().map(|path| Ok(self.locate(path)?.1));
            let batch = located.collect::<io::Result<Vec<_>>>()?;
            let store = Arc::clone(&self.client.store);
            let request = async move {
                let mut results = store.delete_stream(stream::iter(batch).map(Ok).boxed());
                while let Some(result) = results.next().await {
                    unless_missing(result)?;
                }
                Ok(())
            };
            self.call(&self.writes, 0, request).await?;
        }
        Ok(())
    }

    pub async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let ((store, from), (_, to)) = (self.locate(from)?, self.locate(to)?);
        let request = async move {
            // Servers return different errors for copying a missing object, so check first.
            let Some(source) = unless_missing(store.head(&from).await)? else {
                return Ok(());
            };
            match store.copy(&from, &to).await {
                // A retried rename can fail because its own copy already
                // exists. Any 409 maps to this error too, so the copy's size is checked. Renamed files are immutable.
                Err(error @ StoreError::AlreadyExists { .. }) => {
                    let target = unless_missing(store.head(&to).await)?;
                    if target.is_none_or(|target| target.size != source.size) {
                        return Err(error);
                    }
                }
                copied => copied?,
            }
            unless_missing(store.delete(&from).await).map(drop)
        };
        self.call(&self.writes, 0, request).await
    }

    /// Lists the files in a directory. Each page has its own timeout.
    pub async fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let (store, directory) = self.locate(directory)?;
        let Some(pages) = &self.client.pages else {
            let listed = store.list_with_delimiter(Some(&directory)).await;
            return Ok(file_names(&listed.map_err(io::Error::other)?));
        };
        let prefix = (directory != Path::default()).then(|| format!("{directory}/"));
        let (mut names, mut page_token) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let options = PaginatedListOptions {
                delimiter: Some("/".into()),
                page_token,
                ..PaginatedListOptions::default()
            };
            let (pages, prefix) = (Arc::clone(pages), prefix.clone());
            let request = async move { pages.list_paginated(prefix.as_deref(), options).await };
            let page = self.call(&self.writes, 0, request).await?;
            names.extend(file_names(&page.result));
            // Azure ends a listing with an empty token.
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(names);
            }
        }
        Err(io::Error::other(format!(
            "the listing has more than {PAGES_MAX} pages"
        )))
    }

    pub async fn get_range(&self, path: &str, range: Range<u64>) -> io::Result<Option<Bytes>> {
        let ((store, path), Range { start, end }) = (self.locate(path)?, range);
        let request = async move {
            let found = unless_missing(store.get_range(&path, start..end).await);
            // A range past the end means that the file is truncated, not that the bucket has failed.
            if found.as_ref().is_err_and(|error| !is_outage(error))
                && store
                    .head(&path)
                    .await
                    .is_ok_and(|object| object.size < end)
            {
                return Ok(Some(Bytes::new()));
            }
            found
        };
        self.call(&self.reads, end - start, request).await
    }

    pub async fn get_versioned(&self, path: &str) -> io::Result<Option<VersionedFile>> {
        let (store, path) = self.locate(path)?;
        let request = async move { unless_missing(store.get(&path).await) };
        let Some(found) = self.call(&self.writes, 0, request).await? else {
            return Ok(None);
        };
        let version = UpdateVersion {
            e_tag: found.meta.e_tag.clone(),
            version: found.meta.version.clone(),
        };
        let bytes = self
            .call(&self.writes, found.meta.size, found.bytes())
            .await?;
        Ok(Some(VersionedFile { bytes, version }))
    }

    pub fn check_ready(&self) -> io::Result<()> {
        self.writes.check()
    }

    pub fn reset_circuit_breakers(&self) {
        self.reads.reset();
        self.writes.reset();
    }

    /// Returns the store and the full path. Uses `Path::parse`, because `Path::from` would escape `%` and `~` a second
    /// time.
    fn locate(&self, path: &str) -> io::Result<(Arc<dyn ObjectStore>, Path)> {
        let path = Path::parse(format!("{}/{path}", self.prefix)).map_err(io::Error::other)?;
        Ok((Arc::clone(&self.client.store), path))
    }

    async fn call<T: Send + 'static>(
        &self,
        breaker: &CircuitBreaker,
        bytes: u64,
        request: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> io::Result<T> {
        let Some(runtime) = &self.runtime else {
            return request.await.map_err(io::Error::other);
        };
        breaker.check()?;
        let limit = self.timeout + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        let closing = self.closing.clone();
        // The task finishes within the timeout even if the caller has stopped waiting for it.
        let task = runtime.spawn(async move {
            tokio::select! {
                response = request => response.map_err(Failure::from),
                () = tokio::time::sleep(limit) => Err(Failure::Outage(format!("no response within {} ms", limit.as_millis()))),
                () = closed(closing) => Err(Failure::Outage("the server is shutting down".to_owned())),
            }
        });
        let response = task
            .await
            .unwrap_or_else(|_| Err(Failure::Request("the request could not be sent".to_owned())));
        match &response {
            Err(Failure::Outage(cause)) => breaker.trip(self.timeout / 4, cause),
            // Users do not see the cause, so it is logged for administrators.
            Err(Failure::Request(cause)) => tracing::warn!(cause, "a bucket rejected a request"),
            Ok(_) => breaker.reset(),
        }
        response
            .map_err(|(Failure::Outage(cause) | Failure::Request(cause))| io::Error::other(cause))
    }
}

fn file_names(listed: &ListResult) -> Vec<String> {
    let names = listed
        .objects
        .iter()
        .filter_map(|object| object.location.filename());
    names.map(str::to_owned).collect()
}

async fn closed(mut closing: watch::Receiver<Option<Instant>>) {
    let deadline = closing
        .wait_for(Option::is_some)
        .await
        .ok()
        .and_then(|deadline| *deadline);
    if let Some(deadline) = deadline {
        tokio::time::sleep_until(deadline.into()).await;
    }
}

fn unless_missing<T>(result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match result {
        Err(StoreError::NotFound { .. }) => Ok(None),
        other => other.map(Some),
    }
}
