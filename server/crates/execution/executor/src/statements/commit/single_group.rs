//! Keeps a commit within one Raft group, because a split cluster has no atomic commit across groups.
//!
//! The rule is about scopes, not groups, so that a transaction does not work for only those users whose names happen to
//! hash to the same group.

use kalam_model::{GroupLayout, RaftGroup, Read, Scope, Slot, TableWrite, WriteCommand};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_store::LastSeqs;

use super::CommitUnit;
use crate::statements::dml::target;
use crate::statements::routines::Reach;

/// Counts a unit that writes to several scopes, and rejects it if the cluster is split. A statement counts even if it
/// changes no row, because its table can determine the slot of the request's record.
///
/// A validated read of a user's rows counts too. Only shared rows may be read from another group, so no two transactions can each
/// miss the other's write.
pub(super) fn check(
    env: &StatementEnv<'_>,
    unit: CommitUnit<'_>,
    writes: &[TableWrite],
    reads: &[Read],
    earlier_rejections: u32,
) -> Result<(), Error> {
    let named = unit
        .steps()
        .iter()
        .filter_map(|step| Some(target(step, step.statement.written_table()?).ok()?.1));
    let reached = unit
        .steps()
        .iter()
        .flat_map(|step| Reach::of(&step.env, step.prepared).written_slices(&step.env));
    let read = reads
        .iter()
        .map(Read::scope)
        .filter(|scope| **scope != Scope::Shared && !writes.is_empty());
    let mut scopes = named
        .chain(reached.map(|(_, scope)| scope))
        .chain(writes.iter().map(|write| write.scope.clone()))
        .chain(read.cloned());
    let first = scopes.next();
    if scopes.all(|scope| Some(scope) == first) {
        return Ok(());
    }
    if earlier_rejections == 0 {
        env.state.engine.count_cross_group_write();
    }
    if !env.state.engine.layout().is_split() {
        return Ok(());
    }
    Err(Error::Unsupported {
        what: "in a split cluster, a write transaction that spans several users, or a user and shared tables,".to_owned(),
        hint: Some("write shared tables and each user's tables in separate transactions; to copy a user's rows elsewhere, read them first and pass the values as parameters, or use REPEATABLE READ outside routines and triggers".to_owned()),
    })
}

/// Limits a command to the group of its rows. That group cannot validate the reads of shared rows, so the caller's check
/// just before is their last. Returns the group.
pub(super) fn restrict(
    command: &mut WriteCommand,
    layout: GroupLayout,
    as_of: &LastSeqs,
) -> RaftGroup {
    let scope = command.writes.first().map(|write| &write.scope);
    if layout.is_split() {
        command.reads.retain(|read| Some(read.scope()) == scope);
        // The record of a forwarded interactive transaction has no statement to take its slot from.
        if let (Some(request), Some(Scope::User(user))) = (&mut command.request, scope) {
            request.slot = Slot::of_user(user);
            if let Some(step) = &mut command.writer_step {
                step.slot = request.slot;
            }
        }
    }
    if let Some(read) = command.reads.first() {
        command.as_of = as_of.of(read.scope());
    }
    layout.group_of(scope.unwrap_or(&Scope::Shared))
}
