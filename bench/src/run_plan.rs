//! What to measure.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use crate::Failure;
use crate::peer::Peer;
use crate::report::{FDATASYNC, Measurement, Quiet, Recorder};

/// What to measure, and where the measurements go.
pub struct Plan {
    pub server: PathBuf,
    /// The `kalam` binary, if it was found.
    pub shell: Option<PathBuf>,
    /// On the disk that is written to.
    pub folder: PathBuf,
    /// Of each measurement.
    pub duration: Duration,
    /// Names of scenarios; empty means all.
    pub wanted: Vec<String>,
    pub sockets: Option<usize>,
    pub subscriptions: usize,
    pub writers: usize,
    /// Of the tables that are read by key and loaded in bulk.
    pub rows: u64,
    /// Operations a second of an open loop; none: each client goes on when it has its answer.
    pub rate: Option<f64>,
    /// Of the live scenarios; the others say themselves.
    pub durability: String,
    /// Who does the same beside the server.
    pub peers: Vec<Peer>,
    pub recorder: Recorder,
}

impl Plan {
    /// Returns the `kalam` binary, which only L1 and I3 need.
    pub fn shell(&self) -> Result<&Path, Failure> {
        let missing =
            "kalam was not found next to this binary or on the PATH; set its path with --shell";
        self.shell.as_deref().ok_or_else(|| missing.into())
    }

    pub fn wants(&self, name: &str) -> bool {
        let is_it = |wanted: &String| wanted.eq_ignore_ascii_case(name);
        self.wanted.is_empty() || self.wanted.iter().any(is_it)
    }

    /// Whether something is measured that is on disk before it is acknowledged.
    pub fn is_durable(&self) -> bool {
        self.wants_any(&["W3", "W4"]) || self.live_are_durable()
    }

    /// Whether the live scenarios are.
    pub fn live_are_durable(&self) -> bool {
        self.durability == "sync"
    }

    pub fn wants_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.wants(name))
    }

    /// An empty folder for a server of its own.
    pub fn data_folder(&self) -> Result<TempDir, Failure> {
        Ok(tempfile::tempdir_in(&self.folder)?)
    }

    /// Sockets of a scenario that has this many if nothing was said.
    pub fn sockets(&self, usual: usize) -> usize {
        self.sockets.unwrap_or(usual)
    }

    pub fn record(&self, measurement: Measurement) {
        self.recorder.record(measurement);
    }

    /// Does durable work between two looks at the disk. The slower one stands beside each figure that the work gave.
    pub async fn durable(
        &self,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let before = Quiet::probe(&self.folder)?;
        let first = self.recorder.count();
        let outcome = work.await;
        let after = Quiet::probe(&self.folder)?;
        let slower = before.fdatasync_p50_us.max(after.fdatasync_p50_us);
        self.recorder.amend(first, |measurement| {
            measurement.add(FDATASYNC, slower as f64);
        });
        outcome
    }
}
