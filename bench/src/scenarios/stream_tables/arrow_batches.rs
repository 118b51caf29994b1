//! The part of W7 that inserts Arrow batches, without and with a subscriber.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::json;

use crate::http_client::{ARROW, Client, body};
use crate::load_generator::{ExpectedResponse, LoadClient, LoadResult, generate_load};
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::server_process::ServerProcess;
use crate::subscribers::{Start, SubscriberPool, SubscriberScript, subscribe};
use crate::{Failure, inspect_disk};

const ROWS: u64 = 10_000;
const SENSORS: u64 = 1_000;
const CLIENTS: usize = 4;

/// A client that inserts the same batch again and again.
struct Sender {
    client: Client,
    batch: Bytes,
}

impl LoadClient for Sender {
    async fn operate(&mut self, _: u64) -> Result<(), Failure> {
        let path = "/v1/api/tables/bench/events/rows";
        let response = self.client.post(path, self.batch.clone()).await?;
        ExpectedResponse::Rows(ROWS).check(&response)
    }
}

pub async fn run(
    plan: &RunPlan,
    server: &ServerProcess,
    root: &Client,
    directory: &Path,
) -> Result<(), Failure> {
    let batch = encode_batch(root.connect_again(server.port).await?).await?;
    let measure = async |name: &str| -> Result<(LoadResult, Measurement), Failure> {
        let mut senders = Vec::new();
        for _ in 0..CLIENTS {
            let (client, batch) = (root.connect_again(server.port).await?, batch.clone());
            senders.push(Sender { client, batch });
        }
        let result = generate_load(plan, senders, 0, &|| server.cpu()).await?;
        let disk_mib = inspect_disk::bytes_in(directory)? as f64 / f64::from(1 << 20);
        let measurement = (result.measurement("W7", name))
            .metric("rows/s", result.per_second() * ROWS as f64)
            .metric("CPU a row [µs]", result.cpu_per_operation() / ROWS as f64)
            .metric("RSS [MiB]", server.memory_mib()?)
            .metric("disk [MiB]", disk_mib);
        Ok((result, measurement))
    };
    for name in [
        "Arrow batches of 10,000, 4 clients",
        "Arrow batches of 10,000, after as many",
    ] {
        plan.record(measure(name).await?.1);
    }

    // A subscriber that falls behind does not receive the rows that expire meanwhile.
    let keep = "ALTER TABLE bench.events SET TBLPROPERTIES (TTL_SECONDS = 600)";
    root.connect_again(server.port)
        .await?
        .sql(keep, json!(null))
        .await?;
    let sql = "SELECT * FROM bench.events WHERE sensor = 'sensor-7'";
    let script = SubscriberScript {
        port: server.port,
        authorizations: Arc::new([root.authorization().to_owned()]),
        subscriptions: 1,
        message: Arc::new(move |_, _| subscribe("s", sql, Start::Nothing)),
    };
    let subscribers = SubscriberPool::start()?;
    subscribers.open(&script, 1, 1).await?;
    let (result, measurement) = measure("Arrow batches, a subscriber to one sensor").await?;
    subscribers.expect_until(result.operations() * ROWS / SENSORS);
    subscribers.wait_for_expected().await?;
    plan.record(measurement);
    Ok(())
}

/// Has the server encode the same rows as those of the SQL batches.
async fn encode_batch(mut client: Client) -> Result<Bytes, Failure> {
    client.accept = ARROW;
    let sql = format!(
        "SELECT concat('sensor-', value % {SENSORS}) AS sensor, value::DOUBLE / 8 AS reading
         FROM generate_series(1, {ROWS})"
    );
    client.sql_body(body(&sql, json!(null))).await
}
