//! Finds the parameter types and the result columns of a statement before it runs.

use std::sync::Arc;

use futures::TryFutureExt;
use kalam_executor::RequestMemory;
use kalam_sql::parse::session::SessionStatement;

use super::Connection;
use crate::listener::statement::{CacheKey, Statement};
use crate::listener::{catalog, query_error};
use crate::protocol::command::Action;
use crate::protocol::error::sqlstate;
use crate::protocol::parameters::{Parameter, accept_epoch_seconds, declared_types};
use crate::protocol::types::Column;
use crate::protocol::{Error, Oid, rewrite};

impl Connection {
    pub(super) fn cache_key(&self, text: String, declared: Vec<Oid>) -> CacheKey {
        CacheKey {
            text,
            declared,
            namespace: self.namespace(),
            role: self.caller.role,
        }
    }

    pub(super) async fn prepare(&mut self, key: CacheKey) -> Result<Arc<Statement>, Error> {
        let catalog = self.catalog();
        if let Some(statement) = self.context.statements.get(&key, &catalog) {
            return Ok(statement);
        }
        let text = rewrite::without_void_arguments(&key.text, &key.declared);
        let Ok([mut statement]) = <[Statement; 1]>::try_from(self.split(&text).await?) else {
            return Err(Error::new(
                sqlstate::SYNTAX_ERROR,
                "cannot insert multiple commands into a prepared statement",
            ));
        };
        self.transaction.check_usable(&statement.command)?;
        statement.parameters = self.parameters(&statement, &key.declared).await?;
        accept_epoch_seconds(&statement.sql, &mut statement.parameters);
        let statement = Arc::new(statement);
        self.context.statements.insert(key, &catalog, &statement);
        Ok(statement)
    }

    /// Splits and classifies the text of a message, once there is memory to parse it.
    pub(super) async fn split(&mut self, text: &str) -> Result<Vec<Statement>, Error> {
        let _memory = if text.len() > RequestMemory::UNCOUNTED_BYTES_MAX {
            self.restart_timeout();
            let budget = self.context.runner.executor.request_memory();
            let reserving = budget.reserve_syntax(&self.caller.user, text, &[]);
            self.client.run(reserving.map_err(query_error)).await?
        } else {
            None
        };
        let statements = Statement::split(text, self.context.limits.sql_bytes_max)?;
        for statement in &statements {
            // A syntax error must prevent the earlier statements too, because one of them can be COMMIT.
            if statements.len() > 1 && statement.is_for_executor() {
                kalam_sql::parse(&statement.sql)
                    .map_err(|error| statement.locate(error.into(), &statement.sql))?;
            }
        }
        Ok(statements)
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
            let executor = self.transaction.executor(&self.context);
            let inferring = executor.parameter_types(&self.caller, request, command.parameters);
            let locate = |error| statement.locate(query_error(error), &statement.sql);
            self.client.run(inferring.map_err(locate)).await?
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
                let executor = self.transaction.executor(&self.context);
                let describing =
                    executor.result_columns_in(&caller, &request, self.settings.time_zone());
                let locate = |error| statement.locate(query_error(error), &request.sql);
                let fields = self.client.run(describing.map_err(locate)).await?;
                Ok(statement.columns(&fields))
            }
            (None, _) => Ok(Arc::default()),
        }
    }
}
