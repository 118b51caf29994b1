//! Checks the rows that a write statement reads and writes against the table's policies (I16).

use std::sync::Arc;

use kalam_engine::Table;
use kalam_model::{Permit, Purpose, Row, TableDef};

use super::Work;
use crate::error::Error;
use crate::request::statement_env::Call;

/// The policy filters that a row must satisfy. The list is empty if no policies apply to the caller.
#[derive(Default)]
pub(crate) struct Required(Vec<Arc<Permit>>);

impl Required {
    /// Builds the filters for `purposes`, taking the write set's pending membership changes into account.
    pub async fn of(
        call: &Call<'_>,
        work: &Work,
        table: &TableDef,
        purposes: &[Purpose],
    ) -> Result<Self, Error> {
        if !call.caller.needs_permit(table) {
            return Ok(Self::default());
        }
        let moment = call.moment();
        let (rights, mut permits) = (call.rights(&moment), Vec::new());
        for &purpose in purposes {
            let pending = work.pending_members(table, purpose);
            let permit = async {
                if pending.is_empty() {
                    rights.permit(table, purpose).await
                } else {
                    rights.permit_with(table, purpose, &pending).await
                }
            };
            permits.extend(call.reading(Box::pin(permit)).await?);
        }
        Ok(Self(permits))
    }

    pub fn admit(&self, row: &Row) -> bool {
        self.0.iter().all(|permit| permit.admits(&row.0))
    }

    /// Fails if the policies reject a row that the statement creates or names explicitly.
    pub fn check(&self, table: &Table, row: &Row) -> Result<(), Error> {
        if self.admit(row) {
            return Ok(());
        }
        Err(Error::PermissionDenied {
            action: format!("no policy of `{}` allows this row", table.def.id),
        })
    }

    pub fn looks_at(&self, column: usize) -> bool {
        self.0
            .iter()
            .any(|permit| permit.columns().contains(&column))
    }
}

/// The policies for the old and the new row of UPDATE and ON CONFLICT DO UPDATE. The new row needs no read check,
/// because read policies only use the primary key, which cannot change.
#[derive(Default)]
pub(crate) struct UpdateRights {
    pub before: Required,
    pub after: Required,
}

impl UpdateRights {
    pub async fn of(call: &Call<'_>, work: &Work, table: &TableDef) -> Result<Self, Error> {
        Ok(Self {
            before: Required::of(call, work, table, &[Purpose::Read, Purpose::Update]).await?,
            after: Required::of(call, work, table, &[Purpose::UpdateResult]).await?,
        })
    }
}
