//! Binds a compiled expression to one execution of a statement.
//!
//! Parameters and CURRENT_USER() become constants, and the types that depended on them are resolved by the same rules
//! as in compilation. The bound expression depends only on the row.

use kalam_functions::result_types::{arithmetic_type, is_numeric, union_type};
use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{DataType, UserId, Value};
use kalam_model::Timestamp;
use kalam_model::user_column;
use serde_json::Value as Json;
use sqlparser::ast;

use super::casts::drop_offset;
use super::compile::{cast_to, constant, fold, is_foldable, needs_planner, require};
use super::concat::{concatenation, is_json_scalar};
use super::conditions::{between, in_list};
use super::json_operands::JSON;
use super::operand_types::{comparable_pair, unify_branches, unify_compared};
use super::untyped_operands::read_numbers;
use super::{Node, OnFailure, RowValues, Ty, TypedNode};
use crate::error::Error;
use crate::eval::Context;
use crate::params;
use crate::scalar_functions::{Function, date_of};

/// The values that an expression is bound to.
#[derive(Clone, Copy)]
pub struct Binder<'a> {
    pub params: &'a [Json],
    pub user: &'a UserId,
    /// The statement's time. `None` for a live query, which has no single point in time.
    pub now: Option<Timestamp>,
    /// The original expression, for error messages.
    pub ast: &'a ast::Expr,
}

/// Returns the arguments of a choice among TEXT values with each numeric parameter as its digits, if there is such a
/// parameter. A write or a lookup by key needs this, because it evaluates its expressions without binding them.
pub(crate) fn text_choices(
    function: Function,
    arguments: &[TypedNode],
    params: &[Json],
) -> Option<Vec<TypedNode>> {
    let has_number = (arguments.iter()).any(|own| untyped_number(own, params).is_some());
    let as_text = |own: &TypedNode| match untyped_number(own, params) {
        Some(number) => constant(Value::Text(number.to_string())),
        None => own.clone(),
    };
    (has_number && chooses_text(function, arguments))
        .then(|| arguments.iter().map(as_text).collect())
}

/// Returns whether a call returns one of its arguments, and those are TEXT apart from constants and parameters.
fn chooses_text(function: Function, arguments: &[TypedNode]) -> bool {
    let mut typed = (arguments.iter())
        .filter(|own| !matches!(own.node, Node::Parameter { .. } | Node::Constant(_)))
        .peekable();
    function.common_type().is_some()
        && typed.peek().is_some()
        && typed.all(|own| match &own.node {
            Node::Call {
                function,
                arguments,
            } if own.ty == Ty::Unknown => chooses_text(*function, arguments),
            _ => own.ty == Ty::Known(DataType::Text),
        })
}

/// Returns the value of a parameter that has no type and was sent as a number.
fn untyped_number<'a>(operand: &TypedNode, params: &'a [Json]) -> Option<&'a serde_json::Number> {
    match operand.node {
        Node::Parameter {
            index,
            data_type: None,
        } => params.get(index)?.as_number(),
        _ => None,
    }
}

impl Binder<'_> {
    /// Binds an expression. Rejects volatile functions, and time functions if `now` is `None`.
    pub(crate) fn expr(&self, typed: TypedNode) -> Result<TypedNode, Error> {
        let TypedNode { node, ty } = typed;
        let (node, ty) = match node {
            Node::Constant(_) | Node::Column(_) | Node::Outer(_) | Node::Seq => (node, ty),
            Node::Parameter { index, data_type } => {
                return params::read(self.params, index, data_type).map(constant);
            }
            Node::NumberParameter(index) => {
                return params::read_number(self.params, index).map(constant);
            }
            Node::Cast {
                input,
                target,
                on_failure,
                rounds_time,
            } => {
                if let Node::Parameter { index, .. } = input.node
                    && let Some(value) = params::check_unit(self.params, index, target)?
                {
                    return Ok(constant(value));
                }
                let mut input = self.expr(*input)?;
                if rounds_time {
                    drop_offset(&mut input, target);
                }
                let cast = cast_to(input, target, on_failure, self.ast)?;
                return Ok(cast.with_rounded_time(rounds_time));
            }
            Node::AddInterval { input, by } => {
                let input = Box::new(self.expr(*input)?);
                (Node::AddInterval { input, by }, ty)
            }
            Node::Negate(input) => {
                let input = self.expr(*input)?;
                require(input.ty.known().is_none_or(is_numeric), self.ast)?;
                let ty = input.ty;
                (Node::Negate(Box::new(input)), ty)
            }
            Node::Arithmetic { operator, operands } => {
                let operands = self.pair(*operands)?;
                let ty = arithmetic_type(operator, operands[0].ty, operands[1].ty)
                    .ok_or_else(|| needs_planner(self.ast))?;
                (Node::Arithmetic { operator, operands }, ty)
            }
            Node::Concat(operands) => {
                let [left, right] = *operands;
                let is_parameter =
                    [&left, &right].map(|side| matches!(side.node, Node::Parameter { .. }));
                let mut operands = [self.argument(left)?, self.argument(right)?];
                for (side, other) in [(0, 1), (1, 0)] {
                    if is_parameter[side]
                        && operands[other].ty == JSON
                        && is_json_scalar(&operands[side])
                    {
                        operands[side] = cast_to(
                            operands[side].clone(),
                            DataType::Json,
                            OnFailure::Error,
                            self.ast,
                        )?;
                    }
                }
                return concatenation(operands, self.ast).map(fold);
            }
            Node::Case {
                operand,
                branches,
                otherwise,
            } => self.case(operand, branches, *otherwise)?,
            Node::Call {
                function,
                arguments,
            } => self.call(function, arguments)?,
            Node::Shared(mut call) => {
                let arguments = std::mem::take(&mut call.arguments).into_iter();
                let arguments = arguments.map(|argument| self.argument(argument));
                return call.with_arguments(arguments.collect::<Result<_, _>>()?, self.ast);
            }
            test => (self.boolean_operator(test)?, ty),
        };
        Ok(fold(TypedNode { node, ty }))
    }

    /// Binds an operand of `||` or an argument of a function. A parameter is treated as a string literal, even if it was
    /// sent as an object or array.
    fn argument(&self, operand: TypedNode) -> Result<TypedNode, Error> {
        let is_parameter = matches!(operand.node, Node::Parameter { .. });
        let bound = self.expr(operand)?;
        Ok(match bound.node {
            Node::Constant(Value::Json(text)) if is_parameter => constant(Value::Text(text)),
            _ => bound,
        })
    }

    /// Binds a boolean operator.
    fn boolean_operator(&self, mut node: Node) -> Result<Node, Error> {
        match &mut node {
            Node::Compare { operands, .. } | Node::IsDistinct(operands) => {
                self.compare_user_as_text(operands.iter_mut().collect())?
            }
            Node::InList { input, list } => {
                self.compare_user_as_text(list.iter_mut().chain([&mut **input]).collect())?
            }
            _ => {}
        }
        Ok(match node {
            Node::Compare { operator, operands } => Node::Compare {
                operator,
                operands: self.comparable(*operands)?,
            },
            Node::IsDistinct(operands) => Node::IsDistinct(self.comparable(*operands)?),
            Node::And(operands) => Node::And(self.conditions(operands)?),
            Node::Or(operands) => Node::Or(self.conditions(operands)?),
            Node::Not(input) => Node::Not(Box::new(self.condition(*input)?)),
            Node::IsNull(input) => Node::IsNull(Box::new(self.expr(*input)?)),
            Node::Is { input, truth } => Node::Is {
                input: Box::new(self.condition(*input)?),
                truth,
            },
            Node::InList { input, mut list } => {
                list.push(*input);
                let mut list = self.same_type(list)?;
                let input = list.pop().ok_or_else(|| needs_planner(self.ast))?;
                in_list(input, list, self.ast)?
            }
            Node::Between(operands) => {
                let [input, low, high] = *operands;
                let mut bounds = self.same_type(vec![low, high, input])?;
                let input = bounds.pop().ok_or_else(|| needs_planner(self.ast))?;
                between(input, bounds, self.ast)?
            }
            Node::Like {
                operands,
                escape,
                sensitivity,
            } => {
                let operands = self.pair(*operands)?;
                require(
                    operands.iter().all(|operand| operand.ty.may_be_text()),
                    self.ast,
                )?;
                Node::Like {
                    operands,
                    escape,
                    sensitivity,
                }
            }
            other => other,
        })
    }

    /// Casts the UUIDs among compared operands to TEXT, if one operand is a user whom no UUID names. The bound name would
    /// otherwise be read as a UUID literal, which may be invalid or name another user.
    fn compare_user_as_text(&self, operands: Vec<&mut TypedNode>) -> Result<(), Error> {
        let has_user = operands.iter().any(|one| {
            matches!(
                one.node,
                Node::Call {
                    function: Function::CurrentUser,
                    ..
                }
            )
        });
        if has_user && user_column::value_of(self.user, DataType::Uuid).is_none() {
            for uuid in operands
                .into_iter()
                .filter(|one| one.ty == Ty::Known(DataType::Uuid))
            {
                *uuid = cast_to(uuid.clone(), DataType::Text, OnFailure::Error, self.ast)?;
            }
        }
        Ok(())
    }

    fn case(
        &self,
        operand: Option<Box<TypedNode>>,
        branches: Vec<(TypedNode, TypedNode)>,
        otherwise: TypedNode,
    ) -> Result<(Node, Ty), Error> {
        let mut whens = Vec::with_capacity(branches.len());
        let mut results = Vec::with_capacity(branches.len() + 1);
        let unbound = (branches.iter().map(|(_, result)| result)).chain([&otherwise]);
        let is_untyped =
            Vec::from_iter(unbound.map(|own| matches!(own.node, Node::Parameter { .. })));
        for (when, result) in branches {
            whens.push(self.expr(when)?);
            results.push(self.expr(result)?);
        }
        results.push(self.expr(otherwise)?);
        read_numbers(&mut results, &is_untyped);
        let operand = match operand {
            None => {
                require(whens.iter().all(|when| when.ty.may_be_boolean()), self.ast)?;
                None
            }
            Some(operand) => {
                let (unified, operand) = unify_compared(whens, self.expr(*operand)?, self.ast)?;
                whens = unified;
                Some(Box::new(operand))
            }
        };
        let (mut results, ty) = unify_branches(results, union_type, self.ast)?;
        let otherwise = Box::new(results.pop().ok_or_else(|| needs_planner(self.ast))?);
        let branches = whens.into_iter().zip(results).collect();
        let node = Node::Case {
            operand,
            branches,
            otherwise,
        };
        Ok((node, ty))
    }

    fn call(&self, function: Function, arguments: Vec<TypedNode>) -> Result<(Node, Ty), Error> {
        let now = || self.now.ok_or_else(|| needs_planner(self.ast));
        let fixed = match function {
            Function::CurrentUser => Some(Value::Text(self.user.as_str().to_owned())),
            Function::Now => Some(Value::Timestamp(now()?.0)),
            Function::CurrentDate => Some(date_of(now()?)?),
            Function::RoutineResult => now().map(|_| None)?,
            _ if function.is_volatile() => return Err(needs_planner(self.ast)),
            _ => None,
        };
        if let Some(TypedNode { node, ty }) = fixed.map(constant) {
            return Ok((node, ty));
        }
        let (arguments, ty) = match function.common_type() {
            Some(common) => unify_branches(self.same_type(arguments)?, common, self.ast)?,
            None => {
                let arguments = self.all(arguments)?;
                let types: Vec<Ty> = arguments.iter().map(|argument| argument.ty).collect();
                let ty = function
                    .result_type(&types)
                    .ok_or_else(|| needs_planner(self.ast))?;
                (arguments, ty)
            }
        };
        let node = Node::Call {
            function,
            arguments,
        };
        Ok((node, ty))
    }

    fn all(&self, list: Vec<TypedNode>) -> Result<Vec<TypedNode>, Error> {
        list.into_iter().map(|item| self.expr(item)).collect()
    }

    /// Binds operands that must have the same type. Among TEXT operands, a numeric parameter becomes its digits, because
    /// the TEXT would otherwise be converted to a number.
    fn same_type(&self, list: Vec<TypedNode>) -> Result<Vec<TypedNode>, Error> {
        let (mut bound, mut numbers) = (Vec::new(), Vec::new());
        let mut types: Vec<DataType> = Vec::new();
        for operand in list {
            let is_typed = !matches!(operand.node, Node::Parameter { .. } | Node::Constant(_));
            if let Some(number) = untyped_number(&operand, self.params) {
                numbers.push((bound.len(), number));
            }
            let operand = self.expr(operand)?;
            types.extend(operand.ty.known().filter(|_| is_typed));
            bound.push(operand);
        }
        if !types.is_empty() && types.iter().all(|own| *own == DataType::Text) {
            for (at, number) in numbers {
                bound[at] = constant(Value::Text(number.to_string()));
            }
        }
        Ok(bound)
    }

    fn pair(&self, operands: [TypedNode; 2]) -> Result<Box<[TypedNode; 2]>, Error> {
        let [left, right] = operands;
        Ok(Box::new([self.expr(left)?, self.expr(right)?]))
    }

    fn comparable(&self, operands: [TypedNode; 2]) -> Result<Box<[TypedNode; 2]>, Error> {
        comparable_pair(*self.pair(operands)?, self.ast)
    }

    /// Binds a filter. An error that does not depend on the row is reported now instead of on the first row.
    pub(crate) fn filter(&self, root: TypedNode) -> Result<TypedNode, Error> {
        let root = self.condition(root)?;
        check_constants(&root)?;
        Ok(root)
    }

    /// Binds a value expression, with the same early error check as [`filter`](Self::filter).
    pub fn value(&self, root: TypedNode) -> Result<TypedNode, Error> {
        let root = self.expr(root)?;
        check_constants(&root)?;
        Ok(root)
    }

    fn condition(&self, input: TypedNode) -> Result<TypedNode, Error> {
        let input = self.expr(input)?;
        require(input.ty.may_be_boolean(), self.ast)?;
        Ok(input)
    }

    fn conditions(&self, operands: Vec<TypedNode>) -> Result<Vec<TypedNode>, Error> {
        operands
            .into_iter()
            .map(|operand| self.condition(operand))
            .collect()
    }
}

/// Evaluates the remaining constant subexpressions to report their errors. Constant folding has removed all that
/// succeed.
fn check_constants(typed: &TypedNode) -> Result<(), Error> {
    if is_foldable(typed) {
        let budget = ScanBudget::new(ScanBudget::SMALL);
        let context = Context::without_statement(&budget);
        return typed.eval(&RowValues::NONE, context).map(|_| ());
    }
    // A failing CASE branch is an error only for rows that take it.
    if matches!(typed.node, Node::Case { .. }) {
        return Ok(());
    }
    let mut checked = Ok(());
    typed.any_child(|child| {
        checked = check_constants(child);
        checked.is_err()
    });
    checked
}
