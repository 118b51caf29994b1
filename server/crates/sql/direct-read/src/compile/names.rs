//! Resolves column names in a block and in the blocks around it.

use std::collections::BTreeSet;
use std::ops::Range;

use kalam_functions::result_types::is_integer;
use kalam_link_core::value::FieldFlag;
use kalam_link_core::{DataType, Value};
use kalam_model::hidden_key::ROW_ID;
use kalam_model::{Field, TableId};
use kalam_sql::expr_tree::{
    Node, Origin, SEQ, SqlType, TypedNode, boolean, constant, folded_parts, json_row, negate,
};
use kalam_sql::fold;
use sqlparser::ast;

use super::expressions::BoundValue;
use super::{Compiler, Naming, PlainTable};

/// The names that the FROM clause of a block defines.
#[derive(Default)]
pub(super) struct BlockNames<'t> {
    /// The sources, in the order in which they are written.
    pub sources: Vec<SourceNames<'t>>,
    /// The sources that the clause being compiled can refer to.
    pub visible: Range<usize>,
    /// Whether the enclosing blocks are hidden. They are for a CTE or a view, which is compiled at its reference.
    pub is_isolated: bool,
    /// The columns of USING, with those of later joins first, which is their order in `*`.
    pub merged: Vec<MergedColumn>,
}

/// A column of USING. Each side is the index of a source, and that of a column in the source.
pub(super) struct MergedColumn {
    /// The first source of the join, before whose columns `*` has this one.
    pub first_source: usize,
    /// The column that the unqualified name refers to.
    pub left: (usize, usize),
    pub right: (usize, usize),
    /// The origin of the left column before the join. Its qualified name keeps that origin.
    pub left_origin: Origin,
}

/// The name and the columns of a source.
pub(super) struct SourceNames<'t> {
    pub table: Option<PlainTable<'t>>,
    /// The longest qualifier of its columns: an alias, or a namespace and a table name.
    pub qualifier: Vec<String>,
    /// The columns that have names. A view does not see the columns that were added to a table later.
    pub columns: Vec<SourceColumn>,
    /// The columns that were dropped after a view was bound. The planner reports a reference to one.
    pub dropped: Vec<String>,
    /// The position of its first column in the working row.
    pub offset: usize,
    /// Whether an outer join can pad it with NULLs.
    pub is_optional: bool,
    /// The position, after `offset`, of a hidden boolean that is NULL only in such a padded row.
    pub row_marker: Option<usize>,
    /// Whether its name also stands for its only column, as that of a function does.
    pub is_scalar: bool,
    /// Whether the names that `*` gives to its columns are known.
    pub allows_wildcard: bool,
}

/// A column of a source.
#[derive(Clone)]
pub(super) struct SourceColumn {
    pub field: Field,
    pub naming: Naming,
    /// The node that reads it, if the source's offset is 0.
    pub node: Node,
    pub sql_type: SqlType,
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

pub(super) fn is_not_null(field: &Field) -> bool {
    field.flags.contains(&FieldFlag::NotNull)
}

/// Returns the qualifier of a table or a view without an alias.
pub(super) fn full_name(id: &TableId) -> Vec<String> {
    vec![id.namespace.to_string(), id.name.to_string()]
}

/// Returns the name that an alias gives to a relation.
pub(super) fn relation_alias(alias: &ast::TableAlias) -> Option<String> {
    alias.at.is_none().then(|| fold(&alias.name))
}

/// Returns the names in an alias such as `t (a, b)`, if it has a different one for each of `count` columns.
pub(super) fn column_aliases(
    aliases: &[ast::TableAliasColumnDef],
    count: usize,
) -> Option<Vec<String>> {
    let names = Vec::from_iter(aliases.iter().map(|alias| fold(&alias.name)));
    let distinct = BTreeSet::from_iter(names.iter().map(String::as_str));
    let is_plain = aliases.iter().all(|alias| alias.data_type.is_none())
        && !distinct.contains(SEQ)
        && !distinct.contains(ROW_ID);
    (is_plain && names.len() == count && distinct.len() == count).then_some(names)
}

impl<'t> BlockNames<'t> {
    /// Adds a source, unless another has the same name.
    pub fn add(&mut self, source: SourceNames<'t>) -> Option<()> {
        let is_unique = |other: &SourceNames<'_>| other.qualifier.last() != source.qualifier.last();
        (self.sources.iter().all(is_unique)).then(|| self.sources.push(source))
    }

    /// Renames the columns of the last source.
    pub fn rename(&mut self, aliases: &[ast::TableAliasColumnDef]) -> Option<()> {
        let source = self.sources.last_mut()?;
        let is_table = source.table.is_some();
        let columns = source.columns.iter_mut();
        let columns = Vec::from_iter(columns.filter(|own| !is_table || own.field.name != ROW_ID));
        for (name, column) in column_aliases(aliases, columns.len())?
            .into_iter()
            .zip(columns)
        {
            (column.field.name, column.naming) = (name, Naming::Certain);
        }
        Some(())
    }

    /// Merges the columns that USING names, and returns the join's condition. The last of `joined` is its right side.
    pub fn merge_using(
        &mut self,
        names: &[ast::ObjectName],
        joined: Range<usize>,
    ) -> Option<ast::Expr> {
        let (mut equalities, last) = (Vec::new(), joined.end - 1);
        for (at, name) in names.iter().enumerate() {
            let name = folded_parts(name).ok().filter(|parts| parts.len() == 1)?;
            let mut find = |visible| {
                self.visible = visible;
                match self.find(&name) {
                    Lookup::Column(source, column) => Some((source, column)),
                    _ => None,
                }
            };
            let (left, right) = (find(joined.start..last)?, find(last..joined.end)?);
            let types = [left, right]
                .map(|(source, column)| &self.sources[source].columns[column].sql_type);
            let are_integers = types
                .iter()
                .all(|own| own.ty().known().is_some_and(is_integer));
            (are_integers || types[0] == types[1]).then_some(())?;
            let left_origin = types[0].origin();
            let merged = left_origin.merged_with(types[1].origin());
            if let (SqlType::Stored(_, origin), Some(merged)) =
                (&mut self.sources[left.0].columns[left.1].sql_type, merged)
            {
                *origin = merged;
            }
            let [first, second] = [left, right].map(|(source, _)| {
                let parts = self.sources[source].qualifier.iter().chain(&name);
                Box::new(ast::Expr::CompoundIdentifier(
                    parts
                        .map(|part| ast::Ident::with_quote('"', part))
                        .collect(),
                ))
            });
            equalities.push(ast::Expr::BinaryOp {
                left: first,
                op: ast::BinaryOperator::Eq,
                right: second,
            });
            self.merged.insert(
                at,
                MergedColumn {
                    first_source: joined.start,
                    left,
                    right,
                    left_origin,
                },
            );
        }
        (!equalities.is_empty()).then(|| kalam_sql::balanced(equalities, &ast::BinaryOperator::And))
    }

    /// Returns the source and the index of each column of a wildcard with this qualifier, which may be empty.
    pub fn wildcard_columns(&self, qualifier: &[String]) -> Option<Vec<(usize, usize)>> {
        let merged = if qualifier.is_empty() {
            &self.merged[..]
        } else {
            &[]
        };
        let mut found = Vec::new();
        for (index, source) in self.sources.iter().enumerate() {
            if !source.qualifier.ends_with(qualifier) {
                continue;
            }
            source.allows_wildcard.then_some(())?;
            for own in merged.iter().filter(|own| own.first_source == index) {
                if !found.contains(&own.left) {
                    found.push(own.left);
                }
            }
            for (column, own) in source.columns.iter().enumerate() {
                let is_merged = merged
                    .iter()
                    .any(|own| [own.left, own.right].contains(&(index, column)));
                if !is_merged && (source.table.is_none() || own.field.name != ROW_ID) {
                    found.push((index, column));
                }
            }
        }
        Some(found)
    }

    pub fn find(&self, parts: &[String]) -> Lookup {
        let Some((name, qualifier)) = parts.split_last() else {
            return Lookup::Uncertain;
        };
        let mut found = Vec::new();
        for index in self.visible.clone() {
            let source = &self.sources[index];
            if !source.qualifier.ends_with(qualifier) {
                continue;
            }
            if source.dropped.contains(name) {
                return Lookup::Uncertain;
            }
            if name == SEQ && source.table.is_some() {
                // Only the first table of the join has a sequence number in the working row.
                found.push(match source.offset {
                    0 => Lookup::Seq,
                    _ => Lookup::Uncertain,
                });
            }
            for (column, own) in source.columns.iter().enumerate() {
                let is_hidden = || {
                    qualifier.is_empty()
                        && self.merged.iter().any(|own| own.right == (index, column))
                };
                if own.field.name == *name && !is_hidden() {
                    found.push(match own.naming {
                        Naming::Certain => Lookup::Column(index, column),
                        Naming::Generated(_) => Lookup::Uncertain,
                    });
                }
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
            Some(_) => Lookup::Uncertain,
            None => Lookup::Missing,
        }
    }

    /// Returns the only unnamed column to which PostgreSQL gives this name, as in `SELECT count FROM (SELECT count(*) …)`.
    fn implied_column(&self, parts: &[String]) -> Option<BoundValue> {
        let (name, qualifier) = parts.split_last()?;
        let (naming, mut found) = (Naming::Generated(name.clone()), Vec::new());
        for source in self.visible.clone().map(|index| &self.sources[index]) {
            for (index, column) in source.columns.iter().enumerate() {
                if column.naming == naming && source.qualifier.ends_with(qualifier) {
                    found.push(source.read(index));
                }
            }
        }
        found.pop().filter(|_| found.is_empty())
    }

    /// Returns the JSON object that the name of a source stands for, as in `json_agg(t)`.
    pub fn whole_row(&self, ast: &ast::Expr) -> Option<BoundValue> {
        let name = reference(ast).filter(|name| matches!(self.find(name), Lookup::Missing))?;
        self.row_of(&name, ast)
    }

    /// Returns the row of a source as a JSON object. Errors show `ast`.
    pub fn row_of(&self, name: &[String], ast: &ast::Expr) -> Option<BoundValue> {
        let source = (self.sources[self.visible.clone()].iter()).find(|source| {
            name.len() == 1 && source.qualifier.ends_with(name) && !source.is_scalar
        })?;
        let mut members = Vec::new();
        for (index, column) in source.columns.iter().enumerate() {
            let key = match &column.naming {
                Naming::Generated(key) => key,
                Naming::Certain => &column.field.name,
            };
            if ![SEQ, ROW_ID].contains(&key.as_str()) {
                let BoundValue { node, sql_type, .. } = source.read(index);
                members.push((key.clone(), sql_type.to_json_argument(node, ast).ok()?));
            }
        }
        let mut object = json_row(members.into_iter(), ast).ok()?;
        if source.is_optional {
            // Without a marker or a NOT NULL column, only the planner can tell a missing row from a row of NULLs.
            let marker = match source.row_marker {
                Some(position) => boolean(Node::Column(source.offset + position)),
                None => {
                    let mut columns = source.columns.iter();
                    let required = columns.position(|own| is_not_null(&own.field))?;
                    source.read(required).node
                }
            };
            let exists = negate(boolean(Node::IsNull(Box::new(marker))));
            object.node = Node::Case {
                operand: None,
                branches: vec![(exists, object.clone())],
                otherwise: Box::new(constant(Value::Null)),
            };
        }
        Some(BoundValue::new(
            object.node,
            SqlType::computed(DataType::Json, Origin::Plain),
        ))
    }
}

impl SourceColumn {
    /// Creates the column of a table or a function.
    pub fn new(field: Field) -> Self {
        Self {
            naming: Naming::Certain,
            node: Node::Column(field.index),
            sql_type: SqlType::of_column(field.data_type, field.declared.as_ref()),
            field,
        }
    }
}

impl SourceNames<'_> {
    pub fn read(&self, column: usize) -> BoundValue {
        let SourceColumn {
            field,
            node,
            sql_type,
            ..
        } = &self.columns[column];
        let node = match node {
            Node::Column(position) => Node::Column(self.offset + position),
            other => other.clone(),
        };
        let mut field = field.clone();
        field
            .flags
            .retain(|flag| !self.is_optional || *flag != FieldFlag::NotNull);
        BoundValue {
            column: Some(field),
            ..BoundValue::new(node, sql_type.clone())
        }
    }
}

impl Compiler<'_, '_> {
    /// Resolves a column. A column of an enclosing block is passed down through the outer row of every block in between.
    pub(super) fn column(&mut self, parts: &[String]) -> Option<BoundValue> {
        let (mut names, mut level) = (&self.current.names, self.enclosing.len());
        let mut value = loop {
            match names.find(parts) {
                Lookup::Column(source, column) => {
                    let mut value = names.sources[source].read(column);
                    let first_join = names
                        .merged
                        .iter()
                        .rfind(|own| own.left == (source, column));
                    if parts.len() > 1
                        && let (SqlType::Stored(_, origin), Some(join)) =
                            (&mut value.sql_type, first_join)
                    {
                        *origin = join.left_origin;
                    }
                    break value;
                }
                Lookup::Seq => break seq_column(),
                Lookup::Missing if !names.is_isolated && level > 0 => level -= 1,
                Lookup::Missing => {
                    self.uses_implied_names = true;
                    return self.current.names.implied_column(parts);
                }
                Lookup::Uncertain => return None,
            }
            names = &self.enclosing[level].names;
        };
        let blocks = self.enclosing.iter_mut().chain([&mut self.current]);
        for inner in blocks.skip(level + 1) {
            let (position, ty) = (inner.block.add_outer_column(), value.node.ty);
            let node = Node::Outer(position);
            let captured = std::mem::replace(&mut value.node, TypedNode { node, ty });
            inner.block.captures.push((position, captured));
        }
        Some(value)
    }
}

fn seq_column() -> BoundValue {
    let field = Field::new(SEQ, DataType::BigInt, 0).not_null();
    BoundValue {
        column: Some(field),
        ..BoundValue::new(Node::Seq, SqlType::of_column(DataType::BigInt, None))
    }
}
