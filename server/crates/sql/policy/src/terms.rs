//! Splits a condition at AND and OR, and pushes each NOT that is above a subquery down to the operands.

use kalam_sql::walk;
use sqlparser::ast::{BinaryOperator, Expr, UnaryOperator};

/// An expression or its negation.
#[derive(Clone, Copy)]
pub(crate) struct Term<'a> {
    pub expr: &'a Expr,
    pub is_negated: bool,
}

impl<'a> Term<'a> {
    pub const fn of(expr: &'a Expr) -> Self {
        Self {
            expr,
            is_negated: false,
        }
    }

    /// Returns the terms that must all be true, in source order.
    pub fn conjuncts(self) -> Vec<Self> {
        self.split(&BinaryOperator::And)
    }

    /// Returns the terms of which one must be true, in source order.
    pub fn disjuncts(self) -> Vec<Self> {
        self.split(&BinaryOperator::Or)
    }

    pub fn has_subquery(self) -> bool {
        walk::any_expression(self.expr, |expr| {
            matches!(
                expr,
                Expr::InSubquery { .. } | Expr::Exists { .. } | Expr::Subquery(_)
            )
        })
    }

    /// Returns the operands if the term is `left = right`.
    pub fn equality(self) -> Option<[&'a Expr; 2]> {
        match self.expr {
            Expr::BinaryOp {
                left,
                op: BinaryOperator::Eq,
                right,
            } if !self.is_negated => Some([&**left, &**right]),
            _ => None,
        }
    }

    /// Returns the term as an expression in parentheses.
    pub fn to_expr(self) -> Expr {
        let nested = Expr::Nested(Box::new(self.expr.clone()));
        if !self.is_negated {
            return nested;
        }
        Expr::Nested(Box::new(Expr::UnaryOp {
            op: UnaryOperator::Not,
            expr: Box::new(nested),
        }))
    }

    /// De Morgan's laws hold in SQL's three-valued logic, so a negated OR is an AND, and the reverse.
    fn split(self, operator: &BinaryOperator) -> Vec<Self> {
        let (mut parts, mut pending) = (Vec::new(), vec![self]);
        while let Some(term) = pending.pop() {
            let is_negated = term.is_negated;
            let part = |expr: &'a Expr| Self { expr, ..term };
            match term.expr {
                Expr::Nested(inner) => pending.push(part(inner)),
                Expr::UnaryOp {
                    op: UnaryOperator::Not,
                    expr,
                } if term.has_subquery() => pending.push(Self {
                    expr,
                    is_negated: !is_negated,
                }),
                Expr::BinaryOp {
                    left,
                    op: op @ (BinaryOperator::And | BinaryOperator::Or),
                    right,
                } if (op == operator) != is_negated => pending.extend([part(right), part(left)]),
                _ => parts.push(term),
            }
        }
        parts
    }
}
