//! Attaches an audit record to the command that makes the audited change, so that the two commit atomically.
//!
//! The record is task-local, because the command is built several calls below the statement, often in a retry loop.

use std::cell::RefCell;

use kalam_model::{ApplyResult, AuditRecord, Command, GroupId};
use kalam_state::{Error, Proposer};

tokio::task_local! {
    /// The record of the innermost [`audited`] call, until it is committed.
    static PENDING: RefCell<Option<AuditRecord>>;
}

/// Runs `change`, and commits `record` with its first [auditable](Command::is_auditable) command that is not rejected.
/// Without such a command, nothing is recorded. Commands of other tasks, threads and nodes do not count.
pub fn audited<F: Future>(record: AuditRecord, change: F) -> impl Future<Output = F::Output> {
    PENDING.scope(RefCell::new(Some(record)), Box::pin(change))
}

/// Proposes a command together with the pending record, if there is one.
pub(crate) async fn propose(
    proposer: &dyn Proposer,
    group: GroupId,
    command: Command,
) -> Result<ApplyResult, Error> {
    let record = match PENDING.try_with(|pending| pending.borrow().clone()) {
        Ok(Some(record)) if command.is_auditable() => Box::new(record),
        _ => return proposer.propose(group, command).await,
    };
    let command = Box::new(command);
    let result = proposer
        .propose(group, Command::Audited { record, command })
        .await?;
    if !matches!(result, ApplyResult::Rejected(_)) {
        PENDING.with(RefCell::take);
    }
    Ok(result)
}
