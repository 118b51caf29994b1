//! Reads, verifies, copies and removes the files of FILE columns.

use std::ops::Range;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use kalam_model::{FileInfo, MemberId, StorageLocation, UploadId, UploadPlace};

use crate::block_on::block_on;
use crate::error::Error;
use crate::file_names::{self, UNFINISHED};
use crate::replicas::{self, Replicas};
use crate::storage::{FileWriter, Storage};

/// The SHA-256 hash of a file, while it is computed.
pub struct ContentHash(Context);

impl Default for ContentHash {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl ContentHash {
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the hash in hexadecimal digits.
    #[must_use]
    pub fn finish(self) -> String {
        hex::encode(self.0.finish())
    }
}

/// The file of a finished upload. The methods that access it block.
pub struct UploadedFile {
    pub storage: Arc<Storage>,
    pub place: UploadPlace,
    pub info: FileInfo,
}

impl UploadedFile {
    /// Splits a byte range into the parts in which it is best read.
    pub fn parts(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> + use<> {
        split(range, self.storage.part_bytes())
    }

    /// Reads a byte range without verifying it. A cluster member that lacks the range reads another member's copy.
    pub fn read(&self, range: Range<u64>) -> Result<Bytes, Error> {
        match (self.read_own(&range), self.storage.replicas()) {
            (Err(error), Some(others)) => block_on(replicas::read_any(
                &*others,
                (&self.storage.id, &self.path()),
                range,
                Ok,
                error,
            )),
            (result, _) => result,
        }
    }

    /// Passes the whole file to `consume`, in parts of `part_bytes`. Fails at the end if the file does not match its hash.
    pub fn read_verified<E: From<Error>>(
        &self,
        part_bytes: usize,
        consume: impl FnMut(Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        self.pass_verified(
            split(0..self.info.size, part_bytes).map(|part| self.read(part)),
            consume,
        )
    }

    /// Fails unless `hash` is the hash of the bytes that were uploaded.
    pub fn check_hash(&self, hash: ContentHash) -> Result<(), Error> {
        if hash.finish() != self.info.sha256 {
            return Err(self.damaged("it does not match its SHA-256 hash"));
        }
        Ok(())
    }

    /// Returns whether this node's copy exists and is not truncated.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.read_own(&(self.info.size.saturating_sub(1)..self.info.size))
            .is_ok()
    }

    /// Stores a verified copy of another member's file.
    pub fn copy_from_replicas(&self) -> Result<(), Error> {
        let mut failure = self.missing();
        if let Some(others) = self.storage.replicas() {
            for member in others.members() {
                match self.copy_from(&*others, member) {
                    Ok(()) => return Ok(()),
                    Err(Error::Missing { .. }) => {}
                    Err(error) => failure = error,
                }
            }
        }
        Err(failure)
    }

    fn copy_from(&self, others: &dyn Replicas, member: MemberId) -> Result<(), Error> {
        let (storage, path) = (&self.storage.id, self.path());
        let read =
            |part: Range<u64>| match block_on(others.read(member, storage, &path, part.clone())) {
                Ok(found) => self.require_whole(found, &part),
                Err(cause) => Err(Error::Unavailable {
                    storage: storage.clone(),
                    path: path.clone(),
                    cause,
                }),
            };
        let mut writer = FileWriter::new(Arc::clone(&self.storage), path.clone());
        self.pass_verified(self.parts(0..self.info.size).map(read), |part| {
            writer.append(part)
        })?;
        writer.finish(Bytes::new())
    }

    fn pass_verified<E: From<Error>>(
        &self,
        parts: impl Iterator<Item = Result<Bytes, Error>>,
        mut consume: impl FnMut(Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut hash = ContentHash::default();
        for part in parts {
            let part = part?;
            hash.update(&part);
            consume(part)?;
        }
        Ok(self.check_hash(hash)?)
    }

    fn read_own(&self, range: &Range<u64>) -> Result<Bytes, Error> {
        self.require_whole(
            block_on(self.storage.get_range(&self.path(), range.clone()))?,
            range,
        )
    }

    fn require_whole(&self, found: Option<Bytes>, range: &Range<u64>) -> Result<Bytes, Error> {
        match found {
            Some(bytes) if bytes.len() as u64 == range.end - range.start => Ok(bytes),
            Some(_) => Err(self.damaged("it is truncated")),
            None => Err(self.missing()),
        }
    }

    fn path(&self) -> String {
        file_names::upload(&self.place.directory.place, self.place.id)
    }

    fn missing(&self) -> Error {
        Error::Missing {
            storage: self.storage.id.clone(),
            path: self.path(),
        }
    }

    fn damaged(&self, detail: &str) -> Error {
        Error::Damaged {
            storage: self.storage.id.clone(),
            path: self.path(),
            detail: detail.to_owned(),
        }
    }
}

/// Removes an uploaded file, or the part of it that a crash has left.
pub async fn remove(
    storage: &Storage,
    location: &StorageLocation,
    id: UploadId,
) -> Result<(), Error> {
    let path = file_names::upload(location, id);
    if !storage.is_bucket() {
        // This comes first, so that a concurrent rename cannot move the file past both removals.
        storage.remove(&format!("{path}{UNFINISHED}")).await?;
    }
    storage.remove(&path).await
}

fn split(range: Range<u64>, part_bytes: usize) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range
        .step_by(part_bytes)
        .map(move |start| start..end.min(start + part_bytes as u64))
}
