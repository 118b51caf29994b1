//! The values of a running routine, and the conversions that an assignment applies to them.

use std::borrow::Cow;
use std::sync::Arc;

use kalam_functions::array;
use kalam_functions::cast::{OnFailure, cast, completed_time, is_castable, local_date};
use kalam_functions::decimal_arithmetic::without_trailing_zeros;
use kalam_functions::library::Interval;
use kalam_functions::library::enums::find_label;
use kalam_link_core::cell::append_cell;
use kalam_link_core::{DataType, Decimal, Value};
use kalam_model::routine::ValueType;
use kalam_model::{ColumnType, DeclaredType, Field, HiddenType, TableDef};
use kalam_query_runtime::Error;
use kalam_sql::Zone;
use kalam_sql::array_operation::{literal_of, record_literal};
use kalam_sql::{EvalContext, bytea, unconstrained_decimal};

use crate::conditions::error;

/// The name and the type of a scalar variable, a field of a record or a result column.
#[derive(Clone, Debug)]
pub struct Column {
    pub name: String,
    /// `None` accepts a value of any type.
    pub value_type: Option<ValueType>,
    /// The complete type of a table's column or of a declaration, whose rules an assignment follows.
    pub column_type: Option<ColumnType>,
    /// The type of an enum or an interval, which are stored as TEXT, or of an array or a vector, which are stored as JSON.
    pub declared: Option<DeclaredType>,
    /// The type that the values have once they are [read](Self::read).
    pub hidden: Option<HiddenType>,
}

/// The columns that the records of one source share.
pub type Columns = Arc<[Column]>;

/// The value of a variable or an expression. A NULL record is the scalar NULL.
#[derive(Clone, Debug)]
pub enum Datum {
    Scalar(Value),
    Record(Columns, Vec<Value>),
}

/// The result of a statement or a routine.
#[derive(Debug, Default)]
pub struct Rows {
    pub columns: Columns,
    pub rows: Vec<Vec<Value>>,
    /// The number of rows that the statement has found or changed, including those that were not kept.
    pub count: u64,
}

impl Column {
    pub fn new(name: impl Into<String>, value_type: Option<ValueType>) -> Self {
        Self {
            name: name.into(),
            value_type,
            column_type: None,
            declared: None,
            hidden: None,
        }
    }

    pub(crate) fn typed(name: &str, data_type: DataType) -> Self {
        Self::new(name, Some(ValueType::Fixed(data_type.value_type())))
    }

    pub fn of_table(table: &TableDef) -> Columns {
        let columns = table.visible_columns().iter().enumerate();
        Columns::from_iter(columns.map(|(index, column)| Self {
            hidden: Field::of_column(table, index).hidden,
            column_type: Some(column.column_type()),
            declared: variable_type(column.declared.as_ref()),
            ..Self::typed(&column.name, column.data_type)
        }))
    }

    pub fn of_fields(fields: &[Field]) -> Columns {
        Columns::from_iter(fields.iter().map(|field| Self {
            declared: variable_type(field.declared.as_ref()),
            hidden: field.hidden,
            ..Self::typed(&field.name, field.data_type)
        }))
    }

    /// Returns a value of the column as an expression sees it, which is with its hidden type.
    pub fn read(&self, value: Value) -> Value {
        match (self.hidden, value) {
            (Some(HiddenType::Json), Value::Text(json)) => Value::Json(json),
            (Some(HiddenType::Instant), Value::Timestamp(micros)) => Value::DateTime(micros),
            (Some(HiddenType::Numeric), Value::Decimal(number)) => {
                Value::Decimal(without_trailing_zeros(number))
            }
            (_, value) => value,
        }
    }

    /// Returns the type that a NULL in this column has.
    pub fn data_type(&self) -> Option<DataType> {
        self.value_type
            .as_ref()
            .map(|value_type| match *value_type {
                ValueType::Enum(_) | ValueType::Interval => DataType::Text,
                ValueType::Array(_) | ValueType::Vector => DataType::Json,
                ValueType::Fixed(data_type) => data_type,
                ValueType::Numeric => decimal(0),
            })
    }

    /// Returns the element type of an array.
    pub fn element(&self) -> Option<DataType> {
        Some(self.declared.as_ref()?.element()?.data_type)
    }

    /// Prepares a value for [`convert`](Self::convert). If it has an `element` type, it is an array, whose stored form
    /// only suits that type.
    pub fn adapt_array(&self, value: Value, element: Option<DataType>) -> Result<Value, Error> {
        let (Value::Json(json), Some(own)) = (&value, element) else {
            return Ok(value);
        };
        if self.element() == element
            || (self.element().is_none() && self.data_type() != Some(DataType::Text))
        {
            return Ok(value);
        }
        let items = array::decode(json, own)?;
        let items = items
            .iter()
            .map(literal_of)
            .collect::<Result<Vec<_>, _>>()?;
        Ok(Value::Text(format!("{{{}}}", items.join(","))))
    }

    /// Returns the column for the elements of an array.
    pub fn element_column(&self) -> Option<Self> {
        let element = self.declared.as_ref()?.element()?;
        Some(Self {
            declared: variable_type(element.declared.as_ref()),
            ..Self::typed("", element.data_type)
        })
    }

    /// Converts a value for assignment. As in PL/pgSQL, types without a cast are converted through text.
    pub fn convert(&self, mut value: Value, zone: Zone) -> Result<Value, Error> {
        if zone != Zone::UTC
            && let Some(target) = self
                .declared
                .as_ref()
                .and_then(DeclaredType::element_type)
                .or(self.data_type())
        {
            value = zone.assign(value, target)?;
        }
        if let Some(list @ (DeclaredType::Array(_) | DeclaredType::Vector)) = &self.declared {
            let column = ColumnType::declared(DataType::Json, list.clone()).column(&self.name);
            return Ok(kalam_sql::coerce(value, &column)?);
        }
        let (Some(own), Some(wanted)) = (value.data_type(), &self.value_type) else {
            return Ok(value);
        };
        let target = match (wanted, &value) {
            (ValueType::Fixed(target), _) => *target,
            (ValueType::Enum(_) | ValueType::Interval, _) => DataType::Text,
            (ValueType::Array(_) | ValueType::Vector, _) => DataType::Json,
            (ValueType::Numeric, Value::Decimal(_)) => own,
            (ValueType::Numeric, _) => match text_of(&value)?.trim().parse() {
                Ok(exact) => return Ok(Value::Decimal(exact)),
                Err(_) => unconstrained_decimal(None, None),
            },
        };
        if own != target {
            // PostgreSQL has no cast from a number to a date, and reads 20150717 as a date without hyphens.
            if let (Value::Int(_) | Value::BigInt(_), DataType::Date) = (&value, target) {
                let digits = text_of(&value)?;
                value = Value::Text(match digits.len() {
                    8 => format!("{}-{}-{}", &digits[..4], &digits[4..6], &digits[6..]),
                    _ => digits,
                });
            } else if !is_castable(own, target)
                || (target == DataType::Text && own != DataType::Boolean)
            {
                value = Value::Text(text_of(&value)?);
            }
            value = completed_time(&value, target)
                .or_else(|| local_date(&value, target))
                .unwrap_or(value);
            value = match (value, target) {
                (Value::Text(text), DataType::Bytes) => Value::Bytes(bytea::decode(&text)?),
                (value, _) => cast(Cow::Owned(value), target, OnFailure::Error)?,
            };
        }
        match (&mut value, &self.declared) {
            (Value::Text(text), Some(DeclaredType::Enum(of))) => drop(find_label(of, text)?),
            (Value::Text(text), Some(DeclaredType::Interval)) => {
                let invalid = || {
                    error(
                        "invalid_datetime_format",
                        format!("`{text:.60}` is not an interval"),
                    )
                };
                *text = Interval::parse(text).ok_or_else(invalid)?.to_string();
            }
            _ => {}
        }
        Ok(match &self.column_type {
            Some(own) => kalam_sql::coerce(value, &own.column(&self.name))?,
            None => value,
        })
    }
}

/// Converts a row by position. It must have one value for each column.
pub fn convert_row(columns: &[Column], row: Vec<Value>, zone: Zone) -> Result<Vec<Value>, Error> {
    if row.len() != columns.len() {
        let message = format!(
            "the row has {} column(s) instead of {}",
            row.len(),
            columns.len()
        );
        return Err(error("datatype_mismatch", message));
    }
    columns
        .iter()
        .zip(row)
        .map(|(column, value)| column.convert(value, zone))
        .collect()
}

impl Datum {
    pub const NULL: Self = Self::Scalar(Value::Null);

    /// Returns the value. A record becomes its text, such as `(1,a)`.
    pub fn into_scalar(self) -> Result<Value, Error> {
        let values = match self {
            Self::Scalar(value) => return Ok(value),
            Self::Record(_, values) => values,
        };
        let field = |value: &Value| (!value.is_null()).then(|| text_of(value)).transpose();
        let fields: Result<Vec<_>, Error> = values.iter().map(field).collect();
        Ok(Value::Text(record_literal(fields?)))
    }

    /// Returns the fields of a record with the types of `columns`, or `None` for NULL.
    pub fn into_row(self, columns: &Columns, zone: Zone) -> Result<Option<Vec<Value>>, Error> {
        match self {
            Self::Record(own, values) if Arc::ptr_eq(&own, columns) => Ok(Some(values)),
            Self::Record(_, values) => convert_row(columns, values, zone).map(Some),
            Self::Scalar(Value::Null) => Ok(None),
            Self::Scalar(_) => Err(not_a_record()),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Scalar(value) => value.heap_bytes(),
            Self::Record(_, values) => row_bytes(values),
        }
    }
}

impl Rows {
    pub fn new(columns: Columns, rows: Vec<Vec<Value>>) -> Self {
        Self {
            count: rows.len() as u64,
            columns,
            rows,
        }
    }

    /// Returns the result columns. A NUMERIC column gets the largest scale of its values.
    pub fn fields(&self) -> Vec<Field> {
        let field = |(index, column): (usize, &Column)| {
            let scales = self.rows.iter().filter_map(|row| match row[index] {
                Value::Decimal(number) => Some(number.scale()),
                _ => None,
            });
            let data_type = match column.value_type {
                Some(ValueType::Numeric) => decimal(scales.max().unwrap_or(0)),
                _ => column.data_type().unwrap_or(DataType::Text),
            };
            Field {
                declared: column.declared.clone(),
                hidden: column.hidden,
                ..Field::new(&column.name, data_type, index)
            }
        };
        self.columns.iter().enumerate().map(field).collect()
    }
}

/// Returns the JSON object that a record is inside an expression.
pub fn record_to_json(
    columns: &[Column],
    values: &[Value],
    context: &EvalContext<'_>,
) -> Result<Value, Error> {
    let names = columns.iter().map(|own| (&*own.name, own.element()));
    let values = Vec::from_iter(
        columns
            .iter()
            .zip(values)
            .map(|(own, value)| own.read(value.clone())),
    );
    Ok(kalam_sql::row_to_json(names, &values, context)?)
}

pub fn row_bytes(row: &[Value]) -> usize {
    size_of::<Vec<Value>>() + size_of_val(row) + row.iter().map(Value::heap_bytes).sum::<usize>()
}

/// Formats a value as PostgreSQL prints it. NULL is an empty string.
pub fn text_of(value: &Value) -> Result<String, Error> {
    Ok(match value {
        Value::Embedding(_) => {
            let mut json = Vec::new();
            append_cell(value, &mut json);
            String::from_utf8(json).map_err(Error::library)?
        }
        _ => kalam_sql::array_operation::text_of(value)?,
    })
}

pub fn not_a_record() -> Error {
    error(
        "datatype_mismatch",
        "expected a record, but the expression is a single value",
    )
}

/// Returns a declared type if it changes the meaning of a variable in an expression.
fn variable_type(declared: Option<&DeclaredType>) -> Option<DeclaredType> {
    match declared? {
        DeclaredType::Array(element)
            if matches!(element.declared, Some(DeclaredType::Array(_))) =>
        {
            None
        }
        own @ (DeclaredType::Array(_) | DeclaredType::Enum(_) | DeclaredType::Interval) => {
            Some(own.clone())
        }
        _ => None,
    }
}

const fn decimal(scale: u8) -> DataType {
    DataType::Decimal {
        precision: Decimal::PRECISION_MAX,
        scale,
    }
}
