//! Writes a file of any size in parts. The file appears atomically, and dropping the writer discards the parts.

use std::sync::Arc;

use bytes::Bytes;

use super::bucket::MultipartFile;
use super::filesystem::UnfinishedFile;
use super::{Backend, Storage};
use crate::block_on::block_on;
use crate::error::Error;

/// The smallest part that S3 accepts, except for the last one.
const BUCKET_PART_BYTES: usize = 5 << 20;
const DIRECTORY_PART_BYTES: usize = 512 << 10;

impl Storage {
    /// Returns the size of the parts in which a large file is written and read.
    #[must_use]
    pub fn part_bytes(&self) -> usize {
        match self.backend {
            Backend::Filesystem(_) => DIRECTORY_PART_BYTES,
            Backend::Bucket(_) => BUCKET_PART_BYTES,
        }
    }
}

/// A file that is being written. Its methods block.
pub struct FileWriter {
    storage: Arc<Storage>,
    path: String,
    /// The first part sets the one of these two that belongs to the storage's backend.
    in_directory: Option<UnfinishedFile>,
    in_bucket: Option<MultipartFile>,
}

impl FileWriter {
    #[must_use]
    pub const fn new(storage: Arc<Storage>, path: String) -> Self {
        Self {
            storage,
            path,
            in_directory: None,
            in_bucket: None,
        }
    }

    /// Appends a part. In a bucket, it must have exactly [`Storage::part_bytes`].
    pub fn append(&mut self, part: Bytes) -> Result<(), Error> {
        let appended = match &self.storage.backend {
            Backend::Filesystem(directory) => directory
                .append(&self.path, self.in_directory.take(), &part)
                .map(|file| self.in_directory = Some(file)),
            Backend::Bucket(bucket) => {
                block_on(bucket.append(&self.path, self.in_bucket.take(), part))
                    .map(|file| self.in_bucket = Some(file))
            }
        };
        appended.map_err(|cause| self.storage.failure(&self.path, &cause))
    }

    /// Appends the last part, which may be short or empty, and makes the file durable. No part may have failed.
    pub fn finish(self, part: Bytes) -> Result<(), Error> {
        let finished = match &self.storage.backend {
            Backend::Filesystem(directory) => {
                directory.finish(&self.path, self.in_directory, &part)
            }
            Backend::Bucket(bucket) => block_on(bucket.finish(&self.path, self.in_bucket, part)),
        };
        finished.map_err(|cause| self.storage.failure(&self.path, &cause))
    }
}
