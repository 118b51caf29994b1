//! Connectors: a webhook sink that drains a backlog (K1), and a Kafka sink under the load of W1 (K2).

mod kafka;
mod webhook;

use std::time::{Duration, Instant};

use serde_json::json;
use tempfile::TempDir;

use crate::Failure;
use crate::http_client::Client;
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::server_process::ServerProcess;
use crate::table_setup::create_tables;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a sink may make no progress.
const STALL_MAX: Duration = Duration::from_secs(30);

/// Runs the selected scenarios.
pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    if plan.includes("K1") {
        plan.durable(webhook::run(plan)).await?;
    }
    if plan.includes("K2") {
        kafka::run(plan).await?;
    }
    Ok(())
}

/// A server whose topic `bench.changes` captures the inserts into `bench.messages`.
struct TopicServer {
    server: ServerProcess,
    root: Client,
    _directory: TempDir,
}

impl TopicServer {
    async fn start(plan: &RunPlan, durability: &str) -> Result<Self, Failure> {
        let (directory, server, mut root) = plan.start_server(durability).await?;
        create_tables(&mut root).await?;
        root.sql("CREATE TOPIC bench.changes; ALTER TOPIC bench.changes ADD SOURCE bench.messages ON INSERT", json!(null)).await?;
        Ok(Self {
            server,
            root,
            _directory: directory,
        })
    }

    async fn lag(&mut self) -> Result<u64, Failure> {
        let response = self
            .root
            .sql("SELECT lag FROM system.connectors", json!(null))
            .await?;
        Ok(response["results"][0]["rows"][0][0]
            .as_str()
            .ok_or("the sink has no lag")?
            .parse()?)
    }

    /// Runs a statement that gives the sink a backlog, and waits until it is delivered. Memory is sampled in each half.
    async fn drain(
        &mut self,
        sql: &str,
        messages: u64,
        measurement: Measurement,
    ) -> Result<Measurement, Failure> {
        let (started, cpu_before) = (Instant::now(), self.server.cpu()?);
        self.root.sql(sql, json!(null)).await?;
        let (mut peaks, mut left, mut progressed) = ([0.0_f64; 2], messages, started);
        while left > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
            let peak = &mut peaks[usize::from(left < messages / 2)];
            *peak = peak.max(self.server.memory()?.anonymous_kib / 1_024.0);
            let lag = self.lag().await?;
            if lag < left {
                (left, progressed) = (lag, Instant::now());
            } else if progressed.elapsed() > STALL_MAX {
                return Err("the sink makes no progress".into());
            }
        }
        Ok(measurement
            .rate(messages, started.elapsed())
            .cpu(self.server.cpu()? - cpu_before)
            .metric("messages", messages as f64)
            .metric("memory, first half [MiB]", peaks[0])
            .metric("memory, second half [MiB]", peaks[1]))
    }

    async fn record_idle(&self, plan: &RunPlan, scenario: &str, name: &str) -> Result<(), Failure> {
        self.server.wait_until_idle().await?;
        let busy = plan.idle_cpu_percent(|| self.server.cpu()).await?;
        plan.record(Measurement::new(scenario, name).metric("CPU [%]", busy));
        Ok(())
    }
}
