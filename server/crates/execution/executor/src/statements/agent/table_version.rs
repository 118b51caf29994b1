//! The journal's column `table_version`, which ties a change to the columns that its table had then. [`Shape`] finds those
//! columns in the table's current definition.

use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_link_core::Value;
use kalam_link_core::cell::{append_cell, value_from_cell};
use kalam_model::{Caller, ColumnDef, DataType, Row, TableDef, TableKind};
use kalam_store::widen;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use twox_hash::XxHash64;

use super::journal::{self, Change};

/// The suffix of a change that an undo has skipped. Later undos try it again, unlike a change that the user has marked as kept.
pub(super) const SKIPPED: &str = " skipped";

/// Replaces the provenance of a change that an undo has reversed except for its dropped columns.
pub(super) const REVERTED: &str = "reverted";

/// The second word of `table_version`. Only the server can write it, and an undo removes it. It therefore proves that a change
/// has really happened, and has not been undone. The short names are stored in each journal row.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Provenance {
    /// The start of the statement, in microseconds.
    #[serde(rename = "t")]
    pub time: i64,
    /// The table's number before its first rewrite.
    #[serde(rename = "o")]
    pub origin: u32,
    #[serde(rename = "v")]
    pub schema_version: u32,
    /// The result of [`conversions`].
    #[serde(rename = "c")]
    pub conversions: u32,
    /// The time of the replaced row's last write, from which its retention counts.
    #[serde(rename = "w")]
    pub written_ms: u64,
    /// The [`row_hash`] of an updated row's new version.
    #[serde(rename = "h")]
    pub row_hash: u64,
    /// The most that the change can add to the commit of an undo.
    #[serde(rename = "b")]
    pub undo_bytes: usize,
}

impl Provenance {
    pub fn parse(table_version: &str) -> Option<Self> {
        serde_json::from_str(table_version.split(' ').nth(1)?).ok()
    }

    pub fn table_version(&self, table: &TableDef) -> String {
        let own = serde_json::to_string(self).expect("numbers can be serialized");
        format!("{}.{} {own}", table.number.0, columns_hash(&table.columns))
    }
}

/// The columns that a table had at the time of a change, mapped to its current ones.
pub(super) struct Shape {
    pub table: Arc<Table>,
    /// Each former column, with its current position unless it was dropped.
    columns: Vec<(ColumnDef, Option<usize>)>,
    /// The positions of the columns that were added since.
    pub added: Vec<usize>,
    /// The positions of the columns that the user could update then, but cannot now.
    pub newly_protected: Vec<usize>,
}

impl Shape {
    /// Returns `None` if the table was dropped, or rewritten with other changes than new columns.
    pub fn of(catalog: &Catalog, user: &Caller, change: &Change) -> Option<Self> {
        let (number, hash) = change.table_version.split(' ').next()?.split_once('.')?;
        let (number, provenance) = (number.parse::<u32>().ok()?, change.provenance());
        let origin = provenance.map_or(number, |own| own.origin);
        let table = catalog.tables().find(|table| {
            let def = &table.def;
            (def.number.0 == number || def.origin().0 == origin) && def.options.replaces.is_none()
        })?;
        let (def, history) = (&*table.def, &table.history);
        let is_rewritten = def.number.0 != number;
        if def.kind != TableKind::User
            || def.has_hidden_key()
            || !(history.iter()).any(|own| own.id.to_string() == change.table_name)
            || (is_rewritten && conversions(def) != provenance.map_or(0, |own| own.conversions))
        {
            return None;
        }
        let then = history.iter().rfind(|own| match provenance {
            Some(provenance) => own.schema_version == provenance.schema_version,
            None => own.updated_at.unix_ms() <= change.time_ms,
        });
        let then = then.filter(|then| !is_rewritten && columns_hash(&then.columns) == hash);
        // A rewrite starts a new history, in which the former columns are the first ones.
        let mut prefixes = (then.into_iter().chain(history))
            .flat_map(|own| (1..=own.columns.len()).rev().map(|end| &own.columns[..end]));
        let former = prefixes.find(|columns| columns_hash(columns) == hash)?;
        let id_at = |at: &usize| def.columns[*at].id;
        let (kept, added): (Vec<_>, Vec<_>) =
            (0..def.columns.len()).partition(|at| former.iter().any(|own| own.id == id_at(at)));
        // The permissions before a rewrite are unknown. Only a trigger can have changed a column that was protected then.
        let first = history.iter().find(|own| own.options.replaces.is_none())?;
        let was_updatable = |id| match then {
            Some(then) => user.may_update(then, id),
            None => is_rewritten && (first.triggers.is_empty() || user.may_update(first, id)),
        };
        let is_newly_protected =
            |at: &usize| was_updatable(id_at(at)) && !user.may_update(def, id_at(at));
        let position = |own: &ColumnDef| (own.clone(), def.position_of(own.id));
        Some(Self {
            table: Arc::clone(table),
            columns: former.iter().map(position).collect(),
            added,
            newly_protected: kept.into_iter().filter(is_newly_protected).collect(),
        })
    }

    /// Reverses [`journal::encode`], and omits the dropped columns. Returns `None` for an invalid object.
    pub fn decode(&self, object: &str) -> Option<Vec<(usize, Value)>> {
        let mut values = Vec::new();
        for (name, cell) in serde_json::from_str::<Map<String, Json>>(object).ok()? {
            let (former, position) = self.columns.iter().find(|(own, _)| own.name == name)?;
            if let Some(at) = *position {
                let value = value_from_cell(&cell, former.data_type).ok()?;
                values.push((at, widen(value, self.table.def.columns[at].data_type)?));
            }
        }
        Some(values)
    }

    pub fn has_dropped_columns(&self) -> bool {
        self.columns.iter().any(|(_, position)| position.is_none())
    }

    /// Returns the values that [`Self::decode`] omits, except the generated ones.
    pub fn dropped_values(&self, object: &str) -> Map<String, Json> {
        let mut values: Map<String, Json> = serde_json::from_str(object).unwrap_or_default();
        values.retain(|name, _| {
            self.columns.iter().any(|(former, position)| {
                former.name == *name && position.is_none() && former.generation().is_none()
            })
        });
        values
    }

    /// Returns whether the former columns of `row` have this [`row_hash`]. Without a dropped column's value, that is assumed.
    pub fn has_hash(&self, row: &Row, hash: u64) -> bool {
        let positions: Option<Vec<_>> = self.columns.iter().map(|(_, at)| *at).collect();
        let Some(positions) = positions else {
            return true;
        };
        // The hash is that of the values before their columns were widened.
        let (def, mut row) = (&self.table.def, row.clone());
        for ((former, _), &at) in self.columns.iter().zip(&positions) {
            if former.data_type != def.columns[at].data_type
                && let Ok(narrow) = kalam_sql::coerce(row.0[at].clone(), former)
            {
                row.0[at] = narrow;
            }
        }
        row_hash(def, &row, positions) == hash
    }

    /// Returns whether the existing rows got individual values when this column was added, instead of its initial value.
    pub fn is_backfilled(&self, at: usize) -> bool {
        let id = self.table.def.columns[at].id;
        let first = self.table.history.iter().find_map(|def| def.column(id));
        first.is_some_and(|first| first.default.is_some() && first.initial.is_null())
    }

    /// Returns whether one of the added columns has been written since it was added.
    pub fn has_added_value(&self, row: &Row) -> bool {
        self.added.iter().any(|at| {
            let column = &self.table.def.columns[*at];
            column.generation().is_none()
                && !self.is_backfilled(*at)
                && !journal::is_same(&row.0[*at], &column.initial)
        })
    }
}

/// Returns how often a USING expression has replaced the values of any column.
pub(super) fn conversions(table: &TableDef) -> u32 {
    let history = table.options.rewrites.as_ref();
    history.map_or(0, |own| own.conversions.values().sum())
}

/// Hashes the values at `positions`, except the generated ones. The result is stored.
pub(super) fn row_hash(
    table: &TableDef,
    row: &Row,
    positions: impl IntoIterator<Item = usize>,
) -> u64 {
    let mut cells = Vec::new();
    for at in positions {
        if table.columns[at].generation().is_none() {
            append_cell(&row.0[at], &mut cells);
            cells.push(b',');
        }
    }
    XxHash64::oneshot(0, &cells)
}

/// Hashes the ids, names and types of columns. The result is stored.
fn columns_hash(columns: &[ColumnDef]) -> String {
    let columns = columns.iter().map(|own| match own.data_type {
        // Stored hashes have the former name of REAL.
        DataType::Float => format!("{} {} FLOAT\0", own.id.0, own.name),
        other => format!("{} {} {other}\0", own.id.0, own.name),
    });
    let hash = XxHash64::oneshot(0, String::from_iter(columns).as_bytes());
    format!("{hash:x}")
}

#[cfg(test)]
mod tests {
    use kalam_model::{ColumnId, SqlVersion};

    use super::*;

    #[test]
    fn i11_the_hash_of_columns_keeps_the_stored_type_names() {
        let decimal = DataType::Decimal {
            precision: 10,
            scale: 2,
        };
        for (data_type, name) in [
            (DataType::Boolean, "BOOLEAN"),
            (DataType::SmallInt, "SMALLINT"),
            (DataType::Int, "INT"),
            (DataType::BigInt, "BIGINT"),
            (DataType::Float, "FLOAT"),
            (DataType::Double, "DOUBLE"),
            (decimal, "DECIMAL(10,2)"),
            (DataType::Text, "TEXT"),
            (DataType::Timestamp, "TIMESTAMP"),
            (DataType::DateTime, "DATETIME"),
            (DataType::Date, "DATE"),
            (DataType::Time, "TIME"),
            (DataType::Json, "JSON"),
            (DataType::Bytes, "BYTES"),
            (DataType::Uuid, "UUID"),
            (DataType::Embedding(3), "EMBEDDING(3)"),
            (DataType::File, "FILE"),
        ] {
            let column = ColumnDef {
                id: ColumnId(1),
                name: "c".to_owned(),
                data_type,
                nullable: true,
                default: None,
                max_chars: None,
                declared: None,
                sql_version: SqlVersion::CURRENT,
                initial: Value::Null,
                comment: None,
            };
            let stored = XxHash64::oneshot(0, format!("1 c {name}\0").as_bytes());
            assert_eq!(columns_hash(&[column]), format!("{stored:x}"), "{name}");
        }
    }
}
