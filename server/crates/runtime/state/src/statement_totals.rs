//! Totals per statement, as in PostgreSQL's `pg_stat_statements`. Statements that differ only in their literals share a
//! total. A cached statement keeps its [`Totals`], so that counting it takes only a few atomic additions.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use kalam_model::Timestamp;
use kalam_sql::QuotedNames;
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use crate::statement_log::{Operation, SQL_BYTES_MAX, redacted_with};

/// The number of statements at which the tenth with the least total time is evicted.
const STATEMENTS_MAX: usize = 2_000;

/// The counters of one statement's successful calls.
pub struct Totals {
    pub id: u64,
    pub operation: Operation,
    pub query: Arc<str>,
    pub since: Timestamp,
    pub calls: AtomicU64,
    pub rows: AtomicU64,
    pub total_ns: AtomicU64,
    pub max_ns: AtomicU64,
    is_evicted: AtomicBool,
}

impl Totals {
    #[inline]
    pub fn add(&self, took: Duration, rows: u64) {
        let took_ns = took.as_secs() * 1_000_000_000 + u64::from(took.subsec_nanos());
        self.calls.fetch_add(1, Relaxed);
        self.rows.fetch_add(rows, Relaxed);
        self.total_ns.fetch_add(took_ns, Relaxed);
        if took_ns > self.max_ns.load(Relaxed) {
            self.max_ns.fetch_max(took_ns, Relaxed);
        }
    }

    /// Returns false if the holder must look its totals up again.
    #[inline]
    #[must_use]
    pub fn is_listed(&self) -> bool {
        !self.is_evicted.load(Relaxed)
    }
}

type TotalsByQuery = HashMap<(Operation, Arc<str>), Arc<Totals>>;

/// The totals of a node since its start.
pub struct StatementTotals {
    by_query: Mutex<TotalsByQuery>,
    /// The totals by the hash of a [`shape`], which saves tokenizing each statement that has literals.
    by_shape: Cache<u64, Arc<Totals>>,
    hasher: RandomState,
}

impl StatementTotals {
    pub(crate) fn new() -> Self {
        Self {
            by_query: Mutex::default(),
            by_shape: Cache::new(STATEMENTS_MAX),
            hasher: RandomState::new(),
        }
    }

    /// Returns the totals of a query or write that has succeeded.
    #[must_use]
    pub fn of(&self, operation: Operation, sql: &str) -> Arc<Totals> {
        let hash = self.hasher.hash_one((operation, shape(sql)));
        if let Some(known) = self.by_shape.get(&hash).filter(|known| known.is_listed()) {
            return known;
        }
        let totals = self.of_redacted(operation, redacted_with(sql, QuotedNames::Shown).into());
        self.by_shape.insert(hash, Arc::clone(&totals));
        totals
    }

    #[must_use]
    pub fn all(&self) -> Vec<Arc<Totals>> {
        self.by_query.lock().values().cloned().collect()
    }

    fn of_redacted(&self, operation: Operation, query: Arc<str>) -> Arc<Totals> {
        let key = (operation, Arc::clone(&query));
        let id = self.hasher.hash_one(&key) >> 1;
        let mut by_query = self.by_query.lock();
        if by_query.len() >= STATEMENTS_MAX && !by_query.contains_key(&key) {
            evict(&mut by_query);
        }
        Arc::clone(by_query.entry(key).or_insert_with(|| {
            Arc::new(Totals {
                id,
                operation,
                query,
                since: Timestamp::now(),
                calls: AtomicU64::new(0),
                rows: AtomicU64::new(0),
                total_ns: AtomicU64::new(0),
                max_ns: AtomicU64::new(0),
                is_evicted: AtomicBool::new(false),
            })
        }))
    }
}

fn evict(by_query: &mut TotalsByQuery) {
    let mut times = Vec::from_iter(
        by_query
            .values()
            .map(|one| (one.total_ns.load(Relaxed), one)),
    );
    let (cheapest, ..) = times.select_nth_unstable_by_key(STATEMENTS_MAX / 10, |(time, _)| *time);
    for (_, totals) in &*cheapest {
        totals.is_evicted.store(true, Relaxed);
    }
    by_query.retain(|_, totals| totals.is_listed());
}

/// Returns the start of the SQL without its plain strings and numbers. It is only a cache key, so it may keep any literal.
fn shape(sql: &str) -> Vec<u8> {
    let (mut shape, mut rest) = (
        Vec::with_capacity(sql.len().min(SQL_BYTES_MAX)),
        sql.as_bytes(),
    );
    let is_in_name =
        |byte: &u8| byte.is_ascii_alphanumeric() || b"_$\"".contains(byte) || !byte.is_ascii();
    while shape.len() < SQL_BYTES_MAX {
        let (kept, skipped) = match rest {
            [] => break,
            // A quote in a comment does not start a string.
            [b'-', b'-', ..] | [b'/', b'*', ..] => {
                shape.extend(rest.iter().take(SQL_BYTES_MAX));
                break;
            }
            [b'\'', inside @ ..] => (
                b'?',
                inside.iter().take_while(|byte| **byte != b'\'').count() + 2,
            ),
            [b'0'..=b'9', ..] if !shape.last().is_some_and(is_in_name) => (
                b'?',
                rest.iter().take_while(|byte| byte.is_ascii_digit()).count(),
            ),
            [byte, ..] => (*byte, 1),
        };
        shape.push(kept);
        rest = rest.get(skipped..).unwrap_or_default();
    }
    shape
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_share_a_total_and_the_cheapest_totals_are_evicted() {
        let all = StatementTotals::new();
        let of = |sql: &str| all.of(Operation::Statement, sql);
        let costly = of("SELECT 'a', b FROM t1 WHERE c = 1");
        costly.add(Duration::from_secs(1), 1);
        assert_eq!(of("SELECT 'it''s', b FROM t1 WHERE c = 23.5").id, costly.id);
        let cheap = of("SELECT 'a', b FROM t2 WHERE c = 1");
        assert_ne!(cheap.id, costly.id);
        for number in 0..2 * STATEMENTS_MAX {
            of(&format!("SELECT c{number}")).add(Duration::from_millis(1), 0);
        }
        assert!(costly.is_listed() && !cheap.is_listed());
        assert!(all.all().len() <= STATEMENTS_MAX);
    }
}
