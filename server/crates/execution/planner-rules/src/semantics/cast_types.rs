//! Maps the type names in CAST expressions to Arrow types.

use arrow::datatypes::{DataType as ArrowType, FieldRef, TimeUnit};
use datafusion::common::Result;
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::sql::sqlparser::ast::{self, TimezoneInfo};
use kalam_arrow_results::list_field;
use kalam_model::{ColumnType, DeclaredType};
use kalam_segment::arrow_types;

/// The field name that marks a cast to DECIMAL without a precision. Type resolution chooses its scale.
pub(super) const UNCONSTRAINED_DECIMAL: &str = "unconstrained decimal";

/// The field name that marks a cast to a TIMESTAMP that denotes an instant, as NOW() does.
pub(super) const INSTANT: &str = "instant";

/// The type planner that uses KalamDB's column types where one exists, and DataFusion's types otherwise.
#[derive(Debug)]
pub struct CastTypePlanner;

impl TypePlanner for CastTypePlanner {
    fn plan_type_field(&self, written: &ast::DataType) -> Result<Option<FieldRef>> {
        if let Some(element) = kalam_sql::element_type(written).and_then(cast_element) {
            return Ok(Some(list_field(element).into()));
        }
        if let Ok(own) = kalam_sql::cast_type(written) {
            let name = if kalam_sql::is_unconstrained_decimal(written) {
                UNCONSTRAINED_DECIMAL
            } else {
                ""
            };
            return Ok(Some(arrow_types::typed_field(name, own, true).into()));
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

/// Resolves the element type in a cast to an array. TIMESTAMP(p) keeps its precision, to which each element is rounded.
fn cast_element(written: &ast::DataType) -> Option<ColumnType> {
    let is_rounded = |own: &ColumnType| matches!(own.declared, Some(DeclaredType::Precision(_)));
    (kalam_sql::column_type(written).ok())
        .or_else(|| kalam_sql::defined_type(written).ok().filter(is_rounded))
}
