//! Rejects large operands inside deep expressions.
//!
//! DataFusion holds a copy of a function's arguments while it plans them, and the text of an expression while it derives
//! the types of its operands. A constant of 8 MB inside 200 operators would therefore take 1.6 GB.

use std::ops::ControlFlow;

use kalam_sql::ast::{BinaryOperator, Expr, Query, Value, Visitor};
use kalam_sql::walk;

use super::plan_size::too_complex;
use crate::error::Error;

/// The maximum size of the copies for one expression.
const COPIED_BYTES_MAX: usize = 128 << 20;

/// The number of levels that any operand may be nested in.
const FREE_LEVELS: usize = 8;

/// The approximate size of a node in a syntax tree.
const NODE_BYTES: usize = 512;

/// The approximate length of a node's text, unless the node is a constant.
const TEXT_BYTES: usize = 16;

/// Fails if the copies for an expression of `query` would be too large. `parameter_bytes` returns the size of a
/// parameter such as `$1`.
pub fn check_operands(query: &Query, parameter_bytes: &dyn Fn(&str) -> usize) -> Result<(), Error> {
    let mut copies = Copies {
        parameter_bytes,
        levels: Vec::new(),
        bytes: 0,
    };
    match walk::visit(query, &mut copies) {
        ControlFlow::Break(()) => Err(too_complex()),
        ControlFlow::Continue(()) => Ok(()),
    }
}

/// Returns whether a constant is too large for a depth of `levels`.
pub(super) fn is_too_large(bytes: usize, levels: usize) -> bool {
    copied_bytes(bytes, levels) > COPIED_BYTES_MAX
}

fn copied_bytes(bytes: usize, levels: usize) -> usize {
    bytes.saturating_mul(levels.saturating_sub(FREE_LEVELS))
}

/// The visitor that adds up the copies.
struct Copies<'a> {
    parameter_bytes: &'a dyn Fn(&str) -> usize,
    /// The numbers of expressions and of calls around the operands of each enclosing expression.
    levels: Vec<(usize, usize)>,
    bytes: usize,
}

impl Visitor for Copies<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if self.levels.is_empty() {
            self.bytes = 0;
        }
        let (levels, calls) = self.levels.last().copied().unwrap_or_default();
        let text_bytes = match expr {
            Expr::Value(literal) => match &literal.value {
                Value::Placeholder(name) => (self.parameter_bytes)(name),
                Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => text.len(),
                Value::DollarQuotedString(text) => text.value.len(),
                _ => TEXT_BYTES,
            },
            _ => TEXT_BYTES,
        };
        self.bytes += copied_bytes(text_bytes, levels) + copied_bytes(NODE_BYTES, calls);
        self.levels.push(match expr {
            Expr::Nested(_)
            | Expr::BinaryOp {
                op: BinaryOperator::And | BinaryOperator::Or,
                ..
            } => (levels, calls),
            Expr::Function(_) => (levels + 1, calls + 1),
            _ => (levels + 1, calls),
        });
        match self.bytes > COPIED_BYTES_MAX {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.levels.pop();
        ControlFlow::Continue(())
    }
}
