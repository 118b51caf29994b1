//! Rejects a change of type after which a stored expression would compare the column's values by other rules. For example,
//! `role >= 'admin'` follows the order of an enum's labels, but the alphabet once the column is a string.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_model::{ColumnDef, ConstraintRule, DataType, TableDef};
use kalam_query::request::statement_env::StatementEnv;
use kalam_sql::ast::{Expr, Query, SelectItem, Visit};
use kalam_sql::walk;
use kalam_statement::Error;

use crate::statements::ddl::views::dependents;

/// The functions whose result does not depend on how their argument compares.
const NEUTRAL_FUNCTIONS: [&str; 5] = ["length", "char_length", "octet_length", "lower", "upper"];

pub(super) fn check(
    env: &StatementEnv<'_>,
    table: &TableDef,
    old: &ColumnDef,
    new: &ColumnDef,
) -> Result<(), Error> {
    let is_string = |column: &ColumnDef| column.data_type == DataType::Text;
    if old.enum_type() == new.enum_type() && is_string(old) == is_string(new) {
        return Ok(());
    }
    let (engine, mut without) = (&env.state.engine, table.clone());
    without.columns.retain(|column| column.id != old.id);
    engine.check_policy_columns(table, &without)?;

    let reject = |kind: &str, name: &str| {
        let reason = format!(
            "its new type would change the meaning of {kind} '{name}': drop that first, and create it again afterwards"
        );
        Err(Error::definition(&old.name, reason))
    };
    let checks = table.constraints.iter().filter_map(|one| match &one.rule {
        ConstraintRule::Check { sql, .. } => Some(("constraint", &one.name, sql.as_str())),
        _ => None,
    });
    let triggers = (table.triggers.iter())
        .filter_map(|one| Some(("trigger", &one.name, one.condition.as_deref()?)));
    let generated = (table.columns.iter())
        .filter_map(|one| Some(("generated column", &one.name, one.generation()?)));
    for (kind, name, sql) in checks.chain(triggers).chain(generated) {
        if count_uses(&kalam_sql::parse_expr(sql)?, &old.name) > 0 {
            return reject(kind, name);
        }
    }
    let catalog = engine.catalog();
    let views = dependents::readers_of(&catalog, &BTreeSet::from([table.id.clone()]));
    for view in views.iter().filter_map(|id| catalog.view(id)) {
        let query = kalam_sql::parse_query(&view.query)?;
        if count_uses(&*query, &old.name) > count_selected(&query, &old.name) {
            return reject("view", &view.id.to_string());
        }
    }
    Ok(())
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
    let select = query
        .body
        .as_select()
        .filter(|select| select.distinct.is_none());
    let items = select.into_iter().flat_map(|select| &select.projection);
    items
        .filter(|item| matches!(item, SelectItem::UnnamedExpr(expr) if is_column(expr, column)))
        .count()
}

fn is_column(expr: &Expr, column: &str) -> bool {
    let name = match expr {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(parts) => parts.last(),
        _ => None,
    };
    name.is_some_and(|name| name.value.eq_ignore_ascii_case(column))
}
