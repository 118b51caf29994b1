//! Finds the segments whose files this node lacks. A cluster member may not have copied every file yet.

use kalam_model::{Segment, StorageKind};

use crate::error::Error;
use crate::snapshot::Snapshot;
use crate::system_records::{SEGMENTS, STORAGES};

/// The number of segment records that are read at a time.
const PAGE_RECORDS: usize = 1_024;

/// Returns the segments in directory storages whose files are missing or truncated. Buckets are not checked, because
/// each file would cost a request.
pub async fn missing_files(snapshot: &Snapshot) -> Result<Vec<Segment>, Error> {
    let (mut missing, mut cursor) = (Vec::new(), Vec::new());
    while let Some(page) = next_missing_files(snapshot, &mut cursor).await? {
        missing.extend(page);
    }
    Ok(missing)
}

/// Checks the next page of segments as [`missing_files`] does, and advances `cursor`. Start with an empty cursor.
/// Returns `None` after the last segment.
pub async fn next_missing_files(
    snapshot: &Snapshot,
    cursor: &mut Vec<u8>,
) -> Result<Option<Vec<Segment>>, Error> {
    let segments = SEGMENTS.next_page(snapshot, cursor, PAGE_RECORDS)?;
    if segments.is_empty() {
        return Ok(None);
    }
    let mut missing = Vec::new();
    for segment in segments {
        let def = STORAGES.get(snapshot, &segment.place.storage)?;
        if def.is_some_and(|def| def.kind != StorageKind::Filesystem) {
            continue;
        }
        let storage = super::storage(snapshot, &segment.place.storage)?;
        if !kalam_segment::is_present(&storage, &segment).await {
            missing.push(segment);
        }
    }
    Ok(Some(missing))
}
