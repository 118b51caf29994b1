//! Finds the parameter types and the result columns of a statement before it runs.

use std::sync::Arc;

use futures::TryFutureExt;
use kalam_pg::command::Action;
use kalam_pg::error::sqlstate;
use kalam_pg::parameters::{Parameter, declared_types};
use kalam_pg::types::Column;
use kalam_pg::{Error, Oid};
use kalam_sql::parse::session::SessionStatement;

use super::Connection;
use crate::postgres::statement::{CacheKey, Statement};
use crate::postgres::{catalog, query_error};

impl Connection {
    pub(super) async fn prepare(
        &mut self,
        text: String,
        declared: Vec<Oid>,
    ) -> Result<Arc<Statement>, Error> {
        let key = CacheKey {
            text,
            declared,
            namespace: self.namespace(),
            role: self.caller.role,
        };
        let catalog = self.context.engine.catalog();
        if let Some(statement) = self.context.statements.get(&key, &catalog) {
            return Ok(statement);
        }
        let Ok([mut statement]) = <[Statement; 1]>::try_from(Statement::split(
            &key.text,
            self.context.limits.sql_bytes_max,
        )?) else {
            return Err(Error::new(
                sqlstate::SYNTAX_ERROR,
                "cannot insert multiple commands into a prepared statement",
            ));
        };
        self.transaction.check_usable(&statement.command)?;
        statement.parameters = self.parameters(&statement, &key.declared).await?;
        let statement = Arc::new(statement);
        self.context.statements.insert(key, &catalog, &statement);
        Ok(statement)
    }

    async fn parameters(
        &mut self,
        statement: &Statement,
        declared: &[Oid],
    ) -> Result<Vec<Parameter>, Error> {
        let (command, mut declared) = (&statement.command, declared_types(declared)?);
        declared.resize(declared.len().max(command.parameters), None);
        if let Some(query) = &statement.catalog_query {
            let (types, _) = query.describe(&declared)?;
            return Ok(types
                .into_iter()
                .map(|pg_type| Parameter::new(Some(pg_type), None))
                .collect());
        }
        let mut expected = if command.is_dml() || command.is_write() {
            self.admit(statement).await?;
            let request = self.request(statement.sql.clone(), Vec::new());
            let inferring = self.context.runner.executor.parameter_types(
                &self.caller,
                request,
                command.parameters,
            );
            self.client.run(inferring.map_err(query_error)).await?
        } else {
            command.literal_types(&statement.sql)
        };
        expected.resize(declared.len(), None);
        Ok(declared
            .into_iter()
            .zip(expected)
            .map(|(declared, expected)| Parameter::new(declared, expected))
            .collect())
    }

    pub(super) async fn result_columns(
        &mut self,
        statement: &Statement,
    ) -> Result<Arc<[Column]>, Error> {
        self.transaction.check_usable(&statement.command)?;
        match (&statement.catalog_query, &statement.command.action) {
            (Some(query), _) => Ok(catalog::describe(query, &statement.parameters)?.1.into()),
            (None, Action::Session(SessionStatement::Show(name))) => Ok(self.show(name)?.columns),
            (None, Action::Execute(_)) => {
                self.admit(statement).await?;
                let request = self.bound_request(
                    statement,
                    statement.parameters.iter().map(Parameter::sample).collect(),
                );
                let caller = self.effective_caller(&[]).await?;
                let describing = self
                    .context
                    .runner
                    .executor
                    .result_columns(&caller, &request);
                Ok(statement.columns(&self.client.run(describing.map_err(query_error)).await?))
            }
            (None, _) => Ok(Arc::default()),
        }
    }
}
