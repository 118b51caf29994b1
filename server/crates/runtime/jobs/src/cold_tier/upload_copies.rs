//! Copies uploaded files between the directories of a cluster's members. The copying does not run on the cold tier
//! thread, because a file can have gigabytes.
//!
//! An upload is acknowledged once a majority of the voters has its file. The leader asks them after the upload is
//! recorded as finished. A concurrent change of the voters has therefore either been announced, so that the new voters are
//! asked too, or it will find the record when it checks their files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use kalam_model::{Command, GroupId, MemberId, UploadCommand, UploadId, UploadPlace, UploadState};
use kalam_segment::block_on;
use kalam_segment::uploaded_file::{self, UploadedFile};
use kalam_state::cluster::UserRows;
use kalam_state::concurrency::{KeyedSemaphore, run_blocking};
use kalam_state::{Error, expect_done};
use kalam_store::Store;
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::uploads::{self, Selection};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::disk_room::{self, FilePurpose};
use super::lease_check::LeaseCheck;
use super::member_calls::NodePart;
use super::peers::{Peers, is_majority_of_each};

/// The capacity of the queue. A file that does not fit is requested again, because its task stays in the database.
const QUEUED_MAX: usize = 4_096;

/// The number of queued files that are copied concurrently.
const CONCURRENCY: usize = 4;

/// The number of missing files that a future voter fetches while it is checked. Under a steady stream of uploads, the
/// newest files are always missing.
const FETCHED_BY_CHECK_MAX: usize = 32;

/// The copies that this member must make or is making.
pub(super) struct UploadCopies {
    queued: Mutex<BTreeMap<UploadId, UploadPlace>>,
    has_queued: Notify,
    /// The files that this member is receiving from users. Their groups can be on other nodes.
    pub in_transit: Mutex<BTreeSet<UploadId>>,
    /// Two copies of one file would write to the same temporary file.
    locks: KeyedSemaphore<UploadId>,
}

impl UploadCopies {
    pub fn new() -> Self {
        Self {
            queued: Mutex::default(),
            has_queued: Notify::new(),
            in_transit: Mutex::default(),
            locks: KeyedSemaphore::new(1),
        }
    }

    /// Requests a copy in the background.
    pub fn request(&self, place: &UploadPlace) {
        let mut queued = self.queued.lock();
        if queued.len() < QUEUED_MAX {
            queued.insert(place.id, place.clone());
            self.has_queued.notify_one();
        }
    }
}

/// Makes the requested copies until it is aborted.
pub(super) async fn copy_requested(peers: Arc<Peers>, leases: LeaseCheck) {
    let (peers, leases) = (&*peers, &leases);
    loop {
        peers.upload_copies.has_queued.notified().await;
        let queued = std::mem::take(&mut *peers.upload_copies.queued.lock());
        // Directly after a start, the other members cannot be reached yet.
        let mut failure = peers
            .cluster()
            .catch_up_with(UserRows::All, Duration::ZERO)
            .await
            .err();
        let mut copies = stream::iter(queued.into_values())
            .map(|place| copy(peers, leases, place))
            .buffer_unordered(CONCURRENCY);
        while let Some(result) = copies.next().await {
            match result {
                Ok(()) => peers.state.cold_tier_inbox.notify(Vec::new(), true),
                Err(error) => failure = Some(error),
            }
        }
        if let Some(error) = failure {
            tracing::warn!(
                error = error.for_administrators(),
                "copying an uploaded file from another node failed and will be retried"
            );
        }
    }
}

/// Makes sure that this member has a synced copy, unless the upload was released. Dropping the future does not cancel it.
pub(super) async fn copy(
    peers: &Peers,
    leases: &LeaseCheck,
    place: UploadPlace,
) -> Result<(), Error> {
    leases.require(&place.directory.place.storage).await?;
    let (lock, store) = (
        peers.upload_copies.locks.acquire(place.id).await,
        peers.store.clone(),
    );
    run_blocking(move || {
        let (_lock, location) = (lock, &place.directory.place);
        let Some(file) = missing_file(&store, &place)? else {
            return Ok(());
        };
        disk_room::check(
            &store,
            &file.storage,
            location,
            file.info.size,
            FilePurpose::Upkeep,
        )?;
        let copied = file.copy_from_replicas();
        // The task that deletes a released file may have run before the file appeared.
        if uploads::get_at(&store.snapshot(), &place)?.is_none() {
            return Ok(block_on(uploaded_file::remove(
                &file.storage,
                location,
                place.id,
            ))?);
        }
        Ok(copied?)
    })
    .await
}

/// Has a majority of every set of voters copy a file that `holder` has received. It runs on the leader of the file's group.
pub(super) async fn copy_to_majority(
    peers: &Peers,
    holder: MemberId,
    place: UploadPlace,
) -> Result<(), Error> {
    let sets = peers.cluster().voter_sets(peers.group_of(&place));
    let (mut holders, mut causes) = (BTreeSet::from([holder]), Vec::new());
    let voters = BTreeSet::from_iter(sets.iter().flatten().copied());
    let part = NodePart::CopyUpload { place, holder };
    let mut responses = peers.ask_each(&voters - &holders, &part);
    while !is_majority_of_each(&holders, &sets) {
        match responses.next().await {
            Some((voter, Ok(()))) => drop(holders.insert(voter)),
            Some((voter, Err(cause))) => causes.push(format!("node {voter}: {cause}")),
            None => {
                return Err(Error::CallFailed {
                    reason: causes.join("; "),
                });
            }
        }
    }
    Ok(())
}

/// Succeeds if this member has the files of all finished uploads.
pub(super) async fn require_all(peers: &Peers, leases: &LeaseCheck) -> Result<(), Error> {
    let store = peers.store.clone();
    let finding = run_blocking(move || {
        let (mut cursor, mut missing) = (Vec::new(), Vec::new());
        while missing.len() <= FETCHED_BY_CHECK_MAX
            && let Some(page) = next_missing(&store, &mut cursor)?
        {
            missing.extend(page);
        }
        Ok(missing)
    });
    let missing = finding.await?;
    for place in missing.iter().take(FETCHED_BY_CHECK_MAX) {
        copy_or_release(peers, leases, place.clone()).await?;
    }
    if missing.len() > FETCHED_BY_CHECK_MAX {
        missing
            .iter()
            .for_each(|place| peers.upload_copies.request(place));
        return Err(Error::CallFailed {
            reason: "it lacks uploaded files".to_owned(),
        });
    }
    Ok(())
}

/// Copies a file, or releases its upload if no member has the file and no row refers to it. That happens if the receiving
/// node loses its volume before the upload is acknowledged. Such an upload must not block a change of the voters.
async fn copy_or_release(
    peers: &Peers,
    leases: &LeaseCheck,
    place: UploadPlace,
) -> Result<(), Error> {
    match copy(peers, leases, place.clone()).await {
        Err(error)
            if matches!(
                error.file_error(),
                Some(kalam_segment::Error::Missing { .. })
            ) && is_unattached(&peers.store, &place)? =>
        {
            let release = Command::Upload(UploadCommand::Release {
                places: vec![place],
            });
            expect_done(peers.proposer.propose(GroupId::LOCAL, release).await?)
        }
        result => result,
    }
}

fn is_unattached(store: &Store, place: &UploadPlace) -> Result<bool, Error> {
    let upload = uploads::get_at(&store.snapshot(), place)?;
    Ok(upload.is_some_and(|upload| matches!(upload.state, UploadState::Unattached { .. })))
}

/// Returns those of the next uploads whose files this member lacks, or `None` after the last upload. Blocks.
pub(super) fn next_missing(
    store: &Store,
    cursor: &mut Vec<u8>,
) -> Result<Option<Vec<UploadPlace>>, Error> {
    let Some(page) = uploads::next_page(&store.snapshot(), Selection::All, cursor)? else {
        return Ok(None);
    };
    let mut missing = Vec::new();
    for upload in page {
        missing.extend(missing_file(store, &upload.place)?.map(|file| file.place));
    }
    Ok(Some(missing))
}

/// Returns the file of an upload if this member needs a copy and has none. Blocks.
pub(super) fn missing_file(
    store: &Store,
    place: &UploadPlace,
) -> Result<Option<UploadedFile>, Error> {
    let snapshot = store.snapshot();
    let maintainer = Maintainer::in_cluster(&snapshot, &place.directory.place.storage)?;
    let (Some(Maintainer::Member), Some(upload)) = (maintainer, uploads::get_at(&snapshot, place)?)
    else {
        return Ok(None);
    };
    Ok(uploads::open(&snapshot, upload)?.filter(|file| !file.is_present()))
}
