//! Exposes a call of `text_search` to DataFusion. Its columns are those of the table, then `_score`, then `_seq` if it is exposed.
//!
//! The rows come by descending score and are fetched in growing batches, so that a LIMIT ends the reading.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::{SortOptions, filter_record_batch};
use arrow::datatypes::SchemaRef;
use datafusion::catalog::Session;
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::{TryStreamExt as _, stream};
use kalam_arrow_results::wire_type;
use kalam_engine::Table;
use kalam_model::{IndexDef, Restriction, Row, Value};
use kalam_planner_rules::{SeqColumn, memory, scalar_of};
use kalam_search::TextQuery;
use kalam_sql::text_search_call::with_score_column;
use kalam_store::{ColumnBatch, RankedRows, ScanFilter, SliceReader};

use super::{external, row_filter};
use crate::filter_pushdown;
use crate::table_provider::{ScanFuture, ScanSource, TableSource, schema_of};

/// The maximum number of postings that a search reads.
const POSTINGS_MAX: usize = 1_000_000;

/// The memory that is reserved while the postings are read, which limits the number of concurrent searches.
const RANKING_BYTES: usize = 16 << 20;

const FIRST_BATCH_ROWS: usize = 32;
const BATCH_ROWS_MAX: usize = 1_024;

/// The maximum stored size of a batch with more than one row.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// A resolved call of `text_search`.
#[derive(Clone, Debug)]
pub(crate) struct TextSearch {
    pub table: Arc<Table>,
    pub column: usize,
    pub index: Arc<IndexDef>,
    pub query: Arc<TextQuery>,
}

/// The source for one call.
#[derive(Clone, Debug)]
pub(crate) struct TextSearchSource {
    search: TextSearch,
    schema: SchemaRef,
}

impl TextSearchSource {
    pub fn new(search: TextSearch, seq: SeqColumn) -> Self {
        Self {
            schema: schema_of(&with_score_column(&search.table.def), seq),
            search,
        }
    }

    /// Returns as much of the rows' order as the projected columns can express.
    fn ordering(&self, projection: &[usize]) -> Option<LexOrdering> {
        let def = &self.search.table.def;
        let score = def.columns.len();
        LexOrdering::new(
            std::iter::once(score)
                .chain(def.key_indexes())
                .map_while(|column| {
                    let position = projection
                        .iter()
                        .position(|projected| *projected == column)?;
                    let options = SortOptions {
                        descending: column == score,
                        nulls_first: column == score,
                    };
                    Some(PhysicalSortExpr::new(
                        Arc::new(Column::new(self.schema.field(column).name(), position)),
                        options,
                    ))
                }),
        )
    }

    /// Converts some columns of rows that are not empty.
    fn columns_of(&self, rows: &[Row], columns: &[usize]) -> Result<ColumnBatch> {
        let array = |&column: &usize| {
            let data_type = wire_type(self.schema.field(column));
            ScalarValue::iter_to_array(rows.iter().map(|row| scalar_of(&row.0[column], data_type)))
        };
        Ok(ColumnBatch {
            arrays: columns.iter().map(array).collect::<Result<_>>()?,
            rows: rows.len(),
        })
    }
}

impl ScanSource for TextSearchSource {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn scan<'a>(
        &'a self,
        state: &'a dyn Session,
        projection: Vec<usize>,
        filters: &'a [Expr],
        limit: Option<usize>,
    ) -> ScanFuture<'a> {
        Box::pin(async move {
            let table = &self.search.table;
            let filter =
                row_filter::compile(&self.schema, state, filters)?.map(|(filter, _)| filter);
            let mut columns = BTreeSet::from_iter(
                filter
                    .iter()
                    .flat_map(|filter| &filter.columns)
                    .chain(&projection)
                    .copied(),
            );
            columns.extend(
                self.search
                    .query
                    .needs_recheck()
                    .then_some(self.search.column),
            );
            let reader = TableSource::new(Arc::clone(table), SeqColumn::Hidden)
                .reader(state)
                .await?;
            let (schema, ordering) = (
                Arc::new(self.schema.project(&projection)?),
                self.ordering(&projection),
            );
            let scan = RankedScan {
                source: self.clone(),
                reader: reader
                    .of_columns(columns.range(..table.def.columns.len()).copied().collect()),
                restrictions: filter_pushdown::all_restrictions(filters, &table.def),
                filter,
                projection,
                schema: Arc::clone(&schema),
                batch_rows: FIRST_BATCH_ROWS,
            };
            Ok(Arc::new(StreamingTableExec::try_new(
                schema,
                vec![Arc::new(scan)],
                None,
                ordering,
                false,
                limit,
            )?) as Arc<dyn ExecutionPlan>)
        })
    }
}

/// The execution of one call.
#[derive(Clone)]
struct RankedScan {
    source: TextSearchSource,
    reader: SliceReader,
    restrictions: Vec<Restriction>,
    filter: Option<ScanFilter>,
    projection: Vec<usize>,
    schema: SchemaRef,
    /// The number of rows to fetch next.
    batch_rows: usize,
}

impl std::fmt::Debug for RankedScan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RankedScan").finish_non_exhaustive()
    }
}

impl PartitionStream for RankedScan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, task: Arc<TaskContext>) -> SendableRecordBatchStream {
        let (scan, rows_max) = (
            self.clone(),
            BATCH_ROWS_MAX.min(task.session_config().batch_size()),
        );
        let batches = async move {
            let memory = memory::reservation(task.memory_pool());
            memory.try_grow(RANKING_BYTES)?;
            let TextSearch { index, query, .. } = &scan.source.search;
            let ranked =
                RankedRows::search(&scan.reader, index, query, &scan.restrictions, POSTINGS_MAX)
                    .await
                    .map_err(external)?;
            memory.try_resize(ranked.memory_bytes())?;
            Ok::<_, DataFusionError>(stream::try_unfold(
                (scan, ranked, memory),
                move |(mut scan, mut ranked, memory)| async move {
                    let batch = scan.next_batch(&mut ranked, rows_max).await;
                    batch.map(|batch| Some((batch?, (scan, ranked, memory))))
                },
            ))
        };
        Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&self.schema),
            stream::once(batches).try_flatten(),
        ))
    }
}

impl RankedScan {
    /// Returns the next batch of matching rows, or `None` at the end.
    async fn next_batch(
        &mut self,
        ranked: &mut RankedRows,
        rows_max: usize,
    ) -> Result<Option<RecordBatch>> {
        loop {
            kalam_segment::yield_now().await;
            let (seqs, scores) = ranked.peek(self.batch_rows.min(rows_max));
            let bytes_max = match seqs.len() {
                0 => return Ok(None),
                1 => usize::MAX,
                _ => BATCH_BYTES_MAX,
            };
            let Some(fetched) = self
                .reader
                .rows_of_entries(&seqs, bytes_max)
                .await
                .map_err(external)?
            else {
                self.batch_rows = seqs.len().div_ceil(4);
                continue;
            };
            ranked.advance(seqs.len());
            self.batch_rows = 2 * seqs.len();
            let rows = Vec::from_iter(fetched.into_iter().zip(seqs).zip(scores).filter_map(
                |((row, seq), score)| {
                    let mut row = row.filter(|row| self.passes_recheck(row))?;
                    row.0
                        .extend([Value::Double(score), Value::BigInt(seq.0 as i64)]);
                    Some(row)
                },
            ));
            if !rows.is_empty() {
                return self.filtered(&rows).map(Some);
            }
        }
    }

    fn passes_recheck(&self, row: &Row) -> bool {
        let TextSearch { column, query, .. } = &self.source.search;
        !query.needs_recheck()
            || matches!(&row.0[*column], Value::Text(text) if query.matches(text))
    }

    fn filtered(&self, rows: &[Row]) -> Result<RecordBatch> {
        let batch = row_filter::batch(
            &self.schema,
            self.source.columns_of(rows, &self.projection)?,
        )?;
        let Some(filter) = &self.filter else {
            return Ok(batch);
        };
        let passing = filter
            .passing(self.source.columns_of(rows, &filter.columns)?)
            .map_err(external)?;
        Ok(filter_record_batch(&batch, &passing)?)
    }
}
