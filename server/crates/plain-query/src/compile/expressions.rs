//! Compiles the expressions of a block. Their aggregates and subqueries become computed columns.

use std::ops::ControlFlow;

use kalam_functions::result_types::{is_decimal, is_integer, is_numeric};
use kalam_link_core::DataType;
use kalam_sql::expr_tree::{
    Arithmetic, Node, OnFailure, ResolvedOperands, Ty, TypedNode, cast_to, conjuncts,
    enum_position, negate,
};
use kalam_sql::{ColumnScope, compile, walk};
use sqlparser::ast::{self, Visitor};

use super::aggregate_calls::is_json_aggregate_or_default;
use super::names::reference;
use super::set_functions::is_row_number;
use super::{Compiler, PendingBlock};
use crate::aggregate::AggregateSyntax;
use crate::{Block, CompiledExpr, ComputedValue, ExprId, Formula, Stage, Subquery, SubqueryKind};

const EXPRESSION: &str = "one of the expressions";

/// A compiled expression whose type is certain, with the properties that limit its use.
#[derive(Clone, Copy)]
pub(super) struct Operand {
    pub id: ExprId,
    pub data_type: DataType,
    /// Whether it is JSON, even if its type is TEXT.
    pub holds_json: bool,
    /// Whether it is an interval in the form that clients receive, whose order is not that of the intervals.
    pub is_interval: bool,
    /// Whether it may be a decimal in PostgreSQL, as a sum is. The planner divides and rounds such a number as a decimal,
    /// which the evaluator can do only within the expression that computes the number.
    pub is_computed_number: bool,
}

impl Operand {
    pub const fn is_sortable(self) -> bool {
        !self.holds_json && !self.is_interval && !matches!(self.data_type, DataType::Embedding(_))
    }

    /// Returns whether equal values are identical, so that any of them can stand for its group.
    pub const fn is_groupable(self) -> bool {
        self.is_sortable() && !matches!(self.data_type, DataType::Float | DataType::Double)
    }

    /// Returns whether its type tells another expression how to treat it.
    pub fn is_storable(self) -> bool {
        !self.is_interval && (!self.holds_json || self.data_type.value_type() == DataType::Json)
    }
}

impl Block {
    pub(super) fn add_expr(&mut self, root: TypedNode, ast: Option<&ast::Expr>) -> ExprId {
        self.exprs.push(CompiledExpr {
            ast: ast.filter(|_| !root.is_column()).cloned().map(Box::new),
            root,
            is_condition: false,
            is_interval: false,
            enum_type: None,
        });
        ExprId(self.exprs.len() - 1)
    }

    /// Adds a subquery, and returns its index.
    pub(super) fn add_subquery(&mut self, block: Self, kind: SubqueryKind) -> usize {
        let reads_row = |(_, value): &(_, TypedNode)| !matches!(value.node, Node::Outer(_));
        self.subqueries.push(Subquery {
            is_correlated: block.captures.iter().any(reads_row),
            block,
            kind,
        });
        self.subqueries.len() - 1
    }

    /// Adds a value that is computed for each working row, and returns its position.
    pub(super) fn add_computed(&mut self, formula: Formula) -> usize {
        let position = self.add_column();
        self.computed.push(ComputedValue {
            formula,
            position,
            stage: None,
        });
        position
    }

    /// Adds a subquery in an expression, and returns the node that reads its value.
    fn add_subquery_value(&mut self, block: Self, kind: SubqueryKind) -> Node {
        let index = self.add_subquery(block, kind);
        let formula = Formula::Subquery(index);
        if self.subqueries[index].is_correlated || matches!(kind, SubqueryKind::In(_)) {
            return Node::Column(self.add_computed(formula));
        }
        let position = self.add_outer_column();
        self.computed.push(ComputedValue {
            formula,
            position,
            stage: Some(Stage::Start),
        });
        Node::Outer(position)
    }
}

impl Compiler<'_, '_> {
    /// Compiles a condition into one expression for each of its conjuncts.
    pub(super) fn condition(&mut self, condition: &ast::Expr) -> Option<Vec<ExprId>> {
        let compile = |ast: &ast::Expr| {
            self.blame(EXPRESSION, Some(ast), |this| {
                let (id, ..) = this.expr(ast)?;
                let compiled = &mut this.current.block.exprs[id.0];
                compiled.is_condition = true;
                compiled.root.ty.may_be_boolean().then_some(id)
            })
        };
        conjuncts(condition).into_iter().map(compile).collect()
    }

    /// Compiles an expression whose type is certain. Computed decimals are excluded, because their type depends on
    /// where the result is used.
    pub(super) fn value(&mut self, ast: &ast::Expr) -> Option<Operand> {
        self.blame(EXPRESSION, Some(ast), |this| this.operand(ast))
    }

    fn operand(&mut self, ast: &ast::Expr) -> Option<Operand> {
        let (id, holds_json, reads_computed_number) = self.expr(ast)?;
        let root = &mut self.current.block.exprs[id.0].root;
        // Other choices between JSON and a string have the type TEXT.
        if holds_json
            && root.ty.known() == Some(DataType::Text)
            && is_json_aggregate_or_default(ast)
        {
            *root = cast_to(root.clone(), DataType::Json, OnFailure::Error, ast).ok()?;
        }
        let data_type = root.ty.known();
        let data_type = data_type.filter(|own| root.is_column() || !is_decimal(*own))?;
        let computes_number = !root.is_column()
            && (!is_integer(data_type) || root.contains(&|node| matches!(node, Node::Shared(_))));
        Some(Operand {
            id,
            data_type,
            holds_json,
            is_interval: self.current.block.exprs[id.0].is_interval,
            is_computed_number: is_numeric(data_type) && (reads_computed_number || computes_number),
        })
    }

    /// Returns the expression by which a value is sorted, which for an enum is its position.
    pub(super) fn sort_key(&mut self, value: ExprId, ast: &ast::Expr) -> Option<ExprId> {
        let compiled = &self.current.block.exprs[value.0];
        let Some(of) = &compiled.enum_type else {
            return Some(value);
        };
        // A live query learns from the planner that its clients cannot sort the rows.
        self.beyond_simple()?;
        let position = enum_position(compiled.root.clone(), of, ast).ok()?;
        Some(self.current.block.add_expr(position, Some(ast)))
    }

    /// Compiles any expression. Also returns whether it holds JSON, and whether it reads a computed number.
    pub(super) fn expr(&mut self, ast: &ast::Expr) -> Option<(ExprId, bool, bool)> {
        let (mut resolved, mut reads_computed_number) = (Vec::new(), false);
        let (mut enums, mut chars) = (Vec::new(), Vec::new());
        for operand in unresolved_operands(ast) {
            let (value, is_computed_number) = match reference(&operand) {
                Some(parts) => self.column(&parts).or_else(|| {
                    self.beyond_simple()?;
                    Some((self.current.names.whole_row(&operand)?, false))
                })?,
                None => self.computed_column(&operand)?,
            };
            reads_computed_number |= is_computed_number;
            enums.extend(self.operand_enum.take().map(|of| (operand.clone(), of)));
            if std::mem::take(&mut self.is_operand_char) && reference(&operand).is_some() {
                chars.push(operand.clone());
            }
            resolved.push((operand, value));
        }
        let expr = compile(
            ast,
            &ColumnScope::Resolved(&ResolvedOperands(resolved, enums, chars)),
        )
        .ok()?;
        if expr.is_volatile()
            || expr.root.contains(&planner_rejects)
            || (reads_computed_number && expr.root.contains(&may_divide_or_round))
        {
            return None;
        }
        let is_interval = expr.returns_interval();
        let id = self.current.block.add_expr(expr.root, Some(ast));
        self.current.block.exprs[id.0].is_interval = is_interval;
        self.current.block.exprs[id.0].enum_type = expr.enum_type;
        Some((id, expr.holds_json, reads_computed_number))
    }

    /// Compiles a subquery or an aggregate. Returns the node that reads it, and whether it is a computed number.
    fn computed_column(&mut self, ast: &ast::Expr) -> Option<(TypedNode, bool)> {
        let (query, kind, is_negated) = match ast {
            ast::Expr::Subquery(query) => (query, SubqueryKind::Scalar, false),
            ast::Expr::Exists { subquery, negated } => (subquery, SubqueryKind::Exists, *negated),
            ast::Expr::InSubquery {
                expr,
                subquery,
                negated,
            } => {
                let operand = self.value(expr).filter(|operand| operand.is_groupable())?;
                (subquery, SubqueryKind::In(operand.id), *negated)
            }
            _ if is_row_number(ast) => return Some((self.row_number()?, false)),
            _ => return self.aggregate(&AggregateSyntax::of(ast)?),
        };
        let (value, is_computed_number) = self.subquery(query, kind)?;
        let value = if is_negated { negate(value) } else { value };
        Some((value, is_computed_number))
    }

    fn subquery(&mut self, query: &ast::Query, kind: SubqueryKind) -> Option<(TypedNode, bool)> {
        let mut inner = PendingBlock::default();
        // For IN, the planner may look up the subquery's rows by the values of the outer query.
        inner.block.may_scan = !matches!(kind, SubqueryKind::In(_));
        inner.is_result = std::mem::take(&mut self.current.is_at_result_column);
        let inner = self.inner_block(inner, |this| this.query(query))?;
        let inner = self.finish(inner)?;
        let block = &mut self.current.block;
        let (data_type, is_computed_number) = match (kind, &inner.outputs[..]) {
            (SubqueryKind::Exists, _) => (DataType::Boolean, false),
            (SubqueryKind::Scalar, [(_, output)]) if output.is_storable() => {
                self.operand_enum = inner.outputs[0].0.enum_type().cloned();
                (output.data_type, output.is_computed_number)
            }
            (SubqueryKind::In(operand), [(_, output)]) if output.is_groupable() => {
                let types = [block.root(operand).ty.known()?, output.data_type];
                let are_comparable = types[0] == types[1] || types.into_iter().all(is_integer);
                are_comparable.then_some((DataType::Boolean, false))?
            }
            _ => return None,
        };
        let node = block.add_subquery_value(inner.block, kind);
        let ty = match kind {
            SubqueryKind::Scalar => {
                Ty::of_declared(data_type, inner.outputs[0].0.declared.as_ref())
            }
            _ => Ty::Known(data_type),
        };
        Some((TypedNode { node, ty }, is_computed_number))
    }
}

/// Returns the distinct column references, aggregates and subqueries of an expression, apart from those inside the last
/// two.
fn unresolved_operands(ast: &ast::Expr) -> Vec<ast::Expr> {
    #[derive(Default)]
    struct Operands {
        found: Vec<ast::Expr>,
        /// The depth inside the operand that was found last.
        depth: usize,
    }
    impl Visitor for Operands {
        type Break = ();

        fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
            use ast::Expr as E;
            let is_operand = || match expr {
                E::Identifier(_) | E::CompoundIdentifier(_) => true,
                E::Subquery(_) | E::Exists { .. } | E::InSubquery { .. } => true,
                _ => AggregateSyntax::of(expr).is_some() || is_row_number(expr),
            };
            if self.depth > 0 {
                self.depth += 1;
            } else if is_operand() {
                self.depth = 1;
                if !self.found.contains(expr) {
                    self.found.push(expr.clone());
                }
            }
            if self.found.len() > OPERANDS_MAX {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        }

        fn post_visit_expr(&mut self, _: &ast::Expr) -> ControlFlow<()> {
            self.depth = self.depth.saturating_sub(1);
            ControlFlow::Continue(())
        }
    }
    /// Each node is compared with each operand. The compiler rejects the operands that are left out.
    const OPERANDS_MAX: usize = 128;
    let mut operands = Operands::default();
    let _ = walk::visit(ast, &mut operands);
    operands.found
}

/// Returns whether the planner would reject a node. It is then rejected here too, so that a query does not start
/// failing once its table is large enough to need the planner.
fn planner_rejects(node: &Node) -> bool {
    matches!(node, Node::Like { operands, escape, .. }
        if *escape != '\\' && !matches!(operands[1].node, Node::Constant(_) | Node::Parameter { .. }))
}

fn may_divide_or_round(node: &Node) -> bool {
    match node {
        Node::Shared(call) => !call.function.takes_rows(),
        Node::Cast { target, .. } => *target != DataType::Json,
        Node::Arithmetic { operator, .. } => *operator == Arithmetic::Divide,
        _ => false,
    }
}
