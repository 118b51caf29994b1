//! Compiles CASE, and finds the type of the expressions that return one of their operands.

use kalam_functions::result_types::{is_decimal, is_integer, rounds_decimals_to_float, union_type};
use kalam_link_core::{DataType, Value};
use sqlparser::ast;

use super::compile::{Compiler, cast_to, constant, needs_planner};
use super::json_operands::JSON;
use super::operand_types::{Purpose, UUID, unify_branches, unify_compared};
use super::origin::Origin;
use super::sql_type::SqlType;
use super::untyped_operands::read_numbers;
use super::{Node, OnFailure, ResolvedOperand, Ty, TypedNode};
use crate::error::Error;
use crate::params::parameter_index;
use crate::scalar_functions::simple_call;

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
        let (mut results, mut origins) =
            self.operands_with_origins(&result_exprs, Purpose::Choice)?;
        origins.resize(conditions.len() + 1, None);
        results.resize_with(conditions.len() + 1, || constant(Value::Null));
        let is_untyped = Vec::from_iter(origins.iter().map(Option::is_none));
        read_numbers(&mut results, &is_untyped);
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
        let (mut results, ty) = self.unify_choices(results, &origins, union_type, ast)?;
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

    /// Casts alternative results to their common type, and notes the kind of strings that they hold.
    pub(super) fn unify_choices(
        &mut self,
        mut choices: Vec<TypedNode>,
        origins: &[Option<Origin>],
        common: fn(DataType, DataType) -> Option<DataType>,
        ast: &ast::Expr,
    ) -> Result<(Vec<TypedNode>, Ty), Error> {
        self.last_choice = match origins.iter().flatten().copied().reduce(Origin::common) {
            _ if self.are_json(&choices, origins) => Origin::Json,
            Some(origin @ (Origin::Uuid | Origin::Char)) => origin,
            _ => Origin::Plain,
        };
        let name = call_parts(ast).map(|(name, _)| name).unwrap_or_default();
        if self.last_choice.is_string() || !matches!(&*name, "nvl" | "ifnull") {
            self.type_alternatives(&mut choices, origins, ast)?;
        } else {
            // As in CASE, a string that is no number converts the other argument of `nvl` to a string.
            let is_untyped = Vec::from_iter(origins.iter().map(Option::is_none));
            read_numbers(&mut choices, &is_untyped);
        }
        if name != "nullif" {
            round_decimals(&mut choices, ast)?;
        }
        unify_branches(choices, common, ast)
    }

    /// Returns whether the choices are JSON values, apart from constants and parameters.
    fn are_json(&mut self, choices: &[TypedNode], origins: &[Option<Origin>]) -> bool {
        let is_json = Vec::from_iter(
            choices
                .iter()
                .zip(origins)
                .map(|(choice, origin)| choice.ty == JSON || *origin == Some(Origin::Json)),
        );
        let is_literal = |choice: &TypedNode| {
            matches!(
                choice.node,
                Node::Constant(Value::Text(_) | Value::Null) | Node::Parameter { .. }
            )
        };
        is_json.contains(&true)
            && choices
                .iter()
                .zip(is_json)
                .all(|(choice, is_json)| is_json || is_literal(choice))
    }
}

/// Returns the type that a call such as `coalesce(n, $1)` has if its parameters are values of the columns' kind. The JSON
/// value of a parameter can select another type, so the caller must check the type of the bound expression.
pub(super) fn expected_type(ast: &ast::Expr, operands: &[ResolvedOperand]) -> Option<SqlType> {
    let (_, arguments) =
        call_parts(ast).filter(|(name, _)| matches!(&**name, "coalesce" | "greatest" | "least"))?;
    let mut types = (arguments.into_iter())
        .filter(|argument| parameter_index(argument).is_none())
        .map(|argument| Some(&operands.iter().find(|own| own.ast == *argument)?.sql_type));
    let first = types.next()??;
    types.all(|own| own == Some(first)).then_some(())?;
    match *first {
        SqlType::Stored(own, origin) if is_integer(own) => {
            Some(SqlType::Stored(DataType::BigInt, origin))
        }
        SqlType::Stored(DataType::Boolean | DataType::Text, Origin::Plain)
        | SqlType::Stored(DataType::Double, Origin::Declared) => Some(first.clone()),
        _ => None,
    }
}

fn call_parts(ast: &ast::Expr) -> Option<(String, Vec<&ast::Expr>)> {
    match ast {
        ast::Expr::Function(call) => simple_call(call),
        _ => None,
    }
}

/// Rounds the decimals that are alternatives to a FLOAT, so that they equal the same numbers in its column.
fn round_decimals(choices: &mut [TypedNode], ast: &ast::Expr) -> Result<(), Error> {
    if rounds_decimals_to_float(choices.iter().filter_map(|own| own.ty.known())) {
        for decimal in (choices.iter_mut()).filter(|own| own.ty.known().is_some_and(is_decimal)) {
            let float = cast_to(decimal.clone(), DataType::Float, OnFailure::Error, ast)?;
            *decimal = cast_to(float, DataType::Double, OnFailure::Error, ast)?;
        }
    }
    Ok(())
}
