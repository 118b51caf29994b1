//! Compiled filters that select rows by their whole primary key.

use kalam_engine::Table;
use kalam_link_core::SeqId;
use kalam_model::{Row, RowKey};
use kalam_query_runtime::Error;
use kalam_sql::ast;
use kalam_sql::{ColumnScope, EvalContext, Expr, PointFilter, RowValues};
use kalam_store::key_encoding;

use super::row_projection::mentions_seq;
use crate::request::statement_env::StatementEnv;
use crate::write_set::FoundRow;

/// A filter that selects rows by their whole primary key.
pub struct KeyFilter {
    key: PointFilter,
    rest: ResidualConditions,
    uses_seq: bool,
}

/// The remaining conditions, which a row must satisfy in addition to matching the key.
struct ResidualConditions(Vec<Expr>);

impl KeyFilter {
    /// Compiles a filter, or returns `None` if finding its rows requires a scan.
    pub fn compile(
        filter: &ast::Expr,
        table: &Table,
        alias: Option<&str>,
    ) -> Result<Option<Self>, Error> {
        let Some(key) = kalam_sql::primary_key_lookup(filter, &table.def, alias) else {
            return Ok(None);
        };
        let scope = ColumnScope::Table {
            table: &table.def,
            alias,
        };
        let rest = ResidualConditions::compile(&key.rest, &scope)?;
        Ok(rest.map(|rest| Self {
            key,
            rest,
            uses_seq: mentions_seq(filter),
        }))
    }

    pub const fn has_one_key(&self) -> bool {
        self.key.has_one_key()
    }

    /// Returns the selected keys, sorted and without duplicates. Returns `None` if the comparison needs the planner.
    pub fn keys(&self, env: &StatementEnv<'_>) -> Result<Option<Vec<RowKey>>, Error> {
        let Some(keys) = self.key.keys(&env.eval())? else {
            return Ok(None);
        };
        Ok(keys
            .iter()
            .map(|values| key_encoding::encode_key(&values.iter().collect::<Vec<_>>()))
            .collect())
    }

    /// Returns whether the row satisfies the rest of the filter. Some errors mean that the statement should fall back
    /// to the planner: see [`needs_planner`](kalam_sql::Error::needs_planner).
    pub fn accepts(&self, found: &FoundRow, context: &EvalContext<'_>) -> Result<bool, Error> {
        let seq = found.seq_for(self.uses_seq)?;
        Ok(self.rest.accept(&found.row, seq, context)?)
    }
}

impl ResidualConditions {
    /// Compiles the conditions, or returns `None` if one of them needs the planner.
    pub fn compile(parts: &[ast::Expr], scope: &ColumnScope<'_>) -> Result<Option<Self>, Error> {
        let mut compiled = Vec::with_capacity(parts.len());
        for part in parts {
            match kalam_sql::compile(part, scope) {
                Ok(part) => compiled.push(part),
                Err(kalam_sql::Error::NeedsPlanner(_)) => return Ok(None),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Some(Self(compiled)))
    }

    pub fn accept(
        &self,
        row: &Row,
        seq: SeqId,
        context: &EvalContext<'_>,
    ) -> Result<bool, kalam_sql::Error> {
        let values = RowValues::new(&row.0, seq);
        for part in &self.0 {
            if !part.is_true(&values, context)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
