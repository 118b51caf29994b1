//! Compiles the expressions of a block. Their aggregates, window functions and subqueries become computed columns.

use std::ops::ControlFlow;

use kalam_functions::library;
use kalam_functions::result_types::is_integer;
use kalam_link_core::{DataType, Value};
use kalam_model::Field;
use kalam_sql::expr_tree::{
    Node, OnFailure, Origin, ResolvedOperand, SqlType, Ty, TypedNode, cast_to, compile_operand,
    conjuncts, negate, simple_call,
};
use kalam_sql::{ColumnScope, ParameterType, row_comparison, walk};
use sqlparser::ast::{self, Visitor};

use super::aggregate_calls::is_json_aggregate_or_default;
use super::names::reference;
use super::select_list::few;
use super::{Calls, Compiler, PendingBlock};
use crate::aggregate::AggregateSyntax;
use crate::{Block, CompiledExpr, ComputedValue, ExprId, Formula, Stage, Subquery, SubqueryKind};

const EXPRESSION: &str = "one of the expressions";

/// A value whose names are resolved.
pub(super) struct BoundValue {
    pub node: TypedNode,
    pub sql_type: SqlType,
    /// The column whose values it has, which gives a result column its flags and its declared type.
    pub column: Option<Field>,
}

/// A [`BoundValue`] that is stored among the expressions of a block.
#[derive(Clone)]
pub(super) struct Operand {
    pub id: ExprId,
    pub sql_type: SqlType,
    pub column: Option<Field>,
}

impl BoundValue {
    pub const fn new(node: Node, sql_type: SqlType) -> Self {
        Self {
            node: TypedNode {
                node,
                ty: sql_type.ty(),
            },
            sql_type,
            column: None,
        }
    }
}

impl Operand {
    /// Returns a computed column that has one of the operand's values, or NULL.
    pub fn selected_by(self, node: Node) -> BoundValue {
        let column = self.column.map(|column| Field {
            name: String::new(),
            flags: Vec::new(),
            ..column
        });
        BoundValue {
            column,
            ..BoundValue::new(node, self.sql_type)
        }
    }
}

impl Block {
    pub(super) fn add_expr(&mut self, root: TypedNode, ast: Option<&ast::Expr>) -> ExprId {
        self.exprs.push(CompiledExpr {
            ast: ast.filter(|_| !root.is_column()).cloned().map(Box::new),
            root,
            is_condition: false,
        });
        ExprId(self.exprs.len() - 1)
    }

    /// Adds a value that has no parameters.
    pub(super) fn add_operand(&mut self, value: BoundValue) -> Operand {
        Operand {
            id: self.add_expr(value.node, None),
            sql_type: value.sql_type,
            column: value.column,
        }
    }

    /// Adds the cast of a value to another type, unless it has that type or is a bare NULL.
    pub(super) fn cast(&mut self, id: ExprId, target: Ty) -> Option<ExprId> {
        if [target, Ty::Null].contains(&self.root(id).ty) {
            return Some(id);
        }
        let (value, ast) = (self.root(id).clone(), unwritten());
        let cast = cast_to(value, target.known()?, OnFailure::Error, &ast).ok()?;
        Some(self.add_expr(cast, Some(&ast)))
    }

    /// Returns the expression by which a value is sorted, such as the position of an enum's label.
    pub(super) fn sort_key(&mut self, value: &Operand, ast: &ast::Expr) -> Option<ExprId> {
        value.sql_type.is_sortable().then_some(())?;
        Some(
            match value.sql_type.sort_key(self.root(value.id), ast).ok()? {
                Some(key) => self.add_expr(key, Some(ast)),
                None => value.id,
            },
        )
    }

    /// Adds a subquery, and returns its index.
    pub(super) fn add_subquery(&mut self, block: Self, kind: SubqueryKind) -> usize {
        let reads_row = |(_, value): &(_, TypedNode)| !matches!(value.node, Node::Outer(_));
        self.subqueries.push(Subquery {
            is_correlated: block.captures.iter().any(reads_row),
            block,
            kind,
            operands: Vec::new(),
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
    fn add_subquery_value(
        &mut self,
        block: Self,
        kind: SubqueryKind,
        operands: &[Operand],
    ) -> Node {
        let index = self.add_subquery(block, kind);
        self.subqueries[index].operands = Vec::from_iter(operands.iter().map(|own| own.id));
        let formula = Formula::Subquery(index);
        if self.subqueries[index].is_correlated || matches!(kind, SubqueryKind::In) {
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
                let id = this.expr(ast)?.id;
                let compiled = &mut this.current.block.exprs[id.0];
                compiled.is_condition = true;
                compiled.root.ty.may_be_boolean().then_some(id)
            })
        };
        conjuncts(condition).into_iter().map(compile).collect()
    }

    /// Compiles an expression whose type is certain.
    pub(super) fn value(&mut self, ast: &ast::Expr) -> Option<Operand> {
        self.blame(EXPRESSION, Some(ast), |this| {
            let mut value = this.expr(ast)?;
            let root = &mut this.current.block.exprs[value.id.0].root;
            // The planner casts this choice where it is written, and the others only in the result.
            if value.sql_type == SqlType::JsonText && is_json_aggregate_or_default(ast) {
                *root = value.sql_type.to_json_argument(root.clone(), ast).ok()?;
                value.sql_type = SqlType::computed(DataType::Json, Origin::Plain);
            }
            (root.ty.known().is_some() || value.sql_type == SqlType::Null).then_some(value)
        })
    }

    /// Compiles any expression.
    pub(super) fn expr(&mut self, mut ast: &ast::Expr) -> Option<Operand> {
        while let ast::Expr::Nested(inner) = ast {
            ast = inner;
        }
        if is_operand(ast) {
            let value = self.operand(ast)?;
            return Some(self.current.block.add_operand(value));
        }
        if matches!(ast, ast::Expr::Value(literal) if literal.value == ast::Value::Null) {
            let null = BoundValue::new(Node::Constant(Value::Null), SqlType::Null);
            return Some(self.current.block.add_operand(null));
        }
        let (mut resolved, mut columns) = (Vec::new(), Vec::new());
        for (ast, may_be_row) in unresolved_operands(ast) {
            let whole_row = may_be_row
                .then(|| self.current.names.whole_row(&ast))
                .flatten();
            let BoundValue {
                node,
                sql_type,
                column,
            } = whole_row.or_else(|| self.operand(&ast))?;
            columns.push(column.map(|own| ParameterType::of(own.data_type, own.declared.as_ref())));
            resolved.push(ResolvedOperand {
                ast,
                value: node,
                sql_type,
            });
        }
        let expr = compile_operand(ast, &ColumnScope::Resolved(&resolved)).ok()?;
        self.note_compared_parameters(ast, &|operand| {
            columns[resolved.iter().position(|own| own.ast == *operand)?]
        });
        (!expr.is_volatile() && !expr.has_uncertain_array()).then(|| Operand {
            id: self.current.block.add_expr(expr.root, Some(ast)),
            sql_type: expr.sql_type,
            column: None,
        })
    }

    /// Resolves a column, or compiles a subquery, an aggregate or a window function.
    fn operand(&mut self, ast: &ast::Expr) -> Option<BoundValue> {
        let mut operands = Vec::new();
        let (query, kind, is_negated) = match ast {
            ast::Expr::Subquery(query) => (query, SubqueryKind::Scalar, false),
            ast::Expr::Exists { subquery, negated } => (subquery, SubqueryKind::Exists, *negated),
            ast::Expr::InSubquery {
                expr,
                subquery,
                negated,
            } => {
                // Subqueries run before the window functions.
                operands = self.allowing(Calls::Aggregates, |this| this.row_values(expr))?;
                (subquery, SubqueryKind::In, *negated)
            }
            ast::Expr::Function(call) if call.over.is_some() => return self.window_call(call),
            ast::Expr::Function(call) => return self.aggregate(&AggregateSyntax::of_call(call)?),
            _ => return self.column(&reference(ast)?),
        };
        let mut value = self.subquery(query, kind, &operands)?;
        if is_negated {
            value.node = negate(value.node);
        }
        Some(value)
    }

    /// Compiles the values of a row, or a single value.
    fn row_values(&mut self, ast: &ast::Expr) -> Option<Vec<Operand>> {
        if !row_comparison::is_row(ast) {
            return Some(vec![self.value(ast)?]);
        }
        let values = row_comparison::values(ast.clone());
        few(&values)?.iter().map(|own| self.value(own)).collect()
    }

    fn subquery(
        &mut self,
        query: &ast::Query,
        kind: SubqueryKind,
        operands: &[Operand],
    ) -> Option<BoundValue> {
        let mut inner = PendingBlock::default();
        // For IN, the planner may look up the subquery's rows by the values of the outer query.
        inner.block.may_scan = !matches!(kind, SubqueryKind::In);
        inner.is_result = std::mem::take(&mut self.current.is_at_result_column);
        let inner = self.inner_block(inner, |this| this.query(query))?;
        let inner = self.finish(inner)?;
        let node = (self.current.block).add_subquery_value(inner.block, kind, operands);
        match (kind, &inner.outputs[..]) {
            (SubqueryKind::Exists, _) => {}
            (SubqueryKind::Scalar, [only]) => return Some(only.value.clone().selected_by(node)),
            (SubqueryKind::In, outputs) if outputs.len() == operands.len() => {
                let mut pairs = operands.iter().zip(outputs);
                pairs
                    .all(|(own, output)| are_comparable(&own.sql_type, &output.value.sql_type))
                    .then_some(())?;
            }
            _ => return None,
        }
        Some(BoundValue::new(
            node,
            SqlType::computed(DataType::Boolean, Origin::Plain),
        ))
    }
}

/// Returns whether `IN` can compare the values of two types as they are stored.
fn are_comparable(left: &SqlType, right: &SqlType) -> bool {
    let (Some(first), Some(second)) = (left.ty().known(), right.ty().known()) else {
        return false;
    };
    left.has_one_form()
        && right.has_one_form()
        && (first == second || (is_integer(first) && is_integer(second)))
}

/// Returns the stand-in for the AST of a value that the query does not spell out. Only errors show it.
pub(super) fn unwritten() -> ast::Expr {
    ast::Expr::Identifier(ast::Ident::new("value"))
}

/// Returns whether the meaning of an expression depends on the surrounding query.
fn is_operand(expr: &ast::Expr) -> bool {
    use ast::Expr as E;
    match expr {
        E::Identifier(_) | E::CompoundIdentifier(_) => true,
        E::Subquery(_) | E::Exists { .. } | E::InSubquery { .. } => true,
        E::Function(call) => call.over.is_some() || AggregateSyntax::of_call(call).is_some(),
        _ => false,
    }
}

/// Returns the distinct [operands](is_operand) of an expression, apart from those inside other operands. Each comes with
/// whether it is only passed to functions that accept a whole row.
fn unresolved_operands(ast: &ast::Expr) -> Vec<(ast::Expr, bool)> {
    #[derive(Default)]
    struct Operands {
        found: Vec<(ast::Expr, bool)>,
        /// The depth inside the operand that was found last.
        depth: usize,
        /// Whether the next expression is the argument of a function that accepts a whole row.
        is_at_row: bool,
    }

    impl Visitor for Operands {
        type Break = ();

        fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
            let is_at_row = std::mem::take(&mut self.is_at_row);
            if self.depth > 0 {
                self.depth += 1;
            } else if is_operand(expr) {
                self.depth = 1;
                match self.found.iter_mut().find(|(own, _)| own == expr) {
                    Some((_, may_be_row)) => *may_be_row &= is_at_row,
                    None => self.found.push((expr.clone(), is_at_row)),
                }
            } else if let ast::Expr::Function(call) = expr
                && let Some((name, _)) = simple_call(call)
            {
                self.is_at_row = library::find(&name).is_some_and(library::Function::takes_rows);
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
