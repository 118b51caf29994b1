//! K2: a Kafka sink under the load of W1, and with a backlog. The broker is librdkafka's mock, which `kcat` runs.

use std::process::Stdio;

use kalam_cli_common::find_binary::find_binary;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use super::TopicServer;
use crate::Failure;
use crate::load_generator::generate_load;
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::scenarios::single_inserts::insert_clients;
use crate::table_setup::{load_rows, message};

pub(super) async fn run(plan: &RunPlan) -> Result<(), Failure> {
    let Some(kcat) = find_binary("kcat") else {
        plan.record(Measurement::new("K2", "not run: kcat is not on the PATH").into_reference());
        return Ok(());
    };
    let mut broker = Command::new(kcat)
        .args([
            "-P",
            "-t",
            "changes",
            "-b",
            "127.0.0.1:0",
            "-X",
            "test.mock.num.brokers=1",
        ])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let line = BufReader::new(broker.stderr.as_mut().ok_or("kcat has no output")?)
        .lines()
        .next_line()
        .await?
        .unwrap_or_default();
    let (_, address) = line
        .split_once("replaced with ")
        .ok_or_else(|| format!("kcat has not started a broker: {line}"))?;

    let mut topic = TopicServer::start(plan, "relaxed").await?;
    load_rows(&mut topic.root, "bench.messages", plan.rows, message).await?;
    topic.server.wait_until_idle().await?;
    let create = format!(
        "CREATE SINK bench.export FROM TOPIC bench.changes TO KAFKA '{address}' WITH (TOPIC = 'changes', FORMAT = 'upsert', START = 'earliest')"
    );
    let backlog = Measurement::new("K2", "Kafka sink, backlog");
    plan.record(topic.drain(&create, plan.rows, backlog).await?);

    let clients = insert_clients(topic.server.port, &topic.root, 32).await?;
    let results = generate_load(plan, clients, plan.rows, &|| topic.server.cpu()).await?;
    let delivered = 1.0 - topic.lag().await? as f64 / results.operations() as f64;
    plan.record(
        results
            .measurement("K2", "INSERT with a Kafka sink, 32 clients")
            .metric("delivered / written", delivered),
    );

    let source = format!("CREATE SHARED TABLE bench.feed (id INT PRIMARY KEY);
        CREATE SOURCE bench.feed FROM KAFKA '{address}' INTO bench.feed AS USER 'root' WITH (TOPIC = 'feed')");
    topic.root.sql(&source, json!(null)).await?;
    topic
        .record_idle(plan, "K2", "idle Kafka sink and source")
        .await
}
