//! KILL QUERY. Administrators can cancel any query, and other users only their own.

use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;

/// Cancels a query. A query that the caller cannot see is reported as not found.
pub(crate) async fn kill(env: &StatementEnv<'_>, id: &str) -> Result<StatementResult, Error> {
    let visible = env.state.runner.queries.visible_to(env.caller);
    let query = visible
        .into_iter()
        .find(|query| query.id == id)
        .ok_or_else(|| kalam_engine::Error::NotFound {
            kind: "query",
            name: id.to_owned(),
        })?;
    if query.user != env.caller.user {
        env.audit("KILL_QUERY", query.user.as_str(), "success")
            .await?;
    }
    query.token.cancel();
    Ok(env.message(format!("Query killed: {id}")))
}
