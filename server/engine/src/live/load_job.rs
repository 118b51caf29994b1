//! What a connection has read from storage: the beginning of a subscription, the next rows of a load, and what a
//! subscription missed. A job blocks; it runs beside the connection and makes the frames that the connection sends.

mod batches;
mod frames;
mod subscribe;

use std::cell::Cell;
use std::sync::{Arc, Weak};

use kalam_link_core::codec::Frame;
use kalam_link_core::message::{LiveErrorCode, Protocol, ResyncReason, SubscribeOptions};
use kalam_link_core::{BytesEncoding, ErrorCode, SubscriptionId};
use kalam_model::{Caller, Permit, Purpose, SeqId, TableDef, Timestamp};
use kalam_store::Snapshot;

use super::Live;
use super::feed::{Feed, Subscriber};
use super::limit_window::{Placed, Window};
use super::outbound_queue::{ConnQueue, Slot};
use super::routing::Membership;
use super::row_loader::{Load, LoadError, Pace, Pause, Rest, View};
use super::system_tables::is_served;
use crate::error::Error;
use crate::policies::Rights;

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

impl Context<'_> {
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
}
