//! KILL QUERY. Administrators can cancel any query, and other users only their own.

use crate::error::Error;
use crate::output::result::Answer;
use crate::request::statement_env::Call;

/// Cancels a query. A query that the caller cannot see is reported as not found.
pub(crate) async fn kill(call: &Call<'_>, id: &str) -> Result<Answer, Error> {
    let visible = call.inner.planner.queries().visible_to(call.caller);
    let query = visible
        .into_iter()
        .find(|query| query.id == id)
        .ok_or_else(|| kalam_engine::Error::NotFound {
            kind: "query",
            name: id.to_owned(),
        })?;
    query.token.cancel();
    if query.user != call.caller.user {
        call.audit("KILL_QUERY", query.user.as_str(), "success")
            .await?;
    }
    Ok(call.message(format!("Query killed: {id}")))
}
