//! Converts between lists and single values. The syntax rewrites build the JSON aggregates, the functions that return rows,
//! `mode` and some forms of `string_agg` from these functions, `array_agg` and `unnest`.

use std::sync::Arc;

use arrow::array::{
    Array as _, ArrayRef, AsArray as _, ListBuilder, StringBuilder, new_empty_array,
};
use arrow::compute::{SortOptions, partition, sort};
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, exec_err, plan_err};
use serde_json::value::RawValue;

use super::scalar_function::{Kernel, as_strings, collect_strings, single_argument, sql_error};
use crate::limits::{VALUES_BYTES_MAX, cancellation};

/// Joins a list of JSON values into one value, with the whitespace that PostgreSQL's aggregates write.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum JoinJson {
    Array,
    CompactArray,
    /// Each element is an object with one member.
    Object,
}

impl Kernel for JoinJson {
    fn name(&self) -> &'static str {
        match self {
            Self::Array => "list_to_json_array",
            Self::CompactArray => "list_to_compact_json_array",
            Self::Object => "list_to_json_object",
        }
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        match single_argument(types, self)? {
            ArrowType::List(_) | ArrowType::Null => Ok(ArrowType::Utf8),
            _ => plan_err!("{} takes a list", self.name()),
        }
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let lists = columns[0].as_list::<i32>().iter();
        collect_strings(lists.map(|items| Some(self.joined(&items?))), "json_agg")
    }
}

impl JoinJson {
    fn joined(&self, items: &ArrayRef) -> Result<String> {
        let (open, separator, close) = match self {
            Self::Array => ("[", ", ", "]"),
            Self::CompactArray => ("[", ",", "]"),
            Self::Object => ("{ ", ", ", " }"),
        };
        let (items, mut json) = (as_strings(items)?, String::from(open));
        for (index, item) in items.iter().enumerate() {
            let item = item.unwrap_or("null");
            json.push_str(if index > 0 { separator } else { "" });
            json.push_str(match self {
                Self::Array | Self::CompactArray => item,
                Self::Object => item.get(1..item.len().saturating_sub(1)).unwrap_or(item),
            });
            if json.len() > VALUES_BYTES_MAX {
                return exec_err!("the result of json_agg() exceeds {VALUES_BYTES_MAX} bytes");
            }
        }
        Ok(json + close)
    }
}

/// Joins a list of pairs, each a string and the delimiter that precedes it. A NULL string is skipped.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct JoinDelimited;

impl Kernel for JoinDelimited {
    fn name(&self) -> &'static str {
        "list_join_delimited"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        match single_argument(types, self)? {
            ArrowType::List(pair) if matches!(pair.data_type(), ArrowType::List(_)) => {
                Ok(ArrowType::Utf8)
            }
            _ => plan_err!("{} takes a list of pairs", self.name()),
        }
    }

    fn may_return_null(&self) -> bool {
        true
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let join = |pairs: ArrayRef| {
            let mut joined: Option<String> = None;
            for pair in pairs.as_list::<i32>().iter().flatten() {
                let pair = as_strings(&pair)?;
                let mut parts = pair.iter();
                match (parts.next().flatten(), &mut joined) {
                    (None, _) => {}
                    (Some(text), None) => joined = Some(text.to_owned()),
                    (Some(text), Some(joined)) => joined.extend(parts.flatten().chain([text])),
                }
            }
            cancellation::check().map(|()| joined)
        };
        let lists = columns[0].as_list::<i32>().iter();
        collect_strings(lists.map(|pairs| join(pairs?).transpose()), "string_agg")
    }
}

/// Splits a JSON array into a list of its elements.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) enum SplitJson {
    Json,
    /// Each element is converted as `->>` converts it.
    Text,
}

impl Kernel for SplitJson {
    fn name(&self) -> &'static str {
        match self {
            Self::Json => "json_array_to_list",
            Self::Text => "json_array_to_text_list",
        }
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        match single_argument(types, self)? {
            own if own.is_string() || own.is_null() => {
                Ok(ArrowType::new_list(ArrowType::Utf8, true))
            }
            _ => plan_err!("the argument of json_array_elements must be JSON"),
        }
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let mut lists = ListBuilder::new(StringBuilder::new());
        for array in &as_strings(&columns[0])? {
            let json = kalam_sql::replace_unpaired_surrogates(array.unwrap_or("[]"));
            let items: Vec<&RawValue> = serde_json::from_str(&json).map_err(|_| {
                exec_datafusion_err!("cannot get the elements of JSON that is not an array")
            })?;
            for item in items {
                lists.values().append_option(match self {
                    Self::Json => Some(item.get().into()),
                    Self::Text => kalam_sql::json_text(item.get()).map_err(sql_error)?,
                });
            }
            let elements = lists.values();
            if elements.values_slice().len() + size_of_val(elements.offsets_slice())
                > VALUES_BYTES_MAX
            {
                return exec_err!(
                    "the result of json_array_elements() exceeds {VALUES_BYTES_MAX} bytes"
                );
            }
            lists.append(array.is_some());
        }
        Ok(Arc::new(lists.finish()))
    }
}

/// `most_frequent(list, descending)`, which ignores NULL. Of equally frequent values, it returns the first in that order.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct MostFrequent;

impl Kernel for MostFrequent {
    fn name(&self) -> &'static str {
        "array_most_frequent"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        match types {
            [ArrowType::List(item), ArrowType::Boolean] => Ok(item.data_type().clone()),
            [ArrowType::Null, _] => Ok(ArrowType::Null),
            _ => plan_err!("{} takes a list and a boolean", self.name()),
        }
    }

    fn may_return_null(&self) -> bool {
        true
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let mut modes = Vec::with_capacity(columns[0].len());
        for (values, descending) in columns[0]
            .as_list::<i32>()
            .iter()
            .zip(columns[1].as_boolean())
        {
            cancellation::check()?;
            modes.push(match values {
                Some(values) if values.logical_null_count() < values.len() => {
                    mode(&values, descending == Some(true))?
                }
                _ => ScalarValue::try_from(result)?,
            });
        }
        if modes.is_empty() {
            return Ok(new_empty_array(result));
        }
        ScalarValue::iter_to_array(modes)
    }
}

fn mode(values: &ArrayRef, descending: bool) -> Result<ScalarValue> {
    let options = SortOptions {
        descending,
        nulls_first: false,
    };
    let sorted = sort(values, Some(options))?.slice(0, values.len() - values.logical_null_count());
    let runs = partition(std::slice::from_ref(&sorted))?.ranges();
    let longest = runs.into_iter().rev().max_by_key(ExactSizeIterator::len);
    ScalarValue::try_from_array(&sorted, longest.map_or(0, |run| run.start))
}

/// A marker around the `to_json(x)` that `json_agg(DISTINCT x)` collects, so that `x` becomes the sort key. Type resolution
/// removes it.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct JsonSortKey;

impl Kernel for JsonSortKey {
    fn name(&self) -> &'static str {
        "json_sort_key"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        single_argument(types, self).cloned()
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        Ok(Arc::clone(&columns[0]))
    }
}
