//! Compiles the sources that are queries: subqueries in FROM, CTEs, views and the operands of UNION.
//!
//! A query that only joins, filters and projects is *merged* into the block that begins with it. That block's conditions,
//! order and limit then apply directly to the query's tables, and can use their indexes.

use std::collections::BTreeSet;
use std::mem::{replace, take};
use std::rc::Rc;

use kalam_link_core::{DataType, Value};
use kalam_model::{Field, ViewDef};
use kalam_sql::expr_tree::{Node, Origin, SqlType, constant};
use kalam_sql::query_shape::{JoinKind, QueryParts};
use sqlparser::ast::{self, SetExpr, SetOperator, SetQuantifier};

use super::expressions::BoundValue;
use super::names::{SourceColumn, SourceNames, column_aliases, full_name, is_not_null};
use super::{Compiler, Naming, Output, PendingBlock, computed_field};
use crate::{Formula, Relation, SubqueryKind};

/// A query in FROM.
pub(super) enum Derived<'q, 't> {
    Subquery {
        query: &'q ast::Query,
        is_lateral: bool,
    },
    /// An index into [`Compiler::ctes`].
    Cte(usize),
    View(&'t ViewDef),
}

/// The treatment of equal rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Duplicates {
    Keep,
    Remove,
}

impl Derived<'_, '_> {
    /// Returns the qualifier of its columns if it has no alias.
    pub fn name(&self) -> Vec<String> {
        match self {
            Self::View(view) => full_name(&view.id),
            Self::Subquery { .. } | Self::Cte(_) => vec![String::new()],
        }
    }
}

impl<'t> Compiler<'_, 't> {
    /// Compiles a query in FROM into `inner`, and returns that.
    pub(super) fn derived_table(
        &mut self,
        derived: &Derived<'_, 't>,
        mut inner: PendingBlock<'t>,
    ) -> Option<PendingBlock<'t>> {
        inner.names.is_isolated = !matches!(derived, Derived::Subquery { .. });
        match *derived {
            Derived::Subquery { query, is_lateral } => {
                let names = &mut self.current.names;
                names.visible = 0..if is_lateral { names.sources.len() } else { 0 };
                self.inner_block(inner, |this| this.query(query))
            }
            Derived::Cte(index) => {
                self.ctes[index].is_used = true;
                let cte = Rc::clone(&self.ctes[index].definition);
                // A CTE can refer only to earlier ones.
                let hidden = self.ctes.split_off(index);
                let mut inner = self.inner_block(inner, |this| this.query(&cte.query))?;
                self.ctes.extend(hidden);
                if !cte.alias.columns.is_empty() {
                    inner.rename_outputs(&column_aliases(&cte.alias.columns, inner.outputs.len())?);
                }
                Some(inner)
            }
            Derived::View(view) => self.view(view, inner),
        }
    }

    fn view(&mut self, view: &'t ViewDef, mut inner: PendingBlock<'t>) -> Option<PendingBlock<'t>> {
        let query = kalam_sql::parse_query(&view.query).ok()?;
        kalam_sql::parse::assertions::check_source(&query).ok()?;
        // Only the planner reads a view's literals in another zone than the session's.
        if kalam_sql::Zone::of_session().is_some()
            && kalam_sql::time_literals::first_without_offset(&query).is_some()
        {
            return None;
        }
        inner.has_written_names = true;
        let outer = (take(&mut self.ctes), self.view.replace(view));
        let compile = |this: &mut Self| this.query(&query);
        let mut inner = self.inner_block(inner, compile)?;
        (self.ctes, self.view) = outer;
        inner.rename_outputs(&view.columns);
        // `*` may have lost a column.
        (view.columns.len() <= inner.outputs.len()).then_some(inner)
    }

    /// Adds a block as the last source of the current one.
    pub(super) fn add_block(
        &mut self,
        mut inner: PendingBlock<'t>,
        qualifier: Vec<String>,
        kind: JoinKind,
    ) -> Option<()> {
        let needs_marker =
            kind != JoinKind::Inner && !inner.outputs.iter().any(|own| is_not_null(&own.field));
        if needs_marker {
            let boolean = SqlType::computed(DataType::Boolean, Origin::Plain);
            let marker = BoundValue::new(Node::Constant(Value::Boolean(true)), boolean);
            let marker = inner.block.add_operand(marker);
            inner.add_output(String::new(), Naming::Certain, marker)?;
        }
        let columns = self.add_source_subquery(inner)?;
        let relation = Relation::Subquery(self.current.block.subqueries.len() - 1);
        self.current
            .add_derived(relation, qualifier, columns, kind)?;
        if needs_marker {
            let source = self.current.names.sources.last_mut()?;
            source.columns.pop();
            source.row_marker = Some(source.columns.len());
        }
        Some(())
    }

    /// Compiles a UNION into the only source of the current block.
    pub(super) fn union(&mut self, body: &SetExpr) -> Option<Duplicates> {
        let (operands, duplicates) = union_operands(body)?;
        let mut columns = Vec::new();
        // The columns in which the planner would convert a string literal to a UUID or a CHAR(n).
        let mut special_strings = BTreeSet::new();
        for operand in &operands {
            let (parts, mut inner) = (QueryParts::of_operand(operand)?, PendingBlock::default());
            inner.block.may_scan = self.current.block.may_scan;
            inner.has_written_names = self.current.has_written_names;
            let inner = self.inner_block(inner, |this| this.query_parts(parts))?;
            let own = self.add_source_subquery(inner)?;
            special_strings.extend((0..own.len()).filter(|index| {
                matches!(
                    own[*index].sql_type,
                    SqlType::Char | SqlType::Stored(_, Origin::Uuid)
                )
            }));
            if columns.is_empty() {
                columns = own;
                continue;
            }
            (columns.len() == own.len()).then_some(())?;
            for (column, other) in columns.iter_mut().zip(own) {
                column.unite(&other)?;
            }
        }
        let (current, relation) = (&mut self.current, Relation::Union(operands.len()));
        for operand in &mut current.block.subqueries {
            for (index, column) in columns.iter().enumerate() {
                let block = &mut operand.block;
                let is_string = matches!(
                    block.root(block.outputs[index]).node,
                    Node::Constant(Value::Text(_))
                );
                (!is_string || !special_strings.contains(&index)).then_some(())?;
                block.outputs[index] = block.cast(block.outputs[index], column.sql_type.ty())?;
            }
        }
        current.add_derived(relation, vec![String::new()], columns, JoinKind::Inner)?;
        Some(duplicates)
    }

    /// Adds a block to the subqueries of the current one, and returns its columns.
    fn add_source_subquery(&mut self, inner: PendingBlock<'t>) -> Option<Vec<SourceColumn>> {
        let PendingBlock { block, outputs, .. } = self.finish(inner)?;
        (self.current.block).add_subquery(block, SubqueryKind::Source);
        let column = |output: Output| source_column(Node::Column(output.field.index), output);
        Some(outputs.into_iter().map(column).collect())
    }
}

impl<'t> PendingBlock<'t> {
    pub(super) fn add_derived(
        &mut self,
        relation: Relation,
        qualifier: Vec<String>,
        columns: Vec<SourceColumn>,
        kind: JoinKind,
    ) -> Option<()> {
        let (index, width) = (self.names.sources.len(), columns.len());
        for earlier in &mut self.names.sources {
            earlier.is_optional |= kind == JoinKind::Full;
        }
        self.names.add(derived_names(qualifier, columns, kind))?;
        self.place_source(index, relation, width, kind);
        Some(())
    }

    fn rename_outputs(&mut self, names: &[String]) {
        for (output, name) in self.outputs.iter_mut().zip(names) {
            (output.field.name, output.naming) = (name.clone(), Naming::Certain);
        }
    }

    /// Returns whether the block can be merged into one that begins with it. Values are computed after all joins, so they
    /// require that block to have no other source. So does an empty row, after which a table would count as the first.
    pub(super) fn can_merge(&self, is_only_source: bool) -> bool {
        let block = &self.block;
        let has_computed_columns = block.sources.last().map(|last| last.columns.end)
            != Some(block.width)
            || !block.outputs.iter().all(|id| block.root(*id).is_column());
        !block.combines_rows()
            && block.order.is_empty()
            && !block.is_limited()
            && (is_only_source || (!has_computed_columns && block.width > 0))
    }

    /// Continues `inner` as this block, which has no source yet. The outputs of `inner` become the columns of a source.
    pub(super) fn merge(&mut self, inner: Self, qualifier: Vec<String>) -> Option<()> {
        let PendingBlock { block, outputs, .. } = inner;
        let (replaced, block) = (replace(&mut self.block, block), &mut self.block);
        block.may_scan = replaced.may_scan;
        block.outputs.clear();
        // So far, this block has only passed outer values on.
        for (_, value) in &mut block.captures {
            let Node::Outer(position) = value.node else {
                return None;
            };
            *value = replaced.captures[position].1.clone();
        }
        let mut columns = Vec::with_capacity(outputs.len());
        for output in outputs {
            let id = output.value.id;
            let root = &mut block.exprs[id.0].root;
            let node = if root.is_column() {
                // The column is read only if this block refers to it.
                replace(root, constant(Value::Null)).node
            } else {
                Node::Column(block.add_computed(Formula::Expr(id)))
            };
            columns.push(source_column(node, output));
        }
        self.names
            .add(derived_names(qualifier, columns, JoinKind::Inner))
    }
}

impl SourceColumn {
    /// Widens a column of a UNION, so that it also describes the values of another operand.
    fn unite(&mut self, other: &Self) -> Option<()> {
        let types = |own: &Self| (own.sql_type.ty(), own.sql_type.in_result().0);
        let united = self.sql_type.union(&other.sql_type)?;
        let converted = match (&self.sql_type, &other.sql_type) {
            (SqlType::Null, _) => Some(other.field.clone()),
            (_, SqlType::Null) => Some(self.field.clone()),
            _ => (types(self) != types(other)).then(|| computed_field(String::new(), 0, &united)),
        };
        self.sql_type = united;
        let field = &mut self.field;
        if let Some(converted) = converted {
            *field = Field {
                name: take(&mut field.name),
                index: field.index,
                flags: Vec::new(),
                ..converted
            };
            return Some(());
        }
        field.flags.retain(|flag| other.field.flags.contains(flag));
        if field.declared != other.field.declared {
            field.declared = self.sql_type.in_result().1;
        }
        (field.data_type == other.field.data_type).then_some(())
    }
}

fn source_column(
    node: Node,
    Output {
        field,
        value,
        naming,
    }: Output,
) -> SourceColumn {
    SourceColumn {
        field,
        naming,
        node,
        sql_type: value.sql_type,
    }
}

fn derived_names<'t>(
    qualifier: Vec<String>,
    columns: Vec<SourceColumn>,
    kind: JoinKind,
) -> SourceNames<'t> {
    SourceNames {
        table: None,
        qualifier,
        columns,
        dropped: Vec::new(),
        offset: 0,
        is_optional: kind != JoinKind::Inner,
        row_marker: None,
        is_scalar: false,
        allows_wildcard: true,
    }
}

/// Returns the operands of a chain of UNIONs, and whether it removes duplicates. A query in parentheses is a UNION ALL with
/// one operand.
fn union_operands(mut body: &SetExpr) -> Option<(Vec<&SetExpr>, Duplicates)> {
    let (mut operands, mut duplicates) = (Vec::new(), None);
    while let SetExpr::SetOperation {
        op: SetOperator::Union,
        set_quantifier,
        left,
        right,
    } = body
    {
        let own = match set_quantifier {
            SetQuantifier::All => Duplicates::Keep,
            SetQuantifier::Distinct | SetQuantifier::None => Duplicates::Remove,
            _ => return None,
        };
        if own != *duplicates.get_or_insert(own) {
            break;
        }
        operands.push(&**right);
        body = left;
    }
    if operands.is_empty() && !matches!(body, SetExpr::Query(_)) {
        return None;
    }
    operands.push(body);
    operands.reverse();
    Some((operands, duplicates.unwrap_or(Duplicates::Keep)))
}
