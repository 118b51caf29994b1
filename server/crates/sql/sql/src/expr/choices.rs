//! Compiles CASE, and finds the type of the expressions that return one of their operands.

use kalam_functions::result_types::{is_text, union_type};
use kalam_link_core::{DataType, Value};
use sqlparser::ast;

use super::compile::{Compiler, constant, needs_planner};
use super::json_operands::JSON;
use super::operand_types::{Purpose, UUID, unify_branches, unify_compared};
use super::{Node, Ty, TypedNode};
use crate::error::Error;

impl TypedNode {
    /// Returns whether the node returns one of several UUIDs.
    pub(super) fn is_uuid_choice(&self) -> bool {
        match &self.node {
            Node::Case { .. } => self.ty == UUID,
            Node::Call { function, .. } => self.ty == UUID && function.common_type().is_some(),
            _ => false,
        }
    }
}

impl Compiler<'_> {
    pub(super) fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        conditions: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let declared_before = self.uses.declared_decimals;
        let when_exprs: Vec<_> = operand
            .into_iter()
            .chain(conditions.iter().map(|when| &when.condition))
            .collect();
        let mut whens = self.operands(&when_exprs, Purpose::Comparison)?;
        self.uses.declared_decimals = declared_before;
        let result_exprs: Vec<_> = conditions
            .iter()
            .map(|when| &when.result)
            .chain(otherwise)
            .collect();
        let (mut results, holds_json) =
            self.operands_noting_json(&result_exprs, Purpose::Choice)?;
        results.resize_with(conditions.len() + 1, || constant(Value::Null));
        let operand = match operand {
            None if whens.iter().all(|when| when.ty.may_be_boolean()) => None,
            None => return Err(needs_planner(ast)),
            Some(_) => {
                let operand = whens.remove(0);
                let (unified, operand) = unify_compared(whens, operand, ast)?;
                whens = unified;
                Some(Box::new(operand))
            }
        };
        if results
            .iter()
            .any(|result| result.ty.known().is_some_and(is_text))
        {
            self.keep_decimal_points(&mut results, ast)?;
        }
        let (mut results, ty) = self.unify_choices(results, &holds_json, union_type, ast)?;
        let otherwise = Box::new(results.pop().ok_or_else(|| needs_planner(ast))?);
        let branches = whens.into_iter().zip(results).collect();
        Ok(TypedNode {
            node: Node::Case {
                operand,
                branches,
                otherwise,
            },
            ty,
        })
    }

    /// Casts alternative results to their common type, and notes whether they are all JSON.
    pub(super) fn unify_choices(
        &mut self,
        choices: Vec<TypedNode>,
        holds_json: &[bool],
        common: fn(DataType, DataType) -> Option<DataType>,
        ast: &ast::Expr,
    ) -> Result<(Vec<TypedNode>, Ty), Error> {
        if choices.iter().any(|choice| choice.ty == UUID) && !self.use_revised_rules() {
            return Err(needs_planner(ast));
        }
        let is_json = Vec::from_iter(choices.iter().zip(holds_json).map(|(choice, holds_json)| {
            choice.ty == JSON || (*holds_json && self.use_revised_rules())
        }));
        let is_literal = |choice: &TypedNode| {
            matches!(
                choice.node,
                Node::Constant(Value::Text(_) | Value::Null) | Node::Parameter { .. }
            )
        };
        self.last_choice_is_json = is_json.contains(&true)
            && choices
                .iter()
                .zip(is_json)
                .all(|(choice, is_json)| is_json || is_literal(choice));
        unify_branches(choices, common, ast)
    }
}
