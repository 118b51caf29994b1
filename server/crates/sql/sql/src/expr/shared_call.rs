//! A call of one of the functions that row expressions share with the planner.
//!
//! A [`Value`] cannot hold an interval, so a call that returns one packs it into bytes. Only another call may compute
//! with that value, which the compiler ensures.

use std::borrow::Cow;
use std::sync::Arc;

use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::Value;
use sqlparser::ast;

use super::arrays::array_as_json;
use super::compile::{constant, needs_planner};
use super::session_zone::resolve_call;
use super::{Node, RowValues, Ty, TypedNode};
use crate::error::Error;
use crate::eval::Context;
use crate::functions::{
    Argument, Datum, Function, Interval, Kind, PatternCache, Resources, Type, named, text_search,
};

/// The budget for replacing a call by its result. It is small, because a statement may have thousands of calls.
const FOLDING_BUDGET: usize = 8 << 10;

/// A function with its arguments.
#[derive(Clone, Debug)]
pub struct SharedCall {
    pub function: &'static Function,
    pub arguments: Vec<TypedNode>,
    result: Type,
    /// Shared by all copies of the call, so that binding parameters does not compile a pattern again.
    patterns: Arc<PatternCache>,
}

impl TypedNode {
    pub(super) const fn is_interval(&self) -> bool {
        matches!(self.ty, Ty::Interval)
    }

    pub(super) fn argument_type(&self) -> Type {
        match self.ty.known() {
            _ if self.is_interval() => Type::Interval,
            Some(data_type) => Type::Of(data_type),
            None => Type::Unknown,
        }
    }

    fn constant(&self) -> Option<&Value> {
        match &self.node {
            Node::Constant(value) => Some(value),
            _ => None,
        }
    }
}

impl PartialEq for SharedCall {
    fn eq(&self, other: &Self) -> bool {
        self.function == other.function && self.arguments == other.arguments
    }
}

impl SharedCall {
    /// Creates a call that has no arguments yet.
    pub(super) fn new(function: &'static Function) -> Self {
        Self {
            function,
            arguments: Vec::new(),
            result: Type::Unknown,
            patterns: Arc::default(),
        }
    }

    /// Checks the arguments, and returns the node for the call. A call on small constants becomes a constant.
    pub(super) fn with_arguments(
        mut self,
        arguments: Vec<TypedNode>,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let result = self.result_type(&arguments);
        self.result = result.ok_or_else(|| needs_planner(ast))?;
        self.arguments = arguments;
        self.check_search_query()?;
        let ty = match self.result {
            Type::Unknown => Ty::Unknown,
            Type::Interval => Ty::Interval,
            Type::Of(data_type) => Ty::Known(data_type),
        };
        let node = match self.folded() {
            Some(value) => Node::Constant(value),
            None => Node::Shared(Box::new(self)),
        };
        Ok(TypedNode { node, ty })
    }

    /// Rejects an invalid constant query or language, so that a live query or a stored condition does not fail on each row.
    fn check_search_query(&self) -> Result<(), Error> {
        if text_search::is_function(self.function.name())
            && let Some(constants) = self.arguments[1..]
                .iter()
                .map(TypedNode::constant)
                .collect::<Option<Vec<_>>>()
        {
            let empty = Value::Text(String::new());
            let values =
                Vec::from_iter(std::iter::once(&empty).chain(constants).map(Cow::Borrowed));
            self.apply(&values, &ScanBudget::new(ScanBudget::TINY))?;
        }
        Ok(())
    }

    fn result_type(&self, arguments: &[TypedNode]) -> Option<Type> {
        let mut described = Vec::with_capacity(arguments.len());
        for (index, argument) in arguments.iter().enumerate() {
            match (self.function.parameter(index)?, argument.constant()) {
                // Compiling a pattern for each row would take too long.
                (Kind::Pattern | Kind::MatchOption, _) if argument.reads_row() => return None,
                (Kind::Interval, Some(Value::Text(text))) if Interval::parse(text).is_none() => {
                    return None;
                }
                (_, constant) => described.push(Argument {
                    ty: argument.argument_type(),
                    constant: constant.map(Datum::of),
                }),
            }
        }
        self.function.result_type(&described)
    }

    /// Returns the result if it is the same for every row. A call that fails is kept, so that it fails only for the rows
    /// that evaluate it.
    fn folded(&self) -> Option<Value> {
        let is_constant =
            |argument: &TypedNode| argument.constant().is_some() || argument.is_interval();
        if !matches!(self.result, Type::Of(_))
            || !self.arguments.iter().all(is_constant)
            || self.arguments.iter().any(TypedNode::reads_row)
        {
            return None;
        }
        let budget = ScanBudget::new(FOLDING_BUDGET);
        self.eval(&RowValues::NONE, Context::without_statement(&budget))
            .ok()
    }

    pub(crate) fn eval(&self, rows: &RowValues<'_>, context: Context<'_>) -> Result<Value, Error> {
        let values = self
            .arguments
            .iter()
            .map(|argument| argument.eval(rows, context));
        let result = values
            .collect::<Result<Vec<_>, _>>()
            .and_then(|values| self.apply(&values, context.budget));
        match result {
            // The planner has threads and limits for long computations, and writes fall back to it only on this error.
            Err(Error::TooMuchText) if context.statement.is_some() => Err(Error::NeedsPlanner(
                format!("{}() on this much text", self.function.name()),
            )),
            other => other,
        }
    }

    fn apply(&self, values: &[Cow<'_, Value>], budget: &ScanBudget) -> Result<Value, Error> {
        let mut datums = Vec::with_capacity(values.len());
        for (argument, value) in self.arguments.iter().zip(values) {
            if argument.constant().is_some() {
                budget.charge_for(value)?;
            }
            datums.push(match (&argument.node, &**value) {
                // The planner binds an object or an array as a string.
                (Node::Parameter { .. }, Value::Json(text)) => Datum::Text(Cow::Borrowed(text)),
                (_, Value::Bytes(packed)) if argument.is_interval() => {
                    Datum::Interval(Interval::unpack(packed).expect("the call packed an interval"))
                }
                (_, value) => Datum::of(value),
            });
        }
        let result = match self.result {
            Type::Unknown => self.bound_result_type(&datums)?,
            known => known,
        };
        let resources = Resources::new(budget, &self.patterns);
        let datum = self.function.evaluate(&datums, result, resources)?;
        let value = datum.into_value(result)?;
        budget.charge_for(&value)?;
        Ok(value)
    }

    /// Returns a result type that depends on the values of parameters.
    fn bound_result_type(&self, datums: &[Datum<'_>]) -> Result<Type, Error> {
        let mut described = Vec::with_capacity(datums.len());
        for (argument, datum) in self.arguments.iter().zip(datums) {
            let ty = match argument.argument_type() {
                Type::Unknown => datum.ty(),
                known => known,
            };
            let constant = (!argument.reads_row()).then(|| datum.clone());
            described.push(Argument { ty, constant });
        }
        self.function.result_type(&described).ok_or_else(|| {
            Error::NeedsPlanner(format!("{}() with these arguments", self.function.name()))
        })
    }
}

/// Returns the call that converts a whole row to a JSON object.
pub fn json_row(
    columns: impl Iterator<Item = (String, TypedNode)>,
    ast: &ast::Expr,
) -> Result<TypedNode, Error> {
    let pairs =
        columns.flat_map(|(name, value)| [constant(Value::Text(name)), array_as_json(value)]);
    let mut arguments = Vec::from_iter(pairs);
    resolve_call("json_build_row", &mut arguments, ast)?;
    SharedCall::new(named("json_build_row")).with_arguments(arguments, ast)
}

/// Compiles the regular expressions of a bound filter. An invalid one is then reported early, and the result for a row
/// does not depend on whether it is the first row, whose budget would pay for compiling (I2).
pub(crate) fn compile_patterns(filter: &TypedNode, budget: &ScanBudget) -> Result<(), Error> {
    if let Node::Shared(call) = &filter.node
        && call.function.takes_pattern()
    {
        let context = Context::without_statement(budget);
        let mut values = Vec::new();
        for (index, argument) in call.arguments.iter().enumerate() {
            values.push(match call.function.parameter(index) {
                Some(Kind::Pattern | Kind::MatchOption) => {
                    argument.eval(&RowValues::NONE, context)?
                }
                Some(Kind::Integer) => Cow::Owned(Value::BigInt(1)),
                _ => Cow::Owned(Value::Text(String::new())),
            });
        }
        call.apply(&values, budget)?;
    }
    filter
        .children()
        .into_iter()
        .try_for_each(|child| compile_patterns(child, budget))
}
