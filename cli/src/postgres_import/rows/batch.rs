//! Converts values between PostgreSQL's binary format and Arrow.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BinaryBuilder, Int64Builder, RecordBatch,
};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Float64Type, Int64Type, TimeUnit};
use arrow::error::ArrowError;
use arrow::ipc::writer::StreamWriter;
use arrow::util::display::{ArrayFormatter, FormatOptions};

use crate::postgres_import::ImportError;
use crate::postgres_import::checksum::Scalar;
use crate::postgres_import::plan::{Column, Transfer};

/// The days from 1970, where Arrow starts, to 2000, where PostgreSQL does.
const EPOCH_DAYS: i64 = 10_957;
const EPOCH_MICROSECONDS: i64 = EPOCH_DAYS * 86_400_000_000;

/// The rows of the next request.
pub(super) struct Batch<'a> {
    columns: &'a [Column],
    builders: Vec<Builder>,
    bytes: usize,
}

enum Builder {
    Numbers(Int64Builder),
    Bytes(BinaryBuilder),
}

impl<'a> Batch<'a> {
    pub fn new(columns: &'a [Column]) -> Self {
        let builder = |column: &Column| match has_bytes(column.transfer) {
            true => Builder::Bytes(BinaryBuilder::new()),
            false => Builder::Numbers(Int64Builder::new()),
        };
        Self {
            columns,
            builders: columns.iter().map(builder).collect(),
            bytes: 0,
        }
    }

    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn push(&mut self, at: usize, value: Scalar<'_>) {
        self.bytes += size_of::<i64>();
        match (&mut self.builders[at], value) {
            (Builder::Numbers(builder), Scalar::Number(number)) => builder.append_value(number),
            (Builder::Numbers(builder), _) => builder.append_null(),
            (Builder::Bytes(builder), Scalar::Bytes(bytes)) => {
                self.bytes += bytes.len();
                builder.append_value(bytes);
            }
            (Builder::Bytes(builder), _) => builder.append_null(),
        }
    }

    /// Removes the rows, and returns them as an IPC stream, unless there are none.
    pub fn take(&mut self) -> Result<Option<Vec<u8>>, ImportError> {
        if std::mem::take(&mut self.bytes) == 0 {
            return Ok(None);
        }
        let mut arrays = Vec::new();
        for (column, builder) in self.columns.iter().zip(&mut self.builders) {
            let array: ArrayRef = match builder {
                Builder::Bytes(builder) => Arc::new(builder.finish()),
                Builder::Numbers(builder) if column.transfer == Transfer::Float => Arc::new(
                    builder
                        .finish()
                        .unary::<_, Float64Type>(|bits| f64::from_bits(bits.cast_unsigned())),
                ),
                Builder::Numbers(builder) => Arc::new(builder.finish()),
            };
            arrays.push((&column.name, cast(&array, &arrow_type(column.transfer))?));
        }
        let batch = RecordBatch::try_from_iter(arrays)?;
        let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema())?;
        writer.write(&batch)?;
        Ok(Some(writer.into_inner()?))
    }
}

/// Decodes a value of a binary COPY.
pub(super) fn scalar_of<'a>(
    bytes: Option<&'a [u8]>,
    column: &Column,
) -> Result<Scalar<'a>, ImportError> {
    let Some(bytes) = bytes.filter(|_| !has_bytes(column.transfer)) else {
        return Ok(bytes.map_or(Scalar::Null, Scalar::Bytes));
    };
    let sign = bytes
        .first()
        .map_or(0, |first| i64::from(first.cast_signed() >> 7));
    let number = bytes
        .iter()
        .fold(sign, |number, byte| number << 8 | i64::from(*byte));
    let finite = match column.transfer {
        Transfer::Date => (number.abs() < i32::MAX.into()).then_some(number + EPOCH_DAYS),
        Transfer::Timestamp => number
            .checked_add(EPOCH_MICROSECONDS)
            .filter(|_| number != i64::MIN),
        _ => Some(number),
    };
    finite
        .map(Scalar::Number)
        .ok_or_else(|| ImportError::Infinite {
            column: column.name.clone(),
        })
}

/// Converts a result column to the type that [`scalar_at`] reads.
pub(super) fn comparable(array: &ArrayRef, transfer: Transfer) -> Result<ArrayRef, ArrowError> {
    match transfer {
        Transfer::Float => {
            let doubles = cast(array, &DataType::Float64)?;
            Ok(Arc::new(
                doubles
                    .as_primitive::<Float64Type>()
                    .unary::<_, Int64Type>(|number| number.to_bits().cast_signed()),
            ))
        }
        Transfer::Vector => {
            let texts = ArrayFormatter::try_new(array, &FormatOptions::default())?;
            let text = |row| array.is_valid(row).then(|| texts.value(row).to_string());
            Ok(Arc::new(BinaryArray::from_iter((0..array.len()).map(text))))
        }
        _ if has_bytes(transfer) => cast(array, &DataType::Binary),
        _ => cast(array, &DataType::Int64),
    }
}

pub(super) fn scalar_at(array: &ArrayRef, row: usize) -> Scalar<'_> {
    match array.as_binary_opt::<i32>() {
        _ if array.is_null(row) => Scalar::Null,
        Some(bytes) => Scalar::Bytes(bytes.value(row)),
        None => Scalar::Number(array.as_primitive::<Int64Type>().value(row)),
    }
}

fn has_bytes(transfer: Transfer) -> bool {
    transfer.is_text() || transfer == Transfer::Bytea
}

const fn arrow_type(transfer: Transfer) -> DataType {
    match transfer {
        Transfer::Bool => DataType::Boolean,
        Transfer::Integer => DataType::Int64,
        Transfer::Float => DataType::Float64,
        Transfer::Date => DataType::Date32,
        Transfer::Time => DataType::Time64(TimeUnit::Microsecond),
        Transfer::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
        Transfer::Bytea => DataType::Binary,
        Transfer::Text | Transfer::Decimals | Transfer::Vector => DataType::Utf8,
    }
}

/// Casts an array. A value that does not fit is an error instead of NULL.
fn cast(array: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    cast_with_options(
        array,
        to,
        &CastOptions {
            safe: false,
            ..CastOptions::default()
        },
    )
}
