//! Collects the types of a statement's parameters: first those that its syntax determines, then those that need a plan.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_link_core::statements::parameter_number;
use kalam_model::{DataType, DeclaredType};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::ast::{self, BinaryOperator, Expr, UnaryOperator};
use kalam_sql::from_items::NamedItem;
use kalam_sql::{
    ParameterType, cast_type, metric_of_function, metric_of_operator, parameter_index, walk,
};
use serde_json::Value as Json;

/// The protocol has no dimension for a parameter.
const ANY_VECTOR: DataType = DataType::Embedding(1);

/// The type of each parameter, as far as it is known. The first type that is found for a parameter stays.
pub(crate) struct ParameterTypes(pub Vec<Option<ParameterType>>);

impl ParameterTypes {
    pub fn set(&mut self, index: usize, expected: impl Into<ParameterType>) {
        if let Some(slot) = self.0.get_mut(index) {
            slot.get_or_insert(expected.into());
        }
    }

    /// Returns a value for each parameter. An unknown type counts as TEXT.
    pub fn samples(&self) -> Vec<Json> {
        self.0
            .iter()
            .map(|known| {
                known
                    .unwrap_or(ParameterType::Scalar(DataType::Text))
                    .sample()
            })
            .collect()
    }

    /// Records the type of an expression's result, which applies to the parameters that can be that result.
    pub fn expect(&mut self, expr: &Expr, data_type: impl Into<ParameterType>) {
        let data_type: ParameterType = data_type.into();
        let results = match expr {
            Expr::Cast {
                expr,
                data_type: ast::DataType::JSONB,
                ..
            } if data_type == ParameterType::Jsonb => vec![&**expr],
            Expr::Array(list) if let ParameterType::Array(element) = data_type => {
                return list.elem.iter().for_each(|item| self.expect(item, element));
            }
            Expr::Nested(inner) => vec![&**inner],
            Expr::Case {
                conditions,
                else_result,
                ..
            } => conditions
                .iter()
                .map(|when| &when.result)
                .chain(else_result.as_deref())
                .collect(),
            Expr::Function(call) if name_of(call) == "coalesce" => arguments(call),
            _ => {
                return parameter_index(expr)
                    .into_iter()
                    .for_each(|index| self.set(index, data_type));
            }
        };
        results
            .into_iter()
            .for_each(|result| self.expect(result, data_type));
    }

    pub async fn infer(&mut self, env: &StatementEnv<'_>, query: &ast::Query) -> Result<(), Error> {
        let _ = walk::visit(query, self);
        if self.read_syntax(query) || self.read_compiled(env, query) {
            return Ok(());
        }
        let context = StatementEnv {
            params: &self.samples(),
            ..env.clone()
        }
        .context();
        for (name, data_type) in env
            .state
            .runner
            .parameter_types(env.caller, query, &context)
            .await?
        {
            parameter_number(&name)
                .into_iter()
                .for_each(|number| self.set(number - 1, data_type));
        }
        let _ = walk::expressions(query, |expr| {
            if let Expr::Cast {
                expr, data_type, ..
            } = expr
            {
                self.read_cast(expr, data_type);
            }
            ControlFlow::<()>::Continue(())
        });
        Ok(())
    }

    /// Records the types that the compiler of direct reads has found, provided that it has found one for every parameter that
    /// lacks a type. Returns whether it has.
    fn read_compiled(&mut self, env: &StatementEnv<'_>, query: &ast::Query) -> bool {
        let mut types = Self(self.0.clone());
        for (index, found) in kalam_query::read::compiled_parameters(env, query) {
            types.set(index, found);
        }
        let is_untyped = |expr: &Expr| {
            parameter_index(expr).is_some_and(|index| types.0.get(index) == Some(&None))
        };
        let is_complete = !walk::any_expression(query, is_untyped);
        if is_complete {
            *self = types;
        }
        is_complete
    }

    /// Records the types that casts, logical operators and functions require. Returns whether every parameter in the tree
    /// has a type.
    pub fn read_syntax(&mut self, tree: &impl ast::Visit) -> bool {
        let mut untyped = BTreeSet::new();
        let _ = walk::expressions(tree, |expr| {
            match expr {
                // As in PostgreSQL, the first use of a parameter determines its type.
                Expr::Cast {
                    expr, data_type, ..
                } if parameter_index(expr).is_some_and(|index| !untyped.contains(&index)) => {
                    self.read_cast(expr, data_type)
                }
                Expr::BinaryOp { left, op, right } if metric_of_operator(op).is_some() => {
                    self.expect(left, ANY_VECTOR);
                    self.expect(right, ANY_VECTOR);
                }
                Expr::BinaryOp {
                    left,
                    op: BinaryOperator::And | BinaryOperator::Or,
                    right,
                } => {
                    self.expect(left, DataType::Boolean);
                    self.expect(right, DataType::Boolean);
                }
                Expr::BinaryOp { left, op, right } if takes_doubles(left, op, right) => {
                    self.expect(left, DataType::Double);
                    self.expect(right, DataType::Double);
                }
                Expr::UnaryOp {
                    op: UnaryOperator::Not,
                    expr,
                } => self.expect(expr, DataType::Boolean),
                Expr::Case {
                    operand: None,
                    conditions,
                    ..
                } => conditions
                    .iter()
                    .for_each(|when| self.expect(&when.condition, DataType::Boolean)),
                Expr::Substring {
                    substring_from,
                    substring_for,
                    special: true,
                    ..
                } => {
                    substring_from
                        .iter()
                        .chain(substring_for)
                        .for_each(|count| self.expect(count, DataType::Int));
                }
                Expr::Function(call) => self.read_call(call),
                _ => untyped.extend(
                    parameter_index(expr).filter(|index| self.0.get(*index) == Some(&None)),
                ),
            }
            ControlFlow::<()>::Continue(())
        });
        untyped.is_empty()
    }

    fn read_cast(&mut self, operand: &Expr, written: &ast::DataType) {
        let Some(slot @ None) = parameter_index(operand).and_then(|index| self.0.get_mut(index))
        else {
            return;
        };
        *slot = match written {
            other if let Some(element) = kalam_sql::element_type(other) => {
                let element =
                    kalam_sql::column_type(element).unwrap_or_else(|_| DataType::Text.into());
                Some(ParameterType::of(
                    DataType::Json,
                    Some(&DeclaredType::array_of(element)),
                ))
            }
            ast::DataType::Interval { .. } => Some(ParameterType::Interval),
            other if kalam_sql::is_unsized_vector(other) => Some(ParameterType::Scalar(ANY_VECTOR)),
            other => cast_type(other).ok().map(ParameterType::Scalar),
        };
    }

    fn read_call(&mut self, call: &ast::Function) {
        let (positions, data_type) = match name_of(call).as_str() {
            "ntile" | "gen_random_bytes" => (0..1, DataType::Int),
            "left" | "right" | "lpad" | "rpad" | "repeat" | "round" | "trunc" | "lag" | "lead" => {
                (1..2, DataType::Int)
            }
            "substr" => (1..3, DataType::Int),
            "make_interval" => (0..7, DataType::Int),
            "power" | "pow" | "sqrt" | "exp" | "ln" => (0..2, DataType::Double),
            "split_part" => (2..3, DataType::Int),

            name if metric_of_function(name).is_some() => (0..2, ANY_VECTOR),
            _ => return,
        };
        for argument in arguments(call)
            .into_iter()
            .take(positions.end)
            .skip(positions.start)
        {
            self.expect(argument, data_type);
        }
    }
}

impl ast::Visitor for ParameterTypes {
    type Break = ();

    /// Handles `generate_series(a, b)`. A series of times has a third argument.
    fn pre_visit_table_factor(&mut self, factor: &ast::TableFactor) -> ControlFlow<()> {
        if let Some(NamedItem {
            name,
            arguments: Some(bounds @ [_, _]),
            ..
        }) = NamedItem::of(factor)
            && name.to_string().eq_ignore_ascii_case("generate_series")
        {
            expressions(bounds)
                .into_iter()
                .for_each(|bound| self.expect(bound, DataType::BigInt));
        }
        ControlFlow::Continue(())
    }
}

/// Returns whether the operation is a power, or scales an interval.
const fn takes_doubles(left: &Expr, op: &BinaryOperator, right: &Expr) -> bool {
    matches!(
        (left, op, right),
        (_, BinaryOperator::PGExp | BinaryOperator::BitwiseXor, _)
            | (
                Expr::Interval(_),
                BinaryOperator::Multiply | BinaryOperator::Divide,
                _
            )
            | (_, BinaryOperator::Multiply, Expr::Interval(_))
    )
}

fn name_of(call: &ast::Function) -> String {
    call.name.to_string().to_ascii_lowercase()
}

pub(super) fn arguments(call: &ast::Function) -> Vec<&Expr> {
    let ast::FunctionArguments::List(list) = &call.args else {
        return Vec::new();
    };
    expressions(&list.args)
}

fn expressions(arguments: &[ast::FunctionArg]) -> Vec<&Expr> {
    arguments
        .iter()
        .filter_map(|argument| match argument {
            ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr))
            | ast::FunctionArg::Named {
                arg: ast::FunctionArgExpr::Expr(expr),
                ..
            }
            | ast::FunctionArg::ExprNamed {
                arg: ast::FunctionArgExpr::Expr(expr),
                ..
            } => Some(expr),
            _ => None,
        })
        .collect()
}
