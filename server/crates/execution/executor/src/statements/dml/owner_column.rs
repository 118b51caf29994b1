//! Checks the values that a statement writes to an owner column, as the table's OWNER_CHECK demands, and the owners of the
//! rows that an isolated service deletes.

use kalam_model::{OwnerCheck, Role, Row, TableDef, TableOptions, Value, user_column};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::constraint::ConstraintError;

/// The owner column of a table, for a caller who may not choose its value freely.
#[derive(Clone, Copy)]
pub(super) struct OwnerColumn<'a> {
    table: &'a TableDef,
    position: usize,
    /// Whether the caller is a service without GRANT IMPERSONATION, which writes in no other account's name.
    is_isolated: bool,
}

impl<'a> OwnerColumn<'a> {
    pub fn of(env: &StatementEnv<'_>, table: &'a TableDef) -> Option<Self> {
        let position = table.owner_position()?;
        let is_isolated = !env.caller.is_definer()
            && !matches!(env.state.engine.users().is_isolated(env.caller), Ok(false));
        let is_checked = is_isolated
            || table.options.owner_check == OwnerCheck::Account
            || env.caller.role == Role::User && !env.caller.is_definer();
        is_checked.then_some(Self {
            table,
            position,
            is_isolated,
        })
    }

    /// Returns the column only if the caller may not delete the rows of other owners.
    pub fn of_delete(env: &StatementEnv<'_>, table: &'a TableDef) -> Option<Self> {
        Self::of(env, table).filter(|column| column.is_isolated && table.has_one_scope())
    }

    pub fn value(self, row: &Row) -> &Value {
        &row.0[self.position]
    }

    pub fn check_inserted(self, env: &StatementEnv<'_>, rows: &[Row]) -> Result<(), Error> {
        if self.is_isolated {
            return (rows.iter())
                .try_for_each(|row| self.require_no_other_owner(env, self.value(row)));
        }
        if self.table.options.owner_check == OwnerCheck::Account {
            return rows
                .iter()
                .zip(1..)
                .try_for_each(|(row, number)| self.require_account(env, row, number));
        }
        let own = user_column::value_of(
            &env.caller.user,
            self.table.columns[self.position].data_type,
        );
        self.require(
            rows.iter().all(|row| Some(self.value(row)) == own.as_ref()),
            "insert only their own name into",
        )
    }

    pub fn check_updated(
        self,
        env: &StatementEnv<'_>,
        old: &Value,
        new: &Row,
    ) -> Result<(), Error> {
        if self.is_isolated {
            self.require_no_other_owner(env, old)?;
            return self.require_no_other_owner(env, self.value(new));
        }
        match self.table.options.owner_check {
            OwnerCheck::Account if self.value(new) != old => self.require_account(env, new, 1),
            _ => self.require(self.value(new) == old, "not change"),
        }
    }

    pub fn check_deleted(self, env: &StatementEnv<'_>, row: &Row) -> Result<(), Error> {
        self.require_no_other_owner(env, self.value(row))
    }

    fn require_no_other_owner(self, env: &StatementEnv<'_>, owner: &Value) -> Result<(), Error> {
        if owner.is_null() || user_column::user_of(owner).as_ref() == Some(&env.caller.user) {
            return Ok(());
        }
        Err(kalam_engine::Error::NeedsImpersonationGrant("write a row of another owner").into())
    }

    fn require_account(self, env: &StatementEnv<'_>, row: &Row, number: u64) -> Result<(), Error> {
        let account =
            user_column::user_of(self.value(row)).map(|user| env.state.engine.users().get(&user));
        if self.value(row).is_null() || account.transpose()?.flatten().is_some() {
            return Ok(());
        }
        let (table, name) = (
            self.table.id.clone(),
            TableOptions::OWNER_CONSTRAINT.to_owned(),
        );
        Err(ConstraintError::MissingParent {
            table,
            name,
            row: number,
        }
        .into())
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
