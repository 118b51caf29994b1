//! The columns of a COPY, and the batches of one that exceeds one write.

use kalam_link_core::http::SqlRequest;
use kalam_link_core::quote;
use kalam_model::Caller;
use kalam_query::request::statement_env::RequestMeta;
use kalam_query_runtime::Error;
use kalam_sql::statement::TableRef;

use super::Executor;
use crate::session::Session;
use crate::statements::ddl::tables;
use crate::statements::dml::{self, LargeWrite, Step};
use crate::statements::{schema_transaction, users};

/// The rewrite that holds the earlier batches of a large COPY.
pub struct Load(Box<LargeWrite>);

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

    /// Stages the input rows of `meta` for the table of `insert`, and returns their number. The first batch starts `load`, and
    /// makes the session's transaction a schema transaction. A call without input rows replaces the table.
    ///
    /// After an error, the caller must roll back.
    pub async fn load(
        &self,
        (session, load): (&mut Session, &mut Option<Load>),
        caller: &Caller,
        insert: &SqlRequest,
        meta: RequestMeta<'_>,
    ) -> Result<u64, Error> {
        let (script, env) = self.open(caller, insert, meta)?;
        users::require_admin(&env, "copy more rows than one write holds")?;
        let prepared = (script.statements.first()).ok_or(Error::internal("expected an INSERT"))?;
        let preparing =
            session.prepare_staged_write(&env, prepared, &self.cache, &self.open_transactions);
        let state = Box::pin(preparing).await?;
        let step = Step::new(schema_transaction::enter(&env, &state), prepared);
        let Load(mut write) = match load.take() {
            Some(started) => started,
            None => {
                let name = step.statement.written_table();
                let (table, _) =
                    dml::target(&step, name.ok_or(Error::internal("expected an INSERT"))?)?;
                Load(Box::new(
                    LargeWrite::begin(&step.env, step.statement, &table).await?,
                ))
            }
        };
        if meta.input_rows.is_none() {
            return Box::pin(LargeWrite::finish(*write, &step))
                .await
                .map(|()| 0);
        }
        let rows = Box::pin(write.insert(&step, caller)).await?;
        *load = Some(Load(write));
        Ok(rows)
    }
}
