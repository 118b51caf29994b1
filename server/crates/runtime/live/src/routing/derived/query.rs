//! The interface between a derived feed and its query. The planner is in a crate above this one, so a feed reaches
//! it only through these types.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_link_core::message::LiveErrorCode;
use kalam_model::{Caller, Change, Field, OrderColumn, Row, TableDef, ViewDef};
use kalam_sql::LiveSelect;
use kalam_state::Catalog;
use kalam_state::cluster::BoxFuture;
use kalam_store::Snapshot;

/// The maximum number of rows in the result of a derived feed.
pub const RESULT_ROWS_MAX: usize = 10_000;

/// The maximum memory of those rows.
pub const RESULT_BYTES_MAX: usize = 16 << 20;

/// A function that checks a subscription's SELECT for a caller, and binds it to its parameters. It reads no rows.
pub type PrepareDerived = Box<
    dyn Fn(
            &Caller,
            LiveSelect,
            &[serde_json::Value],
        ) -> Result<(QuerySources, Box<dyn DerivedQuery>), DerivedFailure>
        + Send
        + Sync,
>;

/// A deterministic SELECT with its parameters.
pub trait DerivedQuery: Send {
    /// Executes the query as `caller`. All rows and memberships are read from `snapshot`, whose log records them.
    fn run<'a>(
        &'a mut self,
        caller: &'a Caller,
        snapshot: Snapshot,
    ) -> BoxFuture<'a, Result<QueryRows, DerivedFailure>>;

    /// Computes the next result from the last one and the changes to the rows that were read, without reading storage.
    /// After `None`, the next call must be [`run`](Self::run).
    fn update(&mut self, changes: &[Arc<Change>]) -> Option<QueryRows>;
}

/// A complete result.
pub struct QueryRows {
    /// The layout, which is the same for all results of a query.
    pub layout: Arc<ResultLayout>,
    pub rows: Vec<Row>,
}

/// The columns of a result, and the rules by which clients identify and sort its rows.
#[derive(Debug)]
pub struct ResultLayout {
    /// The selected columns, followed by those that only `key` and `order_by` need. Their names are distinct.
    pub fields: Vec<Field>,
    /// The number of selected columns.
    pub selected: usize,
    /// The columns whose values are unique in the result. Without any, the result has at most one row.
    pub key: Vec<usize>,
    pub order_by: Vec<OrderColumn>,
    /// The columns of lists, structs and maps. Their values hold JSON text, and are sent as nested JSON.
    pub nested: BTreeSet<usize>,
}

/// The error that terminates subscriptions to a derived feed.
#[derive(Clone, Debug)]
pub struct DerivedFailure {
    pub code: LiveErrorCode,
    pub message: String,
    pub hint: Option<String>,
    pub cause: FailureCause,
}

/// The cause of a failure, which decides whether the other users of a shared feed continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// The query would fail for any user.
    Query,
    /// A limit or an action of the user who ran the query.
    User,
    /// Either of them, because the query shares its threads with that user's other statements.
    Timeout,
    /// The snapshot predates a table's primary key, because the table's group has yet to apply that definition.
    OldSnapshot,
}

impl DerivedFailure {
    pub(super) fn internal(cause: &dyn std::fmt::Display) -> Self {
        tracing::error!(error = %cause, "could not re-execute a live query");
        Self {
            code: LiveErrorCode::SubscriptionFailed,
            message: "internal error".to_owned(),
            hint: None,
            cause: FailureCause::Query,
        }
    }
}

/// The tables and views that a query reads, directly or through views.
#[derive(Default)]
pub struct QuerySources {
    pub tables: Vec<Arc<TableDef>>,
    pub views: Vec<Arc<ViewDef>>,
    /// Whether the query or one of the views may call `CURRENT_USER()`.
    pub uses_current_user: bool,
}

impl QuerySources {
    /// Returns whether another user with the caller's role could get a different result.
    pub(super) fn depend_on_user(&self, caller: &Caller) -> bool {
        let is_personal =
            |table: &Arc<TableDef>| !table.has_one_scope() || caller.is_subject_to_policies(table);
        self.uses_current_user || self.tables.iter().any(is_personal)
    }

    /// Returns whether all definitions are unchanged. Indexes do not count, because they change no result (I15).
    #[must_use]
    pub fn are_current(&self, catalog: &Catalog) -> bool {
        let has_table = |table: &Arc<TableDef>| {
            catalog.table(&table.id).is_some_and(|known| {
                known.def.number == table.number && known.def.schema_version == table.schema_version
            })
        };
        self.tables.iter().all(has_table)
            && (self.views.iter()).all(|view| catalog.view(&view.id) == Some(view))
    }
}
