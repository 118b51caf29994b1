//! W7: INSERTs into a STREAM table while older rows expire.

mod arrow_batches;

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use crate::Failure;
use crate::compare_peers::Comparison;
use crate::http_client::body;
use crate::inspect_disk;
use crate::load_generator::{ExpectedResponse, MakeBody};
use crate::run_plan::RunPlan;
use crate::table_setup::{create_tables, values};

/// Number of rows per batch.
const BATCH: u64 = 100;

/// The server's memory and disk usage.
struct Size {
    memory_mib: f64,
    disk_mib: f64,
}

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    let (directory, server, mut root) = plan.start_server("relaxed").await?;
    create_tables(&mut root).await?;
    // Choose the TTL so that each measurement spans several TTLs.
    let ttl = (plan.duration / 3).clamp(Duration::from_secs(1), Duration::from_secs(5));
    let sql = format!(
        "CREATE TABLE bench.events (sensor TEXT, reading DOUBLE) WITH (TYPE='STREAM', TTL_SECONDS={})",
        ttl.as_secs()
    );
    root.sql(&sql, json!(null)).await?;
    let mut sizes = Vec::new();
    for (name, rows) in [
        ("STREAM rows, 32 clients", 1),
        ("STREAM batches of 100, 32 clients", BATCH),
        ("STREAM batches of 100, after as many", BATCH),
    ] {
        let first = plan.recorder.count();
        let comparison = Comparison {
            scenario: "W7",
            name,
            clients: 32,
            first: 0,
            rows,
            workload: None,
            make_body: insert(rows),
            expected: ExpectedResponse::Rows(rows),
        };
        comparison.run(plan, &server, &root).await?;
        let disk_mib = inspect_disk::bytes_in(directory.path())? as f64 / f64::from(1 << 20);
        let single = plan.recorder.rate_of("W1");
        plan.recorder.amend(first, |measurement| {
            let rate = measurement.per_second.zip(single);
            if let Some((rate, single)) = rate {
                measurement.add("rows/s / W1", rate * rows as f64 / single);
            }
            measurement.add("disk [MiB]", disk_mib);
        });
        sizes.push(Size {
            memory_mib: server.memory_mib()?,
            disk_mib,
        });
    }
    // Rows of the second measurement have expired by the end of the third.
    if let [_, before, after] = sizes.as_slice() {
        let last = plan.recorder.count() - 1;
        plan.recorder.amend(last, |measurement| {
            measurement.add("RSS ratio", after.memory_mib / before.memory_mib);
            measurement.add("disk ratio", after.disk_mib / before.disk_mib);
        });
    }
    arrow_batches::run(plan, &server, &root, directory.path()).await
}

fn insert(rows: u64) -> MakeBody {
    let values = values(rows, 2);
    let sql = format!("INSERT INTO bench.events (sensor, reading) {values}");
    let event = |n: u64| {
        [
            json!(format!("sensor-{}", n % 1_000)),
            json!(n as f64 / 8.0),
        ]
    };
    Arc::new(move |n| {
        let events = (n * rows..(n + 1) * rows).flat_map(event);
        body(&sql, events.collect())
    })
}
