//! Compiles the expressions on arrays. An array column or a cast gives its element type to the other operands.
//!
//! Only this module compiles an operand that is an array, so that no other operator mistakes one for JSON.

use kalam_functions::array;
use kalam_functions::result_types::{fold_types, is_decimal, is_integer, is_numeric, union_type};
use kalam_link_core::{DataType, Value};
use kalam_model::ColumnType;
use sqlparser::ast::{self, AccessExpr, BinaryOperator, Expr as E, Subscript};

use super::compile::{Compiler, cast_to, constant, fold, needs_planner, require};
use super::conditions::{boolean, negate};
use super::origin::Origin;
use super::session_zone::before_array_cast;
use super::sql_type::SqlType;
use super::{Comparison, Node, OnFailure, RowValues, Ty, TypedNode};
use crate::array_operation::{ArrayOperand, ArrayOperation as Op};
use crate::error::Error;
use crate::eval::Context;
use crate::functions;
use crate::functions::syntax::{
    array_comparison_as_list, string_literal, with_printed_numbers, without_parentheses,
};
use crate::functions::time_zones::Zone;
use crate::scalar_functions::{Function, simple_call};
use crate::type_names::{cast_type, column_type, element_type};

/// The element type of an array, as far as the syntax shows it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Elements {
    /// They have the type of a column or a cast.
    Declared(DataType),
    /// They have the common type of all operands, as those of `ARRAY[…]` do.
    Inferred,
}

/// The part that an operand has in an operation.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    Array,
    Element,
    /// A subscript or a delimiter.
    Other(DataType),
}

/// An operand that is not converted to the element type yet.
enum Unconverted {
    /// The items of `ARRAY[…]`.
    Items(Vec<TypedNode>),
    Value(TypedNode),
}

impl Compiler<'_> {
    /// Compiles `ast` if it takes or returns an array.
    pub(super) fn array_expr(&mut self, ast: &E) -> Option<Result<TypedNode, Error>> {
        Some(match ast {
            E::Array(list) => self.list(&list.elem, ast),
            E::IsNull(inner) | E::IsNotNull(inner) => {
                self.elements_of(inner)?;
                let test = self
                    .any_operand(inner)
                    .map(|array| boolean(Node::IsNull(Box::new(array))));
                if matches!(ast, E::IsNull(_)) {
                    test
                } else {
                    test.map(negate)
                }
            }
            E::BinaryOp {
                left,
                op: BinaryOperator::Eq | BinaryOperator::NotEq,
                right,
            }
            | E::IsDistinctFrom(left, right)
            | E::IsNotDistinctFrom(left, right) => {
                let elements = self.common_elements([&**left, &**right])?;
                self.array_equality([left, right], elements, ast)
            }
            _ if let Some(printed) = with_printed_numbers(ast) => self.any_operand(&printed),
            _ if let Some((function, arguments)) = text_splitter(ast) => {
                self.uses.inferred_array = true;
                let json = self.shared_call(function, &arguments, ast);
                json.map(|json| call(Op::Cast, DataType::Text, vec![json]))
            }
            _ => match self.array_call(ast) {
                Some((operation, elements, written)) => {
                    self.operation(operation, elements, &written, ast)
                }
                None => {
                    let choices = choices(ast)?;
                    let elements = self.common_elements(choices.iter().copied())?;
                    self.array_choice(&choices, elements, ast)
                }
            },
        })
    }

    /// Compiles `ARRAY[…]` without a cast, with the element type that the planner would choose.
    pub(super) fn list(&mut self, items: &[E], ast: &E) -> Result<TypedNode, Error> {
        let items = self.items(items, Elements::Inferred)?;
        let types = Vec::from_iter(items.iter().map(|item| item.ty));
        let element = self.inferred_element(&types, ast)?;
        Ok(call(Op::Build, element, items))
    }

    fn items(&mut self, written: &[E], elements: Elements) -> Result<Vec<TypedNode>, Error> {
        let compile = |ast: &E| {
            let item = self.expr(ast)?;
            // The array would not record that its strings are JSON.
            self.uses.uncertain_array |= elements == Elements::Inferred
                && item.ty == Ty::Known(DataType::Text)
                && self.holds_json(&item, ast);
            Ok(item)
        };
        written.iter().map(compile).collect()
    }

    fn inferred_element(&mut self, types: &[Ty], ast: &E) -> Result<DataType, Error> {
        self.uses.inferred_array = true;
        let common = |a, b| match a == b {
            true => Some(a),
            false => union_type(a, b).filter(|_| is_numeric(a) && is_numeric(b)),
        };
        let element = match fold_types(types.iter().copied(), common) {
            Some(Ty::Known(own)) if is_decimal(own) && self.uses.declared_decimals == 0 => {
                DataType::Double
            }
            Some(Ty::Known(own)) => own,
            Some(Ty::Null) => DataType::Text,
            _ => return Err(needs_planner(ast)),
        };
        let mut known = types.iter().filter_map(|own| own.known());
        self.uses.uncertain_array |= match element {
            // The planner reads a constant such as `1e20` as a decimal beside a declared one.
            DataType::Double => self.uses.declared_decimals > 0,
            _ if is_integer(element) => false,
            DataType::Embedding(_) => true,
            DataType::Timestamp if self.origin == Origin::Instant => true,
            _ => known.next() != Some(element) || known.any(|own| own != element),
        };
        Ok(element)
    }

    /// Returns the type of `ast`, which is an array.
    pub(super) fn array_type(&self, element: DataType, ast: &E) -> SqlType {
        let labels = (element == DataType::Text).then(|| self.element_enum(ast));
        match self.elements_of(ast) {
            Some(Elements::Inferred) => SqlType::InferredArray(element, labels.flatten()),
            _ => SqlType::Array(element, labels.flatten()),
        }
    }

    /// Returns `None` unless `ast` is an array.
    pub(super) fn elements_of(&self, ast: &E) -> Option<Elements> {
        let element = match ast {
            E::Nested(inner) => return self.elements_of(inner),
            _ if let Some(operand) = self.resolved(ast) => match operand.sql_type {
                SqlType::InferredArray(..) => return Some(Elements::Inferred),
                _ => operand.value.ty.element(),
            },
            E::Identifier(name) => self.column(&[name]).ok()?.ty.element(),
            E::CompoundIdentifier(parts) => self.column(&Vec::from_iter(parts)).ok()?.ty.element(),
            _ if matches!(ast, E::Array(_)) || text_splitter(ast).is_some() => {
                return Some(Elements::Inferred);
            }
            _ => match self.array_call(ast) {
                Some((operation, ..)) if operation.returns_counts() => {
                    return Some(Elements::Inferred);
                }
                Some((operation, elements, _)) => {
                    return operation.returns_array().then_some(elements);
                }
                None => return self.common_elements(choices(ast)?),
            },
        };
        element.map(Elements::Declared)
    }

    fn common_elements<'e>(&self, operands: impl IntoIterator<Item = &'e E>) -> Option<Elements> {
        first_declared(
            operands
                .into_iter()
                .map(|operand| self.elements_of(operand)),
        )
    }

    /// Returns the operation that `ast` stands for, with its elements and its arguments.
    fn array_call<'e>(&self, ast: &'e E) -> Option<(Op, Elements, Vec<&'e E>)> {
        let (operation, written): (_, Vec<&E>) = match ast {
            E::Cast {
                expr, data_type, ..
            } => match element_type(data_type) {
                Some(_) if self.named_enum(data_type).is_some() => {
                    return Some((Op::Cast, Elements::Declared(DataType::Text), vec![expr]));
                }
                Some(element) => {
                    let element = column_type(element)
                        .ok()
                        .filter(|own| own.max_chars.is_none())?;
                    return Some((Op::Cast, Elements::Declared(element.data_type), vec![expr]));
                }
                None if cast_type(data_type) == Ok(DataType::Text) => (Op::ToText, vec![expr]),
                None => return None,
            },
            E::BinaryOp { left, op, right } => {
                Op::of_operator(op, [true, true])?;
                let (first, second) = (self.elements_of(left), self.elements_of(right));
                let elements = first_declared([first, second].into_iter())?;
                let may_be_array = [
                    first.is_some() || is_untyped(left),
                    second.is_some() || is_untyped(right),
                ];
                return Some((
                    Op::of_operator(op, may_be_array)?,
                    elements,
                    vec![left, right],
                ));
            }
            E::AnyOp {
                left,
                compare_op,
                right,
                ..
            }
            | E::AllOp {
                left,
                compare_op,
                right,
            } if array_comparison_as_list(ast).is_none() => {
                let is_all = matches!(ast, E::AllOp { .. });
                (
                    Op::quantified(&compare_op.to_string(), is_all)?,
                    vec![left, right],
                )
            }
            E::CompoundFieldAccess { root, access_chain } => match &access_chain[..] {
                [AccessExpr::Subscript(Subscript::Index { index })] => {
                    (Op::Subscript, vec![root, index])
                }
                [
                    AccessExpr::Subscript(Subscript::Slice {
                        lower_bound: Some(first),
                        upper_bound: Some(last),
                        stride: None,
                    }),
                ] => (Op::Slice, vec![root, first, last]),
                _ => return None,
            },
            E::Function(function) => {
                let (name, arguments) = simple_call(function)?;
                (Op::of_function(&name, arguments.len())?, arguments)
            }
            _ => return None,
        };
        let arrays = (0..written.len()).filter(|position| operation.takes_array(*position));
        let elements = self.common_elements(arrays.map(|position| written[position]))?;
        Some((operation, elements, written))
    }

    fn operation(
        &mut self,
        operation: Op,
        elements: Elements,
        written: &[&E],
        ast: &E,
    ) -> Result<TypedNode, Error> {
        if operation.orders_elements() {
            require(
                self.first_enum(written.iter().copied()).is_none(),
                written[1],
            )?;
        }
        let role = |position| match operation.scalar_type(position) {
            _ if operation.takes_array(position) => Role::Array,
            Some(own) => Role::Other(own),
            None => Role::Element,
        };
        let (element, mut arguments) = self.array_operands(written, role, elements, ast)?;
        operation.check(element)?;
        if operation == Op::Cast {
            return Ok(arguments.remove(0));
        }
        self.uses.declared_decimals += usize::from(is_decimal(element));
        self.uses.inferred_array |= operation.returns_counts();
        self.uses.uncertain_array |= operation.returns_counts()
            || (elements == Elements::Inferred && is_uncertain(operation, element, written));
        let result = call(operation, element, arguments);
        match operation {
            // The planner counts the elements of its own lists as BIGINT.
            Op::Position | Op::Length | Op::Cardinality if elements == Elements::Inferred => {
                self.origin = Origin::Plain;
                cast_to(result, DataType::BigInt, OnFailure::Error, ast)
            }
            _ => Ok(result),
        }
    }

    /// Compiles the operands of an operation, and converts its arrays to one element type, which it also returns.
    fn array_operands(
        &mut self,
        written: &[&E],
        role: impl Fn(usize) -> Role,
        elements: Elements,
        ast: &E,
    ) -> Result<(DataType, Vec<TypedNode>), Error> {
        let (mut operands, mut types) = (Vec::with_capacity(written.len()), Vec::new());
        for (position, operand) in written.iter().enumerate() {
            operands.push(match (role(position), without_parentheses(operand)) {
                (Role::Array, E::Array(list)) => {
                    let items = self.items(&list.elem, elements)?;
                    types.extend(items.iter().map(|item| item.ty));
                    Unconverted::Items(items)
                }
                (Role::Array, _) => {
                    let array = self.any_operand(operand)?;
                    types.extend(array.ty.element().map(Ty::Known));
                    // An array of decimal literals has already become one of DOUBLEs.
                    self.uses.declared_decimals += usize::from(
                        elements == Elements::Inferred
                            && array.ty.element().is_some_and(is_decimal),
                    );
                    Unconverted::Value(array)
                }
                (role, _) => {
                    let value = self.expr(operand)?;
                    types.extend(
                        (role == Role::Element && !is_untyped(operand)).then_some(value.ty),
                    );
                    Unconverted::Value(value)
                }
            });
        }
        let element = match elements {
            Elements::Declared(element) => element,
            Elements::Inferred => {
                let is_citext =
                    |operand: &&E| self.element_enum(operand).is_some_and(|of| of.is_citext());
                let has_citext = written.iter().any(is_citext);
                self.uses.uncertain_array |= has_citext;
                self.inferred_element(&types, ast)?
            }
        };
        if Zone::of_session().is_some() {
            for (position, operand) in operands.iter_mut().enumerate() {
                let values = match (operand, role(position)) {
                    (_, Role::Other(_)) => continue,
                    (Unconverted::Items(items), _) => &mut items[..],
                    (Unconverted::Value(value), _) => std::slice::from_mut(value),
                };
                for value in values {
                    *value = before_array_cast(value.clone(), element, ast)?;
                }
            }
        }
        let typed = |mut value: TypedNode, expected| {
            if let Node::Parameter { data_type, .. } = &mut value.node {
                *data_type = Some(expected);
            }
            value
        };
        let convert = |(position, operand)| match (operand, role(position)) {
            (Unconverted::Items(items), _) => {
                self.uses.declared_decimals += usize::from(is_decimal(element));
                call(
                    Op::Build,
                    element,
                    Vec::from_iter(items.into_iter().map(|item| typed(item, element))),
                )
            }
            (Unconverted::Value(array), Role::Array) if array.ty == Ty::Array(element) => array,
            (Unconverted::Value(other), Role::Array) => call(Op::Cast, element, vec![other]),
            (Unconverted::Value(value), Role::Element) => typed(value, element),
            (Unconverted::Value(value), Role::Other(own)) => typed(value, own),
        };
        Ok((
            element,
            operands.into_iter().enumerate().map(convert).collect(),
        ))
    }

    /// Compares the stored forms, which are the same for equal arrays.
    fn array_equality(
        &mut self,
        written: [&E; 2],
        elements: Elements,
        ast: &E,
    ) -> Result<TypedNode, Error> {
        let (element, operands) = self.array_operands(&written, |_| Role::Array, elements, ast)?;
        Op::Contains.check(element)?;
        let operands = operands.try_into().map_err(|_| needs_planner(ast))?;
        let differs = boolean(match ast {
            E::BinaryOp { .. } => Node::Compare {
                operator: Comparison::NotEqual,
                operands,
            },
            _ => Node::IsDistinct(operands),
        });
        Ok(match ast {
            E::BinaryOp {
                op: BinaryOperator::Eq,
                ..
            }
            | E::IsNotDistinctFrom(..) => negate(differs),
            _ => differs,
        })
    }

    fn array_choice(
        &mut self,
        choices: &[&E],
        elements: Elements,
        ast: &E,
    ) -> Result<TypedNode, Error> {
        let (element, mut arguments) =
            self.array_operands(choices, |_| Role::Array, elements, ast)?;
        self.uses.uncertain_array |=
            elements == Elements::Inferred && choices.iter().copied().any(is_parameter);
        let node = if let E::Case { conditions, .. } = ast {
            if arguments.len() == conditions.len() {
                arguments.push(constant(Value::Null));
            }
            let otherwise = Box::new(arguments.remove(conditions.len()));
            let mut branches = Vec::new();
            for (when, result) in conditions.iter().zip(arguments) {
                branches.push((self.expr(&when.condition)?, result));
            }
            Node::Case {
                operand: None,
                branches,
                otherwise,
            }
        } else {
            Node::Call {
                function: Function::Coalesce,
                arguments,
            }
        };
        Ok(TypedNode {
            node,
            ty: Ty::Array(element),
        })
    }
}

/// Returns whether the planner may have another result type for an operation on arrays without a declared type. It has
/// strings instead of UUIDs and JSON, and lets a string literal or a parameter change the element type.
fn is_uncertain(operation: Op, element: DataType, written: &[&E]) -> bool {
    let changes_type = |(position, operand): (usize, &&E)| {
        let is_other_string = string_literal(without_parentheses(operand)).is_some()
            && (element != DataType::Text || operation.takes_array(position));
        operation.scalar_type(position).is_none() && (is_parameter(operand) || is_other_string)
    };
    match operation {
        Op::Subscript => matches!(element, DataType::Uuid | DataType::Json),
        _ => operation.returns_array() && written.iter().enumerate().any(changes_type),
    }
}

fn is_parameter(ast: &E) -> bool {
    crate::parameter_index(without_parentheses(ast)).is_some()
}

/// Returns the elements of the first declared array, or else those of any array.
fn first_declared(mut operands: impl Iterator<Item = Option<Elements>>) -> Option<Elements> {
    let first = operands.find_map(|elements| elements)?;
    let declared = std::iter::once(first)
        .chain(operands.flatten())
        .find(|own| *own != Elements::Inferred);
    declared.or(Some(first))
}

/// Returns the function and the arguments of a call that cuts a string into an array. The function returns JSON.
fn text_splitter(ast: &E) -> Option<(&'static functions::Function, Vec<&E>)> {
    let E::Function(function) = ast else {
        return None;
    };
    let (name, arguments) = simple_call(function)?;
    let function = match &*name {
        "string_to_array" => &functions::STRING_TO_ARRAY,
        "regexp_match" => &functions::REGEXP_MATCH,
        "regexp_split_to_array" => functions::named("regexp_split_to_json"),
        _ => return None,
    };
    Some((function, arguments))
}

/// Converts an array as a cast to TEXT does, and returns any other value unchanged.
pub(super) fn array_as_text(value: TypedNode) -> TypedNode {
    match value.ty {
        Ty::Array(element) => call(Op::ToText, element, vec![value]),
        _ => value,
    }
}

/// Converts an array as `to_json` does, and returns any other value unchanged.
pub(super) fn array_as_json(value: TypedNode) -> TypedNode {
    match value.ty {
        Ty::Array(element) => call(Op::ToJson, element, vec![value]),
        _ => value,
    }
}

pub(crate) fn eval(
    (operation, element): (Op, DataType),
    arguments: &[TypedNode],
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Value, Error> {
    let mut operands = Vec::with_capacity(arguments.len());
    for argument in arguments {
        let value = argument.eval(rows, context)?;
        context.budget.charge_for(&value)?;
        operands.push(match (&*value, argument.ty) {
            (Value::Json(json), Ty::Array(own)) => {
                let items = array::decode(json, own)?;
                context.budget.spend(size_of_val(&*items))?;
                ArrayOperand::List(items)
            }
            _ => ArrayOperand::Scalar(value.into_owned()),
        });
    }
    Ok(
        match operation.apply(&ColumnType::from(element).column(""), &operands)? {
            ArrayOperand::Scalar(value) => value,
            ArrayOperand::List(items) => array::encode(&items),
        },
    )
}

fn call(operation: Op, element: DataType, arguments: Vec<TypedNode>) -> TypedNode {
    let function = Function::Array(operation, element);
    fold(TypedNode {
        node: Node::Call {
            function,
            arguments,
        },
        ty: operation.result_type(element),
    })
}

/// Returns the possible results of COALESCE, or of a searched CASE.
fn choices(ast: &E) -> Option<Vec<&E>> {
    match ast {
        E::Function(function) => {
            simple_call(function).and_then(|(name, all)| (name == "coalesce").then_some(all))
        }
        E::Case {
            operand: None,
            conditions,
            else_result,
            ..
        } => Some(
            conditions
                .iter()
                .map(|when| &when.result)
                .chain(else_result.as_deref())
                .collect(),
        ),
        _ => None,
    }
}

fn is_untyped(ast: &E) -> bool {
    match without_parentheses(ast) {
        E::Value(own) if matches!(own.value, ast::Value::Null | ast::Value::Placeholder(_)) => true,
        other => string_literal(other).is_some(),
    }
}
