//! Multipart uploads to a bucket.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use object_store::{MultipartUpload, ObjectStoreExt as _};
use tokio::runtime::Handle;

use super::Bucket;

/// A multipart upload. Dropping it before it is complete aborts it, because the bucket would keep its parts.
pub(in crate::storage) struct MultipartFile {
    /// `None` once the upload is complete.
    upload: Option<Box<dyn MultipartUpload>>,
    bytes: u64,
    runtime: Option<Handle>,
    timeout: Duration,
}

impl MultipartFile {
    fn upload(&mut self) -> &mut dyn MultipartUpload {
        self.upload
            .as_deref_mut()
            .expect("a complete upload is dropped")
    }
}

impl Drop for MultipartFile {
    fn drop(&mut self) {
        if let (Some(mut upload), Some(runtime)) = (self.upload.take(), &self.runtime) {
            let timeout = self.timeout;
            // The task finishes within the timeout.
            runtime.spawn(async move {
                if !matches!(
                    tokio::time::timeout(timeout, upload.abort()).await,
                    Ok(Ok(()))
                ) {
                    tracing::warn!("could not abort a multipart upload to a bucket");
                }
            });
        }
    }
}

impl Bucket {
    /// Adds a part to an upload that was `started`, or starts one.
    pub(in crate::storage) async fn append(
        &self,
        path: &str,
        started: Option<MultipartFile>,
        part: Bytes,
    ) -> io::Result<MultipartFile> {
        let mut file = match started {
            Some(file) => file,
            None => self.start(path).await?,
        };
        let bytes = part.len() as u64;
        self.call(&self.writes, bytes, file.upload().put_part(part.into()))
            .await?;
        file.bytes += bytes;
        Ok(file)
    }

    /// Adds the last part, and completes the upload. A file with only one part takes a single request.
    pub(in crate::storage) async fn finish(
        &self,
        path: &str,
        started: Option<MultipartFile>,
        part: Bytes,
    ) -> io::Result<()> {
        let mut file = match started {
            None => return self.put(path, &part).await,
            Some(file) if part.is_empty() => file,
            started => self.append(path, started, part).await?,
        };
        // Some servers copy all parts at this point, so the timeout depends on the file's size.
        self.call(&self.writes, file.bytes, async move {
            file.upload().complete().await?;
            drop(file.upload.take());
            Ok(())
        })
        .await
    }

    async fn start(&self, path: &str) -> io::Result<MultipartFile> {
        let (store, path) = self.locate(path)?;
        let request = async move { store.put_multipart(&path).await };
        Ok(MultipartFile {
            upload: Some(self.call(&self.writes, 0, request).await?),
            bytes: 0,
            runtime: self.runtime.clone(),
            timeout: self.timeout,
        })
    }
}
