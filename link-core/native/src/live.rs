//! The [`Live`] stream, and the shared row cache through which the driver updates it.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use futures::Stream;
use kalam_link_core::ids::SubscriptionId;
use kalam_link_core::live_rows::{LiveRows, LiveStatus, Position, RowChange};
use kalam_link_core::message::{Row, RowObject};
use kalam_link_core::offline::{MapRow, RowEdit};
use kalam_link_core::value::Field;

use crate::client::Shared;
use crate::driver::Signal;
use crate::error::Error;
use crate::subscription::add_element_types;

/// A live query: a stream that yields the query's complete result each time it changes.
///
/// The first item arrives when the initial snapshot is complete. Changes that happen faster than the stream is read are
/// merged into one item, so a slow reader never falls behind. Dropping the stream unsubscribes.
///
/// An error ends the stream, but [`rows`](Self::rows) still returns the last rows. In two cases, the stream yields the
/// error once and stays open. If the query does not fit the schema, it continues when a schema change repairs it. If the
/// server rejects the tokens of an [`Auth::provider`](crate::Auth::provider), it continues with a valid token.
#[derive(Debug)]
#[must_use = "a live query ends when it is dropped"]
pub struct Live {
    id: SubscriptionId,
    cache: Arc<RowCache>,
    shared: Arc<Shared>,
}

/// The result of a live query at one point in time.
#[derive(Clone, Debug, PartialEq)]
pub struct LiveSnapshot {
    /// The rows, sorted by ORDER BY and then by primary key.
    pub rows: Vec<Arc<Row>>,
    /// Whether the rows are up to date.
    pub status: LiveStatus,
}

impl LiveSnapshot {
    /// Returns whether a row of an optimistic query has changes that the server has not confirmed.
    #[must_use]
    pub fn is_pending(row: &Row) -> bool {
        row.raw("\0").is_some()
    }
}

impl Live {
    pub(crate) fn new(id: SubscriptionId, cache: Arc<RowCache>, shared: Arc<Shared>) -> Self {
        Self { id, cache, shared }
    }

    /// Returns the current rows, which are incomplete during the initial load.
    #[must_use]
    pub fn rows(&self) -> Vec<Arc<Row>> {
        self.cache.lock().rows()
    }

    /// Returns whether the rows are up to date.
    #[must_use]
    pub fn status(&self) -> LiveStatus {
        self.cache.lock().status
    }

    /// Returns the selected columns, which are empty until the server has acknowledged the query.
    #[must_use]
    pub fn schema(&self) -> Vec<Field> {
        let contents = self.cache.lock();
        let mut schema = contents.schema.clone();
        add_element_types(&mut schema, contents.element_types.as_deref());
        schema
    }

    /// Unsubscribes. This is the same as dropping the stream.
    pub fn close(self) {}
}

impl Stream for Live {
    type Item = Result<LiveSnapshot, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.cache.poll(context)
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        self.cache.lock().end = Termination::Abandoned;
        self.shared
            .signals
            .send(Signal::SubscriptionDropped(self.id.clone()));
    }
}

/// The reader's copy of the session's rows. It shares the rows but has its own map, so the driver writes only what
/// changed and the reader pays for each snapshot.
#[derive(Debug, Default)]
pub(crate) struct RowCache {
    contents: Mutex<Contents>,
    map: Option<Map>,
}

/// The function of an optimistic query that filters and completes patched rows.
struct Map(Box<dyn Fn(RowObject) -> Option<RowObject> + Send + Sync>);

impl std::fmt::Debug for Map {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Map")
    }
}

/// The driver's handle to a row cache. Dropping it fails the stream, so the reader never waits forever for a driver
/// that has exited.
#[derive(Debug)]
pub(crate) struct RowCacheWriter(pub Arc<RowCache>);

impl Deref for RowCacheWriter {
    type Target = RowCache;

    fn deref(&self) -> &RowCache {
        &self.0
    }
}

impl Drop for RowCacheWriter {
    fn drop(&mut self) {
        self.fail(Error::Closed);
    }
}

/// The state of a row cache.
#[derive(Debug, Default)]
struct Contents {
    rows: BTreeMap<Position, Arc<Row>>,
    /// The rows of an optimistic query, which has no `rows`.
    patched: Vec<Arc<Row>>,
    schema: Vec<Field>,
    element_types: Option<String>,
    status: LiveStatus,
    /// The version of the session's rows that `rows` matches.
    version: u64,
    load: FirstLoad,
    unread: Unread,
    reader: Option<Waker>,
    /// An unreported error that does not end the stream.
    interruption: Option<Error>,
    end: Termination,
}

/// Whether the rows have ever been complete. Until then the stream yields no rows, even if the connection is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FirstLoad {
    #[default]
    Running,
    Complete,
}

/// Whether there are changes that the reader has not seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Unread {
    #[default]
    None,
    Some,
}

/// The termination state of the stream.
#[derive(Debug, Default)]
enum Termination {
    #[default]
    None,
    Failed(Error),
    Reported,
    /// The reader was dropped.
    Abandoned,
}

impl Contents {
    fn rows(&self) -> Vec<Arc<Row>> {
        self.rows.values().chain(&self.patched).cloned().collect()
    }

    fn sync_with(&mut self, rows: &LiveRows) {
        match rows.changes_since(self.version) {
            Some(changes) => {
                for change in changes {
                    match change {
                        RowChange::Put { position, row } => {
                            self.rows.insert(position.clone(), Arc::clone(row));
                        }
                        RowChange::Removed { position } => {
                            self.rows.remove(position);
                        }
                    }
                }
            }
            None => {
                let rows = rows.rows();
                self.rows = rows
                    .map(|(position, row)| (position.clone(), Arc::clone(row)))
                    .collect();
            }
        }
        self.version = rows.version();
        self.copy_status(rows);
    }

    fn copy_status(&mut self, rows: &LiveRows) {
        self.unread = Unread::Some;
        self.status = rows.status();
        // Only complete rows are offline, such as those of a stored result.
        if matches!(self.status, LiveStatus::Live | LiveStatus::Offline) {
            self.load = FirstLoad::Complete;
        }
        if self.schema != rows.schema() {
            self.schema = rows.schema().to_vec();
        }
    }
}

impl RowCache {
    pub fn optimistic(
        map: impl Fn(RowObject) -> Option<RowObject> + Send + Sync + 'static,
    ) -> Self {
        Self {
            contents: Mutex::default(),
            map: Some(Map(Box::new(map))),
        }
    }

    /// Copies the changes from the session's rows and wakes the reader, unless the query is optimistic.
    pub fn update(&self, rows: &LiveRows, element_types: Option<&str>) {
        let mut contents = self.lock();
        contents.element_types = element_types.map(str::to_owned);
        if self.map.is_none() {
            contents.sync_with(rows);
            wake(contents);
        }
    }

    /// Applies the edits to an optimistic query's rows and wakes the reader.
    pub fn update_patched(&self, rows: &LiveRows, edits: impl FnOnce(MapRow<'_>) -> Vec<RowEdit>) {
        let Some(Map(map)) = &self.map else { return };
        let edits =
            edits(&mut |row| serde_json::to_string(&map(serde_json::from_str(row).ok()?)?).ok());
        let mut contents = self.lock();
        for edit in edits {
            match edit {
                RowEdit::Remove(index) => drop(contents.patched.remove(index)),
                RowEdit::Insert(index, row) => contents.patched.insert(index, row),
                RowEdit::Replace(index, row) => contents.patched[index] = row,
            }
        }
        contents.copy_status(rows);
        wake(contents);
    }

    /// Reports a failure from which the query may recover. Repeated failures are reported once.
    pub fn interrupt(&self, error: Error) {
        let mut contents = self.lock();
        if contents.status != LiveStatus::Failed {
            contents.status = LiveStatus::Failed;
            contents.unread = Unread::None;
            contents.interruption = Some(error);
            wake(contents);
        }
    }

    /// Reports the error of a query that waits for a schema change. Its status arrives with the rows.
    pub fn suspend(&self, error: Error) {
        let mut contents = self.lock();
        contents.interruption = Some(error);
        wake(contents);
    }

    /// Ends the stream with `error`, keeping the rows. Later calls are ignored.
    pub fn fail(&self, error: Error) {
        let mut contents = self.lock();
        if let Termination::None = contents.end {
            contents.end = Termination::Failed(error);
            contents.status = LiveStatus::Failed;
            wake(contents);
        }
    }

    pub fn is_abandoned(&self) -> bool {
        matches!(self.lock().end, Termination::Abandoned)
    }

    fn poll(&self, context: &mut Context<'_>) -> Poll<Option<Result<LiveSnapshot, Error>>> {
        let mut contents = self.lock();
        match std::mem::take(&mut contents.end) {
            Termination::None => {}
            end @ Termination::Abandoned => {
                contents.end = end;
                return Poll::Ready(None);
            }
            Termination::Failed(error) => {
                contents.end = Termination::Reported;
                return Poll::Ready(Some(Err(error)));
            }
            Termination::Reported => {
                contents.end = Termination::Reported;
                return Poll::Ready(None);
            }
        }
        if let Some(error) = contents.interruption.take() {
            return Poll::Ready(Some(Err(error)));
        }
        if contents.unread == Unread::Some && contents.load == FirstLoad::Complete {
            contents.unread = Unread::None;
            return Poll::Ready(Some(Ok(LiveSnapshot {
                rows: contents.rows(),
                status: contents.status,
            })));
        }
        contents.reader = Some(context.waker().clone());
        Poll::Pending
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        // No operation under the lock can fail halfway, so a poisoned state is still consistent.
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Releases the lock and then wakes the reader.
fn wake(mut contents: MutexGuard<'_, Contents>) {
    let reader = contents.reader.take();
    drop(contents);
    if let Some(reader) = reader {
        reader.wake();
    }
}
