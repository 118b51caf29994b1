//! Conditional PUT, on which leases rely, and a probe of how a bucket treats it.
//!
//! Some S3 servers (DigitalOcean Spaces, Ceph) reject the quoted ETag that they returned and accept it without quotes.
//! Others ignore the condition.

use std::io;

use bytes::Bytes;
use kalam_model::StorageKind;
use object_store::{Error as StoreError, GetOptions, PutMode, UpdateVersion};

use super::{Bucket, unless_missing};
use crate::storage::{VersionedFile, Warning};
use crate::storage_lease;

/// The form in which an ETag is sent in `If-Match`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EtagForm {
    AsReturned,
    Unquoted,
}

impl Bucket {
    pub async fn put_if(
        &self,
        path: &str,
        bytes: &Bytes,
        seen: Option<&VersionedFile>,
    ) -> io::Result<bool> {
        let Some(VersionedFile { version, .. }) = seen else {
            return self.put_with(path, bytes, PutMode::Create).await;
        };
        let tried = *self.etag_form.lock();
        if self.put_with(path, bytes, update(version, tried)).await? {
            return Ok(true);
        }
        // Either the file has changed, or the bucket expects the other form of ETag. Only a probe can tell which.
        self.probe().await?;
        let form = *self.etag_form.lock();
        Ok(form != tried && self.put_with(path, bytes, update(version, form)).await?)
    }

    /// Sends a matching and a stale conditional PUT to a scratch file, and remembers the form of the ETag that works.
    pub async fn probe(&self) -> io::Result<Vec<Warning>> {
        // Two servers may probe at the same time.
        let unique = storage_lease::random_token().map_err(io::Error::other)?;
        let path = format!("kalamdb.{unique:016x}.check");
        let warnings = self.probe_with(&path).await;
        let removed = self.remove(&path).await;
        warnings.and_then(|warnings| removed.map(|()| warnings))
    }

    /// Runs the probe on `path`. Each PUT has different content, because an ETag may be a hash of the content.
    async fn probe_with(&self, path: &str) -> io::Result<Vec<Warning>> {
        let [first, second, third] = ["first", "second", "third"].map(Bytes::from);
        self.put(path, &first).await?;
        let Some(VersionedFile { version, .. }) = self.get_versioned(path).await? else {
            return Err(io::Error::other("a file that was just written is missing"));
        };
        for form in [EtagForm::AsReturned, EtagForm::Unquoted] {
            if !self.put_with(path, &second, update(&version, form)).await? {
                continue;
            }
            *self.etag_form.lock() = form;
            let mut warnings = Vec::new();
            if self.put_with(path, &third, update(&version, form)).await? {
                warnings.push(Warning::IgnoresConditions);
            }
            if self.keeps_old_versions(path, version).await? {
                warnings.push(Warning::KeepsVersions);
            }
            return Ok(warnings);
        }
        Err(io::Error::other(
            "the bucket rejects a conditional PUT whose ETag matches",
        ))
    }

    /// Sends a conditional PUT. Returns false if the condition fails.
    async fn put_with(&self, path: &str, bytes: &Bytes, mode: PutMode) -> io::Result<bool> {
        let ((store, path), payload) = (self.locate(path)?, bytes.clone().into());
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

    /// Returns whether the bucket keeps overwritten versions. S3 and Azure return a version id only if versioning is
    /// on, and S3 returns `null` while it is suspended. GCS always returns a generation, so the old generation is
    /// requested to find out.
    async fn keeps_old_versions(&self, path: &str, overwritten: UpdateVersion) -> io::Result<bool> {
        let id = overwritten.version.filter(|id| id != "null");
        if id.is_none() || self.kind != StorageKind::Gcs {
            return Ok(id.is_some());
        }
        let (store, path) = self.locate(path)?;
        let options = GetOptions::default().with_version(id).with_head(true);
        let request = async move {
            unless_missing(store.get_opts(&path, options).await).map(|found| found.is_some())
        };
        self.call(&self.writes, 0, request).await
    }
}

fn update(version: &UpdateVersion, form: EtagForm) -> PutMode {
    let mut version = version.clone();
    if form == EtagForm::Unquoted {
        version.e_tag = version.e_tag.map(|tag| tag.trim_matches('"').to_owned());
    }
    PutMode::Update(version)
}
