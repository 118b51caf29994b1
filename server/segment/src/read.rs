//! Reads some rows and columns of a segment. Nothing is decoded before its checksum was compared.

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
use crate::footer::{self, BLOCK_BYTES, ColumnBounds, Footer, Run};
use crate::names;
use crate::storage::Storage;
use crate::storage_registry::Files;

/// A file up to this size comes with one request.
const WHOLE_BYTES_MAX: u64 = 256 << 10;

/// Whoever reads so many rows at once scans, and will want the blocks that follow. A bucket is asked for them right away.
const SCAN_ROWS_MIN: usize = 4_096;
const BLOCKS_AHEAD: usize = 8;

/// Rows of one row group.
pub struct Picked {
    group: usize,
    selection: RowSelection,
}

impl Picked {
    #[must_use]
    pub fn rows(&self) -> usize {
        self.selection.row_count()
    }

    /// Keeps those for which `keep`, which has no NULL, is true.
    pub fn narrow(&mut self, keep: BooleanArray) {
        if keep.false_count() > 0 {
            self.selection = self
                .selection
                .and_then(&RowSelection::from_filters(&[keep]));
        }
    }
}

/// An open segment.
pub struct Reader {
    segment: Segment,
    storage: Arc<Storage>,
    cache: Arc<Cache>,
    footer: Arc<Footer>,
}

impl Reader {
    /// `schema` gives the one that the file was written with.
    pub async fn open(
        files: &Files,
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
        let (data, tail) = fetch_to_end(&storage, &segment, start).await?;
        let footer = Footer::new(&tail, segment.bytes, schema())
            .map_err(|error| damaged(&segment, error))?;
        let reader = Self {
            segment,
            storage,
            cache,
            footer: Arc::new(footer),
        };
        reader.keep_blocks(0, &data)?;
        reader
            .cache
            .keep_footer(&reader.segment, Arc::clone(&reader.footer));
        Ok(reader)
    }

    #[must_use]
    pub fn segment(&self) -> &Segment {
        &self.segment
    }

    /// The rows of each row group, page by page.
    #[must_use]
    pub fn groups(&self) -> &[Vec<Run>] {
        &self.footer.groups
    }

    /// The rows of one row group in runs, with what each of the columns has in them, as far as that is known.
    pub fn bounded_runs(
        &self,
        group: usize,
        columns: &[Option<usize>],
    ) -> Result<(Vec<Run>, Vec<Option<ColumnBounds>>), Error> {
        self.footer
            .bounded_runs(group, columns)
            .map_err(|error| damaged(&self.segment, error))
    }

    /// The rows of these runs, which are in order.
    #[must_use]
    pub fn pick(&self, group: usize, runs: &[Run]) -> Picked {
        let ranges = runs.iter().map(|run| run.rows.clone());
        let selection = RowSelection::from_consecutive_ranges(ranges, self.footer.rows_of(group));
        Picked { group, selection }
    }

    /// Decodes columns, by their position in the file, of at least one row.
    pub async fn read(&self, picked: &Picked, columns: &[usize]) -> Result<Vec<ArrayRef>, Error> {
        if columns.is_empty() {
            return Ok(Vec::new());
        }
        let undecodable = |error| damaged(&self.segment, error);
        let (arrow, rows) = (&self.footer.arrow, picked.rows());
        let mut decoder = ParquetPushDecoderBuilder::new_with_metadata(arrow.clone())
            .with_row_groups(vec![picked.group])
            .with_row_selection(picked.selection.clone())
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
                    let data = ranges.iter().map(|range| cut_out(&blocks, range)).collect();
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
            .ok_or_else(|| damaged(&self.segment, "rows are missing"))?;
        // Columns are decoded in the order of the file.
        let decoded = Vec::from_iter(BTreeSet::from_iter(columns));
        let array =
            |column| Arc::clone(whole.column(decoded.partition_point(|other| *other < column)));
        Ok(columns.iter().map(array).collect())
    }

    /// The blocks that hold these bytes, by number. Neighbours that the cache lacks come with one request.
    async fn blocks(
        &self,
        ranges: &[Range<u64>],
        ahead: usize,
    ) -> Result<BTreeMap<usize, Bytes>, Error> {
        let mut blocks = BTreeMap::new();
        let mut missing: Vec<Range<usize>> = Vec::new();
        for number in ranges.iter().flat_map(numbers_of).collect::<BTreeSet<_>>() {
            match (self.cache.block(&self.segment, number), missing.last_mut()) {
                (Some(block), _) => drop(blocks.insert(number, block)),
                (None, Some(run)) if number <= run.end => run.end = run.end.max(number + 1),
                (None, _) => missing.push(number..number + 1 + ahead),
            }
        }
        let mut requests = Vec::new();
        for run in &missing {
            let end = data_bytes(&self.segment).min((run.end * BLOCK_BYTES) as u64);
            requests.push(fetch(
                &self.storage,
                &self.segment,
                (run.start * BLOCK_BYTES) as u64..end,
            ));
        }
        let answers = try_join_all(requests).await?;
        for (run, data) in missing.into_iter().zip(answers) {
            let fetched = self.keep_blocks(run.start, &data)?;
            blocks.extend(run.zip(fetched));
        }
        Ok(blocks)
    }

    /// Each is a copy, so that the cache holds no more than it counts.
    fn keep_blocks(&self, first: usize, data: &[u8]) -> Result<Vec<Bytes>, Error> {
        check_blocks(&self.segment, &self.footer.checksums[first..], data)?;
        let blocks: Vec<Bytes> = data
            .chunks(BLOCK_BYTES)
            .map(Bytes::copy_from_slice)
            .collect();
        for (number, block) in (first..).zip(&blocks) {
            self.cache.keep_block(&self.segment, number, block.clone());
        }
        Ok(blocks)
    }
}

/// Reads the whole file, past the cache, and compares every checksum.
pub async fn verify(storage: &Storage, segment: &Segment) -> Result<(), Error> {
    let (data, tail) = fetch_to_end(storage, segment, 0).await?;
    let (_, checksums) =
        footer::parse(&tail, segment.bytes).map_err(|error| damaged(segment, error))?;
    check_blocks(segment, &checksums, &data)
}

/// The data from `start` on, and the tail, whose checksum is compared.
async fn fetch_to_end(
    storage: &Storage,
    segment: &Segment,
    start: u64,
) -> Result<(Bytes, Bytes), Error> {
    let mut data = fetch(storage, segment, start..segment.bytes).await?;
    let tail = data.split_off((data_bytes(segment) - start) as usize);
    check_sum(segment, segment.tail_crc, &tail)?;
    Ok((data, tail))
}

/// An older snapshot, or a restored backup, may list a file that was replaced since.
async fn fetch(storage: &Storage, segment: &Segment, range: Range<u64>) -> Result<Bytes, Error> {
    let path = names::path(&segment.place, segment.name);
    let mut found = storage.get_range(&path, range.clone()).await?;
    if found.is_none() {
        found = storage
            .get_range(&names::replaced(&path), range.clone())
            .await?;
    }
    match found {
        Some(bytes) if bytes.len() as u64 == range.end - range.start => Ok(bytes),
        Some(_) => Err(damaged(
            segment,
            format!("it has fewer than {} bytes", segment.bytes),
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
        .try_for_each(|(block, expected)| check_sum(segment, *expected, block))
}

fn check_sum(segment: &Segment, expected: u32, bytes: &[u8]) -> Result<(), Error> {
    match crc32c::crc32c(bytes) {
        found if found == expected => Ok(()),
        found => Err(damaged(
            segment,
            format!("a checksum is {found:08x} instead of {expected:08x}"),
        )),
    }
}

fn damaged(segment: &Segment, detail: impl ToString) -> Error {
    Error::Damaged {
        storage: segment.place.storage.clone(),
        path: names::path(&segment.place, segment.name),
        detail: detail.to_string(),
    }
}

/// The blocks that a range of bytes touches.
fn numbers_of(range: &Range<u64>) -> Range<usize> {
    range.start as usize / BLOCK_BYTES..(range.end as usize).div_ceil(BLOCK_BYTES)
}

fn cut_out(blocks: &BTreeMap<usize, Bytes>, range: &Range<u64>) -> Bytes {
    let piece = |(number, block): (&usize, &Bytes)| {
        let within = |offset: u64| {
            (offset as usize)
                .saturating_sub(number * BLOCK_BYTES)
                .min(block.len())
        };
        block.slice(within(range.start)..within(range.end))
    };
    match blocks
        .range(numbers_of(range))
        .map(piece)
        .collect::<Vec<_>>()
        .as_slice()
    {
        [one] => one.clone(),
        several => several.concat().into(),
    }
}
