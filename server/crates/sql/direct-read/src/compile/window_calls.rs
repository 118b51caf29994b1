//! Compiles the calls with OVER. The result of each becomes a computed column.

use kalam_functions::result_types::union_type;
use kalam_link_core::{DataType, Value};
use kalam_model::OrderColumn;
use kalam_sql::expr_tree::{Node, OnFailure, Origin, SqlType, Ty, cast_to, simple_call};
use kalam_sql::fold;
use sqlparser::ast::{
    self, NamedWindowDefinition, NamedWindowExpr, WindowFrameBound, WindowFrameUnits, WindowSpec,
    WindowType,
};

use super::expressions::BoundValue;
use super::select_list::{few, order_column};
use super::{Calls, Compiler, Operand};
use crate::ExprId;
use crate::aggregate::AggregateSyntax;
use crate::window::{Frame, FrameBound, WindowCall, WindowFunction};

/// The maximum number of window functions in a block. Each sorts all rows.
const CALLS_MAX: usize = 32;

impl Compiler<'_, '_> {
    pub(super) fn window_call(&mut self, call: &ast::Function) -> Option<BoundValue> {
        let is_allowed = self.current.allowed_calls == Calls::Windows
            && self.current.block.windows.len() < CALLS_MAX;
        let window = match call.over.as_ref().filter(|_| is_allowed)? {
            WindowType::WindowSpec(window) => extended_window(window, &self.current.windows)?,
            WindowType::NamedWindow(name) => named_window(name, &self.current.windows)?,
        };
        let frame = frame(window.window_frame.as_ref())?;
        let position = self.current.block.add_column();
        self.allowing(Calls::Aggregates, |this| {
            let (function, result) = this.window_function(call, Node::Column(position))?;
            let (mut order, mut order_values) = (Vec::new(), Vec::new());
            for term in few(&window.partition_by)? {
                order.push(OrderColumn::ascending(order.len()));
                order_values.push(this.window_key(term)?);
            }
            for term in few(&window.order_by)? {
                order.push(order_column(term, order.len())?);
                order_values.push(this.window_key(&term.expr)?);
            }
            this.current.block.windows.push(WindowCall {
                function,
                order,
                order_values,
                partition_terms: window.partition_by.len(),
                frame,
                position,
            });
            Some(result)
        })
    }

    fn window_key(&mut self, term: &ast::Expr) -> Option<ExprId> {
        let value = self.value(term)?;
        self.current.block.sort_key(&value, term)
    }

    /// Compiles a function with its arguments. `result` is the node that reads its result.
    fn window_function(
        &mut self,
        call: &ast::Function,
        result: Node,
    ) -> Option<(WindowFunction, BoundValue)> {
        use WindowFunction as F;
        if let Some(syntax) = AggregateSyntax::of_call(call) {
            (!syntax.is_distinct && syntax.order_by.is_empty()).then_some(())?;
            let (aggregate, value) = self.aggregate_call(&syntax, result)?;
            return Some((F::Aggregate(aggregate), value));
        }
        let call = ast::Function {
            over: None,
            ..call.clone()
        };
        let (name, arguments) = simple_call(&call)?;
        let (function, data_type) = match (name.as_str(), &arguments[..]) {
            ("row_number", []) => (F::RowNumber, DataType::BigInt),
            ("rank", []) => (F::Rank, DataType::BigInt),
            ("dense_rank", []) => (F::DenseRank, DataType::BigInt),
            ("ntile", [buckets]) => (
                F::Ntile(count(buckets).filter(|own| *own > 0)?.unsigned_abs()),
                DataType::BigInt,
            ),
            ("percent_rank", []) => (F::PercentRank, DataType::Double),
            ("cume_dist", []) => (F::CumeDist, DataType::Double),
            (_, [value, others @ ..]) => {
                let value = self.value(value)?;
                return Some((
                    self.value_function(&name, &value, others)?,
                    value.selected_by(result),
                ));
            }
            _ => return None,
        };
        let origin = match function {
            F::Ntile(_) => Origin::Plain,
            _ => Origin::Declared,
        };
        Some((
            function,
            BoundValue::new(result, SqlType::computed(data_type, origin)),
        ))
    }

    /// Compiles a function that returns `value` for another row.
    fn value_function(
        &mut self,
        name: &str,
        value: &Operand,
        others: &[&ast::Expr],
    ) -> Option<WindowFunction> {
        Some(match (name, others) {
            ("first_value", []) => WindowFunction::Nth(value.id, 0),
            ("last_value", []) => WindowFunction::Last(value.id),
            ("nth_value", [number]) => {
                WindowFunction::Nth(value.id, count(number)?.unsigned_abs().checked_sub(1)?)
            }
            ("lag" | "lead", [] | [_] | [_, _]) => {
                let distance = others.first().map_or(Some(1), |distance| count(distance))?;
                WindowFunction::Shift {
                    value: value.id,
                    offset: if name == "lag" { -distance } else { distance },
                    default: match others.get(1) {
                        Some(default) => Some(self.default_of(value, default)?),
                        None => None,
                    },
                }
            }
            _ => return None,
        })
    }

    /// Compiles the default of `lag` or `lead`, which must fit the type of `value` exactly.
    fn default_of(&mut self, value: &Operand, ast: &ast::Expr) -> Option<ExprId> {
        let (Operand { id, sql_type, .. }, SqlType::Stored(target, _)) =
            (self.expr(ast)?, &value.sql_type)
        else {
            return None;
        };
        let root = &mut self.current.block.exprs[id.0].root;
        let fits = match (&root.node, root.ty, target) {
            (Node::Constant(Value::Null), Ty::Null, _) => true,
            (Node::Constant(Value::BigInt(_)), _, DataType::SmallInt | DataType::Int) => {
                sql_type.origin() == Origin::Plain
            }
            (Node::Constant(_), Ty::Known(own), _) => {
                (own == *target && !value.sql_type.origin().is_string())
                    || (*target != DataType::Text && union_type(own, *target) == Some(*target))
            }
            _ => false,
        };
        *root = cast_to(root.clone(), *target, OnFailure::Error, ast).ok()?;
        (fits && matches!(root.node, Node::Constant(_))).then_some(id)
    }
}

/// Returns the only window with this name. It can extend an earlier one.
fn named_window(name: &ast::Ident, windows: &[NamedWindowDefinition]) -> Option<WindowSpec> {
    let mut named = (0..windows.len()).filter(|at| fold(&windows[*at].0) == fold(name));
    let at = named.next()?;
    match (&windows[at].1, named.next()) {
        (NamedWindowExpr::WindowSpec(window), None) => extended_window(window, &windows[..at]),
        _ => None,
    }
}

/// Returns a window with the clauses of the one that it extends. It can add only a frame, and an order if that has none.
fn extended_window(window: &WindowSpec, windows: &[NamedWindowDefinition]) -> Option<WindowSpec> {
    let Some(name) = &window.window_name else {
        return Some(window.clone());
    };
    let mut base = named_window(name, few(windows)?)?;
    let is_valid = window.partition_by.is_empty()
        && (window.order_by.is_empty() || base.order_by.is_empty())
        && base.window_frame.is_none();
    base.order_by.extend_from_slice(&window.order_by);
    base.window_frame.clone_from(&window.window_frame);
    is_valid.then_some(base)
}

/// Returns a valid frame whose bounds are the partition, the peers or a constant number of rows.
fn frame(written: Option<&ast::WindowFrame>) -> Option<Frame> {
    use WindowFrameBound as B;
    let Some(written) = written else {
        return Some(Frame {
            start: FrameBound::Unbounded,
            end: FrameBound::Peers,
        });
    };
    // The rank of the start must not exceed that of the end.
    let bound = |bound: &B| {
        Some(match (bound, written.units) {
            (B::Preceding(None), _) => (0, FrameBound::Unbounded),
            (B::Preceding(Some(rows)), WindowFrameUnits::Rows) => {
                (1, FrameBound::Rows(-count(rows)?))
            }
            (B::CurrentRow, WindowFrameUnits::Rows) => (2, FrameBound::Rows(0)),
            (B::CurrentRow, WindowFrameUnits::Range) => (2, FrameBound::Peers),
            (B::Following(Some(rows)), WindowFrameUnits::Rows) => {
                (3, FrameBound::Rows(count(rows)?))
            }
            (B::Following(None), _) => (4, FrameBound::Unbounded),
            _ => return None,
        })
    };
    let (first, start) = bound(&written.start_bound)?;
    let (last, end) = bound(written.end_bound.as_ref().unwrap_or(&B::CurrentRow))?;
    (first <= last && first < 4 && last > 0 && written.units != WindowFrameUnits::Groups)
        .then_some(Frame { start, end })
}

/// Returns the value of an unsigned integer literal.
fn count(expr: &ast::Expr) -> Option<isize> {
    match expr {
        ast::Expr::Value(literal) if let ast::Value::Number(digits, _) = &literal.value => {
            digits.parse::<i32>().ok()?.try_into().ok()
        }
        _ => None,
    }
}
