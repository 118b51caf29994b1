//! Plain queries: SELECT statements that can run without the planner.
//!
//! A plain query is a tree of *blocks*, one for each SELECT. A block joins its sources with nested loops, and filters,
//! groups, sorts and limits the rows. A source is a table, a set-returning function, VALUES, another block or a UNION of blocks.
//! The compiler resolves all names and types, validates the query, and describes its result columns.
//!
//! ```text
//! AST ─ tables ─> PlainQuery ─ parameters, user, time ─> BoundQuery ─ rows ─> result
//! ```
//!
//! A query that is not fully supported here, or that fails, falls back to the planner.

mod aggregate;
mod bound_query;
mod compile;
mod window;

use std::ops::Range;
use std::sync::Arc;

use kalam_link_core::DataType;
use kalam_model::{Field, OrderColumn};
use kalam_search::QueryMode;
use kalam_sql::expr_tree::{Comparison, Function, Node, TypedNode};
use kalam_sql::query_shape::JoinKind;
use kalam_sql::set_function::Elements;
use kalam_sql::{Limit, ParameterType};
use sqlparser::ast;

pub use bound_query::{BoundQuery, NearestRows, RequiredRows, RowOrder, Rows, StopSignal};
pub use compile::{JoinOrder, Obstacle, PlainRelation, PlainTable, computed_field};

use aggregate::Aggregate;
use window::WindowCall;

/// A plain query, compiled for one version of its tables. It contains no user, time or parameter value, so it can be
/// cached (I8).
#[derive(Debug)]
pub struct PlainQuery {
    pub fields: Vec<Field>,
    /// The index and the type of each parameter that a condition compares with a column or uses as a pattern, or that is a row count.
    pub parameter_types: Vec<(usize, ParameterType)>,
    /// The columns to read from each table, in ascending order. The tables are in the order in which they were looked up.
    pub columns: Vec<Arc<[usize]>>,
    /// The total number of expression nodes, which estimates the cost per row.
    pub nodes: usize,
    /// Whether the query reads one table, joins it to single rows by primary key, and has no subquery, window function, GROUP BY
    /// or DISTINCT. Its work is then proportional to the rows that it reads.
    pub is_simple: bool,
    /// Whether a result column is in a form that only suits a client: an `array_agg` of BYTES or of arrays.
    pub has_client_values: bool,
    /// The number of blocks, which share the budget for scanning text.
    blocks: usize,
    root: Block,
}

/// One SELECT.
///
/// Its *working row* consists of the columns of all sources, followed by the *computed columns*: the results of
/// subqueries, aggregates, window functions, sort expressions and the select list of a merged block. Expressions only
/// read those, and so never wait for storage.
///
/// Its *outer row* has the values that are the same for all working rows: the columns of enclosing blocks, and the
/// results of uncorrelated subqueries.
#[derive(Debug, Default)]
struct Block {
    exprs: Vec<CompiledExpr>,
    subqueries: Vec<Subquery>,
    /// The values of subqueries and of a merged block's outputs. Each reads only those before it.
    computed: Vec<ComputedValue>,
    /// The set-returning functions in FROM.
    functions: Vec<SetFunction>,
    /// The sources, in join order. There is at least one.
    sources: Vec<Source>,
    /// The searched column, the query and its mode, if the first table is a call of `text_search`. `_score` then follows that table's
    /// columns in the working row.
    search: Option<(usize, ExprId, QueryMode)>,
    /// Whether the first table may be read without a key or an index.
    may_scan: bool,
    /// The width of the working row, including the computed columns.
    width: usize,
    outer_width: usize,
    /// The positions in the outer row that the enclosing block fills, each with the node that reads the value there.
    captures: Vec<(usize, TypedNode)>,
    /// The conditions that read computed columns. The others belong to a source.
    filter: Vec<ExprId>,
    grouping: Option<Grouping>,
    windows: Vec<WindowCall>,
    order: Vec<OrderColumn>,
    /// The computed columns of `order`.
    order_values: Vec<(usize, ExprId)>,
    /// Of the sorted rows that have equal keys, only one is kept.
    distinct: GroupKeys,
    limit: Option<Limit>,
    offset: Option<Limit>,
    outputs: Vec<ExprId>,
}

/// The index of an expression in its block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ExprId(usize);

/// A compiled expression with its AST.
#[derive(Clone, Debug)]
struct CompiledExpr {
    root: TypedNode,
    /// The AST, for error messages during binding. `None` if the expression needs no binding, such as a column.
    ast: Option<Box<ast::Expr>>,
    is_condition: bool,
}

/// An item in FROM.
#[derive(Debug)]
pub struct Source {
    pub relation: Relation,
    /// The positions of its columns in the working row.
    columns: Range<usize>,
    kind: JoinKind,
    /// The conditions under which a row of this source matches the preceding ones.
    on: Vec<ExprId>,
    /// The conditions of WHERE that read no later source.
    filter: Vec<ExprId>,
    /// The index and type of the columns by which its matching rows are looked up: a table's primary key, or one column of
    /// an uncorrelated subquery. Empty unless `on` determines them.
    key: Vec<(usize, DataType)>,
}

/// The origin of a source's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// An index into [`PlainQuery::columns`].
    Table(usize),
    /// An index into the block's subqueries.
    Subquery(usize),
    /// The rows of the block's first subqueries, whose number this is.
    Union(usize),
    /// An index into the block's set-returning functions.
    Function(usize),
    /// The single, empty row of a SELECT without FROM.
    OneRow,
}

/// A source whose rows are computed from expressions.
#[derive(Debug)]
enum SetFunction {
    /// `unnest`, `jsonb_each` and similar functions.
    Elements(Vec<FunctionColumn>),
    /// `generate_series`. Without a step, it counts up by 1.
    Series {
        bounds: [ExprId; 2],
        step: Option<ExprId>,
    },
    /// The rows of VALUES.
    Values(Vec<Vec<ExprId>>),
}

/// A column of a set-returning function, whose values are the elements of an array.
#[derive(Debug)]
struct FunctionColumn {
    array: ExprId,
    elements: Elements,
    data_type: DataType,
}

/// A block inside another block.
#[derive(Debug)]
struct Subquery {
    block: Block,
    kind: SubqueryKind,
    /// The left operand of `IN`, or its values if it is a row. Other subqueries have none.
    operands: Vec<ExprId>,
    /// Whether it reads the working row, and so runs once for each row.
    is_correlated: bool,
}

/// A value that is computed just before the first stage that reads it.
#[derive(Debug)]
struct ComputedValue {
    formula: Formula,
    /// Its position: in the outer row if `stage` is [`Stage::Start`], and otherwise in the working row.
    position: usize,
    /// `None` if no stage reads it.
    stage: Option<Stage>,
}

/// The origin of a computed value.
#[derive(Clone, Copy, Debug)]
enum Formula {
    /// An index into the block's subqueries.
    Subquery(usize),
    Expr(ExprId),
}

/// The use of a subquery's rows.
#[derive(Clone, Copy, Debug)]
enum SubqueryKind {
    Source,
    Exists,
    Scalar,
    In,
}

/// The steps of a block, in the order of their execution. Each first computes the values that it reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Start,
    Filter,
    Group,
    Sort,
    Output,
}

/// The aggregation of a block. One row stands for each group, and receives the results of the aggregates.
/// That is correct because a valid block reads only columns that are constant in a group.
#[derive(Debug, Default)]
struct Grouping {
    /// Without keys, there is one group, even if it has no rows.
    keys: GroupKeys,
    /// Each call, with the position of its result in the working row.
    aggregates: Vec<(AggregateCall, usize)>,
    having: Vec<ExprId>,
}

/// The values by which GROUP BY or DISTINCT groups rows.
#[derive(Debug, Default)]
struct GroupKeys {
    values: Vec<ExprId>,
    /// The expression that is compared for each value, such as the lower case of a citext.
    compared: Vec<ExprId>,
    /// The JSON values. A group shows the least of their texts, so that the result does not depend on the order of the rows.
    documents: Vec<ExprId>,
}

/// A call of an aggregate.
#[derive(Debug)]
struct AggregateCall {
    function: Aggregate,
    argument: ExprId,
    /// The elements of the argument of `array_agg(ARRAY[…])`. `argument` is the first.
    elements: Vec<ExprId>,
    /// Whether the result is a whole result column, in which BYTES have the form that the client has asked for.
    is_result: bool,
    /// The second argument of `string_agg`.
    separator: Option<ExprId>,
    is_distinct: bool,
    order: Vec<OrderColumn>,
    /// The values by which `order` sorts the rows.
    order_values: Vec<ExprId>,
    filter: Vec<ExprId>,
}

impl PlainQuery {
    /// Returns the EMBEDDING column if the query returns the first rows of one table by their distance to a vector.
    #[must_use]
    pub fn nearest_column(&self) -> Option<usize> {
        self.root.nearest_column()
    }

    /// Returns whether every field is an unmodified table column.
    #[must_use]
    pub fn has_only_columns(&self) -> bool {
        let block = &self.root;
        let is_column = |id: &ExprId| match block.root(*id).node {
            Node::Column(position) => block.table_at(position).is_some(),
            Node::Seq => true,
            _ => false,
        };
        block.grouping.is_none() && block.outputs.iter().all(is_column)
    }

    /// Returns whether the result has one row for each joined row that matches.
    #[must_use]
    pub const fn keeps_every_row(&self) -> bool {
        !self.root.combines_rows()
    }

    /// Returns whether a subquery runs for each row of an enclosing block.
    #[must_use]
    pub fn is_correlated(&self) -> bool {
        self.root.has_correlated_subquery()
    }
}

impl Block {
    fn root(&self, id: ExprId) -> &TypedNode {
        &self.exprs[id.0].root
    }

    /// Returns whether a result row can depend on several working rows, so that LIMIT does not bound the rows to read.
    const fn combines_rows(&self) -> bool {
        self.grouping.is_some() || !self.windows.is_empty() || !self.distinct.values.is_empty()
    }

    /// Returns the index of the last source among the first `count` that has a full join.
    fn last_full_join(&self, count: usize) -> Option<usize> {
        (self.sources[..count].iter()).rposition(|source| source.kind == JoinKind::Full)
    }

    /// Returns the table to which a position of the working row belongs, and the position of its first column.
    fn table_at(&self, position: usize) -> Option<(usize, usize)> {
        self.sources
            .iter()
            .find_map(|source| match source.relation {
                Relation::Table(table) if source.columns.contains(&position) => {
                    Some((table, source.columns.start))
                }
                _ => None,
            })
    }

    fn has_correlated_subquery(&self) -> bool {
        (self.subqueries.iter()).any(|own| own.is_correlated || own.block.has_correlated_subquery())
    }

    /// Returns the expression of the first ORDER BY term, unless that is a column.
    fn first_order_value(&self) -> Option<ExprId> {
        let (position, value) = self.order_values.first()?;
        (*position == self.order.first()?.column).then_some(*value)
    }

    fn nearest_column(&self) -> Option<usize> {
        let Node::Call {
            function: Function::Distance(_),
            arguments,
        } = &self.root(self.limit.and(self.first_order_value())?).node
        else {
            return None;
        };
        // Both arguments are cast to the type of the EMBEDDING.
        arguments.iter().find_map(|argument| match &argument.node {
            Node::Cast { input, .. }
                if let Node::Column(column) = input.node
                    && input.ty == argument.ty =>
            {
                Some(column)
            }
            _ => None,
        })
    }
}

impl AggregateCall {
    /// Returns the expressions that it evaluates for each row.
    fn inputs(&self) -> impl Iterator<Item = &ExprId> {
        let arguments = std::iter::once(&self.argument).chain(&self.separator);
        arguments
            .chain(&self.elements)
            .chain(&self.order_values)
            .chain(&self.filter)
    }
}

impl Source {
    /// Returns whether its rows without a match are kept too. All preceding rows then reach it in one batch.
    #[must_use]
    pub fn has_full_join(&self) -> bool {
        self.kind == JoinKind::Full
    }

    /// Returns whether its matching rows are looked up by key.
    #[must_use]
    pub const fn is_joined_by_key(&self) -> bool {
        !self.key.is_empty()
    }

    /// Returns the expression that a condition in `on` equates with each key column. They may read only the preceding
    /// sources.
    fn key_values<'a>(
        &self,
        root: impl Fn(ExprId) -> &'a TypedNode,
    ) -> Option<Vec<(&'a TypedNode, DataType)>> {
        let value = |(column, data_type): &(usize, DataType)| {
            let equal = |id: &ExprId| self.equal_to(root(*id), self.columns.start + column);
            Some((self.on.iter().find_map(equal)?, *data_type))
        };
        self.key.iter().map(value).collect()
    }

    fn equal_to<'a>(&self, condition: &'a TypedNode, position: usize) -> Option<&'a TypedNode> {
        let Node::Compare {
            operator: Comparison::Equal,
            operands,
        } = &condition.node
        else {
            return None;
        };
        let is_key = |side: &TypedNode| side.is_at(position);
        let is_later =
            |node: &Node| matches!(node, Node::Column(own) if *own >= self.columns.start);
        Some(&operands[1 - operands.iter().position(is_key)?])
            .filter(|other| !other.contains(&is_later))
    }
}
