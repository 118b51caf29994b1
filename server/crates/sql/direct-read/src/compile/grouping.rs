//! Checks that a block with aggregates reads only values that are constant in a group.

use kalam_model::TableKind;
use kalam_sql::expr_tree::{Node, TypedNode};

use super::PlainTable;
use crate::{Block, Formula, Grouping, Stage};

/// A block with its groups.
struct GroupedBlock<'a> {
    block: &'a Block,
    grouping: &'a Grouping,
    tables: &'a [PlainTable<'a>],
}

/// Returns whether everything that a block evaluates after grouping has one value for each group.
pub(super) fn is_valid(block: &Block, tables: &[PlainTable<'_>]) -> bool {
    let Some(grouping) = &block.grouping else {
        return true;
    };
    let grouped = GroupedBlock {
        block,
        grouping,
        tables,
    };
    let mut exprs = Vec::from_iter(block.windows.iter().flat_map(|call| call.inputs()));
    exprs.extend(
        block
            .outputs
            .iter()
            .chain(&grouping.having)
            .chain(&block.distinct.values),
    );
    exprs.extend(block.order_values.iter().map(|(_, value)| value));
    let is_sort_value = |position| block.order_values.iter().any(|(own, _)| *own == position);
    // A key can be an output, which may call an aggregate.
    let mut key_columns = grouping
        .keys
        .values
        .iter()
        .flat_map(|key| block.root(*key).positions());
    !key_columns.any(|position| grouped.is_call_result(position))
        && exprs.iter().all(|id| grouped.is_constant(block.root(*id)))
        && (block.order.iter())
            .all(|term| is_sort_value(term.column) || grouped.is_constant_column(term.column))
}

impl GroupedBlock<'_> {
    fn is_constant(&self, expr: &TypedNode) -> bool {
        self.grouping
            .keys
            .values
            .iter()
            .any(|key| self.block.root(*key) == expr)
            || match expr.node {
                Node::Column(position) => self.is_constant_column(position),
                Node::Seq => self.has_grouped_key(0),
                _ => expr
                    .children()
                    .into_iter()
                    .all(|child| self.is_constant(child)),
            }
    }

    fn is_constant_column(&self, position: usize) -> bool {
        self.is_key(position)
            || self.is_call_result(position)
            || self.has_grouped_key(position)
            || self.is_constant_subquery(position)
    }

    fn is_key(&self, position: usize) -> bool {
        self.grouping
            .keys
            .values
            .iter()
            .any(|key| self.block.root(*key).is_at(position))
    }

    fn is_call_result(&self, position: usize) -> bool {
        self.grouping
            .aggregates
            .iter()
            .any(|(_, own)| *own == position)
            || self
                .block
                .windows
                .iter()
                .any(|call| call.position == position)
    }

    /// Returns whether a column belongs to a table whose whole primary key is grouped. A STREAM table can repeat a key.
    fn has_grouped_key(&self, position: usize) -> bool {
        self.block.table_at(position).is_some_and(|(table, start)| {
            let def = self.tables[table].def;
            def.kind != TableKind::Stream
                && def.key_indexes().all(|column| self.is_key(start + column))
        })
    }

    /// Returns whether a column is the value of a subquery whose inputs are constant.
    fn is_constant_subquery(&self, position: usize) -> bool {
        let block = self.block;
        block.computed.iter().any(|value| match value.formula {
            Formula::Subquery(index)
                if value.position == position && value.stage != Some(Stage::Start) =>
            {
                let operands = block.subqueries[index].operands.iter();
                block
                    .captured_by(index)
                    .chain(operands.map(|id| block.root(*id)))
                    .all(|input| self.is_constant(input))
            }
            _ => false,
        })
    }
}
