//! Compiles `||`, which merges JSON documents and concatenates everything else as text.

use kalam_functions::coerce::check_json;
use kalam_functions::json_operators::is_json_container;
use kalam_link_core::{DataType, Value};
use sqlparser::ast;

use super::compile::{Compiler, cast_to, has_text_form, needs_planner};
use super::json_operands::JSON;
use super::{Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::functions::operators;
use crate::scalar_functions::simple_call;

impl Compiler<'_> {
    pub(super) fn concat(
        &mut self,
        left: &ast::Expr,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        if self.joins_tsvectors(left, right) {
            let concat = crate::functions::named(crate::functions::tsearch::CONCAT);
            return self.shared_call(concat, &[left, right], ast);
        }
        let first = self.printed(left)?;
        let first_holds_json = self.holds_json(&first, left);
        let mut operands = [first, self.printed(right)?];
        let [left_type, right_type] = operands.each_ref().map(TypedNode::argument_type);
        if let Some(function) =
            operators::binary(&ast::BinaryOperator::StringConcat, left_type, right_type)
        {
            return self.shared(function, operands.into(), ast);
        }
        let mut holds_json = [first_holds_json, self.holds_json(&operands[1], right)];
        // COALESCE returns TEXT, but `coalesce(settings, '{}') || …` is the usual way to extend a nullable column.
        let extends_column = self.is_json_column_with_default(left);
        holds_json[0] |= extends_column;
        for (side, other) in [(0, 1), (1, 0)] {
            if holds_json[other] && is_json_scalar(&operands[side]) {
                operands[side] = cast_to(
                    operands[side].clone(),
                    DataType::Json,
                    OnFailure::Error,
                    ast,
                )?;
            }
        }
        for (side, other) in [(0, 1), (1, 0)] {
            let other_is_json = may_be_json(&operands[other]);
            let is_choice = holds_json[side]
                && operands[side].ty != JSON
                && !matches!(operands[side].node, Node::Concat(_));
            if (side == 0 && extends_column && other_is_json)
                || (is_choice && (other_is_json || holds_json[other]))
            {
                operands[side] = cast_to(
                    operands[side].clone(),
                    DataType::Json,
                    OnFailure::Error,
                    ast,
                )?;
            }
        }
        concatenation(operands, ast)
    }

    fn is_json_column_with_default(&mut self, ast: &ast::Expr) -> bool {
        let ast::Expr::Function(function) = ast else {
            return false;
        };
        simple_call(function).is_some_and(|(name, arguments)| match arguments[..] {
            [
                column @ (ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_)),
                _,
                ..,
            ] => name == "coalesce" && self.expr(column).is_ok_and(|column| column.ty == JSON),
            _ => false,
        })
    }
}

/// Builds the node for two compiled operands. If its type depends on parameters, it stays unknown until they are bound.
pub(super) fn concatenation(operands: [TypedNode; 2], ast: &ast::Expr) -> Result<TypedNode, Error> {
    let types = [operands[0].ty, operands[1].ty];
    let one_is_text = types.iter().any(|ty| ty.may_be_text());
    let all_have_text = types.iter().all(|ty| ty.known().is_none_or(has_text_form));
    if !one_is_text || !all_have_text {
        return Err(needs_planner(ast));
    }
    let has_json = operands.iter().any(|operand| {
        operand.ty == JSON || (operand.ty == Ty::Unknown && matches!(operand.node, Node::Concat(_)))
    });
    let ty = match has_json && operands.iter().all(may_be_json) {
        true if types.contains(&Ty::Unknown) => Ty::Unknown,
        true => JSON,
        false => Ty::Known(DataType::Text),
    };
    Ok(TypedNode {
        node: Node::Concat(Box::new(operands)),
        ty,
    })
}

/// Returns whether `operand` is a string constant with a JSON value other than an object or an array.
pub(crate) fn is_json_scalar(operand: &TypedNode) -> bool {
    matches!(&operand.node, Node::Constant(Value::Text(text)) if check_json(text).is_ok() && !is_json_container(text))
}

fn may_be_json(operand: &TypedNode) -> bool {
    match &operand.node {
        Node::Constant(Value::Text(text)) => is_json_container(text),
        _ => matches!(operand.ty, JSON | Ty::Unknown),
    }
}

/// Returns the two documents to merge, if `values` are JSON. One operand must have the JSON type. The other may be a
/// literal that contains an object or array, or a parameter that contains any JSON.
pub(crate) fn json_operands<'v>(
    operands: &[TypedNode; 2],
    values: [&'v Value; 2],
) -> Option<[&'v str; 2]> {
    let read = |side: usize| match (&operands[side].node, values[side]) {
        (Node::Parameter { .. }, Value::Json(text) | Value::Text(text)) => {
            check_json(text).is_ok().then_some((text.as_str(), false))
        }
        (Node::Constant(_), Value::Text(text)) => {
            is_json_container(text).then_some((text.as_str(), false))
        }
        (_, Value::Json(text)) => Some((text.as_str(), true)),
        _ => None,
    };
    let ((left, left_is_typed), (right, right_is_typed)) = (read(0)?, read(1)?);
    (left_is_typed || right_is_typed).then_some([left, right])
}
