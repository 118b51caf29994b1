//! The operators and functions of arrays with a declared element type. Row expressions and the planner both run them.

use std::cmp::Ordering;

use kalam_link_core::{DataType, Value};
use kalam_model::ColumnDef;

use crate::cast::{self, to_text, wrong_type};
use crate::coerce::assignment_cast::coerce_literal;
use crate::compare::{compare, integer};
use crate::error::Error;
use crate::library::{Datum, append_json};
use crate::result_types::Ty;
use crate::{TEXT_BYTES_MAX, array};

/// An operation on one-dimensional arrays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ArrayOperation {
    /// The conversion of a string or of another array.
    Cast,
    /// `ARRAY[…]`.
    Build,
    Concat,
    Append,
    Prepend,
    Remove,
    Replace,
    Position,
    /// `array_position` with a start.
    PositionFrom,
    Positions,
    /// A comparison of two arrays. It holds the result for a left array that is less than, equal to and greater than the right one.
    Compare([bool; 3]),
    Contains,
    ContainedBy,
    Overlaps,
    /// ANY or ALL. `holds` has the comparison's result for a value that is less than, equal to and greater than an element.
    Quantified {
        holds: [bool; 3],
        is_all: bool,
    },
    Subscript,
    Slice,
    Length,
    Cardinality,
    /// `array_ndims`.
    Dimensions,
    /// `array_dims`.
    Bounds,
    /// `array_to_string`.
    Join,
    ToText,
    ToJson,
}

/// An argument or a result. A NULL array is the scalar NULL.
#[derive(Clone, Debug)]
pub enum ArrayOperand {
    Scalar(Value),
    List(Vec<Value>),
}

use ArrayOperand::{List, Scalar};

impl ArrayOperation {
    #[must_use]
    pub fn of_function(name: &str, arguments: usize) -> Option<Self> {
        Some(match (name, arguments) {
            ("array_cat" | "array_concat", 2) => Self::Concat,
            ("array_append", 2) => Self::Append,
            ("array_prepend", 2) => Self::Prepend,
            ("array_remove", 2) => Self::Remove,
            ("array_position", 2) => Self::Position,
            ("array_position", 3) => Self::PositionFrom,
            ("array_positions", 2) => Self::Positions,
            ("array_replace", 3) => Self::Replace,
            ("array_ndims", 1) => Self::Dimensions,
            ("array_dims", 1) => Self::Bounds,
            ("array_length", 2) => Self::Length,
            ("cardinality", 1) => Self::Cardinality,
            ("array_to_string", 2 | 3) => Self::Join,
            _ => return None,
        })
    }

    /// `may_be_array` tells for each operand whether it is an array, a string literal, NULL or a parameter.
    #[must_use]
    pub const fn of_operator(
        op: &sqlparser::ast::BinaryOperator,
        may_be_array: [bool; 2],
    ) -> Option<Self> {
        use sqlparser::ast::BinaryOperator as Op;
        Some(match (op, may_be_array) {
            (Op::StringConcat, [true, true]) => Self::Concat,
            (Op::StringConcat, [true, false]) => Self::Append,
            (Op::StringConcat, [false, true]) => Self::Prepend,
            (Op::Lt, [true, true]) => Self::Compare([true, false, false]),
            (Op::LtEq, [true, true]) => Self::Compare([true, true, false]),
            (Op::Gt, [true, true]) => Self::Compare([false, false, true]),
            (Op::GtEq, [true, true]) => Self::Compare([false, true, true]),
            (Op::AtArrow, [true, true]) => Self::Contains,
            (Op::ArrowAt, [true, true]) => Self::ContainedBy,
            (Op::PGOverlap, [true, true]) => Self::Overlaps,
            _ => return None,
        })
    }

    #[must_use]
    pub fn quantified(comparison: &str, is_all: bool) -> Option<Self> {
        let holds = ['<', '=', '>'].map(|sign| comparison.contains(sign));
        matches!(comparison, "=" | "<>" | "<" | "<=" | ">" | ">=")
            .then_some(Self::Quantified { holds, is_all })
    }

    #[must_use]
    pub const fn takes_array(self, position: usize) -> bool {
        match self {
            Self::Build => false,
            Self::Concat
            | Self::Compare(_)
            | Self::Contains
            | Self::ContainedBy
            | Self::Overlaps => true,
            Self::Prepend | Self::Quantified { .. } => position == 1,
            _ => position == 0,
        }
    }

    /// Returns the type of an argument that is not an array, or `None` if it is an element.
    #[must_use]
    pub const fn scalar_type(self, position: usize) -> Option<DataType> {
        match (self, position) {
            (Self::Subscript | Self::Slice | Self::Length, _) | (Self::PositionFrom, 2) => {
                Some(DataType::Int)
            }
            (Self::Join, _) => Some(DataType::Text),
            _ => None,
        }
    }

    #[must_use]
    pub const fn orders_elements(self) -> bool {
        matches!(self, Self::Compare([less, _, greater]) | Self::Quantified { holds: [less, _, greater], .. } if less != greater)
    }

    /// Returns whether the result is an array of BIGINT, whatever the element type is.
    #[must_use]
    pub const fn returns_counts(self) -> bool {
        matches!(self, Self::Positions)
    }

    #[must_use]
    pub const fn returns_array(self) -> bool {
        matches!(self.result_type(DataType::Text), Ty::Array(_))
    }

    #[must_use]
    pub const fn result_type(self, element: DataType) -> Ty {
        Ty::Known(match self {
            Self::Compare(_)
            | Self::Contains
            | Self::ContainedBy
            | Self::Overlaps
            | Self::Quantified { .. } => DataType::Boolean,
            Self::Position | Self::Length | Self::Cardinality => DataType::Int,
            Self::PositionFrom | Self::Dimensions => DataType::BigInt,
            _ if self.returns_counts() => return Ty::Array(DataType::BigInt),
            Self::Join | Self::ToText | Self::Bounds => DataType::Text,
            Self::ToJson => DataType::Json,
            Self::Subscript => element,
            _ => return Ty::Array(element),
        })
    }

    /// Rejects a search among JSON values, whose stored text does not show whether they are equal.
    pub fn check(self, element: DataType) -> Result<(), Error> {
        let compares = matches!(
            self,
            Self::Remove | Self::Replace | Self::Position | Self::PositionFrom | Self::Positions
        ) || self.result_type(element) == Ty::Known(DataType::Boolean);
        if compares && element == DataType::Json {
            let what = "comparing the elements of an array of JSON";
            return Err(Error::unsupported_with_hint(
                what,
                "convert the array with to_jsonb",
            ));
        }
        Ok(())
    }

    /// Computes the result. Except in a cast, the elements of every array have the type of `element`.
    pub fn apply(
        self,
        element: &ColumnDef,
        operands: &[ArrayOperand],
    ) -> Result<ArrayOperand, Error> {
        let convert = |value: &Value| match element.data_type {
            DataType::Text if !value.is_null() => {
                let mut text = String::new();
                cast::join(&mut text, value, "CAST")?;
                coerce_literal(Value::Text(text), element)
            }
            _ => coerce_literal(value.clone(), element),
        };
        let elements: Vec<Value> = match (self, operands) {
            (Self::Cast, [List(items)]) => items.iter().map(convert).collect::<Result<_, _>>()?,
            (Self::Cast, [Scalar(text)]) if !text.is_null() => array::parse(text, element)?,
            (Self::Concat, [Scalar(_), Scalar(_)]) => return Ok(Scalar(Value::Null)),
            (Self::Build | Self::Concat | Self::Append | Self::Prepend, _) => {
                let mut joined = Vec::new();
                for (position, operand) in operands.iter().enumerate() {
                    match operand {
                        List(items) => joined.extend_from_slice(items),
                        Scalar(_) if self.takes_array(position) => {}
                        Scalar(value) => joined.push(convert(value)?),
                    }
                }
                joined
            }
            (Self::Remove, [List(items), Scalar(value)]) => {
                let removed = convert(value)?;
                items
                    .iter()
                    .filter(|item| !is_same(item, &removed))
                    .cloned()
                    .collect()
            }
            (Self::Replace, [List(items), Scalar(old), Scalar(new)]) => {
                let (old, new) = (convert(old)?, convert(new)?);
                let chosen = items
                    .iter()
                    .map(|item| if is_same(item, &old) { &new } else { item });
                check_size(chosen.clone().map(Value::heap_bytes).sum())?;
                chosen.cloned().collect()
            }
            (Self::Positions, [List(items), Scalar(value)]) => positions(items, convert(value)?)
                .map(Value::BigInt)
                .collect(),
            (Self::Slice, [List(items), Scalar(first), Scalar(last)])
                if !first.is_null() && !last.is_null() =>
            {
                let skipped = subscript(first)?.saturating_sub(1);
                items
                    .iter()
                    .take(subscript(last)?)
                    .skip(skipped)
                    .cloned()
                    .collect()
            }
            _ => return self.scalar(element, operands).map(Scalar),
        };
        array::check_count(elements.len())?;
        check_size(elements.iter().map(Value::heap_bytes).sum())?;
        Ok(List(elements))
    }

    fn scalar(self, element: &ColumnDef, operands: &[ArrayOperand]) -> Result<Value, Error> {
        let count = |count: usize| Value::Int(count as i32);
        Ok(match (self, operands) {
            (Self::Contains, [List(whole), List(part)])
            | (Self::ContainedBy, [List(part), List(whole)]) => {
                Value::Boolean(part.iter().all(member_of(whole)))
            }
            (Self::Overlaps, [List(left), List(right)]) => {
                Value::Boolean(right.iter().any(member_of(left)))
            }
            (Self::Quantified { holds, is_all }, [Scalar(value), List(items)]) => {
                let value = match value {
                    Value::Text(_) => &coerce_literal(value.clone(), element)?,
                    _ => value,
                };
                let mut result = Value::Boolean(is_all);
                for item in items {
                    match compare(value, item)?.map(|order| holds[(order as isize + 1) as usize]) {
                        Some(truth) if truth != is_all => return Ok(Value::Boolean(truth)),
                        Some(_) => {}
                        None => result = Value::Null,
                    }
                }
                result
            }
            (Self::Position, [List(items), Scalar(value)]) => {
                let found = positions(items, coerce_literal(value.clone(), element)?).next();
                found.map_or(Value::Null, |position| count(position as usize))
            }
            (Self::PositionFrom, [List(items), Scalar(value), _])
                if items.is_empty() || (value.is_null() && !items.iter().any(Value::is_null)) =>
            {
                Value::Null
            }
            (Self::PositionFrom, [List(items), Scalar(value), Scalar(start)]) => {
                let start =
                    integer(start).ok_or_else(|| wrong_type("an integer as the start", start))?;
                let mut found = positions(items, coerce_literal(value.clone(), element)?);
                found
                    .find(|position| *position >= start)
                    .map_or(Value::Null, Value::BigInt)
            }
            (Self::Compare(holds), [List(left), List(right)]) => {
                let mut orders = left.iter().zip(right).map(|(a, b)| {
                    a.compare(b)
                        .filter(|_| !a.is_null() && !b.is_null())
                        .unwrap_or_else(|| a.is_null().cmp(&b.is_null()))
                });
                let order = orders.find(|order| order.is_ne());
                Value::Boolean(
                    holds[(order.unwrap_or(left.len().cmp(&right.len())) as isize + 1) as usize],
                )
            }
            (Self::Dimensions, [List(items)]) if !items.is_empty() => Value::BigInt(1),
            (Self::Bounds, [List(items)]) if !items.is_empty() => {
                Value::Text(format!("[1:{}]", items.len()))
            }

            (_, [_, Scalar(Value::Null), ..]) => Value::Null,
            (Self::Subscript, [List(items), Scalar(position)]) => {
                let item = subscript(position)?
                    .checked_sub(1)
                    .and_then(|index| items.get(index));
                item.cloned().unwrap_or(Value::Null)
            }
            (Self::Length, [List(items), Scalar(dimension)])
                if subscript(dimension)? == 1 && !items.is_empty() =>
            {
                count(items.len())
            }
            (Self::Cardinality, [List(items)]) => count(items.len()),
            (Self::Join, [List(items), Scalar(delimiter), rest @ ..]) => {
                let shown = items.iter().map(|item| match (item, rest) {
                    (Value::Null, [Scalar(replacement)]) => replacement,
                    _ => item,
                });
                Value::Text(join(
                    shown.filter(|item| !item.is_null()),
                    &to_text(delimiter)?,
                    text_of,
                )?)
            }
            (Self::ToText, [List(items)]) => {
                Value::Text(format!("{{{}}}", join(items.iter(), ",", literal_of)?))
            }
            (Self::ToJson, [List(items)]) => {
                let json_of = |item: &Value| {
                    let mut json = String::new();
                    append_json(&Datum::of(item), &mut json).map(|()| json)
                };
                Value::Json(format!("[{}]", join(items.iter(), ",", json_of)?))
            }
            _ => Value::Null,
        })
    }
}

/// Formats a value as PostgreSQL prints it. NULL is an empty string.
pub fn text_of(value: &Value) -> Result<String, Error> {
    Ok(match value {
        Value::Null => String::new(),
        Value::Boolean(flag) => if *flag { "t" } else { "f" }.to_owned(),
        _ => to_text(value)?,
    })
}

/// Formats a value as an element of an array literal.
pub fn literal_of(element: &Value) -> Result<String, Error> {
    let text = text_of(element)?;
    let is_special = |own: char| own.is_ascii_whitespace() || "{},\"\\".contains(own);
    Ok(if element.is_null() {
        "NULL".to_owned()
    } else if text.is_empty() || text.eq_ignore_ascii_case("null") || text.contains(is_special) {
        format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
    } else {
        text
    })
}

/// Formats a record, such as `(1,"a b")`, from the text of its values.
pub fn record_literal(values: impl IntoIterator<Item = Option<impl AsRef<str>>>) -> String {
    let is_special = |own: char| own.is_ascii_whitespace() || "(),\"\\".contains(own);
    let quoted = values
        .into_iter()
        .map(|value| match value.as_ref().map(AsRef::as_ref) {
            Some(text) if text.is_empty() || text.contains(is_special) => {
                format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\"\""))
            }
            other => other.unwrap_or_default().to_owned(),
        });
    format!("({})", Vec::from_iter(quoted).join(","))
}

fn join<'a>(
    items: impl Iterator<Item = &'a Value>,
    delimiter: &str,
    format: fn(&Value) -> Result<String, Error>,
) -> Result<String, Error> {
    let mut text = String::new();
    for (index, item) in items.enumerate() {
        text.push_str(if index > 0 { delimiter } else { "" });
        text.push_str(&format(item)?);
        check_size(text.len())?;
    }
    Ok(text)
}

fn check_size(bytes: usize) -> Result<(), Error> {
    Error::check_count(
        bytes,
        TEXT_BYTES_MAX,
        "bytes in the result of an array function",
    )
}

/// Returns a 1-based position. Every position before the first element becomes 0.
fn subscript(value: &Value) -> Result<usize, Error> {
    let position = integer(value).ok_or_else(|| wrong_type("an integer", value))?;
    Ok(usize::try_from(position).unwrap_or(0))
}

/// Returns the 1-based positions of the elements that are the same as `wanted`.
fn positions(items: &[Value], wanted: Value) -> impl Iterator<Item = i64> {
    (1..)
        .zip(items)
        .filter_map(move |(position, item)| is_same(item, &wanted).then_some(position))
}

fn is_same(left: &Value, right: &Value) -> bool {
    (left.is_null() && right.is_null()) || matches!(compare(left, right), Ok(Some(Ordering::Equal)))
}

/// Returns the membership test for `items`, which is false for NULL.
fn member_of(items: &[Value]) -> impl Fn(&Value) -> bool {
    let order = |left: &Value, right: &Value| left.compare(right).unwrap_or(Ordering::Less);
    let mut sorted = Vec::from_iter(items.iter().filter(|item| !item.is_null()));
    sorted.sort_unstable_by(|left, right| order(left, right));
    move |value| !value.is_null() && sorted.binary_search_by(|item| order(item, value)).is_ok()
}
