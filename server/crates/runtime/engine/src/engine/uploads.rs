//! Receives the file for a FILE column. The bytes go straight to the storage, and only two small commands are logged.
//!
//! | Crash after | State left behind | Recovery |
//! |---|---|---|
//! | `Begin` | a record, and perhaps a part of the file | Retention releases the upload. |
//! | `Finish` | a file that no row refers to | The client writes its row, or retention releases the upload. |

mod file_name;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kalam_model::upload::UNATTACHED_MAX;
use kalam_model::{
    ApplyResult, Command, FileInfo, GroupId, Rejection, Scope, TableDef, Timestamp, UploadCommand,
    UploadId, UploadPlace, UploadState, UserId,
};
use kalam_segment::uploaded_file::{self, ContentHash, UploadedFile};
use kalam_segment::{FileWriter, Storage, block_on, file_names};
use kalam_state::cluster::UserRows;
use kalam_state::concurrency::{join, run_blocking};
use kalam_state::usage_cache::Reservation;
use kalam_state::{Error, expect_done};
use kalam_store::cold_tier::directories;
use kalam_store::uploads;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;

use super::Engine;
use super::admission::UserQuota;

/// The number of files that a node receives from one user at a time. Each holds two parts in memory. Others wait.
pub(super) const CONCURRENT_PER_USER: usize = 16;

/// The destination and the name of an upload, whose permissions have been checked.
#[derive(Clone, Copy)]
pub struct NewUpload<'a> {
    pub table: &'a TableDef,
    pub scope: &'a Scope,
    pub uploader: &'a UserId,
    pub name: &'a str,
}

impl Engine {
    #[must_use]
    pub const fn upload_bytes_max(&self) -> u64 {
        self.upload_bytes_max
    }

    /// Starts a client's upload. `announced_bytes` is its size if that is known, and zero otherwise.
    pub async fn begin_upload(
        self: &Arc<Self>,
        new: NewUpload<'_>,
        announced_bytes: u64,
    ) -> Result<UploadWriter, Error> {
        let bytes_max = self.upload_bytes_max;
        if announced_bytes > bytes_max {
            return Err(Error::UploadTooLarge { bytes_max });
        }
        let (user, mut space) = (uploads::charged_user(new.scope, new.uploader), None);
        let possible_bytes = match announced_bytes {
            0 => bytes_max,
            bytes => bytes,
        };
        self.admit_retained_upload(user, possible_bytes).await?;
        if let Some(quota) = self.quota_of(user, new.scope)? {
            self.catch_up_with(UserRows::of(user), Duration::ZERO)
                .await?;
            space = Some(ReservedSpace {
                reservation: quota.reserve(announced_bytes).await?,
                bytes: announced_bytes,
                quota,
            });
        }
        let writer = self
            .begin_upload_within(new, bytes_max, Some(UNATTACHED_MAX))
            .await?;
        Ok(UploadWriter { space, ..writer })
    }

    /// Uploads a file from a backup, without the limits of a client. Blocks, and needs a runtime context.
    pub fn upload_copy(
        self: &Arc<Self>,
        new: NewUpload<'_>,
        source: &UploadedFile,
    ) -> Result<(FileInfo, UploadGuard), Error> {
        let runtime = Handle::current();
        let mut writer = runtime.block_on(self.begin_upload_within(new, u64::MAX, None))?;
        source.read_verified(source.storage.part_bytes(), |part| {
            runtime.block_on(writer.write(&part))
        })?;
        runtime.block_on(writer.finish())
    }

    async fn begin_upload_within(
        self: &Arc<Self>,
        new: NewUpload<'_>,
        bytes_max: u64,
        unattached_max: Option<usize>,
    ) -> Result<UploadWriter, Error> {
        let name = file_name::sanitise(new.name)?;
        let turn = self.upload_turns.acquire(new.uploader.clone()).await;
        self.state.disk.check(&self.store)?;
        let directory = directories::choose(&self.snapshot(), new.table, new.scope)?;
        let storage = self.cold.writable(&directory.place.storage).await?;
        let at = Timestamp::now();
        let id = UploadId(self.snowflakes.next(at).unsigned_abs());
        self.snowflake_watermark
            .cover(&*self.proposer, self.snowflakes.last_timestamp(), at)
            .await?;

        let file = FileWriter::new(
            Arc::clone(&storage),
            file_names::upload(&directory.place, id),
        );
        let place = UploadPlace { directory, id };
        let guard = UploadGuard {
            engine: Arc::clone(self),
            runtime: Handle::current(),
            place: place.clone(),
            is_kept: false,
        };
        let begin = UploadCommand::Begin {
            place,
            uploader: new.uploader.clone(),
            at,
            unattached_max,
        };
        if let Err(error) = self.propose_upload(begin).await {
            if matches!(error, Error::TooManyUploads | Error::Conflict) {
                guard.keep();
            }
            return Err(error);
        }
        let output = Output {
            file,
            storage,
            guard,
            _turn: turn,
        };
        Ok(UploadWriter {
            name,
            size: 0,
            bytes_max,
            space: None,
            hash: ContentHash::default(),
            part: Vec::new(),
            part_bytes: output.storage.part_bytes(),
            output: Some(tokio::task::spawn_blocking(|| output.sync_record())),
        })
    }

    async fn propose_upload(&self, command: UploadCommand) -> Result<(), Error> {
        match self
            .propose(GroupId::LOCAL, Command::Upload(command))
            .await?
        {
            ApplyResult::Rejected(Rejection::ListFull) => Err(Error::TooManyUploads),
            ApplyResult::Rejected(Rejection::Stale) => Err(Error::Conflict),
            other => expect_done(other),
        }
    }
}

/// An upload in progress, which collects one part while the previous one is stored. Dropping it releases the upload.
pub struct UploadWriter {
    name: String,
    size: u64,
    bytes_max: u64,
    space: Option<ReservedSpace>,
    hash: ContentHash,
    part: Vec<u8>,
    part_bytes: usize,
    /// The task that stores the previous part. `None` after a failure.
    output: Option<JoinHandle<Result<Output, Error>>>,
}

/// The part of a quota that an upload holds until it has finished.
struct ReservedSpace {
    quota: UserQuota,
    reservation: Reservation,
    bytes: u64,
}

impl UploadWriter {
    /// Appends bytes. After an error or a cancellation, the writer must be dropped.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        self.size += bytes.len() as u64;
        if self.size > self.bytes_max {
            return Err(Error::UploadTooLarge {
                bytes_max: self.bytes_max,
            });
        }
        if let Some(space) = &mut self.space
            && self.size > space.bytes
        {
            space
                .reservation
                .merge(space.quota.reserve(self.size - space.bytes).await?);
            space.bytes = self.size;
        }
        self.hash.update(bytes);
        while let Some((head, rest)) = bytes.split_at_checked(self.part_bytes - self.part.len()) {
            self.part.extend_from_slice(head);
            let output = self.take_output().await?;
            let part = std::mem::replace(&mut self.part, Vec::with_capacity(self.part_bytes));
            self.output = Some(tokio::task::spawn_blocking(|| output.append(part.into())));
            bytes = rest;
        }
        self.part.extend_from_slice(bytes);
        Ok(())
    }

    /// Makes the file durable, in a cluster on a majority of the voters, and returns its description.
    pub async fn finish(mut self) -> Result<(FileInfo, UploadGuard), Error> {
        let (output, part) = (self.take_output().await?, self.part);
        let storage = Arc::clone(&output.storage);
        let guard = run_blocking(|| output.finish(part.into())).await?;
        let info = FileInfo {
            id: guard.place.id.0.to_string(),
            sub: FileInfo::SUB.to_owned(),
            mime: file_name::content_type(&self.name).to_owned(),
            name: self.name,
            size: self.size,
            sha256: self.hash.finish(),
        };
        let finish = UploadCommand::Finish {
            place: guard.place.clone(),
            info: info.clone(),
        };
        let finished = guard.engine.propose_upload(finish).await;
        if matches!(finished, Err(Error::Conflict)) {
            // The upload was released. If its storage was dropped too, no task can remove the file.
            let UploadPlace { directory, id } = guard.place.clone();
            run_blocking(move || {
                Ok(block_on(uploaded_file::remove(
                    &storage,
                    &directory.place,
                    id,
                ))?)
            })
            .await?;
        }
        finished?;
        drop(self.space);
        guard.engine.cold.replicate_upload(&guard.place).await?;
        Ok((info, guard))
    }

    async fn take_output(&mut self) -> Result<Output, Error> {
        join(
            self.output
                .take()
                .expect("a writer is not used after a failure"),
        )
        .await
    }
}

/// The blocking half of a writer. It holds the guard, so that an upload is released only after its last write.
struct Output {
    file: FileWriter,
    storage: Arc<Storage>,
    guard: UploadGuard,
    _turn: OwnedSemaphorePermit,
}

impl Output {
    /// Makes sure that a power failure cannot leave a file without a record. A cluster's log is always synced.
    fn sync_record(self) -> Result<Self, Error> {
        if self.guard.engine.cluster().is_none() {
            self.guard.engine.proposer.sync()?;
        }
        self.guard.engine.cold.begin_upload(&self.guard.place)?;
        Ok(self)
    }

    fn append(mut self, part: Bytes) -> Result<Self, Error> {
        self.check_room(&part)?;
        self.file.append(part)?;
        Ok(self)
    }

    fn finish(self, part: Bytes) -> Result<UploadGuard, Error> {
        self.check_room(&part)?;
        self.file.finish(part)?;
        Ok(self.guard)
    }

    fn check_room(&self, part: &[u8]) -> Result<(), Error> {
        let store = &self.guard.engine.store;
        match self.storage.directory() {
            Some(directory) if store.check_room(directory, part.len() as u64).is_err() => {
                Err(Error::ReserveReached)
            }
            _ => Ok(()),
        }
    }
}

/// A guard that releases an upload when it is dropped, unless a row refers to the upload by then.
pub struct UploadGuard {
    engine: Arc<Engine>,
    runtime: Handle,
    place: UploadPlace,
    is_kept: bool,
}

impl UploadGuard {
    /// Drops the guard without releasing the upload.
    pub fn keep(mut self) {
        self.is_kept = true;
    }

    fn is_attached(&self) -> bool {
        let record = uploads::get_at(&self.engine.store.snapshot(), &self.place);
        matches!(record, Ok(Some(upload)) if matches!(upload.state, UploadState::Attached { .. }))
    }
}

impl Drop for UploadGuard {
    fn drop(&mut self) {
        self.engine.cold.end_upload(&self.place);
        if self.is_kept || self.is_attached() {
            return;
        }
        let (engine, places) = (Arc::clone(&self.engine), vec![self.place.clone()]);
        // The task ends with its command, and the engine completes or fails every command when it closes.
        self.runtime.spawn(async move {
            if let Err(error) = engine
                .propose_upload(UploadCommand::Release { places })
                .await
            {
                tracing::debug!(%error, "an abandoned upload is left to the retention job");
            }
        });
    }
}
