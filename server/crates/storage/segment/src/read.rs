//! Reads selected rows and columns of a segment. Checksums are verified before anything is decoded.

mod lookup;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray};
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use futures::future::try_join_all;
use kalam_model::Segment;
use parquet::DecodeResult;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::RowSelection;
use parquet::arrow::push_decoder::ParquetPushDecoderBuilder;

use crate::cache::Cache;
use crate::error::Error;
use crate::file_names;
use crate::footer::{self, BLOCK_BYTES, ColumnBounds, Footer, RowRun};
use crate::replicas;
use crate::storage::Storage;
use crate::storage_registry::StorageRegistry;

/// A file up to this size is fetched with a single request.
const WHOLE_BYTES_MAX: u64 = 256 << 10;

/// A read of at least this many rows is treated as a scan, and prefetches the following blocks from a bucket.
const SCAN_ROWS_MIN: usize = 4_096;
const BLOCKS_AHEAD: usize = 8;

/// A selection of at most this many rows is treated as a lookup, and caches the pages that it decodes.
const LOOKUP_ROWS_MAX: usize = 1_024;

/// A selection of rows in one row group.
pub struct SelectedRows {
    group: usize,
    selection: RowSelection,
    /// A scan stays a scan when its filter leaves few rows.
    is_lookup: bool,
}

impl SelectedRows {
    #[must_use]
    pub fn rows(&self) -> usize {
        self.selection.row_count()
    }

    /// Keeps the selected rows for which `keep` is true. `keep` must not contain NULL.
    pub fn narrow(&mut self, keep: BooleanArray) {
        if keep.false_count() > 0 {
            self.selection = self
                .selection
                .and_then(&RowSelection::from_filters(&[keep]));
        }
    }
}

/// A reader for one segment, with its footer loaded.
pub struct Reader {
    segment: Segment,
    storage: Arc<Storage>,
    cache: Arc<Cache>,
    footer: Arc<Footer>,
}

impl Reader {
    /// Opens a segment. `schema` returns the schema that the file was written with.
    pub async fn open(
        files: &StorageRegistry,
        storage: Arc<Storage>,
        segment: Segment,
        schema: impl FnOnce() -> SchemaRef,
    ) -> Result<Self, Error> {
        let cache = Arc::clone(files.cache());
        if let Some(footer) = cache.footer(&segment) {
            return Ok(Self {
                segment,
                storage,
                cache,
                footer,
            });
        }
        let start = if segment.bytes <= WHOLE_BYTES_MAX {
            0
        } else {
            data_bytes(&segment)
        };
        let schema = schema();
        let decode = |bytes: Bytes| -> Result<(Bytes, Footer), Error> {
            let (data, tail) = split_tail(&segment, start, bytes)?;
            let footer = Footer::new(&tail, segment.bytes, Arc::clone(&schema))
                .map_err(|error| corrupt(&segment, error))?;
            check_blocks(&segment, &footer.checksums, &data)?;
            Ok((data, footer))
        };
        let (data, footer) = fetch(&storage, &segment, start..segment.bytes, decode).await?;
        let reader = Self {
            segment,
            storage,
            cache,
            footer: Arc::new(footer),
        };
        reader.cache_blocks(0, &data);
        reader
            .cache
            .insert_footer(&reader.segment, Arc::clone(&reader.footer));
        Ok(reader)
    }

    #[must_use]
    pub fn segment(&self) -> &Segment {
        &self.segment
    }

    /// Returns the pages of each row group.
    #[must_use]
    pub fn groups(&self) -> &[Vec<RowRun>] {
        &self.footer.groups
    }

    /// Splits a row group into runs, and returns the available statistics of each column for each run.
    pub fn bounded_runs(
        &self,
        group: usize,
        columns: &[Option<usize>],
    ) -> Result<(Vec<RowRun>, Vec<Option<ColumnBounds>>), Error> {
        self.footer
            .bounded_runs(group, columns)
            .map_err(|error| corrupt(&self.segment, error))
    }

    /// Selects the rows of `runs`, which must be in order.
    #[must_use]
    pub fn select(&self, group: usize, runs: &[RowRun]) -> SelectedRows {
        let ranges = runs.iter().map(|run| run.rows.clone());
        let selection = RowSelection::from_consecutive_ranges(ranges, self.footer.rows_of(group));
        SelectedRows {
            group,
            is_lookup: selection.row_count() <= LOOKUP_ROWS_MAX,
            selection,
        }
    }

    /// Decodes the selected rows, of which there must be at least one. `columns` are positions in the file.
    pub async fn read(
        &self,
        selected: &SelectedRows,
        columns: &[usize],
    ) -> Result<Vec<ArrayRef>, Error> {
        if columns.is_empty() {
            return Ok(Vec::new());
        }
        let has_small_pages = |column: &usize| self.footer.has_small_pages(selected.group, *column);
        if selected.is_lookup && columns.iter().all(has_small_pages) {
            return self.look_up(selected, columns).await;
        }
        Box::pin(self.scan(selected, columns)).await
    }

    /// Decodes only the selected values, and caches only the compressed blocks.
    async fn scan(
        &self,
        selected: &SelectedRows,
        columns: &[usize],
    ) -> Result<Vec<ArrayRef>, Error> {
        let undecodable = |error| corrupt(&self.segment, error);
        let (arrow, rows) = (&self.footer.arrow, selected.rows());
        let mut decoder = ParquetPushDecoderBuilder::new_with_metadata(arrow.clone())
            .with_row_groups(vec![selected.group])
            .with_row_selection(selected.selection.clone())
            .with_projection(ProjectionMask::roots(
                arrow.parquet_schema(),
                columns.to_vec(),
            ))
            .with_batch_size(rows)
            .build()
            .map_err(undecodable)?;
        let ahead = if rows >= SCAN_ROWS_MIN && self.storage.is_bucket() {
            BLOCKS_AHEAD
        } else {
            0
        };
        let mut batches = Vec::new();
        loop {
            match decoder.try_decode().map_err(undecodable)? {
                DecodeResult::NeedsData(ranges) => {
                    let blocks = self.blocks(&ranges, ahead).await?;
                    let data = ranges
                        .iter()
                        .map(|range| extract_range(&blocks, range))
                        .collect();
                    decoder.push_ranges(ranges, data).map_err(undecodable)?;
                }
                DecodeResult::Data(batch) => batches.push(batch),
                DecodeResult::Finished => break,
            }
        }
        let whole = batches
            .first()
            .and_then(|first| concat_batches(first.schema_ref(), &batches).ok());
        let whole = whole
            .filter(|batch| batch.num_rows() == rows)
            .ok_or_else(|| corrupt(&self.segment, "rows are missing"))?;
        // Columns are decoded in the order of the file.
        let decoded = Vec::from_iter(BTreeSet::from_iter(columns));
        let array =
            |column| Arc::clone(whole.column(decoded.partition_point(|other| *other < column)));
        Ok(columns.iter().map(array).collect())
    }

    /// Returns the blocks that cover these byte ranges, by block number. Adjacent blocks that are not cached are
    /// fetched with one request.
    async fn blocks(
        &self,
        ranges: &[Range<u64>],
        ahead: usize,
    ) -> Result<BTreeMap<usize, Bytes>, Error> {
        let mut blocks = BTreeMap::new();
        let mut missing: Vec<Range<usize>> = Vec::new();
        for number in ranges
            .iter()
            .flat_map(block_numbers)
            .collect::<BTreeSet<_>>()
        {
            match (self.cache.block(&self.segment, number), missing.last_mut()) {
                (Some(block), _) => drop(blocks.insert(number, block)),
                (None, Some(run)) if number <= run.end => run.end = run.end.max(number + 1),
                (None, _) => missing.push(number..number + 1 + ahead),
            }
        }
        let mut requests = Vec::new();
        for run in &missing {
            let end = data_bytes(&self.segment).min((run.end * BLOCK_BYTES) as u64);
            let checksums = &self.footer.checksums[run.start..];
            requests.push(fetch(
                &self.storage,
                &self.segment,
                (run.start * BLOCK_BYTES) as u64..end,
                move |data: Bytes| check_blocks(&self.segment, checksums, &data).map(|()| data),
            ));
        }
        let responses = try_join_all(requests).await?;
        for (run, data) in missing.into_iter().zip(responses) {
            let fetched = self.cache_blocks(run.start, &data);
            blocks.extend(run.zip(fetched));
        }
        Ok(blocks)
    }

    /// Caches verified blocks. Each block is copied, so that the cache does not retain a larger buffer than it
    /// accounts for.
    fn cache_blocks(&self, first: usize, data: &[u8]) -> Vec<Bytes> {
        let blocks: Vec<Bytes> = data
            .chunks(BLOCK_BYTES)
            .map(Bytes::copy_from_slice)
            .collect();
        for (number, block) in (first..).zip(&blocks) {
            self.cache
                .insert_block(&self.segment, number, block.clone());
        }
        blocks
    }
}

/// Reads the whole file from this storage, bypassing the cache, and verifies every checksum.
pub async fn verify(storage: &Storage, segment: &Segment) -> Result<(), Error> {
    check_file(
        segment,
        fetch_stored(storage, segment, 0..segment.bytes).await?,
    )
    .map(drop)
}

/// Verifies the file. If it is missing or corrupt and another member of the cluster has an intact copy, stores that copy
/// durably.
pub async fn restore(storage: &Storage, segment: &Segment) -> Result<(), Error> {
    let (error, replicas) = match (verify(storage, segment).await, storage.replicas()) {
        (Err(error), Some(replicas)) => (error, replicas),
        (verified, _) => return verified,
    };
    if matches!(error, Error::Damaged { .. }) {
        tracing::warn!(%error, "restoring a corrupt file from another node");
    }
    let check = |bytes: Bytes| check_file(segment, bytes);
    let path = file_names::path(&segment.place, segment.name);
    let bytes = replicas::read_any(
        &*replicas,
        (&storage.id, &path),
        0..segment.bytes,
        check,
        error,
    )
    .await?;
    storage.put(&path, bytes).await
}

/// Passes the whole file to `visit` in consecutive parts of about `part_bytes`, bypassing the cache. Every part is
/// verified first.
pub async fn read_in_parts<E: From<Error>>(
    storage: &Storage,
    segment: &Segment,
    part_bytes: u64,
    mut visit: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    if segment.bytes <= part_bytes {
        let check = |file: Bytes| check_file(segment, file);
        let file = fetch(storage, segment, 0..segment.bytes, check).await?;
        return visit(&file);
    }
    let end = data_bytes(segment);
    let parse_tail = |tail: Bytes| -> Result<(Bytes, Vec<u32>), Error> {
        verify_checksum(segment, segment.tail_crc, &tail)?;
        let (_, checksums) =
            footer::parse(&tail, segment.bytes).map_err(|error| corrupt(segment, error))?;
        Ok((tail, checksums))
    };
    let (tail, checksums) = fetch(storage, segment, end..segment.bytes, parse_tail).await?;
    let step = (part_bytes as usize / BLOCK_BYTES).max(1) * BLOCK_BYTES;
    for start in (0..end).step_by(step) {
        let checksums = &checksums[start as usize / BLOCK_BYTES..];
        let check = |data: Bytes| check_blocks(segment, checksums, &data).map(|()| data);
        let data = fetch(storage, segment, start..end.min(start + step as u64), check).await?;
        visit(&data)?;
    }
    visit(&tail)
}

/// Returns whether the file can be read and has its full length. No checksum is verified.
pub async fn is_present(storage: &Storage, segment: &Segment) -> bool {
    let last_byte = segment.bytes.saturating_sub(1)..segment.bytes;
    fetch_stored(storage, segment, last_byte).await.is_ok()
}

/// Verifies every checksum of a whole file, and returns the file.
fn check_file(segment: &Segment, file: Bytes) -> Result<Bytes, Error> {
    let (data, tail) = split_tail(segment, 0, file.clone())?;
    let (_, checksums) =
        footer::parse(&tail, segment.bytes).map_err(|error| corrupt(segment, error))?;
    check_blocks(segment, &checksums, &data).map(|()| file)
}

/// Splits the bytes from `start` to the end of the file into data and tail, and verifies the tail's checksum.
fn split_tail(segment: &Segment, start: u64, mut data: Bytes) -> Result<(Bytes, Bytes), Error> {
    let tail = data.split_off((data_bytes(segment) - start) as usize);
    verify_checksum(segment, segment.tail_crc, &tail)?;
    Ok((data, tail))
}

/// Fetches a byte range and verifies it with `decode`. If that fails on a cluster member, the other members' copies are
/// tried.
async fn fetch<T>(
    storage: &Storage,
    segment: &Segment,
    range: Range<u64>,
    decode: impl Fn(Bytes) -> Result<T, Error>,
) -> Result<T, Error> {
    let stored = fetch_stored(storage, segment, range.clone()).await;
    let error = match stored.and_then(&decode) {
        Ok(decoded) => return Ok(decoded),
        Err(error) => error,
    };
    let Some(replicas) = storage.replicas() else {
        return Err(error);
    };
    replicas.request_copy(segment);
    let path = file_names::path(&segment.place, segment.name);
    Box::pin(replicas::read_any(
        &*replicas,
        (&storage.id, &path),
        range,
        decode,
        error,
    ))
    .await
}

/// Reads a byte range of a segment's file without verifying it. Falls back to `.replaced/`, because an older snapshot or
/// a restored backup may refer to a file that has since been replaced.
pub async fn read_stored(
    storage: &Storage,
    path: &str,
    range: Range<u64>,
) -> Result<Option<Bytes>, Error> {
    match storage.get_range(path, range.clone()).await? {
        Some(bytes) => Ok(Some(bytes)),
        None => storage.get_range(&file_names::replaced(path), range).await,
    }
}

async fn fetch_stored(
    storage: &Storage,
    segment: &Segment,
    range: Range<u64>,
) -> Result<Bytes, Error> {
    let path = file_names::path(&segment.place, segment.name);
    let found = read_stored(storage, &path, range.clone()).await?;
    match found {
        Some(bytes) if bytes.len() as u64 == range.end - range.start => Ok(bytes),
        Some(_) => Err(corrupt(
            segment,
            format!("it is shorter than {} bytes", segment.bytes),
        )),
        None => Err(Error::Missing {
            storage: segment.place.storage.clone(),
            path,
        }),
    }
}

fn data_bytes(segment: &Segment) -> u64 {
    segment.bytes.saturating_sub(segment.tail_bytes)
}

fn check_blocks(segment: &Segment, checksums: &[u32], data: &[u8]) -> Result<(), Error> {
    data.chunks(BLOCK_BYTES)
        .zip(checksums)
        .try_for_each(|(block, expected)| verify_checksum(segment, *expected, block))
}

fn verify_checksum(segment: &Segment, expected: u32, bytes: &[u8]) -> Result<(), Error> {
    match crc32c::crc32c(bytes) {
        found if found == expected => Ok(()),
        found => Err(corrupt(
            segment,
            format!("checksum mismatch: found {found:08x}, expected {expected:08x}"),
        )),
    }
}

fn corrupt(segment: &Segment, detail: impl ToString) -> Error {
    Error::Damaged {
        storage: segment.place.storage.clone(),
        path: file_names::path(&segment.place, segment.name),
        detail: detail.to_string(),
    }
}

/// Returns the numbers of the blocks that a byte range overlaps.
fn block_numbers(range: &Range<u64>) -> Range<usize> {
    range.start as usize / BLOCK_BYTES..(range.end as usize).div_ceil(BLOCK_BYTES)
}

fn extract_range(blocks: &BTreeMap<usize, Bytes>, range: &Range<u64>) -> Bytes {
    let piece = |(number, block): (&usize, &Bytes)| {
        let within = |offset: u64| {
            (offset as usize)
                .saturating_sub(number * BLOCK_BYTES)
                .min(block.len())
        };
        block.slice(within(range.start)..within(range.end))
    };
    match blocks
        .range(block_numbers(range))
        .map(piece)
        .collect::<Vec<_>>()
        .as_slice()
    {
        [one] => one.clone(),
        several => several.concat().into(),
    }
}
