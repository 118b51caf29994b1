//! What the policies of a table ask of the rows that a statement reads and writes (I16).

use std::sync::Arc;

use kalam_engine::Table;
use kalam_model::{Permit, Purpose, Row, TableDef};

use super::Work;
use crate::error::Error;
use crate::request::statement_env::Call;

/// The permits that a row must have, all of them. Without policies there are none.
#[derive(Default)]
pub(crate) struct Required(Vec<Arc<Permit>>);

impl Required {
    /// Memberships that the work has written count.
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

    /// For a row that the statement makes or names itself.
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

/// What UPDATE and ON CONFLICT DO UPDATE need. They cannot change a key, so a row that may be read stays so.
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
