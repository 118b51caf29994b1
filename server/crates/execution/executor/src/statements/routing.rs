//! Decides which node of a cluster runs a statement. `forwarding` sends the statement there.

use kalam_engine::Jobs;
use kalam_engine::cluster::Target;
use kalam_model::AllUsersJob;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::cluster::node_ids::node_of;
use kalam_sql::statement::{RequiredNode, Statement};
use kalam_store::cluster_records::MEMBERS;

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
#[deny(clippy::wildcard_enum_match_arm)]
fn required_node(statement: &Statement) -> Option<Target> {
    match statement.properties().node {
        RequiredNode::Any => None,
        RequiredNode::Leader => Some(Target::Leader),
        RequiredNode::OfJob(id) if id.starts_with(AllUsersJob::ID_PREFIX) => None,
        RequiredNode::OfJob(id) => Jobs::node_of(id).map(Target::Member),
        RequiredNode::OfActivity(id) => node_of(id).map(Target::Member),
    }
}
