//! An open Parquet file, whose columns can be read any number of times.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, BooleanArray};
use arrow::datatypes::{
    DataType as ArrowType, FieldRef, Fields, Schema, TimeUnit, TimestampMicrosecondType,
    TimestampNanosecondType,
};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader,
    ParquetRecordBatchReaderBuilder,
};
use parquet::basic::Type as PhysicalType;
use parquet::errors::ParquetError;
use parquet::file::metadata::FileMetaData;
use parquet::schema::types::Type;

use crate::import_export::error::Error;
use crate::import_export::reader::Input;

const BATCH_ROWS: usize = 4096;

/// An open Parquet file and its metadata.
pub struct ParquetFile {
    pub input: Input,
    /// Metadata that reads INT96 timestamps as microseconds. Nanoseconds, the library's default, overflow outside the
    /// years 1677 to 2262.
    metadata: ArrowReaderMetadata,
    /// Metadata that reads INT96 timestamps as nanoseconds, which reveals digits below the microsecond.
    default_metadata: ArrowReaderMetadata,
}

impl ParquetFile {
    pub fn open(input: &Input) -> Result<Self, Error> {
        let metadata =
            ArrowReaderMetadata::load(&input.open_seekable()?, ArrowReaderOptions::new())
                .map_err(|source| parquet_error(input, source))?;
        let mut file = Self {
            input: input.clone(),
            default_metadata: metadata.clone(),
            metadata,
        };
        if (0..file.fields().len()).any(|index| file.is_int96(index)) {
            file.metadata = file
                .with_int96_as_microseconds()
                .map_err(|source| parquet_error(input, source))?;
        }
        Ok(file)
    }

    pub fn fields(&self) -> &Fields {
        self.metadata.schema().fields()
    }

    pub fn footer(&self) -> &FileMetaData {
        self.metadata.metadata().file_metadata()
    }

    pub fn parquet_type(&self, index: usize) -> &Type {
        &self.footer().schema().get_fields()[index]
    }

    /// Returns whether a column has the legacy nanosecond timestamps of Spark, Hive and Impala.
    pub fn is_int96(&self, index: usize) -> bool {
        let (column, field) = (
            self.parquet_type(index),
            self.default_metadata.schema().field(index),
        );
        column.is_primitive()
            && column.get_physical_type() == PhysicalType::INT96
            && matches!(
                field.data_type(),
                ArrowType::Timestamp(TimeUnit::Nanosecond, _)
            )
    }

    pub fn read(&self, indexes: Vec<usize>) -> Result<ParquetRecordBatchReader, Error> {
        self.read_with(&self.metadata, indexes)
    }

    /// Reads an INT96 column as nanoseconds, for [`has_nanoseconds`].
    pub fn read_int96(&self, index: usize) -> Result<ParquetRecordBatchReader, Error> {
        self.read_with(&self.default_metadata, vec![index])
    }

    fn read_with(
        &self,
        metadata: &ArrowReaderMetadata,
        indexes: Vec<usize>,
    ) -> Result<ParquetRecordBatchReader, Error> {
        let file = self.input.open_seekable()?;
        ParquetRecordBatchReaderBuilder::new_with_metadata(file, metadata.clone())
            .with_projection(ProjectionMask::roots(metadata.parquet_schema(), indexes))
            .with_batch_size(BATCH_ROWS)
            .build()
            .map_err(|source| parquet_error(&self.input, source))
    }

    fn with_int96_as_microseconds(&self) -> Result<ArrowReaderMetadata, ParquetError> {
        let convert = |(index, field): (usize, &FieldRef)| match field.data_type() {
            ArrowType::Timestamp(_, zone) if self.is_int96(index) => {
                let microseconds = ArrowType::Timestamp(TimeUnit::Microsecond, zone.clone());
                Arc::new(field.as_ref().clone().with_data_type(microseconds))
            }
            _ => Arc::clone(field),
        };
        let fields: Fields = self.fields().iter().enumerate().map(convert).collect();
        let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
        ArrowReaderMetadata::try_new(Arc::clone(self.metadata.metadata()), options)
    }
}

/// Finds the values of an INT96 column that have digits below the microsecond. The nanoseconds may have wrapped around.
pub fn has_nanoseconds(microseconds: &ArrayRef, nanoseconds: &ArrayRef) -> BooleanArray {
    let microseconds = microseconds.as_primitive::<TimestampMicrosecondType>();
    let nanoseconds = nanoseconds.as_primitive::<TimestampNanosecondType>();
    let pairs = microseconds.iter().zip(nanoseconds);
    pairs
        .map(|(micros, nanos)| Some(micros.map(|micros| micros.wrapping_mul(1_000)) != nanos))
        .collect()
}

fn parquet_error(input: &Input, source: ParquetError) -> Error {
    let name = input.location.to_string();
    Error::Parquet { name, source }
}
