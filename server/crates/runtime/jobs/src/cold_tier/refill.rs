//! Restores a member's copies of segment files from the other members.
//!
//! The files to fetch are queued in memory only. Reconciling a directory, or a read that fails, adds to the queue. A
//! scan of all segments finds the missing files after a start, and whenever the queue has overflowed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kalam_model::{Segment, SeqId};
use kalam_segment::{block_on, block_on_all};
use kalam_state::Error;
use kalam_store::cold_tier;
use kalam_store::cold_tier::file_records::Maintainer;

use super::disk_room::{self, FilePurpose};
use super::handles::ColdTierHandles;
use super::reconcile::reconcile_directories;

const QUEUED_MAX: usize = 4_096;

/// The limits of one step. It takes no further file once either is reached.
const STEP_FILES: usize = 16;
const STEP_BYTES: u64 = 32 << 20;

/// The number of segments whose files one step of a scan looks for.
const SCAN_PAGE: usize = 512;

/// The first retry delay. It doubles with each retry, up to `RETRY_DELAY_MAX`.
const RETRY_DELAY_FIRST: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// The position of a scan of all segments. It is `None` after the last segment.
type Cursor = Option<Vec<u8>>;

/// A bounded set of segments.
#[derive(Default)]
struct Files {
    segments: BTreeMap<SeqId, Segment>,
    /// Whether segments may be missing from the set, so that a scan must find them.
    is_incomplete: bool,
}

impl Files {
    fn add(&mut self, segment: Segment) {
        if self.segments.len() < QUEUED_MAX {
            self.segments.insert(segment.name, segment);
        } else {
            self.is_incomplete = true;
        }
    }

    fn is_empty(&self) -> bool {
        self.segments.is_empty() && !self.is_incomplete
    }
}

/// The files that this member must fetch.
pub(super) struct RefillQueue {
    due: Files,
    /// The files that could not be fetched or stored.
    postponed: Files,
    scan: Cursor,
    retry_at: Instant,
    retry_delay: Duration,
}

impl RefillQueue {
    /// Creates a queue that starts with a scan.
    pub fn new() -> Self {
        Self {
            due: Files::default(),
            postponed: Files::default(),
            scan: Some(Vec::new()),
            retry_at: Instant::now(),
            retry_delay: RETRY_DELAY_FIRST,
        }
    }

    pub fn extend(&mut self, segments: impl IntoIterator<Item = Segment>) {
        for segment in segments {
            if !self.postponed.segments.contains_key(&segment.name) {
                self.due.add(segment);
            }
        }
    }

    /// Requests another scan, because a storage may have been replaced.
    pub fn rescan(&mut self) {
        self.due.is_incomplete = true;
    }

    pub fn retry_now(&mut self) {
        let postponed = std::mem::take(&mut self.postponed);
        self.due.is_incomplete |= postponed.is_incomplete;
        self.extend(postponed.segments.into_values());
    }

    /// Returns when there is next work to do.
    pub fn due_at(&self, now: Instant) -> Option<Instant> {
        if self.due.is_empty() && self.scan.is_none() {
            (!self.postponed.is_empty()).then_some(self.retry_at)
        } else {
            Some(now)
        }
    }

    fn take_due(&mut self) -> Vec<Segment> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while taken.len() < STEP_FILES
            && bytes < STEP_BYTES
            && let Some((_, segment)) = self.due.segments.pop_first()
        {
            bytes += segment.bytes;
            taken.push(segment);
        }
        taken
    }

    fn postpone(&mut self, segment: Segment, error: &Error) {
        if self.postponed.is_empty() {
            tracing::warn!(
                error = error.for_administrators(),
                "copying a file from another node failed and will be retried"
            );
            let now = Instant::now();
            if now > self.retry_at + RETRY_DELAY_MAX {
                self.retry_delay = RETRY_DELAY_FIRST;
            }
            self.retry_at = now + self.retry_delay;
            self.retry_delay = (self.retry_delay * 2).min(RETRY_DELAY_MAX);
        }
        self.postponed.add(segment);
    }
}

/// Fetches some queued files, or continues the scan. Does nothing on a single node.
pub(super) fn step(handles: &mut ColdTierHandles) -> Result<(), Error> {
    let Some(peers) = handles.peers.clone() else {
        return Ok(());
    };
    let mut queue = peers.refill.lock();
    if queue.retry_at <= Instant::now() {
        queue.retry_now();
    }
    if !queue.due.segments.is_empty() {
        drop(queue);
        return match copy_next(handles) {
            // The file is postponed, and the error was logged.
            Err(error) if error.file_error().is_some() => Ok(()),
            result => result.map(drop),
        };
    }
    if queue.scan.is_none() && std::mem::take(&mut queue.due.is_incomplete) {
        queue.scan = Some(Vec::new());
    }
    let Some(from) = queue.scan.clone() else {
        return Ok(());
    };
    drop(queue);
    let (next, missing) = find_missing(handles, from)?;
    let mut queue = peers.refill.lock();
    queue.scan = next;
    queue.extend(missing);
    Ok(())
}

/// Fetches some queued files, and writes their manifests. Returns false if none was due.
pub(super) fn copy_next(handles: &mut ColdTierHandles) -> Result<bool, Error> {
    let Some(peers) = handles.peers.clone() else {
        return Ok(false);
    };
    let segments = peers.refill.lock().take_due();
    if segments.is_empty() {
        return Ok(false);
    }
    let results = copy_files(handles, &segments).inspect_err(|_| peers.refill.lock().rescan())?;
    let (mut directories, mut failure) = (BTreeSet::new(), None);
    for (segment, result) in segments.into_iter().zip(results) {
        match result {
            Ok(_) => directories.extend(cold_tier::directory_of_live(
                &handles.store.snapshot(),
                &segment,
            )?),
            Err(error) => {
                peers.refill.lock().postpone(segment, &error);
                failure = Some(error);
            }
        }
    }
    let directories = Vec::from_iter(directories);
    let unreconciled = reconcile_directories(handles, Maintainer::Member, &directories)?.pop();
    failure
        .or(unreconciled.map(|(_, error)| error))
        .map_or(Ok(true), Err)
}

/// Makes sure that this node has intact and synced copies of these files. A result is false if the segment is neither
/// pending nor listed. Its file is not stored then, because no later task would remove it.
pub(super) fn copy_files(
    handles: &mut ColdTierHandles,
    segments: &[Segment],
) -> Result<Vec<Result<bool, Error>>, Error> {
    let (snapshot, mut copying) = (handles.durable_snapshot(Maintainer::Member)?, Vec::new());
    for segment in segments {
        let id = &segment.place.storage;
        let is_needed = cold_tier::directory_of_live(&snapshot, segment)?.is_some()
            && handles.maintainer_of(id)? == Some(Maintainer::Member);
        let storage = is_needed.then(|| handles.writable(id));
        let store = handles.store.clone();
        copying.push(async move {
            if let Some(storage) = storage {
                let (storage, place) = (storage?, &segment.place);
                disk_room::check(&store, &storage, place, segment.bytes, FilePurpose::Upkeep)?;
                kalam_segment::restore(&storage, segment).await?;
            }
            Ok::<_, Error>(is_needed)
        });
    }
    Ok(block_on_all(copying))
}

/// Returns the next position of a scan, and the segments before it whose files this node lacks.
pub(super) fn find_missing(
    handles: &ColdTierHandles,
    from: Vec<u8>,
) -> Result<(Cursor, Vec<Segment>), Error> {
    let (next, segments) = next_page(handles, from, SCAN_PAGE)?;
    let mut missing = Vec::new();
    for segment in segments {
        if !block_on(kalam_segment::is_present(
            &*handles.storage(&segment.place.storage)?,
            &segment,
        )) {
            missing.push(segment);
        }
    }
    Ok((next, missing))
}

/// Verifies the next files of a storage. Returns the next position of the scan, and the first failure.
pub(super) fn verify_next(
    handles: &mut ColdTierHandles,
    storage: &str,
    from: Vec<u8>,
) -> Result<(Cursor, Option<Error>), Error> {
    let (next, segments) = next_page(handles, from, STEP_FILES)?;
    let mut failure = None;
    for segment in segments
        .iter()
        .filter(|segment| segment.place.storage == storage)
    {
        failure = failure.or(verify_or_restore(handles, segment).err());
    }
    Ok((next, failure))
}

/// Verifies every checksum of a file. A member restores a missing or corrupt copy if another member has an intact one.
pub(super) fn verify_or_restore(
    handles: &mut ColdTierHandles,
    segment: &Segment,
) -> Result<(), Error> {
    let id = &segment.place.storage;
    let verified = block_on(kalam_segment::verify(&*handles.storage(id)?, segment));
    if verified.is_ok() || handles.maintainer_of(id)? != Some(Maintainer::Member) {
        return Ok(verified?);
    }
    copy_files(handles, std::slice::from_ref(segment))?
        .remove(0)
        .map(drop)
}

/// Returns the next position of a scan, and the segments before it of which every member has a copy.
fn next_page(
    handles: &ColdTierHandles,
    mut cursor: Vec<u8>,
    limit: usize,
) -> Result<(Cursor, Vec<Segment>), Error> {
    let snapshot = handles.store.snapshot();
    let page = cold_tier::next_segments(&snapshot, &mut cursor, limit)?;
    let (next, mut segments) = ((page.len() == limit).then_some(cursor), Vec::new());
    for segment in page {
        if Maintainer::in_cluster(&snapshot, &segment.place.storage)? == Some(Maintainer::Member) {
            segments.push(segment);
        }
    }
    Ok((next, segments))
}
