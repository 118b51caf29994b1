//! Infers the types of constants and parameters from the other operands of a comparison, an arithmetic operator or a
//! conditional expression.

use kalam_functions::cast::invalid;
use kalam_functions::compare::integer;
use kalam_functions::result_types::{
    comparison_type, exceeds_float, fold_types, is_decimal, is_numeric, is_text,
};
use kalam_link_core::cell::{UuidText, parse_uuid};
use kalam_link_core::{DataType, Value};
use sqlparser::ast;

use super::compile::{Compiler, cast_to, constant, needs_planner, numeric_literal};
use super::literal::{self, DecimalRecovery};
use super::origin::Origin;
use super::session_zone::unify_instants;
use super::{Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::functions::operators::{INTERVAL_LENGTH, TO_INTERVAL};

pub(super) const UUID: Ty = Ty::Known(DataType::Uuid);

/// The kind of operation that a group of operands takes part in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Comparison,
    /// `+`, `-`, `*` and most functions.
    ExactResult,
    /// An expression that returns one of its operands, such as CASE.
    Choice,
    /// A conversion to strings.
    Text,
    /// `/` and `%`.
    Division,
}

impl TypedNode {
    /// Gives a bare NULL the type that PostgreSQL assumes for it.
    pub(super) fn type_null(&mut self, assumed: DataType) {
        if self.ty == Ty::Null {
            self.ty = Ty::Known(assumed);
        }
    }

    /// Applies [`exceeds_float`] to the node.
    pub(crate) fn exceeds_float(&self) -> bool {
        let constant = match &self.node {
            Node::Constant(value) => integer(value),
            _ => None,
        };
        (self.ty.known()).is_some_and(|own| exceeds_float(own, constant))
    }
}

impl Compiler<'_> {
    /// Compiles operands that are coerced to one type. If one is a decimal, constants and parameters are treated as
    /// exact decimals too.
    pub(super) fn operands(
        &mut self,
        written: &[&ast::Expr],
        purpose: Purpose,
    ) -> Result<Vec<TypedNode>, Error> {
        Ok(self.operands_with_origins(written, purpose)?.0)
    }

    /// Works like [`operands`](Self::operands), and also returns the [origin](Self::string_origin) of each.
    pub(super) fn operands_with_origins(
        &mut self,
        written: &[&ast::Expr],
        purpose: Purpose,
    ) -> Result<(Vec<TypedNode>, Vec<Option<Origin>>), Error> {
        let declared_before = self.uses.declared_decimals;
        let (mut operands, mut origins) = (Vec::with_capacity(written.len()), Vec::new());
        for ast in written {
            let operand = match purpose {
                Purpose::Comparison | Purpose::Choice => self.operand(ast)?,
                Purpose::Text => self.printed(ast)?,
                Purpose::ExactResult | Purpose::Division => self.expr(ast)?,
            };
            origins.push(self.string_origin(&operand, ast));
            operands.push(operand);
        }
        if operands.iter().any(TypedNode::is_interval) {
            let convert = if purpose == Purpose::Comparison {
                &INTERVAL_LENGTH
            } else {
                &TO_INTERVAL
            };
            let converted = operands
                .into_iter()
                .map(|operand| self.shared(convert, vec![operand], written[0]));
            return Ok((converted.collect::<Result<_, _>>()?, origins));
        }
        if let (Purpose::Comparison | Purpose::Choice, Some(first)) = (purpose, written.first()) {
            unify_instants(&mut operands, first)?;
        }
        if purpose == Purpose::Choice {
            self.dates_to_timestamps(&mut operands, written)?;
        }
        self.align_constants(&mut operands, written, purpose, declared_before)?;
        if purpose == Purpose::Comparison {
            self.type_compared(&mut operands, &origins, written[0])?;
            self.compare_json_by_value(&mut operands, &origins, written)?;
        }
        Ok((operands, origins))
    }

    /// Converts the dates among the operands of a choice, if another operand is a timestamp.
    fn dates_to_timestamps(
        &mut self,
        operands: &mut [TypedNode],
        written: &[&ast::Expr],
    ) -> Result<(), Error> {
        if operands
            .iter()
            .any(|own| matches!(own.ty, Ty::Known(DataType::Timestamp | DataType::DateTime)))
        {
            for (operand, ast) in operands.iter_mut().zip(written) {
                if operand.ty == Ty::Known(DataType::Date) {
                    *operand =
                        cast_to(operand.clone(), DataType::Timestamp, OnFailure::Error, ast)?;
                }
            }
        }
        Ok(())
    }

    /// Applies the rule of [`operands`](Self::operands) to compiled operands. `declared_before` is the number of
    /// declared decimals from before they were compiled.
    pub(super) fn align_constants(
        &mut self,
        operands: &mut [TypedNode],
        written: &[&ast::Expr],
        purpose: Purpose,
        declared_before: usize,
    ) -> Result<(), Error> {
        if purpose == Purpose::Comparison {
            self.read_compared_strings(operands, written)?;
            self.check_labels(operands, written)?;
        }
        if !operands
            .iter()
            .any(|operand| operand.ty.known().is_some_and(is_decimal))
        {
            return Ok(());
        }
        let is_declared = self.uses.declared_decimals > declared_before;
        // In `f IN (0.5, $1)`, the parameter takes the type of the FLOAT column `f`, as it does in `f = $1`.
        let is_compared_with_float =
            purpose == Purpose::Comparison && operands[0].ty == Ty::Known(DataType::Float);
        for (operand, ast) in operands.iter_mut().zip(written) {
            match &operand.node {
                Node::Parameter { index, .. } if !is_declared && !is_compared_with_float => {
                    operand.node = Node::NumberParameter(*index)
                }
                Node::Constant(Value::Text(text)) if purpose == Purpose::Comparison => {
                    if let Ok(number) = text.trim().parse() {
                        *operand = constant(Value::Decimal(number));
                    }
                }
                Node::Constant(Value::Double(number))
                    if is_declared
                        && purpose != Purpose::Division
                        && numeric_literal(ast).is_some() =>
                {
                    match literal::recover_decimal(*number) {
                        DecimalRecovery::Exact(number, _) => {
                            *operand = constant(Value::Decimal(number))
                        }
                        DecimalRecovery::Rounded if purpose == Purpose::Comparison => {
                            return Err(needs_planner(ast));
                        }
                        DecimalRecovery::Rounded | DecimalRecovery::Float => {}
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Gives an arithmetic parameter the other operand's numeric type, so that it accepts every wire format of that type.
pub(super) fn infer_numeric_parameter(mut side: TypedNode, other_type: Ty) -> TypedNode {
    if let Node::Parameter { data_type, .. } = &mut side.node
        && data_type.is_none()
    {
        *data_type = other_type.known().filter(|other| is_numeric(*other));
    }
    side
}

/// Prepares one operand for comparison with an operand of type `other`. A constant is cast to the common type once, and
/// a parameter is decoded as `other`. Any remaining coercion happens per row.
pub(super) fn to_comparable(
    mut side: TypedNode,
    other: Option<DataType>,
    ast: &ast::Expr,
) -> Result<TypedNode, Error> {
    let Some(other) = other else { return Ok(side) };
    if let Node::Parameter { data_type, .. } = &mut side.node
        && data_type.is_none()
    {
        // The parameter may be a number that this type cannot represent, so its own type stays unknown.
        if matches!(other, DataType::Float | DataType::Decimal { .. }) {
            (*data_type, side.ty) = (Some(other), Ty::Unknown);
        } else {
            *data_type = determines_parameter_type(other).then_some(other);
            side.ty = data_type.map_or(Ty::Unknown, Ty::Known);
        }
        return Ok(side);
    }
    let side = uuid_constant(side, other)?;
    let Some(own) = side.ty.known() else {
        return Ok(side);
    };
    let common = comparison_type(own, other).ok_or_else(|| needs_planner(ast))?;
    let needs_no_cast = own == common
        || is_text(common)
        || is_decimal(common)
        || common == DataType::Float && side.exceeds_float()
        || matches!(common, DataType::Timestamp | DataType::DateTime) && !is_text(own);
    let constant = matches!(side.node, Node::Constant(_));
    if needs_no_cast || !constant {
        Ok(side)
    } else {
        cast_to(side, common, OnFailure::Error, ast)
    }
}

/// Prepares two operands for comparison with each other.
pub(super) fn comparable_pair(
    [left, right]: [TypedNode; 2],
    ast: &ast::Expr,
) -> Result<Box<[TypedNode; 2]>, Error> {
    let (left_type, right_type) = (left.ty.known(), right.ty.known());
    let left = to_comparable(left, right_type, ast)?;
    Ok(Box::new([left, to_comparable(right, left_type, ast)?]))
}

/// Normalizes a string constant that is compared with a UUID. A string that is not a valid UUID is an error instead of
/// a mismatch.
fn uuid_constant(mut side: TypedNode, other_type: DataType) -> Result<TypedNode, Error> {
    if other_type == DataType::Uuid
        && let Node::Constant(Value::Text(text)) = &mut side.node
    {
        let uuid = parse_uuid(text).ok_or_else(|| invalid(text, DataType::Uuid))?;
        *text = UuidText(&uuid).to_string();
    }
    Ok(side)
}

/// Returns whether a parameter that is compared with `data_type` is decoded as that type, instead of by its JSON type.
pub(crate) const fn determines_parameter_type(data_type: DataType) -> bool {
    matches!(
        data_type,
        DataType::Text
            | DataType::Timestamp
            | DataType::DateTime
            | DataType::Date
            | DataType::Time
            | DataType::Json
            | DataType::Bytes
            | DataType::Uuid
    )
}

/// Coerces `input` and `others` to the common type in which DataFusion compares them.
pub(super) fn unify_compared(
    others: Vec<TypedNode>,
    mut input: TypedNode,
    ast: &ast::Expr,
) -> Result<(Vec<TypedNode>, TypedNode), Error> {
    // As in `$1 = name`, a numeric parameter must not convert TEXT to a number.
    let is_parameter = |own: &TypedNode| matches!(own.node, Node::Parameter { .. });
    let typed = || others.iter().filter(|own| !is_parameter(own));
    if is_parameter(&input)
        && typed().any(|own| !matches!(own.node, Node::Constant(_)))
        && typed().all(|own| matches!(own.ty, Ty::Known(DataType::Text) | Ty::Null))
    {
        input = to_comparable(input, Some(DataType::Text), ast)?;
    }
    let types = std::iter::once(input.ty).chain(others.iter().map(|other| other.ty));
    let common = fold_types(types, comparison_type)
        .ok_or_else(|| needs_planner(ast))?
        .known();
    let input_type = input.ty.known();
    let others = others
        .into_iter()
        .map(|other| {
            let other = match input_type {
                Some(input_type) => uuid_constant(other, input_type)?,
                None => other,
            };
            let parameter = matches!(other.node, Node::Parameter { .. });
            to_comparable(other, if parameter { input_type } else { common }, ast)
        })
        .collect::<Result<_, _>>()?;
    Ok((others, to_comparable(input, common, ast)?))
}

/// Casts the alternative results of CASE, COALESCE and similar expressions to their common type.
pub(super) fn unify_branches(
    branches: Vec<TypedNode>,
    common: fn(DataType, DataType) -> Option<DataType>,
    ast: &ast::Expr,
) -> Result<(Vec<TypedNode>, Ty), Error> {
    if branches.iter().any(|branch| branch.ty == UUID) {
        let uuids = branches.into_iter().map(|branch| match branch.node {
            _ if branch.ty == UUID => Ok(branch),
            Node::Constant(_) | Node::Parameter { .. } => {
                cast_to(branch, DataType::Uuid, OnFailure::Error, ast)
            }
            // The planner combines a UUID with a TEXT column as strings.
            _ => Err(needs_planner(ast)),
        });
        return Ok((uuids.collect::<Result<_, _>>()?, UUID));
    }
    let ty = fold_types(branches.iter().map(|branch| branch.ty), common)
        .ok_or_else(|| needs_planner(ast))?;
    // If every branch is NULL, DataFusion picks TEXT because a result column needs a type.
    let Some(target) = ty.known() else {
        return Ok((branches, ty));
    };
    let branches = branches
        .into_iter()
        .map(|branch| match branch.ty {
            Ty::Known(own) if own != target => cast_to(branch, target, OnFailure::Error, ast),
            _ => Ok(branch),
        })
        .collect::<Result<_, _>>()?;
    Ok((branches, ty))
}
