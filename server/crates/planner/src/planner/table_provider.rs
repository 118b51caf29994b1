//! Exposes a table to DataFusion.
//!
//! Logical plans are cached and shared between callers, so a provider holds no scope or snapshot. It takes both from
//! the session when it creates a scan (I8).

use std::sync::Arc;

use arrow::datatypes::{Schema, SchemaRef};
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result, internal_datafusion_err};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use kalam_dialect::SeqColumn;
use kalam_engine::{PolicyCache, Table};
use kalam_model::{Caller, TableDef, Timestamp};
use kalam_store::{SliceReader, arrow_types};

use super::filter_pushdown;
use super::table_scan::{Scan, TableScan};
use crate::context::read_view::ReadView;
use crate::output::json_encoding::PRIMARY_KEY_METADATA;

/// The session extension that holds the caller, and the state of the database when the statement started (I4).
pub(crate) struct ReadContext {
    pub caller: Caller,
    pub policy_cache: Arc<PolicyCache>,
    pub read_view: ReadView,
    /// The statement's time, which determines the expired rows of a STREAM table.
    pub now: Timestamp,
}

/// The DataFusion table provider for one schema version of a table.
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
        let context = state.config().get_extension::<ReadContext>();
        let context =
            context.ok_or_else(|| internal_datafusion_err!("the session has no read context"))?;
        let permissions = context
            .read_view
            .permissions(&context.policy_cache, &context.caller);
        let reader = permissions.reader(&self.table, context.now).await;
        reader.map_err(|error| DataFusionError::External(Box::new(crate::Error::Engine(error))))
    }
}

pub(super) fn schema_of(table: &TableDef, seq: SeqColumn) -> SchemaRef {
    let mut fields = Vec::with_capacity(table.columns.len() + 1);
    for column in &table.columns {
        let field = arrow_types::arrow_field(column);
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

#[async_trait]
impl TableProvider for TableSource {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(filters
            .iter()
            .map(|filter| filter_pushdown::placement(filter))
            .collect())
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let projection = match projection {
            Some(projection) => projection.clone(),
            None => (0..self.schema.fields().len()).collect(),
        };
        let reader = self.reader(state).await?;
        let scan = Scan::new(self, reader, state, projection, filters).await?;
        Ok(Arc::new(TableScan::new(scan, limit)?))
    }
}
