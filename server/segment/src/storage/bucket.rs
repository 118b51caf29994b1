//! A storage in S3, Azure or GCS. Each request has a time limit, and after a failure the bucket is left alone for a while,
//! so that statements fail at once instead of each waiting for itself.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error as StoreError, ObjectStore, ObjectStoreExt as _, PutMode, UpdateVersion};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::Versioned;

/// A request gets as much more time as its bytes take at this rate.
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// The first pause is a quarter of the time limit; it doubles so many times.
const DOUBLINGS_MAX: u32 = 3;

pub(crate) struct Bucket {
    store: Arc<dyn ObjectStore>,
    prefix: String,
    /// Where requests run. A bucket in memory needs none.
    runtime: Option<Handle>,
    timeout: Duration,
    /// When the server stops: until when requests are waited for.
    closing: watch::Receiver<Option<Instant>>,
    /// Apart, since a bucket that refuses writes may still be read.
    reads: Pause,
    writes: Pause,
}

#[derive(Default)]
struct Pause(Mutex<Option<Failed>>);

struct Failed {
    until: Instant,
    doublings: u32,
    cause: String,
}

impl Bucket {
    pub fn new(
        store: Arc<dyn ObjectStore>,
        prefix: String,
        runtime: Option<Handle>,
        timeout: Duration,
        closing: watch::Receiver<Option<Instant>>,
    ) -> Self {
        Self {
            store,
            prefix,
            runtime,
            timeout,
            closing,
            reads: Pause::default(),
            writes: Pause::default(),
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

    pub async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let ((store, from), (_, to)) = (self.locate(from)?, self.locate(to)?);
        let request = async move {
            // Servers differ in how they refuse to copy what is not there.
            match unless_missing(store.head(&from).await)? {
                Some(_) => store.rename(&from, &to).await,
                None => Ok(()),
            }
        };
        self.call(&self.writes, 0, request).await
    }

    pub async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let (store, folder) = self.locate(folder)?;
        let request = async move { store.list_with_delimiter(Some(&folder)).await };
        let objects = self.call(&self.writes, 0, request).await?.objects;
        Ok(objects
            .iter()
            .filter_map(|object| object.location.filename().map(str::to_owned))
            .collect())
    }

    pub async fn get_range(&self, path: &str, range: Range<u64>) -> io::Result<Option<Bytes>> {
        let ((store, path), Range { start, end }) = (self.locate(path)?, range);
        let request = async move {
            let found = unless_missing(store.get_range(&path, start..end).await);
            // A range beyond the end is an error of the file, not of the bucket.
            if found.is_err()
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

    pub async fn get_versioned(&self, path: &str) -> io::Result<Option<Versioned>> {
        let (store, path) = self.locate(path)?;
        let request = async move {
            let Some(found) = unless_missing(store.get(&path).await)? else {
                return Ok(None);
            };
            let version = UpdateVersion {
                e_tag: found.meta.e_tag.clone(),
                version: found.meta.version.clone(),
            };
            Ok(Some(Versioned {
                bytes: found.bytes().await?,
                version,
            }))
        };
        self.call(&self.writes, 0, request).await
    }

    pub async fn put_if(
        &self,
        path: &str,
        bytes: &Bytes,
        seen: Option<&Versioned>,
    ) -> io::Result<bool> {
        let ((store, path), payload) = (self.locate(path)?, bytes.clone().into());
        let mode = seen.map_or(PutMode::Create, |seen| {
            PutMode::Update(seen.version.clone())
        });
        let request = async move {
            match store.put_opts(&path, payload, mode.into()).await {
                Err(StoreError::AlreadyExists { .. } | StoreError::Precondition { .. }) => {
                    Ok(false)
                }
                other => other.map(|_| true),
            }
        };
        self.call(&self.writes, 0, request).await
    }

    pub fn check_ready(&self) -> io::Result<()> {
        self.writes.check()
    }

    pub fn forget_failures(&self) {
        self.reads.end();
        self.writes.end();
    }

    /// `Path::from` would escape `%` and `~` a second time.
    fn locate(&self, path: &str) -> io::Result<(Arc<dyn ObjectStore>, Path)> {
        let path = Path::parse(format!("{}/{path}", self.prefix)).map_err(io::Error::other)?;
        Ok((Arc::clone(&self.store), path))
    }

    async fn call<T: Send + 'static>(
        &self,
        pause: &Pause,
        bytes: u64,
        request: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> io::Result<T> {
        let Some(runtime) = &self.runtime else {
            return request.await.map_err(io::Error::other);
        };
        pause.check()?;
        let limit = self.timeout + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        let closing = self.closing.clone();
        // Ends by itself within the limit, also if nobody waits for it any more.
        let task = runtime.spawn(async move {
            tokio::select! {
                answer = request => answer.map_err(|error| with_causes(&error)),
                () = tokio::time::sleep(limit) => Err(format!("no answer within {} ms", limit.as_millis())),
                () = closed(closing) => Err("the server is stopping".to_owned()),
            }
        });
        let answer = task
            .await
            .unwrap_or_else(|_| Err("the request could not be made".to_owned()));
        match &answer {
            Ok(_) => pause.end(),
            Err(cause) => pause.begin(self.timeout / 4, cause),
        }
        answer.map_err(io::Error::other)
    }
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

impl Pause {
    fn check(&self) -> io::Result<()> {
        match &*self.0.lock() {
            Some(failed) if Instant::now() < failed.until => {
                Err(io::Error::other(failed.cause.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Requests that fail together count once.
    fn begin(&self, first: Duration, cause: &str) {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let doublings = match &*state {
            Some(failed) if now < failed.until => return,
            Some(failed) => (failed.doublings + 1).min(DOUBLINGS_MAX),
            None => 0,
        };
        tracing::warn!(cause, "a request to a bucket failed");
        *state = Some(Failed {
            until: now + first * (1 << doublings),
            doublings,
            cause: cause.to_owned(),
        });
    }

    fn end(&self) {
        *self.0.lock() = None;
    }
}

/// The innermost cause says what happened: refused, unknown host, untrusted certificate.
fn with_causes(error: &dyn std::error::Error) -> String {
    // An answer of the bucket is part of the text.
    const CHARS_MAX: usize = 600;
    let mut text = error.to_string();
    let innermost = std::iter::successors(error.source(), |cause| cause.source()).last();
    if let Some(cause) = innermost
        .map(ToString::to_string)
        .filter(|cause| !text.contains(cause))
    {
        text = format!("{text}: {cause}");
    }
    text.chars().take(CHARS_MAX).collect()
}

fn unless_missing<T>(result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match result {
        Err(StoreError::NotFound { .. }) => Ok(None),
        other => other.map(Some),
    }
}
