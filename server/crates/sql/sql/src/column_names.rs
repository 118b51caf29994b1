//! Names the result columns that have no alias.

use std::fmt::{self, Write};
use std::ops::ControlFlow;

use sqlparser::ast::{self, AccessExpr, Expr, SelectItem, SetExpr, Visit, Visitor};

use crate::functions::syntax::without_parentheses;
use crate::{fold, walk};

/// The maximum length of an expression's text that is used as its column name.
const NAME_CHARS_MAX: usize = 120;

/// A function that returns the name of the type that a cast has, if it knows the type.
pub type TypeName = fn(&ast::DataType) -> Option<String>;

/// Returns the name that clients see over HTTP and WebSockets, which is the expression's text. A longer text than
/// [`NAME_CHARS_MAX`] is an error that has its start.
pub fn written_name(expr: &Expr) -> Result<String, String> {
    let mut name = TruncatedName::default();
    let written = match expr {
        Expr::Identifier(column) => name.write_str(&fold(column)),
        _ => write!(name, "{expr}"),
    };
    if written.is_ok() {
        Ok(name.0)
    } else {
        Err(name.0)
    }
}

/// Returns the name that PostgreSQL gives an item of a select list: `count` for `count(*)`, and `?column?` for `1 + 1`.
/// Returns `None` for a wildcard.
#[must_use]
pub fn postgres_name(item: &SelectItem, type_name: TypeName) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(fold(alias)),
        SelectItem::UnnamedExpr(expr) => {
            Some(implied_name(expr, type_name).unwrap_or_else(|| "?column?".to_owned()))
        }
        _ => None,
    }
}

/// Returns the computed item without an alias, and its index, that a term of ORDER BY or DISTINCT ON refers to by its name in
/// PostgreSQL: `count(*)` for `count`, and `id::text` for `id`. Returns `None` if another result column may have that name.
#[must_use]
pub fn sorted_item<'a>(items: &'a [SelectItem], term: &Expr) -> Option<(usize, &'a Expr)> {
    let Expr::Identifier(name) = without_parentheses(term) else {
        return None;
    };
    let name = Some(fold(name));
    let mut named = (0..items.len()).filter(|at| postgres_name(&items[*at], |_| None) == name);
    let at = named.next()?;
    let SelectItem::UnnamedExpr(expr) = &items[at] else {
        return None;
    };
    let is_only = match without_parentheses(expr) {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => false,
        Expr::Function(_) => true,
        // `*` includes the column after which a cast is named.
        _ => !items
            .iter()
            .any(|own| matches!(own, SelectItem::Wildcard(_))),
    };
    (is_only && named.all(|other| items[other] == items[at])).then_some((at, expr))
}

/// Returns the select list that names the columns of a query.
#[must_use]
pub fn select_list(body: &SetExpr) -> &[SelectItem] {
    match body {
        SetExpr::Select(select) => &select.projection,
        SetExpr::Query(query) => select_list(&query.body),
        SetExpr::SetOperation { left, .. } => select_list(left),
        _ => &[],
    }
}

pub fn contains_subquery(tree: &impl Visit) -> bool {
    struct Queries;
    impl Visitor for Queries {
        type Break = ();
        fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
            ControlFlow::Break(())
        }
    }
    walk::visit(tree, &mut Queries).is_break()
}

fn implied_name(expr: &Expr, type_name: TypeName) -> Option<String> {
    let keyword = match expr {
        Expr::Identifier(name) => return Some(fold(name)),
        Expr::CompoundIdentifier(parts) => return parts.last().map(fold),
        Expr::Function(call) => return call.name.0.last()?.as_ident().map(fold),
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => {
            return implied_name(inner, type_name);
        }
        Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                AccessExpr::Dot(field) => Some(field),
                AccessExpr::Subscript(_) => None,
            });
            return implied_name(field.unwrap_or(root), type_name);
        }
        Expr::Case {
            else_result: Some(result),
            ..
        } if let Some(name) = implied_name(result, |_| None) => return Some(name),
        Expr::Subquery(query) => {
            return postgres_name(select_list(&query.body).first()?, type_name);
        }
        Expr::Cast {
            expr, data_type, ..
        } => return implied_name(expr, type_name).or_else(|| type_name(data_type)),
        Expr::Exists { negated: false, .. } => "exists",
        Expr::Case { .. } => "case",
        Expr::Array(_) => "array",
        Expr::Extract { .. } => "extract",
        Expr::Substring { .. } => "substring",
        _ => return None,
    };
    Some(keyword.to_owned())
}

/// A buffer for the start of an expression's text. Writing fails once it is full, so nested subqueries are not
/// formatted in full again at every level.
#[derive(Default)]
struct TruncatedName(String);

impl Write for TruncatedName {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.push_str(text);
        let Some((end, _)) = self.0.char_indices().nth(NAME_CHARS_MAX) else {
            return Ok(());
        };
        self.0.truncate(end);
        Err(fmt::Error)
    }
}
