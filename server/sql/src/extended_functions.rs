//! Detects stored expressions that use *extended functions*: the functions, operators and casts that row expressions
//! gained with cluster level 3 and storage format 8. An older server cannot evaluate such an expression.

use kalam_model::{Policy, TableDef};

use crate::column_defaults::compile_default;
use crate::expr::{ColumnScope, compile};
use crate::parse::parse_expr;

/// Returns whether a condition on the rows of `table` uses an extended function.
#[must_use]
pub fn condition_is_extended(condition: &str, table: &TableDef) -> bool {
    let scope = ColumnScope::Table { table, alias: None };
    let compiled = parse_expr(condition).and_then(|ast| compile(&ast, &scope));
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
