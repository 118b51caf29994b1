//! Row layouts: the position of each column in stored rows, for every schema version of a table.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_link_core::{DataType, Value};
use kalam_model::{Row, RowKey, TableDef};

use crate::key_encoding;

/// A table's current definition and the layouts of all its schema versions. It can decode rows written with any of
/// them.
#[derive(Clone, Debug)]
pub struct Layouts {
    current: Arc<TableDef>,
    newest: Arc<StoredLayout>,
    older: BTreeMap<u32, Arc<StoredLayout>>,
    /// For each current column, its value in rows that predate the column, converted to the column's current type.
    initial: Vec<Value>,
    key_indexes: Vec<usize>,
    /// The schema version that has replaced a hidden key, if one has.
    pub(crate) key_version: Option<u32>,
}

/// The layout of the rows of one schema version.
#[derive(Debug)]
pub(crate) struct StoredLayout {
    pub(crate) def: Arc<TableDef>,
    /// The location of each column of this version.
    pub(crate) columns: Vec<ColumnLayout>,
    /// The location of each column of the current version, or `None` if this version does not have the column.
    pub(crate) sources: Vec<Option<ColumnLayout>>,
    pub(crate) bitmap_bytes: usize,
    pub(crate) fixed_bytes: usize,
    pub(crate) var_columns: usize,
}

/// The location and type of one column's value in a stored row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ColumnLayout {
    /// The index of the bitmap bit that is set if the value is NULL.
    pub(crate) null_bit: usize,
    pub(crate) position: ValuePosition,
    pub(crate) data_type: DataType,
}

/// The position of a value in a row's fixed or variable area.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ValuePosition {
    Fixed {
        offset: usize,
        length: usize,
    },
    /// The index among the variable-length values.
    Var {
        index: usize,
    },
}

impl Layouts {
    /// Builds the layouts from all versions of one table, in any order. The highest version is the current one.
    ///
    /// # Panics
    ///
    /// If `versions` is empty.
    #[must_use]
    pub fn new(versions: Vec<TableDef>) -> Self {
        let mut versions: Vec<_> = versions.into_iter().map(Arc::new).collect();
        versions.sort_by_key(|def| def.schema_version);
        let current = versions.pop().expect("a table has at least one version");
        Self::build(current, versions.into_iter())
    }

    /// Returns the layouts with a newer version added, after an ALTER.
    #[must_use]
    pub fn with(&self, newer: impl Into<Arc<TableDef>>) -> Self {
        let known = self.older.values().chain([&self.newest]);
        Self::build(newer.into(), known.map(|layout| Arc::clone(&layout.def)))
    }

    fn build(current: Arc<TableDef>, older: impl Iterator<Item = Arc<TableDef>>) -> Self {
        let newest = Arc::new(StoredLayout::new(Arc::clone(&current), &current));
        let older: BTreeMap<_, _> = older
            .filter(|def| def.schema_version != current.schema_version)
            .map(|def| {
                (
                    def.schema_version,
                    Arc::new(StoredLayout::new(def, &current)),
                )
            })
            .collect();
        let initial = current
            .columns
            .iter()
            .map(|column| {
                widen(column.initial.clone(), column.data_type)
                    .unwrap_or_else(|| column.initial.clone())
            })
            .collect();
        let key_indexes = current.key_indexes().collect();
        let last_hidden = (older.values()).rfind(|old| current.replaces_hidden_key_of(&old.def));
        Self {
            key_version: last_hidden.map(|old| old.def.schema_version + 1),
            current,
            newest,
            older,
            initial,
            key_indexes,
        }
    }

    #[must_use]
    pub fn current(&self) -> &Arc<TableDef> {
        &self.current
    }

    /// Returns the version before the current one.
    #[must_use]
    pub fn previous(&self) -> Option<&TableDef> {
        self.older.values().next_back().map(|layout| &*layout.def)
    }

    /// Returns the TTL of a STREAM table in each version, in seconds.
    pub fn ttls(&self) -> impl Iterator<Item = u32> {
        let versions = self.older.values().chain([&self.newest]);
        versions.filter_map(|layout| layout.def.options.ttl_seconds)
    }

    /// Encodes the primary key of a row of the current version. Returns `None` if the table has no key or a key column
    /// is NULL.
    #[must_use]
    pub fn key_of(&self, row: &Row) -> Option<RowKey> {
        if self.key_indexes.is_empty() {
            return None;
        }
        let mut bytes = Vec::with_capacity(self.key_indexes.len() * 10);
        for index in &self.key_indexes {
            key_encoding::push_value(&mut bytes, row.0.get(*index)?)?;
        }
        Some(RowKey(bytes))
    }

    /// Returns the positions of the primary key columns, in key order.
    pub(crate) fn key_indexes(&self) -> &[usize] {
        &self.key_indexes
    }

    /// Returns the types of the primary key columns, in key order.
    #[must_use]
    pub fn key_types(&self) -> Vec<DataType> {
        self.key_indexes
            .iter()
            .map(|index| self.current.columns[*index].data_type)
            .collect()
    }

    pub(crate) fn newest(&self) -> &StoredLayout {
        &self.newest
    }

    pub(crate) fn version(&self, version: u32) -> Option<&StoredLayout> {
        if version == self.current.schema_version {
            return Some(&self.newest);
        }
        self.older.get(&version).map(AsRef::as_ref)
    }

    /// Returns the column's value for rows that were written before it existed.
    pub(crate) fn initial(&self, column: usize) -> &Value {
        &self.initial[column]
    }
}

impl StoredLayout {
    fn new(def: Arc<TableDef>, current: &TableDef) -> Self {
        let (mut fixed_bytes, mut var_columns) = (0, 0);
        let layouts: Vec<ColumnLayout> = def
            .columns
            .iter()
            .enumerate()
            .map(|(position, column)| {
                let value_position = match fixed_length(column.data_type) {
                    Some(length) => {
                        fixed_bytes += length;
                        ValuePosition::Fixed {
                            offset: fixed_bytes - length,
                            length,
                        }
                    }
                    None => {
                        var_columns += 1;
                        ValuePosition::Var {
                            index: var_columns - 1,
                        }
                    }
                };
                ColumnLayout {
                    null_bit: position + 1,
                    position: value_position,
                    data_type: column.data_type,
                }
            })
            .collect();
        let sources = current
            .columns
            .iter()
            .map(|column| Some(layouts[def.columns.iter().position(|old| old.id == column.id)?]))
            .collect();
        let bitmap_bytes = (layouts.len() + 1).div_ceil(8);
        Self {
            def,
            columns: layouts,
            sources,
            bitmap_bytes,
            fixed_bytes,
            var_columns,
        }
    }
}

/// Decimals with up to this many digits fit into 64 bits.
const SHORT_DECIMAL_DIGITS: u8 = 18;

/// Returns the size of a stored value, or `None` for a variable-length type.
fn fixed_length(data_type: DataType) -> Option<usize> {
    Some(match data_type {
        DataType::Boolean => 1,
        DataType::SmallInt => 2,
        DataType::Int | DataType::Float | DataType::Date => 4,
        DataType::BigInt
        | DataType::Double
        | DataType::Timestamp
        | DataType::DateTime
        | DataType::Time => 8,
        DataType::Decimal { precision, .. } if precision <= SHORT_DECIMAL_DIGITS => 8,
        DataType::Decimal { .. } | DataType::Uuid => 16,
        DataType::Text
        | DataType::Json
        | DataType::File
        | DataType::Bytes
        | DataType::Embedding(_) => return None,
    })
}

/// Returns whether every value of `from` is also a value of `to`. MODIFY COLUMN allows only such changes.
#[must_use]
pub fn widens(from: DataType, to: DataType) -> bool {
    use DataType::{BigInt, Decimal, Double, Float, Int, SmallInt};
    match (from, to) {
        (SmallInt, Int | BigInt) | (Int, BigInt) | (Float, Double) => true,
        (
            Decimal {
                precision: p,
                scale: s,
            },
            Decimal { precision, scale },
        ) => s <= scale && i16::from(p) - i16::from(s) <= i16::from(precision) - i16::from(scale),
        _ => from == to,
    }
}

/// Converts a value to a wider type. Returns `None` if `to` cannot represent it.
#[must_use]
pub fn widen(value: Value, to: DataType) -> Option<Value> {
    Some(match (value, to) {
        (Value::SmallInt(number), DataType::Int) => Value::Int(number.into()),
        (Value::SmallInt(number), DataType::BigInt) => Value::BigInt(number.into()),
        (Value::Int(number), DataType::BigInt) => Value::BigInt(number.into()),
        (Value::Float(number), DataType::Double) => Value::Double(number.into()),
        (Value::Decimal(number), DataType::Decimal { precision, scale }) => {
            Value::Decimal(number.rescale(precision, scale).ok()?)
        }
        (Value::Null, _) => Value::Null,
        (value, to) => return (value.data_type() == Some(to.value_type())).then_some(value),
    })
}
