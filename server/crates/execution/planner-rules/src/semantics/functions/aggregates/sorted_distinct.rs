//! DISTINCT for `array_agg` and `string_agg`. As in PostgreSQL, the values are sorted, and those that sort as equal are
//! duplicates. DataFusion can sort only by the argument itself, which is wrong for enums, JSON and intervals.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, LargeBinaryArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};
use arrow::row::{RowConverter, SortField};
use datafusion::common::tree_node::TreeNode as _;
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, Expr, lit};
use datafusion::physical_expr::expressions::Literal;

use super::{AggregateCall, CorrectedAggregate, collects_values, wrapped};

/// Gives a call with DISTINCT its sort key and [`SortedDistinct`]. It must run before the key is converted for its type.
pub(crate) fn sort_distinct_values(expr: &mut Expr) {
    let Expr::AggregateFunction(call) = expr else {
        return;
    };
    if !call.params.distinct
        || !collects_values(call.func.name())
        || call.func.inner().is::<CorrectedAggregate>()
    {
        return;
    }
    let Some(value) = call.params.args.first().map(written_argument) else {
        return;
    };
    let keys = &mut call.params.order_by;
    if keys.is_empty() {
        let key = if can_repeat(value) {
            value.clone()
        } else {
            lit(true)
        };
        keys.push(key.sort(true, false));
    } else if !can_repeat(value) || keys.iter().any(|key| key.expr != *value) {
        // DataFusion's accumulator sorts by the value itself, and rejects any other key.
        return;
    }
    call.func = wrapped(Arc::clone(&call.func));
}

/// Returns the `x` of a rewritten `json_agg(DISTINCT x)`, and any other argument unchanged.
fn written_argument(argument: &Expr) -> &Expr {
    if let Expr::ScalarFunction(marker) = argument
        && marker.name() == "json_sort_key"
        && let [Expr::ScalarFunction(conversion)] = &marker.args[..]
        && let [value] = &conversion.args[..]
    {
        return value;
    }
    argument
}

/// Returns whether a copy of `value` has the same result, and so can be its sort key. `is_volatile` skips subqueries.
fn can_repeat(value: &Expr) -> bool {
    let is_volatile = value.exists(|part| match part {
        Expr::ScalarSubquery(subquery)
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::Exists(Exists { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) => {
            let plan = &subquery.subquery;
            plan.exists(|node| Ok(!node.expressions().iter().all(can_repeat)))
        }
        _ => Ok(part.is_volatile_node()),
    });
    matches!(is_volatile, Ok(false))
}

/// The accumulator that keeps one value for each sort key, and passes the values to the aggregate in order at the end.
#[derive(Debug)]
pub(super) struct SortedDistinct {
    call: AggregateCall,
    /// The position of each sort key in a batch, and its type. A constant key stands for the value itself.
    key_columns: Vec<(usize, ArrowType)>,
    key_format: RowConverter,
    value_format: RowConverter,
    /// The keys and their values, in Arrow's row format.
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    entry_bytes: usize,
}

impl SortedDistinct {
    pub fn new(call: AggregateCall, args: &AccumulatorArgs<'_>) -> Result<Self> {
        let value_type = args.expr_fields[0].data_type();
        let (mut key_columns, mut key_fields) = (Vec::new(), Vec::new());
        for (index, key) in args.order_bys.iter().enumerate() {
            let (column, data_type) = match key.expr.downcast_ref::<Literal>() {
                Some(_) => (0, value_type.clone()),
                None => (args.exprs.len() + index, key.expr.data_type(args.schema)?),
            };
            key_fields.push(SortField::new_with_options(data_type.clone(), key.options));
            key_columns.push((column, data_type));
        }
        Ok(Self {
            call,
            key_columns,
            key_format: RowConverter::new(key_fields)?,
            value_format: RowConverter::new(vec![SortField::new(value_type.clone())])?,
            entries: BTreeMap::new(),
            entry_bytes: 0,
        })
    }

    pub fn state_fields(name: &str) -> Vec<FieldRef> {
        let list = ArrowType::new_list(ArrowType::LargeBinary, true);
        Vec::from(
            ["keys", "values"]
                .map(|part| Field::new(format!("{name}[{part}]"), list.clone(), true).into()),
        )
    }

    fn value_type(&self) -> &ArrowType {
        self.call.argument_fields[0].data_type()
    }

    fn insert(&mut self, key: &[u8], value: &[u8]) {
        if !self.entries.contains_key(key) {
            // The nodes of the tree are at least half full.
            self.entry_bytes += key.len() + value.len() + 4 * size_of::<Vec<u8>>();
            self.entries.insert(key.to_vec(), value.to_vec());
        }
    }
}

impl Accumulator for SortedDistinct {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        let mut keys = Vec::new();
        for (column, data_type) in &self.key_columns {
            keys.push(cast(columns[*column].as_ref(), data_type)?);
        }
        let keys = self.key_format.convert_columns(&keys)?;
        let values = cast(columns[0].as_ref(), self.value_type())?;
        let values = self.value_format.convert_columns(&[values])?;
        for (key, value) in keys.iter().zip(values.iter()) {
            self.insert(key.data(), value.data());
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let keys = states[0].as_list::<i32>().iter().flatten();
        let values = states[1].as_list::<i32>().iter().flatten();
        for (keys, values) in keys.zip(values) {
            let keys = keys.as_binary::<i64>().iter().flatten();
            let values = values.as_binary::<i64>().iter().flatten();
            for (key, value) in keys.zip(values) {
                self.insert(key, value);
            }
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let keys = LargeBinaryArray::from_iter_values(self.entries.keys());
        let values = LargeBinaryArray::from_iter_values(self.entries.values());
        Ok(Vec::from([keys, values].map(|column| {
            SingleRowListArrayBuilder::new(Arc::new(column)).build_list_scalar()
        })))
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut total = self.call.accumulator()?;
        if !self.entries.is_empty() {
            let parser = self.value_format.parser();
            let rows = self.entries.values().map(|value| parser.parse(value));
            let columns = self.value_format.convert_rows(rows)?;
            // The row format loses the encoding of a dictionary.
            total.update_batch(&[cast(columns[0].as_ref(), self.value_type())?])?;
        }
        total.evaluate()
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.key_format.size() + self.value_format.size() + self.entry_bytes
    }
}
