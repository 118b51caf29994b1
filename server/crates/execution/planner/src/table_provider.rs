//! Exposes a table to DataFusion.
//!
//! Logical plans are cached and shared between callers, so a provider holds no scope or snapshot. It takes both from
//! the session when it creates a scan (I8).

use std::sync::Arc;

use arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result, internal_datafusion_err};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use kalam_arrow_results::planned_field;
use kalam_engine::{PolicyCache, ReadView, Table};
use kalam_model::{Caller, TableDef, Timestamp};
use kalam_planner_rules::SeqColumn;
use kalam_query_runtime::output::json_encoding::PRIMARY_KEY_METADATA;
use kalam_store::{SliceReader, arrow_types};

use super::filter_pushdown;
use super::table_scan::{Scan, TableScan};

/// The session extension that holds the caller, and the state of the database when the statement started (I4).
pub(crate) struct ReadContext {
    pub caller: Caller,
    pub policy_cache: Arc<PolicyCache>,
    pub read_view: ReadView,
    /// The statement's time, which determines the expired rows of a STREAM table.
    pub now: Timestamp,
}

impl ReadContext {
    pub fn of(state: &dyn Session) -> Result<Arc<Self>> {
        let context = state.config().get_extension();
        context.ok_or_else(|| internal_datafusion_err!("the session has no read context"))
    }
}

pub(crate) type ScanFuture<'a> = BoxFuture<'a, Result<Arc<dyn ExecutionPlan>>>;

/// Stored rows that a query can scan. [`provider_of`] adapts a source to DataFusion.
pub(crate) trait ScanSource: std::fmt::Debug + Send + Sync + 'static {
    fn schema(&self) -> SchemaRef;

    /// Returns whether the scan evaluates a filter.
    fn placement(&self, filter: &Expr) -> TableProviderFilterPushDown {
        filter_pushdown::placement(filter)
    }

    fn scan<'a>(
        &'a self,
        state: &'a dyn Session,
        projection: Vec<usize>,
        filters: &'a [Expr],
        limit: Option<usize>,
    ) -> ScanFuture<'a>;
}

pub(crate) fn provider_of(source: impl ScanSource) -> Arc<dyn TableProvider> {
    Arc::new(SourceProvider(Box::new(source)))
}

#[derive(Debug)]
struct SourceProvider(Box<dyn ScanSource>);

impl TableProvider for SourceProvider {
    fn schema(&self) -> SchemaRef {
        self.0.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(filters.iter().map(|one| self.0.placement(one)).collect())
    }

    // This is the signature that `#[async_trait]` generates. Its lifetime bounds bypass the compiler's trait cache, so
    // an async block here would prove `Send` and `Sync` again for every syntax tree type that `Expr` contains.
    fn scan<'s: 'f, 't: 'f, 'p: 'f, 'e: 'f, 'f>(
        &'s self,
        state: &'t dyn Session,
        projection: Option<&'p [usize]>,
        filters: &'e [Expr],
        limit: Option<usize>,
    ) -> ScanFuture<'f> {
        let all_columns = || (0..self.0.schema().fields().len()).collect();
        let projection = projection.map_or_else(all_columns, <[usize]>::to_vec);
        self.0.scan(state, projection, filters, limit)
    }
}

/// The source for one schema version of a table.
pub(crate) struct TableSource {
    pub table: Arc<Table>,
    schema: SchemaRef,
}

impl TableSource {
    pub fn new(table: Arc<Table>, seq: SeqColumn) -> Self {
        Self {
            schema: schema_of(&table.def, seq),
            table,
        }
    }

    /// Returns a reader for the rows of the session's caller. Access to the table was already checked during name
    /// resolution.
    pub async fn reader(&self, state: &dyn Session) -> Result<SliceReader> {
        let context = ReadContext::of(state)?;
        let permissions = context
            .read_view
            .permissions(&context.policy_cache, &context.caller);
        let reader = permissions.reader(&self.table, context.now).await;
        reader.map_err(|error| {
            DataFusionError::External(Box::new(kalam_query_runtime::Error::Engine(error)))
        })
    }
}

pub(super) fn schema_of(table: &TableDef, seq: SeqColumn) -> SchemaRef {
    let mut fields = Vec::with_capacity(table.columns.len() + 1);
    let columns = match seq {
        SeqColumn::Hidden => table.visible_columns(),
        SeqColumn::Exposed => &table.columns,
    };
    for column in columns {
        let field = planned_field(&column.name, &column.column_type(), column.nullable);
        let mut metadata = field.metadata().clone();
        if table.is_key(column.id) {
            metadata.insert(PRIMARY_KEY_METADATA.to_owned(), String::new());
        }
        fields.push(field.with_metadata(metadata));
    }
    if seq == SeqColumn::Exposed {
        fields.push(arrow_types::seq_field());
    }
    Arc::new(Schema::new(fields))
}

impl std::fmt::Debug for TableSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TableSource")
            .field("table", &self.table.def.id)
            .finish_non_exhaustive()
    }
}

impl ScanSource for TableSource {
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
            let reader = self.reader(state).await?;
            let scan = Scan::new(self, reader, state, projection, filters).await?;
            Ok(Arc::new(TableScan::new(scan, limit)?) as Arc<dyn ExecutionPlan>)
        })
    }
}
