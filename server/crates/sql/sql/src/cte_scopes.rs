//! Tracks which common table expressions (CTEs) are in scope at each point of a statement.

use sqlparser::ast::{Cte, ObjectName, Query};

use crate::fold;

/// The stack of enclosing queries, outermost first. Queries are entered in source order, so the CTEs of a query are
/// entered before its other subqueries.
#[derive(Debug, Default)]
pub struct CteScopes<T>(Vec<CteScope<T>>);

/// The CTEs that one query defines.
#[derive(Debug)]
struct CteScope<T> {
    ctes: Vec<(String, T)>,
    is_recursive: bool,
    /// The number of direct subqueries that have been entered so far.
    entered: usize,
}

impl<T> CteScopes<T> {
    /// Enters a query. `describe` returns the value that [`find`](Self::find) later returns for a CTE.
    pub fn enter(&mut self, query: &Query, describe: impl Fn(&Cte) -> T) {
        if let Some(outer) = self.0.last_mut() {
            outer.entered += 1;
        }
        let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        self.0.push(CteScope {
            ctes: ctes
                .map(|cte| (fold(&cte.alias.name), describe(cte)))
                .collect(),
            is_recursive: query.with.as_ref().is_some_and(|with| with.recursive),
            entered: 0,
        });
    }

    pub fn leave(&mut self) {
        self.0.pop();
    }

    /// Returns the CTE that `name` refers to in the innermost query.
    pub fn find(&self, name: &ObjectName) -> Option<&T> {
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
            Some(&scope.ctes[..visible].iter().find(|cte| cte.0 == name)?.1)
        })
    }
}

impl<T> CteScope<T> {
    /// Returns how many CTEs the current subquery can see. A CTE sees the earlier ones, and itself if it is recursive.
    fn visible_inside(&self) -> usize {
        let before = self.entered - usize::from(!self.is_recursive);
        before.min(self.ctes.len())
    }
}
