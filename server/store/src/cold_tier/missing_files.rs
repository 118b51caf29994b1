//! Finds the segments whose files this node lacks. A cluster member may not have copied every file yet.

use kalam_model::{Segment, StorageKind};
use kalam_segment::file_names;

use crate::error::Error;
use crate::snapshot::Snapshot;
use crate::system_records::{SEGMENTS, STORAGES};

/// The number of segment records that are read at a time.
const PAGE_RECORDS: usize = 1_024;

/// Returns the segments in directory storages whose files are missing or truncated. Buckets are not checked, because
/// all members share them.
pub async fn missing_files(snapshot: &Snapshot) -> Result<Vec<Segment>, Error> {
    let (mut missing, mut cursor) = (Vec::new(), Vec::new());
    loop {
        let segments = SEGMENTS.next_page(snapshot, &mut cursor, PAGE_RECORDS)?;
        if segments.is_empty() {
            return Ok(missing);
        }
        for segment in segments {
            let def = STORAGES.get(snapshot, &segment.place.storage)?;
            if def.is_some_and(|def| def.kind != StorageKind::Filesystem) {
                continue;
            }
            let storage = super::storage(snapshot, &segment.place.storage)?;
            let path = file_names::path(&segment.place, segment.name);
            let last_byte = segment.bytes.saturating_sub(1)..segment.bytes;
            let found = storage.get_range(&path, last_byte).await;
            if !found.is_ok_and(|bytes| bytes.is_some_and(|bytes| !bytes.is_empty())) {
                missing.push(segment);
            }
        }
    }
}
