//! Resolves column names in a block and in the blocks around it.

use std::ops::Range;

use kalam_link_core::Value;
use kalam_model::hidden_key::ROW_ID;
use kalam_model::{DeclaredType, Field, TableId};
use kalam_sql::expr_tree::{
    Node, SEQ, SEQ_COLUMN, Ty, TypedNode, boolean, constant, json_row, negate,
};
use kalam_sql::fold;
use sqlparser::ast;

use super::{Compiler, PlainTable};

/// The names that the FROM clause of a block defines.
#[derive(Default)]
pub(super) struct BlockNames<'t> {
    /// The sources, in the order in which they are written.
    pub sources: Vec<SourceNames<'t>>,
    /// The sources that the clause being compiled can refer to.
    pub visible: Range<usize>,
    /// Whether the enclosing blocks are hidden. They are for a CTE or a view, which is compiled at its reference.
    pub is_isolated: bool,
}

/// The name and the columns of a source.
pub(super) struct SourceNames<'t> {
    pub table: Option<PlainTable<'t>>,
    /// The longest qualifier of its columns: an alias, or a namespace and a table name.
    pub qualifier: Vec<String>,
    /// The columns that have names. A view does not see the columns that were added to a table later.
    pub columns: Vec<SourceColumn>,
    /// The position of its first column in the working row.
    pub offset: usize,
    /// Whether a left join can pad it with NULLs.
    pub is_optional: bool,
    /// Whether its name also stands for its only column, as that of a function does.
    pub is_scalar: bool,
}

/// A column of a source.
#[derive(Clone)]
pub(super) struct SourceColumn {
    /// The name is empty if the planner generates it.
    pub field: Field,
    /// The node that reads it, if the source's offset is 0.
    pub node: Node,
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

/// Returns the qualifier of a table or a view without an alias.
pub(super) fn full_name(id: &TableId) -> Vec<String> {
    vec![id.namespace.to_string(), id.name.to_string()]
}

impl<'t> BlockNames<'t> {
    /// Adds a source, unless another has the same name.
    pub fn add(&mut self, source: SourceNames<'t>) -> Option<()> {
        let is_unique = |other: &SourceNames<'_>| other.qualifier.last() != source.qualifier.last();
        (self.sources.iter().all(is_unique)).then(|| self.sources.push(source))
    }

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
        if found.is_empty() {
            let is_named = |index: &usize| {
                let source = &self.sources[*index];
                source.is_scalar && parts.iter().all(|part| source.qualifier.contains(part))
            };
            found.extend(
                self.visible
                    .clone()
                    .find(is_named)
                    .map(|index| Lookup::Column(index, 0)),
            );
        }
        match found.pop() {
            Some(only) if found.is_empty() => only,
            None if !may_be_generated => Lookup::Missing,
            _ => Lookup::Uncertain,
        }
    }

    /// Returns the column at a position of the working row, unless it is computed.
    pub fn column_at(&self, position: usize) -> Option<&SourceColumn> {
        self.sources.iter().find_map(|source| {
            let own = position.checked_sub(source.offset)?;
            (source.columns.iter())
                .find(|column| matches!(column.node, Node::Column(at) if at == own))
        })
    }

    /// Returns the JSON object that the name of a source stands for, as in `json_agg(t)`. The planner rejects the name in
    /// other contexts.
    pub fn whole_row(&self, ast: &ast::Expr) -> Option<TypedNode> {
        let name = reference(ast).filter(|name| matches!(self.find(name), Lookup::Missing))?;
        let source = (self.sources[self.visible.clone()].iter())
            .find(|source| name.len() == 1 && source.qualifier.ends_with(&name))?;
        let columns = source.columns.iter().enumerate();
        let columns = (columns
            .filter(|(_, column)| ![SEQ, ROW_ID].contains(&column.field.name.as_str())))
        .map(|(index, column)| (column.field.name.clone(), source.node(index)));
        let object = json_row(columns.clone(), ast).ok()?;
        if !source.is_optional {
            return Some(object);
        }
        let is_set = columns.map(|(_, value)| negate(boolean(Node::IsNull(Box::new(value)))));
        Some(TypedNode {
            ty: object.ty,
            node: Node::Case {
                operand: None,
                branches: vec![(boolean(Node::Or(is_set.collect())), object)],
                otherwise: Box::new(constant(Value::Null)),
            },
        })
    }
}

impl SourceNames<'_> {
    /// Returns the node that reads a column.
    pub fn node(&self, column: usize) -> TypedNode {
        let SourceColumn { field, node, .. } = &self.columns[column];
        TypedNode {
            node: match node {
                Node::Column(position) => Node::Column(self.offset + position),
                other => other.clone(),
            },
            ty: Ty::of_declared(field.data_type, field.declared.as_ref()),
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
                    let field = &source.columns[column].field;
                    self.operand_enum = field.enum_type().cloned();
                    self.is_operand_char = field.declared == Some(DeclaredType::Char);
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
