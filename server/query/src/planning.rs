//! Where KalamDB's SQL differs from DataFusion's: types of numbers, times and casts, arithmetic that does not wrap, literals of UUID and
//! EMBEDDING columns, subqueries, lengths of intervals, bounds on memory, and the errors. Each file says what DataFusion
//! would do instead.

mod arithmetic;
mod batches;
mod casts;
mod correlated;
mod errors;
mod floats;
mod held;
mod intervals;
mod json_concat;
mod literals;
mod matched;
mod membership;
mod messages;
mod multisets;
mod number_casts;
mod one_row;
mod optional;
mod parallel;
mod recursion;
mod rules;
mod same_names;
mod simplify_conditions;
mod single;
mod table_functions;
mod typing;
mod untyped;
mod values;
mod wide;
mod yielding;

use arrow::datatypes::{DataType as ArrowType, FieldRef, TimeUnit};
use datafusion::common::Result;
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::sql::sqlparser::ast::{self, TimezoneInfo};
use kalam_store::arrow_types;

pub(crate) use arithmetic::CheckedArithmetic;
pub(crate) use batches::{BoundedBatches, value_bytes};
pub(crate) use errors::{told, told_optimizing, told_running};
pub(crate) use literals::{CHOOSE, own_literals};
pub(crate) use membership::Membership;
pub(crate) use multisets::counted_copies;
pub(crate) use parallel::ParallelScans;
pub(crate) use recursion::agreeing_recursion;
pub(crate) use rules::{optimizer_rules, physical_optimizer_rules};
pub(crate) use table_functions::table_function;
pub(crate) use typing::{Receiver, settle_types};
pub(crate) use wide::narrower_batch;
pub(crate) use yielding::Yielding;

/// Types of CAST: KalamDB's own where it has one, DataFusion's for the others.
#[derive(Debug)]
pub(crate) struct Types;

impl TypePlanner for Types {
    fn plan_type_field(&self, written: &ast::DataType) -> Result<Option<FieldRef>> {
        if let Ok(own) = kalam_sql::cast_type(written) {
            return Ok(Some(arrow_types::typed_field("", own, true).into()));
        }
        Ok(match written {
            ast::DataType::Timestamp(_, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone) => {
                let utc =
                    ArrowType::Timestamp(TimeUnit::Microsecond, Some(arrow_types::UTC.into()));
                Some(arrow::datatypes::Field::new("", utc, true).into())
            }
            _ => None,
        })
    }
}
