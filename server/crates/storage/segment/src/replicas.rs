//! Reads a file from another member of a cluster, if this node's copy is missing or corrupt. Every member has its own
//! copy of the files in directories.

use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use kalam_model::{MemberId, Segment};

use crate::error::Error;
use crate::storage::Storage;

/// The other members of a cluster, as sources of files.
pub trait Replicas: Send + Sync {
    /// Returns the members that may have a copy, in the order in which they should be asked.
    fn members(&self) -> Vec<MemberId>;

    /// Reads a byte range of a member's copy without verifying it. Returns `None` if the member has no copy. The error
    /// describes why the member could not tell.
    fn read<'a>(
        &'a self,
        member: MemberId,
        storage: &'a str,
        path: &'a str,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, String>>;

    /// Requests that this node's copy is restored in the background.
    fn request_copy(&self, segment: &Segment);
}

/// The replicas that all storages of a registry share. It is never set on a single node. The reference is weak, because
/// the replicas refer to the database, which owns the registry.
pub(crate) type SharedReplicas = Arc<OnceLock<Weak<dyn Replicas>>>;

impl Storage {
    /// Returns the replicas if other nodes have their own copies of this storage's files.
    pub(crate) fn replicas(&self) -> Option<Arc<dyn Replicas>> {
        self.replicas.get().filter(|_| !self.is_bucket())?.upgrade()
    }
}

/// Returns the first copy of a byte range that `decode` accepts. Fails with `own_error` only if every member confirms
/// that it has no intact copy, because that error lets an administrator discard the rows.
pub(crate) async fn read_any<T>(
    replicas: &dyn Replicas,
    (storage, path): (&str, &str),
    range: Range<u64>,
    decode: impl Fn(Bytes) -> Result<T, Error>,
    own_error: Error,
) -> Result<T, Error> {
    let mut failure = None;
    for member in replicas.members() {
        match replicas.read(member, storage, path, range.clone()).await {
            Ok(Some(bytes)) if bytes.len() as u64 == range.end - range.start => {
                if let Ok(decoded) = decode(bytes) {
                    return Ok(decoded);
                }
            }
            Ok(_) => {}
            Err(cause) => failure = Some(cause),
        }
    }
    Err(match failure {
        Some(cause) => Error::Unavailable {
            storage: storage.to_owned(),
            path: path.to_owned(),
            cause: format!("no reachable node has an intact copy: {cause}"),
        },
        None => own_error,
    })
}
