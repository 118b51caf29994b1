//! Samples the load into `system.metrics`, so that the last hour can be inspected without Prometheus.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kalam_engine::Engine;
use kalam_executor::{MetricsSample, RingBuffer};
use kalam_model::Timestamp;

use super::Metrics;
use super::system_info::{cpu_time, resident_bytes};

/// The producer of `system.metrics` rows. It remembers the previous sample in order to compute rates.
#[derive(Clone)]
pub struct Sampler {
    samples: RingBuffer<MetricsSample>,
    database: PathBuf,
    sampled_at: Instant,
    rows_written: u64,
    cpu_time: Option<Duration>,
}

impl Sampler {
    pub fn new(samples: RingBuffer<MetricsSample>, database: PathBuf) -> Self {
        Self {
            samples,
            database,
            sampled_at: Instant::now(),
            rows_written: 0,
            cpu_time: cpu_time(),
        }
    }

    pub fn sample(&mut self, metrics: &Metrics, engine: &Engine) {
        // Use at least one second, because the first sample is taken immediately after startup.
        let seconds = std::mem::replace(&mut self.sampled_at, Instant::now())
            .elapsed()
            .as_secs_f64()
            .max(1.0);
        let written_before = std::mem::replace(&mut self.rows_written, engine.rows_written());
        let cpu_times = std::mem::replace(&mut self.cpu_time, cpu_time()).zip(self.cpu_time);
        let cpu_seconds = cpu_times.map(|(before, now)| now.saturating_sub(before).as_secs_f64());
        let mut latencies = metrics.latencies_us.lock();
        let requests = latencies.len();
        let latency_ms = [0.5, 0.95, 0.99].map(|quantile| {
            (requests > 0).then(|| latencies.value_at_quantile(quantile) as f64 / 1_000.0)
        });
        latencies.reset();
        drop(latencies);
        self.samples.push(MetricsSample {
            at: Timestamp::now(),
            writes_per_second: (self.rows_written - written_before) as f64 / seconds,
            requests_per_second: requests as f64 / seconds,
            latency_ms,
            subscriptions: engine.live().subscriptions(),
            sockets: engine.live().connections(),
            memory_bytes: resident_bytes(),
            disk_bytes: dir_bytes(&self.database),
            cpu_percent: cpu_seconds.map(|used| (used / seconds * 1_000.0).round() / 10.0),
        });
    }
}

/// Returns the total size of the files in a directory. Files that are deleted during the scan are skipped.
fn dir_bytes(dir: &Path) -> Option<u64> {
    Some(
        dir.read_dir()
            .ok()?
            .filter_map(|file| Some(file.ok()?.metadata().ok()?.len()))
            .sum(),
    )
}
