//! Keeps the role `user` from writing another name to an owner column, except through a definer.

use kalam_model::{Role, Row, TableDef, Value};
use kalam_planner::Error;
use kalam_query::request::statement_env::StatementEnv;

/// The owner column of a table, for a caller who may not choose its value.
#[derive(Clone, Copy)]
pub(super) struct OwnerColumn<'a> {
    table: &'a TableDef,
    position: usize,
}

impl<'a> OwnerColumn<'a> {
    pub fn of(env: &StatementEnv<'_>, table: &'a TableDef) -> Option<Self> {
        let position = table.owner_position()?;
        (env.caller.role == Role::User && !env.caller.is_definer())
            .then_some(Self { table, position })
    }

    pub fn value(self, row: &Row) -> &Value {
        &row.0[self.position]
    }

    pub fn check_inserted(self, env: &StatementEnv<'_>, rows: &[Row]) -> Result<(), Error> {
        let own = Value::Text(env.caller.user.to_string());
        self.require(
            rows.iter().all(|row| *self.value(row) == own),
            "insert only their own name into",
        )
    }

    pub fn check_unchanged(self, old: &Value, new: &Row) -> Result<(), Error> {
        self.require(self.value(new) == old, "not change")
    }

    fn require(self, is_allowed: bool, rule: &str) -> Result<(), Error> {
        if is_allowed {
            return Ok(());
        }
        let (table, column) = (&self.table.id, &self.table.columns[self.position].name);
        Err(Error::permission_denied(format!(
            "users may {rule} the owner column '{column}' of `{table}`"
        )))
    }
}
