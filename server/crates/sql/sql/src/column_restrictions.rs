//! Extracts per-column restrictions from a bound filter, so that a read can use the primary key or an index.

use std::cmp::Ordering;

use kalam_functions::compare::compare;
use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{DataType, Value};
use kalam_model::{AllowedValues, Restriction, TableDef};
use kalam_search::Analyzer;

use crate::eval::Context;
use crate::expr::Ty;
use crate::expr::{CaseSensitivity, Comparison, Node, RowValues, TypedNode};
use crate::functions::text_search::TEXT_MATCH;
use crate::functions::tsearch;
use crate::primary_key_filter::{KeyPart, equal_key};

/// Returns the restrictions that `filter` places on the columns of `table`, which must be the leading columns of the
/// filtered rows.
pub(crate) fn restrictions(filter: &TypedNode, table: &TableDef) -> Vec<Restriction> {
    RestrictionExtractor {
        table,
        known: RowValues::NONE,
        budget: &ScanBudget::new(ScanBudget::TINY),
    }
    .condition(filter)
}

/// A visitor that collects the restrictions of a filter on one table.
pub struct RestrictionExtractor<'a> {
    pub table: &'a TableDef,
    /// The values that count as constants: those of the outer query, and of the tables that precede this one in a join.
    /// The table's columns follow the latter in the filtered rows.
    pub known: RowValues<'a>,
    /// The budget shared by all constants in the filter.
    pub budget: &'a ScanBudget,
}

impl RestrictionExtractor<'_> {
    pub fn condition(&self, condition: &TypedNode) -> Vec<Restriction> {
        let is = |input, value| self.restrict(input, |_| Some(AllowedValues::only(value)));
        match &condition.node {
            Node::And(operands) => operands
                .iter()
                .flat_map(|operand| self.condition(operand))
                .collect(),
            Node::Or(operands) => operands
                .iter()
                .map(|operand| self.condition(operand))
                .reduce(|left, right| Restriction::either(left, &right))
                .unwrap_or_default(),
            Node::Column(_) => is(condition, Value::Boolean(true)),
            Node::Is { input, truth } => is(input, truth.map_or(Value::Null, Value::Boolean)),
            Node::IsNull(input) => is(input, Value::Null),
            Node::Not(input) => match &input.node {
                Node::IsNull(input) => self.restrict(input, |_| Some(AllowedValues::NotNull)),
                _ => is(input, Value::Boolean(false)),
            },
            Node::Compare { operator, operands } => match &**operands {
                [left, right] if !self.is_constant(left) => self.comparison(left, *operator, right),
                [left, right] => self.comparison(right, swapped(*operator), left),
            },
            Node::Between(operands) => {
                let [input, low, high] = &**operands;
                [
                    self.comparison(input, Comparison::GreaterOrEqual, low),
                    self.comparison(input, Comparison::LessOrEqual, high),
                ]
                .concat()
            }
            Node::InList { input, list } => {
                self.restrict(input, |data_type| self.one_of(list, data_type))
            }
            Node::Shared(call) if call.function.name() == TEXT_MATCH => {
                self.restrict(&call.arguments[0], |data_type| {
                    let constants: Option<Vec<_>> = call.arguments[1..]
                        .iter()
                        .map(|argument| self.constant(argument))
                        .collect();
                    AllowedValues::text_match(&constants.filter(|_| data_type == DataType::Text)?)
                })
            }
            Node::Shared(call) if call.function.name() == tsearch::MATCH => match (
                lexemes_source(&call.arguments[0]),
                self.constant(&call.arguments[1]),
            ) {
                (Some((input, analyzer)), Some(Value::Text(query))) => {
                    self.restrict(input, |_| tsearch::matching_documents(&query, analyzer))
                }
                _ => Vec::new(),
            },
            Node::Like {
                operands,
                escape,
                sensitivity: CaseSensitivity::Sensitive,
            } => self.restrict(&operands[0], |data_type| {
                match (data_type, self.constant(&operands[1])) {
                    (DataType::Text, Some(Value::Text(pattern))) => {
                        AllowedValues::like(&pattern, *escape)
                    }
                    _ => Vec::new(),
                }
            }),
            _ => Vec::new(),
        }
    }

    /// Restricts `input` to the values that `allowed` returns for its type. Returns nothing unless `input` is a column.
    fn restrict<A: IntoIterator<Item = AllowedValues>>(
        &self,
        input: &TypedNode,
        allowed: impl FnOnce(DataType) -> A,
    ) -> Vec<Restriction> {
        let (start, width) = (self.known.current.len(), self.table.columns.len());
        match input.node {
            Node::Column(position) if (start..start + width).contains(&position) => {
                Restriction::all(self.table, position - start, allowed)
            }
            Node::Seq if start == 0 => Restriction::all(self.table, width, allowed),
            _ => Vec::new(),
        }
    }

    fn comparison(
        &self,
        input: &TypedNode,
        operator: Comparison,
        other: &TypedNode,
    ) -> Vec<Restriction> {
        self.restrict(input, |data_type| match operator {
            Comparison::Equal => self.one_of(std::slice::from_ref(other), data_type),
            Comparison::NotEqual => None,
            Comparison::Less => self.bound(other, data_type).map(AllowedValues::Below),
            Comparison::LessOrEqual => self.bound(other, data_type).map(AllowedValues::AtMost),
            Comparison::Greater => self.bound(other, data_type).map(AllowedValues::Above),
            Comparison::GreaterOrEqual => self.bound(other, data_type).map(AllowedValues::AtLeast),
        })
    }

    fn one_of(&self, list: &[TypedNode], data_type: DataType) -> Option<AllowedValues> {
        equal_to_one_of(list.iter().map(|item| self.constant(item)), data_type)
    }

    /// Returns `other` as a range bound for a column of `data_type`. A UUID is compared with a string as text, so an
    /// upper-case UUID string is not a valid bound.
    pub(crate) fn bound(&self, other: &TypedNode, data_type: DataType) -> Option<Value> {
        let constant = self.constant(other)?;
        let KeyPart::Equals(value) = equal_key(constant.clone(), data_type) else {
            return None;
        };
        (compare(&value, &constant) == Ok(Some(Ordering::Equal))).then_some(value)
    }

    fn is_constant(&self, expr: &TypedNode) -> bool {
        let start = self.known.current.len();
        !expr.contains(&|node| match node {
            Node::Column(position) => *position >= start,
            Node::Seq => start == 0,
            _ => false,
        })
    }

    fn constant(&self, expr: &TypedNode) -> Option<Value> {
        if !self.is_constant(expr) {
            return None;
        }
        Some(
            expr.eval(&self.known, Context::without_statement(self.budget))
                .ok()?
                .into_owned(),
        )
    }
}

/// Returns the operand that a `tsvector` is computed from, and the analyzer that finds the same lexemes in it.
pub(crate) fn lexemes_source(vector: &TypedNode) -> Option<(&TypedNode, Analyzer)> {
    let Node::Shared(call) = &vector.node else {
        return Some((vector, Analyzer::Tsvector));
    };
    let (mut text, configuration) = call
        .arguments
        .split_last()
        .filter(|_| call.function.name() == tsearch::TO_VECTOR)?;
    let analyzer = match configuration {
        [] => tsearch::analyzer(None),
        [
            TypedNode {
                node: Node::Constant(Value::Text(name)),
                ..
            },
        ] => tsearch::analyzer(Some(name)),
        _ => None,
    };
    // PostgreSQL prints a VARCHAR column with this cast.
    if let Node::Cast {
        input,
        target: DataType::Text,
        ..
    } = &text.node
    {
        text = input;
    }
    Some((
        text,
        analyzer.filter(|_| text.ty == Ty::Known(DataType::Text))?,
    ))
}

/// Returns the values of `data_type` that equal an item of a list, or `None` if an item or its equal is unknown.
pub fn equal_to_one_of(
    list: impl ExactSizeIterator<Item = Option<Value>>,
    data_type: DataType,
) -> Option<AllowedValues> {
    let mut values = Vec::with_capacity(list.len());
    for item in list {
        match equal_key(item?, data_type) {
            KeyPart::Equals(value) => values.push(value),
            KeyPart::Never => {}
            KeyPart::NeedsScan => return None,
        }
    }
    Some(AllowedValues::OneOf(values))
}

const fn swapped(operator: Comparison) -> Comparison {
    match operator {
        Comparison::Equal | Comparison::NotEqual => operator,
        Comparison::Less => Comparison::Greater,
        Comparison::LessOrEqual => Comparison::GreaterOrEqual,
        Comparison::Greater => Comparison::Less,
        Comparison::GreaterOrEqual => Comparison::LessOrEqual,
    }
}
