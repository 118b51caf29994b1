//! Reads the rows of all users of a table in one snapshot, one user after the other in name order.
//!
//! The scan holds one page of accounts, the cursors of one user and one batch, however many users there are.

use std::fmt;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::{StreamExt as _, stream};
use kalam_engine::Table;
use kalam_model::{Restriction, Scope, UserId, UserRecord};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_store::{BatchScan, Direction, IndexSelector, ScanRequest};

use super::account_pages::{AccountFilter, AccountPages};
use super::{external, row_filter};
use crate::table_provider::ReadContext;

/// The memory up to which the rows of several users are combined into one batch.
const BATCH_BYTES: usize = 4 << 20;

/// The description of a scan: its table, accounts, columns and filter.
pub(super) struct AllUsersScan {
    pub table: Arc<Table>,
    pub context: Arc<ReadContext>,
    pub accounts: AccountFilter,
    pub request: Arc<ScanRequest>,
    pub restrictions: Vec<Restriction>,
    /// The position of `_user` in `schema`, if the query needs that column.
    pub user_position: Option<usize>,
    pub schema: SchemaRef,
    pub limit: Option<usize>,
}

impl AllUsersScan {
    /// Starts reading the rows that the caller would see by impersonating the account (I8).
    async fn open(&self, account: &UserRecord) -> Result<BatchScan> {
        let failed = |error: Error| DataFusionError::External(Box::new(error));
        let context = &*self.context;
        let owner = context.caller.acting_as(account.id.clone(), account.role);
        let permissions = context.read_view.permissions(&context.policy_cache, &owner);
        let reader = permissions.reader(&self.table, context.now).await;
        let reader = reader.map_err(|error| failed(error.into()))?;
        if self.reads_seq()
            && context
                .read_view
                .snapshot
                .has_pending_writes(reader.slice())
        {
            return Err(failed(Error::pending_seq()));
        }
        let selector = IndexSelector {
            reader: &reader,
            indexes: &self.table.indexes,
            restrictions: &self.restrictions,
        };
        let candidates = selector.list(reader.listed_rows_max()).map_err(external)?;
        let range = Restriction::seqs(&self.restrictions, &self.table.def);
        let request = Arc::clone(&self.request);
        let batches = reader.batches(request, candidates.as_ref(), range, Direction::Forward);
        batches.map_err(external)
    }

    /// Fails if an account that the caller may not impersonate has rows, because the result would silently lack them.
    fn check_has_no_rows(&self, account: &UserRecord) -> Result<(), Error> {
        let (context, name) = (&*self.context, &account.id);
        let (snapshot, scope) = (&context.read_view.snapshot, Scope::User(name.clone()));
        if !table_lookup::has_rows(snapshot, &self.table, &scope, context.now)? {
            return Ok(());
        }
        Err(Error::permission_denied(format!(
            "only the role `system` can read the rows of '{name}' in `{}`; leave them out with WHERE _user <> '{name}'",
            self.table.def.id
        )))
    }

    fn reads_seq(&self) -> bool {
        let seq = self.table.def.columns.len();
        let filter = self.request.filter.as_ref();
        self.request.columns.contains(&seq)
            || filter.is_some_and(|filter| filter.columns.contains(&seq))
    }
}

/// The only partition of an [`AllUsersScan`].
pub(super) struct AllUsersPartition(pub Arc<AllUsersScan>);

impl fmt::Debug for AllUsersPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AllUsersPartition")
            .field("table", &self.0.table.def.id)
            .finish_non_exhaustive()
    }
}

impl PartitionStream for AllUsersPartition {
    fn schema(&self) -> &SchemaRef {
        &self.0.schema
    }

    fn execute(&self, task: Arc<TaskContext>) -> SendableRecordBatchStream {
        let running = RunningScan {
            scan: Arc::clone(&self.0),
            pages: Some(AccountPages::new(&self.0.accounts)),
            page: Vec::new().into_iter(),
            current: None,
            held_back: None,
            batch_rows: task.session_config().batch_size(),
            rows_left: self.0.limit.unwrap_or(usize::MAX),
        };
        let batches = stream::try_unfold(running, RunningScan::next);
        let schema = Arc::clone(&self.0.schema);
        Box::pin(RecordBatchStreamAdapter::new(
            schema,
            batches.boxed().fuse(),
        ))
    }
}

/// The state of one execution of a scan.
struct RunningScan {
    scan: Arc<AllUsersScan>,
    /// `None` after the last page.
    pages: Option<AccountPages>,
    page: std::vec::IntoIter<UserRecord>,
    /// The user whose rows are being read.
    current: Option<(UserId, BatchScan)>,
    /// The rows that did not fit into the previous batch.
    held_back: Option<RecordBatch>,
    batch_rows: usize,
    /// The number of rows that the limit still allows.
    rows_left: usize,
}

impl RunningScan {
    /// Returns the next batch, or `None` at the end. Most users have few rows, and operators are slow on small batches,
    /// so a batch combines several users.
    async fn next(mut self) -> Result<Option<(RecordBatch, Self)>> {
        let (mut pieces, mut rows, mut bytes) = (Vec::<RecordBatch>::new(), 0, 0);
        while let Some(piece) = self.next_piece().await? {
            rows += piece.num_rows();
            bytes += piece.get_array_memory_size();
            if !pieces.is_empty() && (rows > self.batch_rows || bytes > BATCH_BYTES) {
                self.held_back = Some(piece);
                break;
            }
            pieces.push(piece);
        }
        if pieces.is_empty() {
            return Ok(None);
        }
        let batch = concat_batches(&self.scan.schema, &pieces)?;
        Ok(Some((batch, self)))
    }

    /// Returns the next matching rows of one user, or `None` at the end.
    async fn next_piece(&mut self) -> Result<Option<RecordBatch>> {
        if let Some(piece) = self.held_back.take() {
            return Ok(Some(piece));
        }
        while self.rows_left > 0 {
            let Some((user, batches)) = &mut self.current else {
                let Some(account) = self.next_account().await? else {
                    break;
                };
                let batches = self.scan.open(&account).await?;
                self.current = Some((account.id, batches));
                continue;
            };
            let next = batches.next(self.batch_rows, self.rows_left).await;
            match next.map_err(external)? {
                None => self.current = None,
                // Yield while the filter matches nothing, so that other tasks can run and a cancelled query can stop.
                Some(columns) if columns.rows == 0 => kalam_segment::yield_now().await,
                Some(mut columns) => {
                    self.rows_left -= columns.rows;
                    if let Some(position) = self.scan.user_position {
                        let names = std::iter::repeat_n(user.as_str(), columns.rows);
                        let names: ArrayRef = Arc::new(StringArray::from_iter_values(names));
                        columns.arrays.insert(position, names);
                    }
                    return row_filter::batch(&self.scan.schema, columns).map(Some);
                }
            }
        }
        Ok(None)
    }

    /// Returns the next account that the filter selects and the caller may impersonate. Dropped accounts are included
    /// until they are purged.
    async fn next_account(&mut self) -> Result<Option<UserRecord>> {
        loop {
            for account in self
                .page
                .by_ref()
                .filter(|account| account.purged_at.is_none())
            {
                if self.scan.context.caller.may_impersonate(&account) {
                    return Ok(Some(account));
                }
                let checked = self.scan.check_has_no_rows(&account);
                checked.map_err(|error| DataFusionError::External(Box::new(error)))?;
            }
            let Some(pages) = &mut self.pages else {
                return Ok(None);
            };
            let snapshot = &self.scan.context.read_view.snapshot;
            let page = pages.next_page(snapshot, &self.scan.accounts);
            match page.map_err(external)? {
                Some(page) => self.page = page.into_iter(),
                None => self.pages = None,
            }
            kalam_segment::yield_now().await;
        }
    }
}
