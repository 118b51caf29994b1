//! Finds the types of the parameters in the usual positions, so that a client can prepare a direct read without the planner.

use kalam_link_core::DataType;
use kalam_sql::ast::{BinaryOperator as Op, Expr, UnaryOperator};
use kalam_sql::{Limit, ParameterType};

use super::Compiler;

impl Compiler<'_, '_> {
    /// Records the parameters that a condition compares with a column, or uses as a pattern.
    pub(super) fn note_compared_parameters(
        &mut self,
        condition: &Expr,
        column_type: &dyn Fn(&Expr) -> Option<ParameterType>,
    ) {
        let mut pending = vec![condition];
        while let Some(part) = pending.pop() {
            match part {
                Expr::Nested(inner)
                | Expr::UnaryOp {
                    op: UnaryOperator::Not,
                    expr: inner,
                } => pending.push(inner),
                Expr::BinaryOp {
                    left,
                    op: Op::And | Op::Or,
                    right,
                } => pending.extend([&**right, &**left]),
                Expr::BinaryOp {
                    left,
                    op: Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq,
                    right,
                } => {
                    self.note_parameters([&**right], || column_type(left));
                    self.note_parameters([&**left], || column_type(right));
                }
                Expr::InList { expr, list, .. } => self.note_parameters(list, || column_type(expr)),
                Expr::Between {
                    expr, low, high, ..
                } => self.note_parameters([&**low, &**high], || column_type(expr)),
                Expr::Like { pattern, .. } | Expr::ILike { pattern, .. } => {
                    self.note_parameters([&**pattern], || Some(DataType::Text.into()));
                }
                _ => {}
            }
        }
    }

    /// Records the parameters of LIMIT and OFFSET.
    pub(super) fn note_row_counts(&mut self) {
        for count in [self.current.block.limit, self.current.block.offset] {
            if let Some(Limit::Parameter(index)) = count {
                self.parameter_types.push((index, DataType::BigInt.into()));
            }
        }
    }

    fn note_parameters<'e>(
        &mut self,
        operands: impl IntoIterator<Item = &'e Expr>,
        expected: impl Fn() -> Option<ParameterType>,
    ) {
        let typed = |operand| Some((kalam_sql::parameter_index(operand)?, expected()?));
        self.parameter_types
            .extend(operands.into_iter().filter_map(typed));
    }
}
