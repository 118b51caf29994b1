//! The metrics of jobs, leases, segments and topics. They are read from the engine and the database at scrape time, so
//! they add no work to statements.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_engine::topics::GroupStatus;
use kalam_engine::{Engine, Error, JobKind, JobStatus};
use kalam_model::{AllUsersJob, TableOptions, Timestamp};
use kalam_store::{all_users_jobs, cold_tier};
use parking_lot::Mutex;

use super::text_format::{Series, labels, write_series, write_value};

/// A measurement that takes at least this long is reused by later scrapes.
const SLOW_MEASUREMENT: Duration = Duration::from_millis(100);

/// A slow measurement is reused for this multiple of its duration, which limits it to 1 % of one core.
const REUSE_FACTOR: u32 = 100;

/// The number of segment records that are read at a time.
const SEGMENTS_PER_PAGE: usize = 1_024;

/// The metrics of one node's engine.
#[derive(Default)]
pub struct EngineMetrics {
    segments: ReusedText,
    topics: ReusedText,
    connectors: ReusedText,
}

impl EngineMetrics {
    /// Renders the metrics in the Prometheus text format.
    pub async fn render(self: &Arc<Self>, engine: &Arc<Engine>) -> String {
        let (metrics, engine) = (Arc::clone(self), Arc::clone(engine));
        let rendering = tokio::task::spawn_blocking(move || {
            let mut text = String::new();
            write_jobs(&engine, &mut text);
            write_workers(&engine, &mut text);
            write_storage_leases(&engine, &mut text);
            text.push_str(&metrics.segments.get(|| segments(&engine)));
            text.push_str(&metrics.topics.get(|| topics(&engine)));
            text.push_str(
                &metrics
                    .connectors
                    .get(|| super::connectors::render(&engine)),
            );
            text
        });
        rendering.await.unwrap_or_else(|error| {
            tracing::error!(%error, "could not measure the engine's metrics");
            String::new()
        })
    }
}

/// The text of metrics whose cost grows with the database, and the time until which it is reused.
#[derive(Default)]
struct ReusedText(Mutex<Option<(String, Instant)>>);

impl ReusedText {
    /// Returns the text. After a failure it is empty, so that the scrape still reports the server's other metrics.
    fn get(&self, measure: impl FnOnce() -> Result<String, Error>) -> String {
        let mut reused = self.0.lock();
        let started = Instant::now();
        if let Some((text, until)) = &*reused
            && started < *until
        {
            return text.clone();
        }
        let text = measure().unwrap_or_else(|error| {
            tracing::warn!(%error, "could not read metrics from the database");
            String::new()
        });
        let took = started.elapsed();
        *reused = (took >= SLOW_MEASUREMENT).then(|| (text.clone(), started + took * REUSE_FACTOR));
        text
    }
}

fn write_jobs(engine: &Engine, text: &mut String) {
    let jobs = engine.cold().jobs();
    let counts = |statuses: [JobStatus; 3], all_users: &dyn Fn(JobStatus) -> u64| {
        let mut series: Vec<Series> = Vec::new();
        for status in statuses {
            let of_type = |name: &str| labels(&[("type", name), ("status", status.as_str())]);
            for kind in JobKind::ALL {
                series.push((of_type(kind.as_str()), jobs.count(kind, status)));
            }
            series.push((of_type(AllUsersJob::TYPE), all_users(status)));
        }
        series
    };
    let stored = stored_job_statuses(engine);
    write_series(
        text,
        "kalamdb_jobs",
        "Unfinished jobs, by type and status (queued, running or retrying)",
        counts(
            [JobStatus::Queued, JobStatus::Running, JobStatus::Retrying],
            &|status| stored.iter().filter(|other| **other == status).count() as u64,
        ),
    );
    write_series(
        text,
        "kalamdb_jobs_finished_total",
        "Finished jobs, by type and status (completed, failed or cancelled)",
        counts(
            [
                JobStatus::Completed,
                JobStatus::Failed,
                JobStatus::Cancelled,
            ],
            &|status| jobs.all_users_outcomes(status),
        ),
    );
}

/// Returns the status of each EXECUTE FOR ALL USERS. Every node stores these jobs, so only the node that runs them
/// reports them.
fn stored_job_statuses(engine: &Engine) -> Vec<JobStatus> {
    if !engine.runs_jobs() {
        return Vec::new();
    }
    let jobs = all_users_jobs::all(&engine.snapshot()).unwrap_or_else(|error| {
        tracing::warn!(%error, "could not read metrics from the database");
        Vec::new()
    });
    Vec::from_iter(jobs.iter().map(|job| JobStatus::of_progress(&job.progress)))
}

fn write_workers(engine: &Engine, text: &mut String) {
    let panics = engine.store().workers().panics().into_iter();
    write_series(
        text,
        "kalamdb_worker_panics_total",
        "Background panics, by worker",
        panics.map(|(worker, count)| (labels(&[("worker", worker)]), count)),
    );
}

fn write_storage_leases(engine: &Engine, text: &mut String) {
    let series = |(storage, is_held): (String, bool)| {
        (
            labels(&[("storage", storage.as_str())]),
            u64::from(!is_held),
        )
    };
    write_series(
        text,
        "kalamdb_storage_lease_lost",
        "1 if this node cannot take or renew a lease, by storage",
        engine.cold().leases().into_iter().map(series),
    );
}

fn segments(engine: &Engine) -> Result<String, Error> {
    let (snapshot, mut cursor) = (engine.snapshot(), Vec::new());
    let mut totals = BTreeMap::from([(TableOptions::LOCAL_STORAGE.to_owned(), [0_u64; 3])]);
    loop {
        let page = cold_tier::next_segments(&snapshot, &mut cursor, SEGMENTS_PER_PAGE)?;
        if page.is_empty() {
            break;
        }
        for segment in page {
            let [count, bytes, rows] = totals.entry(segment.place.storage).or_default();
            *count += 1;
            *bytes += segment.bytes;
            *rows += segment.rows;
        }
    }
    let metrics = [
        ("kalamdb_segments", "Segments by storage"),
        ("kalamdb_segment_bytes", "Size of the segments by storage"),
        (
            "kalamdb_segment_rows",
            "Rows in segments by storage, including dead rows",
        ),
    ];
    let mut text = String::new();
    for (index, (name, help)) in metrics.into_iter().enumerate() {
        let series = totals
            .iter()
            .map(|(storage, sums)| (labels(&[("storage", storage.as_str())]), sums[index]));
        write_series(&mut text, name, help, series);
    }
    Ok(text)
}

/// A consumer group of one topic.
struct Group {
    labels: String,
    status: GroupStatus,
    leased: u64,
}

fn topics(engine: &Engine) -> Result<String, Error> {
    let (catalog, leases) = (engine.catalog(), engine.topic_leases()?);
    let (mut messages, mut groups) = (Vec::new(), Vec::new());
    for def in catalog.topics().all() {
        let (name, topic) = (def.id.to_string(), engine.topic_status(def)?);
        messages.push((labels(&[("topic", name.as_str())]), topic.messages));
        for (group, status) in topic.groups {
            let leased = leases.in_flight.get(&(def.number, group.clone()));
            groups.push(Group {
                labels: labels(&[("topic", name.as_str()), ("group", group.as_str())]),
                status,
                leased: leased.map_or(0, |count| *count as u64),
            });
        }
    }
    let mut text = String::new();
    write_series(
        &mut text,
        "kalamdb_topic_messages",
        "Stored messages by topic",
        messages,
    );
    write_groups(&groups, &mut text);
    write_value(
        &mut text,
        "kalamdb_topic_deliveries_total",
        "Messages that this node has leased to consumer groups",
        leases.deliveries,
    );
    write_value(
        &mut text,
        "kalamdb_topic_redeliveries_total",
        "Deliveries that followed a NACK, an expired lease or a closed connection",
        leases.redeliveries,
    );
    Ok(text)
}

fn write_groups(groups: &[Group], text: &mut String) {
    write_value(
        text,
        "kalamdb_topic_groups",
        "Consumer groups of all topics",
        groups.len() as u64,
    );
    let now_ms = Timestamp::now().unix_ms();
    let mut write = |name: &str, help: &str, value: &dyn Fn(&Group) -> u64| {
        let series = groups
            .iter()
            .map(|group| (group.labels.clone(), value(group)));
        write_series(text, name, help, series);
    };
    write(
        "kalamdb_topic_lag_messages",
        "Messages that a consumer group has not acknowledged",
        &|group: &Group| group.status.lag,
    );
    write(
        "kalamdb_topic_lag_seconds",
        "Age of the oldest message that a consumer group has not acknowledged",
        &|group: &Group| {
            let oldest_ms = group.status.oldest_at.map_or(now_ms, Timestamp::unix_ms);
            now_ms.saturating_sub(oldest_ms) / 1_000
        },
    );
    write(
        "kalamdb_topic_leased_messages",
        "Messages that this node has leased to the workers of a consumer group",
        &|group: &Group| group.leased,
    );
    write(
        "kalamdb_topic_missed_messages_total",
        "Messages that expired or were cleared before a consumer group acknowledged them",
        &|group: &Group| group.status.missed,
    );
    write(
        "kalamdb_topic_skipped_messages_total",
        "Messages that a consumer group skipped because its consumer may not read them",
        &|group: &Group| group.status.skipped,
    );
    write(
        "kalamdb_topic_failed_messages",
        "Failed messages of a consumer group that have not been retried or dropped",
        &|group: &Group| group.status.failed,
    );
}
