//! The snapshot and catalog that a transaction keeps, with the overlay of its writes and the log of its reads.

use std::sync::Arc;
use std::time::Instant;

use kalam_engine::cluster::UserRows;
use kalam_engine::{Catalog, Engine, Overlay, ReadView};
use kalam_model::{Mutation, TableWrite};
use kalam_query::request::replay_list::Truncation;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_store::{LastSeqs, ReadLog, ReadTracking, Slice, Snapshot};

/// The state of the database that the statements of a transaction share.
pub(super) struct KeptView {
    pub catalog: Arc<Catalog>,
    pub overlay: Overlay,
    /// A time just before the snapshot.
    pub taken_at: Instant,
    /// The committed rows.
    snapshot: Snapshot,
    /// The reads of all statements, including those that were rolled back, because the client has seen their results.
    pub log: ReadLog,
}

impl KeptView {
    pub fn now(engine: &Engine) -> Self {
        let taken_at = Instant::now();
        Self::new(ReadView::now(engine), taken_at)
    }

    pub fn new(view: ReadView, taken_at: Instant) -> Self {
        Self::with_log(view, taken_at, ReadLog::new(ReadTracking::Memberships))
    }

    /// Creates a view whose commit also validates the reads that are already in `log`.
    pub fn with_log(
        ReadView { snapshot, catalog }: ReadView,
        taken_at: Instant,
        log: ReadLog,
    ) -> Self {
        Self {
            catalog,
            taken_at,
            overlay: Overlay::new(snapshot.with_read_log(&log)),
            snapshot,
            log,
        }
    }

    /// Pins the user groups on other nodes that later statements can read, so that those see no later writes.
    pub fn pin_remote_rows(&self, env: &StatementEnv<'_>) {
        let (caller, layout) = (env.caller, env.state.engine.layout());
        let reaches_all = caller.actor.is_some() || UserRows::reachable_by(caller) == UserRows::All;
        // Only a statement that reads an unavailable group gets its error.
        let _ = self
            .snapshot
            .pin_remote_groups(|group| reaches_all || group == layout.group_of_user(&caller.user));
    }

    /// Makes the rest of the transaction serializable.
    pub fn validate_all_reads(&self) {
        self.log.track_everything();
    }

    /// Makes the commit depend on the slices that `writes` truncate, and adds them to `truncations`. TRUNCATE checks no row
    /// versions, so it would otherwise delete later writes.
    pub fn record_truncations(
        &self,
        writes: &[TableWrite],
        truncations: &mut Vec<Truncation>,
    ) -> Result<(), Error> {
        for write in writes {
            let (table, scope) = (write.table, &write.scope);
            if (write.mutations.iter()).any(|mutation| matches!(mutation, Mutation::Truncate))
                && !(truncations.iter()).any(|known| known.table == table && known.scope == *scope)
            {
                self.log.require_unchanged(&Slice::new(table, scope));
                truncations.push(Truncation {
                    table,
                    scope: scope.clone(),
                    as_of: LastSeqs::read_for(&self.snapshot, [scope])?.of(scope),
                });
            }
        }
        Ok(())
    }

    /// Returns the view for a statement, which includes the writes so far.
    pub fn read_view(&self) -> ReadView {
        self.with_catalog(self.overlay.snapshot().clone())
    }

    /// Returns the view without the transaction's writes.
    pub fn committed(&self) -> ReadView {
        self.with_catalog(self.snapshot.clone())
    }

    /// Returns the newest view that has the same catalog. It shows which of the replaced rows were flushed while the
    /// transaction was open, and `apply` needs the old values of those rows.
    pub fn newest_committed(&self, engine: &Engine) -> ReadView {
        let newest = ReadView::now(engine);
        if Arc::ptr_eq(&newest.catalog, &self.catalog) {
            newest
        } else {
            self.committed()
        }
    }

    /// Restores the overlay of a savepoint. `None` discards all writes.
    pub fn roll_back_to(&mut self, overlay: Option<Overlay>) {
        let empty = || Overlay::new(self.snapshot.with_read_log(&self.log));
        self.overlay = overlay.unwrap_or_else(empty);
    }

    fn with_catalog(&self, snapshot: Snapshot) -> ReadView {
        ReadView {
            snapshot,
            catalog: Arc::clone(&self.catalog),
        }
    }
}
