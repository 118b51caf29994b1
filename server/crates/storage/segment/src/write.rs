//! Encodes rows as a segment file. The output is deterministic: the same batches produce the same bytes.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, RecordBatch};
use arrow::compute::{SortOptions, sort_limit};
use arrow::datatypes::{DataType, Field, SchemaRef};
use bytes::Bytes;
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowWriter, PARQUET_FIELD_ID_META_KEY};
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaData;
use parquet::file::properties::WriterProperties;
use parquet::schema::types::ColumnPath;

use crate::error::Error;
use crate::footer;

const GROUP_ROWS_MAX: usize = 131_072;

/// The maximum decoded size of a row group, however well it compresses. A reader decodes at most one row group at a
/// time, so this bounds its memory.
const GROUP_BYTES_MAX: usize = 8 << 20;

/// Pages are small, because reading one row decodes a page and the dictionary of each column.
const PAGE_ROWS_MAX: usize = 1_024;
const PAGE_BYTES_MAX: usize = 16 << 10;
const DICTIONARY_BYTES_MAX: usize = 16 << 10;

/// The page limits are checked after this many values.
const WRITE_BATCH_VALUES: usize = 128;

const BOUND_BYTES_MAX: usize = 32;
const ZSTD_LEVEL: i32 = 3;

/// Builds the field for a file column. The field id lets other tools find the column after a rename.
#[must_use]
pub fn file_field(name: &str, data_type: DataType, nullable: bool, id: u32) -> Field {
    let id = (PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string());
    Field::new(name, data_type, nullable).with_metadata(HashMap::from([id]))
}

/// A writer for one segment. Rows must be appended in sequence number order, with `_seq` as the last column.
pub struct Writer {
    parquet: ArrowWriter<Vec<u8>>,
    schema: SchemaRef,
    group_bytes: usize,
    rows: u64,
    nulls: Vec<u64>,
}

/// A finished segment file, with the metadata that the database records for it.
pub struct EncodedSegment {
    pub bytes: Bytes,
    pub rows: u64,
    pub tail_bytes: u64,
    pub tail_crc: u32,
    /// The number of NULLs in each column.
    pub nulls: Vec<u64>,
    /// The lower and upper bound of each column that has bounds, as single-element arrays.
    pub bounds: Vec<Option<[ArrayRef; 2]>>,
}

impl Writer {
    pub fn new(schema: SchemaRef) -> Result<Self, Error> {
        let options = ArrowWriterOptions::new()
            .with_properties(properties(&schema)?)
            .with_skip_arrow_metadata(true);
        Ok(Self {
            parquet: ArrowWriter::try_new_with_options(Vec::new(), Arc::clone(&schema), options)?,
            nulls: vec![0; schema.fields().len()],
            schema,
            group_bytes: 0,
            rows: 0,
        })
    }

    pub fn append(&mut self, columns: Vec<ArrayRef>) -> Result<(), Error> {
        let batch =
            RecordBatch::try_new(Arc::clone(&self.schema), columns).map_err(ParquetError::from)?;
        let mut bytes = 0;
        for (column, nulls) in batch.columns().iter().zip(&mut self.nulls) {
            bytes += column
                .to_data()
                .get_slice_memory_size()
                .map_err(ParquetError::from)?;
            *nulls += column.null_count() as u64;
        }
        let group_rows = self.parquet.in_progress_rows() + batch.num_rows();
        if self.group_bytes + bytes > GROUP_BYTES_MAX || group_rows > GROUP_ROWS_MAX {
            self.parquet.flush()?;
            self.group_bytes = 0;
        }
        self.group_bytes += bytes;
        self.rows += batch.num_rows() as u64;
        Ok(self.parquet.write(&batch)?)
    }

    /// Finishes the file. Returns `None` if no rows were appended.
    pub fn finish(mut self) -> Result<Option<EncodedSegment>, Error> {
        if self.rows == 0 {
            return Ok(None);
        }
        self.parquet.flush()?;
        self.parquet.sync().map_err(ParquetError::from)?;
        let data_bytes = self.parquet.inner().len();
        let checksums = footer::checksums_of(self.parquet.inner());
        self.parquet.append_key_value_metadata(checksums);
        let metadata = self.parquet.finish()?;
        let bytes = Bytes::from(std::mem::take(self.parquet.inner_mut()));
        let fields = self.schema.fields().iter().enumerate();
        let bounds = fields.map(|(index, field)| bounds(&metadata, index, field));
        Ok(Some(EncodedSegment {
            rows: self.rows,
            tail_bytes: (bytes.len() - data_bytes) as u64,
            tail_crc: crc32c::crc32c(&bytes[data_bytes..]),
            bytes,
            nulls: self.nulls,
            bounds: bounds.collect::<Result<_, _>>()?,
        }))
    }
}

fn properties(schema: &SchemaRef) -> Result<WriterProperties, ParquetError> {
    use DataType::{Date32, Int16, Int32, Int64, Time64, Timestamp};
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL)?))
        .set_data_page_row_count_limit(PAGE_ROWS_MAX)
        .set_data_page_size_limit(PAGE_BYTES_MAX)
        .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
        .set_write_batch_size(WRITE_BATCH_VALUES)
        .set_statistics_truncate_length(Some(BOUND_BYTES_MAX))
        .set_column_index_truncate_length(Some(BOUND_BYTES_MAX));
    for field in schema.fields() {
        if matches!(
            field.data_type(),
            Int16 | Int32 | Int64 | Date32 | Time64(_) | Timestamp(..)
        ) {
            let path = ColumnPath::new(vec![field.name().clone()]);
            properties = properties
                .set_column_dictionary_enabled(path.clone(), false)
                .set_column_encoding(path, Encoding::DELTA_BINARY_PACKED);
        }
    }
    Ok(properties.build())
}

fn bounds(
    metadata: &ParquetMetaData,
    column: usize,
    field: &Field,
) -> Result<Option<[ArrayRef; 2]>, ParquetError> {
    if !footer::has_bounds(field.data_type()) {
        return Ok(None);
    }
    let statistics = StatisticsConverter::from_column_index(
        column,
        field,
        metadata.file_metadata().schema_descr(),
    )?;
    let first = |values: ArrayRef, descending| {
        sort_limit(
            &values,
            Some(SortOptions {
                descending,
                nulls_first: false,
            }),
            Some(1),
        )
    };
    Ok(Some([
        first(statistics.row_group_mins(metadata.row_groups())?, false)?,
        first(statistics.row_group_maxes(metadata.row_groups())?, true)?,
    ]))
}
