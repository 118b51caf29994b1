//! Completes a block whose clauses have been compiled: it chooses how rows are joined, when values are computed, and which
//! columns are read.

use std::collections::BTreeSet;

use kalam_model::{OrderColumn, TableKind};
use kalam_sql::expr_tree::{Node, TypedNode};

use super::{Compiler, PendingBlock, grouping};
use crate::{Block, ExprId, Formula, Relation, Source, Stage};

impl<'t> Compiler<'_, 't> {
    pub(super) fn finish(&mut self, mut pending: PendingBlock<'t>) -> Option<PendingBlock<'t>> {
        self.blame("a column that is not grouped", None, |this| {
            grouping::is_valid(&pending.block, &this.tables).then_some(())
        })?;
        pending.break_ties();
        pending.describe_grouped_documents();
        self.choose_join_keys(&mut pending.block);
        let block = &mut pending.block;
        block.schedule_values();
        self.list_columns(block);
        // The planner may look up the rows of the first table by the values of a subquery.
        block.may_scan &= block.filter.is_empty();
        // The planner can use a vector index.
        let is_nearest = block.nearest_column().is_some()
            && !self.is_simple(block)
            && !block.filters_table_by_function();
        self.blame("a vector search in a nested query", None, |_| {
            (!is_nearest).then_some(pending)
        })
    }

    fn choose_join_keys(&self, block: &mut Block) {
        let Block {
            sources,
            exprs,
            subqueries,
            ..
        } = block;
        for source in &mut sources[1..] {
            let keys: Vec<Vec<_>> = match source.relation {
                Relation::Table(table) if self.tables[table].def.kind != TableKind::Stream => {
                    let def = self.tables[table].def;
                    let typed = |column: usize| (column, def.columns[column].data_type);
                    vec![def.key_indexes().map(typed).collect()]
                }
                Relation::Subquery(index) if !subqueries[index].is_correlated => {
                    let inner = &subqueries[index].block;
                    let types = inner.outputs.iter().map(|id| inner.root(*id).ty.known());
                    (types.enumerate())
                        .filter_map(|(column, data_type)| Some(vec![(column, data_type?)]))
                        .collect()
                }
                _ => Vec::new(),
            };
            let is_known = |key| {
                source.key = key;
                source.key_values(|id| &exprs[id.0].root).is_some()
            };
            if !keys.into_iter().any(is_known) {
                source.key.clear();
            }
        }
    }

    /// Records the columns that a block reads from its tables, and counts its expression nodes.
    fn list_columns(&mut self, block: &Block) {
        let mut read = BTreeSet::from_iter(block.order.iter().map(|term| term.column));
        read.extend(block.search.map(|(column, ..)| column));
        let sorted = block.order_values.iter().map(|(_, id)| block.root(*id));
        let captured = (0..block.subqueries.len()).flat_map(|index| block.captured_by(index));
        let exprs = block.exprs.iter().map(|expr| &expr.root);
        for expr in exprs.chain(sorted).chain(captured) {
            expr.visit(&mut |node| {
                self.nodes += 1;
                if let Node::Column(position) = node {
                    read.insert(*position);
                }
            });
        }
        for Source {
            relation, columns, ..
        } in &block.sources
        {
            if let Relation::Table(table) = *relation {
                // This leaves out `_score`, which is not stored.
                let stored = columns.start..columns.start + self.tables[table].def.columns.len();
                let own = read.range(stored).map(|position| position - columns.start);
                self.columns[table] = own.collect();
            }
        }
    }
}

impl PendingBlock<'_> {
    /// Describes the JSONB keys among the outputs as JSON, which is the type that the planner returns for them.
    fn describe_grouped_documents(&mut self) {
        let Self { block, outputs, .. } = self;
        let grouped = block.grouping.iter().flat_map(|own| &own.keys.documents);
        for document in grouped.chain(&block.distinct.documents) {
            for output in outputs.iter_mut() {
                if block.root(output.value.id) == block.root(*document) {
                    output.field.declared = None;
                    if let Some(column) = &mut output.value.column {
                        column.declared = None;
                    }
                }
            }
        }
    }

    /// Sorts ties by the primary key of the first table in FROM, so that pages are stable and a search has the same order
    /// as in the planner.
    fn break_ties(&mut self) {
        let Self { block, names, .. } = self;
        if let Some(first) = names.sources.first()
            && let Some(table) = first.table
            && !block.order.is_empty()
            && (block.is_limited() || block.search.is_some())
        {
            let key = table.def.key_indexes().map(|column| first.offset + column);
            block.order.extend(key.map(OrderColumn::ascending));
        }
    }
}

impl Block {
    pub(super) const fn is_limited(&self) -> bool {
        self.limit.is_some() || self.offset.is_some()
    }

    /// Returns whether the block reads one table, and filters it with a correlated set-returning function in a subquery, which
    /// the planner cannot do.
    fn filters_table_by_function(&self) -> bool {
        matches!(&self.sources[..], [only] if matches!(only.relation, Relation::Table(_)))
            && !self.filter.is_empty()
            && (self.subqueries.iter())
                .any(|own| own.is_correlated && !own.block.functions.is_empty())
    }

    /// Returns the nodes that read the outer values of a subquery.
    pub(super) fn captured_by(&self, subquery: usize) -> impl Iterator<Item = &TypedNode> {
        (self.subqueries[subquery].block.captures.iter()).map(|(_, value)| value)
    }

    /// Assigns each computed value to the first stage that reads it, so that it is computed for as few rows as possible.
    fn schedule_values(&mut self) {
        if self.computed.is_empty() {
            return;
        }
        let (mut grouped, mut sorted) = (Vec::new(), self.distinct.values.clone());
        sorted.extend(self.order_values.iter().map(|(_, value)| *value));
        sorted.extend(self.windows.iter().flat_map(|call| call.inputs()));
        if let Some(grouping) = &self.grouping {
            grouped.extend(&grouping.keys.values);
            grouped.extend(
                grouping
                    .aggregates
                    .iter()
                    .flat_map(|(call, _)| call.inputs()),
            );
            sorted.extend(&grouping.having);
        }
        for (stage, exprs) in [
            (Stage::Filter, self.filter.clone()),
            (Stage::Group, grouped),
            (Stage::Sort, sorted),
            (Stage::Output, self.outputs.clone()),
        ] {
            self.schedule(stage, &exprs);
        }
    }

    fn schedule(&mut self, stage: Stage, exprs: &[ExprId]) {
        let mut read = BTreeSet::from_iter(exprs.iter().flat_map(|id| self.root(*id).positions()));
        if stage == Stage::Sort {
            read.extend(self.order.iter().map(|term| term.column));
        }
        for index in (0..self.computed.len()).rev() {
            let value = &mut self.computed[index];
            if value.stage.is_some() || !read.contains(&value.position) {
                continue;
            }
            value.stage = Some(stage);
            match value.formula {
                Formula::Expr(id) => read.extend(self.root(id).positions()),
                Formula::Subquery(subquery) => {
                    read.extend(self.captured_by(subquery).flat_map(TypedNode::positions));
                    for operand in &self.subqueries[subquery].operands {
                        read.extend(self.root(*operand).positions());
                    }
                }
            }
        }
    }
}
