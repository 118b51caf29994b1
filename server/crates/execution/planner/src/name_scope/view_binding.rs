//! Presents a table to a view's query with the columns that the table had when the view was created, so that the query
//! keeps its meaning after ALTER TABLE.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::catalog::view::ViewTable;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::common::{Result, TableReference};
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, ident};
use datafusion::sql::sqlparser::ast::{self, Visitor};
use kalam_engine::{Catalog, Table};
use kalam_model::hidden_key::ROW_ID;
use kalam_model::{ColumnDef, TableBinding, TableId, ViewDef};
use kalam_planner_rules::{SeqColumn, contains_expr};
use kalam_query_runtime::Error;
use kalam_sql::from_items::has_join;
use kalam_sql::{fold, walk};

use crate::filter_pushdown::SEQ_COLUMN;
use crate::table_provider::{TableSource, provider_of};

/// Returns the columns that the query can use, each with its name in the query.
pub(super) fn columns<'a>(
    table: &'a Table,
    binding: Option<&'a TableBinding>,
) -> Vec<(&'a str, &'a ColumnDef)> {
    let Some(binding) = binding else {
        let columns = table.def.visible_columns().iter();
        return Vec::from_iter(columns.map(|column| (column.name.as_str(), column)));
    };
    let resolve = |name: &'a String| Some((name.as_str(), binding.resolve(name, &table.history)?));
    binding.columns.iter().filter_map(resolve).collect()
}

/// Returns the names that the query uses for the primary key columns, or `None` if it cannot refer to all of them.
pub(super) fn key_names<'a>(
    table: &'a Table,
    binding: Option<&'a TableBinding>,
) -> Option<Vec<&'a str>> {
    if table.def.has_hidden_key() {
        return Some(vec![ROW_ID]);
    }
    let columns = columns(table, binding);
    let name_of = |id| Some(columns.iter().find(|(_, column)| column.id == id)?.0);
    table.def.primary_key.iter().copied().map(name_of).collect()
}

/// Returns a provider for the table itself, or for a projection of it if its columns have changed since the view was
/// bound.
pub(super) fn provider(
    table: &Arc<Table>,
    binding: Option<&TableBinding>,
    reference: &TableReference,
    seq: SeqColumn,
) -> Result<Arc<dyn TableProvider>> {
    let source = provider_of(TableSource::new(Arc::clone(table), seq));
    let columns = columns(table, binding);
    let current = table
        .def
        .visible_columns()
        .iter()
        .map(|own| (own.name.as_str(), own.id));
    if current.eq(columns.iter().map(|(name, column)| (*name, column.id))) {
        return Ok(source);
    }
    let projection = columns
        .iter()
        .map(|(name, column)| ident(&column.name).alias(*name));
    project(source, table, reference, projection, seq)
}

/// Returns the columns that follow those of `*`.
pub(super) fn system_columns(table: &Table, seq: SeqColumn) -> &'static [&'static str] {
    match seq {
        SeqColumn::Hidden => &[],
        SeqColumn::Exposed if table.def.has_hidden_key() => &[ROW_ID, SEQ_COLUMN],
        SeqColumn::Exposed => &[SEQ_COLUMN],
    }
}

/// Returns a provider for some columns of a source, followed by the system columns of its table.
pub(super) fn project(
    source: Arc<dyn TableProvider>,
    table: &Table,
    reference: &TableReference,
    columns: impl Iterator<Item = Expr>,
    seq: SeqColumn,
) -> Result<Arc<dyn TableProvider>> {
    let projection = columns.chain(system_columns(table, seq).iter().copied().map(ident));
    let plan = LogicalPlanBuilder::scan(reference.clone(), provider_as_source(source), None)?
        .project(projection.collect::<Vec<_>>())?
        .build()?;
    Ok(Arc::new(ViewTable::new(plan, None)))
}

/// Fails if a dropped column changes the meaning of a query that can still be planned: its name then refers to a column
/// of an outer query, or a NATURAL JOIN compares fewer columns.
pub(super) fn check_meaning(
    catalog: &Catalog,
    view: &ViewDef,
    query: &ast::Query,
    plan: &LogicalPlan,
) -> Result<(), Error> {
    for (table, column) in dropped_columns(catalog, view) {
        let has_column = |binding: &&TableBinding| binding.columns.iter().any(|own| own == column);
        let is_joined =
            has_natural_join(query) && view.bindings.iter().filter(has_column).count() > 1;
        if is_joined || (is_unqualified(query, column) && is_outer_reference(plan, column)) {
            return Err(Error::ColumnNotFound {
                column: column.to_owned(),
                table: table.to_string(),
                suggestion: None,
            });
        }
    }
    Ok(())
}

/// Wraps an error from planning the view's query, so that it names the view and the cause.
pub(super) fn broken_view(catalog: &Catalog, view: &ViewDef, error: Error) -> Error {
    let cause = match &error {
        Error::ColumnNotFound { column, .. } => dropped_columns(catalog, view)
            .find(|(_, dropped)| dropped == column)
            .map_or_else(
                || error.to_string(),
                |(table, _)| format!("column `{column}` of `{table}` was dropped"),
            ),
        Error::TableNotFound { name, .. } => format!("`{name}` was dropped"),
        Error::Plan { .. }
        | Error::Sql(
            kalam_sql::Error::UnknownColumn { .. } | kalam_sql::Error::AmbiguousColumn { .. },
        ) => error.to_string(),
        _ => return error,
    };
    Error::BrokenView {
        view: view.id.to_string(),
        cause,
        code: error.code(),
        kind: error.fields().kind,
    }
}

fn dropped_columns<'a>(
    catalog: &'a Catalog,
    view: &'a ViewDef,
) -> impl Iterator<Item = (&'a TableId, &'a str)> {
    view.bindings.iter().flat_map(move |binding| {
        let table = catalog.table(&binding.table);
        let is_dropped = move |name: &&String| {
            table.is_some_and(|table| binding.resolve(name, &table.history).is_none())
        };
        let dropped = binding.columns.iter().filter(is_dropped);
        dropped.map(move |name| (&binding.table, name.as_str()))
    })
}

fn is_unqualified(query: &ast::Query, column: &str) -> bool {
    contains_expr(query, |expr| match expr {
        ast::Expr::Identifier(name) => fold(name) == column,
        _ => false,
    })
}

fn is_outer_reference(plan: &LogicalPlan, name: &str) -> bool {
    let is_reference = |expr: &Expr| {
        Ok(matches!(expr, Expr::OuterReferenceColumn(_, column) if column.name == name))
    };
    let mut found = false;
    let searched = plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| {
            found |= expr.exists(is_reference)?;
            Ok(TreeNodeRecursion::Continue)
        })
    });
    searched.expect("the search returns no error");
    found
}

fn has_natural_join(query: &ast::Query) -> bool {
    struct NaturalJoins;
    impl Visitor for NaturalJoins {
        type Break = ();
        fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<()> {
            let is_natural =
                |constraint: &ast::JoinConstraint| *constraint == ast::JoinConstraint::Natural;
            if has_join(&select.from, &is_natural) {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        }
    }
    walk::visit(query, &mut NaturalJoins).is_break()
}
