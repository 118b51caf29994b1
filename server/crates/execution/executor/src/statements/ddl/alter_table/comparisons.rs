//! Rejects a change of type after which a stored expression would compare the column's values by other rules. For example,
//! `role >= 'admin'` follows the order of an enum's labels, but the alphabet once the column is a string.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_engine::Table;
use kalam_model::{ColumnDef, ConstraintRule, DataType, DeclaredType, IndexDef, TableDef};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::ast::{Distinct, Expr, JoinConstraint, Query, Select, SelectItem, Visit, Visitor};
use kalam_sql::{from_items, walk};

use crate::statements::ddl::views::dependents;

/// The functions whose result does not depend on how their argument compares.
const NEUTRAL_FUNCTIONS: [&str; 5] = ["length", "char_length", "octet_length", "lower", "upper"];

pub(super) fn check(
    env: &StatementEnv<'_>,
    table: &Table,
    old: &ColumnDef,
    new: &ColumnDef,
) -> Result<(), Error> {
    let is_string = |column: &ColumnDef| column.data_type == DataType::Text;
    let is_padded = |column: &ColumnDef| column.declared == Some(DeclaredType::Char);
    let keeps_order = old.enum_type() == new.enum_type() && is_string(old) == is_string(new);
    let (engine, def) = (&env.state.engine, &table.def);
    // A policy with `code <> 'a '` hides the CHAR value 'a', but not the TEXT value.
    if !keeps_order || is_padded(old) != is_padded(new) {
        let mut without = TableDef::clone(def);
        without.columns.retain(|column| column.id != old.id);
        engine.check_policy_columns(def, &without)?;
    }
    if keeps_order {
        return Ok(());
    }

    let reject = |kind: &str, name: &str| {
        let reason = format!(
            "its new type would change the meaning of {kind} '{name}': drop that first, and create it again afterwards"
        );
        Err(Error::definition(&old.name, reason))
    };
    if new.is_citext()
        && let Some(index) = table.indexes.iter().find(|index| tests_value(index, old))
    {
        return reject("index", &index.name);
    }
    let checks = def.constraints.iter().filter_map(|one| match &one.rule {
        ConstraintRule::Check { sql, .. } => Some(("constraint", &one.name, sql.as_str())),
        _ => None,
    });
    let triggers = (def.triggers.iter())
        .filter_map(|one| Some(("trigger", &one.name, one.condition.as_deref()?)));
    for (kind, name, sql) in checks.chain(triggers) {
        if count_uses(&kalam_sql::parse_expr(sql)?, &old.name) > 0 {
            return reject(kind, name);
        }
    }
    let catalog = engine.catalog();
    let views = dependents::readers_of(&catalog, &BTreeSet::from([def.id.clone()]));
    for view in views.iter().filter_map(|id| catalog.view(id)) {
        let query = kalam_sql::parse_query(&view.query)?;
        let is_renamed = !view.columns.is_empty() && !view.columns.contains(&old.name);
        let selected = if is_renamed {
            0
        } else {
            count_selected(&query, &old.name)
        };
        if count_uses(&*query, &old.name) > selected
            || walk::visit(&*query, &mut ImplicitComparisonFinder(&old.name)).is_break()
        {
            return reject("view", &view.id.to_string());
        }
    }
    Ok(())
}

/// Returns whether the predicate of a unique index compares the column with a constant, which always respects case.
pub(super) fn tests_value(index: &IndexDef, column: &ColumnDef) -> bool {
    let mut conditions = index.declared.iter().flat_map(|own| &own.conditions);
    conditions.any(|own| own.column == column.id && own.values.iter().any(|value| !value.is_null()))
}

/// A visitor that stops at a join or a DISTINCT that can compare the named column without an expression.
struct ImplicitComparisonFinder<'a>(&'a str);

impl Visitor for ImplicitComparisonFinder<'_> {
    type Break = ();

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        let joins_on_column = |constraint: &JoinConstraint| match constraint {
            JoinConstraint::Using(names) => names
                .iter()
                .filter_map(|name| name.0.last()?.as_ident())
                .any(|name| name.value.eq_ignore_ascii_case(self.0)),
            other => matches!(other, JoinConstraint::Natural),
        };
        let has_wildcard = select.projection.iter().any(|item| {
            matches!(
                item,
                SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)
            )
        });
        if from_items::has_join(&select.from, &joins_on_column)
            || (has_wildcard && matches!(select.distinct, Some(Distinct::Distinct)))
        {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}

/// Counts the references to a column, except those that cannot compare its values.
fn count_uses(tree: &impl Visit, column: &str) -> usize {
    let (mut all, mut neutral) = (0_usize, 0);
    let _ = walk::expressions(tree, |expr| {
        all += usize::from(is_column(expr, column));
        neutral += usize::from(match expr {
            Expr::IsNull(operand) | Expr::IsNotNull(operand) => is_column(operand, column),
            Expr::Function(call) => {
                NEUTRAL_FUNCTIONS.contains(&call.name.to_string().to_lowercase().as_str())
                    && !walk::any_expression(&call.args, |part| !is_column(part, column))
            }
            _ => false,
        });
        ControlFlow::<()>::Continue(())
    });
    all.saturating_sub(neutral)
}

/// Counts the items of a select list that only return the column.
fn count_selected(query: &Query, column: &str) -> usize {
    let Some(select) = query.body.as_select().filter(|own| own.distinct.is_none()) else {
        return 0;
    };
    let is_key = |position: usize| {
        let number = position.to_string();
        let is_position = |key: &Expr| matches!(key, Expr::Value(own) if own.to_string() == number);
        walk::any_expression(&query.order_by, is_position)
            || walk::any_expression(&select.group_by, is_position)
    };
    (select.projection.iter().enumerate())
        .filter(
            |(_, item)| matches!(item, SelectItem::UnnamedExpr(expr) if is_column(expr, column)),
        )
        .filter(|(at, _)| !is_key(at + 1))
        .count()
}

pub(super) fn is_column(expr: &Expr, column: &str) -> bool {
    let name = match expr {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(parts) => parts.last(),
        _ => None,
    };
    name.is_some_and(|name| name.value.eq_ignore_ascii_case(column))
}
