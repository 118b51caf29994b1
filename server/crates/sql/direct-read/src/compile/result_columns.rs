//! Names and describes the outputs of a block, and expands its wildcards.

use std::collections::BTreeMap;

use kalam_link_core::DataType;
use kalam_link_core::value::FieldFlag;
use kalam_model::hidden_key::ROW_ID;
use kalam_model::{DeclaredType, Field, HiddenType};
use kalam_sql::column_names::{contains_subquery, postgres_name, written_name};
use kalam_sql::expr_tree::{Node, Origin, SEQ, SqlType, folded_parts};
use kalam_sql::query_shape::is_plain_wildcard;
use kalam_sql::{COLUMNS_MAX, fold};
use sqlparser::ast::{self, SelectItem, SelectItemQualifiedWildcardKind};

use super::aggregate_calls::selected_aggregate;
use super::names::reference;
use super::{Compiler, Operand, PendingBlock};
use crate::aggregate::AggregateSyntax;

/// A column of a block's result.
pub(super) struct Output {
    pub field: Field,
    pub value: Operand,
    pub naming: Naming,
}

/// The origin of a column's name.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Naming {
    Certain,
    /// The planner would generate another name, so the column cannot be a result column. This is its name in PostgreSQL.
    Generated(String),
}

impl Compiler<'_, '_> {
    /// Compiles a select list.
    pub(super) fn outputs(&mut self, items: &[SelectItem]) -> Option<()> {
        let wildcards = Vec::from_iter(items.iter().filter_map(wildcard_qualifier));
        let mut uses = BTreeMap::new();
        for item in items {
            let (expr, name, naming) = match item {
                SelectItem::ExprWithAlias { expr, alias } => (expr, fold(alias), Naming::Certain),
                SelectItem::UnnamedExpr(expr) => {
                    let (name, naming) = self.current.name_of(expr, &wildcards, &mut uses)?;
                    (expr, name, naming)
                }
                _ => {
                    self.current.wildcard(&wildcard_qualifier(item)?)?;
                    continue;
                }
            };
            self.current.is_at_result_column = self.current.is_result
                && (matches!(expr, ast::Expr::Subquery(_)) || AggregateSyntax::of(expr).is_some());
            let mut value = self.value(expr)?;
            // The planner declares the element type of such a column of the result or of a view.
            if let SqlType::InferredArray(element @ (DataType::Uuid | DataType::Json), _) =
                value.sql_type
                && naming == Naming::Certain
                && selected_aggregate(expr).is_some()
                && self.current.has_written_names
                && (self.enclosing.is_empty() || self.current.names.is_isolated)
            {
                value.sql_type = SqlType::Array(element, None);
            }
            let is_not_null = self.tables.is_empty()
                && matches!(expr, ast::Expr::Cast { .. })
                && matches!(&self.current.block.root(value.id).node, Node::Constant(own) if !own.is_null());
            self.current.add_output(name, naming, value)?;
            // The planner also flags the cast of a constant.
            if is_not_null && self.enclosing.is_empty() {
                self.current.outputs.last_mut()?.field.flags = vec![FieldFlag::NotNull];
            }
        }
        (!items.is_empty()).then_some(())
    }

    /// Converts the outputs of the outermost block to the types that clients receive.
    pub(super) fn convert_results(&mut self) -> Option<()> {
        let PendingBlock { block, outputs, .. } = &mut self.current;
        for (id, Output { value, field, .. }) in block.outputs.iter_mut().zip(outputs) {
            if matches!(value.sql_type, SqlType::Interval | SqlType::JsonText) {
                let (mut converted, name) = (
                    block.exprs[id.0].clone(),
                    ast::Expr::Identifier(ast::Ident::new(&field.name)),
                );
                converted.root = value.sql_type.to_result(converted.root, &name).ok()?;
                id.0 = block.exprs.len();
                block.exprs.push(converted);
            }
        }
        Some(())
    }
}

impl PendingBlock<'_> {
    /// Adds the columns of the sources that have this qualifier, which may be empty.
    pub(super) fn wildcard(&mut self, qualifier: &[String]) -> Option<()> {
        let count = self.outputs.len();
        for (source, index) in self.names.wildcard_columns(qualifier)? {
            let source = &self.names.sources[source];
            let column = &source.columns[index];
            // The planner leaves a subquery's `_seq` out of some wildcards.
            let name = Some(column.field.name.clone()).filter(|name| name != SEQ)?;
            let (naming, value) = (
                column.naming.clone(),
                self.block.add_operand(source.read(index)),
            );
            self.add_output(name, naming, value)?;
        }
        (self.outputs.len() > count).then_some(())
    }

    /// Names an expression without an alias. A text that is repeated, or that a wildcard includes, gets a number.
    fn name_of(
        &self,
        expr: &ast::Expr,
        wildcards: &[Vec<String>],
        uses: &mut BTreeMap<String, usize>,
    ) -> Option<(String, Naming)> {
        let (text, is_whole) = match written_name(expr) {
            Ok(text) => (text, true),
            Err(start) => (start, contains_subquery(expr)),
        };
        let mut column = reference(expr);
        // The planner numbers a repeated column of USING by other rules.
        let is_repeated = |parts: &[String]| {
            !wildcards.is_empty()
                || self
                    .outputs
                    .iter()
                    .any(|own| Some(&own.field.name) == parts.last())
        };
        if !self.names.merged.is_empty() && column.as_deref().is_some_and(is_repeated) {
            return None;
        }
        let is_included = column
            .as_ref()
            .is_some_and(|parts| self.is_in_wildcard(parts, wildcards));
        let count = uses.entry(text.clone()).or_insert(usize::from(is_included));
        Some(match (std::mem::replace(count, *count + 1), &mut column) {
            (0, Some(parts)) => (parts.pop()?, Naming::Certain),
            (0, None) if is_whole && self.has_written_names => (text, Naming::Certain),
            (earlier @ 1.., _) if is_whole => (format!("{text}:{earlier}"), Naming::Certain),
            _ => {
                let key = postgres_name(&SelectItem::UnnamedExpr(expr.clone()), |_| None)?;
                (text, Naming::Generated(key))
            }
        })
    }

    fn is_in_wildcard(&self, column: &[String], wildcards: &[Vec<String>]) -> bool {
        let Some((name, qualifier)) = column.split_last() else {
            return false;
        };
        let mut sources =
            (self.names.sources.iter()).filter(|source| source.qualifier.ends_with(qualifier));
        ![SEQ, ROW_ID].contains(&name.as_str())
            && !wildcards.is_empty()
            && sources.all(|source| wildcards.iter().any(|own| source.qualifier.ends_with(own)))
    }

    pub(super) fn add_output(
        &mut self,
        name: String,
        naming: Naming,
        value: Operand,
    ) -> Option<()> {
        let index = self.outputs.len();
        let computed = computed_field(name, index, &value.sql_type);
        let mut field = match &value.column {
            Some(column) => Field {
                name: computed.name,
                index,
                hidden: computed.hidden,
                ..column.clone()
            },
            None => computed,
        };
        // The planner's own lists have strings instead of UUIDs and JSON.
        if let SqlType::InferredArray(DataType::Uuid | DataType::Json, _) = value.sql_type {
            field.declared = Some(DeclaredType::array_of(DataType::Text));
        }
        self.block.outputs.push(value.id);
        self.outputs.push(Output {
            field,
            value,
            naming,
        });
        (index <= COLUMNS_MAX).then_some(())
    }
}

/// Returns the result column for a computed value.
#[must_use]
pub fn computed_field(name: String, index: usize, sql_type: &SqlType) -> Field {
    let (data_type, declared) = sql_type.in_result();
    let hidden = match sql_type {
        SqlType::JsonText => Some(HiddenType::Json),
        SqlType::Stored(_, Origin::Instant) => Some(HiddenType::Instant),
        SqlType::Stored(_, Origin::Unconstrained) => Some(HiddenType::Numeric),
        SqlType::Stored(_, Origin::Uuid) => Some(HiddenType::Uuid),
        SqlType::Stored(_, Origin::Extracted) => Some(HiddenType::Literal),
        SqlType::Char => Some(HiddenType::Char),
        _ if sql_type.is_literal_decimal() => Some(HiddenType::Literal),
        _ => None,
    };
    Field {
        declared,
        hidden,
        ..Field::new(name, data_type, index)
    }
}

/// Returns the qualifier of a wildcard without modifiers.
fn wildcard_qualifier(item: &SelectItem) -> Option<Vec<String>> {
    match item {
        SelectItem::Wildcard(options) if is_plain_wildcard(options) => Some(Vec::new()),
        SelectItem::QualifiedWildcard(
            SelectItemQualifiedWildcardKind::ObjectName(name),
            options,
        ) if is_plain_wildcard(options) => folded_parts(name).ok(),
        _ => None,
    }
}
