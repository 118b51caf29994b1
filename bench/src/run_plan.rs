//! The configuration of a benchmark run.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kalam_cli_common::bench_args::Activity;
use tempfile::TempDir;

use crate::Failure;
use crate::http_client::Client;
use crate::peer::Peer;
use crate::report::{FDATASYNC, MachineLoad, Measurement, Recorder};
use crate::server_process::ServerProcess;

/// The scenarios and settings of a run, and the recorder for its results.
pub struct RunPlan {
    pub server: PathBuf,
    /// The `kalam` binary, if it was found.
    pub shell: Option<PathBuf>,
    /// The directory in which the servers store their data.
    pub directory: PathBuf,
    /// The duration of each measurement.
    pub duration: Duration,
    /// Names of the selected scenarios. An empty list selects all.
    pub selected: Vec<String>,
    pub sockets: Option<usize>,
    pub subscriptions: usize,
    pub writers: usize,
    /// Number of rows in the tables that are read by key or bulk-loaded.
    pub rows: u64,
    /// Operations per second for an open loop, or `None` for a closed loop.
    pub rate: Option<f64>,
    /// The durability mode of the live query scenarios. The other scenarios set their own.
    pub durability: String,
    /// The systems to compare with.
    pub peers: Vec<Peer>,
    /// The etcd binary to compare clusters with.
    pub etcd: Option<PathBuf>,
    /// The activity that X2 leaves out.
    pub without: Option<Activity>,
    /// The duration of X2, if it does not follow from `duration`.
    pub minutes: Option<u32>,
    /// The directory that keeps X2's initial data between runs.
    pub history: Option<PathBuf>,
    pub recorder: Recorder,
}

impl RunPlan {
    /// Returns the `kalam` binary, which only L1 and I3 need.
    pub fn shell(&self) -> Result<&Path, Failure> {
        let missing =
            "kalam was not found next to this binary or on the PATH; set its path with --shell";
        self.shell.as_deref().ok_or_else(|| missing.into())
    }

    pub fn includes(&self, name: &str) -> bool {
        let is_match = |wanted: &String| wanted.eq_ignore_ascii_case(name);
        self.selected.is_empty() || self.selected.iter().any(is_match)
    }

    /// Returns whether the run includes writes that are fsynced before they are acknowledged.
    pub fn is_durable(&self) -> bool {
        self.includes_any(&["W3", "W4", "T1", "T2", "C1", "C2", "C4", "C6", "C7", "K1"])
            || self.live_writes_are_durable()
    }

    /// Returns whether the live query scenarios fsync their writes.
    pub fn live_writes_are_durable(&self) -> bool {
        self.durability == "sync"
    }

    pub fn includes_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.includes(name))
    }

    /// Returns `full`, or `reduced` in a run so short that it only shows that the scenarios work.
    pub fn unless_trial<T>(&self, full: T, reduced: T) -> T {
        const TRIAL_MAX: Duration = Duration::from_secs(2);
        if self.duration > TRIAL_MAX {
            full
        } else {
            reduced
        }
    }

    /// Creates an empty data directory for one server.
    pub fn data_directory(&self) -> Result<TempDir, Failure> {
        Ok(tempfile::tempdir_in(&self.directory)?)
    }

    /// Starts a server in a new data directory and signs in as root. The directory must outlive the server.
    pub async fn start_server(
        &self,
        durability: &str,
    ) -> Result<(TempDir, ServerProcess, Client), Failure> {
        let directory = self.data_directory()?;
        let server = ServerProcess::start(&self.server, directory.path(), durability).await?;
        let root = Client::sign_in(server.port).await?;
        Ok((directory, server, root))
    }

    /// Waits for the duration of a measurement, and returns the CPU usage in that time as a percentage of one core.
    pub async fn idle_cpu_percent(
        &self,
        cpu: impl Fn() -> Result<Duration, Failure>,
    ) -> Result<f64, Failure> {
        let before = cpu()?;
        tokio::time::sleep(self.duration).await;
        Ok(100.0 * (cpu()? - before).div_duration_f64(self.duration))
    }

    /// Returns the value of `--sockets`, or the scenario's default.
    pub fn sockets(&self, default: usize) -> usize {
        self.sockets.unwrap_or(default)
    }

    pub fn record(&self, measurement: Measurement) {
        self.recorder.record(measurement);
    }

    /// Runs a durable workload between two disk probes, and attaches the slower probe's latency to each of its
    /// measurements.
    pub async fn durable(
        &self,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let before = MachineLoad::probe(&self.directory)?;
        let first = self.recorder.count();
        let outcome = work.await;
        let after = MachineLoad::probe(&self.directory)?;
        let slower = before.fdatasync_p50_us.max(after.fdatasync_p50_us);
        self.recorder.amend(first, |measurement| {
            measurement.add(FDATASYNC, slower as f64);
        });
        outcome
    }
}
