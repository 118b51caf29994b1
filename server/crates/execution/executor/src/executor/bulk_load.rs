//! The columns of a COPY, and the start and the end of one that exceeds one write. In between, the listener inserts into the staging table.

use kalam_engine::TableRewrite;
use kalam_link_core::http::SqlRequest;
use kalam_link_core::quote;
use kalam_model::Caller;
use kalam_query::request::request_settings::RequestSettings;
use kalam_query::request::statement_env::RequestMeta;
use kalam_query_runtime::Error;
use kalam_sql::statement::Statement;
use kalam_sql::statement::TableRef;

use super::Executor;
use crate::statements::ddl::{rewrite, tables};

impl Executor {
    /// Returns the query for the columns that COPY uses by default, unless those are all columns of the table that `select` reads.
    pub fn without_generated_columns(
        &self,
        caller: &Caller,
        select: &SqlRequest,
        table: &TableRef,
    ) -> Option<String> {
        let (request, _) = self.normalize(select).ok()?;
        let (_, env) = self.open(caller, &request, RequestMeta::default()).ok()?;
        let table = tables::target_table(&env, table)
            .ok()
            .filter(|table| table.def.has_generated_column())?;
        let columns = table
            .def
            .visible_columns()
            .iter()
            .filter(|column| column.generation().is_none());
        let names =
            Vec::from_iter(columns.map(|column| quote::identifier(&column.name))).join(", ");
        Some(select.sql.replacen('*', &names, 1))
    }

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
                settings: RequestSettings {
                    is_untimed: true,
                    ..RequestSettings::default()
                },
                ..RequestMeta::default()
            },
        )?;
        rewrite::finish(&env, load).await.map(drop)
    }
}
