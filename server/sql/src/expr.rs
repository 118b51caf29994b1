//! Scalar expressions, compiled once and evaluated many times over [`Value`]s without a planner.
//!
//! Used for VALUES, DEFAULT, SET, RETURNING and plain queries. Whatever is not understood here completely is
//! [`Error::NotSimple`]: the caller then plans the expression with DataFusion, whose results these equal.

use kalam_link_core::{DataType, Decimal, SeqId, UserId, Value};
use kalam_model::{ColumnDef, TableDef, Timestamp};
use sqlparser::ast;

use crate::coerce::coerce;
use crate::decimals;
use crate::error::Error;
use crate::eval::Context;
use crate::eval::scan_budget::Effort;
use crate::params::bind_indexed;
use crate::rounded_params::RoundedParams;

pub(crate) mod bind;
pub(crate) mod compile;
pub(crate) mod concat;
mod distance;
mod interval;
pub(crate) mod literal;
pub(crate) mod operand_types;
pub(crate) mod types;

pub(crate) use types::Ty;

/// Which columns an expression may name.
#[derive(Clone, Copy, Debug)]
pub enum ColumnScope<'a> {
    /// No columns: VALUES and DEFAULT.
    None,
    /// The columns of one table and `_seq`, bare or qualified by the alias or, without one, by the name of the table.
    Table {
        table: &'a TableDef,
        alias: Option<&'a str>,
    },
    /// The columns of several tables, each with its alias, side by side in one row. Only the first table has `_seq`.
    Tables(&'a [(&'a TableDef, Option<&'a str>)]),
    /// The columns of one table, and `excluded.c`: the row that ON CONFLICT found in the way.
    TableAndExcluded {
        table: &'a TableDef,
        alias: Option<&'a str>,
    },
}

/// The values that columns stand for.
#[derive(Clone, Copy, Debug, Default)]
pub struct RowValues<'a> {
    /// In column order; values beyond its end are NULL.
    pub current: &'a [Value],
    /// `_seq` of the current row.
    pub seq: SeqId,
    /// The row that was to be inserted.
    pub excluded: &'a [Value],
}

impl<'a> RowValues<'a> {
    /// For expressions without columns.
    pub const NONE: Self = Self {
        current: &[],
        seq: SeqId::ZERO,
        excluded: &[],
    };

    #[must_use]
    pub const fn new(current: &'a [Value], seq: SeqId) -> Self {
        Self {
            current,
            seq,
            excluded: &[],
        }
    }

    #[must_use]
    pub const fn with_excluded(self, excluded: &'a [Value]) -> Self {
        Self { excluded, ..self }
    }
}

/// Where new ids come from: the only randomness in an expression.
pub trait IdSource: Sync {
    fn snowflake(&self, now: Timestamp) -> i64;
    fn uuid_v7(&self, now: Timestamp) -> [u8; 16];
    /// 26 characters of Crockford's base 32.
    fn ulid(&self, now: Timestamp) -> String;
}

/// What an expression depends on beyond the row: fixed for the whole statement.
pub struct EvalContext<'a> {
    pub now: Timestamp,
    pub user: &'a UserId,
    pub params: &'a [serde_json::Value],
    /// Those that are not what was written.
    pub rounded: Option<&'a RoundedParams>,
    pub ids: &'a dyn IdSource,
    /// For everything that is evaluated with this context.
    pub effort: Effort,
}

/// A compiled expression.
#[derive(Clone, Debug)]
pub struct Expr {
    pub(crate) root: Typed,
    uses: Uses,
    /// The whole expression if it is a number: exactly as written, also with an exponent.
    exact: Option<Decimal>,
}

/// What occurs anywhere in an expression.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Uses {
    pub columns: bool,
    pub parameters: bool,
    pub volatile: bool,
    pub user: bool,
    /// DECIMAL columns, casts to DECIMAL and numbers too long for a DOUBLE, as far as they decide the type of the result.
    pub declared_decimals: usize,
}

/// Compiles `ast`. [`Error::NotSimple`] asks the caller to plan it with DataFusion; other errors are the user's.
pub fn compile(ast: &ast::Expr, scope: &ColumnScope<'_>) -> Result<Expr, Error> {
    compile::compile(ast, scope)
}

impl Expr {
    /// The value for one row. Only an expression with parameters can answer [`Error::NotSimple`] here: when the type
    /// of a parameter turns out to need the planner.
    pub fn eval(&self, rows: &RowValues<'_>, context: &EvalContext<'_>) -> Result<Value, Error> {
        self.root
            .eval(rows, Context::of(context))
            .map(std::borrow::Cow::into_owned)
    }

    /// The value as a client gets it: a decimal that comes from literals and integers alone is a DOUBLE.
    pub fn eval_shown(
        &self,
        rows: &RowValues<'_>,
        context: &EvalContext<'_>,
    ) -> Result<Value, Error> {
        Ok(match self.eval(rows, context)? {
            Value::Decimal(number)
                if self.uses.declared_decimals == 0 && self.parameter().is_none() =>
            {
                Value::Double(decimals::to_double(number))
            }
            other => other,
        })
    }

    /// The type of [`eval_shown`](Self::eval_shown).
    #[must_use]
    pub const fn shown_type(&self) -> Option<DataType> {
        match self.data_type() {
            Some(DataType::Decimal { .. }) if self.uses.declared_decimals == 0 => {
                Some(DataType::Double)
            }
            other => other,
        }
    }

    /// Whether a row passes the expression as a filter: NULL does not.
    pub fn is_true(&self, rows: &RowValues<'_>, context: &EvalContext<'_>) -> Result<bool, Error> {
        Ok(self.root.truth(rows, Context::of(context))? == Some(true))
    }

    /// The value as it goes into `column`: [`eval`](Self::eval) and [`coerce`], but numbers are taken as written and
    /// a lone parameter is read as a cell of the column's type.
    pub fn assign(
        &self,
        rows: &RowValues<'_>,
        context: &EvalContext<'_>,
        column: &ColumnDef,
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
                let value = self.eval(rows, context)?;
                // A base64 parameter in COALESCE or CASE has no column to take its type from, and arrives as text.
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

    /// The number that is the whole expression, as it is written.
    pub(crate) const fn exact_number(&self) -> Option<Decimal> {
        self.exact
    }

    /// Position, from 0, of the parameter that is the whole expression.
    #[must_use]
    pub fn parameter(&self) -> Option<usize> {
        match self.root.node {
            Node::Parameter { index, .. } => Some(index),
            _ => None,
        }
    }

    /// Position of the column that is the whole expression.
    #[must_use]
    pub fn column(&self) -> Option<usize> {
        match self.root.node {
            Node::Column(index) => Some(index),
            _ => None,
        }
    }

    /// Names neither a column nor a parameter. Functions such as NOW() are constant within a statement.
    #[must_use]
    pub const fn is_constant(&self) -> bool {
        !self.uses.columns && !self.uses.parameters
    }

    /// Gives another value each time: SNOWFLAKE_ID(), UUID_V7(), ULID().
    #[must_use]
    pub const fn is_volatile(&self) -> bool {
        self.uses.volatile
    }

    /// Whether it calls CURRENT_USER().
    #[must_use]
    pub const fn reads_user(&self) -> bool {
        self.uses.user
    }

    /// Type of the result; `None` if it is NULL or depends on the type of a parameter.
    #[must_use]
    pub const fn data_type(&self) -> Option<DataType> {
        self.root.ty.known()
    }
}

/// A part of an expression and its type.
#[derive(Clone, Debug)]
pub(crate) struct Typed {
    pub node: Node,
    pub ty: Ty,
}

impl Typed {
    /// Shows the node and all inside of it.
    pub(crate) fn visit(&self, visit: &mut impl FnMut(&Node)) {
        visit(&self.node);
        self.parts().into_iter().for_each(|part| part.visit(visit));
    }

    pub(crate) const fn is_column(&self) -> bool {
        matches!(self.node, Node::Column(_) | Node::Excluded(_) | Node::Seq)
    }

    pub(crate) fn reads_row(&self) -> bool {
        self.is_column() || self.parts().into_iter().any(Self::reads_row)
    }

    /// What the node is made of, in the order in which it is written.
    pub(crate) fn parts(&self) -> Vec<&Self> {
        match &self.node {
            Node::Constant(_)
            | Node::Parameter { .. }
            | Node::NumberParameter(_)
            | Node::Column(_)
            | Node::Excluded(_)
            | Node::Seq => Vec::new(),
            Node::Cast { input, .. }
            | Node::Shift { input, .. }
            | Node::Negate(input)
            | Node::Not(input)
            | Node::IsNull(input)
            | Node::Is { input, .. } => vec![&**input],
            Node::Arithmetic { operands, .. }
            | Node::Concat(operands)
            | Node::Compare { operands, .. }
            | Node::IsDistinct(operands)
            | Node::Like { operands, .. } => operands.iter().collect(),
            Node::Between(operands) => operands.iter().collect(),
            Node::And(operands) | Node::Or(operands) => operands.iter().collect(),
            Node::InList { input, list } => std::iter::once(&**input).chain(list).collect(),
            Node::Case {
                operand,
                branches,
                otherwise,
            } => {
                let branches = branches.iter().flat_map(|(when, then)| [when, then]);
                let operand = operand.as_deref().into_iter();
                operand
                    .chain(branches)
                    .chain(std::iter::once(&**otherwise))
                    .collect()
            }
            Node::Call { arguments, .. } => arguments.iter().collect(),
        }
    }
}

/// Negated forms (NOT IN, IS NOT NULL, …) are [`Node::Not`] around these.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    Constant(Value),
    /// With a type, the parameter is read as what it means beside a value of it; else it is a literal of the type that
    /// JSON gives it.
    Parameter {
        index: usize,
        data_type: Option<DataType>,
    },
    /// A parameter beside a literal with a point: a decimal like it, or a DOUBLE if it has too many digits for that.
    NumberParameter(usize),
    Column(usize),
    Excluded(usize),
    Seq,
    Cast {
        input: Box<Typed>,
        target: DataType,
        on_failure: OnFailure,
    },
    /// A time plus an interval.
    Shift {
        input: Box<Typed>,
        by: interval::Interval,
    },
    Negate(Box<Typed>),
    Arithmetic {
        operator: Arithmetic,
        operands: Box<[Typed; 2]>,
    },
    Concat(Box<[Typed; 2]>),
    Compare {
        operator: Comparison,
        operands: Box<[Typed; 2]>,
    },
    IsDistinct(Box<[Typed; 2]>),
    And(Vec<Typed>),
    Or(Vec<Typed>),
    Not(Box<Typed>),
    IsNull(Box<Typed>),
    /// IS TRUE, IS FALSE, IS UNKNOWN.
    Is {
        input: Box<Typed>,
        truth: Option<bool>,
    },
    InList {
        input: Box<Typed>,
        list: Vec<Typed>,
    },
    /// Value, lower and upper bound.
    Between(Box<[Typed; 3]>),
    Like {
        operands: Box<[Typed; 2]>,
        escape: char,
        letters: Letters,
    },
    Case {
        operand: Option<Box<Typed>>,
        branches: Vec<(Typed, Typed)>,
        otherwise: Box<Typed>,
    },
    Call {
        function: crate::functions::Function,
        arguments: Vec<Typed>,
    },
}

impl Node {
    /// Position of a parameter that has this text and that the node can return unchanged.
    fn parameter_with(&self, text: &str, context: &EvalContext<'_>) -> Option<usize> {
        let search = |result: &Typed| result.node.parameter_with(text, context);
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

/// What a cast does with a value that has no meaning in its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnFailure {
    /// CAST.
    Error,
    /// TRY_CAST.
    Null,
}

/// An operator of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// Whether LIKE tells capital letters from small ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Letters {
    Exact,
    /// ILIKE.
    Folded,
}

#[cfg(test)]
mod tests;
