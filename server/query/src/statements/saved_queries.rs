//! SAVE QUERY, DROP SAVED QUERY and CLEAR QUERY HISTORY. Each account has its own saved queries and history.

use kalam_model::{QueryList, SavedQuery};
use kalam_sql::saved_query::SavedQueryStatement;

use crate::error::Error;
use crate::output::result::Answer;
use crate::request::statement_env::Call;

pub(crate) async fn run(call: &Call<'_>, statement: &SavedQueryStatement) -> Result<Answer, Error> {
    let (engine, user) = (&call.inner.engine, call.caller.user.clone());
    match statement.clone() {
        SavedQueryStatement::Save {
            name,
            text,
            parameters,
        } => {
            let (list, name) = match name {
                Some(name) => (QueryList::Saved, name),
                None => (QueryList::History, format!("{:020}", call.now.0)),
            };
            engine
                .save_query(
                    user,
                    list,
                    SavedQuery {
                        name,
                        text,
                        parameters,
                        saved_at: call.now,
                    },
                )
                .await?;
            Ok(call.message("Query saved"))
        }
        SavedQueryStatement::Drop { name, if_exists } => {
            let dropped = engine
                .forget_queries(user, QueryList::Saved, Some(name.clone()))
                .await;
            call.dropped(&format!("Saved query '{name}'"), if_exists, dropped)
        }
        SavedQueryStatement::ClearHistory => {
            engine
                .forget_queries(user, QueryList::History, None)
                .await?;
            Ok(call.message("Query history cleared"))
        }
    }
}
