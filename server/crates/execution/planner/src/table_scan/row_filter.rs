//! Converts DataFusion filters to the closures that the store evaluates: one filters rows, and one prunes by min/max
//! statistics.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use arrow::array::{
    ArrayRef, AsArray as _, BooleanArray, RecordBatch, RecordBatchOptions, UInt64Array,
};
use arrow::datatypes::{DataType as ArrowType, SchemaRef};
use datafusion::catalog::Session;
use datafusion::common::pruning::PruningStatistics;
use datafusion::common::{Column, DFSchema, DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::utils::conjunction;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::pruning::{PruningPredicate, PruningPredicateBuilder};
use kalam_arrow_results::planned_column;
use kalam_planner_rules::{hide_nested_cases, short_circuit};
use kalam_segment::{ColumnBounds, NullPresence};
use kalam_store::{ColumnBatch, PruningBounds, ScanFilter};

use crate::filter_pushdown;

/// Returns the store's filter, and its condition for EXPLAIN. Returns `None` if there are no filters.
pub(super) fn compile(
    whole: &SchemaRef,
    state: &dyn Session,
    filters: &[Expr],
) -> Result<Option<(ScanFilter, Arc<dyn PhysicalExpr>)>> {
    let Some(condition) = conjunction(filters.iter().cloned()) else {
        return Ok(None);
    };
    let mut columns = Vec::new();
    for column in condition.column_refs() {
        columns.push(whole.index_of(&column.name)?);
    }
    columns.sort_unstable();
    columns.dedup();
    let schema = Arc::new(whole.project(&columns)?);
    let names = DFSchema::try_from(Arc::clone(&schema))?;
    let protected = short_circuit(condition.clone(), &names, state.execution_props())?;
    let unprotected = |condition: Expr| {
        let condition = hide_nested_cases(condition, &names, state.execution_props())?;
        state.create_physical_expr(condition, &names)
    };
    let condition = unprotected(condition)?;

    let for_bounds: Vec<_> = filters
        .iter()
        .filter(|filter| filter_pushdown::is_prunable(filter))
        .collect();
    let for_bounds = if for_bounds.len() == filters.len() {
        Some(Arc::clone(&condition))
    } else {
        conjunction(for_bounds.into_iter().cloned())
            .map(unprotected)
            .transpose()?
    };
    let pruning = for_bounds.map(|condition| Pruning {
        condition,
        schema: Arc::clone(&schema),
        predicate: OnceLock::new(),
    });
    let shown = Arc::clone(&condition);
    let condition = match protected.transformed {
        true => state.create_physical_expr(protected.data, &names)?,
        false => condition,
    };
    let filter = ScanFilter {
        columns,
        passes: Arc::new(move |columns| Ok(passes(&*condition, &batch(&schema, columns)?)?)),
        may_pass: pruning.map(|pruning| {
            Arc::new(move |bounds: &PruningBounds| Ok(pruning.may_pass(bounds)?)) as _
        }),
    };
    Ok(Some((filter, shown)))
}

pub(super) fn batch(schema: &SchemaRef, columns: ColumnBatch) -> Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(columns.rows));
    let arrays = columns.arrays.into_iter().zip(schema.fields());
    let arrays = arrays.map(|(array, field)| planned_column(array, field));
    Ok(RecordBatch::try_new_with_options(
        Arc::clone(schema),
        arrays
            .collect::<Result<_, _>>()
            .map_err(kalam_planner_rules::Error::Sql)?,
        &options,
    )?)
}

fn passes(condition: &dyn PhysicalExpr, rows: &RecordBatch) -> Result<BooleanArray> {
    let passed = condition.evaluate(rows)?.into_array(rows.num_rows())?;
    passed
        .as_boolean_opt()
        .cloned()
        .ok_or_else(|| DataFusionError::Plan("a filter must be a BOOLEAN".to_owned()))
}

/// The part of a filter that can skip segments and pages by their statistics.
struct Pruning {
    condition: Arc<dyn PhysicalExpr>,
    schema: SchemaRef,
    /// The pruning predicate, built when the scan reaches its first segment. `None` if DataFusion cannot prune by the
    /// condition.
    predicate: OnceLock<Option<Arc<PruningPredicate>>>,
}

impl Pruning {
    fn may_pass(&self, bounds: &PruningBounds) -> Result<Vec<bool>> {
        let build = || {
            PruningPredicateBuilder::new()
                .with_file_schema(Arc::clone(&self.schema))
                .build(Arc::clone(&self.condition))
        };
        match self.predicate.get_or_init(build) {
            Some(predicate) => predicate.prune(&Statistics {
                bounds,
                schema: &self.schema,
            }),
            None => Ok(vec![true; bounds.sets]),
        }
    }
}

/// An adapter from the store's statistics to DataFusion's. DataFusion only checks whether none or all of the values are
/// NULL, so every container is reported as having two rows.
struct Statistics<'a> {
    bounds: &'a PruningBounds,
    schema: &'a SchemaRef,
}

impl Statistics<'_> {
    fn of(&self, column: &Column) -> Option<&ColumnBounds> {
        let (index, field) = self.schema.column_with_name(&column.name)?;
        // The bounds of an array column are those of its stored text.
        self.bounds.columns[index]
            .as_ref()
            .filter(|_| !matches!(field.data_type(), ArrowType::List(_)))
    }
}

impl PruningStatistics for Statistics<'_> {
    fn min_values(&self, column: &Column) -> Option<ArrayRef> {
        Some(Arc::clone(&self.of(column)?.min))
    }

    fn max_values(&self, column: &Column) -> Option<ArrayRef> {
        Some(Arc::clone(&self.of(column)?.max))
    }

    fn num_containers(&self) -> usize {
        self.bounds.sets
    }

    fn null_counts(&self, column: &Column) -> Option<ArrayRef> {
        let counts = self.of(column)?.nulls.iter().map(|nulls| match nulls {
            NullPresence::None => 0,
            NullPresence::Unknown => 1,
            NullPresence::All => 2,
        });
        Some(Arc::new(UInt64Array::from_iter_values(counts)))
    }

    fn row_counts(&self) -> Option<ArrayRef> {
        Some(Arc::new(UInt64Array::from_value(2, self.bounds.sets)))
    }

    fn contained(&self, _: &Column, _: &HashSet<ScalarValue>) -> Option<BooleanArray> {
        None
    }
}
