//! Makes `x.y` in a subquery refer to the relation `x` of an enclosing query, even if the subquery has a column `x`.
//!
//! DataFusion 56 looks for a field of the column `x` before it looks at enclosing queries. It therefore rejects
//! `SELECT (SELECT count(*) FROM post WHERE post.room = room.id) FROM room`. It also compares only those parts of two
//! qualifiers that both have, so `x.y` with a prefix that no column has still finds the relation.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use kalam_sql::ast::{
    AccessExpr, Expr, Ident, Query, Select, SelectItem, SetExpr, TableFactor, VisitorMut,
};
use kalam_sql::from_items::NamedItem;
use kalam_sql::{fold, walk};

use super::from_clause::{factors, qualifier};
use super::from_sources::quoted;
use crate::common::identifiers::unqualified_name;

/// The first part of a rewritten qualifier, which error messages must omit.
pub const OUTER_PREFIX: &str = "outer query";

/// The most parts that DataFusion accepts in a qualifier.
const QUALIFIER_PARTS_MAX: usize = 3;

/// Adds [`OUTER_PREFIX`] to each qualified column of an enclosing query.
pub(super) fn prefix_outer_columns(query: &mut Query) {
    let mut visitor = OuterColumns {
        scopes: Vec::new(),
        struct_columns: struct_columns(query),
    };
    let _ = walk::visit_mut(query, &mut visitor);
}

/// The full qualifiers of the relations in one FROM clause, by their last part.
type Relations = BTreeMap<String, Vec<Ident>>;

struct OuterColumns {
    /// The relations of the current query and of those around it, innermost last.
    scopes: Vec<Relations>,
    struct_columns: BTreeSet<String>,
}

impl OuterColumns {
    /// Returns the parts to put before `name`, if it is a relation of an enclosing query.
    fn prefix(&self, name: &Ident) -> Option<Vec<Ident>> {
        let (name, (own, enclosing)) = (fold(name), self.scopes.split_last()?);
        if own.contains_key(&name) || self.struct_columns.contains(&name) {
            return None;
        }
        let full = enclosing.iter().rev().find_map(|scope| scope.get(&name))?;
        let mut parts = [&[quoted(OUTER_PREFIX)][..], &full[..full.len() - 1]].concat();
        Some(parts.split_off(parts.len().saturating_sub(QUALIFIER_PARTS_MAX - 1)))
    }
}

impl VisitorMut for OuterColumns {
    type Break = ();

    // ORDER BY is visited after its SELECT, and has the same relations.
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        self.scopes.push(match &mut *query.body {
            SetExpr::Select(select) => relations(select),
            _ => Relations::new(),
        });
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        self.scopes.push(relations(select));
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &mut Select) -> ControlFlow<()> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::CompoundIdentifier(parts) if parts.len() == 2 => {
                if let Some(prefix) = self.prefix(&parts[0]) {
                    *parts = [&prefix[..], &parts[..]].concat();
                }
            }
            // `x.y[1]`
            Expr::CompoundFieldAccess { root, access_chain } => {
                if let (Expr::Identifier(first), [AccessExpr::Dot(_), AccessExpr::Subscript(_), ..]) =
                    (&mut **root, &access_chain[..])
                    && let Some(prefix) = self.prefix(first)
                {
                    for part in prefix.into_iter().rev() {
                        let next = Expr::Identifier(std::mem::replace(first, part));
                        access_chain.insert(0, AccessExpr::Dot(next));
                    }
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

fn relations(select: &mut Select) -> Relations {
    let relation = |factor: &TableFactor| {
        let full = match NamedItem::of(factor) {
            Some(named) => named.qualifier(),
            None => vec![quoted(&qualifier(factor)?)],
        };
        Some((fold(full.last()?), full))
    };
    let factors = factors(&mut select.from).into_iter();
    factors.filter_map(|(factor, _)| relation(factor)).collect()
}

/// Returns the aliases of the values in `query` that may have fields. No column of a table has any.
fn struct_columns(query: &mut Query) -> BTreeSet<String> {
    struct Aliases(BTreeSet<String>);

    impl VisitorMut for Aliases {
        type Break = ();

        fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
            for item in &select.projection {
                if let SelectItem::ExprWithAlias { expr, alias } = item
                    && walk::any_expression(expr, has_fields)
                {
                    self.0.insert(fold(alias));
                }
            }
            ControlFlow::Continue(())
        }
    }

    let mut aliases = Aliases(BTreeSet::new());
    let _ = walk::visit_mut(query, &mut aliases);
    aliases.0
}

fn has_fields(expr: &Expr) -> bool {
    match expr {
        Expr::Struct { .. } | Expr::Dictionary(_) | Expr::Map(_) => true,
        Expr::Function(call) => matches!(
            unqualified_name(&call.name).as_deref(),
            Some("named_struct" | "struct" | "row" | "map" | "make_map")
        ),
        _ => false,
    }
}
