//! The deterministic scalar functions, which row expressions and the planner share.
//!
//! A function is one entry in a table: its names, its parameters, its result type and its body. The body computes one
//! [`Datum`] from the arguments of one row. `kalam-sql` calls it for each row, and `kalam-planner-rules` wraps it in a
//! DataFusion function. Functions that depend on the statement or that skip arguments, such as `NOW()` and `coalesce`,
//! are in `kalam_sql::scalar_functions`.

mod assertion;
pub mod calendar;
mod call;
pub mod casts;
mod date_part;
mod date_time;
mod datum;
mod encoding;
pub mod enums;
mod format;
mod interval;
mod json;
mod math;
pub mod operators;
mod parse_interval;
mod parse_time;
mod regexp;
mod rounding;
pub mod routine_arguments;
pub mod session_zone;
mod signature;
mod strings;
pub mod text_search;
pub mod time_zones;
pub mod to_char;
pub mod tsearch;
mod unaccent;

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::LazyLock;

pub use call::{PatternCache, Resources};
pub use datum::Datum;
pub use encoding::INT_TO_HEX;
pub use interval::{INTERVAL_CHOICES, Interval, iso_interval};
pub use json::build::{append_json, append_json_string};
pub(crate) use json::normalize_jsonb;
pub use json::order::{JSON_ORDER_KEY, json_choice};
pub use regexp::search::{
    SearchTimer, may_be_non_greedy, may_have_ambiguous_groups, translate_anchors,
};
pub use regexp::{REGEXP_MATCH, TRANSLATE_ANCHORS};
pub use rounding::{REMOVE_NOISE, is_rounding};
pub use signature::{Argument, Kind, Type};
pub use strings::STRING_TO_ARRAY;

use crate::error::Error;
use call::Call;
use kalam_link_core::DataType;
use signature::Returns;

/// The computation of a function for one row.
type Body = for<'a> fn(&Call<'a>) -> Result<Datum<'a>, Error>;

/// A deterministic scalar function.
#[derive(Debug)]
pub struct Function {
    /// The name and its aliases, separated by spaces.
    names: &'static str,
    parameters: &'static [Kind],
    /// The number of parameters at the end that a call may omit.
    optional: usize,
    /// Whether the last parameter can be repeated.
    is_variadic: bool,
    returns: Returns,
    /// Whether a NULL argument makes the result NULL, without running the body.
    is_strict: bool,
    is_portable: bool,
    is_storable: bool,
    has_kernel: bool,
    body: Body,
}

/// Returns every function that can be called by name.
pub fn all() -> impl Iterator<Item = &'static Function> {
    let tables: [&'static [Function]; 18] = [
        assertion::FUNCTIONS,
        casts::FUNCTIONS,
        strings::FUNCTIONS,
        format::FUNCTIONS,
        encoding::FUNCTIONS,
        regexp::FUNCTIONS,
        text_search::FUNCTIONS,
        tsearch::FUNCTIONS,
        unaccent::FUNCTIONS,
        math::FUNCTIONS,
        rounding::FUNCTIONS,
        date_time::FUNCTIONS,
        date_part::FUNCTIONS,
        parse_time::FUNCTIONS,
        interval::FUNCTIONS,
        json::FUNCTIONS,
        operators::FUNCTIONS,
        routine_arguments::FUNCTIONS,
    ];
    tables.into_iter().flatten()
}

/// Looks up a function by its lower-case name or alias.
#[must_use]
pub fn find(name: &str) -> Option<&'static Function> {
    static BY_NAME: LazyLock<HashMap<&'static str, &'static Function>> = LazyLock::new(|| {
        all()
            .flat_map(|function| function.names().map(move |name| (name, function)))
            .collect()
    });
    BY_NAME.get(name).copied()
}

/// Returns whether PostgreSQL's version of a function returns a decimal or a float where ours returns an integer. Dividing
/// such a result keeps the fraction.
#[must_use]
pub fn is_fractional_in_postgres(name: &str) -> bool {
    matches!(
        name,
        "date_part" | "round" | "trunc" | "ceil" | "floor" | "sign" | "div" | "factorial"
    )
}

/// Returns whether PostgreSQL converts the arguments of a call to DOUBLE, where ours would compute with a FLOAT.
#[must_use]
pub fn widens_floats(name: &str, arguments: &[Option<DataType>]) -> bool {
    match (name, arguments) {
        ("ceil" | "floor" | "round" | "sign" | "trunc", [Some(DataType::Float)]) => true,
        ("nullif", [Some(first), Some(DataType::Float)]) => crate::result_types::is_integer(*first),
        _ => false,
    }
}

/// Returns a function that this crate defines.
pub fn named(name: &'static str) -> &'static Function {
    find(name).expect("the function is in one of the tables")
}

impl Function {
    const fn new(
        names: &'static str,
        parameters: &'static [Kind],
        returns: Returns,
        body: Body,
    ) -> Self {
        Self {
            names,
            parameters,
            optional: 0,
            is_variadic: false,
            returns,
            is_strict: true,
            is_portable: true,
            is_storable: true,
            has_kernel: false,
            body,
        }
    }

    const fn optional(self, optional: usize) -> Self {
        Self { optional, ..self }
    }

    const fn variadic(mut self) -> Self {
        self.is_variadic = true;
        self
    }

    const fn accepting_nulls(mut self) -> Self {
        self.is_strict = false;
        self
    }

    const fn platform_dependent(mut self) -> Self {
        self.is_portable = false;
        self
    }

    const fn only_in_statements(mut self) -> Self {
        self.is_storable = false;
        self
    }

    const fn with_kernel(mut self) -> Self {
        self.has_kernel = true;
        self
    }

    #[must_use]
    pub fn name(&self) -> &'static str {
        self.names().next().unwrap_or_default()
    }

    /// Returns the name, followed by its aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.names.split(' ')
    }

    #[must_use]
    pub const fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Returns whether every server computes the same result. The last digit of `sin` depends on the platform's math
    /// library, and time zone rules depend on the release.
    pub const fn is_portable(&self) -> bool {
        self.is_portable
    }

    /// Returns whether a stored expression, such as a CHECK constraint, can call the function.
    pub const fn is_storable(&self) -> bool {
        self.is_storable
    }

    /// Returns whether the planner runs a kernel over whole columns instead of this function's body. It does so where
    /// a call per row would be much slower, or where the optimizer derives ranges from the call.
    #[must_use]
    pub const fn has_kernel(&self) -> bool {
        self.has_kernel
    }

    /// Returns whether an argument is a regular expression, which the call keeps in compiled form.
    pub fn takes_pattern(&self) -> bool {
        self.parameters.contains(&Kind::Pattern)
    }

    /// Returns whether a table name can be an argument, where it stands for the whole row as a JSON object.
    #[must_use]
    pub fn takes_rows(&self) -> bool {
        self.parameters == [Kind::Any] && self.name().contains("json")
    }

    /// Returns whether the result depends on a timestamp's time zone, so that an instant such as NOW() is passed with one.
    #[must_use]
    pub fn needs_time_zone(&self) -> bool {
        matches!(self.name(), "timezone" | "to_char")
            || (self.name().contains("json") && self.parameters.contains(&Kind::Any))
    }

    pub(crate) fn accepts_count(&self, count: usize) -> bool {
        count + self.optional >= self.parameters.len()
            && (self.is_variadic || count <= self.parameters.len())
    }

    /// Returns the kind of the argument at `index`, or `None` if the function has fewer parameters.
    pub fn parameter(&self, index: usize) -> Option<Kind> {
        let repeated = self.parameters.last().filter(|_| self.is_variadic);
        self.parameters.get(index).or(repeated).copied()
    }

    /// Returns the result type, or `None` if the function does not accept these arguments.
    #[must_use]
    pub fn result_type(&self, arguments: &[Argument<'_>]) -> Option<Type> {
        let is_accepted = |(index, argument): (usize, &Argument<'_>)| {
            self.parameter(index)
                .is_some_and(|kind| kind.accepts(argument.ty))
        };
        if !self.accepts_count(arguments.len()) || !arguments.iter().enumerate().all(is_accepted) {
            return None;
        }
        match self.returns {
            Returns::Fixed(ty) => Some(ty),
            Returns::Computed(rule) => rule(arguments),
        }
    }

    /// Computes the result for one row. `result` is what [`result_type`](Self::result_type) returned.
    #[inline]
    pub fn evaluate<'a>(
        &'static self,
        arguments: &'a [Datum<'a>],
        result: Type,
        resources: Resources<'a>,
    ) -> Result<Datum<'a>, Error> {
        if self.is_strict && arguments.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        (self.body)(&Call {
            function: self,
            arguments,
            result,
            resources,
        })
    }
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.names == other.names
    }
}

impl Eq for Function {}

impl Hash for Function {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.names.hash(state);
    }
}
