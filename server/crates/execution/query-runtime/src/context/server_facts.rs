//! Information that the server passes to the executor for use in system tables.

use std::collections::VecDeque;
use std::sync::Arc;

use kalam_backup::ShippingStatus;
use kalam_model::Timestamp;
use parking_lot::Mutex;

/// The server's version, settings, recent log lines and recent metrics, as shown in system tables.
#[derive(Clone, Debug, Default)]
pub struct ServerFacts {
    pub version: String,
    pub started_at: Timestamp,
    /// The URL of the listening socket.
    pub url: String,
    pub hostname: Option<String>,
    pub machine_memory_bytes: Option<u64>,
    pub settings: Vec<SettingRow>,
    pub log: RingBuffer<LogLine>,
    pub metrics: RingBuffer<MetricsSample>,
    pub mail: Arc<Mutex<MailStats>>,
    pub shipping: Arc<ShippingStatus>,
}

/// The outcomes of this node's account mail since it started.
#[derive(Clone, Debug, Default)]
pub struct MailStats {
    pub sent: u64,
    pub discarded: u64,
    /// The number of mails that have failed, and that will be tried again.
    pub retrying: u64,
    /// The reason for the last failed attempt, which contains no address.
    pub last_error: String,
}

/// One row of `system.settings`. It never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingRow {
    pub name: String,
    pub value: String,
    pub description: String,
    pub category: String,
    /// The source of the value: `default`, `file`, `environment` or `flag`.
    pub origin: String,
}

/// One row of `system.server_logs`.
#[derive(Debug)]
pub struct LogLine {
    pub at: Timestamp,
    pub level: &'static str,
    pub thread: Option<String>,
    pub target: &'static str,
    pub line: Option<u32>,
    pub message: String,
}

/// One row of `system.metrics`. Rates and latencies cover the time since the previous sample.
#[derive(Debug)]
pub struct MetricsSample {
    pub at: Timestamp,
    pub writes_per_second: f64,
    pub requests_per_second: f64,
    /// The 50th, 95th and 99th percentiles, or `None` if there were no requests.
    pub latency_ms: [Option<f64>; 3],
    pub subscriptions: usize,
    pub sockets: usize,
    pub memory_bytes: Option<u64>,
    pub disk_bytes: Option<u64>,
    /// The CPU usage of the process, where 100 is one core.
    pub cpu_percent: Option<f64>,
}

/// A ring buffer of the most recent entries, numbered in order. Clones share the buffer.
#[derive(Debug)]
pub struct RingBuffer<T>(Arc<Mutex<VecDeque<(u64, T)>>>);

impl<T> RingBuffer<T> {
    const ENTRIES_MAX: usize = 1_000;

    pub fn push(&self, entry: T) {
        let mut entries = self.0.lock();
        let number = entries.back().map_or(1, |(last, _)| last + 1);
        if entries.len() == Self::ENTRIES_MAX {
            entries.pop_front();
        }
        entries.push_back((number, entry));
    }

    /// Calls `read` with the number and value of each entry, oldest first.
    pub(crate) fn map<R>(&self, read: impl Fn(u64, &T) -> R) -> Vec<R> {
        self.0
            .lock()
            .iter()
            .map(|(number, entry)| read(*number, entry))
            .collect()
    }
}

impl<T> Clone for RingBuffer<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Default for RingBuffer<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}
