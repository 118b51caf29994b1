//! Compiles expressions that read the variables of a routine instead of a table's row.

use kalam_link_core::{DataType, Value};
use sqlparser::ast;

use super::compile::constant;
use super::origin::Origin;
use super::shared_call::json_row;
use super::sql_type::SqlType;
use super::{
    ColumnScope, EvalContext, Expr, Node, ResolvedOperand, RowValues, Ty, TypedNode, compile,
};
use crate::error::Error;
use crate::eval::Context;

/// The type of one of the values that an expression reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InputType {
    /// `None` for an untyped NULL.
    pub data_type: Option<DataType>,
    /// The element type of an array.
    pub element: Option<DataType>,
    /// Whether the value is not computed yet. Reading it fails with [`Error::MissingParameter`] and its 1-based position, so
    /// that a value in a branch that is not taken is never computed.
    pub is_pending: bool,
}

/// Compiles an expression in which `_1`, `_2`, … are the values of the current row.
pub fn compile_with_inputs(ast: &ast::Expr, inputs: &[InputType]) -> Result<Expr, Error> {
    let operand = |(index, input): (usize, &InputType)| {
        let name = ast::Expr::Identifier(ast::Ident::new(format!("_{}", index + 1)));
        let Some(data_type) = input.data_type else {
            return ResolvedOperand {
                ast: name,
                value: constant(Value::Null),
                sql_type: SqlType::Unknown,
            };
        };
        let node = match input.is_pending {
            true => Node::Cast {
                input: Box::new(TypedNode {
                    node: Node::Parameter {
                        index,
                        data_type: None,
                    },
                    ty: Ty::Unknown,
                }),
                rounds_time: false,
                target: data_type,
                on_failure: super::OnFailure::Error,
            },
            false => Node::Column(index),
        };
        let sql_type = match input.element {
            Some(element) => SqlType::Array(element, None),
            None => SqlType::computed(data_type, Origin::Declared),
        };
        ResolvedOperand {
            ast: name,
            value: TypedNode {
                node,
                ty: sql_type.ty(),
            },
            sql_type,
        }
    };
    let operands = Vec::from_iter(inputs.iter().enumerate().map(operand));
    compile(ast, &ColumnScope::Resolved(&operands))
}

/// Converts a row to a JSON object, as `to_json` does. The name of an array comes with its element type.
pub fn row_to_json<'a>(
    names: impl Iterator<Item = (&'a str, Option<DataType>)>,
    values: &[Value],
    context: &EvalContext<'_>,
) -> Result<Value, Error> {
    let columns = names
        .zip(values)
        .enumerate()
        .map(|(index, ((name, element), value))| {
            (
                name.to_owned(),
                TypedNode {
                    node: Node::Column(index),
                    ty: element.map_or_else(|| Ty::of(value), Ty::Array),
                },
            )
        });
    let call = json_row(columns, &ast::Expr::Identifier("a record".into()))?;
    let row = RowValues {
        current: values,
        ..RowValues::NONE
    };
    Ok(call
        .eval(&row, Context::for_statement(context))?
        .into_owned())
}
