//! Compiles a query into a [`PlainQuery`]. This file assembles the blocks, and the submodules compile their clauses.
//!
//! Every function returns `None` if the query needs the planner.

mod aggregate_calls;
mod derived_tables;
mod expressions;
mod finish_block;
mod from_clause;
mod grouping;
mod join_order;
mod names;
mod parameter_types;
mod result_columns;
mod select_list;
mod set_functions;
mod window_calls;

use std::rc::Rc;
use std::sync::Arc;

use kalam_link_core::DataType;
use kalam_model::{IndexDef, TableDef, ViewDef};
use kalam_sql::expr_tree::shorten;
use kalam_sql::query_shape::{QueryParts, QueryShape, plain_select};
use kalam_sql::statement::TableRef;
use kalam_sql::text_search_call::TextSearchCall;
use kalam_sql::{Limit, ParameterType};
use sqlparser::ast::{self, LimitClause, SetExpr};

use super::{Block, PlainQuery, Relation, Source};
use derived_tables::Duplicates;
use expressions::Operand;
use names::{BlockNames, relation_alias};
pub use result_columns::computed_field;
use result_columns::{Naming, Output};

/// The maximum number of blocks. A CTE or a view is compiled once for each reference, so their number could grow
/// exponentially.
const BLOCKS_MAX: usize = 64;

/// The number of expression nodes after which no further block is compiled, for the same reason.
const COMPILED_NODES_MAX: usize = 10_000;

/// The maximum number of blocks that enclose a block. Compiling and running them is recursive. Prisma needs four for each
/// level of nested results.
const NESTING_MAX: usize = 16;

/// The order in which the tables of an inner join are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinOrder {
    /// The order in which keys and indexes lead to the fewest rows.
    Cheapest,
    Written,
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
    join_order: JoinOrder,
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
    /// The number of references to tables and views.
    relations: usize,
    obstacle: Option<Obstacle>,
    has_client_values: bool,
    /// Whether a name refers to an unnamed column of a subquery. The planner then renames all such columns.
    uses_implied_names: bool,
    parameter_types: Vec<(usize, ParameterType)>,
}

/// A common table expression.
struct Cte {
    name: String,
    definition: Rc<ast::Cte>,
    is_used: bool,
}

/// A block that is being compiled.
#[derive(Default)]
struct PendingBlock<'t> {
    block: Block,
    names: BlockNames<'t>,
    outputs: Vec<Output>,
    /// The names of the outputs whose values the enclosing block lists. They guide the join order.
    listed_outputs: Vec<String>,
    allowed_calls: Calls,
    /// The definitions of the WINDOW clause.
    windows: Vec<ast::NamedWindowDefinition>,
    is_limited: bool,
    /// Whether an output without an alias is named after its text, as in the result and in a view.
    has_written_names: bool,
    /// Whether the outputs become result columns unchanged.
    is_result: bool,
    /// Whether the next aggregate or subquery is a whole result column. Only there can `array_agg` build two dimensions,
    /// which no expression can read.
    is_at_result_column: bool,
}

/// The functions of several rows that a clause may call. Each variant includes those before it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Calls {
    #[default]
    None,
    Aggregates,
    Windows,
}

impl PlainQuery {
    /// Compiles a query. `lookup` is called once for each reference to a table or a view.
    pub fn compile<'t>(
        query: &ast::Query,
        join_order: JoinOrder,
        lookup: &mut dyn FnMut(&TableRef) -> Option<PlainRelation<'t>>,
    ) -> Result<Self, Obstacle> {
        let search = QueryShape::allowing_search(query).and_then(|shape| shape.search);
        let mut compiler = Compiler {
            join_order: if search.is_some() {
                JoinOrder::Written
            } else {
                join_order
            },
            lookup,
            search,
            ctes: Vec::new(),
            view: None,
            enclosing: Vec::new(),
            current: PendingBlock::default(),
            tables: Vec::new(),
            columns: Vec::new(),
            nodes: 0,
            blocks: 1,
            relations: 0,
            obstacle: None,
            has_client_values: false,
            uses_implied_names: false,
            parameter_types: Vec::new(),
        };
        let Some(PendingBlock { block, outputs, .. }) = compiler.root(query) else {
            return Err(compiler.obstacle.unwrap_or(Obstacle {
                feature: CLAUSE,
                sql: None,
            }));
        };
        Ok(Self {
            fields: outputs.into_iter().map(|output| output.field).collect(),
            is_simple: compiler.is_simple(&block),
            has_client_values: compiler.has_client_values,
            parameter_types: compiler.parameter_types,
            columns: compiler.columns,
            nodes: compiler.nodes,
            blocks: compiler.blocks,
            root: block,
        })
    }
}

/// The obstacle that is reported if no more specific one is known.
const CLAUSE: &str = "one of the clauses";

impl<'t> Compiler<'_, 't> {
    /// Compiles the outermost block.
    fn root(&mut self, query: &ast::Query) -> Option<PendingBlock<'t>> {
        let is_search = self.search.is_some();
        self.current.block.may_scan = true;
        (self.current.is_result, self.current.has_written_names) = (true, true);
        self.query(query)?;
        self.convert_results()?;
        let root = std::mem::take(&mut self.current);
        let root = self.finish(root)?;
        let is_valid = !is_search || self.is_simple(&root.block);
        self.blame("text_search in a complex query", None, |_| {
            is_valid.then_some(())
        })?;
        // The planner may be unable to run a correlated subquery, and so to name the columns.
        let has_names = root
            .outputs
            .iter()
            .all(|output| output.naming == Naming::Certain)
            || (root.block.has_correlated_subquery() && !self.uses_implied_names);
        self.blame("a result column with a generated name", None, |_| {
            has_names.then_some(root)
        })
    }

    /// See [`PlainQuery::is_simple`].
    fn is_simple(&self, block: &Block) -> bool {
        let is_keyed = |(index, source): (usize, &Source)| {
            source.relation == Relation::Table(index) && (index == 0 || source.is_joined_by_key())
        };
        self.blocks == 1
            && block.sources.iter().enumerate().all(is_keyed)
            && block
                .grouping
                .as_ref()
                .is_none_or(|grouping| grouping.keys.values.is_empty())
            && block.windows.is_empty()
            && block.distinct.values.is_empty()
    }

    /// Runs `compile` for an argument or a clause that may contain only some of the calls that are allowed around it.
    fn allowing<T>(
        &mut self,
        calls: Calls,
        compile: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<T> {
        let around = self.current.allowed_calls;
        self.current.allowed_calls = around.min(calls);
        let compiled = compile(self)?;
        self.current.allowed_calls = around;
        Some(compiled)
    }

    /// Runs `compile`. If it fails, `feature` is the obstacle, unless a part of it has already been blamed.
    fn blame<T>(
        &mut self,
        feature: &'static str,
        sql: Option<&dyn std::fmt::Display>,
        compile: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<T> {
        let compiled = compile(self);
        if compiled.is_none() && self.obstacle.is_none() {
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
            self.blame("this many subqueries", None, |_| {
                (with.cte_tables.len() <= BLOCKS_MAX).then_some(())
            })?;
            for cte in &with.cte_tables {
                let name = relation_alias(&cte.alias)?;
                (self.ctes[outer_ctes..]
                    .iter()
                    .all(|other| other.name != name))
                .then_some(())?;
                self.ctes.push(Cte {
                    name,
                    definition: Rc::new(cte.clone()),
                    is_used: false,
                });
            }
        }
        if let SetExpr::Select(select) = query.body {
            let groups = plain_select(select)?;
            self.current.is_limited = query.limit.is_some();
            self.current.windows.clone_from(&select.named_window);
            self.sources_and_filter(select)?;
            self.select_list(select, groups, query.order_by)?;
        } else {
            self.union_or_values(query)?;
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

    /// Compiles a query without a select list of its own.
    fn union_or_values(&mut self, query: QueryParts<'_>) -> Option<()> {
        let duplicates = match query.body {
            SetExpr::Values(values) => {
                self.blame("these VALUES", None, |this| this.values(values))?;
                Duplicates::Keep
            }
            body => self.blame(
                "INTERSECT, EXCEPT, or a UNION of these types",
                None,
                |this| this.union(body),
            )?,
        };
        self.current.names.visible = 0..1;
        self.current.wildcard(&[])?;
        if duplicates == Duplicates::Remove {
            self.distinct_outputs(&[])?;
        }
        self.order_by(query.order_by, None).map(drop)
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
        if let Some(limit) = limit {
            self.current.block.limit = Some(row_count(limit)?);
        }
        if let Some(offset) = offset {
            self.current.block.offset = Some(row_count(&offset.value)?);
        }
        self.note_row_counts();
        limit_by.is_empty().then_some(())
    }
}

fn row_count(mut count: &ast::Expr) -> Option<Limit> {
    if let ast::Expr::Cast {
        expr, data_type, ..
    } = count
        && matches!(
            kalam_sql::cast_type(data_type),
            Ok(DataType::Int | DataType::BigInt)
        )
    {
        count = expr;
    }
    Limit::read(count).ok()?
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
