//! I1 measures the server's start-up time, and I2 its memory and CPU usage while idle.

use hdrhistogram::Histogram;
use serde_json::json;

use crate::Failure;
use crate::create_accounts::create_users;
use crate::http_client::Client;
use crate::report::{Measurement, micros};
use crate::run_plan::RunPlan;
use crate::server_process::ServerProcess;

/// Number of starts from which the median is taken.
const STARTS: usize = 5;

const TABLES: usize = 1_000;

/// Each user is a separate commit, so creating a million would take longer than the rest of the benchmark.
const USERS_MAX: u64 = 10_000;

/// The contents of the database at start-up.
#[derive(Clone, Copy, Debug)]
enum Contents {
    Nothing,
    Tables,
    Users,
}

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    if plan.includes("I1") {
        for contents in [Contents::Nothing, Contents::Tables, Contents::Users] {
            start(plan, contents).await?;
        }
    }
    if plan.includes("I2") {
        idle(plan).await?;
    }
    Ok(())
}

/// Runs I1: the time from starting the process until its first response.
async fn start(plan: &RunPlan, contents: Contents) -> Result<(), Failure> {
    let directory = plan.data_directory()?;
    let start = || ServerProcess::start(&plan.server, directory.path(), "relaxed");
    let mut server = start().await?;
    let mut root = Client::sign_in(server.port).await?;
    let (name, figure) = match contents {
        Contents::Nothing => ("an empty server".to_owned(), "start [ms]"),
        Contents::Tables => {
            create_empty_tables(&mut root).await?;
            (format!("{TABLES} tables"), "start with tables [ms]")
        }
        Contents::Users => {
            let users = plan.rows.min(USERS_MAX);
            create_users(&mut root, usize::try_from(users)?).await?;
            (format!("{users} users"), "start with users [ms]")
        }
    };
    // The first restart flushes the write-ahead log to data files, so it is not measured.
    drop(server);
    server = start().await?;
    let mut times = Histogram::new(3)?;
    for _ in 0..STARTS {
        drop(server);
        server = start().await?;
        times.record(micros(server.start_time))?;
    }
    let median = times.value_at_quantile(0.5) as f64 / 1e3;
    let started = Measurement::new("I1", name).latency(&times);
    plan.record(started.metric(figure, median));
    Ok(())
}

async fn create_empty_tables(root: &mut Client) -> Result<(), Failure> {
    const TABLES_PER_REQUEST: usize = 100;
    root.sql("CREATE NAMESPACE bench", json!(null)).await?;
    let numbers: Vec<usize> = (0..TABLES).collect();
    for numbers in numbers.chunks(TABLES_PER_REQUEST) {
        let statements = numbers.iter().map(|number| {
            format!("CREATE TABLE bench.t{number} (id BIGINT PRIMARY KEY, body TEXT)")
        });
        let statements: Vec<String> = statements.collect();
        root.sql(&statements.join("; "), json!(null)).await?;
    }
    Ok(())
}

/// Runs I2: an empty server that receives no requests.
async fn idle(plan: &RunPlan) -> Result<(), Failure> {
    let directory = plan.data_directory()?;
    let server = ServerProcess::start(&plan.server, directory.path(), "sync").await?;
    server.wait_until_idle().await?;
    let busy = plan.idle_cpu_percent(|| server.cpu()).await?;
    let idle = Measurement::new("I2", "an empty server")
        .metric("RSS [MiB]", server.memory_mib()?)
        .metric("CPU [%]", busy);
    plan.record(idle);
    Ok(())
}
