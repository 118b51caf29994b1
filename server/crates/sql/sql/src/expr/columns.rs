//! Resolves column names.

use kalam_link_core::DataType;
use kalam_model::TableDef;
use sqlparser::ast;

use super::compile::Compiler;
use super::{ColumnScope, Node, Ty, TypedNode};
use crate::error::Error;

/// The qualifier for the row that ON CONFLICT prevented from being inserted.
const EXCLUDED: &str = "excluded";

/// The name of the sequence number column, which every table has.
pub const SEQ: &str = "_seq";

pub const SEQ_COLUMN: TypedNode = TypedNode {
    node: Node::Seq,
    ty: Ty::Known(DataType::BigInt),
};

impl Compiler<'_> {
    pub(super) fn column(&self, parts: &[&ast::Ident]) -> Result<TypedNode, Error> {
        let names: Vec<String> = parts.iter().map(|part| crate::fold(part)).collect();
        let unknown = || Error::UnknownColumn {
            column: names.join("."),
        };
        let (name, qualifier) = names.split_last().ok_or_else(unknown)?;
        let (table, alias, has_excluded) = match *self.scope {
            ColumnScope::None | ColumnScope::TypesOf(_) | ColumnScope::Resolved(_) => {
                return Err(unknown());
            }
            ColumnScope::Table { table, alias } => (table, alias, false),
            ColumnScope::TableAndExcluded { table, alias } => (table, alias, true),
        };
        if has_excluded && qualifier == [EXCLUDED] {
            let index = table.column_index(name).ok_or_else(unknown)?;
            return Ok(column_of(table, index, Node::Outer(index)));
        }
        if !qualifies(qualifier, table, alias) {
            return Err(unknown());
        }
        if name == SEQ {
            return Ok(SEQ_COLUMN);
        }
        let index = table.column_index(name).ok_or_else(unknown)?;
        Ok(column_of(table, index, Node::Column(index)))
    }

    /// Returns the name and the value of each column, if `name` refers to the whole row of the table in scope.
    pub(super) fn whole_row(&mut self, name: &ast::Ident) -> Option<Vec<(String, TypedNode)>> {
        let (ColumnScope::Table { table, alias } | ColumnScope::TableAndExcluded { table, alias }) =
            *self.scope
        else {
            return None;
        };
        let name = crate::fold(name);
        if table.column_index(&name).is_some() || !qualifies(&[name], table, alias) {
            return None;
        }
        self.uses.whole_row = true;
        let columns = table
            .columns
            .iter()
            .enumerate()
            .filter(|(_, column)| !column.is_hidden());
        let columns = columns.map(|(index, column)| {
            (
                column.name.clone(),
                column_of(table, index, Node::Column(index)),
            )
        });
        Some(columns.collect())
    }
}

/// Returns whether `qualifier` refers to `table`. It may be empty, a table name or alias, or a namespace and table
/// name.
pub(crate) fn qualifies(qualifier: &[String], table: &TableDef, alias: Option<&str>) -> bool {
    match (qualifier, alias) {
        ([], _) => true,
        ([name], Some(alias)) => name == alias,
        ([name], None) => **name == *table.id.name,
        ([namespace, name], None) => {
            namespace == table.id.namespace.as_str() && **name == *table.id.name
        }
        _ => false,
    }
}

fn column_of(table: &TableDef, index: usize, node: Node) -> TypedNode {
    TypedNode {
        node,
        ty: Ty::of_column(&table.columns[index]),
    }
}
