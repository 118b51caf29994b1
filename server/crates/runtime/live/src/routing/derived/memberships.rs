//! The memberships on which the result of a derived feed depends. A client can take any time to request the batches of
//! its first result, so they are checked again before each further batch (I16).

use std::sync::Arc;

use kalam_model::{Caller, LookupKey, PolicyPurpose, SeqId, TableDef};
use kalam_state::{Error, Permissions};
use kalam_store::ReadLog;

use super::query::QuerySources;

/// The memberships that policies looked up during one execution.
pub(crate) struct MembershipReads {
    /// The tables whose policies have subqueries.
    tables: Vec<Arc<TableDef>>,
    /// The keys that nested subqueries looked up.
    lookups: Vec<LookupKey>,
    /// The seq of the execution's snapshot.
    seq: SeqId,
}

impl MembershipReads {
    /// Returns `None` if the caller's result depends on no membership.
    pub(super) fn of(
        sources: &QuerySources,
        caller: &Caller,
        log: &ReadLog,
        seq: SeqId,
    ) -> Option<Arc<Self>> {
        let mut tables = sources.tables.clone();
        tables.retain(|table| {
            caller.is_subject_to_policies(table)
                && table.member_queries(PolicyPurpose::Read).next().is_some()
        });
        if tables.is_empty() {
            return None;
        }
        Some(Arc::new(Self {
            tables,
            lookups: log.lookups(),
            seq,
        }))
    }

    /// Returns whether any of the memberships is different in the snapshot of `permissions`.
    pub(crate) fn have_changed(&self, permissions: Permissions<'_>) -> Result<bool, Error> {
        let mut queries = Vec::new();
        for table in &self.tables {
            queries.extend(table.member_queries(PolicyPurpose::Read));
        }
        permissions.has_changed(&queries, &self.lookups, self.seq)
    }
}
