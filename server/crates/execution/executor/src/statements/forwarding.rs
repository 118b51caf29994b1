//! Sends a statement or transaction to another node of the cluster, and returns that node's results or error.
//!
//! The receiver never forwards it again. If the leader changes, the sender repeats the call if that is safe.

use std::time::Duration;

use kalam_engine::Error::OutcomeUnknown;
use kalam_engine::cluster::{Cluster, Target, UserRows};
use kalam_model::{ErrorCode, IndexDef, RaftGroup, TableId};
use kalam_query::request::forwarded_call::{
    ForwardedAction, ForwardedCall, ForwardedStatement, remaining_ms,
};
use kalam_query::request::idempotency::RequestKey;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;

use super::cluster::group_actions::confirmed_leader;
use super::commit::CommitUnit;

/// How long a response may take after the statement's deadline. The receiver awaits an accepted write even then.
const RESPONSE_GRACE: Duration = Duration::from_secs(15);

/// The maximum number of times that an interrupted call is repeated.
const REPEATS_MAX: u32 = 20;

/// The pause before an interrupted call is repeated.
const REPEAT_PAUSE: Duration = Duration::from_millis(50);

/// Runs an administrative statement on `target`.
pub(crate) async fn utility(
    env: &StatementEnv<'_>,
    target: Target,
) -> Result<StatementResult, Error> {
    let statements = vec![ForwardedStatement::of(env)];
    let call = ForwardedCall::new(env, ForwardedAction::Utility, statements);
    let mut results = match env.state.engine.cluster() {
        Some(cluster) if target == Target::Leader => {
            run_across_elections(env, cluster, call).await?
        }
        _ => send(env, target, &call).await?,
    };
    results
        .pop()
        .ok_or_else(|| Error::internal("a forwarded statement returned no result"))
}

/// Runs a statement on the leader, and repeats it if an election has interrupted it. A former leader may finish its attempt, so the
/// call outlives the term.
async fn run_across_elections(
    env: &StatementEnv<'_>,
    cluster: &dyn Cluster,
    mut call: ForwardedCall,
) -> Result<Vec<StatementResult>, Error> {
    let leaders = || {
        (
            cluster.leader(),
            Vec::from_iter(
                cluster
                    .layout()
                    .user_groups()
                    .map(|group| cluster.leader_of(group)),
            ),
        )
    };
    let mut leader = confirmed_leader(cluster).await?;
    for attempt in 0..REPEATS_MAX {
        let known = leaders();
        call.timeout_ms = remaining_ms(env);
        let error = match send(env, Target::Member(leader), &call).await {
            Err(error) if is_interruption(&error) && remaining_ms(env) > 0 => error,
            // The interrupted attempt may have dropped the object.
            Err(error) if attempt > 0 && error.code() == ErrorCode::NotFound => break,
            outcome => return outcome,
        };
        leader = confirmed_leader(cluster)
            .await
            .map_err(|_| OutcomeUnknown)?;
        if leaders() == known {
            return Err(error);
        }
    }
    Err(OutcomeUnknown.into())
}

/// Runs a write on the leader of its group. A write without an idempotency key gets one, so that the call can be repeated.
pub(crate) async fn write(
    env: &StatementEnv<'_>,
    group: RaftGroup,
    unit: CommitUnit<'_>,
    key: Option<&RequestKey>,
) -> Result<Vec<StatementResult>, Error> {
    tracing::debug!("a contended write is forwarded to the leader");
    let key = match key {
        Some(key) => key.clone(),
        None => RequestKey::random(env.caller)?,
    };
    let own = || vec![ForwardedStatement::of(env)];
    let call = match unit {
        CommitUnit::Statement(_) => ForwardedCall::new(env, ForwardedAction::Write(key), own()),
        CommitUnit::ForAllUsers { .. }
        | CommitUnit::Source { .. }
        | CommitUnit::Schedule { .. }
        | CommitUnit::Run(_) => {
            return Err(Error::internal("the write of a job or a run was forwarded"));
        }
        // The caller then runs the statements singly, which forwards them.
        CommitUnit::Merged(_) => return Err(Error::Conflict),
        CommitUnit::Request { steps, modes } => {
            let statements = steps.iter().map(|step| ForwardedStatement::of(&step.env));
            let action = ForwardedAction::Transaction(key);
            ForwardedCall {
                modes,
                ..ForwardedCall::new(env, action, statements.collect())
            }
        }
        CommitUnit::Session { replay_list, .. } => {
            let replay_list = replay_list.clone();
            ForwardedCall::new(env, ForwardedAction::Replay { key, replay_list }, own())
        }
    };
    match send(env, Target::LeaderOf(group), &call).await {
        Err(error) if is_interruption(&error) => {}
        outcome => return outcome,
    }
    // The interrupted call can still commit, so a later error does not prove that nothing was written.
    let repeated = send_until_complete(env, group, call).await;
    repeated.map_err(|_| OutcomeUnknown.into())
}

/// Waits until the leader has built an index. A new leader builds the index again, so the wait continues there.
pub(crate) async fn wait_for_index(
    env: &StatementEnv<'_>,
    table: &TableId,
    index: &IndexDef,
) -> Result<(), Error> {
    let action = ForwardedAction::WaitForIndex {
        table: table.clone(),
        index: index.clone(),
    };
    let call = ForwardedCall::new(env, action, vec![ForwardedStatement::of(env)]);
    match send_until_complete(env, RaftGroup::MAIN, call).await {
        // That code would tell the client that nothing has happened, but the index exists.
        Err(error) if error.code() == ErrorCode::LeaderNotAvailable => Err(OutcomeUnknown.into()),
        outcome => outcome.map(drop),
    }
}

/// Sends an idempotent call to a group's leader, and repeats it after each interruption.
async fn send_until_complete(
    env: &StatementEnv<'_>,
    group: RaftGroup,
    mut call: ForwardedCall,
) -> Result<Vec<StatementResult>, Error> {
    for _ in 0..REPEATS_MAX {
        call.timeout_ms = remaining_ms(env);
        match send(env, Target::LeaderOf(group), &call).await {
            Err(error) if is_interruption(&error) && remaining_ms(env) > 0 => {}
            outcome => return outcome,
        }
        tokio::time::sleep(REPEAT_PAUSE).await;
    }
    Err(OutcomeUnknown.into())
}

fn is_interruption(error: &Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::ClusterUnavailable | ErrorCode::ShuttingDown
    )
}

/// Sends a call once. Like a local write, a successful call returns only when this node has applied its effects.
async fn send(
    env: &StatementEnv<'_>,
    target: Target,
    call: &ForwardedCall,
) -> Result<Vec<StatementResult>, Error> {
    let Some(cluster) = env.state.engine.cluster() else {
        return Err(Error::internal("a single node forwarded a statement"));
    };
    env.meta.mark_committing();
    let deadline = env.deadline + RESPONSE_GRACE;
    let response = tokio::time::timeout_at(deadline.into(), cluster.call(target, call)).await;
    let results = response.map_err(|_| OutcomeUnknown)??.decode()?;
    // The statement has succeeded, so an error here must not fail it.
    let _ = cluster
        .catch_up_with(UserRows::reachable_by(env.caller), Duration::ZERO)
        .await;
    Ok(results)
}
