//! The device's storage, which an application provides for offline mode.

use std::fmt;
use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kalam_link_core::offline::{Commit, StorageRequest, StorageResponse};

/// An ordered map of strings that outlives the process, such as a table of SQLite. It must belong to one user.
pub trait Storage: Send + Sync + 'static {
    /// Returns the entries whose keys start with `prefix`, in the order of their keys.
    fn scan(&self, prefix: &str) -> impl Future<Output = io::Result<Vec<(String, String)>>> + Send;

    /// Stores the changes atomically and durably if every expected key has its value. Returns whether that was so.
    fn commit(&self, commit: Commit) -> impl Future<Output = io::Result<bool>> + Send;
}

/// A [`Storage`] of any type.
#[derive(Clone)]
pub(crate) struct AnyStorage(
    Arc<dyn Fn(StorageRequest) -> BoxFuture<'static, StorageResponse> + Send + Sync>,
);

impl AnyStorage {
    pub fn new(storage: impl Storage) -> Self {
        let storage = Arc::new(storage);
        Self(Arc::new(move |request| {
            run(Arc::clone(&storage), request).boxed()
        }))
    }

    pub fn run(&self, request: StorageRequest) -> BoxFuture<'static, StorageResponse> {
        self.0(request)
    }
}

impl fmt::Debug for AnyStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Storage")
    }
}

async fn run(storage: Arc<impl Storage>, request: StorageRequest) -> StorageResponse {
    let response = match request {
        StorageRequest::Scan(prefix) => storage.scan(&prefix).await.map(StorageResponse::Entries),
        StorageRequest::Commit(commit) => {
            storage
                .commit(commit)
                .await
                .map(|was_expected| match was_expected {
                    true => StorageResponse::Committed,
                    false => StorageResponse::Conflict,
                })
        }
    };
    response.unwrap_or_else(|error| StorageResponse::Failed(error.to_string()))
}
