//! Loads, saves and evicts the stored results of queries. A failure only costs a reload from the server.

use super::storage::{Commit, INDEX, RESULT, StorageRequest, StorageResponse};
use super::{Now, OfflineOptions};
use crate::json::{Object, number_field};

/// The waiting work on stored results.
#[derive(Debug)]
pub(super) struct Cache {
    bytes_max: u64,
    keeps_ms: u64,
    loads: Vec<String>,
    /// The new value of each query's key, or `None` to delete it.
    changes: Vec<(String, Option<String>)>,
    /// Whether the limits are due to be enforced.
    needs_sweep: bool,
    /// Whether all results are to be evicted once the current step has finished.
    needs_clearing: bool,
    evicts_all: bool,
    step: Option<Step>,
}

/// The storage request that is next, or in flight.
#[derive(Debug)]
enum Step {
    Load(String),
    ReadIndex,
    /// The commit is taken when it starts.
    Commit(Option<Commit>),
}

impl Cache {
    pub const fn new(options: &OfflineOptions) -> Self {
        Self {
            bytes_max: options.cache_bytes,
            keeps_ms: options.cache_ms,
            loads: Vec::new(),
            changes: Vec::new(),
            needs_sweep: true,
            needs_clearing: false,
            evicts_all: false,
            step: None,
        }
    }

    pub fn load(&mut self, key: String) {
        self.loads.push(key);
    }

    /// Returns whether a result would fit if it were the only one.
    pub const fn can_hold(&self, key: &str, saved: &str) -> bool {
        (saved.len() + key.len()) as u64 <= self.bytes_max
    }

    /// Stores a result, or deletes it if there is none.
    pub fn put(&mut self, key: &str, saved: Option<String>) {
        self.changes.retain(|change| change.0 != key);
        self.changes.push((key.to_owned(), saved));
    }

    /// Deletes all results, to make room for the outbox.
    pub fn evict_all(&mut self) {
        (self.evicts_all, self.step) = (true, Some(Step::ReadIndex));
    }

    /// Deletes all results. Unlike `evict_all`, it may be called while a request is in flight.
    pub fn clear(&mut self) {
        self.changes.clear();
        self.needs_clearing = true;
    }

    pub const fn is_evicting(&self) -> bool {
        self.evicts_all
    }

    /// `identity` is `None` unless the storage is open.
    pub fn next_request(&mut self, identity: Option<&str>) -> Option<StorageRequest> {
        if self.step.is_none() && identity.is_some() && std::mem::take(&mut self.needs_clearing) {
            self.evict_all();
        }
        if self.step.is_none() {
            identity?;
            // A result that is loaded after the changes cannot be one that they delete.
            let has_change = |key: &String| self.changes.iter().any(|change| change.0 == *key);
            self.step = match self.loads.pop_if(|key| !has_change(key)) {
                Some(key) => Some(Step::Load(key)),
                None => (self.needs_sweep || !self.changes.is_empty()).then_some(Step::ReadIndex),
            };
        }
        Some(match self.step.as_mut()? {
            Step::Load(key) => StorageRequest::Scan(format!("{RESULT}{key}")),
            Step::ReadIndex => StorageRequest::Scan(INDEX.to_owned()),
            Step::Commit(commit) => StorageRequest::Commit(Commit {
                expected: Commit::expecting(identity).expected,
                ..commit.take()?
            }),
        })
    }

    /// Returns the key and the result of a finished load.
    pub fn handle(
        &mut self,
        response: StorageResponse,
        now: Now,
    ) -> Option<(String, Option<String>)> {
        match (self.step.take()?, response) {
            (Step::Load(key), StorageResponse::Entries(mut entries)) => {
                let saved = entries.pop().map(|entry| entry.1);
                return Some((key, saved.filter(|saved| !self.has_expired(saved, now))));
            }
            (Step::Load(key), _) => return Some((key, None)),
            (Step::ReadIndex, StorageResponse::Entries(index)) => {
                let commit = self.commit(index, now);
                let has_work = !commit.puts.is_empty() || !commit.deletes.is_empty();
                self.step = has_work.then_some(Step::Commit(Some(commit)));
            }
            // The failed changes may have included the deletion of revoked rows.
            (_, StorageResponse::Failed(_)) if !self.evicts_all => self.evict_all(),
            (Step::ReadIndex, _) => (self.changes, self.needs_sweep) = (Vec::new(), false),
            (Step::Commit(_), _) => {}
        }
        self.evicts_all &= self.step.is_some();
        None
    }

    /// Builds the commit that stores the changes, and then deletes the results that exceed the limits, oldest first.
    fn commit(&mut self, index: Vec<(String, String)>, now: Now) -> Commit {
        let (mut commit, changes) = (Commit::default(), std::mem::take(&mut self.changes));
        self.needs_sweep = false;
        let mut room = if self.evicts_all { 0 } else { self.bytes_max };
        let mut older = Vec::new();
        for (key, entry) in index {
            let key = key[INDEX.len()..].to_owned();
            if changes.iter().all(|change| change.0 != key) {
                let at = number_field(&entry, "at");
                older.insert(
                    older.partition_point(|(other, _, _)| *other > at),
                    (at, key, entry),
                );
            }
        }
        let mut fits = |bytes: u64| room.checked_sub(bytes).map(|left| room = left).is_some();
        let mut evicted = Vec::new();
        for (key, saved) in changes {
            match saved.filter(|saved| fits((saved.len() + key.len()) as u64)) {
                Some(saved) => {
                    let mut entry = Object::new();
                    entry.number("at", Some(now.unix_ms));
                    entry.number("bytes", Some((saved.len() + key.len()) as u64));
                    commit.puts.push((format!("{INDEX}{key}"), entry.end()));
                    commit.puts.push((format!("{RESULT}{key}"), saved));
                }
                None => evicted.push(key),
            }
        }
        for (_, key, entry) in older {
            if self.has_expired(&entry, now)
                || !fits(number_field(&entry, "bytes").unwrap_or(u64::MAX))
            {
                evicted.push(key);
            }
        }
        for key in evicted {
            commit
                .deletes
                .extend([format!("{INDEX}{key}"), format!("{RESULT}{key}")]);
        }
        commit
    }

    fn has_expired(&self, value: &str, now: Now) -> bool {
        number_field(value, "at").is_none_or(|at| at.saturating_add(self.keeps_ms) < now.unix_ms)
    }
}
