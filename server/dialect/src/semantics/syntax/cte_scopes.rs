//! Which queries of WITH a name can mean at a place of a statement.

use datafusion::sql::sqlparser::ast::{ObjectName, Query};

use super::from_sources::columns_of;
use crate::common::identifiers::folded;

/// A query of WITH.
#[derive(Debug)]
pub(super) struct Cte {
    name: String,
    /// `None` if only the planner knows them.
    pub columns: Option<Vec<String>>,
}

/// The queries that a place is inside of, from the outermost. Each is entered before what is in it, in the order of the
/// text: those of its WITH first.
#[derive(Debug, Default)]
pub(super) struct Scopes(Vec<Scope>);

#[derive(Debug)]
struct Scope {
    ctes: Vec<Cte>,
    is_recursive: bool,
    /// Queries directly in this one that have been entered.
    entered: usize,
}

impl Scopes {
    pub fn enter(&mut self, query: &Query) {
        if let Some(outer) = self.0.last_mut() {
            outer.entered += 1;
        }
        let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        self.0.push(Scope {
            ctes: ctes
                .map(|cte| Cte {
                    name: folded(&cte.alias.name),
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

    /// The query of WITH that `name` means in the query entered last.
    pub fn find(&self, name: &ObjectName) -> Option<&Cte> {
        let [part] = name.0.as_slice() else {
            return None;
        };
        let name = folded(part.as_ident()?);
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

impl Scope {
    /// A query of WITH sees those before it, and itself if it is recursive.
    fn visible_inside(&self) -> usize {
        let before = self.entered - usize::from(!self.is_recursive);
        before.min(self.ctes.len())
    }
}
