//! Compiles vector functions and operators. Those without an EMBEDDING operand are left to the planner.

use kalam_link_core::DataType;
use kalam_search::Metric;
use sqlparser::ast;

use super::compile::{Compiler, cast_to, needs_planner};
use super::{Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::scalar_functions::Function;

impl Compiler<'_> {
    /// Compiles a distance. One operand must be an EMBEDDING, and a string or parameter is cast to its type.
    pub(super) fn distance(
        &mut self,
        metric: Metric,
        [left, right]: [&ast::Expr; 2],
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let operands = [self.expr(left)?, self.expr(right)?];
        let embedding = operands
            .iter()
            .filter_map(|operand| operand.ty.known())
            .find(|data_type| matches!(data_type, DataType::Embedding(_)))
            .ok_or_else(|| needs_planner(ast))?;
        let arguments = operands
            .into_iter()
            .map(|operand| cast_to(operand, embedding, OnFailure::Error, ast))
            .collect::<Result<_, _>>()?;
        Ok(TypedNode {
            node: Node::Call {
                function: Function::Distance(metric),
                arguments,
            },
            ty: Ty::Known(DataType::Double),
        })
    }
}
