//! Decides whether a new default, CHECK constraint or generated column gets the flag `is_corrected`.
//!
//! With the flag, the expression has the same results as in a statement. Without it, the expression keeps those of older
//! servers. The flag raises the storage format, so only an expression whose results can differ gets it.

use std::mem::discriminant;

use kalam_link_core::{DataType, Value};
use kalam_model::{ColumnDef, TableDef};

use crate::check_constraint::{CheckCondition, compile_check};
use crate::column_defaults::{compile_default_as, compile_generation};
use crate::expr::{Expr, Node, Ty, TypedNode};
use crate::functions::tsearch;
use crate::parse::parse_expr;

#[must_use]
pub fn default_is_corrected(column: &ColumnDef) -> bool {
    is_affected(|is_corrected| compile_default_as(column, is_corrected).ok()?)
}

#[must_use]
pub fn generation_is_corrected(column: &ColumnDef, table: &TableDef) -> bool {
    is_affected(|is_corrected| {
        compile_generation(column.generation()?, column, table, is_corrected).ok()
    })
}

#[must_use]
pub fn check_is_corrected(sql: &str, table: &TableDef) -> bool {
    is_affected(|is_corrected| compile_check(&parse_expr(sql).ok()?, table, is_corrected).ok())
        && CheckCondition::compile(sql, table, true).is_ok()
}

/// Returns whether an expression compiles with and without the flag, and may then have different results.
fn is_affected(compile: impl Fn(bool) -> Option<Expr>) -> bool {
    (compile(false).zip(compile(true))).is_some_and(|(old, new)| may_differ(&old.root, &new.root))
}

fn may_differ(old: &TypedNode, new: &TypedNode) -> bool {
    let is_float = matches!(new.ty, Ty::Known(DataType::Float | DataType::Double));
    let differs = match (&old.node, &new.node) {
        (Node::Constant(old), Node::Constant(new)) => old != new,
        (Node::Call { function: old, .. }, Node::Call { function: new, .. }) => old != new,
        (
            Node::Arithmetic {
                checks_floats: old, ..
            },
            Node::Arithmetic {
                checks_floats: new, ..
            },
        ) => is_float && old != new,
        (
            Node::Cast {
                rounds_time: old,
                input,
                ..
            },
            Node::Cast {
                rounds_time: new, ..
            },
        ) => old != new && input.ty.may_be_text(),
        (Node::Shared(old), Node::Shared(call)) => {
            let (name, last) = (call.function.name(), call.arguments.last());
            let is_base64 = |own: &TypedNode| match &own.node {
                Node::Constant(format) => *format == Value::Text("base64".to_owned()),
                _ => true,
            };
            // Whether a pattern matches does not depend on which match is preferred.
            let finds_match =
                call.function.takes_pattern() && new.ty != Ty::Known(DataType::Boolean);
            old.function != call.function
                || (old.compatibility.keeps_results() && (is_float || finds_match))
                || (name == "encode" && last.is_some_and(is_base64))
                || (tsearch::is_function(name) && name.contains("to_ts"))
        }
        (old, new) => discriminant(old) != discriminant(new),
    };
    let (old_parts, new_parts) = (old.children(), new.children());
    differs
        || old.ty != new.ty
        || old_parts.len() != new_parts.len()
        || (old_parts.into_iter().zip(new_parts)).any(|(old, new)| may_differ(old, new))
}
