//! Runs the same workload on KalamDB and on the peers.
//!
//! The systems alternate (A B A B A B), so that a slowdown of the machine affects all of them equally.

use crate::Failure;
use crate::http_client::Client;
use crate::load_generator::{ExpectedResponse, LoadResult, MakeBody, SqlLoadClient, generate_load};
use crate::peer::Workload;
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::server_process::ServerProcess;

/// Number of runs per system when there is a peer to alternate with.
pub const TURNS: u32 = 3;

/// One workload to measure on KalamDB and on every peer that supports it.
pub struct Comparison<'a> {
    pub scenario: &'a str,
    pub name: &'a str,
    pub clients: usize,
    /// Number of the first operation. Two comparisons that insert into the same table must use disjoint ranges.
    pub first: u64,
    /// Number of rows that one operation reads or writes.
    pub rows: u64,
    /// The equivalent workload for peers, or `None` if they have none.
    pub workload: Option<Workload>,
    /// Builds the requests for KalamDB.
    pub make_body: MakeBody,
    pub expected: ExpectedResponse,
}

impl Comparison<'_> {
    /// Measures every system and records the results with their ratios.
    pub async fn run(
        self,
        plan: &RunPlan,
        server: &ServerProcess,
        root: &Client,
    ) -> Result<(), Failure> {
        let peers: Vec<_> = plan
            .peers
            .iter()
            .filter_map(|peer| Some((peer, self.workload.filter(|_| peer.has_rows())?)))
            .collect();
        let turns = if peers.is_empty() { 1 } else { TURNS };
        let mut ours = LoadResult::new()?;
        let mut theirs = Vec::new();
        for _ in &peers {
            theirs.push(LoadResult::new()?);
        }
        // Reads are compared with warm caches, so each system first gets a run that does not count.
        let warm_ups = u32::from(peers.iter().any(|(_, workload)| workload.changes() == 0));
        for turn in 0..warm_ups + turns {
            if turn == warm_ups {
                for result in theirs.iter_mut().chain([&mut ours]) {
                    *result = LoadResult::new()?;
                }
            }
            let (make, expected) = (&self.make_body, self.expected);
            let clients =
                SqlLoadClient::connect(server.port, root, self.clients, make, expected).await?;
            // Each system continues from the operation at which its last run stopped.
            let first = self.first + ours.operations();
            ours.add(&generate_load(plan, clients, first, &|| server.cpu()).await?)?;
            if !peers.is_empty() {
                // Wait for compaction to finish, so that it does not take CPU time from a peer.
                server.wait_until_idle().await?;
            }
            for ((peer, workload), theirs) in peers.iter().zip(&mut theirs) {
                let workers = peer.workers(*workload, self.clients, plan.rows).await?;
                let first = self.first + theirs.operations();
                theirs.add(&generate_load(plan, workers, first, &|| peer.cpu()).await?)?;
            }
        }
        let mut measurement = self
            .measurement(&ours, self.name)
            .metric("RSS [MiB]", server.memory_mib()?);
        for ((peer, _), theirs) in peers.iter().zip(&theirs) {
            measurement = with_peer_ratios(measurement, peer.name(), &ours, theirs);
        }
        plan.record(measurement);
        for ((peer, _), theirs) in peers.iter().zip(&theirs) {
            let name = format!("{}: {}", peer.name(), self.name);
            plan.record(self.measurement(theirs, &name).into_reference());
        }
        Ok(())
    }

    fn measurement(&self, measured: &LoadResult, name: &str) -> Measurement {
        let measurement = measured.measurement(self.scenario, name);
        if self.rows == 1 {
            return measurement;
        }
        let rows = self.rows as f64;
        let unit = match self.expected {
            ExpectedResponse::Rows(_) | ExpectedResponse::RowsInAll(_) => "rows/s",
            ExpectedResponse::ArrowRows(_) => "rows/s as Arrow",
        };
        measurement
            .metric(unit, measured.per_second() * rows)
            .metric("CPU a row [µs]", measured.cpu_per_operation() / rows)
    }
}

/// Adds the ratios of KalamDB's results to a peer's results.
pub fn with_peer_ratios(
    measurement: Measurement,
    peer: &str,
    ours: &LoadResult,
    theirs: &LoadResult,
) -> Measurement {
    let median = |measured: &LoadResult| measured.histogram.value_at_quantile(0.5).max(1) as f64;
    measurement
        .metric(
            &format!("rate / {peer}"),
            ours.per_second() / theirs.per_second(),
        )
        .metric(
            &format!("CPU / {peer}"),
            ours.cpu_per_operation() / theirs.cpu_per_operation(),
        )
        .metric(&format!("p50 / {peer}"), median(ours) / median(theirs))
}
