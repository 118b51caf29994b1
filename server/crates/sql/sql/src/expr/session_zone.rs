//! Applies the session's time zone to row expressions. [`session_zone`] selects the operations, as it does for the planner.

use kalam_link_core::{DataType, Value};
use kalam_model::ColumnDef;
use sqlparser::ast;

use super::compile::{constant, needs_planner};
use super::shared_call::SharedCall;
use super::{Node, Ty, TypedNode};
use crate::error::Error;
use crate::functions::session_zone::{self, CallChange, TO_INSTANT};
use crate::functions::time_zones::Zone;
use crate::functions::{Function, Type};

/// Converts a value for assignment to `column` in a session with this zone.
#[inline]
pub fn assign_in_zone(zone: Zone, value: Value, column: &ColumnDef) -> Result<Value, Error> {
    if zone == Zone::UTC {
        return Ok(value);
    }
    let element = column.declared.as_ref().and_then(|own| own.element_type());
    zone.assign(value, element.unwrap_or(column.data_type))
}

/// Prepares a value for a cast to `target`.
pub(super) fn before_cast(
    input: TypedNode,
    target: DataType,
    ast: &ast::Expr,
) -> Result<TypedNode, Error> {
    let Some(zone) = Zone::of_session() else {
        return Ok(input);
    };
    let function = match (input.ty, target) {
        (Ty::Unknown, DataType::DateTime) => Some(&TO_INSTANT),
        _ => session_zone::before_cast(input.argument_type(), target),
    };
    match function {
        Some(function) => call(function, vec![input], zone, ast),
        None => Ok(input),
    }
}

/// Prepares an array or one of its elements for a conversion to the element type `target`.
pub(super) fn before_array_cast(
    input: TypedNode,
    target: DataType,
    ast: &ast::Expr,
) -> Result<TypedNode, Error> {
    match input.ty {
        Ty::Array(own) if session_zone::before_cast(Type::Of(own), target).is_some() => {
            Err(needs_planner(ast))
        }
        // A parameter can be a whole array, to which the listener has applied the zone.
        Ty::Unknown => Ok(input),
        _ => before_cast(input, target, ast),
    }
}

/// Converts the operands of a comparison or a choice, if one of them is an instant.
pub(super) fn unify_instants(operands: &mut [TypedNode], ast: &ast::Expr) -> Result<(), Error> {
    let is_instant = |own: &TypedNode| own.ty == Ty::Known(DataType::DateTime);
    if Zone::of_session().is_some() && operands.iter().any(is_instant) {
        for operand in operands {
            *operand = before_cast(operand.clone(), DataType::DateTime, ast)?;
        }
    }
    Ok(())
}

/// Converts the arguments of a call. Returns the whole call, if the zone needs another function.
pub(super) fn resolve_call(
    name: &str,
    arguments: &mut Vec<TypedNode>,
    ast: &ast::Expr,
) -> Result<Option<TypedNode>, Error> {
    let Some(zone) = Zone::of_session() else {
        return Ok(None);
    };
    let field = match arguments.first().map(|first| &first.node) {
        Some(Node::Constant(Value::Text(field))) => Some(field.as_str()),
        // The planner knows the value of a parameter.
        _ if name == "date_part" => return Err(needs_planner(ast)),
        _ => None,
    };
    let types = Vec::from_iter(arguments.iter().map(TypedNode::argument_type));
    match session_zone::for_call(name, &types, field) {
        Some(CallChange::Function(function)) => {
            return call(function, std::mem::take(arguments), zone, ast).map(Some);
        }
        Some(CallChange::Arguments(functions)) => {
            for (argument, function) in arguments.iter_mut().zip(functions) {
                if let Some(function) = function {
                    *argument = call(function, vec![argument.clone()], zone, ast)?;
                }
            }
        }
        None => {}
    }
    Ok(None)
}

fn call(
    function: &'static Function,
    mut arguments: Vec<TypedNode>,
    zone: Zone,
    ast: &ast::Expr,
) -> Result<TypedNode, Error> {
    arguments.push(constant(Value::BigInt(zone.code())));
    SharedCall::new(function).with_arguments(arguments, ast)
}
