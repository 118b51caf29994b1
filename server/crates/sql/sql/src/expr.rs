//! Scalar expressions that are compiled once and then evaluated over [`Value`]s without the planner.
//!
//! They are used for VALUES, DEFAULT, SET, RETURNING and plain queries. An expression that is not fully supported here
//! fails with [`Error::NeedsPlanner`], and the caller falls back to DataFusion. Both paths return the same results.

use std::sync::Arc;

use kalam_functions::array;
use kalam_functions::coerce::assignment_cast::{coerce_literal, coerce_written, rounds_literals};
use kalam_functions::coerce::coerce;
use kalam_functions::routine_results::RoutineResults;
use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{DataType, Decimal, SeqId, UserId, Value};
use kalam_model::{ColumnDef, TableDef, Timestamp};
use sqlparser::ast;

use crate::error::Error;
use crate::eval::Context;
use crate::functions::time_zones::Zone;
use crate::params::{bind_indexed, read_checked};
use crate::rounded_params::RoundedParams;

pub(crate) mod arrays;
pub(crate) mod bind_parameters;
mod calls;
mod casts;
mod choices;
pub(crate) mod columns;
pub(crate) mod compile;
pub(crate) mod concat;
pub(crate) mod conditions;
pub(crate) mod conversion;
pub(crate) mod enums;
pub(crate) mod inputs;
mod interval;
mod json_operands;
pub(crate) mod literal;
pub(crate) mod operand_types;
mod operators;
pub(crate) mod origin;
pub(crate) mod session_zone;
pub(crate) mod shared_call;
pub(crate) mod sql_type;
mod text_forms;
mod tsvector;
mod untyped_operands;
mod vector_operators;

pub(crate) use compile::numeric_literal;
pub(crate) use kalam_functions::cast::OnFailure;
pub(crate) use kalam_functions::decimal_arithmetic::Arithmetic;
pub(crate) use kalam_functions::like::CaseSensitivity;
pub(crate) use kalam_functions::result_types::Ty;
use sql_type::SqlType;

/// The columns that an expression may reference.
#[derive(Clone, Copy, Debug)]
pub enum ColumnScope<'a> {
    /// No columns.
    None,
    /// No columns, but casts to the enum types of these, as in VALUES and DEFAULT.
    TypesOf(&'a [ColumnDef]),
    /// The columns of one table, and `_seq`. They may be qualified by the alias, or by the table name if there is no
    /// alias.
    Table {
        table: &'a TableDef,
        alias: Option<&'a str>,
    },
    /// The columns, aggregates and subqueries that a plain query has resolved.
    Resolved(&'a [ResolvedOperand]),
    /// The columns of one table, and `excluded.c` for the row that ON CONFLICT prevented from being inserted.
    TableAndExcluded {
        table: &'a TableDef,
        alias: Option<&'a str>,
    },
}

/// A subexpression whose meaning depends on the surrounding query, such as a column or an aggregate.
#[derive(Debug)]
pub struct ResolvedOperand {
    pub ast: ast::Expr,
    /// The node that reads its value.
    pub value: TypedNode,
    pub sql_type: SqlType,
}

/// The row that an expression is evaluated against.
#[derive(Clone, Copy, Debug, Default)]
pub struct RowValues<'a> {
    /// The values in column order. Columns beyond the end of the slice are NULL.
    pub current: &'a [Value],
    /// `_seq` of the current row.
    pub seq: SeqId,
    /// The values from outside the row: those that a subquery reads from its outer query, or the row that ON CONFLICT
    /// prevented from being inserted.
    pub outer: &'a [Value],
}

impl<'a> RowValues<'a> {
    /// An empty row, for expressions that reference no columns.
    pub const NONE: Self = Self {
        current: &[],
        seq: SeqId::ZERO,
        outer: &[],
    };

    #[must_use]
    #[inline]
    pub const fn new(current: &'a [Value], seq: SeqId) -> Self {
        Self {
            current,
            seq,
            outer: &[],
        }
    }

    #[must_use]
    #[inline]
    pub const fn with_outer(self, outer: &'a [Value]) -> Self {
        Self { outer, ..self }
    }
}

/// A generator of unique ids. It is the only source of randomness in an expression.
pub trait IdSource: Sync {
    fn snowflake(&self, now: Timestamp) -> i64;
    fn uuid_v7(&self, now: Timestamp) -> [u8; 16];
    /// Returns a version 4 UUID.
    fn random_uuid(&self) -> [u8; 16];
    /// Returns a ULID: 26 characters of Crockford's base 32.
    fn ulid(&self, now: Timestamp) -> String;
}

/// The inputs of an expression that are constant for a whole statement.
pub struct EvalContext<'a> {
    pub now: Timestamp,
    pub user: &'a UserId,
    pub params: &'a [serde_json::Value],
    /// The parameters that lost digits when the request's JSON was parsed.
    pub rounded: Option<&'a RoundedParams>,
    pub ids: &'a dyn IdSource,
    /// `None` unless the statement is a query that calls stored functions for each row.
    pub routine_results: Option<&'a Arc<RoutineResults>>,
    /// The budget shared by all evaluations that use this context.
    pub budget: ScanBudget,
}

/// A compiled expression.
#[derive(Clone, Debug)]
pub struct Expr {
    pub root: TypedNode,
    uses: Usage,
    /// The exact value, if the whole expression is a numeric literal, including one with an exponent.
    exact: Option<Decimal>,
    /// The time zone in which the expression was compiled, and in which its value is assigned.
    zone: Zone,
    pub sql_type: SqlType,
}

/// A summary of the features that occur anywhere in an expression.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub volatile: bool,
    pub user: bool,
    /// Whether a table name stands for its whole row.
    pub whole_row: bool,
    /// Whether an array gets its element type from its elements, as `ARRAY[…]` without a cast does.
    pub inferred_array: bool,
    /// Whether the planner may infer another type for such an array, or for a value that is computed from it.
    pub uncertain_array: bool,
    /// The name of a function whose result may differ between servers.
    pub unportable: Option<&'static str>,
    /// Whether a function is not [storable](crate::functions::Function::is_storable).
    pub unstorable: bool,
    /// The number of DECIMAL columns, casts to DECIMAL and literals too long for a DOUBLE that affect the result type.
    pub declared_decimals: usize,
}

/// Compiles an expression of a statement. An interval becomes its text. On [`Error::NeedsPlanner`], the caller should fall
/// back to DataFusion. Other errors are user errors.
pub fn compile(ast: &ast::Expr, scope: &ColumnScope<'_>) -> Result<Expr, Error> {
    compile_operand(ast, scope)?.with_interval_as_text(ast)
}

/// Works like [`compile`] for a value that other expressions read, so an interval stays one.
pub fn compile_operand(ast: &ast::Expr, scope: &ColumnScope<'_>) -> Result<Expr, Error> {
    let mut expr = compile::compile_root(ast, scope, &[])?;
    if let (Ty::Unknown, ColumnScope::Resolved(operands)) = (expr.root.ty, scope)
        && let Some(expected) = choices::expected_type(ast, operands)
    {
        (expr.root.ty, expr.sql_type) = (expected.ty(), expected);
    }
    Ok(expr)
}

/// Compiles an expression that the catalog stores. It is computed in UTC, so that its result does not depend on the session.
pub fn compile_stored(ast: &ast::Expr, scope: &ColumnScope<'_>) -> Result<Expr, Error> {
    Zone::UTC.scope(|| compile_storable(ast, scope))
}

/// Works like [`compile_stored`] in the session's time zone.
pub(crate) fn compile_storable(ast: &ast::Expr, scope: &ColumnScope<'_>) -> Result<Expr, Error> {
    let compiled = compile::compile_root(ast, scope, &[])?;
    if compiled.uses.unstorable {
        return Err(compile::needs_planner(ast));
    }
    compiled.with_interval_as_text(ast)
}

impl Expr {
    /// Evaluates the expression for one row. Fails with [`Error::NeedsPlanner`] only if the type of a parameter turns
    /// out to need the planner.
    pub fn eval(&self, rows: &RowValues<'_>, context: &EvalContext<'_>) -> Result<Value, Error> {
        self.root
            .eval(rows, Context::for_statement(context))
            .map(std::borrow::Cow::into_owned)
    }

    /// Evaluates the expression for a result column.
    pub fn eval_output(
        &self,
        rows: &RowValues<'_>,
        context: &EvalContext<'_>,
    ) -> Result<Value, Error> {
        Ok(match self.eval(rows, context)? {
            Value::Text(text) if self.sql_type == SqlType::JsonText => {
                crate::check_json(&text)?;
                Value::Json(text)
            }
            other => other,
        })
    }

    /// Returns the type of the value that [`eval_output`](Self::eval_output) returns.
    #[must_use]
    pub fn output_type(&self) -> Option<DataType> {
        self.data_type().map(|_| self.sql_type.in_result().0)
    }

    fn with_interval_as_text(mut self, ast: &ast::Expr) -> Result<Self, Error> {
        if self.sql_type == SqlType::Interval {
            self.root = self.sql_type.to_result(self.root, ast)?;
        }
        Ok(self)
    }

    /// Evaluates the expression as a filter, in which NULL counts as false.
    pub fn is_true(&self, rows: &RowValues<'_>, context: &EvalContext<'_>) -> Result<bool, Error> {
        Ok(self.root.truth(rows, Context::for_statement(context))? == Some(true))
    }

    /// Evaluates the expression for assignment to `column`. This is [`eval`](Self::eval) followed by [`coerce`], except
    /// that a numeric literal keeps its exact digits and a bare parameter is decoded as the column's type.
    pub fn assign(
        &self,
        rows: &RowValues<'_>,
        context: &EvalContext<'_>,
        column: &ColumnDef,
    ) -> Result<Value, Error> {
        self.assign_with(rows, context, column, coerce)
    }

    /// Like [`assign`](Self::assign), for a value in VALUES or SET, to which assignment casts apply.
    pub fn write(
        &self,
        rows: &RowValues<'_>,
        context: &EvalContext<'_>,
        column: &ColumnDef,
    ) -> Result<Value, Error> {
        let rounds = rounds_literals(column.data_type);
        if let Some(index) = self.parameter().filter(|_| rounds) {
            return bind_indexed(context, index, column).or_else(|error| {
                let number = read_checked(context, index, Some(column.data_type)).ok();
                let rounded = number.and_then(|number| coerce_written(number, column).ok());
                rounded.ok_or(error)
            });
        }
        let is_literal =
            self.exact.is_some() || matches!(self.root.node, Node::Constant(Value::Double(_)));
        if is_literal && !rounds {
            return self.assign_with(rows, context, column, coerce_literal);
        }
        self.assign_with(rows, context, column, coerce_written)
    }

    fn assign_with(
        &self,
        rows: &RowValues<'_>,
        context: &EvalContext<'_>,
        column: &ColumnDef,
        coerce: impl Fn(Value, &ColumnDef) -> Result<Value, Error>,
    ) -> Result<Value, Error> {
        if let Some(index) = self.parameter() {
            return bind_indexed(context, index, column);
        }
        let exact = self
            .exact
            .filter(|_| !matches!(column.data_type, DataType::Float | DataType::Double));
        match exact {
            Some(number) => coerce(Value::Decimal(number), column),
            None => {
                let value = array::for_column(self.eval(rows, context)?, self.root.ty, column)?;
                let value = session_zone::assign_in_zone(self.zone, value, column)?;
                // A base64 parameter inside COALESCE or CASE cannot take its type from the column, so it arrives as
                // text.
                let base64 = match (&value, column.data_type) {
                    (Value::Text(text), DataType::Bytes) => {
                        self.root.node.parameter_with(text, context)
                    }
                    _ => None,
                };
                match base64 {
                    Some(index) => bind_indexed(context, index, column),
                    None => coerce(value, column),
                }
            }
        }
    }

    /// Returns the exact value, if the whole expression is a numeric literal.
    pub(crate) const fn exact_number(&self) -> Option<Decimal> {
        self.exact
    }

    /// Returns the 0-based parameter index, if the whole expression is a parameter.
    #[must_use]
    pub fn parameter(&self) -> Option<usize> {
        match self.root.node {
            Node::Parameter { index, .. } => Some(index),
            _ => None,
        }
    }

    /// Returns the column index, if the whole expression is a column.
    #[must_use]
    pub fn column(&self) -> Option<usize> {
        match self.root.node {
            Node::Column(index) => Some(index),
            _ => None,
        }
    }

    /// Returns whether the expression calls a function that returns a new id each time, such as UUID_V7().
    #[must_use]
    pub const fn is_volatile(&self) -> bool {
        self.uses.volatile
    }

    /// Returns whether the expression calls CURRENT_USER().
    #[must_use]
    pub const fn reads_user(&self) -> bool {
        self.uses.user
    }

    /// Returns whether the expression has an array without a declared type.
    #[must_use]
    pub const fn has_inferred_array(&self) -> bool {
        self.uses.inferred_array
    }

    /// Returns whether a query must leave the expression to the planner, which may infer another type for an array.
    #[must_use]
    pub const fn has_uncertain_array(&self) -> bool {
        self.uses.uncertain_array
    }

    /// Returns whether the expression reads a whole row, as in `to_jsonb(t)`.
    pub(crate) const fn reads_whole_row(&self) -> bool {
        self.uses.whole_row
    }

    /// Returns the name of a function in the expression whose result may differ between servers.
    pub(crate) const fn unportable_function(&self) -> Option<&'static str> {
        self.uses.unportable
    }

    /// Returns the result type, or `None` if the result is NULL or its type depends on a parameter.
    #[must_use]
    pub const fn data_type(&self) -> Option<DataType> {
        self.root.ty.known()
    }
}

/// A node of an expression tree, with its type.
#[derive(Clone, Debug, PartialEq)]
pub struct TypedNode {
    pub node: Node,
    pub ty: Ty,
}

impl TypedNode {
    /// Calls `visit` for this node and all of its descendants.
    pub fn visit(&self, visit: &mut impl FnMut(&Node)) {
        visit(&self.node);
        self.children()
            .into_iter()
            .for_each(|part| part.visit(visit));
    }

    pub const fn is_column(&self) -> bool {
        matches!(self.node, Node::Column(_) | Node::Outer(_) | Node::Seq)
    }

    /// Returns whether this is the column at a position of the row.
    pub const fn is_at(&self, position: usize) -> bool {
        matches!(self.node, Node::Column(own) if own == position)
    }

    /// Returns the positions of the columns that it reads.
    pub fn positions(&self) -> Vec<usize> {
        let mut positions = Vec::new();
        self.visit(&mut |node| {
            if let Node::Column(position) = node {
                positions.push(*position);
            }
        });
        positions
    }

    pub fn reads_row(&self) -> bool {
        self.is_column() || self.any_child(Self::reads_row)
    }

    /// Returns whether this node or one of its descendants satisfies `test`.
    pub fn contains(&self, test: &impl Fn(&Node) -> bool) -> bool {
        test(&self.node) || self.any_child(|part| part.contains(test))
    }

    /// Returns the child nodes in source order.
    #[must_use]
    pub fn children(&self) -> Vec<&Self> {
        let mut children = Vec::new();
        self.any_child(|child| {
            children.push(child);
            false
        });
        children
    }

    /// Tests the child nodes in source order, until one satisfies `test`. It allocates nothing, because every execution
    /// of a prepared statement visits its expressions.
    #[inline]
    pub(crate) fn any_child<'a>(&'a self, mut test: impl FnMut(&'a Self) -> bool) -> bool {
        let children: &[Self] = match &self.node {
            Node::Constant(_)
            | Node::Parameter { .. }
            | Node::NumberParameter(_)
            | Node::Column(_)
            | Node::Outer(_)
            | Node::Seq => &[],
            Node::Cast { input, .. }
            | Node::AddInterval { input, .. }
            | Node::Negate(input)
            | Node::Not(input)
            | Node::IsNull(input)
            | Node::Is { input, .. } => return test(input),
            Node::Arithmetic { operands, .. }
            | Node::Concat(operands)
            | Node::Compare { operands, .. }
            | Node::IsDistinct(operands)
            | Node::Like { operands, .. } => &**operands,
            Node::Between(operands) => &**operands,
            Node::And(operands) | Node::Or(operands) => operands,
            Node::InList { input, list } => return test(input) || list.iter().any(test),
            Node::Case {
                operand,
                branches,
                otherwise,
            } => {
                return operand.as_deref().is_some_and(&mut test)
                    || branches.iter().any(|(when, then)| test(when) || test(then))
                    || test(otherwise);
            }
            Node::Call { arguments, .. } => arguments,
            Node::Shared(call) => &call.arguments,
        };
        children.iter().any(test)
    }
}

/// An operation in an expression tree. Negated forms (NOT IN, IS NOT NULL, …) are wrapped in [`Node::Not`].
#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    Constant(Value),
    /// A parameter. `data_type` is the type of the other operand, which determines how the parameter is decoded.
    /// Without it, the parameter is treated as a literal of its JSON type.
    Parameter {
        index: usize,
        data_type: Option<DataType>,
    },
    /// A parameter next to a decimal literal. It becomes a decimal too, or a DOUBLE if it has too many digits.
    NumberParameter(usize),
    Column(usize),
    /// A position in [`RowValues::outer`].
    Outer(usize),
    Seq,
    Cast {
        input: Box<TypedNode>,
        target: DataType,
        on_failure: OnFailure,
        /// Whether a fraction of a microsecond in a string is rounded, as in an explicit cast.
        rounds_time: bool,
    },
    /// A date or timestamp plus an interval.
    AddInterval {
        input: Box<TypedNode>,
        by: crate::functions::Interval,
    },
    Negate(Box<TypedNode>),
    Arithmetic {
        operator: Arithmetic,
        operands: Box<[TypedNode; 2]>,
    },
    Concat(Box<[TypedNode; 2]>),
    Compare {
        operator: Comparison,
        operands: Box<[TypedNode; 2]>,
    },
    IsDistinct(Box<[TypedNode; 2]>),
    And(Vec<TypedNode>),
    Or(Vec<TypedNode>),
    Not(Box<TypedNode>),
    IsNull(Box<TypedNode>),
    /// IS TRUE, IS FALSE, IS UNKNOWN.
    Is {
        input: Box<TypedNode>,
        truth: Option<bool>,
    },
    InList {
        input: Box<TypedNode>,
        list: Vec<TypedNode>,
    },
    /// Value, lower and upper bound.
    Between(Box<[TypedNode; 3]>),
    Like {
        operands: Box<[TypedNode; 2]>,
        escape: char,
        sensitivity: CaseSensitivity,
    },
    Case {
        operand: Option<Box<TypedNode>>,
        branches: Vec<(TypedNode, TypedNode)>,
        otherwise: Box<TypedNode>,
    },
    Call {
        function: crate::scalar_functions::Function,
        arguments: Vec<TypedNode>,
    },
    Shared(Box<shared_call::SharedCall>),
}

impl Node {
    /// Finds a parameter whose value is the string `text` and that this node can return unchanged.
    fn parameter_with(&self, text: &str, context: &EvalContext<'_>) -> Option<usize> {
        let search = |result: &TypedNode| result.node.parameter_with(text, context);
        match self {
            Self::Parameter { index, .. } => {
                (context.params.get(*index)?.as_str() == Some(text)).then_some(*index)
            }
            Self::Case {
                branches,
                otherwise,
                ..
            } => {
                let results = branches.iter().map(|(_, result)| result);
                results.chain([&**otherwise]).find_map(search)
            }
            Self::Call { arguments, .. } => arguments.iter().find_map(search),
            _ => None,
        }
    }
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[cfg(test)]
mod tests;
