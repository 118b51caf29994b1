//! Generated columns, whose values every write computes from the other columns of the row. The clause is stored as the column's default.

use crate::table::{ColumnDef, TableDef};

const CLAUSE_START: &str = "GENERATED ALWAYS AS (";
const CLAUSE_END: &str = ") STORED";

impl ColumnDef {
    /// Returns the SQL of a generated column's expression.
    #[inline]
    #[must_use]
    pub fn generation(&self) -> Option<&str> {
        self.default
            .as_ref()?
            .strip_prefix(CLAUSE_START)?
            .strip_suffix(CLAUSE_END)
    }

    pub fn set_generation(&mut self, sql: &str) {
        self.default = Some([CLAUSE_START, sql, CLAUSE_END].concat());
    }
}

impl TableDef {
    #[must_use]
    pub fn has_generated_column(&self) -> bool {
        self.columns
            .iter()
            .any(|column| column.generation().is_some())
    }
}
