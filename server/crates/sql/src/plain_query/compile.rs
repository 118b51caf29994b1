//! Compiles a query into a [`PlainQuery`]. This file assembles the blocks, and the submodules compile their clauses.
//!
//! Every function returns `None` if the query needs the planner.

mod expressions;
mod from_clause;
mod join_order;
mod names;
mod select_list;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use kalam_link_core::Field;
use kalam_model::{IndexDef, OrderColumn, TableDef};
use sqlparser::ast::{self, LimitClause};

use super::query_shape::{plain_alias, plain_select};
use super::{Block, ExprId, PlainQuery, QueryShape, Relation, Stage, SubqueryKind};
use crate::expr::Node;
use crate::limit_clause::Limit;
use crate::statement::TableRef;
use crate::text_search_call::TextSearchCall;
use expressions::Operand;
use names::BlockNames;

/// The maximum number of blocks. A CTE is compiled once for each reference, so their number could grow exponentially.
const BLOCKS_MAX: usize = 32;

/// The number of expression nodes after which no further block is compiled, for the same reason.
const COMPILED_NODES_MAX: usize = 10_000;

/// The maximum number of blocks that enclose a block. Compiling and running them is recursive.
const NESTING_MAX: usize = 5;

/// The queries that a compilation accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shapes {
    /// One table, which may be joined to single rows by primary key, and then be sorted or aggregated into one row. The
    /// compiler validates such a query, and gives its fields the same names and flags as the planner does.
    Simple,
    /// Also other joins, subqueries, grouping and DISTINCT. The planner must validate such a query, and supply its fields.
    All,
}

/// A table with its indexes, which determine the join order.
#[derive(Clone, Copy)]
pub struct PlainTable<'a> {
    pub def: &'a TableDef,
    pub indexes: &'a [Arc<IndexDef>],
}

/// The state of compiling one statement.
struct Compiler<'a, 't> {
    shapes: Shapes,
    lookup: &'a mut dyn FnMut(&TableRef) -> Option<PlainTable<'t>>,
    search: Option<TextSearchCall<'a>>,
    /// The CTEs in scope, innermost last.
    ctes: Vec<(String, Rc<ast::Query>)>,
    /// The blocks around `current`, innermost last.
    enclosing: Vec<PendingBlock<'t>>,
    current: PendingBlock<'t>,
    columns: Vec<Arc<[usize]>>,
    nodes: usize,
    blocks: usize,
}

/// A block that is being compiled.
#[derive(Default)]
struct PendingBlock<'t> {
    block: Block,
    names: BlockNames<'t>,
    outputs: Vec<(Field, Operand)>,
    /// Whether the clause that is being compiled may call aggregates.
    allows_aggregates: bool,
}

impl PlainQuery {
    /// Compiles a query. `lookup` is called once for each reference to a table.
    #[must_use]
    pub fn compile<'t>(
        query: &ast::Query,
        shapes: Shapes,
        lookup: &mut dyn FnMut(&TableRef) -> Option<PlainTable<'t>>,
    ) -> Option<Self> {
        let mut compiler = Compiler {
            shapes,
            lookup,
            search: match shapes {
                Shapes::Simple => QueryShape::allowing_search(query)?.search,
                Shapes::All => None,
            },
            ctes: Vec::new(),
            enclosing: Vec::new(),
            current: PendingBlock::default(),
            columns: Vec::new(),
            nodes: 0,
            blocks: 0,
        };
        compiler.current.block.may_scan = true;
        compiler.block(query)?;
        let PendingBlock { block, outputs, .. } = compiler.current;
        (!compiler.columns.is_empty()).then(|| Self {
            fields: outputs.into_iter().map(|(field, _)| field).collect(),
            columns: compiler.columns,
            nodes: compiler.nodes,
            shapes,
            blocks: compiler.blocks,
            root: block,
        })
    }
}

impl<'t> Compiler<'_, 't> {
    /// Marks a feature that a simple query cannot have.
    fn beyond_simple(&self) -> Option<()> {
        (self.shapes == Shapes::All).then_some(())
    }

    /// Compiles a subquery into `inner`, and returns that.
    fn inner_block(
        &mut self,
        query: &ast::Query,
        inner: PendingBlock<'t>,
    ) -> Option<PendingBlock<'t>> {
        self.beyond_simple()?;
        if self.enclosing.len() == NESTING_MAX
            || self.blocks == BLOCKS_MAX
            || self.nodes > COMPILED_NODES_MAX
        {
            return None;
        }
        let outer = std::mem::replace(&mut self.current, inner);
        self.enclosing.push(outer);
        self.block(query)?;
        Some(std::mem::replace(&mut self.current, self.enclosing.pop()?))
    }

    /// Compiles a query into the current block.
    fn block(&mut self, query: &ast::Query) -> Option<()> {
        let (select, groups) = plain_select(query)?;
        let outer_ctes = self.ctes.len();
        self.blocks += 1;
        if let Some(with) = &query.with {
            for cte in Some(&with.cte_tables).filter(|_| !with.recursive)? {
                let body = Rc::new((*cte.query).clone());
                self.ctes.push((plain_alias(&cte.alias)?, body));
            }
        }
        self.sources_and_filter(select)?;
        self.select_list(select, groups, query.order_by.as_ref())?;
        if let Some(clause) = &query.limit_clause {
            self.limit(clause)?;
        }
        self.ctes.truncate(outer_ctes);
        self.break_ties(query.limit_clause.is_some());
        self.list_columns();
        let block = &mut self.current.block;
        block.schedule_subqueries();
        // The planner reads a table once for all outer rows, and may look up its rows by the values of a subquery.
        block.may_scan &= block.captures.is_empty() && block.filter.is_empty();
        // The planner can use a vector index.
        let is_nearest = self.shapes == Shapes::All && block.nearest_column().is_some();
        (!is_nearest).then_some(())
    }

    /// Compiles LIMIT and OFFSET.
    fn limit(&mut self, clause: &LimitClause) -> Option<()> {
        let LimitClause::LimitOffset {
            limit,
            offset,
            limit_by,
        } = clause
        else {
            return None;
        };
        if self.current.block.grouping.is_some() {
            self.beyond_simple()?;
        }
        if let Some(limit) = limit {
            self.current.block.limit = Some(Limit::read(limit).ok()??);
        }
        if let Some(offset) = offset {
            self.current.block.offset = Some(Limit::read(&offset.value).ok()??);
        }
        limit_by.is_empty().then_some(())
    }

    /// Sorts ties by the primary key of the first table in FROM, so that pages are stable and a search has the same order
    /// as in the planner.
    fn break_ties(&mut self, has_limit: bool) {
        let PendingBlock { block, names, .. } = &mut self.current;
        if let Some(first) = names.sources.first()
            && let Some(table) = first.table
            && !block.order.is_empty()
            && (has_limit || block.search.is_some())
        {
            let key = table.def.key_indexes().map(|column| first.offset + column);
            block.order.extend(key.map(OrderColumn::ascending));
        }
    }

    /// Records the columns that the current block reads from its tables, and counts its expression nodes.
    fn list_columns(&mut self) {
        let block = &self.current.block;
        let mut read = BTreeSet::from_iter(block.order.iter().map(|term| term.column));
        read.extend(block.search.map(|(column, _)| column));
        let sorted = block.order_values.iter().map(|(_, id)| block.root(*id));
        let captured = (block.subqueries.iter()).flat_map(|subquery| &subquery.block.captures);
        let exprs = block.exprs.iter().map(|expr| &expr.root).chain(sorted);
        for expr in exprs.chain(captured.map(|(_, value)| value)) {
            expr.visit(&mut |node| {
                self.nodes += 1;
                if let Node::Column(position) = node {
                    read.insert(*position);
                }
            });
        }
        for source in &self.current.names.sources {
            if let (Relation::Table(index), Some(table)) = (source.relation, source.table) {
                // This leaves out `_score`, which is not stored.
                let stored = source.offset..source.offset + table.def.columns.len();
                let columns = read.range(stored).map(|position| position - source.offset);
                self.columns[index] = columns.collect();
            }
        }
    }
}

impl Block {
    /// Appends a computed column to the working row, and returns its position.
    const fn add_column(&mut self) -> usize {
        self.width += 1;
        self.width - 1
    }

    /// Appends a value to the outer row, and returns its position.
    const fn add_outer_column(&mut self) -> usize {
        self.outer_width += 1;
        self.outer_width - 1
    }

    /// Assigns each subquery to the first stage that reads it, so that it runs for as few rows as possible.
    fn schedule_subqueries(&mut self) {
        if self.subqueries.is_empty() {
            return;
        }
        let (mut grouped, mut sorted) = (Vec::new(), self.distinct.clone());
        sorted.extend(self.order_values.iter().map(|(_, value)| *value));
        if let Some(grouping) = &self.grouping {
            grouped.extend(&grouping.keys);
            for call in &grouping.aggregates {
                grouped.extend(call.filter.iter().chain([&call.argument]));
            }
            sorted.extend(&grouping.having);
        }
        for (stage, exprs) in [
            (Stage::Filter, self.filter.clone()),
            (Stage::Group, grouped),
            (Stage::Sort, sorted),
            (Stage::Output, self.outputs.clone()),
        ] {
            self.schedule(stage, exprs);
        }
    }

    fn schedule(&mut self, stage: Stage, mut exprs: Vec<ExprId>) {
        // The left operand of IN may read an earlier subquery.
        for subquery in self.subqueries.iter_mut().rev() {
            let position = subquery.position;
            let is_value = |node: &Node| matches!(node, Node::Column(own) if *own == position);
            let is_read = (exprs.iter()).any(|id| self.exprs[id.0].root.contains(&is_value))
                || (stage == Stage::Sort && self.order.iter().any(|term| term.column == position));
            match subquery.kind {
                SubqueryKind::Source => continue,
                _ if subquery.stage.is_some() || !is_read => continue,
                SubqueryKind::In(operand) => exprs.push(operand),
                SubqueryKind::Exists | SubqueryKind::Scalar => {}
            }
            subquery.stage = Some(stage);
        }
    }
}
