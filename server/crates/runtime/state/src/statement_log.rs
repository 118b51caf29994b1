//! This node's log of failed and slow statements, subscriptions and sign-ins. Adding an entry only changes memory. The engine
//! saves the log in the background.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::mem::{replace, take};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kalam_link_core::diagnostics::ErrorKind;
use kalam_model::{Timestamp, UserId};
use kalam_sql::QuotedNames;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// The text that is logged for SQL that the parser did not understand. A password could be anywhere in such SQL, even
/// without quotes.
pub const NOT_PARSED: &str = "(not parsed)";

/// The length at which a logged statement is truncated.
pub const SQL_BYTES_MAX: usize = 2_048;

/// The length at which the reason of a failure is truncated.
const REASON_BYTES_MAX: usize = 512;

/// The capacity of each of the two queues of a [`Pool`].
const QUEUE_ENTRIES_MAX: usize = 2_500;

/// The number of each source's entries that a flood from another source cannot evict.
const LATEST_PER_SOURCE: usize = 20;

/// The number of saved entries at which the file is rewritten without the evicted ones. It is twice the log's capacity.
const SAVED_ENTRIES_MAX: usize = 8 * QUEUE_ENTRIES_MAX;

/// The work that an entry is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Operation {
    Statement,
    Subscription,
    /// A run of a live query that cannot be evaluated row by row.
    ReExecution,
    SignIn,
}

impl Operation {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Statement => "statement",
            Self::Subscription => "subscription",
            Self::ReExecution => "re-execution",
            Self::SignIn => "sign-in",
        }
    }
}

/// A failed or slow operation, without its literals and parameter values.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogEntry {
    /// The position in the log, which the log assigns.
    #[serde(skip)]
    pub id: u64,
    pub at: Timestamp,
    pub operation: Operation,
    /// `None` for a sign-in with an unknown name, which could be a password.
    pub user: Option<UserId>,
    /// The user that `user` has impersonated.
    pub as_user: Option<UserId>,
    /// The client of a sign-in.
    pub address: Option<IpAddr>,
    pub sql: Option<String>,
    pub code: Option<String>,
    /// The part of the error that cannot contain a value.
    pub reason: Option<String>,
    pub request_id: Option<String>,
    /// The duration of a slow operation, or `None` for a failure.
    pub slow: Option<Duration>,
}

/// The party that causes an entry.
#[derive(PartialEq, Eq, Hash)]
enum Source {
    Account(Option<UserId>),
    /// An IPv4 address or an IPv6 /64.
    Network(u128),
}

impl LogEntry {
    #[must_use]
    pub fn new(operation: Operation, user: Option<&UserId>) -> Self {
        Self {
            id: 0,
            at: Timestamp::now(),
            operation,
            user: user.cloned(),
            as_user: None,
            address: None,
            sql: None,
            code: None,
            reason: None,
            request_id: None,
            slow: None,
        }
    }

    fn users(&self) -> impl Iterator<Item = &UserId> {
        self.user.iter().chain(&self.as_user)
    }

    fn source(&self) -> Source {
        match self.address.map(|address| address.to_canonical()) {
            None => Source::Account(self.user.clone()),
            Some(IpAddr::V4(address)) => Source::Network(address.to_ipv6_mapped().to_bits()),
            Some(IpAddr::V6(address)) => Source::Network(address.to_bits() & (u128::MAX << 64)),
        }
    }
}

/// The log of a node.
#[derive(Default)]
pub struct StatementLog {
    entries: Mutex<Entries>,
    slow_threshold: OnceLock<Duration>,
    /// The lock that is held while the log is checked for purged users, or saved.
    pub maintenance: Mutex<()>,
    /// The signal that there is something to save.
    pub changed: Notify,
}

/// The entries, and the progress of their maintenance.
#[derive(Default)]
struct Entries {
    /// Sign-ins have the second pool, so that a client without an account evicts no statement.
    pools: [Pool; 2],
    next_id: u64,
    /// The entries below this id belong to no purged user.
    checked_until: u64,
    saved_until: u64,
    /// The number of entries in the file, including evicted ones.
    saved: usize,
    needs_rewrite: bool,
}

/// The entries that the file lacks.
pub struct Unsaved {
    pub entries: Vec<Arc<LogEntry>>,
    /// Whether the entries replace the file's content.
    pub is_rewrite: bool,
}

/// Two queues of entries by id. Each source has only its latest entries in the first, so a flood passes through the second.
#[derive(Default)]
struct Pool {
    latest: BTreeMap<u64, Arc<LogEntry>>,
    earlier: BTreeMap<u64, Arc<LogEntry>>,
    /// The ids in `latest`, oldest first. No list is empty.
    by_source: HashMap<Source, VecDeque<u64>>,
}

impl StatementLog {
    /// Enables the entries of slow operations. Only the first call has an effect.
    pub fn set_slow_threshold(&self, threshold: Duration) {
        self.slow_threshold.get_or_init(|| threshold);
    }

    #[inline]
    #[must_use]
    pub fn is_slow(&self, took: Duration) -> bool {
        self.slow_threshold.get().is_some_and(|min| took >= *min)
    }

    pub fn push(&self, mut entry: LogEntry) {
        let truncated =
            |text: String| text[..text.floor_char_boundary(REASON_BYTES_MAX)].to_owned();
        entry.reason = entry.reason.map(truncated);
        let mut entries = self.entries.lock();
        entry.id = entries.next_id;
        entries.insert(Arc::new(entry));
        self.changed.notify_one();
    }

    /// Returns the entries, oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<LogEntry>> {
        self.entries.lock().since(0)
    }

    /// Removes the entries of the users who are purged.
    pub fn erase(&self, is_purged: impl Fn(&UserId) -> bool) {
        let is_erased = |entry: &Arc<LogEntry>| entry.users().any(&is_purged);
        let entries = &mut *self.entries.lock();
        // The file also has evicted entries.
        entries.needs_rewrite |= entries.saved > 0;
        self.changed.notify_one();
        if entries.range(0).any(is_erased) {
            let all = entries.since(0);
            entries.pools = Default::default();
            for entry in all.into_iter().filter(|entry| !is_erased(entry)) {
                entries.insert(entry);
            }
        }
    }

    /// Returns the users of the entries since the last call. A statement can fail after its user's purge.
    pub fn take_unchecked_users(&self) -> BTreeSet<UserId> {
        let entries = &mut *self.entries.lock();
        let from = replace(&mut entries.checked_until, entries.next_id);
        let users = entries.range(from).flat_map(|entry| entry.users());
        users.cloned().collect()
    }

    /// Reports that any user may have been purged.
    pub fn recheck_users(&self) {
        let entries = &mut *self.entries.lock();
        entries.checked_until = 0;
        entries.needs_rewrite |= entries.saved > 0;
        self.changed.notify_one();
    }

    /// Returns the entries to save, and counts them as saved.
    pub fn take_unsaved(&self) -> Unsaved {
        let entries = &mut *self.entries.lock();
        let is_rewrite = take(&mut entries.needs_rewrite) || entries.saved > SAVED_ENTRIES_MAX;
        if is_rewrite {
            (entries.saved, entries.saved_until) = (0, 0);
        }
        let from = replace(&mut entries.saved_until, entries.next_id);
        let unsaved = entries.since(from);
        entries.saved += unsaved.len();
        Unsaved {
            entries: unsaved,
            is_rewrite,
        }
    }

    /// Reports that the file is incomplete or damaged.
    pub fn request_rewrite(&self) {
        self.entries.lock().needs_rewrite = true;
        self.changed.notify_one();
    }
}

impl Entries {
    fn insert(&mut self, entry: Arc<LogEntry>) {
        self.next_id = self.next_id.max(entry.id + 1);
        self.pools[usize::from(entry.operation == Operation::SignIn)].insert(entry);
    }

    fn range(&self, from: u64) -> impl Iterator<Item = &Arc<LogEntry>> {
        let queues = self
            .pools
            .iter()
            .flat_map(|pool| [&pool.latest, &pool.earlier]);
        queues.flat_map(move |queue| queue.range(from..).map(|(_, entry)| entry))
    }

    fn since(&self, from: u64) -> Vec<Arc<LogEntry>> {
        let mut found = Vec::from_iter(self.range(from).cloned());
        found.sort_by_key(|entry| entry.id);
        found
    }
}

impl Pool {
    fn insert(&mut self, entry: Arc<LogEntry>) {
        let own = self.by_source.entry(entry.source()).or_default();
        own.push_back(entry.id);
        self.latest.insert(entry.id, entry);
        if own.len() > LATEST_PER_SOURCE {
            let displaced = own.pop_front().and_then(|id| self.latest.remove_entry(&id));
            self.earlier.extend(displaced);
            if self.earlier.len() > QUEUE_ENTRIES_MAX {
                self.earlier.pop_first();
            }
        } else if self.latest.len() > QUEUE_ENTRIES_MAX
            && let Some((_, oldest)) = self.latest.pop_first()
            && let Some(ids) = self.by_source.get_mut(&oldest.source())
        {
            ids.pop_front();
            if ids.is_empty() {
                self.by_source.remove(&oldest.source());
            }
        }
    }
}

/// Returns the words that stand for an error whose message could quote a value, such as "division by zero".
#[must_use]
pub fn kind_name(kind: ErrorKind) -> String {
    let mut words = String::new();
    for letter in format!("{kind:?}").chars() {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}

/// Returns an id for a failure whose request has no unique id.
#[must_use]
pub fn new_request_id() -> Option<String> {
    getrandom::u64().ok().map(|id| format!("{id:016x}"))
}

/// Returns the loggable text of SQL that the parser has accepted as a query or a write.
#[must_use]
pub fn redacted(sql: &str) -> String {
    redacted_with(sql, QuotedNames::Hidden)
}

/// Works like [`redacted`] for SQL that names a missing table.
#[must_use]
pub fn redacted_without_quoted_names(sql: &str) -> String {
    redacted_with(sql, QuotedNames::AllHidden)
}

pub(crate) fn redacted_with(sql: &str, quoted: QuotedNames) -> String {
    // Only the start is tokenized, unless it ends inside a string.
    let start = &sql[..sql.floor_char_boundary(2 * SQL_BYTES_MAX)];
    let redact = |text: &str| kalam_sql::redact_literals(text, usize::MAX, quoted);
    let text = match redact(start) {
        Some(text) if start.len() < sql.len() => Some(text + "…"),
        text => text.or_else(|| redact(sql)),
    };
    truncated_sql(text.as_deref().unwrap_or(NOT_PARSED))
}

/// Truncates redacted SQL to [`SQL_BYTES_MAX`].
#[must_use]
pub fn truncated_sql(text: &str) -> String {
    let start = &text[..text.floor_char_boundary(SQL_BYTES_MAX)];
    [start, if start.len() < text.len() { "…" } else { "" }].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(log: &StatementLog, user: &str) {
        log.push(LogEntry::new(
            Operation::Statement,
            UserId::new(user).as_ref(),
        ));
    }

    #[test]
    fn a_purge_rewrites_the_file_even_if_its_entries_are_evicted() {
        let log = StatementLog::default();
        fail(&log, "ann");
        assert!(!log.take_unsaved().is_rewrite);
        for number in 0..QUEUE_ENTRIES_MAX {
            fail(&log, &format!("user{number}"));
        }
        assert_eq!(log.all()[0].id, 1);
        log.erase(|user| user.as_str() == "ann");
        assert!(log.take_unsaved().is_rewrite);
    }

    #[test]
    fn a_flood_is_bounded_and_keeps_the_latest_entries_of_others() {
        let (log, mut lines) = (StatementLog::default(), 0);
        fail(&log, "ann");
        for number in 0..30_000_u32 {
            fail(&log, "bot");
            log.push(LogEntry {
                address: Some(IpAddr::from(number.to_be_bytes())),
                ..LogEntry::new(Operation::SignIn, UserId::new("ann").as_ref())
            });
            let unsaved = log.take_unsaved();
            lines = unsaved.entries.len() + if unsaved.is_rewrite { 0 } else { lines };
            assert!(lines <= SAVED_ENTRIES_MAX + 2);
        }
        assert_eq!(log.all()[0].id, 0);
        assert_eq!(
            log.all().len(),
            1 + LATEST_PER_SOURCE + 2 * QUEUE_ENTRIES_MAX
        );
        assert_eq!(
            log.entries.lock().pools[1].by_source.len(),
            QUEUE_ENTRIES_MAX
        );
    }
}
