//! Marks the qualified USING columns within `sum`, as in `sum(a.k)`. Unlike the merged column `k`, such a column has the
//! type of its own table, but a plan cannot tell the two apart.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, OrderBy, Select, TableFactor, Value};
use kalam_sql::fold;

use super::RelationLookup;
use super::expression_builders::{binary, call, call_parts, take, visit_own_expressions};
use super::from_clause::{FromReader, factors, qualifier};
use crate::error::Error;
use crate::semantics::scope_operators::TABLE_COLUMN;

/// Marks the columns of tables. It must run before the merged columns are replaced with qualified ones.
pub(super) fn mark_qualified_sums<R: RelationLookup>(
    select: &mut Select,
    order_by: &mut Option<OrderBy>,
    from: &FromReader<'_, R>,
) -> Result<(), Error> {
    let mut tables = BTreeSet::<String>::new();
    for (factor, _) in factors(&mut select.from) {
        if let TableFactor::Table {
            name, args: None, ..
        } = &*factor
            && from.scopes.find(name).is_none()
            && from.relations.unique_key(name).is_some()
        {
            tables.extend(qualifier(factor));
        }
    }
    let mark_column = |expr: &mut Expr| -> Result<(), Error> {
        if let Expr::CompoundIdentifier(parts) = &*expr
            && let [.., table, column] = &parts[..]
            && tables.contains(&fold(table))
            && from.using_names.contains(&fold(column))
        {
            let operator = BinaryOperator::Custom(TABLE_COLUMN.to_owned());
            let marked = binary(take(expr), operator, Expr::value(Value::Boolean(true)));
            // DataFusion omits casts from names, and would reject this sum beside that of the merged column.
            *expr = call("coalesce", vec![marked]);
        }
        Ok(())
    };
    let mark_sum = |expr: &mut Expr| -> Result<(), Error> {
        if let Some((name, arguments)) = call_parts(expr)
            && name == "sum"
        {
            for argument in arguments {
                visit_own_expressions(argument, mark_column)?;
            }
        }
        Ok(())
    };
    visit_own_expressions(&mut select.projection, mark_sum)?;
    visit_own_expressions(&mut select.having, mark_sum)?;
    visit_own_expressions(order_by, mark_sum)
}
