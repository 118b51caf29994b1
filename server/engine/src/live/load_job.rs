//! What a connection has read from storage: the beginning of a subscription, the next rows of a load, and what a
//! subscription missed. A job blocks; it runs beside the connection and makes the frames that the connection sends.

use std::cell::Cell;
use std::sync::{Arc, Weak};

use kalam_link_core::codec::{ChangeBody, ChangeParts, Frame, batch_frame};
use kalam_link_core::message::{
    BatchControl, ChangeType, Feature, LiveErrorCode, Protocol, ResyncReason, ServerMessage,
    SubscribeOptions,
};
use kalam_link_core::{BytesEncoding, ErrorCode, SubscriptionId};
use kalam_model::{Caller, Namespace, Permit, Purpose, SeqId, TableDef, TableId, Timestamp};
use kalam_sql::Subscription;
use kalam_store::{Slice, Snapshot};

use super::Live;
use super::encode::{ShiftEncoder, acknowledgement, change_frame, without_key};
use super::feed::{Feed, FeedKey, Subscriber};
use super::feed_index::Index;
use super::limit_window::{Placed, Window, check_limit};
use super::outbound_queue::{ConnQueue, Slot};
use super::resume::{cannot_resume, had_other_rights, resync_message};
use super::routing::Membership;
use super::row_loader::{Gone, Interleaving, Load, LoadError, Pace, Pause, Rest, Step, View};
use super::row_security::Viewer;
use super::system_tables::is_served;
use crate::catalog::Table;
use crate::error::Error;
use crate::policies::Rights;

/// Rows of a batch that a client may ask for.
const BATCH_ROWS_MAX: u32 = 10_000;

/// What a job knows of its connection.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) queue: Arc<ConnQueue>,
    pub(crate) protocol: Protocol,
    pub(crate) bytes: BytesEncoding,
    /// Whether the client asked for a protocol at all.
    pub(crate) negotiated: bool,
    pub(crate) caller: Caller,
    pub(crate) batch_rows: u32,
}

/// The subscription as the client asked for it.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) id: SubscriptionId,
    pub(crate) sql: Box<str>,
    pub(crate) params: Vec<serde_json::Value>,
    pub(crate) options: Option<SubscribeOptions>,
}

/// A subscription that begins anew, with a client that had rows of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resync {
    pub(crate) reason: ResyncReason,
    /// Everything up to here was sent.
    pub(crate) sent: SeqId,
}

pub(crate) enum Work {
    Begin {
        request: Box<Request>,
        resync: Option<Resync>,
    },
    /// The next batch that the client asked for.
    Batch {
        subscriber: Arc<Subscriber>,
        feed: Arc<Feed>,
        load: Box<Load>,
        batch_num: u32,
    },
    /// A batch after the snapshot was given back.
    Resume {
        subscriber: Arc<Subscriber>,
        feed: Arc<Feed>,
        rest: Box<Rest>,
        batch_num: u32,
    },
    /// What was left out after a seq, sent as changes.
    CatchUp {
        subscriber: Arc<Subscriber>,
        feed: Arc<Feed>,
        after: SeqId,
    },
    /// The window, read again.
    Refresh {
        subscriber: Arc<Subscriber>,
        feed: Arc<Feed>,
        shown: Vec<Placed>,
    },
}

/// Reads from storage. [`run`](Self::run) it on a thread that may block and give the result to its connection.
pub struct LoadJob {
    pub(crate) live: Arc<Live>,
    pub(crate) client: Client,
    pub(crate) slot: Slot,
    /// Ends with the subscription.
    pub(crate) wanted: Weak<()>,
    pub(crate) work: Work,
    pub(crate) now: Timestamp,
}

/// What a job found.
pub struct Loaded {
    pub(crate) slot: Slot,
    pub(crate) outcome: Outcome,
}

pub(crate) enum Outcome {
    Refused {
        code: LiveErrorCode,
        message: String,
    },
    Begun {
        membership: Membership,
        frames: Vec<Frame>,
        next: Next,
    },
    Went {
        frames: Vec<Frame>,
        next: Next,
    },
}

/// How the subscription goes on.
pub(crate) enum Next {
    /// The client asks for the next batch.
    Wait { load: Box<Load>, batch_num: u32 },
    /// There is more to catch up after this.
    Again(SeqId),
    /// What was missed cannot be told any more.
    Anew(ResyncReason),
    /// Changes after this.
    Live(SeqId),
    /// Changes after this, through a window.
    Window(Box<Window>, SeqId),
}

/// Why a subscription does not begin.
struct Refusal {
    code: LiveErrorCode,
    message: String,
}

impl Refusal {
    fn new(code: LiveErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }
}

impl From<LoadError> for Refusal {
    fn from(error: LoadError) -> Self {
        if let LoadError::Engine(cause) = &error
            && matches!(
                cause.code(),
                ErrorCode::InternalError | ErrorCode::DataCorrupt
            )
        {
            tracing::error!(error = %cause, "rows of a subscription could not be read");
            return Self::new(LiveErrorCode::SubscriptionFailed, "internal error");
        }
        Self::new(LiveErrorCode::SubscriptionFailed, error.to_string())
    }
}

impl From<kalam_store::Error> for Refusal {
    fn from(error: kalam_store::Error) -> Self {
        LoadError::from(error).into()
    }
}

impl From<kalam_sql::Error> for Refusal {
    fn from(error: kalam_sql::Error) -> Self {
        let code = match error.code() {
            ErrorCode::Unsupported => LiveErrorCode::Unsupported,
            _ => LiveErrorCode::InvalidSql,
        };
        Self::new(code, error.to_string())
    }
}

impl LoadJob {
    /// Whether the subscription is still there. Else the job need not be run.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.wanted.strong_count() > 0
    }

    /// Blocks.
    #[must_use]
    pub fn run(self) -> Loaded {
        let now = self.now;
        self.run_with(&|meanwhile| meanwhile(), &|| now)
    }

    /// Blocks. Calls `pause` after every few thousand rows and to wait for a bucket, and asks `clock` for the time that a
    /// client is told.
    #[must_use]
    pub fn run_with(self, pause: &Pause<'_>, clock: &dyn Fn() -> Timestamp) -> Loaded {
        let slot = self.slot;
        let outcome = self
            .work(pause, clock)
            .unwrap_or_else(|refusal| Outcome::Refused {
                code: refusal.code,
                message: refusal.message,
            });
        Loaded { slot, outcome }
    }

    fn work(self, pause: &Pause<'_>, clock: &dyn Fn() -> Timestamp) -> Result<Outcome, Refusal> {
        let Self {
            live,
            client,
            slot,
            wanted,
            work,
            now,
        } = self;
        let context = Context {
            live: &live,
            client: &client,
            pace: Pace {
                now,
                wanted: &wanted,
                pause,
                rows: Cell::new(0),
            },
            clock,
        };
        // It may have waited for others.
        context.pace.check_wanted()?;
        let (frames, next) = match work {
            Work::Begin { request, resync } => return context.begin(slot, *request, resync),
            Work::Batch {
                subscriber,
                feed,
                load,
                batch_num,
            } => context.next_batch(&subscriber, &feed, load, batch_num)?,
            Work::Resume {
                subscriber,
                feed,
                rest,
                batch_num,
            } => context.resume(&subscriber, &feed, *rest, batch_num)?,
            Work::CatchUp {
                subscriber,
                feed,
                after,
            } => context.catch_up(&subscriber, &feed, after)?,
            Work::Refresh {
                subscriber,
                feed,
                shown,
            } => context.refresh(&subscriber, &feed, &shown)?,
        };
        Ok(Outcome::Went { frames, next })
    }
}

struct Context<'a> {
    live: &'a Arc<Live>,
    client: &'a Client,
    pace: Pace<'a>,
    clock: &'a dyn Fn() -> Timestamp,
}

type Progress = (Vec<Frame>, Next);

const RIGHTS_CHANGED: Progress = (Vec::new(), Next::Anew(ResyncReason::RightsChanged));

impl Context<'_> {
    fn begin(
        &self,
        slot: Slot,
        request: Request,
        resync: Option<Resync>,
    ) -> Result<Outcome, Refusal> {
        let spread = kalam_sql::spread_arrays(&request.sql, &request.params)?;
        let (sql, params) = spread
            .as_ref()
            .map_or((&*request.sql, &request.params), |spread| {
                (&spread.sql, &spread.params)
            });
        let parsed = kalam_sql::parse_subscription(sql)?;
        let options = self.options(&request, &parsed);
        let subscriber = Arc::new(Subscriber::new(
            Arc::clone(&self.client.queue),
            slot,
            request.id.clone(),
            options,
            self.pace.now,
        ));
        loop {
            let membership = self.join(&request, &parsed, params, &subscriber)?;
            let view = self.view(&membership.feed)?;
            // Nobody tells a feed that joined after the hub had ended those of an altered table. The table's catalog
            // was public before that, and also before any row of the new schema was written.
            if membership.feed.is_current(&self.live.catalog())
                && self.has_rights(&membership.feed, &view)?
            {
                let (frames, next) = self.first(&membership, view, options, resync)?;
                return Ok(Outcome::Begun {
                    membership,
                    frames,
                    next,
                });
            }
            self.pace.check_wanted()?;
        }
    }

    fn join(
        &self,
        request: &Request,
        parsed: &Subscription,
        params: &[serde_json::Value],
        subscriber: &Arc<Subscriber>,
    ) -> Result<Membership, Refusal> {
        let table = self.table(parsed)?;
        let scope = self
            .client
            .caller
            .may_read(&table.def)
            .map_err(|_| not_found(parsed))?;
        let query = parsed.bind(&table.def, params, &self.client.caller.user)?;
        let limit = check_limit(&query)?;
        let caller = &self.client.caller;
        let snapshot = caller
            .needs_permit(&table.def)
            .then(|| self.live.store.snapshot());
        let permit = snapshot.map(|snapshot| self.permit(&table.def, &snapshot));
        let viewer = permit.transpose()?.flatten().map(|permit| {
            let predicate = query.predicate.as_ref();
            Box::new(Viewer::new(
                caller.user.clone(),
                permit,
                predicate,
                &table.def,
            ))
        });
        let key = FeedKey {
            slice: Arc::new(Slice::new(table.def.number, &scope)),
            schema_version: table.def.schema_version,
            has_viewer: viewer.is_some(),
            text: self.feed_text(request, viewer.as_deref()),
        };
        let make = |index: &mut Index| Feed {
            shape: index.shape(&table, &query),
            key: FeedKey {
                slice: index.slice(&key.slice),
                ..key.clone()
            },
            predicate: query.predicate,
            viewer,
            limit,
            sql_bytes: u32::try_from(request.sql.len()).expect("messages are smaller"),
            params: request.params.clone().into(),
            subscribers: Default::default(),
        };
        let subscriber = Arc::clone(subscriber);
        Ok(Membership::join(&self.live.hub, &key, subscriber, make))
    }

    fn with_rights<T>(
        &self,
        snapshot: &Snapshot,
        ask: impl FnOnce(Rights<'_>) -> Result<T, Error>,
    ) -> Result<T, LoadError> {
        Ok(ask(Rights {
            permits: &self.live.published.permits,
            caller: &self.client.caller,
            catalog: &self.live.catalog(),
            snapshot,
        })?)
    }

    /// The caller's permit to read, with the newest change of memberships that it has.
    fn permit(
        &self,
        table: &TableDef,
        snapshot: &Snapshot,
    ) -> Result<Option<(Arc<Permit>, SeqId)>, LoadError> {
        self.with_rights(snapshot, |rights| {
            let permit = self.pace.wait(rights.permit(table, Purpose::Read))?;
            Ok(permit.zip(Some(rights.changed_at(table, Purpose::Read)?)))
        })
    }

    /// Whether the feed's permit holds for the rows of the view. The router may not have come to a change of memberships yet.
    fn has_rights(&self, feed: &Feed, view: &View) -> Result<bool, LoadError> {
        let (Some(viewer), View::Stored(snapshot)) = (&feed.viewer, view) else {
            return Ok(true);
        };
        let permit = self.permit(&feed.table().def, snapshot)?;
        Ok(permit.is_some_and(|(permit, _)| viewer.agrees_with(permit)))
    }

    /// The rows of the feed's table as they are now.
    fn view(&self, feed: &Feed) -> Result<View, Refusal> {
        let table = feed.table();
        match self.live.served.get() {
            Some(served) if is_served(table.def.number) => served
                .reading(table, self.pace.now)
                .map(View::Served)
                .map_err(|error| LoadError::Served(error).into()),
            _ => Ok(View::Stored(self.live.store.snapshot())),
        }
    }

    fn table(&self, parsed: &Subscription) -> Result<Arc<Table>, Refusal> {
        if parsed.table.namespace.as_deref() == Some("system") {
            return Some(&parsed.table.name)
                .filter(|_| self.client.caller.role.is_admin())
                .and_then(|name| self.live.served_table(name))
                .ok_or_else(|| not_found(parsed));
        }
        let id = table_id(parsed).ok_or_else(|| not_found(parsed))?;
        let catalog = self.live.catalog();
        catalog
            .table(&id)
            .map(Arc::clone)
            .ok_or_else(|| not_found(parsed))
    }

    /// Options in the message win over those in the SQL, field by field.
    fn options(&self, request: &Request, parsed: &Subscription) -> SubscribeOptions {
        let written = parsed.options;
        let mut options = match request.options {
            Some(sent) => SubscribeOptions {
                batch_size: sent.batch_size.or(written.batch_size),
                last_rows: sent.last_rows.or(written.last_rows),
                from: sent.from.or(written.from),
            },
            None => written,
        };
        let asked = request.options.is_some() || written != SubscribeOptions::default();
        // The second generation, which sends no options unless it wants rows.
        if !asked && self.client.negotiated && self.client.protocol.features.is_empty() {
            options.last_rows = Some(0);
        }
        options
    }

    /// Two subscriptions share a feed if their text says the same to both. A query that may name the caller is not
    /// shared between users; in a slice of one user it always may. Nor is one shared between permits.
    fn feed_text(&self, request: &Request, viewer: Option<&Viewer>) -> Arc<str> {
        let mut text = String::from(&*request.sql);
        for param in &request.params {
            text.push('\0');
            text.push_str(&param.to_string());
        }
        if request.sql.to_ascii_lowercase().contains("current_user") {
            text.push('\0');
            text.push_str(self.client.caller.user.as_str());
        }
        match viewer {
            Some(viewer) => format!("{text}\0{}\0{}", viewer.user, viewer.as_of).into(),
            None => text.into(),
        }
    }

    /// Acknowledgement and first rows.
    fn first(
        &self,
        membership: &Membership,
        view: View,
        options: SubscribeOptions,
        resync: Option<Resync>,
    ) -> Result<Progress, Refusal> {
        let (feed, subscriber) = (&membership.feed, &membership.subscriber);
        let mut frames = Vec::new();
        let mut from = options.from;
        let sent = resync.map(|resync| resync.sent).or(from);
        let mut reason = resync.map(|resync| resync.reason);
        if let Some(seq) = from
            && reason.is_none()
        {
            reason = cannot_resume(feed, &view, seq)?;
            if let (None, View::Stored(snapshot)) = (reason, &view)
                && self.with_rights(snapshot, |rights| {
                    had_other_rights(rights, &feed.table().def, seq)
                })?
            {
                reason = Some(ResyncReason::RightsChanged);
            }
        }
        if let Some(reason) = reason {
            from = None;
            if !self.client.protocol.has(Feature::Resync) {
                return Err(Refusal::new(
                    LiveErrorCode::SubscriptionFailed,
                    resync_message(reason),
                ));
            }
            let resync = ServerMessage::Resync {
                subscription_id: subscriber.id.clone(),
                reason,
            };
            frames.push(self.encode(&resync));
        }
        if sent.is_none() && options.last_rows == Some(0) {
            let mut load = Load::all(view)?;
            let seq = load.rest.snapshot_seq;
            frames.push(self.ack(feed, subscriber, BatchControl::new(0, false, Some(seq))));
            if !feed.is_window() {
                return Ok((frames, Next::Live(seq)));
            }
            load.window(feed, &self.pace)?;
            return Ok((frames, live_after(load)));
        }
        let mut load = match from {
            Some(seq) => Load::since(view, seq)?,
            None => Load::all(view)?,
        };
        if from.is_none() {
            // A window is as many rows as its LIMIT says, whatever the client wants to see at first.
            if let Some(count) = options.last_rows
                && !feed.is_window()
            {
                load.keep_last(feed, count, &self.pace)?;
                // What the client was not sent yet comes in any case (I6).
                let rows_after = &mut load.rest.rows_after;
                *rows_after = sent.map_or(*rows_after, |sent| sent.min(*rows_after));
            }
            if feed.is_window() {
                load.window(feed, &self.pace)?;
            } else if !feed.shape.query.order_by.is_empty() {
                load.order(feed, &self.pace)?;
            }
        }
        // The acknowledgement says what time it is, and goes out when the rows do.
        let (batch, next) = self.batch(subscriber, feed, Box::new(load), 0)?;
        frames.push(self.ack(feed, subscriber, BatchControl::new(0, true, None)));
        frames.extend(batch);
        Ok((frames, next))
    }

    /// A load does not outlast the rights that it began with.
    fn next_batch(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        load: Box<Load>,
        batch_num: u32,
    ) -> Result<Progress, Refusal> {
        if feed.viewer.is_some() && !self.has_rights(feed, &self.view(feed)?)? {
            return Ok(RIGHTS_CHANGED);
        }
        self.batch(subscriber, feed, load, batch_num)
    }

    fn batch(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        mut load: Box<Load>,
        batch_num: u32,
    ) -> Result<Progress, Refusal> {
        let rows_max = subscriber
            .options
            .batch_size
            .unwrap_or(self.client.batch_rows)
            .clamp(1, BATCH_ROWS_MAX);
        let step = load.step(feed, rows_max as usize, self.interleaving(), &self.pace)?;
        let mut frames = Vec::with_capacity(step.gone.len() + 1);
        for gone in &step.gone {
            frames.push(self.gone(feed, subscriber, gone));
        }
        let control = BatchControl::new(batch_num, step.more, step.last);
        frames.push(self.rows(feed, subscriber, &step, &control));
        let next = if step.more {
            Next::Wait {
                load,
                batch_num: batch_num + 1,
            }
        } else {
            live_after(*load)
        };
        Ok((frames, next))
    }

    fn resume(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        rest: Rest,
        batch_num: u32,
    ) -> Result<Progress, Refusal> {
        let view = self.view(feed)?;
        // With an order of its own a load stays as old as it was, and is resumed from when it is complete.
        if rest.ordered.is_none()
            && let Some(reason) = cannot_resume(feed, &view, rest.deletes_after)?
        {
            return Ok((Vec::new(), Next::Anew(reason)));
        }
        if !self.has_rights(feed, &view)? {
            return Ok(RIGHTS_CHANGED);
        }
        let load = Load::again(view, rest)?;
        self.batch(subscriber, feed, Box::new(load), batch_num)
    }

    /// Changed rows are sent as inserts, which the receiver puts in the place of what it has. Each step has a snapshot of
    /// its own: nobody knows how long the receiver takes for it.
    fn catch_up(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        after: SeqId,
    ) -> Result<Progress, Refusal> {
        let view = self.view(feed)?;
        if let Some(reason) = cannot_resume(feed, &view, after)? {
            return Ok((Vec::new(), Next::Anew(reason)));
        }
        if !self.has_rights(feed, &view)? {
            return Ok(RIGHTS_CHANGED);
        }
        let mut load = Load::since(view, after)?;
        let rows_max = self.client.batch_rows as usize;
        let step = load.step(feed, rows_max, Interleaving::Strict, &self.pace)?;
        let mut frames = Vec::with_capacity(step.gone.len() + step.rows.len());
        for gone in &step.gone {
            frames.push(self.gone(feed, subscriber, gone));
        }
        for (seq, row) in &step.rows {
            let mut new = Vec::new();
            feed.shape.append_row(
                self.client.protocol.serialization,
                self.client.bytes,
                row,
                *seq,
                &mut new,
            );
            let parts = ChangeParts {
                change_type: ChangeType::Insert,
                new: Some(&new),
                old: None,
                seq: *seq,
                old_seq: None,
                reason: None,
            };
            frames.push(self.change(subscriber, &parts));
        }
        let next = if step.more {
            Next::Again(load.rest.rows_after)
        } else {
            Next::Live(load.rest.snapshot_seq)
        };
        Ok((frames, next))
    }

    fn refresh(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        shown: &[Placed],
    ) -> Result<Progress, Refusal> {
        let view = self.view(feed)?;
        // Rows of a schema that the feed does not know would be taken for damaged ones.
        if !feed.is_current(&self.live.catalog()) {
            return Ok((Vec::new(), Next::Anew(ResyncReason::SchemaChanged)));
        }
        if !self.has_rights(feed, &view)? {
            return Ok(RIGHTS_CHANGED);
        }
        let load = Load::all(view)?;
        let seq = load.rest.snapshot_seq;
        let window = Window::load(&load, feed, &self.pace)?;
        let shifts = Window::difference(feed, shown, window.visible());
        let encoder = ShiftEncoder {
            feed,
            id: &subscriber.id,
            protocol: &self.client.protocol,
            bytes: self.client.bytes,
        };
        let frames = shifts
            .iter()
            .map(|shift| encoder.frame(shift, seq, true))
            .collect();
        Ok((frames, Next::Window(Box::new(window), seq)))
    }

    fn interleaving(&self) -> Interleaving {
        if self.client.protocol.has(Feature::Seq) {
            Interleaving::Grouped
        } else {
            Interleaving::Strict
        }
    }

    fn encode(&self, message: &ServerMessage) -> Frame {
        Frame::encode(message, self.client.protocol.serialization)
    }

    fn ack(&self, feed: &Feed, subscriber: &Subscriber, control: BatchControl) -> Frame {
        let mut ack = acknowledgement(feed, subscriber.id.clone(), control, (self.clock)());
        if feed.is_window()
            && feed.ttl_seconds().is_some()
            && self.client.protocol.has(Feature::Seq)
        {
            without_key(&mut ack);
        }
        self.encode(&ServerMessage::SubscriptionAck(ack))
    }

    fn rows(
        &self,
        feed: &Feed,
        subscriber: &Subscriber,
        step: &Step,
        control: &BatchControl,
    ) -> Frame {
        let serialization = self.client.protocol.serialization;
        let mut rows = Vec::new();
        for (index, (seq, row)) in step.rows.iter().enumerate() {
            if index > 0 && serialization == kalam_link_core::message::Serialization::Json {
                rows.push(b',');
            }
            feed.shape
                .append_row(serialization, self.client.bytes, row, *seq, &mut rows);
        }
        let bytes = batch_frame(
            serialization,
            &subscriber.id,
            &rows,
            step.rows.len(),
            control,
        );
        Frame::from_bytes(bytes, serialization)
    }

    fn gone(&self, feed: &Feed, subscriber: &Subscriber, gone: &Gone) -> Frame {
        let mut old = Vec::new();
        let serialization = self.client.protocol.serialization;
        feed.shape.append_key(
            serialization,
            self.client.bytes,
            &gone.key,
            gone.seq,
            &mut old,
        );
        let parts = ChangeParts {
            change_type: ChangeType::Delete,
            new: None,
            old: Some(&old),
            seq: gone.seq,
            old_seq: gone.old_seq,
            reason: None,
        };
        self.change(subscriber, &parts)
    }

    /// What is read from storage is complete only with the last batch of its load, or with a `commit`.
    fn change(&self, subscriber: &Subscriber, parts: &ChangeParts<'_>) -> Frame {
        let protocol = &self.client.protocol;
        change_frame(
            protocol,
            &subscriber.id,
            &ChangeBody::new(protocol.serialization, parts),
            true,
        )
    }
}

fn live_after(load: Load) -> Next {
    let seq = load.rest.snapshot_seq;
    match load.rest.window {
        Some(window) => Next::Window(Box::new(window), seq),
        None => Next::Live(seq),
    }
}

fn table_id(parsed: &Subscription) -> Option<TableId> {
    let namespace = match &parsed.table.namespace {
        Some(name) => Namespace::new(name).ok()?,
        None => Namespace::default_namespace(),
    };
    TableId::new(namespace, &parsed.table.name).ok()
}

/// The same words for a table that is missing and one that the caller may not see.
fn not_found(parsed: &Subscription) -> Refusal {
    let namespace = parsed.table.namespace.as_deref();
    let namespace =
        namespace.map_or_else(|| Namespace::default_namespace().to_string(), str::to_owned);
    Refusal::new(
        LiveErrorCode::NotFound,
        format!("table not found: `{namespace}.{}`", parsed.table.name),
    )
}
