//! Casts of floats, times, bytes, arrays and rows to strings, in PostgreSQL's notation. Arrow writes `1.0` for 1, and `[a, b]` for `{a,b}`.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, exec_datafusion_err};
use datafusion::logical_expr::{Cast, Expr, ExprSchemable, TryCast};
use kalam_arrow_results::{wire_type, wire_type_of};
use kalam_link_core::{DataType, Value};
use kalam_segment::arrow_types::arrow_type;
use kalam_segment::arrow_values::value_reader;
use kalam_sql::array_operation::{literal_of, record_literal, text_of};

use super::functions::scalar_function::{
    Kernel, as_strings, collect_strings, sql_error, strict_cast,
};

/// Replaces such a cast with a function call. Returns any other expression unchanged.
pub(super) fn cast_as_call(expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let (Expr::Cast(Cast { expr: input, field }) | Expr::TryCast(TryCast { expr: input, field })) =
        &expr
    else {
        return Transformed::no(expr);
    };
    // DataFusion also casts a list to a string on its way to JSON, which has no metadata or another type.
    let is_written = !field.metadata().is_empty() && wire_type(field) == DataType::Text;
    let differs = |own: ArrowType| {
        own.is_floating()
            || matches!(own, ArrowType::Timestamp(..) | ArrowType::Time64(_))
            || (is_written && (own == ArrowType::Binary || is_array(&own) || is_row(&own)))
    };
    if !field.data_type().is_string() || !input.get_type(schema).is_ok_and(differs) {
        return Transformed::no(expr);
    }
    Transformed::yes(TextCast(field.data_type().clone()).call(vec![Expr::clone(input)]))
}

/// Returns whether a type is a list of values that a column can store, or a list of such lists.
fn is_array(own: &ArrowType) -> bool {
    matches!(own, ArrowType::List(item) if is_array(item.data_type()) || is_element(item.data_type()))
}

fn is_row(own: &ArrowType) -> bool {
    let has_text = |own: &ArrowType| is_element(own) || is_array(own) || is_row(own);
    matches!(own, ArrowType::Struct(values) if values.iter().all(|value| has_text(value.data_type())))
}

fn is_element(own: &ArrowType) -> bool {
    !own.is_nested() && !matches!(own, ArrowType::Interval(_) | ArrowType::Duration(_))
}

/// The function that converts its argument to this string type.
#[derive(Debug, PartialEq, Eq, Hash)]
struct TextCast(ArrowType);

impl Kernel for TextCast {
    fn name(&self) -> &'static str {
        "to_text"
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(self.0.clone())
    }

    fn compute(&self, columns: &[ArrayRef], target: &ArrowType) -> Result<ArrayRef> {
        strict_cast(&format(&columns[0], text_of)?, target)
    }
}

/// Formats each row of a column. `write` formats the values that are not lists.
fn format(
    column: &ArrayRef,
    write: fn(&Value) -> Result<String, kalam_sql::Error>,
) -> Result<ArrayRef> {
    if let Some(lists) = column.as_list_opt::<i32>() {
        let literal = |list: ArrayRef| {
            let items = as_strings(&format(&list, literal_of)?)?;
            let items = Vec::from_iter(items.iter().map(|item| item.unwrap_or("NULL")));
            Ok(format!("{{{}}}", items.join(",")))
        };
        return collect_strings(lists.iter().map(|list| list.map(literal)), "CAST");
    }
    if let Some(rows) = column.as_struct_opt() {
        let values = rows
            .columns()
            .iter()
            .map(|values| as_strings(&format(values, text_of)?));
        let values = values.collect::<Result<Vec<_>>>()?;
        let literal = |row| {
            record_literal(
                values
                    .iter()
                    .map(|own| own.is_valid(row).then(|| own.value(row))),
            )
        };
        let literals = (0..rows.len()).map(|row| rows.is_valid(row).then(|| Ok(literal(row))));
        return collect_strings(literals, "CAST");
    }
    let data_type = wire_type_of(column.data_type());
    let column = strict_cast(column, &arrow_type(data_type))?;
    let read = value_reader(data_type, &column);
    let text = |row| {
        let value = read(row).map_err(|error| exec_datafusion_err!("{error}"))?;
        write(&value).map_err(sql_error)
    };
    collect_strings(
        (0..column.len()).map(|row| column.is_valid(row).then(|| text(row))),
        "CAST",
    )
}
