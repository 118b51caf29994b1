//! Maps PostgreSQL's indexes to the kinds that KalamDB stores.
//!
//! An index that only affects speed becomes the closest kind, or none. A unique index is enforced exactly, or rejected.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_functions::compare::compare;
use kalam_functions::scan_budget::ScanBudget;
use kalam_model::{
    ColumnDef, ColumnId, DataType, DeclaredIndex, DeclaredKey, IndexCondition, IndexDef,
    IndexMethod, SqlVersion, TableDef, Value,
};
use kalam_search::Analyzer;
use sqlparser::ast;

use crate::check_constraint::{identifier, rewrite_columns};
use crate::column_restrictions::RestrictionExtractor;
use crate::column_restrictions::lexemes_source;
use crate::error::Error;
use crate::expr::{ColumnScope, Comparison, Node, RowValues, TypedNode, compile_stored};
use crate::functions::time_zones;
use crate::parse::index::{CreateIndex, IndexedName, is_plain};
use crate::parse::parse_expr;
use crate::primary_key_filter::conjuncts;
use crate::scalar_functions::Function;
use crate::statement::OnConflict;
use crate::token_reader::fold;
use crate::{CheckCondition, walk};

/// The operator classes, without `_ops`, whose equality is that of their type.
const EXACT_CLASSES: &str = "bool bytea date enum float4 float8 int2 int4 int8 numeric text text_pattern time timestamp \
                             timestamptz uuid varchar varchar_pattern";

/// Returns the statement with the method and the columns to store. It keeps `declared` only if those do not express it.
pub fn map_index(statement: &CreateIndex, table: &TableDef) -> Result<CreateIndex, Error> {
    let mut index = statement.clone();
    let Some(mut declared) = index.declared.take() else {
        return Ok(index);
    };
    resolve_columns(&mut declared, table)?;
    (index.method, index.columns) = if index.is_unique {
        unique(&mut declared, table)?
    } else {
        closest(&declared, table)
    };
    let is_expressed = declared.method == "btree"
        && declared.keys.len() == index.columns.len()
        && declared.keys.iter().all(is_plain)
        && declared.settings.is_empty()
        && declared.predicate.is_none();
    index.declared = (!is_expressed).then_some(declared);
    Ok(index)
}

/// Returns the written definition of an index, with the names that its columns have in `table`.
#[must_use]
pub fn declared_index(index: &IndexDef, table: &TableDef) -> Option<DeclaredIndex> {
    let stored = index.declared.as_deref()?;
    let renamed = |name: &str| {
        let column = table.column(*stored.columns.get(name)?)?;
        (column.name != name).then_some(column.name.as_str())
    };
    let mut declared = stored.clone();
    for key in declared
        .keys
        .iter_mut()
        .filter(|key| key.expression.is_none())
    {
        if let Some(name) = renamed(&key.name) {
            name.clone_into(&mut key.name);
        }
    }
    let expressions = declared.keys.iter_mut().flat_map(|key| &mut key.expression);
    for sql in expressions.chain(&mut declared.predicate) {
        let expr = parse_expr(sql).expect("the expression was parsed before it was stored");
        *sql = rewrite_columns(expr, |name| renamed(name).map(identifier));
    }
    Some(declared)
}

/// The target of ON CONFLICT, in the terms of unique indexes.
pub struct ConflictTarget {
    /// The columns, each with whether it is compared in lower case.
    keys: BTreeSet<(ColumnId, bool)>,
    /// The parts of the predicate that an index can have.
    conditions: Vec<IndexCondition>,
}

impl ConflictTarget {
    /// Returns `None` if no unique index can have the keys.
    pub fn resolve(
        conflict: &OnConflict,
        table: &TableDef,
        alias: Option<&str>,
    ) -> Result<Option<Self>, Error> {
        let compiled =
            |ast: &ast::Expr| match compile_stored(ast, &ColumnScope::Table { table, alias }) {
                Err(Error::NeedsPlanner(_)) => Ok(None),
                other => other.map(|expr| Some(expr.root)),
            };
        let column = |name: &String| {
            table
                .column_index(name)
                .map(|at| (table.columns[at].id, table.columns[at].is_citext()))
        };
        let mut keys = Vec::from_iter(conflict.target.iter().map(column));
        for key in &conflict.expressions {
            let column = compiled(key)?.and_then(|call| lowered_column(&call, table));
            keys.push(column.map(|column| (column.id, true)));
        }
        let mut found = Vec::new();
        for part in conflict.predicate.iter().flat_map(conjuncts) {
            let own = compiled(part)?.and_then(|part| conditions(&part, false, table));
            found.extend(own.into_iter().flatten());
        }
        let keys: Option<BTreeSet<_>> = keys.into_iter().collect();
        Ok(keys.map(|keys| Self {
            keys,
            conditions: found,
        }))
    }

    #[must_use]
    pub fn is_primary_key(&self, table: &TableDef) -> bool {
        let key = table.key_indexes().map(|at| (table.columns[at].id, false));
        self.keys == key.collect::<BTreeSet<_>>()
    }

    /// Returns whether a unique index has the keys, and a predicate that the target's predicate implies.
    #[must_use]
    pub fn matches(&self, index: &IndexDef, table: &TableDef) -> bool {
        let (lowered, required) = match &index.declared {
            Some(declared) => (&declared.lowered[..], &declared.conditions[..]),
            None => (&[][..], &[][..]),
        };
        let keys = index
            .columns
            .iter()
            .map(|own| (own.id, lowered.contains(&own.id)));
        self.keys == keys.collect::<BTreeSet<_>>()
            && required.iter().all(|wanted| self.implies(wanted, table))
    }

    /// Returns whether every value that the predicate allows satisfies `wanted`.
    fn implies(&self, wanted: &IndexCondition, table: &TableDef) -> bool {
        let holds = |condition: &IndexCondition, value: &Value| {
            // An index keeps its constants when a column is widened, so their types can differ.
            let is_same =
                |own: &Value| own == value || compare(own, value) == Ok(Some(Ordering::Equal));
            condition.values.iter().any(is_same) != condition.is_negated
        };
        let given = || {
            self.conditions
                .iter()
                .filter(|own| own.column == wanted.column)
        };
        let is_covered =
            |value: &Value| holds(wanted, value) || given().any(|own| !holds(own, value));
        if table
            .column(wanted.column)
            .is_some_and(|own| own.data_type == DataType::Boolean)
        {
            return [Value::Boolean(true), Value::Boolean(false), Value::Null]
                .iter()
                .all(is_covered);
        }
        // Only the excluded values, or else the listed ones, need a check.
        let listing = match wanted.is_negated {
            true => Some(wanted),
            false => given().find(|own| !own.is_negated),
        };
        listing.is_some_and(|own| own.values.iter().all(is_covered))
    }
}

fn resolve_columns(declared: &mut DeclaredIndex, table: &TableDef) -> Result<(), Error> {
    let plain = declared.keys.iter().filter(|key| key.expression.is_none());
    let mut names = Vec::from_iter(plain.map(|key| key.name.clone()));
    let expressions = declared.keys.iter().flat_map(|key| &key.expression);
    for sql in expressions.chain(&declared.predicate) {
        let visited = walk::expressions(&parse_expr(sql)?, |expr| {
            match expr {
                ast::Expr::Identifier(name) => names.push(fold(name)),
                ast::Expr::CompoundIdentifier(parts) => names.extend(parts.last().map(fold)),
                ast::Expr::Subquery(_)
                | ast::Expr::InSubquery { .. }
                | ast::Expr::Exists { .. }
                | ast::Expr::Value(ast::ValueWithSpan {
                    value: ast::Value::Placeholder(_),
                    ..
                }) => return ControlFlow::Break(()),
                _ => {}
            }
            ControlFlow::Continue(())
        });
        if visited.is_break() {
            return Err(Error::invalid(
                "an index cannot have a subquery or a parameter",
            ));
        }
    }
    for column in names {
        let Some(found) = table
            .visible_columns()
            .iter()
            .find(|own| own.name == column)
        else {
            return Err(Error::UnknownColumn { column });
        };
        declared.columns.insert(column, found.id);
    }
    Ok(())
}

/// Chooses an index on all rows, over the leading keys that can be stored.
fn closest(declared: &DeclaredIndex, table: &TableDef) -> (IndexMethod, Vec<IndexedName>) {
    let (method, accepts): (_, fn(&ColumnDef) -> bool) = match declared.method.as_str() {
        "gin" | "gist"
            if let [key] = &declared.keys[..]
                && let Some((column, analyzer)) = lexemes_key(key, table) =>
        {
            return (
                IndexMethod::FullText(analyzer),
                vec![IndexedName {
                    name: table.columns[column].name.clone(),
                    is_descending: false,
                }],
            );
        }
        "hnsw" | "ivfflat" => (IndexMethod::Vector, |_| true),
        "btree" => (IndexMethod::BTree, |column| !is_unordered(column)),
        // A B-tree would reject the long values that a hash index allows.
        "hash" => (IndexMethod::BTree, |column| {
            !is_unordered(column) && !matches!(column.data_type, DataType::Text | DataType::Bytes)
        }),
        _ => (IndexMethod::Placeholder, |_| false),
    };
    let columns = Vec::from_iter(declared.keys.iter().map_while(|key| {
        let column = &table.columns[table.column_index(&key.name)?];
        (key.expression.is_none() && accepts(column)).then(|| IndexedName {
            name: key.name.clone(),
            is_descending: key.is_descending,
        })
    }));
    (
        if columns.is_empty() {
            IndexMethod::Placeholder
        } else {
            method
        },
        columns,
    )
}

/// Returns the column and the analyzer for a key that is a `tsvector`.
fn lexemes_key(key: &DeclaredKey, table: &TableDef) -> Option<(usize, Analyzer)> {
    let Some(sql) = &key.expression else {
        return table
            .column_index(&key.name)
            .filter(|at| table.columns[*at].is_tsvector())
            .map(|at| (at, Analyzer::Tsvector));
    };
    let vector = crate::compile(
        &parse_expr(sql).ok()?,
        &ColumnScope::Table { table, alias: None },
    )
    .ok()?
    .root;
    match lexemes_source(&vector)? {
        (
            TypedNode {
                node: Node::Column(at),
                ..
            },
            analyzer,
        ) if analyzer != Analyzer::Tsvector => Some((*at, analyzer)),
        _ => None,
    }
}

/// Returns whether only PostgreSQL has a B-tree for the column's type, as for JSONB and arrays.
fn is_unordered(column: &ColumnDef) -> bool {
    column.data_type == DataType::Json && column.declared.is_some()
}

fn unique(
    declared: &mut DeclaredIndex,
    table: &TableDef,
) -> Result<(IndexMethod, Vec<IndexedName>), Error> {
    let unsupported = |what: &str, hint| {
        Error::unsupported_with_hint(format!("`{what}` in a unique index"), hint)
    };
    if declared.method != "btree" {
        return Err(unsupported(&declared.method, "use USING btree"));
    }
    let mut columns = Vec::new();
    for key in &declared.keys {
        if let Some(class) = &key.operator_class
            && !EXACT_CLASSES
                .split(' ')
                .any(|known| class.strip_suffix("_ops") == Some(known))
        {
            return Err(unsupported(class, "omit the operator class"));
        }
        let mut name = &key.name;
        if let Some(sql) = &key.expression {
            let hint = "use a column or lower(column), or store the value in a column of its own";
            let column = compiled(sql, table).and_then(|call| lowered_column(&call, table));
            let column = column.ok_or_else(|| unsupported(sql, hint))?;
            declared.lowered.push(column.id);
            name = &column.name;
        }
        columns.push(IndexedName {
            name: name.clone(),
            is_descending: key.is_descending,
        });
    }
    if let Some(sql) = &declared.predicate {
        let hint = "test columns with IS [NOT] NULL, or against constants with =, <> and [NOT] IN, and combine the tests with AND";
        declared.conditions =
            predicate_conditions(sql, table).ok_or_else(|| unsupported(sql, hint))?;
        record_versions(declared);
    }
    let is_btree = declared.lowered.is_empty() && declared.conditions.is_empty();
    Ok((
        if is_btree {
            IndexMethod::BTree
        } else {
            IndexMethod::Uniqueness
        },
        columns,
    ))
}

/// Records that this release has computed the keys and the conditions of a unique index.
pub fn record_versions(declared: &mut DeclaredIndex) {
    declared.unicode_version = Some(char::UNICODE_VERSION);
    if declared.predicate.is_some() {
        declared.sql_version = SqlVersion::CURRENT;
        declared.time_zone_version = Some(time_zones::database_version().to_owned());
    }
}

/// Returns the tests that the predicate of a unique index stands for, or `None` if an index cannot enforce it.
#[must_use]
pub fn predicate_conditions(sql: &str, table: &TableDef) -> Option<Vec<IndexCondition>> {
    CheckCondition::compile(sql, table).ok()?;
    conditions(&compiled(sql, table)?, false, table)
}

fn compiled(sql: &str, table: &TableDef) -> Option<TypedNode> {
    let scope = ColumnScope::Table { table, alias: None };
    Some(compile_stored(&parse_expr(sql).ok()?, &scope).ok()?.root)
}

fn lowered_column<'t>(call: &TypedNode, table: &'t TableDef) -> Option<&'t ColumnDef> {
    let Node::Call {
        function: Function::Lower,
        arguments,
    } = &call.node
    else {
        return None;
    };
    column_of(arguments.first()?, table).filter(|column| column.data_type == DataType::Text)
}

fn column_of<'t>(operand: &TypedNode, table: &'t TableDef) -> Option<&'t ColumnDef> {
    match &operand.node {
        Node::Column(position) => table.columns.get(*position),
        // PostgreSQL prints a VARCHAR column with this cast.
        Node::Cast {
            input,
            target: DataType::Text,
            ..
        } => column_of(input, table).filter(|column| column.data_type == DataType::Text),
        _ => None,
    }
}

/// Returns conditions that hold exactly if the predicate is true, or if `is_negated`, exactly if it is false.
fn conditions(
    predicate: &TypedNode,
    mut is_negated: bool,
    table: &TableDef,
) -> Option<Vec<IndexCondition>> {
    let (input, mut values) = match &predicate.node {
        Node::And(operands) if !is_negated => {
            let each = operands
                .iter()
                .map(|operand| conditions(operand, false, table));
            return Some(each.collect::<Option<Vec<_>>>()?.concat());
        }
        Node::Not(inner) => return conditions(inner, !is_negated, table),
        Node::IsNull(input) => (&**input, vec![Value::Null]),
        Node::Is { input, truth } => (&**input, vec![truth.map_or(Value::Null, Value::Boolean)]),
        Node::Column(_) => (predicate, vec![Value::Boolean(true)]),
        Node::InList { input, list } => (&**input, constants(input, list, table)?),
        Node::Compare {
            operator: operator @ (Comparison::Equal | Comparison::NotEqual),
            operands,
        } => {
            is_negated ^= matches!(operator, Comparison::NotEqual);
            (
                &operands[0],
                constants(&operands[0], &operands[1..], table)?,
            )
        }
        _ => return None,
    };
    // Only the IS tests are false for NULL.
    if is_negated && !matches!(predicate.node, Node::IsNull(_) | Node::Is { .. }) {
        values.push(Value::Null);
    }
    Some(vec![IndexCondition {
        column: column_of(input, table)?.id,
        values,
        is_negated,
    }])
}

/// Converts the constants that a column is compared with to the column's type.
fn constants(input: &TypedNode, list: &[TypedNode], table: &TableDef) -> Option<Vec<Value>> {
    let data_type = column_of(input, table)?.data_type;
    // Equal JSON values can differ in their text, and widening a FLOAT changes what it equals.
    if matches!(data_type, DataType::Json | DataType::File | DataType::Float) {
        return None;
    }
    let extractor = RestrictionExtractor {
        table,
        known: RowValues::NONE,
        budget: &ScanBudget::new(ScanBudget::SMALL),
    };
    list.iter()
        .map(|item| extractor.bound(item, data_type))
        .collect()
}
