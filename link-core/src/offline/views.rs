//! The open live queries of an offline client: when their results are saved, and which patches they still need.

use std::collections::VecDeque;

use super::cache::Cache;
use super::outbox::Outbox;
use super::patched_rows::{MapRow, PatchedRows, RowEdit};
use super::storage::error;
use super::{Now, OfflineOutput, ViewOptions};
use crate::ids::{SeqId, SubscriptionId};
use crate::json::{Object, field, number_field};
use crate::live_rows::{LiveRows, LiveStatus};
use crate::message::LiveErrorCode;
use crate::session::{LinkState, Session, Subscribe, SubscriptionError, SubscriptionEvent};
use crate::statements::{Piece, pieces};
use crate::time::Millis;

/// The minimum time between two saves of a result.
const SAVE_PAUSE_MS: u64 = 1_000;

/// The pause grows with the size of a result, because each save rewrites all of it.
const SAVED_BYTES_PER_MS: u64 = 1_000;

/// How far the resume point may advance before unchanged rows are saved again.
const UNSAVED_PROGRESS_MS_MAX: u64 = 60_000;

/// The open queries.
#[derive(Debug, Default)]
pub(super) struct Views {
    views: Vec<View>,
    /// The highest write number that every live query reflects.
    synced: u64,
    /// The number of the `sync` in flight, and the write number that it covers.
    sync: Option<(u64, u64)>,
    deadline: Option<Millis>,
}

/// One open query.
#[derive(Debug)]
struct View {
    id: SubscriptionId,
    stage: Stage,
    /// The key of the stored result, unless the query is not stored.
    key: Option<String>,
    /// The highest write number that the server's rows reflect.
    covered: u64,
    /// The version and status of the server's rows at the last check.
    seen: (u64, LiveStatus),
    is_unsaved: bool,
    /// The resume point of the stored result.
    saved_point: Option<SeqId>,
    /// Whether the result was too large to be stored, until the server has sent it or the application has been told.
    is_missing: bool,
    save_after: Millis,
    optimistic: Option<Optimistic>,
}

/// The progress of starting a query.
#[derive(Debug)]
enum Stage {
    Loading(Subscribe),
    /// The stored result is empty if there is none.
    Loaded(Subscribe, String),
    Subscribed,
}

/// The state of a query that shows patches.
#[derive(Debug)]
struct Optimistic {
    table: String,
    rows: PatchedRows,
    /// The version of the patches and the covered number that the driver was last told about.
    notified: Option<(u64, u64)>,
}

impl Views {
    pub fn open(
        &mut self,
        request: Subscribe,
        options: ViewOptions,
        cache: &mut Cache,
        settled: u64,
    ) {
        let key = (options.persist && !reads_system_table(&request.sql)).then(|| key_of(&request));
        self.views.push(View {
            id: request.id.clone(),
            stage: match &key {
                Some(key) => {
                    cache.load(key.clone());
                    Stage::Loading(request)
                }
                None => Stage::Loaded(request, String::new()),
            },
            key,
            covered: settled,
            seen: (0, LiveStatus::Loading),
            is_unsaved: false,
            saved_point: None,
            is_missing: false,
            save_after: Millis(0),
            optimistic: options.optimistic_table.map(|table| Optimistic {
                table,
                rows: PatchedRows::default(),
                notified: None,
            }),
        });
    }

    pub fn loaded(&mut self, key: &str, stored: Option<&str>) {
        for view in self
            .views
            .iter_mut()
            .filter(|view| view.key.as_deref() == Some(key))
        {
            if let Stage::Loading(request) = &view.stage {
                let stored = stored.unwrap_or_default();
                view.covered = number_field(stored, "covered").unwrap_or(view.covered);
                let saved = field(stored, "result").unwrap_or_default();
                view.is_missing = saved.is_empty() && !stored.is_empty();
                view.stage = Stage::Loaded(request.clone(), saved.to_owned());
            }
        }
    }

    pub fn close(&mut self, id: &SubscriptionId, session: &Session, cache: &mut Cache, now: Now) {
        if let Some(index) = self.views.iter().position(|view| view.id == *id) {
            self.views.remove(index).save(session, cache, now);
        }
    }

    pub fn is_optimistic(&self, id: &SubscriptionId) -> bool {
        self.views
            .iter()
            .any(|view| view.id == *id && view.optimistic.is_some())
    }

    pub fn edits(
        &mut self,
        id: &SubscriptionId,
        session: &Session,
        outbox: &Outbox,
        map: Option<MapRow<'_>>,
    ) -> Vec<RowEdit> {
        let view = self.views.iter_mut().find(|view| view.id == *id);
        let Some((covered, Some(Optimistic { table, rows, .. }))) =
            view.map(|view| (view.covered, &mut view.optimistic))
        else {
            return Vec::new();
        };
        let mut patches = outbox
            .patches(covered)
            .filter(|patch| patch.table == *table);
        rows.update(
            session.rows(id).unwrap_or(&LiveRows::new()),
            &mut patches,
            map,
        )
    }

    /// Deletes a stored result whose rows the user may have lost access to.
    pub fn observe(&mut self, id: &SubscriptionId, event: &SubscriptionEvent, cache: &mut Cache) {
        use LiveErrorCode::{NotFound, Unauthorized};
        if let SubscriptionEvent::Resync { .. }
        | SubscriptionEvent::Suspended(_)
        | SubscriptionEvent::Ended(SubscriptionError::Server {
            code: Unauthorized | NotFound,
            ..
        }) = event
            && let Some(view) = self.views.iter_mut().find(|view| view.id == *id)
            && let Some(key) = &view.key
        {
            cache.put(key, None);
            view.is_unsaved = false;
        }
    }

    /// Keeps the current rows from being saved.
    pub fn discard_unsaved(&mut self) {
        for view in &mut self.views {
            view.saved_point = None;
            view.is_unsaved = false;
        }
    }

    pub fn save_soon(&mut self) {
        for view in &mut self.views {
            view.save_after = Millis(0);
        }
    }

    pub const fn deadline(&self) -> Option<Millis> {
        self.deadline
    }

    /// Starts loaded queries, saves changed results and reports changed rows. Returns the highest write number whose patches
    /// no open query needs.
    pub fn advance(
        &mut self,
        session: &mut Session,
        outbox: &Outbox,
        cache: &mut Cache,
        now: Now,
        outputs: &mut VecDeque<OfflineOutput>,
    ) -> u64 {
        if let Some((_, number)) = self.sync.take_if(|sync| session.synced() >= sync.0) {
            self.synced = number;
        }
        if self.sync.is_none() && self.synced < outbox.settled() {
            self.sync = Some((session.sync(), outbox.settled()));
        }
        self.deadline = None;
        for view in &mut self.views {
            // The driver first delivers the session's events, which describe the restored rows.
            if view.start(session, now.monotonic) {
                self.deadline = Some(now.monotonic);
                continue;
            }
            let has_changed = view.check(session, self.synced);
            if view.is_missing && session.state() == LinkState::Backoff {
                view.is_missing = false;
                outputs.push_back(view.missing_result());
            }
            if view.is_unsaved && view.save_after <= now.monotonic {
                view.save(session, cache, now);
            }
            if view.is_unsaved {
                self.deadline = self.deadline.into_iter().chain([view.save_after]).min();
            }
            let current = Some((outbox.version, view.covered));
            if let (Stage::Subscribed, Some(optimistic)) = (&view.stage, &mut view.optimistic)
                && (std::mem::replace(&mut optimistic.notified, current) != current || has_changed)
            {
                outputs.push_back(OfflineOutput::Rows(view.id.clone()));
            }
        }
        let optimistic = self.views.iter().filter(|view| view.optimistic.is_some());
        optimistic.map(|view| view.covered).fold(u64::MAX, u64::min)
    }
}

impl View {
    /// Subscribes once the stored result has been read. Returns whether it has just done so.
    fn start(&mut self, session: &mut Session, now: Millis) -> bool {
        if !matches!(self.stage, Stage::Loaded(..)) {
            return false;
        }
        if let Stage::Loaded(request, saved) = std::mem::replace(&mut self.stage, Stage::Subscribed)
        {
            session.subscribe_from(request, &saved, now);
        }
        true
    }

    /// Returns whether the server's rows or their status have changed.
    fn check(&mut self, session: &Session, synced: u64) -> bool {
        let Some(rows) = session.rows(&self.id) else {
            return false;
        };
        let current = (rows.version(), rows.status());
        let before = std::mem::replace(&mut self.seen, current);
        if rows.have_ttl() {
            self.key = None;
        }
        match rows.status() {
            // The `sync` has waited for the query, unless the query's snapshot is newer anyway.
            LiveStatus::Live => {
                self.is_missing = false;
                // Without the new number, the stored rows would be shown with patches that they already have.
                let covers_more = self.optimistic.is_some() && synced > self.covered;
                self.covered = self.covered.max(synced);
                let points = self.saved_point.zip(session.resume_point(&self.id));
                let has_advanced = points.is_some_and(|(saved, point)| {
                    point.unix_ms() > saved.unix_ms() + UNSAVED_PROGRESS_MS_MAX
                });
                self.is_unsaved |=
                    (before != current || covers_more || has_advanced) && self.key.is_some();
            }
            // No further change will arrive, and the user may reload the page.
            LiveStatus::Offline if before.1 == LiveStatus::Live => self.save_after = Millis(0),
            _ => {}
        }
        before != current
    }

    /// Returns the error for a query that has no rows without the server. Its `subject` is the query's id.
    fn missing_result(&self) -> OfflineOutput {
        let message =
            "the result is not available offline, because it exceeds the size of the cache";
        let mut missing = Object::extending(&error("LOCAL_STORAGE", message));
        missing.text("subject", self.id.as_str());
        OfflineOutput::Error(missing.end())
    }

    fn save(&mut self, session: &Session, cache: &mut Cache, now: Now) {
        let (true, Some(key)) = (self.is_unsaved, &self.key) else {
            self.is_unsaved = false;
            return;
        };
        self.save_after = now.monotonic.plus_ms(SAVE_PAUSE_MS);
        let Some(saved) = session.saved_result(&self.id) else {
            // The rest of a commit is about to arrive. Other states end with a change of the status.
            self.is_unsaved = self.seen.1 == LiveStatus::Live;
            return;
        };
        let pause_ms = SAVE_PAUSE_MS.max(saved.len() as u64 / SAVED_BYTES_PER_MS);
        self.save_after = now.monotonic.plus_ms(pause_ms);
        // An entry with only the time stands for a result that is too large.
        let mut marker = Object::new();
        marker.number("at", Some(now.unix_ms));
        let marker = marker.end();
        let mut stored = Object::extending(&marker);
        stored.number("covered", Some(self.covered));
        stored.raw("result", &saved);
        let stored = stored.end();
        let fits = cache.can_hold(key, &stored);
        self.saved_point = session.resume_point(&self.id).filter(|_| fits);
        cache.put(key, Some(if fits { stored } else { marker }));
        self.is_unsaved = false;
    }
}

/// Returns a key that is not the prefix of another query's.
fn key_of(request: &Subscribe) -> String {
    let mut key = Object::new();
    key.text("sql", &request.sql);
    if let Some(params) = &request.params {
        key.raw("params", params.as_json());
    }
    key.end()
}

fn reads_system_table(sql: &str) -> bool {
    let mut before = "";
    pieces(sql)
        .filter(|(piece, _)| *piece != Piece::Space)
        .any(|(_, text)| {
            let name = std::mem::replace(&mut before, text).trim_matches('"');
            matches!(text, "." | ";") && name.eq_ignore_ascii_case("system")
        })
}
