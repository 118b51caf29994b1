//! Finds the result column that has the value of an expression, and adds one to the select list if there is none.

use std::ops::ControlFlow;

use kalam_model::hidden_key::ROW_ID;
use kalam_sql::ast::{
    self, Distinct, Expr, GroupByExpr, Ident, Select, SelectItem, SelectItemQualifiedWildcardKind,
};
use kalam_sql::from_items::joins_by_name;
use kalam_sql::query_shape::is_plain_wildcard;
use kalam_sql::{fold, walk};
use kalam_store::arrow_types::SEQ_COLUMN;

/// The result columns of a query.
pub(super) struct ResultColumns<'a> {
    /// The query's SELECT, or `None` for a set operation.
    select: Option<&'a mut Select>,
    /// The distinct names of the columns.
    names: Vec<String>,
    /// Whether a join has USING or NATURAL. `id` and `*` may then refer to a merged column instead of `t.id`.
    merges_columns: bool,
    added: usize,
}

impl<'a> ResultColumns<'a> {
    pub(super) fn new(select: Option<&'a mut Select>, names: Vec<String>) -> Self {
        let merges_columns = select.as_deref().is_some_and(joins_by_name);
        Self {
            select,
            names,
            merges_columns,
            added: 0,
        }
    }

    pub(super) fn select(&self) -> Option<&Select> {
        self.select.as_deref()
    }

    /// Returns the column that a number refers to, as in `ORDER BY 2`.
    pub(super) fn at_position(&self, expr: &Expr) -> Option<usize> {
        let Expr::Value(value) = expr else {
            return None;
        };
        let ast::Value::Number(digits, _) = &value.value else {
            return None;
        };
        let column = digits.parse::<usize>().ok()?.checked_sub(1)?;
        (column < self.names.len()).then_some(column)
    }

    /// Returns the column that an unqualified name refers to in ORDER BY.
    pub(super) fn named(&self, expr: &Expr) -> Option<usize> {
        match expr {
            Expr::Identifier(name) => self.with_name(&fold(name)),
            _ => None,
        }
    }

    /// Returns a column whose item in the select list is `expr`.
    pub(super) fn selecting(&self, expr: &Expr) -> Option<usize> {
        let items = &self.select()?.projection;
        let is_one_each = items.len() == self.names.len()
            && items.iter().all(|item| expression_of(item).is_some());
        items.iter().enumerate().find_map(|(position, item)| {
            let name = match (item, expression_of(item)) {
                (_, Some(own)) if !self.is_same(own, expr) => return None,
                (_, Some(_)) if is_one_each => return Some(position),
                (SelectItem::ExprWithAlias { alias, .. }, _) => fold(alias),
                (_, Some(own)) => column_parts(own)?.pop()?,
                (wildcard, None) => self.name_in_wildcard(wildcard, expr)?,
            };
            self.with_name(&name)
        })
    }

    /// Appends `expr` to the select list, as `_key_1` for the prefix `_key`. Returns `None` if that could change the
    /// result, or if a name in `expr` could mean something else there.
    pub(super) fn add(&mut self, expr: &Expr, prefix: &str) -> Option<usize> {
        let select = self.select.as_deref_mut()?;
        if matches!(select.distinct, Some(Distinct::Distinct))
            || matches!(select.group_by, GroupByExpr::All(_))
            || mentions_alias(expr, &select.projection)
        {
            return None;
        }
        self.added += 1;
        let name = unused_name(&format!("{prefix}_{}", self.added), &self.names);
        select.projection.push(SelectItem::ExprWithAlias {
            expr: expr.clone(),
            alias: Ident::with_quote('"', name.as_str()),
        });
        self.names.push(name);
        Some(self.names.len() - 1)
    }

    fn with_name(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| known == name)
    }

    /// Returns whether two expressions are equal, apart from how fully a column is qualified.
    fn is_same(&self, a: &Expr, b: &Expr) -> bool {
        let (Some(a), Some(b)) = (column_parts(a), column_parts(b)) else {
            return a == b;
        };
        is_same_name(&a, &b) && (!self.merges_columns || (a.len() == 1) == (b.len() == 1))
    }

    /// Returns the name of the column `expr`, if the wildcard includes that column.
    fn name_in_wildcard(&self, wildcard: &SelectItem, expr: &Expr) -> Option<String> {
        let mut table = column_parts(expr)?;
        let name = table.pop()?;
        let includes = match wildcard {
            SelectItem::Wildcard(options) => is_plain_wildcard(options),
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(own),
                options,
            ) => {
                let own = own.0.iter().map(|part| part.as_ident().map(fold));
                let own = own.collect::<Option<Vec<_>>>()?;
                is_plain_wildcard(options) && !table.is_empty() && is_same_name(&own, &table)
            }
            _ => false,
        };
        (includes && !self.merges_columns && name != SEQ_COLUMN && name != ROW_ID).then_some(name)
    }
}

/// Returns `name`, with as many underscores appended as it needs to differ from the names in `taken`.
pub(super) fn unused_name(name: &str, taken: &[String]) -> String {
    let mut name = name.to_owned();
    while taken.contains(&name) {
        name.push('_');
    }
    name
}

/// Returns the expression of an item that is not a wildcard.
pub(super) const fn expression_of(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

/// Returns the folded parts of a column reference.
fn column_parts(expr: &Expr) -> Option<Vec<String>> {
    match expr {
        Expr::Identifier(name) => Some(vec![fold(name)]),
        Expr::CompoundIdentifier(parts) => Some(parts.iter().map(fold).collect()),
        _ => None,
    }
}

/// Returns whether one name is the other with more qualifiers. In a valid query, both then refer to the same thing.
fn is_same_name(a: &[String], b: &[String]) -> bool {
    a.ends_with(b) || b.ends_with(a)
}

/// Returns whether `expr` has an unqualified name that is also an alias in the select list.
fn mentions_alias(expr: &Expr, items: &[SelectItem]) -> bool {
    let is_alias = |name: &Ident| {
        items.iter().any(|item| {
            matches!(item, SelectItem::ExprWithAlias { alias, .. } if fold(alias) == fold(name))
        })
    };
    let found = walk::expressions(expr, |part| match part {
        Expr::Identifier(name) if is_alias(name) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}
