//! Compiles FROM and WHERE. Each condition is checked as soon as the sources that it reads have been joined.

use std::ops::Range;
use std::rc::Rc;

use kalam_link_core::Field;
use kalam_link_core::value::FieldFlag;
use kalam_model::TableKind;
use sqlparser::ast::{self, TableFactor};

use super::join_order::join_order;
use super::names::{SourceColumn, SourceNames};
use super::{Compiler, PendingBlock, Shapes};
use crate::expr::Node;
use crate::plain_query::query_shape::{JoinKind, plain_alias, plain_join, plain_table};
use crate::plain_query::{Block, ExprId, Relation, Source, SubqueryKind};
use crate::primary_key_filter::conjuncts;
use crate::statement::TableRef;
use crate::text_search_call::with_score_column;

/// The maximum number of sources whose order is chosen, which takes quadratic time.
const MOVABLE_SOURCES_MAX: usize = 16;

/// An item in FROM, as it is written.
struct FromItem<'q> {
    factor: &'q TableFactor,
    kind: JoinKind,
    on: Option<&'q ast::Expr>,
    /// The items that `on` can refer to. A comma hides the earlier ones.
    visible: Range<usize>,
}

fn from_items(select: &ast::Select) -> Option<Vec<FromItem<'_>>> {
    let mut items = Vec::new();
    for from in &select.from {
        let (start, first) = (items.len(), Some((&from.relation, (JoinKind::Inner, None))));
        let joins = (from.joins.iter()).map(|join| Some((&join.relation, plain_join(join)?)));
        for item in std::iter::once(first).chain(joins) {
            let (factor, (kind, on)) = item?;
            let visible = start..items.len() + 1;
            items.push(FromItem {
                factor,
                kind,
                on,
                visible,
            });
        }
    }
    Some(items)
}

impl<'t> Compiler<'_, 't> {
    pub(super) fn sources_and_filter(&mut self, select: &ast::Select) -> Option<()> {
        let items = from_items(select)?;
        self.sources(&items, select.selection.as_ref())?;
        let mut filter = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let Some(on) = item.on else { continue };
            self.current.names.visible = item.visible.clone();
            let subqueries = self.current.block.subqueries.len();
            let on = self.condition(on)?;
            match item.kind {
                _ if self.current.block.subqueries.len() > subqueries => return None,
                JoinKind::Inner if self.shapes == Shapes::All => filter.extend(on),
                // Such a source has kept its written position.
                JoinKind::Inner | JoinKind::Left => self.current.block.sources[index].on = on,
            }
        }
        self.current.names.visible = 0..items.len();
        if let Some(selection) = &select.selection {
            filter.extend(self.condition(selection)?);
        }
        for condition in filter {
            self.current.block.place_condition(condition, self.shapes);
        }
        self.find_key_joins()
    }

    /// Defines the names of the sources, and lays out their columns in join order.
    fn sources(&mut self, items: &[FromItem<'_>], filter: Option<&ast::Expr>) -> Option<()> {
        let is_movable = |item: &&FromItem<'_>| {
            let name = plain_table(item.factor, None).map(|(name, _)| name);
            self.shapes == Shapes::All
                && item.kind == JoinKind::Inner
                && name.is_some_and(|name| self.cte_index(&name).is_none())
        };
        let movable = items.iter().take_while(is_movable);
        let (movable, fixed) = items.split_at(movable.take(MOVABLE_SOURCES_MAX).count());
        // The planner passes the conditions and join keys of a query on to the tables in its subqueries.
        let may_scan = self.current.block.may_scan && items.len() == 1 && filter.is_none();
        for item in movable {
            self.add_source(item, may_scan)?;
        }
        self.current.names.visible = 0..movable.len();
        let conditions = movable.iter().filter_map(|item| item.on).chain(filter);
        for index in join_order(&self.current.names, conditions.flat_map(conjuncts)) {
            self.place_source(index, JoinKind::Inner);
        }
        for (index, item) in (movable.len()..).zip(fixed) {
            self.add_source(item, may_scan)?;
            self.place_source(index, item.kind);
        }
        if items.is_empty() {
            (self.current.block).add_source(Relation::OneRow, 0, JoinKind::Inner);
        }
        Some(())
    }

    fn place_source(&mut self, index: usize, kind: JoinKind) {
        let PendingBlock { block, names, .. } = &mut self.current;
        let source = &mut names.sources[index];
        source.offset = block.width;
        block.add_source(source.relation, source.columns.len(), kind);
    }

    fn add_source(&mut self, item: &FromItem<'_>, may_scan: bool) -> Option<()> {
        let mut inner = PendingBlock::default();
        inner.block.may_scan = may_scan;
        let earlier = self.current.names.sources.len();
        let source = if let TableFactor::Derived {
            lateral,
            subquery,
            alias,
            sample: None,
        } = item.factor
        {
            self.current.names.visible = if *lateral { 0..earlier } else { 0..0 };
            let alias = (alias.as_ref()).map_or(Some(String::new()), plain_alias)?;
            self.derived_table(subquery, alias, inner)?
        } else {
            let search = self.search.as_ref().filter(|_| earlier == 0);
            let (name, alias) = plain_table(item.factor, search)?;
            match self.cte_index(&name) {
                Some(index) => self.cte(index, alias.unwrap_or(name.name), inner)?,
                None => self.table(&name, alias, item.kind)?,
            }
        };
        let sources = &mut self.current.names.sources;
        let is_unique = |other: &SourceNames<'_>| other.qualifier.last() != source.qualifier.last();
        sources.iter().all(is_unique).then(|| sources.push(source))
    }

    fn cte_index(&self, table: &TableRef) -> Option<usize> {
        let is_named = |(name, _): &(String, _)| table.namespace.is_none() && *name == table.name;
        self.ctes.iter().rposition(is_named)
    }

    fn cte(
        &mut self,
        index: usize,
        alias: String,
        mut inner: PendingBlock<'t>,
    ) -> Option<SourceNames<'t>> {
        let query = Rc::clone(&self.ctes[index].1);
        // A CTE can refer only to earlier ones.
        let hidden = self.ctes.split_off(index);
        inner.names.is_isolated = true;
        let source = self.derived_table(&query, alias, inner);
        self.ctes.extend(hidden);
        source
    }

    fn derived_table(
        &mut self,
        query: &ast::Query,
        alias: String,
        inner: PendingBlock<'t>,
    ) -> Option<SourceNames<'t>> {
        let PendingBlock { block, outputs, .. } = self.inner_block(query, inner)?;
        let mut columns = Vec::with_capacity(outputs.len());
        for (field, output) in outputs {
            columns.push(output.is_storable().then_some(SourceColumn {
                field,
                is_computed_number: output.is_computed_number,
            })?);
        }
        let index = (self.current.block).add_subquery(block, SubqueryKind::Source);
        Some(SourceNames {
            relation: Relation::Subquery(index),
            table: None,
            qualifier: vec![alias],
            columns,
            offset: 0,
        })
    }

    fn table(
        &mut self,
        name: &TableRef,
        alias: Option<String>,
        kind: JoinKind,
    ) -> Option<SourceNames<'t>> {
        let table = (self.lookup)(name)?;
        self.columns.push([].into());
        let (def, mut scored) = (table.def, None);
        if let Some(call) = self.search.take() {
            let (query, ..) = self.expr(call.query)?;
            self.current.block.search = Some((def.column_index(&call.column)?, query));
            scored = Some(with_score_column(def));
        }
        let columns = scored.as_ref().unwrap_or(def).columns.iter().enumerate();
        let columns = columns.map(|(index, column)| {
            let flags = [
                def.is_key(column.id).then_some(FieldFlag::PrimaryKey),
                (!column.nullable && kind == JoinKind::Inner).then_some(FieldFlag::NotNull),
            ];
            SourceColumn {
                field: Field {
                    name: column.name.clone(),
                    data_type: column.data_type,
                    index,
                    flags: flags.into_iter().flatten().collect(),
                },
                is_computed_number: false,
            }
        });
        let full_name = || vec![def.id.namespace.as_str().into(), def.id.name.to_string()];
        Some(SourceNames {
            relation: Relation::Table(self.columns.len() - 1),
            table: Some(table),
            qualifier: alias.map_or_else(full_name, |alias| vec![alias]),
            columns: columns.collect(),
            offset: 0,
        })
    }

    /// Marks the joined tables whose whole primary key follows from the preceding sources.
    fn find_key_joins(&mut self) -> Option<()> {
        let PendingBlock { block, names, .. } = &mut self.current;
        for source in &mut block.sources[1..] {
            let is_source = |named: &&SourceNames<'_>| named.relation == source.relation;
            let Some(table) = names.sources.iter().find(is_source)?.table else {
                continue;
            };
            // It has neither keys nor indexes.
            if table.def.kind == TableKind::Stream {
                return None;
            }
            let typed = |column: usize| (column, table.def.columns[column].data_type);
            source.key = table.def.key_indexes().map(typed).collect();
            if source.key_values(|id| &block.exprs[id.0].root).is_none() {
                (self.shapes == Shapes::All).then(|| source.key.clear())?;
            }
        }
        Some(())
    }
}

impl Block {
    fn add_source(&mut self, relation: Relation, width: usize, kind: JoinKind) {
        self.sources.push(Source {
            relation,
            columns: self.width..self.width + width,
            kind,
            on: Vec::new(),
            filter: Vec::new(),
            key: Vec::new(),
        });
        self.width += width;
    }

    /// Assigns a condition to the last source that it reads. In a simple query, only a written ON can join by key.
    fn place_condition(&mut self, condition: ExprId, shapes: Shapes) {
        let mut last = None;
        self.root(condition).visit(&mut |node| {
            if let Node::Column(position) = node {
                last = last.max(Some(*position));
            }
        });
        let is_read = |source: &Source| last < Some(source.columns.end);
        let Some(index) = self.sources.iter().position(is_read) else {
            return self.filter.push(condition);
        };
        match &mut self.sources[index] {
            source if index > 0 && source.kind == JoinKind::Inner && shapes == Shapes::All => {
                source.on.push(condition);
            }
            source => source.filter.push(condition),
        }
    }
}
