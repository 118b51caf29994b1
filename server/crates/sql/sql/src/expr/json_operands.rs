//! Recognises the operands that hold JSON, and compares them by value.
//!
//! `coalesce(tags, '[]')` and similar expressions have the type TEXT, but count as JSON here.

use kalam_link_core::DataType;
use sqlparser::ast;

use super::compile::{Compiler, cast_to};
use super::operand_types::to_comparable;
use super::origin::Origin;
use super::shared_call::SharedCall;
use super::{Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::functions::JSON_ORDER_KEY;
use crate::scalar_functions::simple_call;

pub(super) const JSON: Ty = Ty::Known(DataType::Json);

impl Compiler<'_> {
    /// Returns whether `operand`, which is the expression that was compiled last, holds JSON.
    pub(super) fn holds_json(&self, operand: &TypedNode, ast: &ast::Expr) -> bool {
        let extends_json = operand.ty == Ty::Unknown && matches!(operand.node, Node::Concat(_));
        operand.ty.known() == Some(DataType::Json)
            || extends_json
            || (self.last_choice == Origin::Json && is_choice(ast))
    }

    /// Compiles an operand whose meaning depends on whether it is JSON.
    pub(super) fn operand_keeping_json(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        let operand = self.operand(ast)?;
        if self.last_choice == Origin::Json && is_choice(ast) {
            return cast_to(operand, DataType::Json, OnFailure::Error, ast);
        }
        Ok(operand)
    }

    /// Replaces compared strings with their order keys, if one of them holds JSON.
    pub(super) fn compare_json_by_value(
        &mut self,
        operands: &mut [TypedNode],
        origins: &[Option<Origin>],
        written: &[&ast::Expr],
    ) -> Result<(), Error> {
        if let Some(first) = origins.iter().position(|own| *own == Some(Origin::Json))
            && operands.iter().all(|operand| operand.ty.may_be_text())
        {
            let parameter_type = operands[first].ty.known();
            for (operand, ast) in operands.iter_mut().zip(written) {
                let value = to_comparable(operand.clone(), parameter_type, ast)?;
                *operand = SharedCall::new(&JSON_ORDER_KEY).with_arguments(vec![value], ast)?;
            }
        }
        Ok(())
    }
}

/// Returns whether an expression returns one of its operands.
pub(super) fn is_choice(ast: &ast::Expr) -> bool {
    match ast {
        ast::Expr::Nested(inner) => is_choice(inner),
        ast::Expr::Function(function) => simple_call(function).is_some_and(|(name, _)| {
            matches!(
                name.as_str(),
                "coalesce" | "nvl" | "ifnull" | "nullif" | "greatest" | "least"
            )
        }),
        _ => matches!(ast, ast::Expr::Case { .. }),
    }
}
