//! The parsed footer and page index of a segment: block checksums, the sequence numbers in each page, and min/max
//! statistics.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, UInt64Array};
use arrow::compute::take;
use arrow::datatypes::{DataType, Int64Type, SchemaRef};
use bytes::Bytes;
use kalam_model::{SeqId, SeqRange};
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{KeyValue, PageIndexPolicy, ParquetMetaData, ParquetMetaDataReader};
use parquet::file::page_index::offset_index::PageLocation;

/// The size of a block, which is the unit of checksumming, reading and caching. Parquet pages have no checksums of
/// their own here, and half of all bit flips would otherwise produce wrong rows without an error.
pub(crate) const BLOCK_BYTES: usize = 64 << 10;

const CHECKSUMS_KEY: &str = "kalamdb.crc32c";

/// The largest average size of decoded pages that are worth caching. Pages are larger if their values are huge, or if they
/// repeat long values from a dictionary.
const SMALL_PAGE_BYTES_MAX: i64 = 256 << 10;

/// The position of a data page in its file.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct PageId {
    pub group: usize,
    pub column: usize,
    pub page: usize,
}

/// A range of consecutive rows in one row group.
#[derive(Clone, Debug)]
pub struct RowRun {
    /// The row positions in the row group.
    pub rows: Range<usize>,
    /// A range that contains the sequence numbers of all these rows.
    pub seqs: SeqRange,
}

/// The extent to which a set of values is NULL. `Unknown` also covers a mix of NULL and other values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NullPresence {
    None,
    Unknown,
    All,
}

impl NullPresence {
    #[must_use]
    pub fn of(nulls: u64, rows: u64) -> Self {
        match nulls {
            0 => Self::None,
            _ if nulls == rows => Self::All,
            _ => Self::Unknown,
        }
    }
}

/// Min/max statistics of one column, with one element for each of several sets of rows. A NULL bound is unknown.
pub struct ColumnBounds {
    pub min: ArrayRef,
    pub max: ArrayRef,
    pub nulls: Vec<NullPresence>,
}

/// Returns whether min/max statistics are usable for this type. They are not for floats: Parquet leaves NaN out of the
/// maximum, but KalamDB sorts NaN above every number.
pub(crate) fn has_bounds(data_type: &DataType) -> bool {
    !data_type.is_floating() && !data_type.is_nested()
}

/// Builds the footer entry that lists the checksum of each block.
pub(crate) fn checksums_of(data: &[u8]) -> KeyValue {
    let checksums = data
        .chunks(BLOCK_BYTES)
        .map(|block| format!("{:08x}", crc32c::crc32c(block)));
    KeyValue::new(
        CHECKSUMS_KEY.to_owned(),
        checksums.collect::<Vec<_>>().join(" "),
    )
}

/// Parses the page index and the footer, whose checksum the caller has verified. Also returns the block checksums.
pub(crate) fn parse(tail: &Bytes, file_bytes: u64) -> Result<(ParquetMetaData, Vec<u32>)> {
    let mut reader = ParquetMetaDataReader::new().with_page_index_policy(PageIndexPolicy::Optional);
    reader.try_parse_sized(tail, file_bytes)?;
    let metadata = reader.finish()?;
    let mut entries = metadata
        .file_metadata()
        .key_value_metadata()
        .into_iter()
        .flatten();
    let text = entries
        .find(|entry| entry.key == CHECKSUMS_KEY)
        .and_then(|entry| entry.value.as_deref());
    let checksums = text.and_then(|text| {
        text.split(' ')
            .map(|digits| u32::from_str_radix(digits, 16).ok())
            .collect()
    });
    Ok((
        metadata,
        checksums.ok_or_else(|| missing_from_footer("checksums"))?,
    ))
}

fn missing_from_footer(what: &str) -> ParquetError {
    ParquetError::General(format!("the footer has no {what}"))
}

/// The parsed footer and page index of a segment.
pub(crate) struct Footer {
    pub arrow: ArrowReaderMetadata,
    pub checksums: Vec<u32>,
    /// For each row group, the pages of `_seq`.
    pub groups: Vec<Vec<RowRun>>,
}

impl Footer {
    pub fn new(tail: &Bytes, file_bytes: u64, schema: SchemaRef) -> Result<Self> {
        let (metadata, checksums) = parse(tail, file_bytes)?;
        let (seq_column, groups) = (schema.fields().len() - 1, metadata.num_row_groups());
        let options = ArrowReaderOptions::new().with_schema(schema);
        let arrow = ArrowReaderMetadata::try_new(Arc::new(metadata), options)?;
        let mut footer = Self {
            arrow,
            checksums,
            groups: Vec::new(),
        };
        for group in 0..groups {
            let (pages, bounds) = footer.pages(group, seq_column)?;
            let seq = |seqs: &ArrayRef, page| {
                SeqId(seqs.as_primitive::<Int64Type>().value(page).cast_unsigned())
            };
            let run = |(page, rows)| RowRun {
                rows,
                seqs: SeqRange::new(seq(&bounds.min, page), seq(&bounds.max, page)),
            };
            footer
                .groups
                .push(pages.into_iter().enumerate().map(run).collect());
        }
        Ok(footer)
    }

    pub fn memory_bytes(&self) -> usize {
        // Each column is also described twice for Arrow.
        const FIELD_BYTES: usize = 512;
        let runs = self.groups.iter().map(|runs| size_of_val(runs.as_slice()));
        self.arrow.metadata().memory_size()
            + runs.sum::<usize>()
            + FIELD_BYTES * self.arrow.schema().fields().len()
    }

    pub fn rows_of(&self, group: usize) -> usize {
        self.arrow.metadata().row_group(group).num_rows() as usize
    }

    pub fn has_small_pages(&self, group: usize, column: usize) -> bool {
        let chunk = self.arrow.metadata().row_group(group).column(column);
        let bytes = chunk.unencoded_byte_array_data_bytes().unwrap_or(0)
            + chunk.num_values() * size_of::<f32>() as i64;
        bytes <= SMALL_PAGE_BYTES_MAX * self.locations(group, column).len() as i64
    }

    /// Returns the page that has a row of a row group.
    pub fn page_of(&self, group: usize, column: usize, row: usize) -> PageId {
        let pages = self.locations(group, column);
        let page = pages.partition_point(|page| page.first_row_index as usize <= row) - 1;
        PageId {
            group,
            column,
            page,
        }
    }

    pub fn rows_of_page(&self, id: PageId) -> Range<usize> {
        let pages = self.locations(id.group, id.column);
        let first_row = |page: &PageLocation| page.first_row_index as usize;
        let end = pages
            .get(id.page + 1)
            .map_or_else(|| self.rows_of(id.group), first_row);
        first_row(&pages[id.page])..end
    }

    pub fn bytes_of_page(&self, id: PageId) -> Range<u64> {
        let page = &self.locations(id.group, id.column)[id.page];
        page.offset as u64..page.offset as u64 + page.compressed_page_size as u64
    }

    /// Returns the position of the dictionary of a page's column chunk, which is empty if there is none.
    pub fn bytes_of_dictionary(&self, id: PageId) -> Range<u64> {
        let chunk = self.arrow.metadata().row_group(id.group).column(id.column);
        chunk.byte_range().0..self.locations(id.group, id.column)[0].offset as u64
    }

    fn locations(&self, group: usize, column: usize) -> &[PageLocation] {
        let index = self.arrow.metadata().page_index();
        let locations = index.and_then(|index| index.page_locations(group, column));
        locations.expect("`new` has read the page index")
    }

    /// Splits a row group into runs at every page boundary of the given columns, and returns each column's statistics
    /// for each run.
    pub fn bounded_runs(
        &self,
        group: usize,
        columns: &[Option<usize>],
    ) -> Result<(Vec<RowRun>, Vec<Option<ColumnBounds>>)> {
        let is_bounded =
            |column: &usize| has_bounds(self.arrow.schema().field(*column).data_type());
        let pages = columns.iter().map(|column| {
            column
                .filter(is_bounded)
                .map(|column| self.pages(group, column))
                .transpose()
        });
        let pages = pages.collect::<Result<Vec<_>>>()?;
        let of_seq = &self.groups[group];
        let all = pages
            .iter()
            .flatten()
            .flat_map(|(rows, _)| rows)
            .chain(of_seq.iter().map(|run| &run.rows));
        let mut starts: Vec<usize> = all.map(|rows| rows.start).collect();
        starts.sort_unstable();
        starts.dedup();

        let of_runs = |(rows, bounds): (Vec<Range<usize>>, ColumnBounds)| {
            let page = |start: &usize| rows.partition_point(|page| page.end <= *start);
            let indexes =
                UInt64Array::from_iter_values(starts.iter().map(|start| page(start) as u64));
            Ok(ColumnBounds {
                min: take(&bounds.min, &indexes, None)?,
                max: take(&bounds.max, &indexes, None)?,
                nulls: starts
                    .iter()
                    .map(|start| bounds.nulls[page(start)])
                    .collect(),
            })
        };
        let bounds = pages
            .into_iter()
            .map(|pages| pages.map(of_runs).transpose());
        let runs = self.ranges(group, &starts).into_iter().map(|rows| RowRun {
            seqs: of_seq[of_seq.partition_point(|page| page.rows.end <= rows.start)].seqs,
            rows,
        });
        Ok((runs.collect(), bounds.collect::<Result<_>>()?))
    }

    /// Returns the row range and the statistics of each page of a column.
    fn pages(&self, group: usize, column: usize) -> Result<(Vec<Range<usize>>, ColumnBounds)> {
        let index = self
            .arrow
            .metadata()
            .page_index()
            .filter(|index| index.is_complete());
        let index = &**index.ok_or_else(|| missing_from_footer("page index"))?;
        let pages = index
            .page_locations(group, column)
            .ok_or_else(|| missing_from_footer("page index"))?
            .iter();
        let starts: Vec<usize> = pages.map(|page| page.first_row_index as usize).collect();
        let rows = self.ranges(group, &starts);
        let field = self.arrow.schema().field(column);
        let statistics =
            StatisticsConverter::from_column_index(column, field, self.arrow.parquet_schema())?;
        let nulls = statistics.data_page_null_counts(index, [&group])?;
        let nulls = nulls.iter().zip(&rows).map(|(nulls, rows)| {
            nulls.map_or(NullPresence::Unknown, |nulls| {
                NullPresence::of(nulls, rows.len() as u64)
            })
        });
        let bounds = ColumnBounds {
            min: statistics.data_page_mins(index, [&group])?,
            max: statistics.data_page_maxes(index, [&group])?,
            nulls: nulls.collect(),
        };
        Ok((rows, bounds))
    }

    fn ranges(&self, group: usize, starts: &[usize]) -> Vec<Range<usize>> {
        let ends = starts.iter().copied().skip(1).chain([self.rows_of(group)]);
        starts
            .iter()
            .zip(ends)
            .map(|(start, end)| *start..end)
            .collect()
    }
}
