//! Offline mode: an outbox of writes and a cache of query results, both on the device, and optimistic rows.
//!
//! [`Offline`] performs no I/O. It works beside a [`Session`], in which it starts live queries and `sync` exchanges. After
//! each call to either of the two, the driver drains both, and passes each event of the session to [`Offline::observe`].
//!
//! Several tabs can share one storage. `docs/internals/offline.md` describes its keys and the invariants.

mod batches;
mod cache;
mod outbox;
mod patched_rows;
mod storage;
mod stored_write;
mod views;

use std::collections::VecDeque;

pub use patched_rows::{MapRow, RowEdit};
pub use storage::{Commit, StorageRequest, StorageResponse};
pub use stored_write::{WriteEvent, WriteState};

use crate::ids::{SubscriptionId, UserId};
use crate::session::{Session, SessionEvent, Subscribe};
use crate::time::Millis;
use batches::Batches;
use cache::Cache;
use outbox::Outbox;
use views::Views;

/// The settings of offline mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfflineOptions {
    /// The owner of the storage. Nothing is sent or received as another user.
    pub user: UserId,
    /// The limit on the stored results. The default is 50 MB.
    pub cache_bytes: u64,
    /// How long a result is kept after it was last saved. The default is 30 days.
    pub cache_ms: u64,
}

impl OfflineOptions {
    #[must_use]
    pub const fn new(user: UserId) -> Self {
        Self {
            user,
            cache_bytes: 50_000_000,
            cache_ms: 30 * 24 * 3_600_000,
        }
    }
}

/// The offline behaviour of one live query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ViewOptions {
    /// Whether the result is stored on the device.
    pub persist: bool,
    /// The table whose patches the query shows.
    pub optimistic_table: Option<String>,
}

/// The current time on both of the driver's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    pub monotonic: Millis,
    pub unix_ms: u64,
}

/// An action for the driver. Errors are JSON objects with a `code` and a `message`, like those of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OfflineOutput {
    /// Run the request, and call [`Offline::stored`]. One is in flight at a time.
    Storage(StorageRequest),
    /// Post this body to [`WRITES_PATH`](crate::http::write_queue::WRITES_PATH), and call [`Offline::responded`].
    Send(String),
    /// Make the other tabs call [`Offline::announced`].
    Announce,
    /// The stored writes have been read.
    Opened,
    Write(WriteEvent),
    /// The reason why the pending writes are delayed has changed.
    Delay(Option<String>),
    /// An error that belongs to no call.
    Error(String),
    /// The rows of an optimistic query may have changed. Call [`Offline::edits`].
    Rows(SubscriptionId),
    /// [`Offline::erase`] has failed with this error.
    EraseFailed(String),
    /// This is the last output. Without an error, this tab has closed or has erased the storage.
    Closed(Option<String>),
}

/// The state of offline mode in one tab.
#[derive(Debug)]
pub struct Offline {
    outbox: Outbox,
    batches: Batches,
    cache: Cache,
    views: Views,
    /// The part whose storage request is in flight.
    busy: Option<Part>,
    /// Whether the cache has been evicted for the outbox's current request, which then fails at its next error.
    has_evicted: bool,
    is_closing: bool,
    is_closed: bool,
    outputs: VecDeque<OfflineOutput>,
}

/// The users of the storage.
#[derive(Clone, Copy, Debug)]
enum Part {
    Outbox,
    Cache,
}

impl Offline {
    /// Starts to open the storage. `random` must be a new random string of up to 40 bytes.
    #[must_use]
    pub fn new(options: OfflineOptions, random: &str, session: &mut Session) -> Self {
        session.require_user(options.user.clone());
        Self {
            outbox: Outbox::new(random, options.cache_ms),
            batches: Batches::new(options.user.clone(), random),
            cache: Cache::new(&options),
            views: Views::default(),
            busy: None,
            has_evicted: false,
            is_closing: false,
            is_closed: false,
            outputs: VecDeque::new(),
        }
    }

    /// Adds a write to the outbox. Its events have the same `id`, which must be random.
    ///
    /// `write` is a JSON object. Its `request` has the fields of `/v1/api/sql`. Each of its optional `patches` has a `table`,
    /// an `op` (`insert`, `update` or `delete`), a `key` and `values`. With `"needs_row": true`, changing no row is an error.
    pub fn write(&mut self, id: &str, write: &str, now: Now) {
        self.outbox.add(id, write, now, &mut self.outputs);
    }

    /// Removes a rejected write.
    pub fn dismiss(&mut self, id: &str) {
        self.outbox.dismiss(id);
    }

    /// Cancels a pending write in all tabs. It is rejected with `CANCELLED` once the server confirms that it has not committed.
    pub fn cancel(&mut self, id: &str) {
        self.outbox.cancel(id);
        self.batches.retry();
    }

    /// Atomically replaces the rejected write `id` with a new write, whose events have `new_id`.
    pub fn resubmit(&mut self, id: &str, new_id: &str, now: Now) {
        self.outbox.resubmit(id, new_id, now);
    }

    /// Starts a live query with [`Delivery::Rows`](crate::session::Delivery::Rows), from its stored result if there is one.
    pub fn subscribe(&mut self, request: Subscribe, options: ViewOptions) {
        self.views
            .open(request, options, &mut self.cache, self.outbox.settled());
    }

    /// Saves a live query. Call it before unsubscribing in the session.
    pub fn unsubscribe(&mut self, id: &SubscriptionId, session: &Session, now: Now) {
        self.views.close(id, session, &mut self.cache, now);
    }

    /// Returns whether a query's rows come from [`edits`](Self::edits) instead of the session.
    #[must_use]
    pub fn is_optimistic(&self, id: &SubscriptionId) -> bool {
        self.views.is_optimistic(id)
    }

    /// Returns the edits to an optimistic query's rows since the last call. A patched row has a field named `"\0"`,
    /// which no column can be.
    pub fn edits(
        &mut self,
        id: &SubscriptionId,
        session: &Session,
        map: Option<MapRow<'_>>,
    ) -> Vec<RowEdit> {
        self.views.edits(id, session, &self.outbox, map)
    }

    /// Handles an event of the session.
    pub fn observe(&mut self, event: &SessionEvent) {
        match event {
            SessionEvent::Connected { .. } => self.retry(),
            SessionEvent::Subscription { id, event } => {
                self.views.observe(id, event, &mut self.cache)
            }
            _ => {}
        }
    }

    /// Ends the delay before the next batch, for example because the network is back.
    pub fn retry(&mut self) {
        self.batches.retry();
    }

    /// Handles the announcement of another tab.
    pub fn announced(&mut self) {
        self.outbox.mark_stale();
    }

    /// Handles the response to a batch. Without a response, `status` is 0, and `body` has the field `error`.
    pub fn responded(&mut self, status: u16, body: &str, now: Now) {
        self.batches.responded(
            status,
            body,
            &mut self.outbox,
            now.monotonic,
            &mut self.outputs,
        );
    }

    /// Handles the response to a storage request.
    pub fn stored(&mut self, response: StorageResponse, now: Now) {
        match (self.busy.take(), response) {
            (Some(Part::Outbox), StorageResponse::Failed(_)) if !self.has_evicted => {
                self.has_evicted = true;
                self.cache.evict_all();
            }
            (Some(Part::Outbox), response) => {
                self.has_evicted = false;
                self.outbox.handle(response, now, &mut self.outputs);
            }
            (Some(Part::Cache), response) => {
                if response == StorageResponse::Conflict {
                    self.outbox.mark_stale();
                }
                if let Some((key, saved)) = self.cache.handle(response, now) {
                    self.views.loaded(&key, saved.as_deref());
                }
            }
            (None, _) => {}
        }
    }

    /// Saves all changed results now, for example because the page is being hidden.
    pub fn save(&mut self) {
        self.views.save_soon();
    }

    /// Deletes the stored results and the patches of committed writes, because the user's session has ended.
    pub fn forget_results(&mut self) {
        self.views.discard_unsaved();
        self.cache.clear();
        self.outbox.forget_patches(u64::MAX, u64::MAX);
    }

    /// Finishes the storage's work, and then closes. Unsubscribe all queries first.
    pub fn close(&mut self) {
        self.is_closing = true;
    }

    /// Deletes everything in the storage, which closes all tabs. It fails if writes are pending, unless they may be discarded.
    pub fn erase(&mut self, discards_pending: bool) {
        self.outbox.erase(discards_pending);
    }

    /// Returns the driver's next action. If there is none, call this again at the [`deadline`](Self::deadline).
    pub fn poll(&mut self, session: &mut Session, now: Now) -> Option<OfflineOutput> {
        if self.is_closed {
            return None;
        }
        if self.outputs.is_empty() {
            self.advance(session, now);
        }
        let output = self.outputs.pop_front()?;
        self.is_closed = matches!(output, OfflineOutput::Closed(_));
        Some(output)
    }

    /// Returns the time of the next timed action.
    #[must_use]
    pub fn deadline(&self) -> Option<Millis> {
        let deadlines = [self.batches.deadline(), self.views.deadline()];
        deadlines
            .into_iter()
            .flatten()
            .min()
            .filter(|_| !self.is_closed)
    }

    fn advance(&mut self, session: &mut Session, now: Now) {
        let synced = self.views.advance(
            session,
            &self.outbox,
            &mut self.cache,
            now,
            &mut self.outputs,
        );
        self.outbox.forget_patches(synced, now.unix_ms);
        if !self.is_closing {
            self.batches
                .advance(&mut self.outbox, now.monotonic, &mut self.outputs);
        }
        if self.busy.is_some() {
            return;
        }
        let from_outbox = match self.cache.is_evicting() {
            true => None,
            false => self.outbox.next_request(&mut self.outputs),
        };
        let request = match from_outbox {
            Some(request) => Some((Part::Outbox, request)),
            None => (self.cache.next_request(self.outbox.identity()))
                .map(|request| (Part::Cache, request)),
        };
        match request {
            Some((part, request)) => {
                self.busy = Some(part);
                self.outputs.push_back(OfflineOutput::Storage(request));
            }
            None if self.is_closing => self.outputs.push_back(OfflineOutput::Closed(None)),
            None => {}
        }
    }
}
