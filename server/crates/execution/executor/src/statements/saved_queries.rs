//! SAVE QUERY, DROP SAVED QUERY and CLEAR QUERY HISTORY. Each account has its own saved queries and history.

use kalam_model::{QueryList, SavedQuery};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::saved_query::SavedQueryStatement;

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &SavedQueryStatement,
) -> Result<StatementResult, Error> {
    let (engine, user) = (&env.state.engine, env.caller.user.clone());
    match statement.clone() {
        SavedQueryStatement::Save {
            name,
            text,
            parameters,
        } => {
            let (list, name) = match name {
                Some(name) => (QueryList::Saved, name),
                None => (QueryList::History, format!("{:020}", env.now.0)),
            };
            engine
                .save_query(
                    user,
                    list,
                    SavedQuery {
                        name,
                        text,
                        parameters,
                        saved_at: env.now,
                    },
                )
                .await?;
            Ok(env.message("Query saved"))
        }
        SavedQueryStatement::Drop { name, if_exists } => {
            let dropped = engine
                .delete_queries(user, QueryList::Saved, Some(name.clone()))
                .await;
            env.dropped(&format!("Saved query '{name}'"), if_exists, dropped)
        }
        SavedQueryStatement::ClearHistory => {
            engine
                .delete_queries(user, QueryList::History, None)
                .await?;
            Ok(env.message("Query history cleared"))
        }
    }
}
