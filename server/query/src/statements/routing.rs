//! Decides which node of a cluster runs a statement. `forwarding` sends the statement there.

use kalam_engine::cluster::Target;
use kalam_sql::parse::cold_tier::StorageStatement;
use kalam_sql::statement::Statement;
use kalam_store::cluster_records::MEMBERS;

use crate::error::Error;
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
        // Jobs run only on the leader.
        Statement::Storage(
            S::Flush(_)
            | S::Compact(_)
            | S::Check { .. }
            | S::CheckExtended { .. }
            | S::Discard { .. }
            | S::TakeLease { .. }
            | S::KillJob { .. },
        ) => Some(Target::Leader),
        _ => None,
    }
}
