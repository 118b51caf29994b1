//! Calls deeply nested functions by their main names.
//!
//! DataFusion labels the call of an alias, such as `pow` for `power`, with the text of its arguments. That text includes
//! their labels, so it doubles at each level of `pow(pow(…))`.

use std::ops::ControlFlow;

use kalam_sql::ast::{Expr, Ident, Query, VisitorMut};
use kalam_sql::walk;

use crate::common::identifiers::unqualified_name;

/// The number of nested calls that keep their alias, which generated column names and errors show.
const ALIAS_LEVELS_MAX: usize = 2;

/// Renames the calls of aliases that contain too many others. `main_name` returns the name that a function has for itself.
pub fn rename_nested_aliases(query: &mut Query, main_name: &dyn Fn(&str) -> Option<String>) {
    let mut renamer = Renamer {
        main_name,
        levels: Vec::new(),
    };
    let _ = walk::visit_mut(query, &mut renamer);
}

/// The visitor. It looks only inside a call, so that GROUP BY still matches equal expressions.
struct Renamer<'a> {
    main_name: &'a dyn Fn(&str) -> Option<String>,
    /// The levels of aliases that were found so far in each enclosing expression.
    levels: Vec<usize>,
}

impl VisitorMut for Renamer<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, _: &mut Expr) -> ControlFlow<()> {
        self.levels.push(0);
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let mut levels = self.levels.pop().unwrap_or(0);
        if let Expr::Function(call) = expr
            && let Some(name) = unqualified_name(&call.name)
            && let Some(main) = (self.main_name)(&name)
            && main != name
        {
            if levels < ALIAS_LEVELS_MAX {
                levels += 1;
            } else {
                call.name = Ident::new(main).into();
            }
        }
        if let Some(parent) = self.levels.last_mut() {
            *parent = levels.max(*parent);
        }
        ControlFlow::Continue(())
    }
}
