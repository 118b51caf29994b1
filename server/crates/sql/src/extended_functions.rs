//! Detects stored expressions that use *extended functions*: the functions, operators and casts that row expressions
//! gained with cluster level 3 and storage format 8. An older server cannot evaluate such an expression.
//! Later functions and forms likewise need later levels and formats.

use kalam_functions::library::tsearch;
use kalam_model::topic::ExpressionRules;
use kalam_model::{ConstraintRule, Policy, TableDef};
use sqlparser::ast;

use crate::column_defaults::compile_default;
use crate::error::Error;
use crate::expr::compile::shorten;
use crate::expr::{ColumnScope, Expr, compile_stored};
use crate::functions::text_search;
use crate::parse::parse_expr;
use crate::scalar_functions::simple_call;
use crate::walk;

/// Returns whether a condition on the rows of `table` uses an extended function.
#[must_use]
pub fn condition_is_extended(condition: &str, table: &TableDef) -> bool {
    let scope = ColumnScope::Table { table, alias: None };
    let compiled = parse_expr(condition)
        .and_then(|ast| compile_stored(&ast, &scope, ExpressionRules::Revised));
    compiled.is_ok_and(|expr| expr.is_extended())
}

/// Returns whether a row filter of one of the table's policies uses an extended function. Filters within an OR or a
/// subquery are not examined: a condition with such a function there needs storage format 9.
#[must_use]
pub fn policy_is_extended(policy: &Policy, table: &TableDef) -> bool {
    let conditions = policy.using.iter().chain(&policy.check);
    let mut filters = conditions.filter_map(|condition| condition.root.filter.as_ref());
    filters.any(|filter| condition_is_extended(&filter.sql, table))
}

/// Returns whether a default or a policy of the table uses an extended function.
#[must_use]
pub fn table_is_extended(table: &TableDef) -> bool {
    let mut defaults = table.columns.iter().map(compile_default);
    defaults.any(|default| matches!(default, Ok(Some(expr)) if expr.is_extended()))
        || table
            .each_policy()
            .any(|policy| policy_is_extended(policy, table))
}

/// Returns whether an expression calls a text search function.
#[must_use]
pub fn calls_text_search(sql: &str) -> bool {
    let find = |expr: &ast::Expr| match expr {
        ast::Expr::Function(function) => {
            simple_call(function).is_some_and(|(name, _)| text_search::is_function(&name))
        }
        _ => false,
    };
    parse_expr(sql).is_ok_and(|expr| walk::any_expression(&expr, find))
}

/// Returns whether a default, a CHECK constraint or a policy of the table calls a text search function.
#[must_use]
pub fn table_calls_text_search(table: &TableDef) -> bool {
    stored_expressions(table).any(|sql| calls_text_search(sql))
}

/// Returns whether an expression has a function or a cast that needs cluster level 14 and storage format 17.
#[must_use]
pub fn needs_level_14(sql: &str) -> bool {
    // Older servers reject this escape in a regular expression.
    let mentions = |word: &str| sql.to_ascii_lowercase().contains(word);
    if sql.contains(r"\Z")
        && ["~", "regexp_", "similar", "substring"]
            .into_iter()
            .any(mentions)
    {
        return true;
    }
    const FUNCTIONS: &[&str] = &["jsonb_path_match", "json_values_to_json"];
    let find = |expr: &ast::Expr| match expr {
        ast::Expr::Cast {
            data_type: ast::DataType::Enum(..),
            ..
        } => true,
        // The older names are unqualified and unquoted.
        ast::Expr::Cast {
            data_type: ast::DataType::Custom(name, _),
            ..
        } => !["vector", "embedding"].contains(&&*name.to_string().to_ascii_lowercase()),
        ast::Expr::Function(function) => {
            simple_call(function).is_some_and(|(name, _)| FUNCTIONS.contains(&&*name))
        }
        _ => false,
    };
    parse_expr(sql).is_ok_and(|expr| walk::any_expression(&expr, find) || has_array_value(expr))
}

/// Returns whether an expression creates an array, other than the list of an IN that is written with ANY.
fn has_array_value(mut expr: ast::Expr) -> bool {
    let _ = walk::expressions_mut(&mut expr, |part| {
        if let Some(list) = crate::functions::syntax::array_comparison_as_list(part) {
            *part = list;
        }
        std::ops::ControlFlow::<()>::Continue(())
    });
    let is_cast = |part: &ast::Expr| {
        matches!(
            part,
            ast::Expr::Cast {
                data_type: ast::DataType::Array(_),
                ..
            }
        )
    };
    matches!(expr, ast::Expr::Array(_)) || walk::any_expression(&expr, is_cast)
}

/// Returns whether a field or an expression of the table needs cluster level 14 and storage format 17.
#[must_use]
pub fn table_needs_level_14(table: &TableDef) -> bool {
    table.needs_format_17() || stored_expressions(table).any(|sql| needs_level_14(sql))
}

/// Returns whether a default or a CHECK constraint has a form that needs cluster level 17 and storage format 20.
#[must_use]
pub fn table_needs_level_17(table: &TableDef) -> bool {
    let scope = ColumnScope::Table { table, alias: None };
    let compile =
        |sql: &String| compile_stored(&parse_expr(sql)?, &scope, ExpressionRules::Revised);
    let mut defaults = table.columns.iter().map(compile_default);
    defaults.any(|default| matches!(default, Ok(Some(expr)) if expr.needs_level_17()))
        || checks(table)
            .flat_map(compile)
            .any(|expr| expr.needs_level_17())
}

/// Returns whether a default or a CHECK constraint calls a function that needs cluster level 18 and storage format 21.
#[must_use]
pub fn table_needs_level_18(table: &TableDef) -> bool {
    let is_new = |expr: &ast::Expr| matches!(expr, ast::Expr::Function(call) if simple_call(call).is_some_and(|(name, _)| tsearch::is_function(&name) || ["clock_timestamp", "unaccent"].contains(&&*name)));
    table
        .columns
        .iter()
        .any(|column| !crate::default_calls(column).is_empty())
        || defaults_and_checks(table)
            .flat_map(|sql| parse_expr(sql))
            .any(|expr| walk::any_expression(&expr, is_new))
}

/// Rejects a form of level 17 or 18 in the condition of a policy or of a topic's source, which every release must evaluate alike.
pub(crate) fn check_frozen_condition(compiled: &Expr, written: &ast::Expr) -> Result<(), Error> {
    match compiled.needs_level_17() {
        true => Err(Error::unsupported_with_hint(
            format!("`{}` in a policy or a topic's source", shorten(written)),
            "cast each array to its type, or store the value in a column",
        )),
        false => Ok(()),
    }
}

fn stored_expressions(table: &TableDef) -> impl Iterator<Item = &String> {
    let policies = table
        .each_policy()
        .flat_map(Policy::conditions)
        .map(|condition| &condition.sql);
    defaults_and_checks(table).chain(policies)
}

/// Returns the SQL of the column defaults and CHECK constraints.
pub(crate) fn defaults_and_checks(table: &TableDef) -> impl Iterator<Item = &String> {
    let defaults = table
        .columns
        .iter()
        .filter_map(|column| column.default.as_ref());
    defaults.chain(checks(table))
}

fn checks(table: &TableDef) -> impl Iterator<Item = &String> {
    table
        .constraints
        .iter()
        .filter_map(|constraint| match &constraint.rule {
            ConstraintRule::Check { sql, .. } => Some(sql),
            _ => None,
        })
}
