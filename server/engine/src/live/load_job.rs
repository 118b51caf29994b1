//! The blocking jobs that read a subscription's rows from storage: its initial snapshot in batches, and the changes
//! that it missed. A job runs outside the connection's task, and returns the encoded frames for the connection to send.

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

/// The properties of the connection that a job needs.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) queue: Arc<ConnQueue>,
    pub(crate) protocol: Protocol,
    pub(crate) bytes: BytesEncoding,
    /// Whether the client requested a protocol explicitly.
    pub(crate) negotiated: bool,
    pub(crate) caller: Caller,
    pub(crate) batch_rows: u32,
}

/// A subscription as the client requested it.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) id: SubscriptionId,
    pub(crate) sql: Box<str>,
    pub(crate) params: Vec<serde_json::Value>,
    pub(crate) options: Option<SubscribeOptions>,
}

/// The restart of a subscription whose client already has rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resync {
    pub(crate) reason: ResyncReason,
    /// The seq up to which everything had been sent.
    pub(crate) sent: SeqId,
}

/// The work of a load job.
pub(crate) enum Work {
    Begin {
        request: Box<Request>,
        resync: Option<Resync>,
    },
    /// Reads the next batch that the client requested.
    Batch {
        subscriber: Arc<Subscriber>,
        feed: Arc<Feed>,
        load: Box<Load>,
        batch_num: u32,
    },
    /// Reads the next batch after the database snapshot was released.
    Resume {
        subscriber: Arc<Subscriber>,
        feed: Arc<Feed>,
        rest: Box<Rest>,
        batch_num: u32,
    },
    /// Reads the missed changes after a seq.
    CatchUp {
        subscriber: Arc<Subscriber>,
        feed: Arc<Feed>,
        after: SeqId,
    },
    /// Reads the window again.
    Refresh {
        subscriber: Arc<Subscriber>,
        feed: Arc<Feed>,
        shown: Vec<Placed>,
    },
}

/// A read from storage for one subscription. Call [`run`](Self::run) on a thread that may block, and pass the result to
/// the connection.
pub struct LoadJob {
    pub(crate) live: Arc<Live>,
    pub(crate) client: Client,
    pub(crate) slot: Slot,
    /// A cancellation token, which is dropped with the subscription.
    pub(crate) wanted: Weak<()>,
    pub(crate) work: Work,
    pub(crate) now: Timestamp,
}

/// The result of a load job.
pub struct Loaded {
    pub(crate) slot: Slot,
    pub(crate) outcome: Outcome,
}

/// The ways in which a load job can finish.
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

/// The subscription's next step after a load job.
pub(crate) enum Next {
    /// Wait for the client to request the next batch.
    Wait { load: Box<Load>, batch_num: u32 },
    /// Continue catching up after this seq.
    Again(SeqId),
    /// Resync, because the missed changes can no longer be determined.
    Anew(ResyncReason),
    /// Send the changes after this seq.
    Live(SeqId),
    /// Send the changes after this seq through a window.
    Window(Box<Window>, SeqId),
}

/// The error that is sent to the client when a load job fails.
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
            tracing::error!(error = %cause, "could not read the rows of a subscription");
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
    /// Returns whether the subscription still exists. If not, the job does not need to run.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.wanted.strong_count() > 0
    }

    /// Runs the job. Blocks.
    #[must_use]
    pub fn run(self) -> Loaded {
        let now = self.now;
        self.run_with(&|meanwhile| meanwhile(), &|| now)
    }

    /// Runs the job. Blocks. Calls `pause` every few thousand rows and while waiting for a bucket. `clock` provides the
    /// server time that is sent to the client.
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
        // The subscription may have been removed while the job was queued.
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

/// The state that all steps of a running job share.
struct Context<'a> {
    live: &'a Arc<Live>,
    client: &'a Client,
    pace: Pace<'a>,
    clock: &'a dyn Fn() -> Timestamp,
}

/// The frames to send, and the subscription's next step.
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

    /// Returns the caller's policy filter for reads, with the seq of the last membership change that it reflects.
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

    /// Returns whether the feed's policy filter is still valid for this snapshot. The router may not have processed a
    /// membership change yet.
    fn has_rights(&self, feed: &Feed, view: &View) -> Result<bool, LoadError> {
        let (Some(viewer), View::Stored(snapshot)) = (&feed.viewer, view) else {
            return Ok(true);
        };
        let permit = self.permit(&feed.table().def, snapshot)?;
        Ok(permit.is_some_and(|(permit, _)| viewer.agrees_with(permit)))
    }

    /// Returns a current snapshot of the feed's table.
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
