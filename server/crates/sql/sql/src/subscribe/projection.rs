//! Binds the select list of a row-by-row live query, and evaluates its expressions.
//!
//! A subscriber receives each row as an object, so every value needs a distinct name. A value is addressed by its
//! position in the *extended row*: the table's columns, followed by the computed columns.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{DataType, SeqId, UserId, Value};
use kalam_model::TableDef;
use serde_json::Value as Json;
use sqlparser::ast;

use super::compile::{SelectedColumn, resolve_column};
use super::{ColumnName, SelectedName, in_subscription, unsupported_clause};
use crate::column_names::written_name;
use crate::error::Error;
use crate::eval::Context;
use crate::expr::bind_parameters::Binder;
use crate::expr::columns::{SEQ, qualifies};
use crate::expr::compile::{cast_to, shorten};
use crate::expr::shared_call::compile_patterns;
use crate::expr::{ColumnScope, Expr, Node, OnFailure, RowValues, TypedNode, compile};
use crate::parse::canonical;
use crate::parse::ddl::COLUMNS_MAX;

/// The maximum size of the computed values of one row.
const COMPUTED_BYTES_MAX: usize = 16 << 20;

/// The maximum size of a select list's expressions with their parameters. Binding copies a parameter for each use.
const SOURCE_BYTES_MAX: usize = 4 << 20;

/// The aliases and expressions of a select list. Equal projections turn a row into the same names and values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Projection {
    /// The names that do not come from the table, by position. Every computed column has one.
    names: BTreeMap<usize, String>,
    computed: Vec<ComputedColumn>,
}

/// A bound expression of the select list.
#[derive(Clone, Debug)]
struct ComputedColumn {
    root: TypedNode,
    /// Everything that `root` was built from: the SQL text, and the parameters and the user that it refers to.
    source: String,
}

impl PartialEq for ComputedColumn {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Eq for ComputedColumn {}

impl Hash for ComputedColumn {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.source.hash(state);
    }
}

impl Projection {
    /// Returns the name under which the value at `position` is sent.
    #[must_use]
    pub fn name<'a>(&'a self, table: &'a TableDef, position: usize) -> &'a str {
        self.names
            .get(&position)
            .unwrap_or_else(|| &table.columns[position].name)
    }

    /// Returns the type of the value at `position`. A bare NULL is TEXT, as in a query.
    #[must_use]
    pub fn data_type(&self, table: &TableDef, position: usize) -> DataType {
        match position.checked_sub(table.columns.len()) {
            None => table.columns[position].data_type,
            Some(index) => {
                let known = self.computed[index].root.ty.known();
                known.unwrap_or(DataType::Text)
            }
        }
    }

    /// Returns the element type, if the value at `position` is an array.
    #[must_use]
    pub fn element_type(&self, table: &TableDef, position: usize) -> Option<DataType> {
        match position.checked_sub(table.columns.len()) {
            None => table.columns[position].declared.as_ref()?.element_type(),
            Some(index) => self.computed[index].root.ty.element(),
        }
    }

    #[must_use]
    pub fn has_computed(&self) -> bool {
        !self.computed.is_empty()
    }

    /// Appends the computed columns to a row of the table. The error names the column whose expression failed.
    pub fn extend(&self, row: &mut Vec<Value>, seq: SeqId) -> Result<(), Error> {
        if !self.has_computed() {
            return Ok(());
        }
        let budget = ScanBudget::new(ScanBudget::SMALL);
        let context = Context::without_statement(&budget);
        let mut bytes = 0;
        row.reserve_exact(self.computed.len());
        let first = self.names.len() - self.computed.len();
        for (column, name) in self.computed.iter().zip(self.names.values().skip(first)) {
            let value = column
                .root
                .eval(&RowValues::new(row, seq), context)
                .map_err(|source| Error::Column {
                    column: name.clone(),
                    source: Box::new(source),
                })?
                .into_owned();
            bytes += value.heap_bytes();
            if bytes > COMPUTED_BYTES_MAX {
                return Err(Error::TextBytes {
                    operation: "the select list for one row",
                    bytes_max: COMPUTED_BYTES_MAX,
                });
            }
            row.push(value);
        }
        Ok(())
    }
}

/// The state of binding one select list.
pub(super) struct SelectListBinder<'a> {
    table: &'a TableDef,
    alias: Option<&'a str>,
    params: &'a [Json],
    user: &'a UserId,
    /// The aliases and the names of expressions, each with the column that it stands for if it is a plain column.
    aliases: BTreeMap<String, Option<SelectedColumn>>,
    /// The positions of the table's columns that already have a name in the result.
    named: BTreeSet<usize>,
    source_bytes: usize,
    projection: Projection,
}

impl<'a> SelectListBinder<'a> {
    pub(super) fn new(
        table: &'a TableDef,
        alias: Option<&'a str>,
        params: &'a [Json],
        user: &'a UserId,
    ) -> Self {
        Self {
            table,
            alias,
            params,
            user,
            aliases: BTreeMap::new(),
            named: BTreeSet::new(),
            source_bytes: 0,
            projection: Projection::default(),
        }
    }

    /// Resolves the items. Plain columns come first, so that they keep their names and an alias for one becomes a copy.
    pub(super) fn select(&mut self, items: &[SelectedName]) -> Result<Vec<SelectedColumn>, Error> {
        let mut selected = Vec::new();
        let mut expressions = Vec::new();
        for item in items {
            match item {
                SelectedName::All {
                    qualifier,
                    replaced,
                } => {
                    if !qualifies(qualifier, self.table, self.alias) {
                        return Err(Error::UnknownColumn {
                            column: format!("{}.*", qualifier.join(".")),
                        });
                    }
                    let expected = expressions.len() + replaced.len();
                    for (index, column) in self.table.visible_columns().iter().enumerate() {
                        let at = selected.len() + expressions.len();
                        match replaced.iter().find(|(_, name)| *name == column.name) {
                            Some((expr, name)) => expressions.push((at, expr, Some(name.as_str()))),
                            None => selected.push(SelectedColumn::Column(index)),
                        }
                    }
                    if expressions.len() != expected {
                        return Err(unsupported_clause(
                            "* REPLACE of an unknown or repeated column",
                        ));
                    }
                }
                SelectedName::Column(name) => {
                    let column = resolve_column(name, self.table, self.alias)?;
                    if selected.contains(&column) {
                        return Err(selected_twice(&name.to_string()));
                    }
                    selected.push(column);
                }
                SelectedName::Expression { expr, alias } => {
                    expressions.push((
                        selected.len() + expressions.len(),
                        &**expr,
                        alias.as_deref(),
                    ));
                }
            }
            Error::check_count(
                expressions.len(),
                COLUMNS_MAX,
                "aliases and expressions in the select list",
            )?;
        }
        if !expressions.is_empty() {
            self.named = selected
                .iter()
                .filter_map(|column| column.position())
                .collect();
        }
        for (at, expr, alias) in expressions {
            let position = self.expression(expr, alias)?;
            selected.insert(at, SelectedColumn::Column(position));
        }
        Ok(selected)
    }

    /// Resolves an ORDER BY term. An unqualified name refers to the select list first, as in a query.
    pub(super) fn order_column(&self, name: &ColumnName) -> Result<SelectedColumn, Error> {
        match self.aliases.get(&name.name) {
            Some(column) if name.qualifier.is_empty() => {
                column.ok_or_else(|| unsupported_clause(format!("ORDER BY the expression {name}")))
            }
            _ => resolve_column(name, self.table, self.alias),
        }
    }

    /// Renames the unselected columns that every row includes, if an alias has taken their name. They become
    /// `prefix` followed by a number.
    pub(super) fn rename_shadowed(&mut self, positions: impl Iterator<Item = usize>, prefix: &str) {
        let mut number = 0;
        for position in positions {
            let name = &self.table.columns[position].name;
            if !self.aliases.contains_key(name) || !self.named.insert(position) {
                continue;
            }
            let name = loop {
                number += 1;
                let name = format!("{prefix}{number}");
                if !self.aliases.contains_key(&name) && self.table.column_index(&name).is_none() {
                    break name;
                }
            };
            self.projection.names.insert(position, name);
        }
    }

    pub(super) fn finish(self) -> Projection {
        self.projection
    }

    /// Adds an alias or an expression, and returns its position.
    fn expression(&mut self, expr: &ast::Expr, alias: Option<&str>) -> Result<usize, Error> {
        let scope = ColumnScope::Table {
            table: self.table,
            alias: self.alias,
        };
        let compiled = compile(expr, &scope).map_err(in_subscription)?;
        let name = alias.map_or_else(|| generated_name(expr), |alias| Ok(alias.to_owned()))?;
        self.check_unused(&name)?;
        let column = match compiled.root.node {
            Node::Column(index) => Some(SelectedColumn::Column(index)),
            Node::Seq => Some(SelectedColumn::Seq),
            _ => None,
        };
        let position = match compiled.column() {
            Some(index) if self.named.insert(index) => index,
            _ => {
                let computed = self.bind(expr, compiled).map_err(in_subscription)?;
                self.projection.computed.push(computed);
                self.table.columns.len() + self.projection.computed.len() - 1
            }
        };
        self.aliases.insert(name.clone(), column);
        self.projection.names.insert(position, name);
        Ok(position)
    }

    fn check_unused(&self, name: &str) -> Result<(), Error> {
        if name == SEQ {
            return Err(Error::invalid(format!(
                "a column of a live query cannot be named {SEQ}, which every row already has"
            )));
        }
        let is_selected_column = self.table.column_index(name).is_some_and(|index| {
            self.named.contains(&index) && !self.projection.names.contains_key(&index)
        });
        if is_selected_column || self.aliases.contains_key(name) {
            return Err(selected_twice(name));
        }
        Ok(())
    }

    fn bind(&mut self, expr: &ast::Expr, compiled: Expr) -> Result<ComputedColumn, Error> {
        let source = self.source(expr, &compiled)?;
        let is_json = compiled.sql_type.holds_json();
        let binder = Binder {
            params: self.params,
            user: self.user,
            now: None,
            ast: expr,
        };
        let mut root = binder.value(compiled.root)?;
        compile_patterns(&root, &ScanBudget::new(ScanBudget::SMALL))?;
        if is_json && root.ty.known() == Some(DataType::Text) {
            root = cast_to(root, DataType::Json, OnFailure::Error, expr)?;
        }
        Ok(ComputedColumn { root, source })
    }

    /// Returns the text that identifies an expression once it is bound.
    fn source(&mut self, expr: &ast::Expr, compiled: &Expr) -> Result<String, Error> {
        let mut uses = Vec::new();
        compiled.root.visit(&mut |node| {
            if let Node::Parameter { index, .. } | Node::NumberParameter(index) = node {
                uses.push(*index);
            }
        });
        let mut source = canonical(expr);
        for param in uses.into_iter().filter_map(|index| self.params.get(index)) {
            source.push('\0');
            source.push_str(&param.to_string());
            Error::check_count(
                self.source_bytes + source.len(),
                SOURCE_BYTES_MAX,
                "bytes of parameters in the select list",
            )?;
        }
        if compiled.reads_user() {
            source.push('\0');
            source.push_str(self.user.as_str());
        }
        self.source_bytes += source.len();
        Ok(source)
    }
}

/// Returns the name of an expression without an alias, which is its text. Only the planner can name a long one.
fn generated_name(expr: &ast::Expr) -> Result<String, Error> {
    written_name(expr)
        .map_err(|_| unsupported_clause(format!("{} without an alias", shorten(expr))))
}

fn selected_twice(name: &str) -> Error {
    Error::invalid(format!(
        "column {name} is selected more than once: use AS to give each column its own name"
    ))
}

#[cfg(test)]
mod tests;
