//! Checks the rows that a write statement reads and writes against the table's policies (I16).

use std::sync::Arc;

use kalam_engine::Table;
use kalam_model::{PolicyFilter, PolicyPurpose, Row, TableDef};

use crate::error::Error;
use crate::request::statement_env::StatementEnv;

/// The policy filters that a row must satisfy. The list is empty if no policies apply to the caller.
#[derive(Default)]
pub(crate) struct RequiredPolicies(Vec<Arc<PolicyFilter>>);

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
            let filter = permissions.policy_filter(table, purpose);
            filters.extend(env.read_with_deadline(Box::pin(filter)).await?);
        }
        Ok(Self(filters))
    }

    pub fn allows(&self, row: &Row) -> Result<bool, Error> {
        for filter in &self.0 {
            if !filter.allows(&row.0).map_err(kalam_store::Error::from)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fails if the policies reject a row that the statement creates or names explicitly.
    pub fn check(&self, table: &Table, row: &Row) -> Result<(), Error> {
        if self.allows(row)? {
            return Ok(());
        }
        Err(Error::PermissionDenied {
            action: format!("no policy of `{}` allows this row", table.def.id),
        })
    }

    pub fn reads_column(&self, column: usize) -> bool {
        self.0
            .iter()
            .any(|filter| filter.columns().contains(&column))
    }
}

/// The policies for the old and the new row of UPDATE and ON CONFLICT DO UPDATE. The new row needs no read check,
/// because read policies only use the primary key, which cannot change.
#[derive(Default)]
pub(crate) struct UpdatePolicies {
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
}
