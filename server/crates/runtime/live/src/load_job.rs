//! The blocking jobs that read a subscription's rows from storage: its initial snapshot in batches, and the changes
//! that it missed. A job runs outside the connection's task, and returns the encoded frames for the connection to send.

mod encode_frames;
mod read_batches;
pub(crate) mod resume;
mod resume_together;
mod subscribe;
mod subscribe_derived;
mod subscribe_timer;

use std::cell::Cell;
use std::sync::{Arc, Weak};
use std::time::Instant;

use kalam_link_core::codec::Frame;
use kalam_link_core::diagnostics::{ErrorFields, ErrorKind, Position};
use kalam_link_core::message::{
    LiveError, LiveErrorCode, ResyncReason, ServerMessage, SubscribeOptions,
};
use kalam_link_core::{BytesEncoding, ErrorCode, SubscriptionId};
use kalam_model::{Caller, SeqId, ServerError, Timestamp, UserId};
use kalam_state::statement_log::kind_name;
use kalam_state::{Error, Permissions};
use kalam_store::Snapshot;
use tokio::sync::OwnedSemaphorePermit;

pub(crate) use read_batches::BATCH_ROWS_MAX;
pub(crate) use subscribe_derived::DerivedStart;

use crate::feed::limit_window::{SeqRow, Window};
use crate::feed::outbound_queue::{ConnQueue, Slot};
use crate::feed::polled_rows::is_system_table;
use crate::feed::read_snapshot_or_changes::{
    LoadError, LoadProgress, RowLoader, ScanControl, TableSnapshot, YieldFn,
};
use crate::feed::{Feed, Subscriber};
use crate::ledger::cpu_share::CpuShare;
use crate::ledger::{Ledger, Memory, MemoryCharge};
use crate::routing::FeedRegistration;
use crate::routing::derived::{DerivedFailure, MembershipReads};
use crate::service::Live;

/// The properties of the connection that a job needs.
#[derive(Clone)]
pub(crate) struct ClientInfo {
    pub(crate) queue: Arc<ConnQueue>,
    pub(crate) bytes: BytesEncoding,
    pub(crate) caller: Caller,
    pub(crate) batch_rows: u32,
}

impl ClientInfo {
    /// Returns the ledger of the connection's account, unless the account has no limits.
    fn limited_ledger(&self) -> Option<&Arc<Ledger>> {
        self.queue.ledger().filter(|ledger| ledger.has_limits())
    }
}

/// A subscription as the client requested it.
#[derive(Clone, Debug)]
pub(crate) struct SubscribeRequest {
    pub(crate) id: SubscriptionId,
    pub(crate) sql: Box<str>,
    pub(crate) params: Vec<serde_json::Value>,
    pub(crate) options: Option<SubscribeOptions>,
    /// The sum of the seqs of the rows that a resuming client has.
    pub(crate) seq_sum: Option<u64>,
    /// Whether the subscription is suspended if it cannot start with the current schema.
    pub(crate) waits_for_schema: bool,
}

/// The restart of a subscription whose client already has rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resync {
    pub(crate) reason: ResyncReason,
    /// The seq up to which everything had been sent.
    pub(crate) sent: SeqId,
}

/// The work of a load job.
pub(crate) enum LoadTask {
    Subscribe {
        request: Box<SubscribeRequest>,
        resync: Option<Resync>,
    },
    /// Reads the next batch that the client requested.
    Batch {
        subscriber: Arc<Subscriber>,
        feed: Arc<Feed>,
        load: Box<RowLoader>,
        batch_num: u32,
    },
    /// Reads the next batch after the database snapshot was released.
    Resume {
        subscriber: Arc<Subscriber>,
        feed: Arc<Feed>,
        rest: Box<LoadProgress>,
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
        shown: Vec<SeqRow>,
    },
    /// Checks whether the next batch of a derived feed's result may be sent.
    CheckMemberships(Arc<MembershipReads>),
}

/// A read from storage for one subscription. Call [`run`](Self::run) on a thread that may block, and pass the result to
/// the connection.
pub struct LoadJob {
    pub(crate) live: Arc<Live>,
    pub(crate) client: ClientInfo,
    pub(crate) slot: Slot,
    /// A cancellation token, which is dropped with the subscription.
    pub(crate) cancellation: Weak<()>,
    pub(crate) task: LoadTask,
    pub(crate) now: Timestamp,
}

/// The result of a load job.
pub struct LoadResult {
    pub(crate) slot: Slot,
    pub(crate) outcome: LoadOutcome,
    /// The memory of the result, which a socket does not take while its client is not reading.
    _charge: MemoryCharge,
}

impl LoadResult {
    fn new(queue: &ConnQueue, slot: Slot, outcome: LoadOutcome) -> Self {
        let mut charge = queue.charge(Memory::Frames);
        if let LoadOutcome::Subscribed { frames, next, .. }
        | LoadOutcome::Continued { frames, next } = &outcome
        {
            let frame_bytes = frames.iter().map(|frame| frame.len());
            charge.resize(frame_bytes.sum::<usize>() + next.memory_bytes());
        }
        Self {
            slot,
            outcome,
            _charge: charge,
        }
    }
}

/// The ways in which a load job can finish.
pub(crate) enum LoadOutcome {
    Failed(SubscriptionFailure),
    Subscribed {
        registration: FeedRegistration,
        frames: Vec<Frame>,
        next: NextAction,
    },
    /// The subscription has joined a derived feed, which delivers its rows.
    Derived(Box<DerivedStart>),
    MembershipsChecked {
        have_changed: bool,
    },
    Continued {
        frames: Vec<Frame>,
        next: NextAction,
    },
}

/// The subscription's next step after a load job.
pub(crate) enum NextAction {
    /// Wait for the client to request the next batch.
    Wait {
        load: Box<RowLoader>,
        batch_num: u32,
    },
    /// Continue catching up after this seq.
    CatchUp(SeqId),
    /// Resync, because the missed changes can no longer be determined.
    Resync(ResyncReason),
    /// Send the changes after this seq.
    Live(SeqId),
    /// Send the changes after this seq through a window.
    Window(Box<Window>, SeqId),
}

impl NextAction {
    /// Returns the size of the rows that the subscription keeps.
    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Self::Wait { load, .. } => load.progress.memory_bytes(),
            Self::Window(window, _) => window.memory_bytes(),
            Self::CatchUp(_) | Self::Resync(_) | Self::Live(_) => 0,
        }
    }
}

/// The error that is sent to the client when a load job fails.
pub(crate) struct SubscriptionFailure {
    pub(crate) code: LiveErrorCode,
    message: String,
    hint: Option<String>,
    position: Option<Position>,
    /// The loggable text of a query that could not start.
    pub(crate) sql: Option<Box<str>>,
    /// Whether the query cannot be evaluated row by row, but may be valid for a derived feed.
    needs_re_execution: bool,
}

impl SubscriptionFailure {
    pub(crate) fn new(code: LiveErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: ServerError::abridge(message.into()),
            hint: None,
            position: None,
            sql: None,
            needs_re_execution: false,
        }
    }

    /// Returns the message if it names only objects and limits. Other messages can quote values, so they are replaced with
    /// the kind of error.
    pub(crate) fn loggable_reason(&self) -> Option<String> {
        use LiveErrorCode as C;
        let hides_names = self.sql.as_ref().is_some_and(|sql| sql.contains("\"?\""));
        let kind_as = |code| ErrorKind::from_message(code, &self.message);
        let kind = match self.code {
            C::NotFound => return (!hides_names).then(|| self.message.clone()),
            C::Unauthorized | C::SubscriptionLimitExceeded => return Some(self.message.clone()),
            C::InvalidSql if !hides_names && self.message.starts_with("column not found") => {
                return Some(self.message.clone());
            }
            C::Unsupported => ErrorKind::FeatureNotSupported,
            _ => {
                kind_as(ErrorCode::InvalidSql).or_else(|| kind_as(ErrorCode::SqlExecutionError))?
            }
        };
        Some(kind_name(kind))
    }

    pub(crate) fn to_message(
        &self,
        subscription_id: SubscriptionId,
        request_id: Option<String>,
    ) -> ServerMessage {
        let mut error = LiveError::new(subscription_id, self.code, self.message.clone());
        (error.hint, error.position) = (self.hint.clone(), self.position);
        error.request_id = request_id;
        ServerMessage::Error(error)
    }
}

impl From<LoadError> for SubscriptionFailure {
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

impl From<kalam_store::Error> for SubscriptionFailure {
    fn from(error: kalam_store::Error) -> Self {
        LoadError::from(error).into()
    }
}

impl From<kalam_sql::Error> for SubscriptionFailure {
    fn from(error: kalam_sql::Error) -> Self {
        let code = match error.code() {
            ErrorCode::Unsupported => LiveErrorCode::Unsupported,
            _ => LiveErrorCode::InvalidSql,
        };
        let mut fields = ErrorFields::default();
        error.fill(&mut fields);
        Self {
            hint: error.hint().map(str::to_owned),
            position: fields.position,
            needs_re_execution: matches!(error, kalam_sql::Error::NotRowByRow(_)),
            ..Self::new(code, error.to_string())
        }
    }
}

impl From<DerivedFailure> for SubscriptionFailure {
    fn from(failure: DerivedFailure) -> Self {
        Self {
            hint: failure.hint,
            ..Self::new(failure.code, failure.message)
        }
    }
}

impl LoadJob {
    /// Returns whether the subscription still exists. If not, the job does not need to run.
    #[must_use]
    pub fn is_needed(&self) -> bool {
        self.cancellation.strong_count() > 0
    }

    /// Returns whether the job starts or resumes a subscription for its client. A cluster member must catch up first,
    /// because the client may have seen newer rows on another node.
    #[must_use]
    pub const fn starts_subscription(&self) -> bool {
        matches!(self.task, LoadTask::Subscribe { resync: None, .. })
    }

    /// Returns the SQL text and the parameters, if the job compiles the subscription's query.
    #[must_use]
    pub fn query(&self) -> Option<(&str, &[serde_json::Value])> {
        match &self.task {
            LoadTask::Subscribe { request, .. } => Some((&*request.sql, &request.params[..])),
            _ => None,
        }
    }

    /// Fails the subscription without running the job.
    #[must_use]
    pub fn reject(&self, message: String) -> LoadResult {
        let code = LiveErrorCode::SubscriptionLimitExceeded;
        let outcome = LoadOutcome::Failed(SubscriptionFailure::new(code, message));
        LoadResult::new(&self.client.queue, self.slot, outcome)
    }

    /// Waits until the job's account may run another load. Hold the permit while the job runs. An account that has used up
    /// its filter time catches up only once it has time again, because it would immediately fall behind again.
    pub fn turn(&self) -> impl Future<Output = Option<OwnedSemaphorePermit>> + Send + use<> {
        let ledger = self.client.limited_ledger().cloned();
        let catches_up = matches!(
            self.task,
            LoadTask::CatchUp { .. } | LoadTask::Refresh { .. }
        );
        async move {
            let ledger = ledger?;
            let behind = ledger.time_behind(Instant::now());
            if catches_up && !behind.is_zero() {
                tokio::time::sleep(behind).await;
            }
            Some(ledger.load_turn().await)
        }
    }

    #[must_use]
    pub fn cpu_share(&self) -> CpuShare {
        CpuShare(self.client.queue.ledger().cloned())
    }

    /// Returns the user whose rows the job may read.
    #[must_use]
    pub fn user(&self) -> &UserId {
        &self.client.caller.user
    }

    /// Runs the job. Blocks.
    #[must_use]
    pub fn run(self) -> LoadResult {
        let now = self.now;
        self.run_with(&|meanwhile| meanwhile(), &|| now)
    }

    /// Runs the job. Blocks. Calls `pause` every few thousand rows and while waiting for a bucket. `clock` provides the
    /// server time that is sent to the client.
    #[must_use]
    pub fn run_with(self, pause: &YieldFn<'_>, clock: &dyn Fn() -> Timestamp) -> LoadResult {
        let (queue, slot) = (Arc::clone(&self.client.queue), self.slot);
        let timer = self.start_timer();
        let mut outcome = self.work(pause, clock).unwrap_or_else(LoadOutcome::Failed);
        if let Some(timer) = timer {
            timer.finish(&mut outcome);
        }
        LoadResult::new(&queue, slot, outcome)
    }

    fn work(
        self,
        pause: &YieldFn<'_>,
        clock: &dyn Fn() -> Timestamp,
    ) -> Result<LoadOutcome, SubscriptionFailure> {
        let Self {
            live,
            client,
            slot,
            cancellation,
            task,
            now,
        } = self;
        let context = JobContext {
            live: &live,
            client: &client,
            scan_control: ScanControl {
                now,
                cancellation: &cancellation,
                pause,
                rows: Cell::new(0),
                yielded_at: Cell::new(client.limited_ledger().map(|_| Instant::now())),
            },
            clock,
        };
        // The subscription may have been removed while the job was queued.
        context.scan_control.check_cancelled()?;
        let (frames, next) = match task {
            LoadTask::Subscribe { request, resync } => {
                let outcome = context.subscribe(slot, &request, resync);
                return match (outcome, live.prepare_derived.get()) {
                    (Err(failure), Some(prepare)) if failure.needs_re_execution => {
                        context.subscribe_derived(prepare, slot, *request, resync)
                    }
                    (outcome, _) => outcome,
                };
            }
            LoadTask::Batch {
                subscriber,
                feed,
                load,
                batch_num,
            } => context.next_batch(&subscriber, &feed, load, batch_num)?,
            LoadTask::Resume {
                subscriber,
                feed,
                rest,
                batch_num,
            } => context.resume(&subscriber, &feed, *rest, batch_num)?,
            LoadTask::CatchUp {
                subscriber,
                feed,
                after,
            } => context.catch_up(&subscriber, &feed, after)?,
            LoadTask::Refresh {
                subscriber,
                feed,
                shown,
            } => context.refresh(&subscriber, &feed, &shown)?,
            LoadTask::CheckMemberships(memberships) => {
                let snapshot = context.snapshot();
                let have_changed = context.with_permissions(&snapshot, |permissions| {
                    memberships.have_changed(permissions)
                })?;
                return Ok(LoadOutcome::MembershipsChecked { have_changed });
            }
        };
        Ok(LoadOutcome::Continued { frames, next })
    }
}

/// The state that all steps of a running job share.
struct JobContext<'a> {
    live: &'a Arc<Live>,
    client: &'a ClientInfo,
    scan_control: ScanControl<'a>,
    clock: &'a dyn Fn() -> Timestamp,
}

/// The frames to send, and the subscription's next step.
type Progress = (Vec<Frame>, NextAction);

impl JobContext<'_> {
    fn snapshot(&self) -> Snapshot {
        self.live.state.published_snapshot(&self.live.store)
    }

    fn with_permissions<T>(
        &self,
        snapshot: &Snapshot,
        read: impl FnOnce(Permissions<'_>) -> Result<T, Error>,
    ) -> Result<T, LoadError> {
        Ok(read(Permissions {
            policy_cache: &self.live.state.policy_cache,
            caller: &self.client.caller,
            catalog: &self.live.catalog(),
            snapshot,
        })?)
    }

    /// Returns whether the feed's policy filter is still valid for this snapshot. The router may not have processed a
    /// membership change yet.
    fn is_policy_current(&self, feed: &Feed, view: &TableSnapshot) -> Result<bool, LoadError> {
        let (Some(policy), TableSnapshot::Stored(snapshot)) = (&feed.policy, view) else {
            return Ok(true);
        };
        self.with_permissions(snapshot, |permissions| {
            self.scan_control
                .wait(policy.agrees_with(permissions, &feed.table().def))
        })
    }

    /// Returns a current snapshot of the feed's table.
    fn table_snapshot(&self, feed: &Feed) -> Result<TableSnapshot, SubscriptionFailure> {
        let table = feed.table();
        match self.live.system_tables.get() {
            Some(poller) if is_system_table(table.def.number) => poller
                .current_rows(table, self.scan_control.now)
                .map(TableSnapshot::System)
                .map_err(|error| LoadError::SystemTable(error).into()),
            _ => Ok(TableSnapshot::Stored(self.snapshot())),
        }
    }
}
