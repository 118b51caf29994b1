//! Recognizes filters that select rows by primary key, so that they run as point lookups instead of scans.

use std::cmp::Ordering;

use kalam_functions::cast::is_nonstandard_time;
use kalam_functions::coerce::{normalize_f32, normalize_f64, time, without_padding};
use kalam_functions::compare;
use kalam_link_core::{DataType, Decimal, Value};
use kalam_model::{DeclaredType, TableDef};
use sqlparser::ast::{self, BinaryOperator};

use crate::error::Error;
use crate::expr::columns::qualifies;
use crate::expr::operand_types::determines_parameter_type;
use crate::expr::{ColumnScope, EvalContext, Expr, RowValues, compile};
use crate::functions::time_zones::Zone;
use crate::params;

/// The longest IN list that is looked up by key, which any array parameter fits into. Longer lists cause a scan.
const KEYS_MAX: usize = kalam_functions::PARAMETERS_MAX;

/// A filter of the form `pk = constant [AND pk2 = constant …] [AND rest]` or `pk IN (constants) [AND rest]`.
#[derive(Clone, Debug)]
pub struct PointFilter {
    /// The candidate keys, each with one expression per key column, in key order.
    candidates: Vec<Vec<Expr>>,
    /// The type of each key column, and whether it is CHAR(n).
    key_types: Vec<(DataType, bool)>,
    /// The remaining conditions, which a row must also satisfy.
    pub rest: Vec<ast::Expr>,
}

impl PointFilter {
    #[must_use]
    pub const fn has_one_key(&self) -> bool {
        self.candidates.len() == 1
    }

    /// Evaluates the keys to look up, sorted and deduplicated. Each key has one value per key column, in that column's
    /// type.
    ///
    /// Returns `None` if the filter needs a scan, because a constant is compared in a different type than the key, such
    /// as a DOUBLE with a BIGINT key.
    pub fn keys(&self, context: &EvalContext<'_>) -> Result<Option<Vec<Vec<Value>>>, Error> {
        let mut keys = Vec::with_capacity(self.candidates.len());
        'candidates: for candidate in &self.candidates {
            let mut key = Vec::with_capacity(candidate.len());
            for (constant, &(data_type, is_char)) in candidate.iter().zip(&self.key_types) {
                let mut value = constant_value(constant, data_type, context)?;
                if is_char {
                    value = without_padding(value);
                }
                match equal_key(value, data_type) {
                    KeyPart::Equals(value) => key.push(value),
                    KeyPart::Never => continue 'candidates,
                    KeyPart::NeedsScan => return Ok(None),
                }
            }
            keys.push(key);
        }
        keys.sort_by(|a: &Vec<Value>, b| compare_keys(a, b));
        keys.dedup_by(|a, b| compare_keys(a, b).is_eq());
        Ok(Some(keys))
    }
}

fn compare_keys(a: &[Value], b: &[Value]) -> Ordering {
    a.iter()
        .zip(b)
        .filter_map(|(a, b)| a.compare(b))
        .find(|order| order.is_ne())
        .unwrap_or(Ordering::Equal)
}

fn constant_value(
    constant: &Expr,
    data_type: DataType,
    context: &EvalContext<'_>,
) -> Result<Value, Error> {
    match constant.parameter() {
        Some(index)
            if determines_parameter_type(data_type)
                || matches!(data_type, DataType::Decimal { .. }) =>
        {
            params::read_checked(context, index, Some(data_type))
        }
        _ => match (constant.exact_number(), data_type) {
            (Some(number), DataType::Decimal { .. }) => Ok(Value::Decimal(number)),
            _ => constant.eval(&RowValues::NONE, context),
        },
    }
}

/// Converts `filter` to a point lookup, if it constrains the whole primary key.
#[must_use]
pub fn primary_key_lookup(
    filter: &ast::Expr,
    table: &TableDef,
    alias: Option<&str>,
) -> Option<PointFilter> {
    let key: Vec<usize> = table.key_indexes().collect();
    if key.is_empty() {
        return None;
    }
    let mut parts: Vec<Option<Expr>> = vec![None; key.len()];
    let mut list: Option<Vec<Expr>> = None;
    let mut rest = Vec::new();
    for conjunct in conjuncts(filter) {
        let column_part = |column: &ast::Expr| {
            let index = column_index(column, table, alias)?;
            key.iter().position(|key_index| *key_index == index)
        };
        match key_condition(conjunct, &column_part) {
            Some((part, Condition::Equals(constant)))
                if parts[part].is_none() && list.is_none() =>
            {
                parts[part] = Some(constant);
            }
            Some((_, Condition::OneOf(constants)))
                if key.len() == 1 && parts[0].is_none() && list.is_none() =>
            {
                list = Some(constants);
            }
            _ => rest.push(conjunct.clone()),
        }
    }
    let candidates: Vec<Vec<Expr>> = match list {
        Some(constants) => constants
            .into_iter()
            .map(|constant| vec![constant])
            .collect(),
        None => vec![parts.into_iter().collect::<Option<Vec<_>>>()?],
    };
    if Zone::of_session().is_some() {
        // A constant of another type needs the conversion of a comparison.
        let needs_zone = |(constant, index): (&Expr, &usize)| {
            let types = [constant.data_type(), Some(table.columns[*index].data_type)];
            constant.parameter().is_none()
                && types[0] != types[1]
                && types.contains(&Some(DataType::DateTime))
        };
        if (candidates.iter()).any(|parts| parts.iter().zip(&key).any(needs_zone)) {
            return None;
        }
    }
    let key_types = key
        .iter()
        .map(|index| &table.columns[*index])
        .map(|own| (own.data_type, own.declared == Some(DeclaredType::Char)))
        .collect();
    Some(PointFilter {
        candidates,
        key_types,
        rest,
    })
}

/// Returns the operands of an AND chain in source order.
pub fn conjuncts(filter: &ast::Expr) -> Vec<&ast::Expr> {
    let mut pending = vec![filter];
    let mut found = Vec::new();
    while let Some(expr) = pending.pop() {
        match expr {
            ast::Expr::Nested(inner) => pending.push(inner),
            ast::Expr::BinaryOp {
                left,
                op: BinaryOperator::And,
                right,
            } => pending.extend([&**right, &**left]),
            other => found.push(other),
        }
    }
    found
}

/// A condition on one key column.
enum Condition {
    Equals(Expr),
    OneOf(Vec<Expr>),
}

/// Returns the position of the key column that `conjunct` constrains, and the condition.
fn key_condition(
    conjunct: &ast::Expr,
    column_part: &impl Fn(&ast::Expr) -> Option<usize>,
) -> Option<(usize, Condition)> {
    match conjunct {
        ast::Expr::BinaryOp {
            left,
            op: BinaryOperator::Eq,
            right,
        } => {
            let (part, other) = match (column_part(left), column_part(right)) {
                (Some(part), None) => (part, right),
                (None, Some(part)) => (part, left),
                _ => return None,
            };
            Some((part, Condition::Equals(constant(other)?)))
        }
        ast::Expr::InList {
            expr,
            list,
            negated: false,
        } if list.len() <= KEYS_MAX => {
            let part = column_part(expr)?;
            Some((
                part,
                Condition::OneOf(list.iter().map(constant).collect::<Option<_>>()?),
            ))
        }
        _ => None,
    }
}

fn constant(ast: &ast::Expr) -> Option<Expr> {
    compile(ast, &ColumnScope::None)
        .ok()
        .filter(|constant| !constant.is_volatile())
}

fn column_index(ast: &ast::Expr, table: &TableDef, alias: Option<&str>) -> Option<usize> {
    let names: Vec<String> = match ast {
        ast::Expr::Nested(inner) => return column_index(inner, table, alias),
        ast::Expr::Identifier(name) => vec![crate::fold(name)],
        ast::Expr::CompoundIdentifier(parts) => parts.iter().map(crate::fold).collect(),
        _ => return None,
    };
    let (name, qualifier) = names.split_last()?;
    qualifies(qualifier, table, alias)
        .then(|| table.column_index(name))
        .flatten()
}

/// The result of converting a constant to the type of a key column.
pub enum KeyPart {
    Equals(Value),
    /// No key can match: the constant is NULL or out of range.
    Never,
    NeedsScan,
}

/// Returns the single value of type `data_type` that equals `constant` under SQL's comparison rules.
pub fn equal_key(constant: Value, data_type: DataType) -> KeyPart {
    use DataType as D;
    let equals_or_scan = |value: Option<Value>| value.map_or(KeyPart::NeedsScan, KeyPart::Equals);
    match (data_type, constant) {
        (_, Value::Null) => KeyPart::Never,
        (D::Boolean, constant @ Value::Boolean(_))
        | (D::Bytes, constant @ Value::Bytes(_))
        | (D::Uuid, constant @ Value::Uuid(_))
        | (D::Date, constant @ Value::Date(_))
        | (D::Time, constant @ Value::Time(_)) => KeyPart::Equals(constant),
        (D::Bytes, Value::Text(text)) if !text.contains('\\') => {
            KeyPart::Equals(Value::Bytes(text.into_bytes()))
        }
        (D::SmallInt | D::Int | D::BigInt, constant) => {
            match integer(&constant).map(|number| integer_key(number, data_type)) {
                Some(Some(key)) => KeyPart::Equals(key),
                // A string is cast to the column's type, so a value out of range is an error instead of a mismatch.
                Some(None) if !matches!(constant, Value::Text(_)) => KeyPart::Never,
                _ => KeyPart::NeedsScan,
            }
        }
        (D::Double, Value::Double(number)) => KeyPart::Equals(Value::Double(normalize_f64(number))),
        (D::Double, Value::Decimal(number)) => KeyPart::Equals(Value::Double(
            kalam_functions::decimal_arithmetic::to_double(number),
        )),
        (D::Float, Value::Float(number)) => KeyPart::Equals(Value::Float(normalize_f32(number))),
        (D::Decimal { precision, scale }, constant) => equals_or_scan(
            decimal(&constant)
                .and_then(|number| number.rescale(precision, scale).ok().map(Value::Decimal)),
        ),
        (D::Text, Value::Text(text) | Value::Json(text)) => KeyPart::Equals(Value::Text(text)),
        (D::Json, Value::Text(text) | Value::Json(text)) => KeyPart::Equals(Value::Json(text)),
        (D::Uuid, Value::Text(text)) => {
            equals_or_scan(kalam_link_core::cell::parse_uuid(&text).map(Value::Uuid))
        }
        (D::Timestamp, Value::Timestamp(micros) | Value::DateTime(micros)) => {
            KeyPart::Equals(Value::Timestamp(micros))
        }
        (D::DateTime, Value::Timestamp(micros) | Value::DateTime(micros)) => {
            KeyPart::Equals(Value::DateTime(micros))
        }
        (D::Timestamp | D::DateTime, Value::Date(days)) => i64::from(days)
            .checked_mul(time::DAY_MICROS)
            .map_or(KeyPart::NeedsScan, |micros| {
                equal_key(Value::Timestamp(micros), data_type)
            }),
        (D::Timestamp | D::DateTime | D::Date | D::Time, Value::Text(text)) => {
            equals_or_scan(time_key(&text, data_type))
        }
        _ => KeyPart::NeedsScan,
    }
}

fn integer(constant: &Value) -> Option<i64> {
    match constant {
        Value::Text(text) => {
            let plain = text
                .bytes()
                .all(|byte| byte.is_ascii_digit() || byte == b'-');
            plain.then(|| text.parse().ok()).flatten()
        }
        other => compare::integer(other),
    }
}

fn integer_key(number: i64, data_type: DataType) -> Option<Value> {
    match data_type {
        DataType::SmallInt => i16::try_from(number).ok().map(Value::SmallInt),
        DataType::Int => i32::try_from(number).ok().map(Value::Int),
        _ => Some(Value::BigInt(number)),
    }
}

fn decimal(constant: &Value) -> Option<Decimal> {
    match constant {
        Value::Decimal(number) => Some(*number),
        Value::Text(text) => text.parse().ok(),
        other => compare::integer(other).map(Decimal::from),
    }
}

fn time_key(text: &str, data_type: DataType) -> Option<Value> {
    if is_nonstandard_time(text, data_type) {
        return None;
    }
    match data_type {
        DataType::Date => time::parse_date(text).map(Value::Date),
        DataType::Time => time::parse_time(text).map(|time| Value::Time(time.micros)),
        DataType::Timestamp => {
            time::parse_date_time(text).map(|time| Value::Timestamp(time.utc_micros()))
        }
        _ => time::parse_date_time(text).map(|time| Value::DateTime(time.utc_micros())),
    }
}

#[cfg(test)]
mod tests;
