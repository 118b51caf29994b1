//! The start and the end of a COPY that exceeds one write. In between, the listener inserts into the staging table.

use kalam_engine::TableRewrite;
use kalam_link_core::http::SqlRequest;
use kalam_model::Caller;
use kalam_planner::Error;
use kalam_query::request::statement_env::RequestMeta;
use kalam_sql::statement::Statement;

use super::Executor;
use crate::statements::ddl::{rewrite, tables};

impl Executor {
    /// Creates a staging table for the target of `insert`. Returns `None` if the caller or the table cannot use one.
    pub async fn begin_load(
        &self,
        caller: &Caller,
        insert: &SqlRequest,
    ) -> Result<Option<TableRewrite>, Error> {
        let (request, _) = self.normalize(insert)?;
        let (script, env) = self.open(caller, &request, RequestMeta::default())?;
        match script
            .statements
            .first()
            .map(|first| &first.parsed.statement)
        {
            Some(Statement::Insert(insert)) if caller.role.is_admin() => {
                rewrite::begin_load(&env, &tables::target_table(&env, &insert.table)?).await
            }
            _ => Ok(None),
        }
    }

    /// Replaces the target of `insert` with the staging table.
    pub async fn finish_load(
        &self,
        caller: &Caller,
        insert: &SqlRequest,
        load: &TableRewrite,
    ) -> Result<(), Error> {
        let (_, env) = self.open(
            caller,
            insert,
            RequestMeta {
                is_untimed: true,
                ..RequestMeta::default()
            },
        )?;
        rewrite::finish(&env, load).await.map(drop)
    }
}
