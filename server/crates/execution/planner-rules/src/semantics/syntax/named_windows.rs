//! Replaces the names of windows with their definitions.
//!
//! DataFusion resolves only `OVER w`, and only in the select list. It ignores the `w` of `OVER (w ORDER BY id)`.

use std::collections::HashMap;

use kalam_sql::ast::{
    Expr, Function, Ident, NamedWindowDefinition, NamedWindowExpr, OrderBy, Select, WindowSpec,
    WindowType,
};
use kalam_sql::fold;

use super::expression_builders::visit_own_expressions;
use crate::error::Error;
use crate::limits::plan_size::CopyBudget;

/// Removes the WINDOW clause of `select`, and copies its definitions into the calls that use them.
pub(super) fn inline_windows(
    select: &mut Select,
    order_by: &mut Option<OrderBy>,
    copies: &CopyBudget,
) -> Result<(), Error> {
    let mut windows = Windows(HashMap::new(), copies);
    for NamedWindowDefinition(name, definition) in std::mem::take(&mut select.named_window) {
        let window = match definition {
            NamedWindowExpr::NamedWindow(other) => windows.find(&other)?,
            NamedWindowExpr::WindowSpec(mut window) => {
                windows.inherit(&mut window).map(|()| window)?
            }
        };
        if windows.0.insert(fold(&name), window).is_some() {
            return Err(invalid(&name, "is defined more than once"));
        }
    }
    let inline = |expr: &mut Expr| {
        if let Expr::Function(Function {
            over: Some(over), ..
        }) = expr
        {
            match over {
                WindowType::NamedWindow(name) => {
                    *over = WindowType::WindowSpec(windows.find(name)?)
                }
                WindowType::WindowSpec(window) => windows.inherit(window)?,
            }
        }
        Ok(())
    };
    visit_own_expressions(&mut select.projection, inline)?;
    visit_own_expressions(&mut select.distinct, inline)?;
    visit_own_expressions(&mut select.qualify, inline)?;
    visit_own_expressions(order_by, inline)
}

/// The windows of one SELECT by name. None of them refers to another window.
struct Windows<'a>(HashMap<String, WindowSpec>, &'a CopyBudget);

impl Windows<'_> {
    fn find(&self, name: &Ident) -> Result<WindowSpec, Error> {
        let window = self.0.get(&fold(name));
        self.1
            .copy(window.ok_or_else(|| invalid(name, "is not defined"))?)
    }

    /// Copies the clauses of the window that `window` extends, if any.
    fn inherit(&self, window: &mut WindowSpec) -> Result<(), Error> {
        let Some(name) = window.window_name.take() else {
            return Ok(());
        };
        let base = self.find(&name)?;
        if !window.partition_by.is_empty() {
            return Err(invalid(&name, "cannot be extended with PARTITION BY"));
        }
        if !window.order_by.is_empty() && !base.order_by.is_empty() {
            return Err(invalid(&name, "already has an ORDER BY"));
        }
        if base.window_frame.is_some() {
            return Err(invalid(
                &name,
                "cannot be extended, because it has a frame clause",
            ));
        }
        window.partition_by = base.partition_by;
        window.order_by.extend(base.order_by);
        Ok(())
    }
}

fn invalid(name: &Ident, problem: &str) -> Error {
    let message = format!("the window `{}` {problem}", fold(name));
    Error::Plan { message }
}
