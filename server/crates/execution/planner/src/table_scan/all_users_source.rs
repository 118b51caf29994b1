//! Exposes the rows of all users of a table to DataFusion, for `all_users('ns.t')`.
//!
//! | Filter | Use |
//! |---|---|
//! | Compares `_user` with literals | Selects the accounts whose rows are read. |
//! | Does not name `_user` | Is evaluated by each user's scan, with its keys, indexes and statistics. |
//! | Any other | Stays above the scan. It could fail for an account that has no rows, or needs both kinds of columns. |

use std::sync::Arc;

use arrow::compute::SortOptions;
use arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::Session;
use datafusion::common::Result;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use kalam_engine::Table;
use kalam_link_core::DataType;
use kalam_model::TableDef;
use kalam_planner_rules::SeqColumn;
use kalam_query_runtime::output::json_encoding::PRIMARY_KEY_METADATA;
use kalam_store::{ScanRequest, arrow_types};

use super::account_pages::AccountFilter;
use super::all_users_scan::{AllUsersPartition, AllUsersScan};
use super::row_filter;
use crate::filter_pushdown;
use crate::table_provider::{ReadContext, ScanFuture, ScanSource, TableSource};

/// The name of the column that has the owner of a row.
pub(crate) const USER_COLUMN: &str = "_user";

/// The source whose columns are `_user`, followed by those of a table.
#[derive(Debug)]
pub(crate) struct AllUsersSource {
    rows: TableSource,
    schema: SchemaRef,
}

impl AllUsersSource {
    pub fn new(table: Arc<Table>, seq: SeqColumn) -> Self {
        let user = arrow_types::typed_field(USER_COLUMN, DataType::Text, false);
        let mut metadata = user.metadata().clone();
        if !table.def.declared_key().is_empty() {
            metadata.insert(PRIMARY_KEY_METADATA.to_owned(), String::new());
        }
        let rows = TableSource::new(table, seq);
        let mut fields = vec![Arc::new(user.with_metadata(metadata))];
        fields.extend(rows.schema().fields().iter().cloned());
        Self {
            rows,
            schema: Arc::new(Schema::new(fields)),
        }
    }

    fn account_filter(&self, state: &dyn Session, filters: &[Expr]) -> Result<AccountFilter> {
        // Restrictions refer to the columns of a definition, so this one has `_user` as its only column.
        let mut def = TableDef::clone(&self.rows.table.def);
        def.columns.truncate(1);
        for column in &mut def.columns {
            (column.name, column.data_type) = (USER_COLUMN.to_owned(), DataType::Text);
        }
        Ok(AccountFilter {
            condition: row_filter::compile(&self.schema, state, filters)?.map(|(filter, _)| filter),
            restrictions: filter_pushdown::all_restrictions(filters, &def),
        })
    }
}

impl ScanSource for AllUsersSource {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn placement(&self, filter: &Expr) -> TableProviderFilterPushDown {
        if names_user(filter) && !selects_accounts(filter) {
            TableProviderFilterPushDown::Unsupported
        } else {
            filter_pushdown::placement(filter)
        }
    }

    fn scan<'a>(
        &'a self,
        state: &'a dyn Session,
        projection: Vec<usize>,
        filters: &'a [Expr],
        limit: Option<usize>,
    ) -> ScanFuture<'a> {
        Box::pin(async move {
            let context = ReadContext::of(state)?;
            let (on_user, on_rows): (Vec<Expr>, Vec<Expr>) =
                filters.iter().cloned().partition(names_user);
            let filter = row_filter::compile(&self.rows.schema(), state, &on_rows)?;
            let columns = projection.iter().filter_map(|index| index.checked_sub(1));
            let user_position = projection.iter().position(|index| *index == 0);
            let schema = Arc::new(self.schema.project(&projection)?);
            let scan = AllUsersScan {
                table: Arc::clone(&self.rows.table),
                context,
                accounts: self.account_filter(state, &on_user)?,
                request: Arc::new(ScanRequest {
                    columns: columns.collect(),
                    filter: filter.map(|(filter, _)| filter),
                }),
                restrictions: filter_pushdown::all_restrictions(&on_rows, &self.rows.table.def),
                user_position,
                schema: Arc::clone(&schema),
                limit,
            };
            let order = user_position.and_then(|position| {
                let options = SortOptions {
                    descending: false,
                    nulls_first: false,
                };
                let column = Arc::new(Column::new(USER_COLUMN, position));
                LexOrdering::new([PhysicalSortExpr::new(column, options)])
            });
            let partition: Arc<dyn PartitionStream> = Arc::new(AllUsersPartition(Arc::new(scan)));
            let plan =
                StreamingTableExec::try_new(schema, vec![partition], None, order, false, None)?;
            Ok(Arc::new(plan) as Arc<dyn ExecutionPlan>)
        })
    }
}

fn names_user(filter: &Expr) -> bool {
    let columns = filter.column_refs();
    columns.iter().any(|column| column.name == USER_COLUMN)
}

/// Returns whether a filter that names `_user` only compares that column with literals.
fn selects_accounts(filter: &Expr) -> bool {
    let compares_with_literals = match filter {
        Expr::Like(like) => {
            matches!(*like.expr, Expr::Column(_)) && like.pattern.as_literal().is_some()
        }
        other => filter_pushdown::is_prunable(other),
    };
    compares_with_literals && filter.column_refs().len() == 1
}
