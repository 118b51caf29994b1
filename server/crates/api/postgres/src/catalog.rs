//! Runs queries on `pg_catalog` and `information_schema` for the PostgreSQL listener and DO blocks (decision 23).
//!
//! `classify` recognises a catalog query, `compile` resolves its names and types, and `execute` runs it row by row.
//! `relations` builds the rows from a [`Schema`]. The module does no I/O.

mod cast;
mod classify;
mod compile;
mod execute;
mod functions;
mod identifiers;
mod parse;
mod relations;
mod schema;
mod session;
#[cfg(test)]
mod tests;
mod types;
mod value;

use crate::protocol::error::sqlstate;
use crate::protocol::types::Column;
use crate::protocol::{Error, Type};
use execute::Execution;
pub(crate) use relations::system_relations;
pub(crate) use schema::{Schema, Table, View};
pub(crate) use session::{LockKey, LockRequest, Session};
use value::Value;

type Result<T> = std::result::Result<T, Error>;

/// A SELECT that reads only catalog relations, or that reads no relation and calls a catalog or session function.
#[derive(Clone, Debug)]
pub(crate) struct CatalogQuery {
    // Each use parses the text again, because a syntax tree can be 100 times as large and prepared statements live long.
    sql: String,
}

impl CatalogQuery {
    pub(crate) fn new(sql: &str) -> Self {
        Self {
            sql: sql.to_owned(),
        }
    }

    /// Returns `None` if the statement is not a catalog query. Most statements are ruled out without parsing.
    /// `ordinary` is the form of the statement that the executor would receive.
    pub(crate) fn parse(sql: &str, ordinary: &str) -> Result<Option<Self>> {
        Ok(classify::is_catalog_query(sql, ordinary)?.then(|| Self::new(sql)))
    }

    /// Returns the types of the parameters, and the result columns. `declared` has the types that the client has set.
    pub(crate) fn describe(&self, declared: &[Option<Type>]) -> Result<(Vec<Type>, Vec<Column>)> {
        let declared = declared
            .iter()
            .map(|one| one.clone().unwrap_or(Type::UNKNOWN));
        let statement = compile::statement(&self.sql, declared.collect())?;
        Ok((statement.parameters, statement.plan.columns))
    }

    /// Runs the query, blocking the thread. Parameters and results are in PostgreSQL's text format.
    pub(crate) fn run(
        &self,
        schema: &Schema,
        session: &mut dyn Session,
        types: &[Type],
        params: &[Option<String>],
        memory_bytes_max: usize,
    ) -> Result<Vec<Vec<Option<String>>>> {
        let statement = compile::statement(&self.sql, types.to_vec())?;
        if params.len() < statement.parameters.len() {
            return Err(Error::protocol(format!(
                "no value for parameter ${}",
                params.len() + 1
            )));
        }
        let mut run = Execution::new(schema, session, memory_bytes_max);
        for (text, pg_type) in params.iter().zip(&statement.parameters) {
            let text = run.admit(text.as_deref().into())?;
            let value = cast::cast(&mut run, text, &Type::UNKNOWN, pg_type)?;
            run.parameters.push(value);
        }
        let mut result = Vec::new();
        for row in run.statement(&statement)?.iter() {
            run.charge_values(row)?;
            let values = row.iter().zip(&statement.plan.columns);
            let texts = values.map(|(value, column)| {
                (*value != Value::Null).then(|| cast::output(&run, value, &column.pg_type))
            });
            result.push(texts.collect());
        }
        Ok(result)
    }
}

fn unsupported(what: impl std::fmt::Display) -> Error {
    Error::unsupported(format_args!("{what} in a catalog query"))
}

/// Fails if a query uses a feature that is not implemented.
fn reject_if(is_used: bool, what: &str) -> Result<()> {
    if is_used {
        Err(unsupported(what))
    } else {
        Ok(())
    }
}

fn check_limit(count: usize, max: usize, unit: &str) -> Result<()> {
    if count <= max {
        return Ok(());
    }
    Err(limit_exceeded(max, unit))
}

fn limit_exceeded(max: usize, unit: &str) -> Error {
    let message = format!("the catalog query exceeds the limit of {max} {unit}");
    Error::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
}

fn syntax_error(message: impl Into<String>) -> Error {
    Error::new(sqlstate::SYNTAX_ERROR, message)
}

fn invalid_argument(message: impl Into<String>) -> Error {
    Error::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}
