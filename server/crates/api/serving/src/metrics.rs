//! The Prometheus metrics behind `/metrics`. All handles are registered at startup, so recording a value is just an
//! addition.
//!
//! The recorder belongs to a node rather than the process, so several nodes in one process have separate metrics.

mod clock;
mod connectors;
mod disk;
mod engine_state;
mod queries;
mod raft;
mod sampler;
pub mod system_info;
pub(crate) mod text_format;

use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kalam_backup::Backups;
use kalam_engine::Engine;
use kalam_link_core::ErrorCode;
use metrics::{
    Counter, Gauge, Histogram, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram, with_local_recorder,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use parking_lot::Mutex;

pub use engine_state::EngineMetrics;
pub use sampler::Sampler;

/// One hour. Longer requests are recorded as one hour.
const LATENCY_US_MAX: u64 = 3_600_000_000;

/// Histogram buckets in seconds, from a primary key lookup up to the statement timeout.
const SECONDS_BUCKETS: [f64; 14] = [
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0, 30.0,
];

/// The values of the `route` label. A request that matches no route is counted as `none`.
const ROUTES: [&str; 33] = [
    "/livez",
    "/readyz",
    "/health",
    "/metrics",
    "/v1/openapi.json",
    "/v1/api/healthcheck",
    "/v1/api/auth/login",
    "/v1/api/auth/exchange",
    "/v1/api/auth/refresh",
    "/v1/api/auth/logout",
    "/v1/api/auth/token",
    "/v1/api/auth/me",
    "/v1/api/auth/signup",
    "/v1/api/auth/recover",
    "/v1/api/auth/confirm",
    "/v1/api/auth/guest",
    "/v1/api/auth/email",
    "/v1/api/auth/password",
    "/v1/api/auth/delete",
    "/v1/api/cluster/health",
    "/v1/api/sql",
    "/v1/api/sql/batch",
    "/v1/api/sql/describe",
    "/v1/api/agent/token",
    "/v1/api/agent/sql",
    "/v1/api/writes",
    "/v1/api/tables/{namespace}/{table}/rows",
    "/v1/api/topics/consume",
    "/v1/api/topics/ack",
    "/v1/exports/{user_id}/{export_id}",
    "/v1/ws",
    "none",
    // The Admin UI, and routes added by tests.
    "other",
];

/// The HTTP status classes.
const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// The metrics of one node.
pub struct Metrics {
    recorder: PrometheusRecorder,
    handle: PrometheusHandle,
    started: Instant,
    backups: OnceLock<Arc<Backups>>,
    counters: Counters,
    /// The latencies of the SQL requests since the last sample.
    latencies_us: Mutex<hdrhistogram::Histogram<u32>>,
}

/// The pre-registered metric handles.
struct Counters {
    routes: HashMap<&'static str, Route>,
    /// One counter per error code, indexed by its position in [`ErrorCode::ALL`].
    statements_failed: Vec<Counter>,
    statements_done: Counter,
    statements_cancelled: Counter,
    requests_running: Gauge,
    sql_seconds: Histogram,
    streams_broken: Counter,
    logins_granted: Counter,
    logins_rejected: Counter,
    connections: Gauge,
    connections_total: Counter,
    messages_in: Counter,
    messages_out: Counter,
    socket_bytes_out: Counter,
    panics: Counter,
}

/// The metrics of one HTTP route.
struct Route {
    statuses: [Counter; CLASSES.len()],
    seconds: Histogram,
}

impl Counters {
    /// Registers the metrics. A recorder must be in scope.
    fn new() -> Self {
        let failed =
            |code: &ErrorCode| counter!("kalamdb_statements_total", "code" => code.as_str());
        Self {
            routes: ROUTES
                .into_iter()
                .map(|route| (route, Route::new(route)))
                .collect(),
            statements_failed: ErrorCode::ALL.iter().map(failed).collect(),
            statements_done: counter!("kalamdb_statements_total", "code" => "OK"),
            statements_cancelled: counter!("kalamdb_sql_cancelled_total"),
            requests_running: gauge!("kalamdb_sql_running"),
            sql_seconds: histogram!("kalamdb_sql_seconds"),
            streams_broken: counter!("kalamdb_streams_broken_total"),
            logins_granted: counter!("kalamdb_logins_total", "result" => "granted"),
            logins_rejected: counter!("kalamdb_logins_total", "result" => "refused"),
            connections: gauge!("kalamdb_connections"),
            connections_total: counter!("kalamdb_connections_total"),
            messages_in: counter!("kalamdb_socket_messages_total", "direction" => "in"),
            messages_out: counter!("kalamdb_socket_messages_total", "direction" => "out"),
            socket_bytes_out: counter!("kalamdb_socket_sent_bytes_total"),
            panics: counter!("kalamdb_panics_total"),
        }
    }
}

impl Route {
    fn new(route: &'static str) -> Self {
        Self {
            statuses: CLASSES.map(|class| counter!("kalamdb_http_requests_total", "route" => route, "status" => class)),
            seconds: histogram!("kalamdb_http_request_seconds", "route" => route),
        }
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let recorder = PrometheusBuilder::new()
            .set_buckets(&SECONDS_BUCKETS)
            .expect("there is at least one bucket")
            .build_recorder();
        let counters = with_local_recorder(&recorder, || {
            describe();
            describe_resources();
            clock::describe();
            disk::describe();
            Counters::new()
        });
        Self {
            handle: recorder.handle(),
            recorder,
            started: Instant::now(),
            backups: OnceLock::new(),
            counters,
            latencies_us: Mutex::new(
                hdrhistogram::Histogram::new_with_max(LATENCY_US_MAX, 2)
                    .expect("the bounds are valid"),
            ),
        }
    }
}

impl Metrics {
    /// Registers a gauge that its owner sets.
    pub fn register_gauge(&self, name: &'static str, help: &'static str) -> Gauge {
        with_local_recorder(&self.recorder, || {
            describe_gauge!(name, help);
            gauge!(name)
        })
    }

    /// Adds the metrics of backups. Only the first call has an effect.
    pub fn include_backups(&self, backups: &Arc<Backups>) {
        self.backups.get_or_init(|| Arc::clone(backups));
    }

    /// Records a completed HTTP request.
    pub fn request(&self, route: &str, status: u16, took: Duration) {
        let Some(route) = self
            .counters
            .routes
            .get(route)
            .or_else(|| self.counters.routes.get("other"))
        else {
            return;
        };
        if let Some(counter) = route
            .statuses
            .get(usize::from(status / 100).saturating_sub(1))
        {
            counter.increment(1);
        }
        route.seconds.record(took);
    }

    /// Counts a failed statement, or a request that was rejected before any statement ran.
    pub fn statement_failed(&self, code: ErrorCode) {
        if let Some(counter) = self.counters.statements_failed.get(code as usize) {
            counter.increment(1);
        }
    }

    #[inline]
    pub fn statements_done(&self, statements: usize) {
        self.counters.statements_done.increment(statements as u64);
    }

    /// Counts a streamed result that failed after its first bytes were sent.
    pub fn stream_failed(&self, code: ErrorCode) {
        self.counters.streams_broken.increment(1);
        self.statement_failed(code);
    }

    pub fn login(&self, granted: bool) {
        if granted {
            self.counters.logins_granted.increment(1)
        } else {
            self.counters.logins_rejected.increment(1)
        }
    }

    pub(crate) fn connection_opened(&self) {
        self.counters.connections.increment(1.0);
        self.counters.connections_total.increment(1);
    }

    pub(crate) fn connection_closed(&self) {
        self.counters.connections.decrement(1.0);
    }

    #[inline]
    pub fn socket_message_in(&self) {
        self.counters.messages_in.increment(1);
    }

    #[inline]
    pub fn socket_message_out(&self) {
        self.counters.messages_out.increment(1);
    }

    #[inline]
    pub fn socket_bytes_out(&self, bytes: usize) {
        self.counters.socket_bytes_out.increment(bytes as u64);
    }

    pub fn panicked(&self) {
        self.counters.panics.increment(1);
    }

    /// Drains the histograms' raw samples into their buckets. Without this, the samples would accumulate without bound.
    pub fn run_upkeep(&self) {
        self.handle.run_upkeep();
    }

    /// Renders the body of `/metrics`.
    pub fn render(&self, engine: &Engine) -> String {
        with_local_recorder(&self.recorder, || self.measure(engine));
        let mut text = self.handle.render();
        if let Some(cluster) = engine.cluster() {
            raft::render(cluster, &mut text);
        }
        text
    }

    /// Updates the gauges that are read at scrape time.
    fn measure(&self, engine: &Engine) {
        clock::measure(engine);
        disk::measure(engine);
        let store = engine.store().statistics();
        let set = |name: &'static str, value: u64| gauge!(name).set(value as f64);
        set("kalamdb_uptime_seconds", self.started.elapsed().as_secs());
        set(
            "kalamdb_accepting_writes",
            u64::from(engine.is_accepting_writes()),
        );
        if let Some(backups) = self.backups.get() {
            let last_ms = backups.last_success().unwrap_or_default().unix_ms();
            set(
                "kalamdb_backup_last_success_timestamp_seconds",
                last_ms / 1_000,
            );
            set("kalamdb_backup_lag_seconds", backups.shipping.lag_seconds());
            set("kalamdb_backup_gap_seconds", backups.shipping.gap_seconds());
            counter!("kalamdb_backup_failures_total").absolute(backups.failures());
        }
        set("kalamdb_tables", engine.catalog().tables().count() as u64);
        set("kalamdb_sockets", engine.live().connections() as u64);
        set(
            "kalamdb_subscriptions",
            engine.live().subscriptions() as u64,
        );
        counter!("kalamdb_live_query_executions_total").absolute(engine.live().derived_runs());
        set("kalamdb_store_memtable_bytes", store.memtable_bytes);
        set("kalamdb_store_block_cache_bytes", store.block_cache_bytes);
        set("kalamdb_store_table_reader_bytes", store.table_reader_bytes);
        set("kalamdb_store_file_bytes", store.file_bytes);
        set(
            "kalamdb_store_pending_compaction_bytes",
            store.pending_compaction_bytes,
        );
        set("kalamdb_store_rows_estimate", store.rows);
        set("kalamdb_store_stream_rows_estimate", store.stream_rows);
        set("kalamdb_store_tombstones_estimate", store.tombstones);
        set("kalamdb_store_snapshots", store.snapshots);
        counter!("kalamdb_store_skipped_deletes_total").absolute(store.skipped_deletes);
        if let Some(bytes) = system_info::resident_bytes() {
            set("process_resident_memory_bytes", bytes);
        }
    }
}

/// A guard that tracks one running SQL request. Dropping it records the latency, and counts a cancellation unless
/// `finish` was called.
pub struct RunningSql {
    metrics: Arc<Metrics>,
    started: Instant,
    /// The duration of the request, once it has finished.
    finished_after: Option<Duration>,
    /// Excludes the request from the latency metrics, because it waits on purpose.
    pub is_long_poll: AtomicBool,
}

impl RunningSql {
    #[inline]
    pub fn begin(metrics: &Arc<Metrics>) -> Self {
        metrics.counters.requests_running.increment(1.0);
        Self {
            metrics: Arc::clone(metrics),
            started: Instant::now(),
            finished_after: None,
            is_long_poll: AtomicBool::new(false),
        }
    }

    /// Marks the request as completed, so that it is not counted as cancelled.
    pub fn finish(&mut self) {
        self.finished_after = Some(self.started.elapsed());
    }

    #[inline]
    pub fn took(&self) -> Duration {
        self.finished_after
            .unwrap_or_else(|| self.started.elapsed())
    }
}

impl Drop for RunningSql {
    fn drop(&mut self) {
        let counters = &self.metrics.counters;
        if !*self.is_long_poll.get_mut() {
            let took = self.took();
            counters.sql_seconds.record(took);
            self.metrics
                .latencies_us
                .lock()
                .saturating_record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
        }
        if self.finished_after.is_none() {
            counters.statements_cancelled.increment(1);
        }
        // This comes last, so that a request counts as running until its outcome has been counted.
        counters.requests_running.decrement(1.0);
    }
}

/// Registers the help texts of the gauges for the process, its connections and its store.
fn describe_resources() {
    for (name, help) in [
        (
            "kalamdb_accepting_writes",
            "Whether the storage accepts writes: 0 after a failed write or fsync",
        ),
        (
            "kalamdb_sockets",
            "Open WebSockets and PostgreSQL connections",
        ),
        (
            "kalamdb_connections",
            "Open connections, including WebSockets",
        ),
        (
            "kalamdb_store_block_cache_bytes",
            "RocksDB block cache memory",
        ),
        ("kalamdb_store_file_bytes", "RocksDB file size"),
        (
            "kalamdb_store_memtable_bytes",
            "RocksDB write buffer memory",
        ),
        (
            "kalamdb_store_pending_compaction_bytes",
            "RocksDB compaction backlog",
        ),
        ("kalamdb_store_rows_estimate", "Rows in RocksDB"),
        ("kalamdb_store_snapshots", "Open RocksDB snapshots"),
        (
            "kalamdb_store_stream_rows_estimate",
            "Rows in STREAM tables. A pack of up to 64 rows from a bulk insert counts once",
        ),
        (
            "kalamdb_store_table_reader_bytes",
            "Memory of RocksDB's file indexes",
        ),
        (
            "kalamdb_store_tombstones_estimate",
            "Deletes kept for resuming live queries",
        ),
        ("kalamdb_tables", "Tables"),
        ("kalamdb_uptime_seconds", "Time since startup"),
        (
            "process_resident_memory_bytes",
            "Resident memory (Linux only)",
        ),
    ] {
        describe_gauge!(name, help);
    }
}

/// Registers the help texts, from which `docs/reference/metrics.md` is generated.
fn describe() {
    describe_counter!(
        "kalamdb_http_requests_total",
        "HTTP requests by route and status class"
    );
    describe_histogram!(
        "kalamdb_http_request_seconds",
        "Time until the response started, by route"
    );
    describe_counter!(
        "kalamdb_statements_total",
        "Statements and rejected requests by error code, or OK on success"
    );
    describe_counter!(
        "kalamdb_sql_cancelled_total",
        "SQL requests cancelled because the client disconnected"
    );
    describe_gauge!("kalamdb_sql_running", "SQL requests in flight");
    describe_histogram!(
        "kalamdb_sql_seconds",
        "Duration of SQL requests, including streaming of the result"
    );
    describe_counter!(
        "kalamdb_streams_broken_total",
        "Streamed results that ended with an error"
    );
    describe_gauge!(
        "kalamdb_backup_last_success_timestamp_seconds",
        "Time of this node's last backup, or 0; survives a restart"
    );
    describe_gauge!(
        "kalamdb_backup_lag_seconds",
        "Length of the recent period that a continuous backup cannot restore, or 0 if this node ships no commits"
    );
    describe_gauge!(
        "kalamdb_backup_gap_seconds",
        "Total length of the earlier periods that a continuous backup cannot restore, or 0 if this node ships no commits"
    );
    describe_counter!("kalamdb_backup_failures_total", "Backups that failed");
    describe_counter!(
        "kalamdb_logins_total",
        "Sign-ins and token exchanges, by result (granted or refused)"
    );
    describe_counter!(
        "kalamdb_connections_total",
        "Connections accepted since startup"
    );
    describe_gauge!(
        "kalamdb_subscriptions",
        "Active subscriptions across all WebSockets"
    );
    describe_counter!(
        "kalamdb_live_query_executions_total",
        "Executions of live joins and aggregates"
    );
    describe_counter!(
        "kalamdb_socket_messages_total",
        "WebSocket messages by direction"
    );
    describe_counter!(
        "kalamdb_socket_sent_bytes_total",
        "Bytes sent over WebSockets"
    );
    describe_counter!(
        "kalamdb_panics_total",
        "Requests that failed because of a panic in the server"
    );
    describe_counter!(
        "kalamdb_store_skipped_deletes_total",
        "RocksDB deletion markers that reads have skipped"
    );
}
