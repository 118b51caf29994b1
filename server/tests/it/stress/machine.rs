//! The simulated machine on which the stress test runs its servers, and the settings that the seed draws for them.

use std::cell::Cell;
use std::sync::Arc;

use super::disk::Disk;
use crate::harness::{ClusterProcess, Network, unused_address};
use crate::text_generator::SeededRng;
use crate::wrong_clocks::shifted_clock::ShiftedClock;

/// The values from which the seed draws.
const CHOICES: [(&str, &[&str]); 6] = [
    (
        "KALAMDB_STORAGE_WRITE_BUFFER_BYTES",
        &["65536", "65536", "262144"],
    ),
    ("KALAMDB_STORAGE_BLOCK_CACHE_BYTES", &["65536", "16777216"]),
    (
        "KALAMDB_STORAGE_ROW_CACHE_BYTES",
        &["0", "65536", "16777216"],
    ),
    (
        "KALAMDB_STORAGE_SEGMENT_CACHE_BYTES",
        &["65536", "16777216"],
    ),
    ("KALAMDB_LIMITS_RESULT_CACHE_BYTES", &["0", "16777216"]),
    (
        "KALAMDB_BACKUP_SHIPPING_INTERVAL_MS",
        &["50", "300", "1000"],
    ),
];

pub struct Machine {
    pub disk: Disk,
    pub network: Arc<Network>,
    pub clock: ShiftedClock,
    /// The error of the clock, and the time for which the machine has been suspended, in seconds.
    pub clock_shifts: Cell<(i64, i64)>,
    /// The environment variables of every process.
    pub variables: Vec<(&'static str, String)>,
}

impl Machine {
    pub fn new(has_continuous_backups: bool, random: &mut SeededRng) -> Self {
        let (disk, clock) = (Disk::new(), ShiftedClock::new());
        let mut variables = Vec::from(CHOICES.map(|(name, all)| (name, random.pick(all).into())));
        eprintln!("settings: {variables:?}");
        let [(preload, clock_library), (shifts, shifts_path)] = clock.settings();
        variables.extend(disk.settings());
        variables.extend([
            (preload, format!("{clock_library} {}", disk.library)),
            (shifts, shifts_path.to_owned()),
            ("FAILPOINT_PAUSE_MS_MAX", "30".to_owned()),
            ("KALAMDB_ACCOUNTS_GUESTS", "true".to_owned()),
            ("KALAMDB_JWT_ACCESS_SECONDS", "86400".to_owned()),
        ]);
        if has_continuous_backups {
            let directory = disk.backups().display().to_string();
            variables.push(("KALAMDB_BACKUP_CONTINUOUS", "true".to_owned()));
            variables.push(("KALAMDB_BACKUP_DIRECTORY", directory));
        }
        Self {
            disk,
            network: Arc::default(),
            clock,
            clock_shifts: Cell::default(),
            variables,
        }
    }

    /// Prepares a single node without starting it.
    pub fn single_node(&self) -> ClusterProcess {
        let mut node = self.configure(ClusterProcess::new("", &[], &[]));
        node.settings
            .retain(|name, _| !name.starts_with("KALAMDB_CLUSTER"));
        node
    }

    /// Prepares the nodes of a cluster without starting them.
    pub async fn cluster(&self, size: usize) -> Vec<ClusterProcess> {
        let nodes = self.network.add_nodes(size, &[]).await;
        nodes.into_iter().map(|node| self.configure(node)).collect()
    }

    fn configure(&self, mut node: ClusterProcess) -> ClusterProcess {
        let postgres = [("KALAMDB_POSTGRES_LISTEN", unused_address())];
        let variables = self.variables.iter().cloned().chain(postgres);
        node.settings
            .extend(variables.map(|(name, value)| (name.to_owned(), value)));
        node
    }
}
