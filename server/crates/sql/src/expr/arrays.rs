//! Compiles the expressions on array columns and on casts to an array type. The other operands take their element type.
//!
//! Only this module compiles an operand that is an array, so that no other operator mistakes one for JSON.

use kalam_functions::array;
use kalam_functions::result_types::{fold_types, is_decimal, is_numeric, union_type};
use kalam_link_core::{DataType, Value};
use kalam_model::ColumnType;
use sqlparser::ast::{self, AccessExpr, BinaryOperator, Expr as E, Subscript};

use super::compile::{Compiler, fold, needs_planner, require};
use super::conditions::{boolean, negate};
use super::{Comparison, Node, RowValues, Ty, TypedNode};
use crate::array_operation::{ArrayOperand, ArrayOperation as Op};
use crate::error::Error;
use crate::eval::Context;
use crate::functions::syntax::{array_comparison_as_list, string_literal, without_parentheses};
use crate::scalar_functions::{Function, simple_call};
use crate::type_names::{cast_type, column_type, element_type};

impl Compiler<'_> {
    /// Compiles `ast` if it takes or returns an array.
    pub(super) fn array_expr(&mut self, ast: &E) -> Option<Result<TypedNode, Error>> {
        Some(match ast {
            E::IsNull(inner) | E::IsNotNull(inner) => {
                self.element_of(inner)?;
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
                let element = self.element_of(left).or_else(|| self.element_of(right))?;
                self.array_equality([left, right], element, ast)
            }
            _ => match self.array_call(ast) {
                Some((operation, element, written)) => self.operation(operation, element, &written),
                None => {
                    let choices = choices(ast)?;
                    let element = choices.iter().find_map(|choice| self.element_of(choice))?;
                    self.array_choice(&choices, element, ast)
                }
            },
        })
    }

    /// Compiles an `ARRAY[…]` that is assigned to a column, with the element type that the planner would choose.
    pub(super) fn assigned_array(&mut self, items: &[E], ast: &E) -> Result<TypedNode, Error> {
        let items = items.iter().map(|item| self.expr(item));
        let items: Vec<_> = items.collect::<Result<_, _>>()?;
        let common = |a, b| match a == b {
            true => Some(a),
            false => union_type(a, b).filter(|_| is_numeric(a) && is_numeric(b)),
        };
        let element = match fold_types(items.iter().map(|item| item.ty), common) {
            Some(Ty::Known(own)) if is_decimal(own) && self.uses.declared_decimals == 0 => {
                DataType::Double
            }
            Some(Ty::Known(own)) => own,
            Some(Ty::Null) => DataType::Text,
            _ => return Err(needs_planner(ast)),
        };
        Ok(call(Op::Build, element, items))
    }

    /// Returns the element type if `ast` is an array, other than `ARRAY[…]` without a cast.
    pub(super) fn element_of(&self, ast: &E) -> Option<DataType> {
        match ast {
            E::Nested(inner) => self.element_of(inner),
            _ if let Some(operand) = self.resolved(ast) => operand.value.ty.element(),
            E::Identifier(name) => self.column(&[name]).ok()?.ty.element(),
            E::CompoundIdentifier(parts) => self.column(&Vec::from_iter(parts)).ok()?.ty.element(),
            _ => match self.array_call(ast) {
                Some((operation, element, _)) => operation.result_type(element).element(),
                None => choices(ast)?
                    .into_iter()
                    .find_map(|choice| self.element_of(choice)),
            },
        }
    }

    /// Returns the operation that `ast` stands for, with its element type and its arguments.
    fn array_call<'e>(&self, ast: &'e E) -> Option<(Op, DataType, Vec<&'e E>)> {
        use BinaryOperator::{ArrowAt, AtArrow, PGOverlap, StringConcat};
        let (operation, written): (_, Vec<&E>) = match ast {
            E::Cast {
                expr, data_type, ..
            } => match element_type(data_type) {
                Some(_) if self.named_enum(data_type).is_some() => {
                    return Some((Op::Cast, DataType::Text, vec![expr]));
                }
                Some(element) => {
                    let element = column_type(element)
                        .ok()
                        .filter(|own| own.max_chars.is_none())?;
                    return Some((Op::Cast, element.data_type, vec![expr]));
                }
                None if cast_type(data_type) == Ok(DataType::Text) => (Op::ToText, vec![expr]),
                None => return None,
            },
            E::BinaryOp {
                left,
                op: op @ (StringConcat | AtArrow | ArrowAt | PGOverlap),
                right,
            } => {
                let (first, second) = (self.element_of(left), self.element_of(right));
                let element = first.or(second)?;
                let may_be_array = [
                    first.is_some() || is_untyped(left),
                    second.is_some() || is_untyped(right),
                ];
                return Some((
                    Op::of_operator(op, may_be_array)?,
                    element,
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
        let mut arrays = (0..written.len()).filter(|position| operation.takes_array(*position));
        let element = arrays.find_map(|position| self.element_of(written[position]))?;
        Some((operation, element, written))
    }

    fn operation(
        &mut self,
        operation: Op,
        element: DataType,
        written: &[&E],
    ) -> Result<TypedNode, Error> {
        operation.check(element)?;
        if operation.orders_elements() {
            require(
                self.first_enum(written.iter().copied()).is_none(),
                written[1],
            )?;
        }
        if operation == Op::Cast {
            return self.as_array(written[0], element);
        }
        let mut arguments = Vec::with_capacity(written.len());
        for (position, ast) in written.iter().enumerate() {
            let mut argument = match operation.takes_array(position) {
                true => self.as_array(ast, element)?,
                false => self.expr(ast)?,
            };
            if let Node::Parameter { data_type, .. } = &mut argument.node {
                *data_type = Some(operation.scalar_type(element));
            }
            arguments.push(argument);
        }
        self.uses.declared_decimals += usize::from(is_decimal(element));
        Ok(call(operation, element, arguments))
    }

    fn as_array(&mut self, ast: &E, element: DataType) -> Result<TypedNode, Error> {
        self.uses.extended = true;
        require(self.use_revised_rules(), ast)?;
        if let E::Array(list) = without_parentheses(ast) {
            return self.operation(Op::Build, element, &Vec::from_iter(&list.elem));
        }
        Ok(match self.any_operand(ast)? {
            array if array.ty == Ty::Array(element) => array,
            other => call(Op::Cast, element, vec![other]),
        })
    }

    /// Compares the stored forms, which are the same for equal arrays.
    fn array_equality(
        &mut self,
        [left, right]: [&E; 2],
        element: DataType,
        ast: &E,
    ) -> Result<TypedNode, Error> {
        Op::Contains.check(element)?;
        let operands = Box::new([
            self.as_array(left, element)?,
            self.as_array(right, element)?,
        ]);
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
        element: DataType,
        ast: &E,
    ) -> Result<TypedNode, Error> {
        let arguments = choices.iter().map(|choice| self.as_array(choice, element));
        let mut arguments: Vec<_> = arguments.collect::<Result<_, _>>()?;
        let node = if let E::Case { conditions, .. } = ast {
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

/// Returns the possible results of COALESCE, or of a searched CASE with ELSE.
fn choices(ast: &E) -> Option<Vec<&E>> {
    match ast {
        E::Function(function) => {
            simple_call(function).and_then(|(name, all)| (name == "coalesce").then_some(all))
        }
        E::Case {
            operand: None,
            conditions,
            else_result: Some(last),
            ..
        } => Some(
            conditions
                .iter()
                .map(|when| &when.result)
                .chain([&**last])
                .collect(),
        ),
        _ => None,
    }
}

fn is_untyped(ast: &E) -> bool {
    match without_parentheses(ast) {
        E::Value(own) if matches!(own.value, ast::Value::Null | ast::Value::Placeholder(_)) => true,
        other => matches!(other, E::Array(_)) || string_literal(other).is_some(),
    }
}
