//! Checks the rows that a write statement reads and writes against the table's policies (I16), and the columns that it
//! sets against the caller's privileges.

use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::diagnostics::ErrorFields;
use kalam_model::{
    Conjunction, PolicyFilter, PolicyPurpose, Row, RowFilter, SeqId, TableDef, Timestamp, UserId,
    Value, user_column,
};
use kalam_query_runtime::Error;
use kalam_sql::Predicate;
use kalam_sql::parse::policy::with_email;

use crate::request::statement_env::StatementEnv;

const INSERTED_ROW_HINT: &str =
    "RETURNING and ON CONFLICT read the row, so the user must be allowed to see it";
const UPDATED_ROW_HINT: &str = "an updated row must stay visible to the user: for a soft delete, let the SELECT \
    policy show users their own deleted rows, and exclude those rows in queries";

/// The conditions that a row must satisfy for the caller to write it.
#[derive(Default)]
pub struct RequiredPolicies {
    /// Empty if no policies apply to the caller.
    filters: Vec<(PolicyPurpose, Arc<PolicyFilter>)>,
    /// The position of the owner column and the caller's value in it, if the caller may delete only their own rows.
    owner: Option<(usize, Option<Value>)>,
    /// The user and the time for which `filters` were built.
    built_for: Option<(UserId, Timestamp)>,
}

/// The write that produces a new row.
#[derive(Clone, Copy)]
pub enum NewRow {
    Inserted,
    Updated,
}

impl RequiredPolicies {
    /// Builds the filters for `purposes`.
    pub async fn of(
        env: &StatementEnv<'_>,
        table: &TableDef,
        purposes: &[PolicyPurpose],
    ) -> Result<Self, Error> {
        if !env.caller.is_subject_to_policies(table) {
            return Ok(Self::default());
        }
        let read_view = env.read_view();
        let (permissions, mut filters) = (env.permissions(&read_view), Vec::new());
        for &purpose in purposes {
            let filter = permissions.policy_filter_at(table, purpose, Some(env.now));
            if let Some(filter) = env.read_with_deadline(Box::pin(filter)).await? {
                filters.push((purpose, filter));
            }
        }
        Ok(Self {
            filters,
            owner: None,
            built_for: Some((env.caller.user.clone(), env.now)),
        })
    }

    /// Builds the conditions for the rows of a DELETE.
    pub async fn of_delete(env: &StatementEnv<'_>, table: &TableDef) -> Result<Self, Error> {
        if !env.caller.deletes_only_own_rows(table) {
            return Self::of(env, table, &[PolicyPurpose::Read, PolicyPurpose::Delete]).await;
        }
        let Some(position) = table.owner_position() else {
            return Err(Error::PolicyViolation {
                reason: format!(
                    "users may delete only their own rows of `{}`, which has no owner column",
                    table.id
                ),
                hint: Some("give the table an OWNER_COLUMN, or policies"),
                failed_policy: None,
                row: None,
            });
        };
        let own = user_column::value_of(&env.caller.user, table.columns[position].data_type);
        Ok(Self {
            filters: Vec::new(),
            owner: Some((position, own)),
            built_for: None,
        })
    }

    pub fn allows(&self, row: &Row) -> Result<bool, Error> {
        let is_own =
            (self.owner.as_ref()).is_none_or(|(at, own)| own.as_ref() == Some(&row.0[*at]));
        Ok(is_own && self.first_rejecting(row)?.is_none())
    }

    /// Fails if the policies reject a row that the statement writes.
    pub fn check_new(&self, table: &Table, row: &Row, kind: NewRow) -> Result<(), Error> {
        let Some((purpose, filter)) = self.first_rejecting(row)? else {
            return Ok(());
        };
        let (row_name, hint) = match (purpose, kind) {
            (PolicyPurpose::Read, NewRow::Inserted) => {
                ("new row of this INSERT", Some(INSERTED_ROW_HINT))
            }
            (PolicyPurpose::Read, NewRow::Updated) => {
                ("new row of this UPDATE", Some(UPDATED_ROW_HINT))
            }
            _ => ("new row", None),
        };
        let failed_policy = self.failed_policy(&table.def, purpose, row);
        let (command, table) = (purpose.command(), &table.def.id);
        let policy = filter.rejecting_policy(&row.0);
        let reason = match policy.map_err(kalam_store::Error::from)? {
            Some(name) => format!(
                "the restrictive {command} policy '{name}' of `{table}` rejects the {row_name}"
            ),
            None if let Some(name) = filter.closed_policy() => format!(
                "no {command} policy of `{table}` allows the {row_name}, and policy '{name}' allows nothing until an administrator runs ALTER POLICY"
            ),
            None => format!("no {command} policy of `{table}` allows the {row_name}"),
        };
        Err(Error::PolicyViolation {
            reason,
            hint,
            failed_policy,
            row: None,
        })
    }

    /// Fails if the policies for `purpose` reject the existing row of ON CONFLICT DO UPDATE. The error names no policy,
    /// because that would reveal something about a hidden row.
    pub fn check_conflicting(
        &self,
        table: &Table,
        row: &Row,
        purpose: PolicyPurpose,
    ) -> Result<(), Error> {
        let Some((_, filter)) = self.filters.iter().find(|(known, _)| *known == purpose) else {
            return Ok(());
        };
        if filter.allows(&row.0).map_err(kalam_store::Error::from)? {
            return Ok(());
        }
        let (command, table) = (purpose.command(), &table.def.id);
        Err(Error::PolicyViolation {
            row: None,
            reason: format!("the {command} policies of `{table}` do not allow the conflicting row"),
            hint: None,
            failed_policy: None,
        })
    }

    pub fn reads_column(&self, column: usize) -> bool {
        self.owner.as_ref().is_some_and(|(at, _)| *at == column)
            || self
                .filters
                .iter()
                .any(|(_, filter)| filter.columns().contains(&column))
    }

    /// Describes a policy that raises an error for the row. A filter only rejects such a row, so the policies are evaluated again.
    #[cold]
    fn failed_policy(
        &self,
        table: &TableDef,
        purpose: PolicyPurpose,
        row: &Row,
    ) -> Option<Box<str>> {
        let (user, now) = self.built_for.as_ref()?;
        let evaluate = |filter: &RowFilter| -> Result<bool, kalam_sql::Error> {
            let expr = with_email(kalam_sql::parse_expr(&filter.sql)?, None);
            Predicate::bind_policy(&expr, table, None, user, Some(*now))?
                .matches(&row.0, SeqId::ZERO)
        };
        let (name, error) = table.each_policy().find_map(|policy| {
            let filters = row_filters(&policy.condition(purpose)?.root);
            Some((
                &policy.name,
                filters.into_iter().find_map(|one| evaluate(one).err())?,
            ))
        })?;
        // The error's message can quote a value.
        let mut fields = ErrorFields::default();
        error.fill(&mut fields);
        let cause = fields.kind.map_or_else(
            || error.code().to_string(),
            kalam_engine::statement_log::kind_name,
        );
        Some(
            format!(
                "policy '{name}' of `{}` raised an error for the new row: {cause}",
                table.id
            )
            .into(),
        )
    }

    fn first_rejecting(&self, row: &Row) -> Result<Option<(PolicyPurpose, &PolicyFilter)>, Error> {
        for (purpose, filter) in &self.filters {
            if !filter.allows(&row.0).map_err(kalam_store::Error::from)? {
                return Ok(Some((*purpose, &**filter)));
            }
        }
        Ok(None)
    }
}

fn row_filters(condition: &Conjunction) -> Vec<&RowFilter> {
    let nested = condition
        .alternatives
        .iter()
        .flatten()
        .flat_map(row_filters);
    condition.filter.iter().chain(nested).collect()
}

/// The policies for the old and the new row of UPDATE and ON CONFLICT DO UPDATE.
#[derive(Default)]
pub struct UpdatePolicies {
    pub before: RequiredPolicies,
    pub after: RequiredPolicies,
}

impl UpdatePolicies {
    pub async fn of(env: &StatementEnv<'_>, table: &TableDef) -> Result<Self, Error> {
        Ok(Self {
            before: RequiredPolicies::of(env, table, &[PolicyPurpose::Read, PolicyPurpose::Update])
                .await?,
            after: RequiredPolicies::of(env, table, &[PolicyPurpose::UpdateResult]).await?,
        })
    }

    /// Also requires that the caller may read the new row, as PostgreSQL does if a statement reads a column. A key
    /// cannot change, so a filter that reads only the key needs no second check.
    pub fn keep_rows_visible(&mut self, table: &TableDef, reads_columns: impl FnOnce() -> bool) {
        let mut filters = self.before.filters.iter();
        if let Some(read) = filters.find(|(purpose, _)| *purpose == PolicyPurpose::Read)
            && !table.has_key_only_policies()
            && reads_columns()
        {
            self.after.filters.push(read.clone());
        }
    }
}

/// Fails if SET names a column that the caller may not update, even if no row would change. `assignments` has the
/// position of each column.
pub fn check_updatable<T>(
    env: &StatementEnv<'_>,
    table: &TableDef,
    assignments: &[(usize, T)],
) -> Result<(), Error> {
    let mut columns = assignments
        .iter()
        .map(|(position, _)| &table.columns[*position]);
    match columns.find(|column| !env.caller.may_update(table, column.id)) {
        None => Ok(()),
        Some(column) => Err(Error::permission_denied(format!(
            "users may not update column '{}' of `{}`",
            column.name, table.id
        ))),
    }
}
