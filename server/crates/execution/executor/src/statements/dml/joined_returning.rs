//! Compiles the RETURNING list of `UPDATE … FROM` and `DELETE … USING`, which can read the joined tables too.
//!
//! The query that finds the rows also selects the joined columns. RETURNING sees them as additional columns of the
//! changed table. The list is compiled for each execution, because the joined columns depend on more than that table.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use kalam_model::{ColumnDef, ColumnId, ColumnType, Field, TableDef};
use kalam_query::prepared::dml_plan;
use kalam_query::prepared::row_projection::{RowProjection, SEQ};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::{Error, QualifiedColumn};
use kalam_sql::ast::{self, Expr, SelectItem, SelectItemQualifiedWildcardKind, VisitorMut};
use kalam_sql::query_shape::is_plain_wildcard;
use kalam_sql::statement::WriteSources;
use kalam_sql::{fold, walk};

use kalam_sql::generated_query::{column, quoted, select_from};

/// A RETURNING list whose references to joined tables have been replaced by additional columns.
pub(super) struct JoinedReturning<'a> {
    table: &'a TableDef,
    alias: Option<&'a str>,
    items: Vec<SelectItem>,
    /// The references that the query must select, each with the position of its additional column.
    references: BTreeMap<Expr, usize>,
    subquery_depth: usize,
}

impl<'a> JoinedReturning<'a> {
    /// Returns `None` if the statement has no join or no RETURNING.
    pub async fn resolve(
        env: &StatementEnv<'_>,
        table: &'a TableDef,
        alias: Option<&'a str>,
        sources: &WriteSources,
        items: &[SelectItem],
    ) -> Result<Option<Self>, Error> {
        if !sources.has_join() || items.is_empty() {
            return Ok(None);
        }
        let mut returning = Self {
            table,
            alias,
            items: Vec::new(),
            references: BTreeMap::new(),
            subquery_depth: 0,
        };
        for item in items {
            match item {
                SelectItem::UnnamedExpr(expr) => returning.push(expr.clone(), name_of(expr)),
                SelectItem::ExprWithAlias { expr, alias } => {
                    returning.push(expr.clone(), fold(alias));
                }
                wildcard => Box::pin(returning.expand(env, sources, wildcard)).await?,
            }
        }
        Ok(Some(returning))
    }

    /// Returns the expressions that the query must select.
    pub fn columns(&self) -> Vec<Expr> {
        let mut references = Vec::from_iter(&self.references);
        references.sort_unstable_by_key(|(_, position)| **position);
        Vec::from_iter(references.into_iter().map(|(expr, _)| expr.clone()))
    }

    /// Compiles the list for a row of the table that is followed by the values of [`columns`](Self::columns). `fields`
    /// has their types.
    pub fn compile(&self, fields: &[Field]) -> Result<RowProjection, Error> {
        let mut table = self.table.clone();
        for (position, field) in fields.iter().enumerate() {
            table.columns.push(ColumnDef {
                id: ColumnId(u32::MAX),
                name: joined_name(position),
                declared: field.declared.clone(),
                ..ColumnType::from(field.data_type).column("")
            });
        }
        dml_plan::returning(&self.items, &table, self.alias)
    }

    fn target_name(&self) -> &'a str {
        self.alias.unwrap_or(&self.table.id.name)
    }

    fn push(&mut self, mut expr: Expr, name: String) {
        let _ = walk::visit_mut(&mut expr, self);
        self.items.push(SelectItem::ExprWithAlias {
            expr,
            alias: quoted(&name),
        });
    }

    fn push_target_columns(&mut self) {
        for own in self.table.visible_columns() {
            self.push(column(self.target_name(), &own.name), own.name.clone());
        }
    }

    /// Adds the columns of a wildcard. As in PostgreSQL, `*` includes the joined tables.
    async fn expand(
        &mut self,
        env: &StatementEnv<'_>,
        sources: &WriteSources,
        wildcard: &SelectItem,
    ) -> Result<(), Error> {
        match wildcard {
            SelectItem::Wildcard(options) if is_plain_wildcard(options) => {
                self.push_target_columns()
            }
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                options,
            ) if is_plain_wildcard(options) => {
                let table = name.0.last().and_then(|part| part.as_ident());
                if table.is_some_and(|table| fold(table) == self.target_name()) {
                    self.push_target_columns();
                    return Ok(());
                }
            }
            other => return Err(Error::unsupported(format!("`{other}` in RETURNING"))),
        }
        let query = select_from(
            sources.with.as_ref(),
            vec![wildcard.clone()],
            sources.from.clone(),
        )?;
        let (runner, context) = (&env.state.runner, env.context());
        for found in runner
            .qualified_columns(env.caller, &query, &context)
            .await?
        {
            self.push(reference_to(&found), found.name);
        }
        Ok(())
    }

    /// Returns the additional column for a reference, adding it if it is new.
    fn joined_column(&mut self, reference: &Expr) -> Expr {
        let next = self.references.len();
        let position = *self.references.entry(reference.clone()).or_insert(next);
        Expr::Identifier(quoted(&joined_name(position)))
    }
}

impl VisitorMut for JoinedReturning<'_> {
    type Break = ();

    // Subqueries stay as they are, so that compiling the list rejects them.
    fn pre_visit_query(&mut self, _: &mut ast::Query) -> ControlFlow<()> {
        self.subquery_depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut ast::Query) -> ControlFlow<()> {
        self.subquery_depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match &*expr {
            _ if self.subquery_depth > 0 => {}
            Expr::Identifier(name) if fold(name) == SEQ => {}
            Expr::Identifier(name) => {
                let is_target = self.table.column_index(&fold(name)).is_some();
                // The query selects the name in either case, so that the planner rejects an ambiguous one.
                let joined = self.joined_column(expr);
                if !is_target {
                    *expr = joined;
                }
            }
            Expr::CompoundIdentifier(parts) => {
                let table = parts.iter().nth_back(1).map(fold);
                if table.as_deref() != Some(self.target_name()) {
                    *expr = self.joined_column(expr);
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// Returns the name of an additional column. User columns never begin with an underscore.
fn joined_name(position: usize) -> String {
    format!("_joined_{position}")
}

/// Returns the name of a result column that has no alias.
fn name_of(expr: &Expr) -> String {
    match expr {
        Expr::Identifier(name) => fold(name),
        Expr::CompoundIdentifier(parts) => parts.last().map(fold).unwrap_or_default(),
        Expr::Nested(inner) if matches!(**inner, Expr::Identifier(_)) => name_of(inner),
        other => other.to_string(),
    }
}

fn reference_to(found: &QualifiedColumn) -> Expr {
    match &found.table {
        Some(table) => column(table, &found.name),
        None => Expr::Identifier(quoted(&found.name)),
    }
}
