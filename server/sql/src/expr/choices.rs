//! Compiles CASE, and finds the type of the expressions that return one of their operands.

use kalam_link_core::{DataType, Value};
use sqlparser::ast;

use super::compile::{Compiler, cast_to, constant, needs_planner};
use super::operand_types::{Purpose, UUID, unify_branches, unify_compared};
use super::result_types::union_type;
use super::{Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::scalar_functions::Function;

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
        let mut results = self.operands(&result_exprs, Purpose::ExactResult)?;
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
        let (mut results, ty) = self.unify_choices(results, union_type, ast)?;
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
        common: fn(DataType, DataType) -> Option<DataType>,
        ast: &ast::Expr,
    ) -> Result<(Vec<TypedNode>, Ty), Error> {
        if choices.iter().any(|choice| choice.ty == UUID) && !self.use_revised_rules() {
            return Err(needs_planner(ast));
        }
        let is_json = |choice: &TypedNode| choice.ty == Ty::Known(DataType::Json);
        let is_literal = |choice: &TypedNode| {
            matches!(
                choice.node,
                Node::Constant(Value::Text(_) | Value::Null) | Node::Parameter { .. }
            )
        };
        self.last_choice_is_json = choices.iter().any(is_json)
            && choices
                .iter()
                .all(|choice| is_json(choice) || is_literal(choice));
        unify_branches(choices, common, ast)
    }

    /// Compiles an operand whose meaning depends on whether it is JSON. `coalesce(tags, '[]')` has the type TEXT, but
    /// counts as JSON here.
    pub(super) fn operand_keeping_json(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        let operand = self.operand(ast)?;
        let is_choice = matches!(
            operand.node,
            Node::Case { .. }
                | Node::Call {
                    function: Function::Coalesce | Function::NullIf,
                    ..
                }
        );
        if is_choice && self.last_choice_is_json {
            return cast_to(operand, DataType::Json, OnFailure::Error, ast);
        }
        Ok(operand)
    }
}
