//! Decodes stored rows directly into Arrow arrays.

use std::sync::Arc;

use arrow::array::{
    ArrayBuilder, ArrayRef, BooleanBuilder, Date32Builder, Decimal128Builder, FixedSizeListBuilder,
    Float32Builder, Float64Builder, Int16Builder, Int32Builder, Int64Builder, RecordBatch,
    RecordBatchOptions, Time64MicrosecondBuilder, TimestampMicrosecondBuilder,
};
use arrow::datatypes::{Schema, SchemaRef};
use kalam_link_core::{DataType, SeqId, Value};

use super::{
    StoredRow, array, corrupt, read_boolean, read_floats, read_unscaled, read_value, widen_stored,
};
use crate::arrow_types::{UTC, arrow_field, arrow_type, list_item, seq_field};
use crate::error::Error;
use crate::row_layout::Layouts;

mod variable_length_builder;

use variable_length_builder::VarLenBuilder;

/// A set of Arrow builders that decodes selected columns of stored rows into a record batch.
pub(crate) struct ColumnBuilders {
    layouts: Arc<Layouts>,
    schema: SchemaRef,
    columns: Vec<Column>,
    rows: usize,
}

/// An output column with its builder.
struct Column {
    source: Source,
    builder: Builder,
}

/// The origin of an output column's values.
#[derive(Clone, Copy)]
enum Source {
    /// A table column, by its position in the current definition.
    Column(usize, DataType),
    Seq,
}

impl ColumnBuilders {
    /// Creates builders for `projection`, which lists positions in the current definition. The position after the last
    /// column stands for `_seq`.
    ///
    /// # Panics
    ///
    /// If a position is greater than that.
    #[must_use]
    pub fn new(layouts: &Arc<Layouts>, projection: &[usize], capacity: usize) -> Self {
        let defined = &layouts.current().columns;
        let (mut fields, mut columns) = (Vec::new(), Vec::new());
        for index in projection {
            if *index == defined.len() {
                fields.push(seq_field());
                let builder = Builder::new(DataType::BigInt, capacity);
                columns.push(Column {
                    source: Source::Seq,
                    builder,
                });
            } else {
                let data_type = defined[*index].data_type;
                fields.push(arrow_field(&defined[*index]));
                let builder = Builder::new(data_type, capacity);
                columns.push(Column {
                    source: Source::Column(*index, data_type),
                    builder,
                });
            }
        }
        let schema = Arc::new(Schema::new(fields));
        Self {
            layouts: Arc::clone(layouts),
            schema,
            columns,
            rows: 0,
        }
    }

    /// Appends a row. After an error, the builders must not be used again.
    pub fn append(&mut self, seq: SeqId, row: &[u8]) -> Result<(), Error> {
        let stored = StoredRow::parse(&self.layouts, row)?;
        for column in &mut self.columns {
            let builder = &mut column.builder;
            let Source::Column(index, data_type) = column.source else {
                builder.append_value(&Value::BigInt(seq.0 as i64))?;
                continue;
            };
            match &stored.layout.sources[index] {
                None => builder.append_value(self.layouts.initial(index))?,
                Some(column_layout) => match stored.bytes(column_layout)? {
                    None => builder.append_null(),
                    Some(bytes) if column_layout.data_type == data_type => {
                        builder.append_bytes(bytes)?
                    }
                    Some(bytes) => {
                        let mut value = Value::Null;
                        read_value(column_layout.data_type, bytes, &mut value)?;
                        builder.append_value(&widen_stored(value, data_type)?)?;
                    }
                },
            }
        }
        self.rows += 1;
        Ok(())
    }

    /// Returns the appended rows and resets the builders.
    pub fn finish(&mut self) -> Result<RecordBatch, Error> {
        let arrays = self
            .columns
            .iter_mut()
            .map(|column| column.builder.finish())
            .collect::<Result<_, _>>()?;
        let options =
            RecordBatchOptions::new().with_row_count(Some(std::mem::take(&mut self.rows)));
        RecordBatch::try_new_with_options(Arc::clone(&self.schema), arrays, &options)
            .map_err(|_| corrupt("a NOT NULL column contains NULL"))
    }
}

/// Builds an array that repeats `value`, which must have the type `data_type`.
pub(crate) fn repeated(value: &Value, data_type: DataType, rows: usize) -> Result<ArrayRef, Error> {
    let mut builder = Builder::new(data_type, rows);
    (0..rows).try_for_each(|_| builder.append_value(value))?;
    builder.finish()
}

/// The Arrow builder for one column type.
enum Builder {
    Boolean(BooleanBuilder),
    SmallInt(Int16Builder),
    Int(Int32Builder),
    BigInt(Int64Builder),
    Float(Float32Builder),
    Double(Float64Builder),
    Decimal(Decimal128Builder),
    /// TEXT and JSON. UTF-8 is validated once for all rows, when the array is finished.
    Text(VarLenBuilder),
    Uuid(VarLenBuilder),
    /// TIMESTAMP and DATETIME.
    Timestamp(TimestampMicrosecondBuilder),
    Date(Date32Builder),
    Time(Time64MicrosecondBuilder),
    Bytes(VarLenBuilder),
    Embedding(FixedSizeListBuilder<Float32Builder>, u32),
}

/// The initial capacity in rows. Most results have fewer.
const INITIAL_ROWS: usize = 512;

impl Builder {
    fn new(data_type: DataType, rows_max: usize) -> Self {
        let rows = rows_max.min(INITIAL_ROWS);
        match data_type {
            DataType::Boolean => Self::Boolean(BooleanBuilder::with_capacity(rows)),
            DataType::SmallInt => Self::SmallInt(Int16Builder::with_capacity(rows)),
            DataType::Int => Self::Int(Int32Builder::with_capacity(rows)),
            DataType::BigInt => Self::BigInt(Int64Builder::with_capacity(rows)),
            DataType::Float => Self::Float(Float32Builder::with_capacity(rows)),
            DataType::Double => Self::Double(Float64Builder::with_capacity(rows)),
            DataType::Decimal { .. } => Self::Decimal(
                Decimal128Builder::with_capacity(rows).with_data_type(arrow_type(data_type)),
            ),
            DataType::Text | DataType::Json | DataType::File => {
                Self::Text(VarLenBuilder::new(rows_max))
            }
            DataType::Uuid => Self::Uuid(VarLenBuilder::new(rows_max)),
            DataType::Timestamp => {
                Self::Timestamp(TimestampMicrosecondBuilder::with_capacity(rows))
            }
            DataType::DateTime => {
                Self::Timestamp(TimestampMicrosecondBuilder::with_capacity(rows).with_timezone(UTC))
            }
            DataType::Date => Self::Date(Date32Builder::with_capacity(rows)),
            DataType::Time => Self::Time(Time64MicrosecondBuilder::with_capacity(rows)),
            DataType::Bytes => Self::Bytes(VarLenBuilder::new(rows_max)),
            DataType::Embedding(length) => {
                let floats = Float32Builder::new();
                let lists = FixedSizeListBuilder::with_capacity(floats, length as i32, rows);
                Self::Embedding(lists.with_field(list_item()), length)
            }
        }
    }

    /// Appends a value that is stored in the builder's own type.
    fn append_bytes(&mut self, bytes: &[u8]) -> Result<(), Error> {
        match self {
            Self::Boolean(builder) => builder.append_value(read_boolean(bytes)?),
            Self::SmallInt(builder) => builder.append_value(i16::from_le_bytes(array(bytes)?)),
            Self::Int(builder) => builder.append_value(i32::from_le_bytes(array(bytes)?)),
            Self::BigInt(builder) => builder.append_value(i64::from_le_bytes(array(bytes)?)),
            Self::Float(builder) => builder.append_value(f32::from_le_bytes(array(bytes)?)),
            Self::Double(builder) => builder.append_value(f64::from_le_bytes(array(bytes)?)),
            Self::Decimal(builder) => builder.append_value(read_unscaled(bytes)?),
            Self::Text(builder) | Self::Bytes(builder) => builder.append(bytes),
            Self::Uuid(builder) => append_uuid(builder, array(bytes)?),
            Self::Timestamp(builder) => builder.append_value(i64::from_le_bytes(array(bytes)?)),
            Self::Date(builder) => builder.append_value(i32::from_le_bytes(array(bytes)?)),
            Self::Time(builder) => builder.append_value(i64::from_le_bytes(array(bytes)?)),
            Self::Embedding(builder, length) => {
                let floats = read_floats(bytes, *length)?;
                builder.values().append_slice(&Vec::from_iter(floats));
                builder.append(true);
            }
        }
        Ok(())
    }

    /// Appends a value of the builder's type.
    fn append_value(&mut self, value: &Value) -> Result<(), Error> {
        match (self, value) {
            (builder, Value::Null) => builder.append_null(),
            (Self::Boolean(builder), Value::Boolean(flag)) => builder.append_value(*flag),
            (Self::SmallInt(builder), Value::SmallInt(number)) => builder.append_value(*number),
            (Self::Int(builder), Value::Int(number)) => builder.append_value(*number),
            (Self::BigInt(builder), Value::BigInt(number)) => builder.append_value(*number),
            (Self::Float(builder), Value::Float(number)) => builder.append_value(*number),
            (Self::Double(builder), Value::Double(number)) => builder.append_value(*number),
            (Self::Decimal(builder), Value::Decimal(number)) => {
                builder.append_value(number.unscaled());
            }
            (Self::Text(builder), Value::Text(text) | Value::Json(text)) => {
                builder.append(text.as_bytes());
            }
            (Self::Uuid(builder), Value::Uuid(id)) => append_uuid(builder, *id),
            (Self::Timestamp(builder), Value::Timestamp(time) | Value::DateTime(time)) => {
                builder.append_value(*time);
            }
            (Self::Date(builder), Value::Date(days)) => builder.append_value(*days),
            (Self::Time(builder), Value::Time(time)) => builder.append_value(*time),
            (Self::Bytes(builder), Value::Bytes(content)) => builder.append(content),
            (Self::Embedding(builder, length), Value::Embedding(floats))
                if floats.len() == *length as usize =>
            {
                builder.values().append_slice(floats);
                builder.append(true);
            }
            _ => return Err(corrupt("a value does not match its column type")),
        }
        Ok(())
    }

    fn append_null(&mut self) {
        match self {
            Self::Boolean(builder) => builder.append_null(),
            Self::SmallInt(builder) => builder.append_null(),
            Self::Int(builder) => builder.append_null(),
            Self::BigInt(builder) => builder.append_null(),
            Self::Float(builder) => builder.append_null(),
            Self::Double(builder) => builder.append_null(),
            Self::Decimal(builder) => builder.append_null(),
            Self::Text(builder) | Self::Uuid(builder) => builder.append_null(),
            Self::Timestamp(builder) => builder.append_null(),
            Self::Date(builder) => builder.append_null(),
            Self::Time(builder) => builder.append_null(),
            Self::Bytes(builder) => builder.append_null(),
            Self::Embedding(builder, length) => {
                builder.values().append_nulls(*length as usize);
                builder.append(false);
            }
        }
    }

    fn finish(&mut self) -> Result<ArrayRef, Error> {
        Ok(match self {
            Self::Boolean(builder) => ArrayBuilder::finish(builder),
            Self::SmallInt(builder) => ArrayBuilder::finish(builder),
            Self::Int(builder) => ArrayBuilder::finish(builder),
            Self::BigInt(builder) => ArrayBuilder::finish(builder),
            Self::Float(builder) => ArrayBuilder::finish(builder),
            Self::Double(builder) => ArrayBuilder::finish(builder),
            Self::Decimal(builder) => ArrayBuilder::finish(builder),
            Self::Text(builder) | Self::Uuid(builder) => builder.finish_text()?,
            Self::Timestamp(builder) => ArrayBuilder::finish(builder),
            Self::Date(builder) => ArrayBuilder::finish(builder),
            Self::Time(builder) => ArrayBuilder::finish(builder),
            Self::Bytes(builder) => builder.finish(),
            Self::Embedding(builder, _) => ArrayBuilder::finish(builder),
        })
    }
}

/// The length of a UUID as a string.
const UUID_CHARS: usize = 36;

fn append_uuid(builder: &mut VarLenBuilder, id: [u8; 16]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = [b'-'; UUID_CHARS];
    let mut at = 0;
    for (index, byte) in id.iter().enumerate() {
        if matches!(index, 4 | 6 | 8 | 10) {
            at += 1;
        }
        text[at] = DIGITS[usize::from(byte >> 4)];
        text[at + 1] = DIGITS[usize::from(byte & 15)];
        at += 2;
    }
    builder.append(&text);
}
