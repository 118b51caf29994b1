//! Describes an INSERT, UPDATE or DELETE through a SELECT that has the same tables and expressions.

use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::quote;
use kalam_model::{DataType, Field, TriggerDef, TriggerEvent, TriggerTiming};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_sql::ast::{self, Expr, SelectItem};
use kalam_sql::functions::enums::find_label;
use kalam_sql::statement::{
    Assignment, Cell, ConflictAction, Insert, InsertSource, Statement, Write,
};
use kalam_sql::{Limit, ParameterType, fold, highest_parameter, walk};

use super::ParameterTypes;
use kalam_sql::generated_query::{numbered, quoted, select_of};

/// A write with its table, and the clauses that all writes have.
pub(crate) struct WriteProbe<'a> {
    statement: &'a Statement,
    table: Arc<Table>,
    alias: Option<&'a str>,
    with: Option<&'a ast::With>,
    joined: &'a [ast::TableWithJoins],
    returning: &'a [SelectItem],
}

impl<'a> WriteProbe<'a> {
    /// Returns `None` for any other statement.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn of(env: &StatementEnv<'_>, statement: &'a Statement) -> Result<Option<Self>, Error> {
        let (name, alias, with, joined): (_, _, _, &[_]) = match statement.as_write() {
            Some(Write::Insert(write)) => (&write.table, &write.alias, &write.with, &[]),
            Some(Write::Update(write)) => (
                &write.table,
                &write.alias,
                &write.sources.with,
                &write.sources.from,
            ),
            Some(Write::Delete(write)) => (
                &write.table,
                &write.alias,
                &write.sources.with,
                &write.sources.from,
            ),
            Some(Write::Truncate(_) | Write::Ctes(_) | Write::Call(_)) | None => return Ok(None),
        };
        let catalog = env.catalog();
        let table = table_lookup::visible_table(&catalog, env.caller, &env.namespace, name)
            .map_err(|_| {
                table_lookup::no_table_to_write(&catalog, env.caller, &env.namespace, name)
            })?;
        Ok(Some(Self {
            statement,
            table,
            alias: alias.as_deref(),
            with: with.as_ref(),
            joined,
            returning: statement.returning(),
        }))
    }

    /// Checks the names in the query that supplies or selects the rows.
    pub async fn check_query(&self, env: &StatementEnv<'_>) -> Result<(), Error> {
        let null = || numbered([Expr::value(ast::Value::Null)].into_iter()).collect();
        let query = match self.statement {
            Statement::Insert(insert) => match &insert.source {
                InsertSource::Query(query) => ast::Query::clone(query),
                InsertSource::Values(_) => return Ok(()),
            },
            Statement::Update(update) => self.select(null(), update.filter.as_ref())?,
            Statement::Delete(delete) => self.select(null(), delete.filter.as_ref())?,
            _ => return Ok(()),
        };
        env.state
            .runner
            .logical_fields(env.caller, &query, &env.context())
            .await
            .map(drop)
    }

    /// Works like [`check_query`](Self::check_query), and also checks the assigned columns and their values.
    pub async fn check_names(&self, env: &StatementEnv<'_>) -> Result<(), Error> {
        self.infer(env, &mut ParameterTypes(vec![None; env.params.len()]))
            .await?;
        if let Statement::Update(update) = self.statement {
            let values = update
                .assignments
                .iter()
                .filter_map(|one| match &one.value {
                    Cell::Expr(expr) => Some(expr.clone()),
                    _ => None,
                });
            let items = numbered(values.chain([Expr::value(ast::Value::Null)]));
            let query = self.select(items.collect(), None)?;
            let (runner, context) = (&env.state.runner, env.context());
            runner.logical_fields(env.caller, &query, &context).await?;
        }
        self.check_query(env).await
    }

    /// Fails if the statement could write no row, whatever its parameters are.
    pub fn check_values(&self) -> Result<(), Error> {
        let mut assignments: &[Assignment] = &[];
        if let Statement::Insert(insert) = self.statement {
            self.check_inserted(insert)?;
            if let Some(ConflictAction::Update {
                assignments: own, ..
            }) = insert.conflict.as_ref().map(|conflict| &conflict.action)
            {
                assignments = own;
            }
        } else if let Statement::Update(update) = self.statement {
            assignments = &update.assignments;
        }
        assignments.iter().try_for_each(|one| {
            let column = dml_plan::column(&one.column, &self.table)?;
            // An upsert can succeed without running its assignments.
            if is_null(&one.value) && matches!(self.statement, Statement::Update(_)) {
                self.check_null(column, TriggerEvent::Update)?;
            }
            self.check_cell(&one.value, column, false)
        })
    }

    fn check_inserted(&self, insert: &Insert) -> Result<(), Error> {
        let targets = dml_plan::targets(&insert.columns, &self.table)?;
        let InsertSource::Values(rows) = &insert.source else {
            return self.check_required(&targets);
        };
        for row in rows {
            let mut given = Vec::new();
            for (cell, &column) in row.iter().zip(&targets) {
                self.check_cell(cell, column, insert.overrides_identity)?;
                if is_null(cell) {
                    self.check_null(column, TriggerEvent::Insert)?;
                }
                given.extend(matches!(cell, Cell::Expr(_)).then_some(column));
            }
            self.check_required(&given)?;
        }
        Ok(())
    }

    /// Fails unless `given` has every NOT NULL column that neither a default nor a trigger can fill.
    fn check_required(&self, given: &[usize]) -> Result<(), Error> {
        let columns = self.table.def.visible_columns().iter().enumerate();
        columns
            .filter(|(index, column)| column.default.is_none() && !given.contains(index))
            .try_for_each(|(index, _)| self.check_null(index, TriggerEvent::Insert))
    }

    /// Fails if a column that receives NULL is NOT NULL, unless a trigger can replace the value.
    fn check_null(&self, index: usize, event: TriggerEvent) -> Result<(), Error> {
        let def = &self.table.def;
        let may_fill = |trigger: &TriggerDef| {
            trigger.timing == TriggerTiming::Before && trigger.fires_on(event)
        };
        let column = &def.columns[index];
        if def.accepts_null(column) || def.triggers.iter().any(may_fill) {
            return Ok(());
        }
        Err(Error::NullColumn {
            column: column.name.clone(),
            row: None,
        })
    }

    /// Fails for a value of a generated column, and for a string that is not a label of the column's enum.
    fn check_cell(&self, cell: &Cell, index: usize, overrides_identity: bool) -> Result<(), Error> {
        let column = &self.table.def.columns[index];
        let Cell::Expr(expr) = cell else {
            return Ok(());
        };
        dml_plan::check_insertable(&self.table.def, index, overrides_identity)?;
        if let (Some(of), DataType::Text, Expr::Value(literal)) =
            (column.enum_type(), column.data_type, expr)
            && let ast::Value::SingleQuotedString(text) = &literal.value
        {
            find_label(of, text)?;
        }
        Ok(())
    }

    /// Returns the columns of RETURNING.
    pub async fn columns(&self, env: &StatementEnv<'_>) -> Result<Vec<Field>, Error> {
        let has_parameters = self
            .returning
            .iter()
            .any(|item| highest_parameter(item) > 0);
        if self.returning.is_empty() || (self.joined.is_empty() && !has_parameters) {
            let compile = || dml_plan::returning(self.returning, &self.table.def, self.alias);
            return Ok(env.time_zone().scope(compile)?.fields);
        }
        let query = self.select(self.returning.to_vec(), None)?;
        env.state
            .runner
            .logical_fields(env.caller, &query, &env.context())
            .await
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    pub async fn infer(
        &self,
        env: &StatementEnv<'_>,
        types: &mut ParameterTypes,
    ) -> Result<(), Error> {
        let (assignments, filter): (&[Assignment], _) = match self.statement.as_write() {
            Some(Write::Insert(insert)) => {
                match insert.conflict.as_ref().map(|conflict| &conflict.action) {
                    Some(ConflictAction::Update {
                        assignments,
                        filter,
                    }) => (assignments, filter.as_ref()),
                    Some(ConflictAction::Nothing) | None => (&[], None),
                }
            }
            Some(Write::Update(update)) => (&update.assignments, update.filter.as_ref()),
            Some(Write::Delete(delete)) => (&[], delete.filter.as_ref()),
            Some(Write::Truncate(_) | Write::Ctes(_) | Write::Call(_)) | None => (&[], None),
        };
        let mut cells = self.inserted_cells(env, types).await?;
        for assignment in assignments {
            cells.push((
                &assignment.value,
                dml_plan::column(&assignment.column, &self.table)?,
            ));
        }
        if let Some(Limit::Parameter(index)) = self.statement.write_limit().map(|limit| limit.rows)
        {
            types.set(index, DataType::BigInt);
        }
        let mut unresolved = vec![Expr::value(ast::Value::Null)];
        for (cell, column) in cells {
            if let Cell::Expr(expr) = cell {
                types.expect(expr, self.parameter_type(column));
                unresolved.extend((!types.read_syntax(expr)).then(|| expr.clone()));
            }
        }
        let items = numbered(unresolved.into_iter()).chain(self.returning.iter().cloned());
        types
            .infer(env, &self.select(items.collect(), filter)?)
            .await
    }

    /// Returns the values of INSERT … VALUES, each with its column. Handles INSERT … SELECT itself.
    async fn inserted_cells(
        &self,
        env: &StatementEnv<'_>,
        types: &mut ParameterTypes,
    ) -> Result<Vec<(&'a Cell, usize)>, Error> {
        let Statement::Insert(insert) = self.statement else {
            return Ok(Vec::new());
        };
        let targets = dml_plan::targets(&insert.columns, &self.table)?;
        let query = match &insert.source {
            InsertSource::Values(rows) => {
                return Ok(rows
                    .iter()
                    .flat_map(|row| row.iter().zip(targets.iter().copied()))
                    .collect());
            }
            InsertSource::Query(query) => query,
        };
        let items = query
            .body
            .as_select()
            .map_or(&[][..], |select| &select.projection);
        for (item, column) in items.iter().zip(targets) {
            let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item
            else {
                break;
            };
            types.expect(expr, self.parameter_type(column));
        }
        types.infer(env, query).await?;
        Ok(Vec::new())
    }

    fn parameter_type(&self, column: usize) -> ParameterType {
        let column = &self.table.def.columns[column];
        ParameterType::of(column.data_type, column.declared.as_ref())
    }

    fn select(
        &self,
        projection: Vec<SelectItem>,
        filter: Option<&Expr>,
    ) -> Result<ast::Query, Error> {
        let id = &self.table.def.id;
        let alias = self.alias.map_or_else(String::new, |alias| {
            format!(" AS {}", quote::identifier(alias))
        });
        let mut query = *kalam_sql::parse_query(&format!(
            "SELECT 1 FROM {}{alias}",
            quote::qualified(id.namespace.as_str(), &id.name)
        ))?;
        query.with = self.with.cloned();
        let select = select_of(&mut query)?;
        select.projection = projection;
        select.from.extend_from_slice(self.joined);
        select.selection = filter.cloned();
        // The proposed row of ON CONFLICT has the types of the table's row.
        let _ = walk::expressions_mut(&mut query, |expr| {
            if let (Statement::Insert(_), Expr::CompoundIdentifier(parts)) = (self.statement, expr)
                && let [table, _] = &mut parts[..]
                && fold(table) == "excluded"
            {
                *table = quoted(self.alias.unwrap_or(&id.name));
            }
            ControlFlow::<()>::Continue(())
        });
        Ok(query)
    }
}

/// Returns whether the value is the literal NULL. The stand-in for a routine's variable has a cast.
fn is_null(cell: &Cell) -> bool {
    matches!(cell, Cell::Expr(Expr::Value(literal)) if literal.value == ast::Value::Null)
}
