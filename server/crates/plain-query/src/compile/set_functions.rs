//! Compiles the set-returning functions in FROM, and the numbering of their rows.

use kalam_link_core::DataType;
use kalam_model::Field;
use kalam_sql::expr_tree::{Node, Ty, TypedNode};
use kalam_sql::query_shape::JoinKind;
use kalam_sql::set_function::{Elements, SetFunctionCall};
use sqlparser::ast;

use super::Compiler;
use super::names::SourceColumn;
use crate::{FunctionColumn, Relation};

impl Compiler<'_, '_> {
    /// Adds a call as the last source of the current block. Its arguments can read the preceding sources.
    pub(super) fn add_function(
        &mut self,
        call: &SetFunctionCall<'_>,
        kind: JoinKind,
    ) -> Option<()> {
        self.beyond_simple()?;
        self.current.names.visible = 0..self.current.names.sources.len();
        let (width, mut columns, mut names) = (self.current.block.width, Vec::new(), Vec::new());
        for ((array, elements), name) in call.arrays().into_iter().zip(call.column_names()) {
            let (array, index) = (self.value(&array)?.id, columns.len());
            let compiled = &self.current.block.exprs[array.0];
            let data_type = match (elements, compiled.root.ty) {
                (Elements::Json, Ty::Known(DataType::Json | DataType::Text)) => DataType::Json,
                (Elements::Text, Ty::Known(DataType::Json | DataType::Text)) => DataType::Text,
                (Elements::Typed, Ty::Array(element)) if compiled.enum_type.is_none() => element,
                _ => return None,
            };
            columns.push(FunctionColumn {
                array,
                elements,
                data_type,
            });
            names.push(SourceColumn {
                field: Field {
                    name,
                    data_type,
                    index,
                    flags: Vec::new(),
                    declared: None,
                },
                node: Node::Column(index),
                is_computed_number: false,
            });
        }
        let current = &mut self.current;
        // A correlated subquery in an argument would be computed only after the joins.
        (current.block.width == width).then_some(())?;
        let relation = Relation::Function(current.block.functions.len());
        current.block.functions.push(columns);
        current.add_derived(relation, vec![call.qualifier()], names, kind)?;
        current.names.sources.last_mut()?.is_scalar = call.is_scalar();
        Some(())
    }

    /// Compiles `row_number() OVER ()`. Only the rows of a function have the same order here and in the planner.
    pub(super) fn row_number(&mut self) -> Option<TypedNode> {
        let block = &mut self.current.block;
        let is_ordered = block.sources.len() == 1 && block.functions.len() == 1;
        (is_ordered && self.current.allows_aggregates).then_some(())?;
        let position = block.row_number.unwrap_or_else(|| block.add_column());
        block.row_number = Some(position);
        Some(TypedNode {
            node: Node::Column(position),
            ty: Ty::Known(DataType::BigInt),
        })
    }
}

pub(super) fn is_row_number(expr: &ast::Expr) -> bool {
    matches!(expr, ast::Expr::Function(call)
        if call.over.is_some() && call.to_string().eq_ignore_ascii_case("row_number() OVER ()"))
}
