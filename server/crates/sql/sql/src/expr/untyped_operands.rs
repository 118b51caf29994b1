//! Gives string literals and parameters the type of the operands that they are compared with, or are an alternative to.
//!
//! The other operands stay bare, so that indexes apply.

use kalam_functions::bytea;
use kalam_functions::result_types::{
    comparison_type, fold_types, is_type_of_untyped, untyped_numbers,
};
use kalam_link_core::{DataType, Value};
use kalam_model::DeclaredType;
use sqlparser::ast;

use super::compile::{Compiler, cast_to, constant, require};
use super::json_operands::is_choice;
use super::operand_types::{UUID, to_comparable};
use super::origin::Origin;
use super::shared_call::SharedCall;
use super::sql_type::SqlType;
use super::{ColumnScope, Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::functions::named;
use crate::functions::syntax::without_parentheses;

const TEXT: Ty = Ty::Known(DataType::Text);

impl Compiler<'_> {
    /// Returns the kind of strings that `operand` holds, or `None` if it is untyped. It must be the expression that was
    /// compiled last.
    pub(super) fn string_origin(&self, operand: &TypedNode, ast: &ast::Expr) -> Option<Origin> {
        let bare = without_parentheses(ast);
        Some(match operand.ty {
            _ if self.holds_json(operand, ast) => Origin::Json,
            TEXT | Ty::Null | Ty::Unknown if matches!(bare, ast::Expr::Value(_)) => return None,
            UUID => Origin::Uuid,
            TEXT | Ty::Unknown if is_choice(bare) => self.last_choice,
            TEXT => self.column_origin(operand, bare),
            _ => Origin::Plain,
        })
    }

    fn column_origin(&self, operand: &TypedNode, ast: &ast::Expr) -> Origin {
        match (self.scope, &operand.node) {
            _ if let Some(resolved) = self.resolved(ast) => match &resolved.sql_type {
                SqlType::Char => Origin::Char,
                other => other.origin(),
            },
            (
                ColumnScope::Table { table, .. } | ColumnScope::TableAndExcluded { table, .. },
                Node::Column(index) | Node::Outer(index),
            ) if matches!(
                ast,
                ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_)
            ) && table.columns[*index].declared == Some(DeclaredType::Char) =>
            {
                Origin::Char
            }
            _ => Origin::Plain,
        }
    }

    /// Converts the untyped operands of a choice.
    pub(super) fn type_alternatives(
        &self,
        operands: &mut [TypedNode],
        origins: &[Option<Origin>],
        ast: &ast::Expr,
    ) -> Result<(), Error> {
        let typed =
            (operands.iter().zip(origins)).filter_map(|(own, origin)| origin.and(Some(own.ty)));
        let Some(Ty::Known(target)) = fold_types(typed, comparison_type) else {
            return Ok(());
        };
        // Outside a query, a parameter may be meant for the column that the result is assigned to.
        let is_query = matches!(self.scope, ColumnScope::Resolved(_));
        for operand in untyped(operands, origins) {
            let is_parameter = matches!(operand.node, Node::Parameter { .. });
            *operand = match (self.last_choice, &operand.node) {
                _ if operand.ty == Ty::Null || (is_parameter && !is_query) => continue,
                (Origin::Char, _) => {
                    let text = cast_to(operand.clone(), DataType::Text, OnFailure::Error, ast)?;
                    trimmed(text, ast)?
                }
                (Origin::Uuid, _) if target == DataType::Text => as_uuid(operand.clone(), ast)?,
                _ if !is_type_of_untyped(target) => continue,
                (_, Node::Constant(Value::Text(text))) => read_as(text, target, ast)?,
                _ => to_comparable(operand.clone(), Some(target), ast)?,
            };
        }
        Ok(())
    }

    /// Converts the constants and parameters that are compared with a CHAR(n) or a UUID.
    pub(super) fn type_compared(
        &self,
        operands: &mut [TypedNode],
        origins: &[Option<Origin>],
        ast: &ast::Expr,
    ) -> Result<(), Error> {
        let is_uuid = |origin: &Option<Origin>| *origin == Some(Origin::Uuid);
        if origins.contains(&Some(Origin::Char)) {
            for operand in operands {
                if matches!(operand.ty, TEXT | Ty::Unknown) && !operand.reads_row() {
                    let text = to_comparable(operand.clone(), Some(DataType::Text), ast)?;
                    *operand = trimmed(text, ast)?;
                }
            }
        } else if (operands.iter().zip(origins))
            .any(|(own, origin)| is_uuid(origin) && own.ty != UUID)
        {
            for operand in untyped(operands, origins) {
                *operand = as_uuid(operand.clone(), ast)?;
            }
        } else if origins[0].is_none() && origins.iter().any(is_uuid) {
            // The comparison itself converts the other operands only if the first one is a UUID.
            let are_uuids = origins.iter().flatten().all(|own| *own == Origin::Uuid);
            for operand in untyped(operands, origins) {
                if let Node::Constant(Value::Text(text)) = &mut operand.node {
                    let read = Origin::Uuid.read_untyped(text).map(String::from);
                    if let Some(read) = read.filter(|read| *read != *text) {
                        require(are_uuids, ast)?;
                        *text = read;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Converts the untyped strings among the results of a CASE, if the other results are numbers.
pub(super) fn read_numbers(results: &mut [TypedNode], is_untyped: &[bool]) {
    let (mut strings, mut texts, mut others) = (Vec::new(), Vec::new(), Vec::new());
    for (at, result) in results.iter().enumerate() {
        match &result.node {
            _ if !is_untyped[at] => others.push(result.ty),
            Node::Constant(Value::Text(text)) => {
                strings.push(at);
                texts.push(text.as_str());
            }
            _ => {}
        }
    }
    let numbers = untyped_numbers(texts.into_iter(), others.into_iter());
    for (at, number) in strings.into_iter().zip(numbers.unwrap_or_default()) {
        results[at] = constant(number);
    }
}

fn untyped<'a>(
    operands: &'a mut [TypedNode],
    origins: &[Option<Origin>],
) -> impl Iterator<Item = &'a mut TypedNode> {
    (operands.iter_mut().zip(origins)).filter_map(|(own, origin)| origin.is_none().then_some(own))
}

fn trimmed(text: TypedNode, ast: &ast::Expr) -> Result<TypedNode, Error> {
    SharedCall::new(named("rtrim")).with_arguments(vec![text], ast)
}

/// Converts an untyped operand to the text of a UUID. The planner takes over if it is another string.
fn as_uuid(operand: TypedNode, ast: &ast::Expr) -> Result<TypedNode, Error> {
    if operand.ty == Ty::Null {
        return Ok(operand);
    }
    let uuid = to_comparable(operand, Some(DataType::Uuid), ast)?;
    cast_to(uuid, DataType::Text, OnFailure::Error, ast)
}

/// Reads a string literal as a value of the type `target`. The planner accepts further formats, and reports an error.
fn read_as(text: &str, target: DataType, ast: &ast::Expr) -> Result<TypedNode, Error> {
    if target == DataType::Bytes {
        return Ok(constant(Value::Bytes(bytea::decode(text)?)));
    }
    let text = constant(Value::Text(text.to_owned()));
    let value = cast_to(text, target, OnFailure::Error, ast)?;
    require(matches!(value.node, Node::Constant(_)), ast)?;
    Ok(value)
}
