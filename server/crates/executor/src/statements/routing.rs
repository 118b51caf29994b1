//! Decides which node of a cluster runs a statement. `forwarding` sends the statement there.

use kalam_engine::Jobs;
use kalam_engine::cluster::Target;
use kalam_model::AllUsersJob;
use kalam_planner::Error;
use kalam_planner::cluster::node_ids::node_of;
use kalam_sql::parse::backup::BackupStatement;
use kalam_sql::parse::cold_tier::StorageStatement;
use kalam_sql::parse::user_data::UserDataStatement;
use kalam_sql::statement::Statement;
use kalam_store::cluster_records::MEMBERS;

use crate::request::statement_env::StatementEnv;

/// Returns the node to which a statement must be forwarded, or `None` if it runs here. A statement for a node that is
/// not a member runs here too, and so reports that its object does not exist.
pub(crate) fn target(
    env: &StatementEnv<'_>,
    statement: &Statement,
) -> Result<Option<Target>, Error> {
    let engine = &env.state.engine;
    let target = engine.cluster().and_then(|_| required_node(statement));
    if let Some(Target::Member(id)) = target {
        let member = MEMBERS.get(&engine.snapshot(), &id)?;
        return Ok(target.filter(|_| member.is_some_and(|member| member.is_joined())));
    }
    Ok(target)
}

/// Returns the node that must run the statement, or `None` if any node can.
fn required_node(statement: &Statement) -> Option<Target> {
    use StorageStatement as S;
    match statement {
        Statement::Storage(statement) => match &**statement {
            // Jobs run only on the leader, which also coordinates the other nodes' work on a storage.
            S::Flush(_)
            | S::Compact(_)
            | S::Check { .. }
            | S::CheckExtended { .. }
            | S::Discard { .. }
            | S::Drop { .. } => Some(Target::Leader),
            S::KillJob { id } if id.starts_with(AllUsersJob::ID_PREFIX) => None,
            S::KillJob { id } => Jobs::node_of(id).map(Target::Member),
            _ => None,
        },
        // A directory is then always the leader's, whichever node receives the statement.
        Statement::Backup(BackupStatement::Backup(_) | BackupStatement::Show(_)) => {
            Some(Target::Leader)
        }
        Statement::UserData(UserDataStatement::Restore { .. }) => Some(Target::Leader),
        Statement::KillSession { id }
        | Statement::KillLiveQuery { id }
        | Statement::KillQuery { id } => node_of(id).map(Target::Member),
        _ => None,
    }
}
