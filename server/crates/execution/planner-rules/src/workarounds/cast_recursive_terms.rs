//! Casts the recursive term of a CTE to the types of the first term, before DataFusion compares the two.
//!
//! DataFusion 56 compares them before KalamDB has resolved the types of literals. It therefore rejects
//! `WITH RECURSIVE r(x) AS (SELECT 8.0 UNION ALL SELECT x * 1.25 FROM r WHERE x < 20) SELECT x FROM r`.
//!
//! Such a query is planned again, with each recursive term as a subquery in FROM, where a relation planner can change it.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DataFusionError, Result, TableReference};
use datafusion::logical_expr::expr_rewriter::coerce_plan_expr_for_schema;
use datafusion::logical_expr::planner::RelationPlannerContext;
use datafusion::logical_expr::{LogicalPlan, SubqueryAlias};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;
use kalam_sql::ast::{Ident, Query, SetExpr, SetOperator, TableFactor, Visitor, VisitorMut};
use kalam_sql::{fold, walk};

/// The start of the subquery's alias, which the name of the CTE follows. No identifier can contain NUL.
const PREFIX: &str = "\0term ";

/// Returns whether a query contains WITH RECURSIVE.
pub fn has_recursion(query: &Query) -> bool {
    walk::visit(query, &mut RecursionFinder).is_break()
}

/// Returns whether DataFusion has rejected the types of a recursive term.
pub fn is_recursive_type_error(error: &DataFusionError) -> bool {
    matches!(error.find_root(), DataFusionError::Plan(message) if message.contains("in the non-recursive term but"))
}

/// Moves each recursive term into a subquery.
pub fn wrap_recursive_terms(mut query: Query) -> Query {
    let _ = walk::visit_mut(&mut query, &mut TermWrapper);
    query
}

/// Adds the casts if `relation` is the plan of such a subquery.
pub(super) fn cast_term(
    relation: LogicalPlan,
    context: &dyn RelationPlannerContext,
) -> Result<LogicalPlan> {
    let LogicalPlan::SubqueryAlias(term) = &relation else {
        return Ok(relation);
    };
    let Some(name) = term.alias.table().strip_prefix(PREFIX) else {
        return Ok(relation);
    };
    let mut is_recursive = false;
    term.input.apply_with_subqueries(|node| {
        is_recursive |= matches!(node, LogicalPlan::TableScan(scan) if scan.table_name == TableReference::bare(name));
        Ok(TreeNodeRecursion::Continue)
    })?;
    let Some(first) = context.get_cte(&TableReference::bare(name)) else {
        return Ok(relation);
    };
    if !is_recursive || first.schema().fields().len() != term.schema.fields().len() {
        return Ok(relation);
    }
    let cast = coerce_plan_expr_for_schema(LogicalPlan::clone(&term.input), first.schema())?;
    SubqueryAlias::try_new(Arc::new(cast), term.alias.clone()).map(LogicalPlan::SubqueryAlias)
}

/// Removes the subqueries from the plan again, so that type resolution finds the casts.
pub fn unwrap_recursive_terms(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|mut node| {
        if let LogicalPlan::RecursiveQuery(query) = &mut node
            && let LogicalPlan::Projection(columns) = &*query.recursive_term
            && let LogicalPlan::SubqueryAlias(term) = &*columns.input
            && term.alias.table().starts_with(PREFIX)
        {
            query.recursive_term = Arc::clone(&term.input);
            return Ok(Transformed::yes(node));
        }
        Ok(Transformed::no(node))
    });
    Ok(plan?.data)
}

/// The visitor of [`has_recursion`].
struct RecursionFinder;

impl Visitor for RecursionFinder {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        match query.with.as_ref().is_some_and(|with| with.recursive) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }
}

/// The visitor of [`wrap_recursive_terms`].
struct TermWrapper;

impl VisitorMut for TermWrapper {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let recursive = query.with.iter_mut().filter(|with| with.recursive);
        for cte in recursive.flat_map(|with| &mut with.cte_tables) {
            if let SetExpr::SetOperation {
                op: SetOperator::Union,
                right,
                ..
            } = &mut *cte.query.body
            {
                wrap(right, &fold(&cte.alias.name));
            }
        }
        ControlFlow::Continue(())
    }
}

fn wrap(term: &mut Box<SetExpr>, cte: &str) {
    let parser = Parser::new(&GenericDialect).try_with_sql("SELECT * FROM (SELECT 1) AS term");
    let template = parser.and_then(|mut parser| parser.parse_query());
    let mut outer = template.expect("the template is valid SQL").body;
    if let SetExpr::Select(select) = &mut *outer
        && let TableFactor::Derived {
            subquery,
            alias: Some(alias),
            ..
        } = &mut select.from[0].relation
    {
        std::mem::swap(&mut subquery.body, term);
        alias.name = Ident::with_quote('"', format!("{PREFIX}{cte}"));
        *term = outer;
    }
}
