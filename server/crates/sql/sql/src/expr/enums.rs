//! Finds the enum type of an expression, and compares labels by their position. The values themselves are TEXT.
//!
//! There is no catalog here, so a cast compiles only if a column in scope has its type. Other casts need the planner.

use std::sync::Arc;

use kalam_link_core::{DataType, Value};
use kalam_model::{ColumnDef, EnumType};
use sqlparser::ast;

use super::compile::{Compiler, constant, require};
use super::shared_call::SharedCall;
use super::{ColumnScope, Node, Ty, TypedNode};
use crate::enum_names::{inline_type, qualify, stored_type, written_name};
use crate::error::Error;
use crate::functions::Function;
use crate::functions::enums::{ENUM_POSITION, TO_ENUM, find_label};
use crate::functions::syntax::{array_comparison_as_list, is_list_of_strings, without_parentheses};
use crate::scalar_functions;
use crate::scalar_functions::simple_call;
use crate::type_names::element_type;

/// Returns the sort key of a value of an enum type.
pub(super) fn enum_position(
    value: TypedNode,
    of: &EnumType,
    ast: &ast::Expr,
) -> Result<TypedNode, Error> {
    if of.is_citext() {
        return Ok(fold_case(value));
    }
    call(&ENUM_POSITION, value, of, ast)
}

/// Casts the operand of a comparison with an array of TEXT to that type, so that citext respects case.
pub(super) fn with_text_operand(ast: &ast::Expr) -> Option<ast::Expr> {
    let mut list = array_comparison_as_list(ast).filter(is_list_of_strings)?;
    if let ast::Expr::InList { expr, .. } = &mut list {
        **expr = ast::Expr::Cast {
            kind: ast::CastKind::Cast,
            expr: expr.clone(),
            data_type: ast::DataType::Text,
            format: None,
        };
    }
    Some(list)
}

fn fold_case(value: TypedNode) -> TypedNode {
    TypedNode {
        node: Node::Call {
            function: scalar_functions::Function::Lower,
            arguments: vec![value],
        },
        ty: Ty::Known(DataType::Text),
    }
}

impl Compiler<'_> {
    /// Returns the enum type of an expression, or of its elements.
    pub(super) fn enum_of(&self, ast: &ast::Expr) -> Option<Arc<EnumType>> {
        use ast::Expr as E;
        if let Some(operand) = self.resolved(ast) {
            return operand.sql_type.enum_type().cloned();
        }
        let column = |name: &ast::Ident| {
            let mut columns = self.typed_columns().iter();
            columns
                .find_map(|own| own.enum_type().filter(|_| own.name == crate::fold(name)))
                .cloned()
        };
        match ast {
            E::Identifier(name) => column(name),
            E::CompoundIdentifier(parts) => column(parts.last()?),
            E::Nested(inner) => self.enum_of(inner),
            E::CompoundFieldAccess { root, .. } => self.element_enum(root),
            E::Cast { data_type, .. } => self.named_enum(data_type),
            E::Array(array) => self.first_enum(&array.elem),
            E::Case {
                conditions,
                else_result,
                ..
            } => self.first_enum(
                conditions
                    .iter()
                    .map(|when| &when.result)
                    .chain(else_result.as_deref()),
            ),
            E::Function(function) => match simple_call(function)? {
                (name, arguments) if matches!(&*name, "coalesce" | "nvl" | "ifnull" | "nullif") => {
                    self.first_enum(arguments)
                }
                _ => None,
            },
            _ => None,
        }
    }

    pub(super) fn is_citext(&self, ast: &ast::Expr) -> bool {
        self.enum_of(ast).is_some_and(|of| of.is_citext())
    }

    /// Returns the enum type of the elements of an array, which may be computed.
    pub(super) fn element_enum(&self, array: &ast::Expr) -> Option<Arc<EnumType>> {
        let parts = match array {
            _ if self.resolved(array).is_some() => return self.enum_of(array),
            ast::Expr::Nested(inner) => vec![&**inner],
            ast::Expr::BinaryOp { left, right, .. } => vec![&**left, &**right],
            ast::Expr::Function(function) => simple_call(function)?.1,
            _ => return self.enum_of(array),
        };
        parts.into_iter().find_map(|part| self.element_enum(part))
    }

    pub(super) fn first_enum<'e>(
        &self,
        written: impl IntoIterator<Item = &'e ast::Expr>,
    ) -> Option<Arc<EnumType>> {
        written.into_iter().find_map(|ast| self.enum_of(ast))
    }

    /// Returns the enum type that a cast names, also as the element type of an array.
    pub(super) fn named_enum(&self, written: &ast::DataType) -> Option<Arc<EnumType>> {
        let Some(name) = written_name(element_type(written).unwrap_or(written)) else {
            return inline_type(written);
        };
        if *name.name == *EnumType::CITEXT
            && self.typed_columns().iter().all(|own| {
                own.enum_type()
                    .is_none_or(|of| *of.id.name != *EnumType::CITEXT || of.is_citext())
            })
        {
            return Some(EnumType::citext());
        }
        let resolved = match self.scope {
            ColumnScope::Resolved(operands) => *operands,
            _ => &[],
        };
        let known = self.typed_columns().iter().filter_map(ColumnDef::enum_type);
        let mut found = known
            .chain(resolved.iter().filter_map(|own| own.sql_type.enum_type()))
            .filter(|of| qualify(&name, &of.id.namespace) == of.id);
        found
            .next()
            .filter(|first| found.all(|other| other.id == first.id))
            .cloned()
    }

    pub(super) fn enum_cast(
        &mut self,
        inner: &ast::Expr,
        written: &ast::DataType,
        of: &EnumType,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let text = self.cast(&ast::CastKind::Cast, inner, &stored_type(written), ast)?;
        if of.is_citext() {
            Ok(text)
        } else {
            call(&TO_ENUM, text, of, ast)
        }
    }

    /// Replaces the operands of `<` or BETWEEN with their positions, if one of them is an enum.
    pub(super) fn order_enums(
        &self,
        operands: &mut [TypedNode],
        written: &[&ast::Expr],
    ) -> Result<(), Error> {
        if let Some(of) = self
            .first_enum(written.iter().copied())
            .filter(|of| !of.is_citext())
        {
            for (operand, ast) in operands.iter_mut().zip(written) {
                *operand = enum_position(operand.clone(), &of, ast)?;
            }
        }
        Ok(())
    }

    /// Checks the constants and parameters that are compared with an enum. Columns stay bare, so that indexes apply.
    /// Converts citext operands to lower case.
    pub(super) fn check_labels(
        &self,
        operands: &mut [TypedNode],
        written: &[&ast::Expr],
    ) -> Result<(), Error> {
        if written.iter().any(|ast| self.is_citext(ast)) {
            // As in PostgreSQL, a comparison with a value of the type TEXT respects case.
            if operands.iter().all(may_be_label)
                && written.iter().all(|ast| {
                    self.is_citext(ast) || matches!(without_parentheses(ast), ast::Expr::Value(_))
                })
            {
                operands
                    .iter_mut()
                    .for_each(|operand| *operand = fold_case(operand.clone()));
            }
        } else if let Some(of) = self.first_enum(written.iter().copied())
            && operands.iter().all(may_be_label)
        {
            for (operand, ast) in operands.iter_mut().zip(written) {
                if matches!(operand.node, Node::Constant(_) | Node::Parameter { .. }) {
                    *operand = call(&TO_ENUM, operand.clone(), &of, ast)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn typed_columns(&self) -> &[ColumnDef] {
        match self.scope {
            ColumnScope::Table { table, .. } | ColumnScope::TableAndExcluded { table, .. } => {
                &table.columns
            }
            ColumnScope::TypesOf(columns) => columns,
            ColumnScope::None | ColumnScope::Resolved(_) => &[],
        }
    }
}

const fn may_be_label(value: &TypedNode) -> bool {
    matches!(value.ty, Ty::Known(DataType::Text) | Ty::Unknown | Ty::Null)
}

fn call(
    function: &'static Function,
    value: TypedNode,
    of: &EnumType,
    ast: &ast::Expr,
) -> Result<TypedNode, Error> {
    require(may_be_label(&value), ast)?;
    if let Node::Constant(Value::Text(text)) = &value.node {
        find_label(of, text)?;
    }
    SharedCall::new(function).with_arguments(vec![value, constant(Value::Text(of.encode()))], ast)
}
