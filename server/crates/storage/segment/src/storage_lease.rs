//! The lease that gives one server the right to write to a storage. A copy of the data directory refers to the same
//! storages, and its compactions would otherwise delete files that the original still needs.
//!
//! Each renewal writes a new random token to the storage and records it in the database. A server renews the lease only
//! if it knows the current token, and only if it wrote that token itself or the lease has expired. The first of two
//! copies to renew therefore locks the other out permanently.
//!
//! The database also records which data directory owns a storage, and a detected copy never requests the lease. The
//! tokens cover copies that cannot be detected that way, such as a clone of the whole disk.

use kalam_model::{LeaseTokens, Timestamp};
use serde::{Deserialize, Serialize};

use crate::credentials::random;
use crate::error::Error;
use crate::storage::{Storage, VersionedFile};

/// The name of the lease file at the root of a storage.
pub const FILE: &str = "kalamdb.lease";

/// The reason why a storage is read-only after its lease file has disappeared.
pub const MISSING: &str = "its lease file is missing, possibly because the disk is not mounted";

/// The reason why a server waits although it knows the lease's token.
pub const UNEXPIRED: &str = "its lease is held by another server, or by this server before a crash, and expires within 3 minutes";

/// The renewal interval. A lease lasts three intervals, which is how long a server waits after a crash before it writes
/// again.
pub const RENEWAL_MS: u64 = 60_000;
pub const DURATION_MS: u64 = 3 * RENEWAL_MS;

/// The contents of the lease file.
#[derive(Serialize, Deserialize)]
struct Lease {
    number: u64,
    /// A random id for one run of a single node. In a cluster, the id of the member or of the whole cluster.
    holder: u64,
    expires_at: Timestamp,
}

/// The basis on which a server requests a lease.
#[derive(Clone, Copy)]
pub enum Claim {
    /// A normal request, with the tokens that the database has recorded, if any.
    Known(Option<LeaseTokens>),
    /// The data directory is a copy, so the tokens in its database belong to the original.
    Copied,
    /// An administrator has confirmed with TAKE LEASE that no other server uses the storage.
    Forced,
}

/// A prepared lease renewal. It may be written once its tokens are durable in the database.
pub struct Renewal {
    pub tokens: LeaseTokens,
    holder: u64,
    seen: Option<VersionedFile>,
}

/// Returns a random number for use as a holder id or a lease token.
pub fn random_token() -> Result<u64, Error> {
    random().map(u64::from_be_bytes)
}

impl Renewal {
    /// Reads the lease file and checks that this server may take or renew the lease.
    pub async fn prepare(
        storage: &Storage,
        holder: u64,
        claim: Claim,
        now: Timestamp,
    ) -> Result<Self, Error> {
        if matches!(claim, Claim::Copied) {
            return Err(no_lease(
                storage,
                "this data directory is a copy, and the original may still need the files",
            ));
        }
        let seen = storage.get_versioned(FILE).await?;
        let lease = seen
            .as_ref()
            .map(|file| serde_json::from_slice::<Lease>(&file.bytes));
        if let Claim::Known(known) = claim {
            let knows = |number| {
                known.is_some_and(|known| known.seen == Some(number) || known.next == number)
            };
            match &lease {
                None if known.is_some_and(|known| known.seen.is_some()) => {
                    return Err(no_lease(storage, MISSING));
                }
                Some(Err(_)) => return Err(no_lease(storage, "its lease file cannot be read")),
                Some(Ok(lease)) if !knows(lease.number) => {
                    return Err(no_lease(storage, "another server has used it"));
                }
                Some(Ok(lease)) if lease.holder != holder && now < lease.expires_at => {
                    return Err(no_lease(storage, UNEXPIRED));
                }
                _ => {}
            }
        }
        let tokens = LeaseTokens {
            seen: lease.and_then(Result::ok).map(|lease| lease.number),
            next: random_token()?,
        };
        Ok(Self {
            tokens,
            holder,
            seen,
        })
    }

    pub async fn write(self, storage: &Storage, expires_at: Timestamp) -> Result<(), Error> {
        let lease = Lease {
            number: self.tokens.next,
            holder: self.holder,
            expires_at,
        };
        let json = serde_json::to_vec(&lease).expect("a lease is plain data");
        if storage
            .put_if(FILE, json.into(), self.seen.as_ref())
            .await?
        {
            return Ok(());
        }
        Err(no_lease(storage, "its lease changed during renewal"))
    }
}

fn no_lease(storage: &Storage, reason: &'static str) -> Error {
    Error::NoLease {
        storage: storage.id.clone(),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FileOptions, StorageRegistry, block_on};

    #[test]
    fn the_first_of_two_copies_to_renew_locks_the_other_out() {
        let directory = tempfile::tempdir().unwrap();
        for local in [None, Some(directory.path().to_owned())] {
            let storage = StorageRegistry::new(FileOptions {
                local,
                ..FileOptions::default()
            })
            .local();
            let prepare = |holder, claim, now_ms| {
                block_on(Renewal::prepare(
                    &storage,
                    holder,
                    claim,
                    Timestamp::from_unix_ms(now_ms),
                ))
            };
            let write = |renewal: Renewal| {
                let known = Claim::Known(Some(renewal.tokens));
                block_on(renewal.write(&storage, Timestamp::from_unix_ms(DURATION_MS)))
                    .map(|()| known)
            };
            let copied = write(prepare(1, Claim::Known(None), 0).unwrap()).unwrap();
            assert!(prepare(2, copied, 1).is_err(), "the lease has not expired");
            assert!(
                prepare(2, Claim::Known(None), DURATION_MS).is_err(),
                "another database"
            );

            let (first, second) = (
                prepare(2, copied, DURATION_MS).unwrap(),
                prepare(3, copied, DURATION_MS).unwrap(),
            );
            let kept = write(first).unwrap();
            assert!(write(second).is_err());
            assert!(prepare(1, copied, 9 * DURATION_MS).is_err());

            let never_written = Claim::Known(Some(prepare(2, kept, 0).unwrap().tokens));
            let kept = write(prepare(2, never_written, 0).unwrap()).unwrap();
            let forced = write(prepare(3, Claim::Forced, 0).unwrap()).unwrap();
            assert!(prepare(2, kept, 0).is_err());
            block_on(storage.remove(FILE)).unwrap();
            assert!(prepare(3, forced, 0).is_err());
        }
    }
}
