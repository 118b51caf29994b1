//! Resolves column names in a block and in the blocks around it.

use std::ops::Range;

use kalam_link_core::Field;
use sqlparser::ast;

use super::{Compiler, PlainTable};
use crate::expr::columns::{SEQ, SEQ_COLUMN};
use crate::expr::{Node, Ty, TypedNode};
use crate::plain_query::Relation;
use crate::token_reader::fold;

/// The names that the FROM clause of a block defines.
#[derive(Default)]
pub(super) struct BlockNames<'t> {
    /// The sources, in the order in which they are written.
    pub sources: Vec<SourceNames<'t>>,
    /// The sources that the clause being compiled can refer to.
    pub visible: Range<usize>,
    /// Whether the enclosing blocks are hidden. They are for a CTE, which is compiled at its reference.
    pub is_isolated: bool,
}

/// The name and the columns of a source.
pub(super) struct SourceNames<'t> {
    pub relation: Relation,
    pub table: Option<PlainTable<'t>>,
    /// The longest qualifier of its columns: an alias, or a namespace and a table name.
    pub qualifier: Vec<String>,
    pub columns: Vec<SourceColumn>,
    /// The position of its first column in the working row.
    pub offset: usize,
}

/// A column of a source.
#[derive(Clone)]
pub(super) struct SourceColumn {
    /// The name is empty if the planner generates it.
    pub field: Field,
    /// See [`Operand::is_computed_number`](super::Operand::is_computed_number).
    pub is_computed_number: bool,
}

/// The outcome of looking for a name in one block.
pub(super) enum Lookup {
    /// The index of the source in [`BlockNames::sources`], and that of the column in the source.
    Column(usize, usize),
    Seq,
    Missing,
    /// The name is ambiguous, or may refer to something that only the planner can read.
    Uncertain,
}

/// Returns the folded parts of a column reference, or `None` for any other expression.
pub(super) fn reference(expr: &ast::Expr) -> Option<Vec<String>> {
    match expr {
        ast::Expr::Identifier(name) => Some(vec![fold(name)]),
        ast::Expr::CompoundIdentifier(parts) => Some(parts.iter().map(fold).collect()),
        _ => None,
    }
}

impl BlockNames<'_> {
    pub fn find(&self, parts: &[String]) -> Lookup {
        let Some((name, qualifier)) = parts.split_last() else {
            return Lookup::Uncertain;
        };
        let (mut found, mut may_be_generated) = (Vec::new(), false);
        for index in self.visible.clone() {
            let source = &self.sources[index];
            if !source.qualifier.ends_with(qualifier) {
                continue;
            }
            if name == SEQ && source.table.is_some() {
                // Only the first table of the join has a sequence number in the working row.
                found.push(match source.offset {
                    0 => Lookup::Seq,
                    _ => Lookup::Uncertain,
                });
            }
            for (column, SourceColumn { field, .. }) in source.columns.iter().enumerate() {
                may_be_generated |= field.name.is_empty();
                found.extend((field.name == *name).then_some(Lookup::Column(index, column)));
            }
        }
        match found.pop() {
            Some(only) if found.is_empty() => only,
            None if !may_be_generated => Lookup::Missing,
            _ => Lookup::Uncertain,
        }
    }

    /// Returns the column at a position of the working row, unless it is computed.
    pub fn column_at(&self, position: usize) -> Option<&SourceColumn> {
        (self.sources.iter())
            .find_map(|source| source.columns.get(position.checked_sub(source.offset)?))
    }
}

impl SourceNames<'_> {
    /// Returns the node that reads a column.
    pub fn node(&self, column: usize) -> TypedNode {
        TypedNode {
            node: Node::Column(self.offset + column),
            ty: Ty::Known(self.columns[column].field.data_type.value_type()),
        }
    }
}

impl Compiler<'_, '_> {
    /// Returns the node that reads a column, and whether the column is a computed number. A column of an enclosing block is
    /// passed down through the outer row of every block in between.
    pub(super) fn column(&mut self, parts: &[String]) -> Option<(TypedNode, bool)> {
        let (mut names, mut level) = (&self.current.names, self.enclosing.len());
        let (mut value, is_computed_number) = loop {
            match names.find(parts) {
                Lookup::Column(source, column) => {
                    let source = &names.sources[source];
                    let is_computed_number = source.columns[column].is_computed_number;
                    break (source.node(column), is_computed_number);
                }
                Lookup::Seq => break (SEQ_COLUMN, false),
                Lookup::Missing if !names.is_isolated => level = level.checked_sub(1)?,
                Lookup::Missing | Lookup::Uncertain => return None,
            }
            names = &self.enclosing[level].names;
        };
        let blocks = self.enclosing.iter_mut().chain([&mut self.current]);
        for inner in blocks.skip(level + 1) {
            let (position, ty) = (inner.block.add_outer_column(), value.ty);
            let node = Node::Outer(position);
            let captured = std::mem::replace(&mut value, TypedNode { node, ty });
            inner.block.captures.push((position, captured));
        }
        Some((value, is_computed_number))
    }
}
