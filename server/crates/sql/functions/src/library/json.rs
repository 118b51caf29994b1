//! The JSON functions.
//!
//! There is one JSON type, which stores text. A `json_` function keeps the text of its arguments. A `jsonb_` function
//! returns what PostgreSQL prints for a `jsonb`: sorted keys without duplicates, and one space after `:` and `,`.

mod access;
pub(crate) mod build;
mod containment;
mod document;
mod modify;
pub(crate) mod order;
mod path_match;

use kalam_link_core::DataType;

use super::Kind::{Any, Boolean, Json, Path, Text};
use super::signature::{BOOLEAN, INT, JSON, Returns, TEXT};
use super::{Datum, Function, PatternCache, Resources, Type, named};
use crate::error::Error;
use crate::json_operators::replace_unpaired_surrogates;
use crate::scan_budget::ScanBudget;
pub(super) use document::for_each_string;
use document::{Layout, Nulls, rewritten};

/// The result type of a function that takes keys and values in turn.
const OBJECT: Returns = Returns::Computed(|arguments| {
    let has_pairs = arguments.len().is_multiple_of(2);
    has_pairs.then_some(Type::Of(DataType::Json))
});

pub(super) const FUNCTIONS: &[Function] = &[
    // Construction.
    Function::new("to_json row_to_json array_to_json", &[Any], JSON, |call| {
        build::value(call).map(Datum::json)
    }),
    Function::new("to_jsonb", &[Any], JSON, |call| {
        document::jsonb(call, &build::value(call)?)
    }),
    Function::new("json_build_array", &[Any], JSON, |call| {
        build::array(call).map(Datum::json)
    })
    .for_any_arguments(),
    Function::new("jsonb_build_array", &[Any], JSON, |call| {
        document::jsonb(call, &build::array(call)?)
    })
    .for_any_arguments(),
    Function::new("json_build_object", &[Any], OBJECT, |call| {
        build::object(call, [" : ", ", "]).map(Datum::json)
    })
    .for_any_arguments(),
    Function::new("jsonb_build_object", &[Any], OBJECT, |call| {
        document::jsonb(call, &build::object(call, [":", ","])?)
    })
    .for_any_arguments(),
    // A whole row, as in `row_to_json(t)`.
    Function::new("json_build_row", &[Any], OBJECT, |call| {
        build::object(call, [":", ","]).map(Datum::json)
    })
    .for_any_arguments(),
    // Expressions that were stored before format 17 have this call in place of a cast to `TEXT[]`.
    Function::new("text_array_to_json", &[Path], JSON, build::text_array),
    // Inspection.
    Function::new("json_typeof jsonb_typeof", &[Json], TEXT, access::type_name),
    Function::new(
        "json_array_length jsonb_array_length",
        &[Json],
        INT,
        access::array_length,
    ),
    Function::new(
        "json_length jsonb_length",
        &[Json, Path],
        INT,
        access::length,
    )
    .optional(1)
    .variadic(),
    Function::new("jsonb_at_path", &[Json, Path], JSON, |call| {
        access::json_at(call, &access::path(call, 1)?)
    }),
    Function::new("jsonb_text_at_path", &[Json, Path], TEXT, |call| {
        access::text_at(call, &access::path(call, 1)?)
    }),
    Function::new(
        "json_extract_path jsonb_extract_path",
        &[Json, Path],
        JSON,
        |call| access::json_at(call, &access::separate_steps(call)?),
    )
    .variadic(),
    Function::new(
        "json_extract_path_text jsonb_extract_path_text",
        &[Json, Path],
        TEXT,
        |call| access::text_at(call, &access::separate_steps(call)?),
    )
    .variadic(),
    // The rows of `json_object_keys`.
    Function::new("json_keys_to_json", &[Json], JSON, access::keys),
    // The column `value` of `json_each`.
    Function::new("json_values_to_json", &[Json], JSON, access::values),
    // Containment.
    Function::new("jsonb_contains", &[Json, Json], BOOLEAN, |call| {
        containment::contains(call, &call.json(0)?, &call.json(1)?)
    }),
    Function::new("jsonb_contained", &[Json, Json], BOOLEAN, |call| {
        containment::contains(call, &call.json(1)?, &call.json(0)?)
    }),
    Function::new("jsonb_exists", &[Json, Text], BOOLEAN, |call| {
        let keys = containment::existing_keys(call)?;
        Ok(Datum::Boolean(keys.contains(call.text(1)?)))
    }),
    Function::new("jsonb_exists_any", &[Json, Path], BOOLEAN, |call| {
        let (keys, wanted) = (containment::existing_keys(call)?, access::path(call, 1)?);
        let mut wanted = wanted.iter().flatten();
        Ok(Datum::Boolean(wanted.any(|key| keys.contains(key))))
    }),
    Function::new("jsonb_exists_all", &[Json, Path], BOOLEAN, |call| {
        let (keys, wanted) = (containment::existing_keys(call)?, access::path(call, 1)?);
        let mut wanted = wanted.iter().flatten();
        Ok(Datum::Boolean(wanted.all(|key| keys.contains(key))))
    }),
    Function::new(
        "jsonb_path_match",
        &[Json, Text, Json],
        BOOLEAN,
        path_match::path_match,
    )
    .optional(1),
    // Modification.
    Function::new("jsonb_set", &[Json, Path, Json, Boolean], JSON, modify::set).optional(1),
    Function::new(
        "jsonb_insert",
        &[Json, Path, Json, Boolean],
        JSON,
        modify::insert,
    )
    .optional(1),
    Function::new("jsonb_delete", &[Json, Path], JSON, modify::delete),
    Function::new(
        "jsonb_delete_path",
        &[Json, Path],
        JSON,
        modify::delete_path,
    ),
    Function::new("json_strip_nulls", &[Json], JSON, |call| {
        rewritten(call, &call.json(0)?, Layout::Compact, Nulls::Strip).map(Datum::json)
    }),
    Function::new("jsonb_strip_nulls", &[Json], JSON, |call| {
        rewritten(call, &call.json(0)?, Layout::Jsonb, Nulls::Strip).map(Datum::json)
    }),
    Function::new("jsonb_pretty", &[Json], TEXT, |call| {
        rewritten(call, &call.json(0)?, Layout::Indented, Nulls::Keep).map(Datum::text)
    }),
];

impl Function {
    /// Lets a function with one parameter take any number of arguments, including NULL.
    const fn for_any_arguments(self) -> Self {
        self.optional(1).variadic().accepting_nulls()
    }
}

/// Returns JSON as a JSONB column stores it. Returns `None` if that would change a string with half of a surrogate pair, or
/// if the document has too many values to rewrite them with bounded memory.
pub(crate) fn normalize_jsonb(json: &str) -> Result<Option<String>, Error> {
    if matches!(
        replace_unpaired_surrogates(json),
        std::borrow::Cow::Owned(_)
    ) {
        return Ok(None);
    }
    let budget = ScanBudget::new(ScanBudget::SMALL + 3 * json.len());
    let patterns = PatternCache::default();
    let resources = Resources::new(&budget, &patterns);
    let arguments = [Datum::Json(json.into())];
    match named("to_jsonb").evaluate(&arguments, Type::Of(DataType::Json), resources) {
        Ok(Datum::Json(normalized)) => Ok(Some(normalized.into_owned())),
        Ok(_) | Err(Error::TooMuchText | Error::ResultTooLarge { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
