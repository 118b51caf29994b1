//! X2: an hour of mixed traffic on a large database. The scenario checks every delivery, and records how latency, memory and
//! disk use develop.

mod latencies;
mod load_history;
mod subscriber;
mod traffic;

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::try_join;
use hdrhistogram::Histogram;
use kalam_cli_common::bench_args::Activity;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use self::latencies::Latencies;
use self::subscriber::Deliveries;
use self::traffic::Traffic;
use crate::Failure;
use crate::create_accounts::Accounts;
use crate::http_client::Client;
use crate::inspect_disk::bytes_in;
use crate::report::{Measurement, format_number};
use crate::run_plan::RunPlan;
use crate::server_process::{ServerProcess, cpu_of};

/// The run lasts this many times `--seconds`, which is an hour by default.
const DURATION_FACTOR: u32 = 240;

/// The run has this many periods with the same traffic. The last one is compared with the second, because caches fill in the first.
const PERIODS: u32 = 6;

const SAMPLES_PER_PERIOD: u32 = 10;

/// How long the deliveries and the rollup can take to catch up at the end.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);

const MIB: f64 = 1_048_576.0;

/// It does not depend on the duration, so that a shorter run has the same traffic.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(600);

/// The plotted rows of `system.stats`, each with the name of its timeline. `/metrics` would read every segment's record.
const GAUGES: [(&str, &str); 6] = [
    ("block_cache_bytes", "block cache [MiB]"),
    ("row_cache_bytes", "row cache [MiB]"),
    ("segment_cache_bytes", "segment cache [MiB]"),
    ("memtable_bytes", "memtables [MiB]"),
    ("table_reader_bytes", "file indexes [MiB]"),
    ("pending_compaction_bytes", "compaction backlog [MiB]"),
];

/// The server's threads whose CPU use is plotted, each with the name of its timeline.
const THREADS: [(&str, &str); 3] = [
    ("kalam-writer", "writer CPU [cores]"),
    ("rocksdb:", "compaction CPU [cores]"),
    ("kalam-cold", "cold tier CPU [cores]"),
];

const SETTINGS: [(&str, &str); 6] = [
    ("KALAMDB_ACCOUNTS_GUESTS", "true"),
    ("KALAMDB_ACCOUNTS_SELF_SERVICE", "true"),
    ("KALAMDB_ACCOUNTS_REQUESTS_PER_IP_HOUR", "0"),
    ("KALAMDB_ACCOUNTS_REQUESTS_PER_HOUR", "0"),
    // The clients renew no tokens, and wait for the flush and the backup.
    ("KALAMDB_JWT_ACCESS_SECONDS", "86400"),
    ("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "3600000"),
];

/// The size of the database and of the traffic.
#[derive(Clone, Copy)]
struct Scale {
    accounts: usize,
    /// The number of users with a socket, who have the first accounts.
    online: usize,
    /// The number of conversations per online user. Each has a subscription, and one more subscription receives the answers.
    conversations: usize,
    messages_per_second: f64,
    duration: Duration,
    reconnect_interval: Duration,
    without: Option<Activity>,
}

impl Scale {
    fn of(plan: &RunPlan) -> Self {
        let online = plan.sockets(18_000);
        let accounts = plan
            .unless_trial(plan.rows as usize, online * 5)
            .max(online);
        let subscriptions = accounts.div_ceil(online).min(plan.subscriptions).max(2);
        let duration = match plan.minutes {
            Some(minutes) => Duration::from_secs(60 * u64::from(minutes)),
            None => plan.duration * plan.unless_trial(DURATION_FACTOR, 3),
        };
        Self {
            accounts,
            online,
            conversations: subscriptions - 1,
            messages_per_second: plan.rate.unwrap_or(plan.unless_trial(1_000.0, 50.0)),
            duration,
            reconnect_interval: plan.unless_trial(RECONNECT_INTERVAL, duration / PERIODS),
            without: plan.without,
        }
    }

    fn includes(self, activity: Activity) -> bool {
        self.without != Some(activity)
    }
}

/// The state of the server during one interval of the run.
struct Sample {
    latency: Histogram<u64>,
    slowest_resume_ms: f64,
    memory_mib: f64,
    disk_mib: f64,
    /// The values that the summary does not use.
    details: Vec<(&'static str, f64)>,
}

impl Sample {
    /// Returns each value with the name of its timeline.
    fn values(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let summarized = [
            ("p99 [ms]", p99_ms(&self.latency)),
            ("slowest resume [ms]", self.slowest_resume_ms),
            ("RSS [MiB]", self.memory_mib),
            ("disk [MiB]", self.disk_mib),
        ];
        summarized.into_iter().chain(self.details.iter().copied())
    }

    fn print(&self, elapsed: Duration) {
        let values = self
            .values()
            .map(|(name, value)| format!("{name} {}", format_number(value)));
        let (seconds, values) = (elapsed.as_secs(), Vec::from_iter(values).join(", "));
        // The report contains the same data.
        let _ = writeln!(std::io::stderr().lock(), "X2 after {seconds} s: {values}");
    }
}

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    let scale = Scale::of(plan);
    let (directory, backups) = (plan.data_directory()?, plan.data_directory()?);
    load_history::run(plan, directory.path(), scale).await?;
    let server =
        ServerProcess::start_with(&plan.server, directory.path(), &plan.durability, &SETTINGS)
            .await?;
    let mut root = Client::sign_in(server.port).await?;
    load_history::leave_out_activity(&mut root, scale).await?;
    let accounts = Accounts::from_root(&root)?;
    let deliveries = Arc::new(Deliveries::new()?);
    let (memory_before, started) = (server.memory_mib()?, Instant::now());
    let mut subscribers = subscriber::start_all(server.port, &accounts, scale, &deliveries).await?;
    let subscriptions = scale.online * (scale.conversations + 1);
    plan.record(
        Measurement::new(
            "X2",
            format!("{subscriptions} subscriptions on {} sockets", scale.online),
        )
        .rate(subscriptions as u64, started.elapsed())
        .metric("RSS before [MiB]", memory_before)
        .metric("RSS [MiB]", server.memory_mib()?)
        .metric("disk [MiB]", bytes_in(directory.path())? as f64 / MIB),
    );

    let (cpu_before, start) = (server.cpu()?, Instant::now());
    let traffic = Traffic {
        port: server.port,
        accounts: &accounts,
        scale,
        start,
        commits: Latencies::new()?,
    };
    let work = async {
        let sampling = take_samples(&server, &mut root, directory.path(), &deliveries, &traffic);
        let (written, samples) = try_join(traffic.run(backups.path()), sampling).await?;
        let cpu = server.cpu()? - cpu_before;
        let total = written.messages + written.appends;
        wait_for_count("deliveries", total, async || {
            Ok(deliveries.count.load(Ordering::Relaxed))
        })
        .await?;
        let rolled_up = written.messages * u64::from(scale.includes(Activity::Rollup));
        wait_for_count("messages in the rollup", rolled_up, async || {
            count_rolled_up(&mut root).await
        })
        .await?;
        let measurement = Measurement::new("X2", format!("{} accounts", scale.accounts))
            .rate(total, scale.duration)
            .cpu(cpu)
            .metric("RSS peak [MiB]", server.memory()?.peak_kib / 1_024.0);
        summarize(measurement, &samples, written.messages)
    };
    let measurement = tokio::select! {
        Some(failure) = subscribers.join_next() => return Err(failure?),
        measurement = work => measurement?,
    };
    plan.record(measurement.metric(
        "reconnects",
        deliveries.reconnects.load(Ordering::Relaxed) as f64,
    ));
    Ok(())
}

async fn take_samples(
    server: &ServerProcess,
    root: &mut Client,
    directory: &Path,
    deliveries: &Deliveries,
    traffic: &Traffic<'_>,
) -> Result<Vec<Sample>, Failure> {
    let (count, mut samples) = (PERIODS * SAMPLES_PER_PERIOD, Vec::new());
    let (mut all, mut disk_bytes) = (Histogram::<u64>::new(3)?, 0);
    let mut previous = (cpu_times(server)?, Instant::now());
    for number in 1..=count {
        sleep_until(traffic.start + traffic.scale.duration * number / count).await;
        let (latency, commits) = (deliveries.latency.take(), traffic.commits.take());
        let slowest_resume_ms = deliveries.slowest_resume.swap(0, Ordering::Relaxed) as f64 / 1e3;
        all.add(&latency)?;
        let mut details = vec![
            ("p99 so far [ms]", p99_ms(&all)),
            ("deliveries", latency.len() as f64),
            (
                "resumes so far",
                deliveries.reconnects.load(Ordering::Relaxed) as f64,
            ),
            ("commit p99 [ms]", p99_ms(&commits)),
            ("slowest commit [ms]", commits.max() as f64 / 1e3),
        ];
        let times = cpu_times(server)?;
        for (&(name, now), &(_, before)) in times.iter().zip(&previous.0) {
            let used = now.saturating_sub(before);
            details.push((name, used.div_duration_f64(previous.1.elapsed())));
        }
        previous = (times, Instant::now());
        details.extend(read_gauges(root).await?);
        // Visiting every user's directory takes CPU time from the server.
        if number == 1 || number.is_multiple_of(SAMPLES_PER_PERIOD) {
            let directory = directory.to_owned();
            disk_bytes = tokio::task::spawn_blocking(move || bytes_in(&directory)).await??;
        }
        let sample = Sample {
            latency,
            slowest_resume_ms,
            memory_mib: server.memory_mib()?,
            disk_mib: disk_bytes as f64 / MIB,
            details,
        };
        sample.print(traffic.start.elapsed());
        samples.push(sample);
    }
    Ok(samples)
}

fn cpu_times(server: &ServerProcess) -> Result<Vec<(&'static str, Duration)>, Failure> {
    let mut times = vec![
        ("client CPU [cores]", cpu_of(std::process::id())?),
        ("server CPU [cores]", server.cpu()?),
    ];
    for (prefix, timeline) in THREADS {
        times.push((timeline, server.process.cpu_of_threads(prefix)?));
    }
    Ok(times)
}

async fn read_gauges(root: &mut Client) -> Result<Vec<(&'static str, f64)>, Failure> {
    let response = root.sql("SELECT * FROM system.stats", json!([])).await?;
    let (rows, mut gauges) = (response["results"][0]["rows"].as_array(), Vec::new());
    for (metric, timeline) in GAUGES {
        let row = rows.into_iter().flatten().find(|row| row[0] == metric);
        let value = row.and_then(|row| row[1].as_str());
        let value = value.ok_or_else(|| format!("system.stats has no {metric}"))?;
        gauges.push((timeline, value.parse::<f64>()? / MIB));
    }
    Ok(gauges)
}

fn p99_ms(latency: &Histogram<u64>) -> f64 {
    latency.value_at_quantile(0.99).max(1) as f64 / 1e3
}

async fn count_rolled_up(root: &mut Client) -> Result<u64, Failure> {
    let sql = "SELECT coalesce(sum(messages), 0)::INT FROM day.totals WHERE conversation >= 0";
    let response = root.sql(sql, json!([])).await?;
    let count = response["results"][0]["rows"][0][0].as_u64();
    count.ok_or_else(|| format!("the rollup has no total: {response}").into())
}

async fn wait_for_count(
    what: &str,
    expected: u64,
    mut count: impl AsyncFnMut() -> Result<u64, Failure>,
) -> Result<(), Failure> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    loop {
        match count().await? {
            found if found == expected => return Ok(()),
            found if found > expected || Instant::now() > deadline => {
                return Err(format!("{found} {what} instead of {expected}").into());
            }
            _ => sleep(Duration::from_millis(100)).await,
        }
    }
}

fn summarize(
    mut measurement: Measurement,
    samples: &[Sample],
    messages: u64,
) -> Result<Measurement, Failure> {
    let merged = |samples: &[Sample]| {
        let mut all = Histogram::<u64>::new(3)?;
        samples
            .iter()
            .try_for_each(|sample| all.add(&sample.latency))?;
        Ok::<_, Failure>(all)
    };
    let memory = |samples: &[Sample]| {
        samples
            .iter()
            .map(|sample| sample.memory_mib)
            .fold(0.0, f64::max)
    };
    let periods = Vec::from_iter(samples.chunks(SAMPLES_PER_PERIOD as usize));
    let ([_, second, .., last], [first_sample, .., last_sample]) = (&periods[..], samples) else {
        return Err("the run has too few samples".into());
    };
    for (name, value) in samples.iter().flat_map(Sample::values) {
        let timeline = measurement.timelines.entry(name.to_owned());
        timeline.or_default().push(value);
    }
    Ok(measurement
        .latency(&merged(samples)?)
        .metric(
            "slowest resume [ms]",
            samples
                .iter()
                .map(|sample| sample.slowest_resume_ms)
                .fold(0.0, f64::max),
        )
        .metric("RSS ratio", memory(last) / memory(second))
        .metric(
            "p99 ratio",
            p99_ms(&merged(last)?) / p99_ms(&merged(second)?),
        )
        .metric(
            "disk bytes/message",
            (last_sample.disk_mib - first_sample.disk_mib) * MIB / messages.max(1) as f64,
        ))
}
