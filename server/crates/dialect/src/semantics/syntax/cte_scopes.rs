//! Tracks which common table expressions (CTEs) are in scope at each point of a statement.

use datafusion::sql::sqlparser::ast::{ObjectName, Query};
use kalam_sql::fold;

use super::from_sources::columns_of;

/// A CTE, which is a query named by WITH.
#[derive(Debug)]
pub(super) struct Cte {
    name: String,
    /// The column names, or `None` if they are not known before planning.
    pub columns: Option<Vec<String>>,
}

/// The stack of enclosing queries, outermost first. Queries are entered in source order, so the CTEs of a query are
/// entered before its other subqueries.
#[derive(Debug, Default)]
pub(super) struct CteScopes(Vec<CteScope>);

/// The CTEs that one query defines.
#[derive(Debug)]
struct CteScope {
    ctes: Vec<Cte>,
    is_recursive: bool,
    /// The number of direct subqueries that have been entered so far.
    entered: usize,
}

impl CteScopes {
    pub fn enter(&mut self, query: &Query) {
        if let Some(outer) = self.0.last_mut() {
            outer.entered += 1;
        }
        let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        self.0.push(CteScope {
            ctes: ctes
                .map(|cte| Cte {
                    name: fold(&cte.alias.name),
                    columns: columns_of(&cte.query, Some(&cte.alias)),
                })
                .collect(),
            is_recursive: query.with.as_ref().is_some_and(|with| with.recursive),
            entered: 0,
        });
    }

    pub fn leave(&mut self) {
        self.0.pop();
    }

    /// Returns the CTE that `name` refers to in the innermost query.
    pub fn find(&self, name: &ObjectName) -> Option<&Cte> {
        let [part] = name.0.as_slice() else {
            return None;
        };
        let name = fold(part.as_ident()?);
        let innermost = self.0.len().checked_sub(1)?;
        self.0.iter().enumerate().rev().find_map(|(depth, scope)| {
            let visible = if depth == innermost {
                scope.ctes.len()
            } else {
                scope.visible_inside()
            };
            scope.ctes[..visible].iter().find(|cte| cte.name == name)
        })
    }
}

impl CteScope {
    /// Returns how many CTEs the current subquery can see. A CTE sees the earlier ones, and itself if it is recursive.
    fn visible_inside(&self) -> usize {
        let before = self.entered - usize::from(!self.is_recursive);
        before.min(self.ctes.len())
    }
}
