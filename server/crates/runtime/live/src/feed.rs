//! A feed: one live query on one slice, shared by all subscriptions to that query. It determines how each row change
//! affects the query's result.

pub(crate) mod encode_ack_and_window;
pub(crate) mod limit_window;
pub(crate) mod outbound_queue;
pub(crate) mod polled_rows;
pub(crate) mod read_snapshot_or_changes;
pub(crate) mod row_deltas;
pub(crate) mod row_object;
pub(crate) mod row_security;
pub(crate) mod sent_rows;

use std::hash::Hash;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use kalam_link_core::codec::{ChangeBody, ChangeParts, RowEncoder, encode_json};
use kalam_link_core::message::{ChangeReason, ChangeType, SKIP_UNCHANGED_HINT, SubscribeOptions};
use kalam_link_core::{BytesEncoding, DataType, SubscriptionId, Value};
use kalam_model::{Change, ChangeKind, PolicyFilter, Restriction, Row, SeqId, Timestamp};
use kalam_sql::{LiveQuery, Predicate};
use kalam_state::{Catalog, Table};
use kalam_store::Slice;
use parking_lot::Mutex;

use crate::ledger::TimeCharge;
use outbound_queue::{ConnQueue, LargeChangeCharge, Slot};
use polled_rows::is_system_table;
use row_deltas::{RowVersion, VersionedDelta};
use row_object::RowObject;
use row_security::FeedPolicy;
use sent_rows::SentRows;

/// The projection and order of a query, without its filter and limit. Feeds that agree on them share one instance.
#[derive(Debug)]
pub(crate) struct QueryShape {
    pub(crate) table: Arc<Table>,
    /// The query without its filter and limit.
    pub(crate) query: LiveQuery,
    row: RowEncoder,
    /// The encoder for the primary key, which is all that remains of a row that was deleted earlier.
    key: RowEncoder,
    /// Whether rows have a BYTES column. If not, all clients share one encoding of each change.
    has_bytes: bool,
    has_arrays: bool,
}

impl QueryShape {
    pub(crate) fn new(table: &Arc<Table>, query: &LiveQuery) -> Self {
        let names = |columns: &[usize]| {
            RowEncoder::new(
                columns
                    .iter()
                    .map(|index| query.projection.name(&table.def, *index)),
            )
        };
        let key: Vec<usize> = table.def.key_indexes().collect();
        let mut carried = query.carried.iter();
        let has_bytes =
            carried.any(|index| query.projection.data_type(&table.def, *index) == DataType::Bytes);
        let mut query = query.clone();
        query.predicate = None;
        query.limit = None;
        Self {
            table: Arc::clone(table),
            row: names(&query.carried),
            key: names(&key),
            has_bytes,
            has_arrays: query
                .carried
                .iter()
                .any(|index| query.projection.element_type(&table.def, *index).is_some()),
            query,
        }
    }

    /// Returns the parts of a query that determine its shape.
    pub(crate) fn identity(query: &LiveQuery) -> impl Hash + Eq {
        (&query.selected, &query.projection, &query.order_by)
    }

    pub(crate) fn matches_query(&self, query: &LiveQuery) -> bool {
        Self::identity(&self.query) == Self::identity(query)
    }

    /// Appends the values of the select list's expressions to a row of the table. Call it only for a row that the
    /// subscriber may see, because an error reveals something about the row (I16).
    pub(crate) fn add_computed(&self, row: &mut Row, seq: SeqId) -> Result<(), kalam_sql::Error> {
        self.query.projection.extend(&mut row.0, seq)
    }

    /// Frees the values of a row that are not sent. The row must have its computed values.
    pub(crate) fn clear_unsent(&self, row: &mut Row) {
        for (position, value) in row.0.iter_mut().enumerate() {
            if value.heap_bytes() > 0 && !self.query.carried.contains(&position) {
                *value = Value::Null;
            }
        }
    }

    /// Returns the change with the computed values of the row versions that `effect` sends.
    pub(crate) fn with_computed(
        &self,
        change: &Arc<Change>,
        effect: ResultChange,
    ) -> Result<Arc<Change>, kalam_sql::Error> {
        if !self.query.projection.has_computed() {
            return Ok(Arc::clone(change));
        }
        let mut change = Change::clone(change);
        if let ChangeKind::Update { old, old_seq, .. } | ChangeKind::Delete { old, old_seq } =
            &mut change.kind
            && !matches!(effect, ResultChange::Insert { .. })
        {
            self.add_computed(old, *old_seq)?;
        }
        if let ChangeKind::Update { new, .. } | ChangeKind::Insert { new } = &mut change.kind
            && !matches!(effect, ResultChange::Delete { .. })
        {
            self.add_computed(new, change.seq)?;
        }
        Ok(Arc::new(change))
    }

    /// Encodes a row that has its computed values.
    pub(crate) fn append_row(
        &self,
        bytes: BytesEncoding,
        row: &Row,
        seq: SeqId,
        out: &mut Vec<u8>,
    ) {
        if self.has_arrays {
            let (projection, def) = (&self.query.projection, &self.table.def);
            let columns = self.query.carried.iter().map(|at| {
                (
                    projection.name(def, *at),
                    &row.0[*at],
                    projection.element_type(def, *at).is_some(),
                )
            });
            let object = RowObject {
                columns,
                seq,
                bytes,
            };
            return out.extend_from_slice(encode_json(&object).as_bytes());
        }
        let values = self.query.carried.iter().map(|index| &row.0[*index]);
        self.append(&self.row, bytes, values, seq, out);
    }

    /// Returns the delta between two rows that have their computed values, if it is worth one.
    pub(crate) fn delta(
        &self,
        bytes: BytesEncoding,
        old: RowVersion<'_>,
        new: RowVersion<'_>,
        seq: SeqId,
    ) -> Option<Arc<VersionedDelta>> {
        let columns = self.query.carried.iter().copied();
        VersionedDelta::between(old, new, seq, columns, |row, seq| {
            let mut out = Vec::new();
            self.append_row(bytes, row, seq, &mut out);
            String::from_utf8(out).expect("JSON is written as UTF-8")
        })
    }

    /// Encodes the old values of a delete of which only the primary key is known.
    pub(crate) fn append_key(
        &self,
        bytes: BytesEncoding,
        key: &[Value],
        seq: SeqId,
        out: &mut Vec<u8>,
    ) {
        self.append(&self.key, bytes, key.iter(), seq, out);
    }

    fn append<'v>(
        &self,
        encoder: &RowEncoder,
        bytes: BytesEncoding,
        values: impl Iterator<Item = &'v Value>,
        seq: SeqId,
        out: &mut Vec<u8>,
    ) {
        if self.converts(bytes) {
            let values: Vec<_> = values.map(|cell| bytes.apply(cell)).collect();
            encoder.append(values.iter().map(|cell| &**cell), seq, out);
        } else {
            encoder.append(values, seq, out);
        }
    }

    /// Returns whether rows in this encoding can differ from rows in the default encoding.
    fn converts(&self, bytes: BytesEncoding) -> bool {
        self.has_bytes && bytes == BytesEncoding::Base64
    }
}

/// The identity of a feed. Subscriptions with equal keys get the same rows in the same form.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FeedKey {
    pub(crate) slice: Arc<Slice>,
    pub(crate) schema_version: u32,
    /// Whether policies apply. It is separate from `text`, so that no query text can make a restricted caller share an
    /// unrestricted feed.
    pub(crate) has_policy: bool,
    /// The SQL, the parameters as a JSON array and, if the query or its rows depend on it, the user. NUL characters
    /// separate them.
    pub(crate) text: Arc<str>,
}

/// A live query on a slice. There can be a million feeds, each with its own query text, so this holds nothing that can
/// be shared or derived.
pub(crate) struct Feed {
    pub(crate) key: FeedKey,
    pub(crate) shape: Arc<QueryShape>,
    /// The WHERE clause. `None` matches every row.
    pub(crate) predicate: Option<Predicate>,
    /// The row-level security state, if policies restrict the rows. All subscribers are then the same user.
    pub(crate) policy: Option<Box<FeedPolicy>>,
    /// The LIMIT, if the query is a window.
    pub(crate) limit: Option<u16>,
    /// The length of the SQL at the start of the key's text.
    pub(crate) sql_bytes: u32,
    pub(crate) subscribers: Mutex<Subscribers>,
}

/// The subscribers of a feed. Each stores its own position, so that removing one of a hundred thousand takes constant
/// time.
#[derive(Default)]
pub(crate) struct Subscribers(Vec<Arc<Subscriber>>);

impl Subscribers {
    pub(crate) fn add(&mut self, subscriber: &Arc<Subscriber>) {
        subscriber.position.store(self.0.len(), Ordering::Relaxed);
        if self.0.is_empty() {
            // Most distinct queries only ever have one subscriber.
            self.0.reserve_exact(1);
        }
        self.0.push(Arc::clone(subscriber));
    }

    /// Removes a subscriber, which must have been added. Returns true if it was the last one.
    pub(crate) fn remove(&mut self, subscriber: &Subscriber) -> bool {
        let position = subscriber.position.load(Ordering::Relaxed);
        self.0.swap_remove(position);
        if let Some(moved) = self.0.get(position) {
            moved.position.store(position, Ordering::Relaxed);
        }
        // Shrinking is worthwhile only when much capacity is unused.
        if self.0.capacity() > 4 * self.0.len().max(16) {
            self.0.shrink_to(self.0.len() * 2);
        }
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Subscriber>> {
        self.0.iter()
    }
}

/// The phase of a subscription, as shown in `system.live`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Status {
    Loading,
    Live,
    CatchingUp,
}

impl Status {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Loading => "loading",
            Self::Live => "live",
            Self::CatchingUp => "catching_up",
        }
    }
}

/// The state of a subscription that its feed and its connection share.
pub(crate) struct Subscriber {
    pub(crate) queue: Arc<ConnQueue>,
    pub(crate) slot: Slot,
    pub(crate) id: SubscriptionId,
    pub(crate) created_at: Timestamp,
    pub(crate) options: SubscribeOptions,
    pub(crate) sent_rows: SentRows,
    /// The position in the feed's `Subscribers`, which maintains it.
    position: AtomicUsize,
    status: AtomicU8,
    last_seq: AtomicU64,
    changes: AtomicU64,
    /// The time of the last change in Unix milliseconds, or 0 before the first.
    updated_ms: AtomicU64,
}

impl Subscriber {
    pub(crate) fn new(
        queue: Arc<ConnQueue>,
        slot: Slot,
        id: SubscriptionId,
        options: SubscribeOptions,
        created_at: Timestamp,
    ) -> Self {
        Self {
            queue,
            slot,
            id,
            created_at,
            options,
            sent_rows: SentRows::default(),
            position: AtomicUsize::new(0),
            status: AtomicU8::new(Status::Loading as u8),
            last_seq: AtomicU64::new(0),
            changes: AtomicU64::new(0),
            updated_ms: AtomicU64::new(0),
        }
    }

    pub(crate) fn set_status(&self, status: Status) {
        self.status.store(status as u8, Ordering::Relaxed);
    }

    pub(crate) fn status(&self) -> Status {
        match self.status.load(Ordering::Relaxed) {
            0 => Status::Loading,
            1 => Status::Live,
            _ => Status::CatchingUp,
        }
    }

    /// Records that everything up to `seq` has been sent.
    pub(crate) fn sent(&self, seq: SeqId) {
        self.last_seq.store(seq.0, Ordering::Relaxed);
    }

    pub(crate) fn changed(&self, now: Timestamp) {
        self.changes.fetch_add(1, Ordering::Relaxed);
        self.updated_ms.store(now.unix_ms(), Ordering::Relaxed);
    }

    pub(crate) fn last_seq(&self) -> SeqId {
        SeqId(self.last_seq.load(Ordering::Relaxed))
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    pub(crate) fn updated_ms(&self) -> Option<u64> {
        Some(self.updated_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0)
    }

    /// Returns the id that `system.live` and KILL LIVE QUERY use.
    pub(crate) fn live_id(&self) -> String {
        format!("{}-{}", self.queue.connection(), self.slot)
    }
}

impl Feed {
    pub(crate) fn table(&self) -> &Arc<Table> {
        &self.shape.table
    }

    pub(crate) fn sql(&self) -> &str {
        &self.key.text[..self.sql_bytes as usize]
    }

    /// Decodes the parameters. This fails if they are nested more deeply than the JSON parser allows.
    pub(crate) fn params(&self) -> serde_json::Result<Vec<serde_json::Value>> {
        let after_sql = &self.key.text[self.sql_bytes as usize + 1..];
        let (params, _) = after_sql.split_once('\0').unwrap_or((after_sql, ""));
        serde_json::from_str(params)
    }

    /// Returns how a row change affects the query's result, if at all. An error comes from evaluating the query's
    /// filter.
    pub(crate) fn evaluate(
        &self,
        change: &Change,
    ) -> Result<Option<ResultChange>, kalam_sql::Error> {
        Ok(match &change.kind {
            ChangeKind::Insert { new } => self
                .matches(new, change.seq)?
                .then_some(ResultChange::Insert { reason: None }),
            ChangeKind::Delete { old, old_seq } => self
                .matches(old, *old_seq)?
                .then_some(ResultChange::Delete { reason: None }),
            // Both versions are checked, because an update can move a row into or out of the filter (I6). A reason
            // would reveal that the other version exists, so there is none if that version is hidden (I16).
            ChangeKind::Update { old, new, old_seq } => {
                match (self.matches(old, *old_seq)?, self.matches(new, change.seq)?) {
                    (true, true) if self.skips_update(old, new) => None,
                    (true, true) => Some(ResultChange::Update),
                    (true, false) => Some(ResultChange::Delete {
                        reason: self.is_visible(new).then_some(ChangeReason::LeftFilter),
                    }),
                    (false, true) => Some(ResultChange::Insert {
                        reason: self.is_visible(old).then_some(ChangeReason::EnteredFilter),
                    }),
                    (false, false) => None,
                }
            }
        })
    }

    /// Returns whether the subscribers have opted out of an update. A window, an order and an expression can depend on
    /// the row's seq, so their queries receive every update.
    fn skips_update(&self, old: &Row, new: &Row) -> bool {
        let query = &self.shape.query;
        self.sql().ends_with(SKIP_UNCHANGED_HINT)
            && !self.is_window()
            && query.order_by.is_empty()
            && !query.projection.has_computed()
            && query
                .carried
                .iter()
                .all(|at| old.0.get(*at) == new.0.get(*at))
    }

    /// Returns whether a row is in the result. The query's filter never sees a row that the policies hide (I16).
    pub(crate) fn matches(&self, row: &Row, seq: SeqId) -> Result<bool, kalam_sql::Error> {
        if !self.is_visible(row) {
            return Ok(false);
        }
        self.predicate
            .as_ref()
            .map_or(Ok(true), |predicate| predicate.matches(&row.0, seq))
    }

    /// Returns the columns that [`matches`](Self::matches) reads, possibly with duplicates.
    pub(crate) fn filter_columns(&self) -> impl Iterator<Item = usize> {
        let of_policy = self.policy_filter().into_iter();
        let of_policy = of_policy.flat_map(|filter| filter.columns().iter().copied());
        of_policy.chain(self.predicate.iter().flat_map(Predicate::columns))
    }

    /// Returns the per-column restrictions of the query's filter.
    pub(crate) fn restrictions(&self) -> Vec<Restriction> {
        let predicate = self.predicate.as_ref();
        predicate.map_or_else(Vec::new, |predicate| {
            predicate.restrictions(&self.table().def)
        })
    }

    /// Returns whether routing a change to the feed can cost more than one comparison.
    pub(crate) fn evaluates_expressions(&self) -> bool {
        self.policy.is_some() || self.has_own_expressions()
    }

    fn has_own_expressions(&self) -> bool {
        self.shape.query.projection.has_computed()
            || !self.predicate.as_ref().is_none_or(Predicate::is_equality)
    }

    /// Starts to charge the time of the query's expressions to a subscriber. Returns `None` if no subscriber has time left.
    pub(crate) fn charge_time(&self) -> Option<TimeCharge> {
        if !self.has_own_expressions() {
            return Some(TimeCharge::default());
        }
        TimeCharge::start(self.subscribers.lock().iter().map(|own| own.queue.ledger()))
    }

    /// Leaves a change to be read from storage instead of evaluating it. A change to a hidden row causes nothing (I16).
    pub(crate) fn postpone(&self, change: &Change) {
        let is_visible = match &change.kind {
            ChangeKind::Insert { new: row } | ChangeKind::Delete { old: row, .. } => {
                self.is_visible(row)
            }
            ChangeKind::Update { old, new, .. } => self.is_visible(old) || self.is_visible(new),
        };
        if is_visible {
            self.overflow();
        }
    }

    /// Returns whether the policies allow a row.
    pub(crate) fn is_visible(&self, row: &Row) -> bool {
        // A feed's policy filter is in memory, so it cannot fail.
        self.policy_filter()
            .is_none_or(|policy_filter| matches!(policy_filter.allows(&row.0), Ok(true)))
    }

    /// Returns whether the policies read columns outside the primary key. An update can then hide a row, and a
    /// tombstone does not show whether its row was visible.
    pub(crate) fn can_hide_rows(&self) -> bool {
        self.policy
            .as_ref()
            .is_some_and(|policy| !policy.is_key_only)
    }

    pub(crate) fn policy_filter(&self) -> Option<&Arc<PolicyFilter>> {
        self.policy.as_ref().map(|policy| &policy.filter)
    }

    /// Returns whether the feed was closed because its user's memberships changed.
    pub(crate) fn is_outdated(&self) -> bool {
        self.policy.as_deref().is_some_and(FeedPolicy::is_outdated)
    }

    /// Makes all subscribers read their missed changes from storage.
    pub(crate) fn overflow(&self) {
        for subscriber in self.subscribers.lock().iter() {
            subscriber.queue.overflow(subscriber.slot);
        }
    }

    /// Returns whether the table still exists with the feed's schema version.
    pub(crate) fn is_current(&self, catalog: &Catalog) -> bool {
        let number = self.key.slice.table();
        is_system_table(number)
            || catalog
                .table_by_number(number)
                .is_some_and(|table| table.def.schema_version <= self.key.schema_version)
    }

    /// Returns whether the query has a LIMIT. The server maintains such a window, while any other result follows from
    /// the changes alone.
    pub(crate) fn is_window(&self) -> bool {
        self.limit.is_some()
    }

    pub(crate) fn ttl_seconds(&self) -> Option<u32> {
        self.table().def.options.ttl_seconds
    }

    /// Returns the seq below which the rows of a STREAM table have expired.
    pub(crate) fn expired_below(&self, now: Timestamp) -> Option<SeqId> {
        let options = &self.table().def.options;
        options
            .ttl_seconds
            .map(|_| kalam_store::stream_table::floor_of(options, now))
    }
}

/// The effect of a row change on a query's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResultChange {
    Insert { reason: Option<ChangeReason> },
    Update,
    Delete { reason: Option<ChangeReason> },
}

/// A change that is queued for the subscribers of feeds with the same shape. It is encoded at most once per format, by
/// the first connection that sends it.
#[derive(Debug)]
pub(crate) struct RoutedChange {
    pub(crate) change: Arc<Change>,
    pub(crate) effect: ResultChange,
    /// Whether later changes of the same commit affect the feed.
    pub(crate) more: bool,
    shape: Arc<QueryShape>,
    bytes: usize,
    large_charge: Option<Box<LargeChangeCharge>>,
    bodies: Bodies,
    /// The encodings with base64 BYTES values. They are boxed because few tables have BYTES columns.
    base64_bodies: OnceLock<Box<Bodies>>,
}

/// The cached encodings of a change.
#[derive(Debug, Default)]
struct Bodies {
    whole: OnceLock<ChangeBody>,
    delta: OnceLock<Option<Arc<VersionedDelta>>>,
}

impl RoutedChange {
    pub(crate) fn new(
        change: Arc<Change>,
        shape: Arc<QueryShape>,
        effect: ResultChange,
        more: bool,
        large_bytes: &Arc<AtomicUsize>,
    ) -> Self {
        // The size of this struct and of the message around the rows.
        const FIXED_BYTES: usize = 160;
        let bytes = FIXED_BYTES + change.memory_bytes();
        Self {
            bytes,
            large_charge: LargeChangeCharge::new(large_bytes, bytes),
            change,
            effect,
            more,
            shape,
            bodies: Bodies::default(),
            base64_bodies: OnceLock::new(),
        }
    }

    /// Returns whether a feed with these properties would send the change as the same bytes.
    pub(crate) fn has_same_encoding(
        &self,
        shape: &Arc<QueryShape>,
        effect: ResultChange,
        more: bool,
    ) -> bool {
        Arc::ptr_eq(&self.shape, shape) && self.effect == effect && self.more == more
    }

    /// Returns the approximate memory used while the change is queued.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn seq(&self) -> SeqId {
        self.change.seq
    }

    pub(crate) fn body(&self, bytes: BytesEncoding) -> &ChangeBody {
        self.bodies(bytes).whole.get_or_init(|| self.encode(bytes))
    }

    /// Returns the change as a delta, if it is an update that is worth one.
    pub(crate) fn delta(&self, bytes: BytesEncoding) -> Option<Arc<VersionedDelta>> {
        let (ChangeKind::Update { old, new, old_seq }, ResultChange::Update) =
            (&self.change.kind, self.effect)
        else {
            return None;
        };
        let old = RowVersion::stored(old, *old_seq);
        let new = RowVersion::stored(new, self.seq());
        let encode = || self.shape.delta(bytes, old, new, self.seq());
        self.bodies(bytes).delta.get_or_init(encode).clone()
    }

    fn bodies(&self, bytes: BytesEncoding) -> &Bodies {
        if self.shape.converts(bytes) {
            self.base64_bodies.get_or_init(Box::default)
        } else {
            &self.bodies
        }
    }

    fn encode(&self, bytes: BytesEncoding) -> ChangeBody {
        let seq = self.change.seq;
        let encoded = |row: &Row, seq| {
            let mut out = Vec::new();
            self.shape.append_row(bytes, row, seq, &mut out);
            out
        };
        let (change_type, new, old, old_seq, reason) = match (&self.change.kind, self.effect) {
            (ChangeKind::Update { old, new, old_seq }, ResultChange::Update) => (
                ChangeType::Update,
                Some(encoded(new, seq)),
                Some(encoded(old, *old_seq)),
                None,
                None,
            ),
            (
                ChangeKind::Insert { new } | ChangeKind::Update { new, .. },
                ResultChange::Insert { reason },
            ) => (
                ChangeType::Insert,
                Some(encoded(new, seq)),
                None,
                None,
                reason,
            ),
            (
                ChangeKind::Delete { old, old_seq } | ChangeKind::Update { old, old_seq, .. },
                ResultChange::Delete { reason },
            ) => (
                ChangeType::Delete,
                None,
                // The old row carries the seq of the delete.
                Some(encoded(old, seq)),
                Some(*old_seq),
                reason,
            ),
            (kind, effect) => unreachable!("{effect:?} does not follow from {kind:?}"),
        };
        ChangeBody::new(&ChangeParts {
            change_type,
            new: new.as_deref(),
            old: old.as_deref(),
            seq,
            old_seq,
            reason,
        })
    }
}
