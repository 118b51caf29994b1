//! Counts the visible rows of a slice, for the inverse document frequency.

use std::ops::ControlFlow;

use kalam_model::SeqRange;

use super::SAMPLE_ROWS;
use crate::error::Error;
use crate::hot_tier::Direction;
use crate::search_cache::SliceVersion;
use crate::slice::entry_scan::EntryScan;
use crate::slice::{IndexSelector, ScanRequest, SliceReader};

/// Returns the number of visible rows, or [`SAMPLE_ROWS`] if there are more.
pub(super) async fn up_to_sample(reader: &SliceReader) -> Result<usize, Error> {
    let SliceReader {
        snapshot, slice, ..
    } = reader;
    if reader.checks_whole_rows() {
        return Box::pin(count_rows(reader)).await;
    }
    if reader.policy_filter().is_some() || !snapshot.may_cache(slice) {
        return count_keys(reader).await;
    }
    let large_slices = &snapshot.store_state().search_cache.large_slices;
    if let Some(version) = large_slices.get(slice)
        && version.deletes_since(snapshot, slice, 0)?.is_some()
    {
        return Ok(SAMPLE_ROWS);
    }
    let count = count_keys(reader).await?;
    if count == SAMPLE_ROWS {
        large_slices.insert(slice.clone(), SliceVersion::of(snapshot, slice)?);
    }
    Ok(count)
}

async fn count_keys(reader: &SliceReader) -> Result<usize, Error> {
    let (mut scan, mut count) = (
        EntryScan::new(
            reader,
            reader.slice.prefix().to_vec(),
            reader.key_ranges(&[]),
        ),
        0,
    );
    scan.visit(|_, _| {
        count += 1;
        Ok(if count < SAMPLE_ROWS {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    })
    .await?;
    Ok(count)
}

async fn count_rows(reader: &SliceReader) -> Result<usize, Error> {
    let selector = IndexSelector {
        reader,
        indexes: &reader.indexes()?,
        restrictions: &[],
    };
    if let Some(listed) = selector.list_visible(SAMPLE_ROWS).await? {
        return Ok(listed.seqs.len());
    }
    let mut batches = reader.batches(
        ScanRequest::of_columns(Vec::new()),
        None,
        SeqRange::ALL,
        Direction::Forward,
    )?;
    let mut count = 0;
    while count < SAMPLE_ROWS
        && let Some(batch) = batches.next(SAMPLE_ROWS, SAMPLE_ROWS - count).await?
    {
        count += batch.rows;
    }
    Ok(count)
}
