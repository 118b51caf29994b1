//! Splits a `SELECT setval(…)` that reads a table, with which applications move a counter past their ids. The executor computes
//! the value, and the catalog interpreter sets it.

use kalam_sql::ast::{Expr, SelectItem, SetExpr};
use kalam_sql::expr_tree::simple_call;
use kalam_sql::parse::call::parse_unchecked_query;
use kalam_sql::{ast, canonical, canonical_query, walk};

pub(super) struct SetvalQuery {
    /// The query that returns the value and `is_called`.
    pub arguments: String,
    sequence: String,
    column: String,
}

impl SetvalQuery {
    pub fn parse(sql: &str) -> Option<Self> {
        let start = sql.trim_start().get("SELECT ".len()..)?.trim_start();
        start
            .get(.."setval".len())
            .filter(|word| word.eq_ignore_ascii_case("setval"))?;
        let mut query = parse_unchecked_query(sql).ok()?;
        let SetExpr::Select(select) = &mut *query.body else {
            return None;
        };
        let (call, column) = match &select.projection[..] {
            [SelectItem::UnnamedExpr(Expr::Function(call))] => (call.clone(), "setval".to_owned()),
            [
                SelectItem::ExprWithAlias {
                    expr: Expr::Function(call),
                    alias,
                },
            ] => (call.clone(), alias.to_string()),
            _ => return None,
        };
        let (_, arguments) = simple_call(&call)
            .filter(|(name, arguments)| name == "setval" && matches!(arguments.len(), 2 | 3))?;
        let reads_table = !select.from.is_empty()
            || walk::any_expression(arguments[1], |expr| matches!(expr, Expr::Subquery(_)));
        let is_called = arguments.get(2).map_or_else(
            || Expr::value(ast::Value::Boolean(true)),
            |&flag| flag.clone(),
        );
        let item = |expr, name: &str| SelectItem::ExprWithAlias {
            expr,
            alias: name.into(),
        };
        select.projection = vec![
            item(arguments[1].clone(), "_value"),
            item(is_called, "_is_called"),
        ];
        reads_table.then(|| Self {
            arguments: canonical_query(&query),
            sequence: canonical(arguments[0]),
            column,
        })
    }

    /// Returns the catalog query for these SQL literals.
    pub fn call(&self, value: &str, is_called: &str) -> String {
        format!(
            "SELECT setval({}, CAST({value} AS int8), CAST({is_called} AS bool)) AS {}",
            self.sequence, self.column
        )
    }
}
