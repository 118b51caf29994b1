//! Chooses the idempotency key of a write, and the slots in which its response is stored.

use kalam_link_core::SeqId;
use kalam_model::Scope;
use kalam_query::request::idempotency::{RequestKey, RequestSlots, WriteResult};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::statement::Statement;

use super::CommitUnit;
use crate::statements::dml::{Step, may_need_schema_transaction, target};
use crate::statements::routines::Reach;

/// Returns the slots for the response to an idempotent request, which depend on the first write.
pub(crate) fn request_slots(unit: CommitUnit<'_>) -> Result<RequestSlots, Error> {
    for (index, step) in unit.steps().iter().enumerate() {
        if let Some(reference) = step.statement.written_table() {
            let (table, scope) =
                target(step, reference).map_err(|error| unit.with_step_number(error, index))?;
            return Ok(RequestSlots::new(Some((table.def.number, &scope))));
        }
        // The slot of a call depends only on the scope, so that it outlasts most changes of the routine.
        let slices = Reach::of(&step.env, step.prepared).written_slices(&step.env);
        if let Some((table, scope)) = slices.iter().find(|(_, scope)| *scope != Scope::Shared) {
            return Ok(RequestSlots::new(Some((*table, scope))));
        }
    }
    Ok(RequestSlots::new(None))
}

/// Returns the response of an earlier attempt that has become a schema transaction, which a cluster stores outside the user's slot.
///
/// Call it after each evaluation, because that transaction can commit while this attempt runs or waits for its locks.
#[inline]
pub(super) fn stored_by_schema_transaction(
    env: &StatementEnv<'_>,
    unit: CommitUnit<'_>,
    key: Option<&RequestKey>,
) -> Result<Option<(SeqId, Vec<WriteResult>)>, Error> {
    let engine = &env.state.engine;
    if let Some(key) = key
        && matches!(unit, CommitUnit::Statement(_) | CommitUnit::Request { .. })
        && unit.steps().iter().any(may_need_schema_transaction)
        && engine.cluster().is_some()
    {
        return key.stored(engine, RequestSlots::new(None));
    }
    Ok(None)
}

/// Returns an idempotency key that is valid only on the request's socket, if the steps insert presence rows and write
/// nothing else.
///
/// Presence rows are deleted when their socket closes, so a retry on another socket has to insert them again. Writes to
/// other tables must not be repeated, so they keep the ordinary key.
pub(super) fn key_for_socket(steps: &[Step<'_>], key: Option<&RequestKey>) -> Option<RequestKey> {
    let (key, presence) = (key?, steps.first()?.env.meta.presence?);
    let is_insert = |part: &Step<'_>| matches!(part.statement, Statement::Insert(_));
    let writes_other_table = |part: &Step<'_>| {
        Reach::of(&part.env, part.prepared).uses_tables()
            || part.statement.written_table().is_some_and(|reference| {
                !target(part, reference)
                    .is_ok_and(|(table, _)| table.def.options.deletes_on_disconnect)
            })
    };
    (any_part(steps, is_insert) && !any_part(steps, writes_other_table))
        .then(|| key.for_socket(presence.id()))
}

/// Returns whether a step, or a statement in or after its WITH clause, satisfies `test`.
fn any_part(steps: &[Step<'_>], test: impl Fn(&Step<'_>) -> bool) -> bool {
    steps.iter().any(|step| {
        let mut parts = step.prepared.cte_parts(step.statement).iter();
        test(step) || parts.any(|part| test(&Step::new(step.env.clone(), part)))
    })
}
