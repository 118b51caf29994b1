//! One call of a function: its arguments, converted to what the body needs, and its limits.

use std::borrow::Cow;

use kalam_link_core::{DataType, Decimal};

use super::regexp::search::{RegexCache, SearchTimer};
use super::text_search::QueryCache;
use super::{Datum, Function, Interval, Type};
use crate::TEXT_BYTES_MAX;
use crate::cast::invalid;
use crate::coerce::check_json;
use crate::coerce::time::{DAY_MICROS, parse_date_time};
use crate::decimal_arithmetic::to_double;
use crate::error::Error;
use crate::json_operators::replace_unpaired_surrogates;
use crate::scan_budget::ScanBudget;

/// The state that the caller of a function provides.
#[derive(Clone, Copy, Debug)]
pub struct Resources<'a> {
    pub budget: &'a ScanBudget,
    pub patterns: &'a PatternCache,
}

impl<'a> Resources<'a> {
    /// Returns the resources of a call in a statement.
    #[must_use]
    pub const fn new(budget: &'a ScanBudget, patterns: &'a PatternCache) -> Self {
        Self { budget, patterns }
    }
}

/// The compiled form of a call's regular expression or search query, which is usually the same in every row.
#[derive(Debug, Default)]
pub struct PatternCache {
    pub(super) regex: RegexCache,
    pub(super) query: QueryCache,
    pub(super) timer: Option<Box<dyn SearchTimer>>,
}

impl PatternCache {
    /// Returns a cache whose regular expressions are limited by `timer`, instead of by their size and the budget.
    #[must_use]
    pub fn with_timer(timer: Option<Box<dyn SearchTimer>>) -> Self {
        Self {
            timer,
            ..Self::default()
        }
    }
}

/// The input of a function's body.
///
/// An accessor fails if its argument has another type. That can happen only for a parameter, whose type is not known
/// when the call is compiled.
pub(super) struct Call<'a> {
    pub function: &'static Function,
    pub arguments: &'a [Datum<'a>],
    pub result: Type,
    pub resources: Resources<'a>,
}

impl<'a> Call<'a> {
    /// Reads an optional argument with one of the other accessors.
    pub fn optional<T>(
        &self,
        index: usize,
        read: impl FnOnce(&Self, usize) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        (index < self.arguments.len())
            .then(|| read(self, index))
            .transpose()
    }

    pub fn text(&self, index: usize) -> Result<&'a str, Error> {
        match &self.arguments[index] {
            Datum::Text(text) | Datum::Json(text) => Ok(text),
            _ => Err(self.unsupported()),
        }
    }

    pub fn bytes(&self, index: usize) -> Result<&'a [u8], Error> {
        match &self.arguments[index] {
            Datum::Bytes(bytes) => Ok(bytes),
            _ => self.text(index).map(str::as_bytes),
        }
    }

    pub fn boolean(&self, index: usize) -> Result<bool, Error> {
        match self.arguments[index] {
            Datum::Boolean(flag) => Ok(flag),
            _ => Err(self.unsupported()),
        }
    }

    pub fn integer(&self, index: usize) -> Result<i64, Error> {
        match self.arguments[index] {
            Datum::Integer(number) => Ok(number),
            _ => Err(self.unsupported()),
        }
    }

    /// Reads an integer or a decimal.
    pub fn decimal(&self, index: usize) -> Result<Decimal, Error> {
        match self.arguments[index] {
            Datum::Decimal(number) => Ok(number),
            _ => self.integer(index).map(Decimal::from),
        }
    }

    /// Reads any number.
    pub fn double(&self, index: usize) -> Result<f64, Error> {
        match self.arguments[index] {
            Datum::Double(number) => Ok(number),
            Datum::Float(number) => Ok(number.into()),
            Datum::Decimal(number) => Ok(to_double(number)),
            _ => self.integer(index).map(|number| number as f64),
        }
    }

    /// Reads a date or timestamp as microseconds since the Unix epoch.
    pub fn timestamp(&self, index: usize) -> Result<i64, Error> {
        match self.arguments[index] {
            Datum::Timestamp(micros) | Datum::DateTime(micros) => Ok(micros),
            Datum::Date(days) => i64::from(days)
                .checked_mul(DAY_MICROS)
                .ok_or(Error::Overflow),
            _ => {
                let text = self.text(index)?;
                match parse_date_time(text) {
                    Some(time) => Ok(time.utc_micros()),
                    // The planner's kernels accept more formats.
                    None if self.function.has_kernel => Err(self.unsupported()),
                    None => Err(invalid(text, DataType::Timestamp)),
                }
            }
        }
    }

    pub fn interval(&self, index: usize) -> Result<Interval, Error> {
        match self.arguments[index] {
            Datum::Interval(interval) => Ok(interval),
            _ => Interval::parse(self.text(index)?).ok_or_else(|| self.unsupported()),
        }
    }

    /// Reads valid JSON, without surrounding whitespace.
    pub fn json(&self, index: usize) -> Result<Cow<'a, str>, Error> {
        match &self.arguments[index] {
            Datum::Text(text) | Datum::Json(text) => {
                check_json(text)?;
                Ok(replace_unpaired_surrogates(text.trim_ascii()))
            }
            other => {
                let mut json = String::new();
                super::append_json(other, &mut json)?;
                Ok(Cow::Owned(json))
            }
        }
    }

    /// Charges the budget for work that takes about as long as scanning `bytes`.
    pub fn spend(&self, bytes: usize) -> Result<(), Error> {
        self.resources.budget.spend(bytes)
    }

    /// Checks that a result of `bytes` is allowed. Call it before allocating the result.
    pub fn check_size(&self, bytes: usize) -> Result<(), Error> {
        if bytes > TEXT_BYTES_MAX {
            let function = self.function.name();
            return Err(Error::ResultTooLarge { function });
        }
        if bytes > self.resources.budget.remaining() {
            return Err(Error::TooMuchText);
        }
        Ok(())
    }

    /// Returns the error for arguments that only the planner handles.
    pub fn unsupported(&self) -> Error {
        Error::NeedsPlanner(format!("{}() with these arguments", self.function.name()))
    }
}
