//! Finds the types of a query's parameters and columns from its logical plan. Nothing is optimized, so no expression is
//! evaluated, and the parameters can be arbitrary values of the right types.

use std::sync::Arc;

use kalam_model::{Caller, Field, ViewDef};
use kalam_sql::{ParameterType, ast};

use super::name_scope::NameScope;
use super::parameters::expected_types;
use super::{
    PlanTarget, Planner, PlanningTask, QueryResources, ResultConsumer, RunMode, StatementContext,
};
use crate::error::Error;
use crate::output::json_encoding::fields_of;

impl Planner {
    /// Returns the placeholders whose type the query determines, each with that type.
    pub async fn parameter_types(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Vec<(String, ParameterType)>, Error> {
        self.inspect(caller, query, context, |task, names| {
            expected_types::find(names, &task.query, &task.context)
        })
        .await
    }

    pub async fn logical_fields(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Vec<Field>, Error> {
        self.inspect(caller, query, context, |task, names| {
            Ok(fields_of(task.logical(names)?.schema().inner()))
        })
        .await
    }

    /// Returns the columns of a view, or none if a schema change has broken it.
    pub async fn view_fields(
        &self,
        caller: &Caller,
        view: Arc<ViewDef>,
        context: &StatementContext,
    ) -> Result<Vec<Field>, Error> {
        let query = kalam_sql::parse_query(&view.query)?;
        self.inspect(caller, &query, context, move |_, names| {
            Ok(names
                .view_schema(&view)
                .map(|schema| fields_of(&schema))
                .unwrap_or_default())
        })
        .await
    }

    async fn inspect<T: Send + 'static>(
        &self,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
        read: impl FnOnce(&PlanningTask, &NameScope<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let work = |task: &PlanningTask, _: &QueryResources| {
            let state = task.session();
            let names = task.names(&state);
            names.describe(|| read(task, &names))
        };
        let task = self.task(
            caller,
            query,
            context,
            PlanTarget::Rows(ResultConsumer::Client),
        )?;
        Ok(task.on_planning_thread(RunMode::Parallel, work).await?.0)
    }
}
