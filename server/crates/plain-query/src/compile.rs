//! Compiles a query into a [`PlainQuery`]. This file assembles the blocks, and the submodules compile their clauses.
//!
//! Every function returns `None` if the query needs the planner.

mod aggregate_calls;
mod derived_tables;
mod expressions;
mod finish_block;
mod from_clause;
mod join_order;
mod names;
mod select_list;
mod set_functions;

use std::rc::Rc;
use std::sync::Arc;

use kalam_link_core::DataType;
use kalam_model::{EnumType, Field, IndexDef, TableDef, ViewDef};
use kalam_sql::Limit;
use kalam_sql::expr_tree::shorten;
use kalam_sql::query_shape::{QueryParts, QueryShape, plain_alias, plain_select};
use kalam_sql::statement::TableRef;
use kalam_sql::text_search_call::TextSearchCall;
use sqlparser::ast::{self, LimitClause, SetExpr};

use super::{Block, PlainQuery};
use expressions::Operand;
use names::BlockNames;

/// The maximum number of blocks. A CTE or a view is compiled once for each reference, so their number could grow
/// exponentially.
const BLOCKS_MAX: usize = 64;

/// The number of expression nodes after which no further block is compiled, for the same reason.
const COMPILED_NODES_MAX: usize = 10_000;

/// The maximum number of blocks that enclose a block. Compiling and running them is recursive. Prisma needs four for each
/// level of nested results.
const NESTING_MAX: usize = 16;

/// The queries that a compilation accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shapes {
    /// One table, which may be joined to single rows by primary key, and then be sorted or aggregated into one row. The
    /// compiler validates such a query, and gives its fields the same names and flags as the planner does.
    Simple,
    /// Also other joins, subqueries, views, UNION, grouping and DISTINCT. The planner must validate such a query, and supply its fields.
    All,
}

/// A table with its indexes, which determine the join order.
#[derive(Clone, Copy)]
pub struct PlainTable<'a> {
    pub def: &'a TableDef,
    pub indexes: &'a [Arc<IndexDef>],
    /// Its versions, through which a view finds renamed columns.
    pub history: &'a [Arc<TableDef>],
}

/// The object that a name in FROM refers to.
#[derive(Clone, Copy)]
pub enum PlainRelation<'a> {
    Table(PlainTable<'a>),
    View(&'a ViewDef),
}

/// The part of a query that only the planner supports.
#[derive(Clone, Debug)]
pub struct Obstacle {
    /// The end of the sentence "direct reads do not support …".
    pub feature: &'static str,
    /// The start of its SQL text, which may contain literals.
    pub sql: Option<String>,
}

/// The state of compiling one statement.
struct Compiler<'a, 't> {
    shapes: Shapes,
    lookup: &'a mut dyn FnMut(&TableRef) -> Option<PlainRelation<'t>>,
    search: Option<TextSearchCall<'a>>,
    /// The CTEs in scope, innermost last.
    ctes: Vec<Cte>,
    /// The view whose query is being compiled.
    view: Option<&'t ViewDef>,
    /// The blocks around `current`, innermost last.
    enclosing: Vec<PendingBlock<'t>>,
    current: PendingBlock<'t>,
    tables: Vec<PlainTable<'t>>,
    /// The columns to read from each of `tables`.
    columns: Vec<Arc<[usize]>>,
    nodes: usize,
    blocks: usize,
    obstacle: Option<Obstacle>,
    /// The enum type of the column or subquery that has just been resolved, which its expression takes.
    operand_enum: Option<Arc<EnumType>>,
    /// Whether the column that has just been resolved is CHAR(n).
    is_operand_char: bool,
}

/// A common table expression.
struct Cte {
    name: String,
    query: Rc<ast::Query>,
    is_used: bool,
}

/// A block that is being compiled.
#[derive(Default)]
struct PendingBlock<'t> {
    block: Block,
    names: BlockNames<'t>,
    outputs: Vec<(Field, Operand)>,
    /// The names of the outputs whose values the enclosing block lists. They guide the join order.
    listed_outputs: Vec<String>,
    /// Whether the clause that is being compiled may call aggregates.
    allows_aggregates: bool,
    /// Whether the outputs become result columns unchanged.
    is_result: bool,
    /// Whether the next aggregate or subquery is a whole result column. Only there can `array_agg` appear, because its value
    /// is already encoded for the client.
    is_at_result_column: bool,
}

impl PlainQuery {
    /// Compiles a query. `lookup` is called once for each reference to a table or a view.
    pub fn compile<'t>(
        query: &ast::Query,
        shapes: Shapes,
        lookup: &mut dyn FnMut(&TableRef) -> Option<PlainRelation<'t>>,
    ) -> Result<Self, Obstacle> {
        let obstacle = |feature| Obstacle { feature, sql: None };
        let search = match shapes {
            Shapes::Simple => QueryShape::allowing_search(query).map(|shape| shape.search),
            Shapes::All => Some(None),
        };
        let mut compiler = Compiler {
            shapes,
            lookup,
            search: search.ok_or_else(|| obstacle(CLAUSE))?,
            ctes: Vec::new(),
            view: None,
            enclosing: Vec::new(),
            current: PendingBlock::default(),
            tables: Vec::new(),
            columns: Vec::new(),
            nodes: 0,
            blocks: 1,
            obstacle: None,
            operand_enum: None,
            is_operand_char: false,
        };
        compiler.current.block.may_scan = true;
        compiler.current.is_result = true;
        let root = compiler.query(query).and_then(|()| {
            let root = std::mem::take(&mut compiler.current);
            compiler.finish(root)
        });
        let Some(PendingBlock { block, outputs, .. }) = root else {
            return Err(compiler.obstacle.unwrap_or_else(|| obstacle(CLAUSE)));
        };
        if compiler.tables.is_empty() {
            return Err(obstacle("queries without a table"));
        }
        Ok(Self {
            fields: outputs.into_iter().map(|(field, _)| field).collect(),
            columns: compiler.columns,
            nodes: compiler.nodes,
            shapes,
            blocks: compiler.blocks,
            root: block,
        })
    }
}

/// The obstacle that is reported if no more specific one is known.
const CLAUSE: &str = "one of the clauses";

impl<'t> Compiler<'_, 't> {
    /// Marks a feature that a simple query cannot have.
    fn beyond_simple(&self) -> Option<()> {
        (self.shapes == Shapes::All).then_some(())
    }

    /// Runs `compile`. If it fails, `feature` is the obstacle, unless a part of it has already been blamed.
    fn blame<T>(
        &mut self,
        feature: &'static str,
        sql: Option<&dyn std::fmt::Display>,
        compile: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<T> {
        let compiled = compile(self);
        // Another attempt follows a failure to compile a simple query.
        if compiled.is_none() && self.obstacle.is_none() && self.shapes == Shapes::All {
            let sql = sql.map(|sql| shorten(&sql.to_string()));
            self.obstacle = Some(Obstacle { feature, sql });
        }
        compiled
    }

    /// Runs `compile` with `inner` as the current block, and returns that block, which is not finished yet.
    fn inner_block(
        &mut self,
        inner: PendingBlock<'t>,
        compile: impl FnOnce(&mut Self) -> Option<()>,
    ) -> Option<PendingBlock<'t>> {
        self.beyond_simple()?;
        self.blocks += 1;
        let is_small = self.enclosing.len() < NESTING_MAX
            && self.blocks <= BLOCKS_MAX
            && self.nodes <= COMPILED_NODES_MAX;
        self.blame("this many subqueries", None, |_| is_small.then_some(()))?;
        let outer = std::mem::replace(&mut self.current, inner);
        self.enclosing.push(outer);
        compile(self)?;
        Some(std::mem::replace(&mut self.current, self.enclosing.pop()?))
    }

    /// Compiles a query into the current block.
    fn query(&mut self, query: &ast::Query) -> Option<()> {
        self.blame(CLAUSE, None, |this| {
            this.query_parts(QueryParts::of(query)?)
        })
    }

    fn query_parts(&mut self, query: QueryParts<'_>) -> Option<()> {
        let outer_ctes = self.ctes.len();
        if let Some(with) = query.with {
            self.blame("recursive CTEs", None, |_| (!with.recursive).then_some(()))?;
            for cte in &with.cte_tables {
                self.ctes.push(Cte {
                    name: plain_alias(&cte.alias)?,
                    query: Rc::new((*cte.query).clone()),
                    is_used: false,
                });
            }
        }
        if let SetExpr::Select(select) = query.body {
            let groups = plain_select(select)?;
            self.sources_and_filter(select)?;
            self.select_list(select, groups, query.order_by)?;
        } else {
            self.blame(
                "VALUES, INTERSECT, EXCEPT, or a UNION of different types",
                None,
                |this| this.union(query),
            )?;
        }
        if let Some(clause) = query.limit {
            self.blame("a computed LIMIT or OFFSET", Some(clause), |this| {
                this.limit(clause)
            })?;
        }
        // The caller checks the permissions for the compiled tables only.
        let are_used = self.ctes.drain(outer_ctes..).all(|cte| cte.is_used);
        self.blame("unused CTEs", None, |_| are_used.then_some(()))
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
            self.current.block.limit = Some(self.row_count(limit)?);
        }
        if let Some(offset) = offset {
            self.current.block.offset = Some(self.row_count(&offset.value)?);
        }
        limit_by.is_empty().then_some(())
    }

    fn row_count(&self, mut count: &ast::Expr) -> Option<Limit> {
        if let ast::Expr::Cast {
            expr, data_type, ..
        } = count
            && matches!(
                kalam_sql::cast_type(data_type),
                Ok(DataType::Int | DataType::BigInt)
            )
        {
            self.beyond_simple()?;
            count = expr;
        }
        Limit::read(count).ok()?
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
}
