//! Reads over HTTP: by key (R1), a conversation's latest rows (R2), large results (R4), through indexes (R5 to R7),
//! scans (R8, R9) and GROUP BY (G1).

use std::sync::Arc;

use serde_json::{Value as Json, json};

use crate::compare_peers::Comparison;
use crate::http_client::{Client, body};
use crate::load_generator::ExpectedResponse::{ArrowRows, Rows};
use crate::peer::{PAGE, Peer, Workload, conversations, spread};
use crate::run_plan::RunPlan;
use crate::server_process::ServerProcess;
use crate::table_setup::{PAGE_OF_CHAT, create_tables, load_rows, message, message_in};
use crate::{Failure, app_queries};
use kalam_cli_common::text::pluralize;

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    if !plan.includes_any(&["R1", "R2", "R4", "G1"]) {
        return Ok(());
    }
    let (_directory, server, mut root) = plan.start_server("relaxed").await?;
    create_tables(&mut root).await?;
    if plan.includes("R1") {
        by_key(plan, &server, &mut root).await?;
    }
    if plan.includes("R2") {
        last_of_conversation(plan, &server, &mut root).await?;
    }
    if plan.includes_any(&["R4", "G1"]) {
        scans(plan, &server, &mut root).await?;
    }
    Ok(())
}

/// Runs the application queries (R4 to R9) and compares them with the peers. Each query gets a fresh server.
pub async fn run_app_queries(plan: &RunPlan) -> Result<(), Failure> {
    for query in app_queries::ALL
        .iter()
        .filter(|query| plan.includes(query.scenario))
    {
        let rows = plan.rows;
        let (_directory, server, mut root) = plan.start_server("relaxed").await?;
        for sql in query.setup(rows) {
            root.sql(&sql, json!([])).await?;
        }
        let params = move |n| json!(query.parameter(n, rows).as_slice());
        let response = root.sql(query.sql, params(0)).await?;
        for peer in &plan.peers {
            same_ids(&response, peer, peer.set_up(query, rows).await?)?;
        }
        server.wait_until_idle().await?;
        let comparison = Comparison {
            scenario: query.scenario,
            name: &format!(
                "{}, {}",
                query.name,
                pluralize(query.clients as u64, "client")
            ),
            clients: query.clients,
            first: 0,
            rows: query.rows,
            workload: Some(Workload::AppQuery(query)),
            make_body: Arc::new(move |n| body(query.sql, params(n))),
            expected: Rows(query.rows),
        };
        comparison.run(plan, &server, &root).await?;
    }
    Ok(())
}

/// Runs R1: lookups by primary key, on the same rows that the peers have.
async fn by_key(plan: &RunPlan, server: &ServerProcess, root: &mut Client) -> Result<(), Failure> {
    const SELECT: &str = "SELECT * FROM bench.big WHERE id = $1";
    let rows = plan.rows;
    load_rows(root, "bench.big", rows, message).await?;
    same_row(plan, root, rows - 1).await?;
    // Wait for compaction, so that it does not affect the reads.
    server.wait_until_idle().await?;
    for clients in [1, 32] {
        let comparison = Comparison {
            scenario: "R1",
            name: &format!("by key, {}", pluralize(clients as u64, "client")),
            clients,
            first: 0,
            rows: 1,
            workload: Some(Workload::Get),
            make_body: Arc::new(move |n| body(SELECT, json!([spread(n, rows).to_string()]))),
            expected: Rows(1),
        };
        comparison.run(plan, server, root).await?;
    }
    Ok(())
}

/// Checks that KalamDB and the peers return the same row.
async fn same_row(plan: &RunPlan, root: &mut Client, id: u64) -> Result<(), Failure> {
    let sql = "SELECT conversation_id, author, body FROM bench.big WHERE id = $1";
    let response = root.sql(sql, json!([id.to_string()])).await?;
    let ours = &response["results"][0]["rows"][0];
    for peer in &plan.peers {
        if let Some(theirs) = peer.row(id).await?
            && *ours != json!(theirs)
        {
            return Err(format!(
                "{} returned {theirs:?}, but KalamDB returned {ours}",
                peer.name()
            )
            .into());
        }
    }
    Ok(())
}

/// Runs R2: the latest messages of a conversation, which are adjacent in primary key order.
async fn last_of_conversation(
    plan: &RunPlan,
    server: &ServerProcess,
    root: &mut Client,
) -> Result<(), Failure> {
    let conversations = conversations(plan.rows);
    let message = move |n| message_in(n, conversations);
    load_rows(root, "bench.chat", plan.rows, message).await?;
    same_page(plan, root).await?;
    server.wait_until_idle().await?;
    let comparison = Comparison {
        scenario: "R2",
        name: &format!("last {PAGE} of a conversation, 32 clients"),
        clients: 32,
        first: 0,
        rows: PAGE,
        workload: Some(Workload::Page),
        make_body: Arc::new(move |n| {
            body(PAGE_OF_CHAT, json!([spread(n, conversations).to_string()]))
        }),
        expected: Rows(PAGE),
    };
    comparison.run(plan, server, root).await
}

async fn same_page(plan: &RunPlan, root: &mut Client) -> Result<(), Failure> {
    let response = root.sql(PAGE_OF_CHAT, json!(["0"])).await?;
    for peer in &plan.peers {
        same_ids(&response, peer, peer.page(0).await?)?;
    }
    Ok(())
}

fn same_ids(response: &Json, peer: &Peer, theirs: Option<Vec<String>>) -> Result<(), Failure> {
    let rows = response["results"][0]["rows"].as_array();
    let ours: Vec<&Json> = rows.into_iter().flatten().map(|row| &row[0]).collect();
    match theirs {
        Some(theirs) if json!(ours) != json!(theirs) => Err(format!(
            "{} returned {theirs:?}, but KalamDB returned {ours:?}",
            peer.name()
        )
        .into()),
        _ => Ok(()),
    }
}

/// Runs R4 (200 and 10,000 rows) and G1 (GROUP BY over 10,000 rows in the hot tier).
async fn scans(plan: &RunPlan, server: &ServerProcess, root: &mut Client) -> Result<(), Failure> {
    load_rows(root, "bench.ten", 10_000, message).await?;
    const FEW: &str = "SELECT * FROM bench.ten LIMIT 200";
    const MANY: &str = "SELECT * FROM bench.ten";
    const GROUPS: &str =
        "SELECT author, count(*), avg(length(body)) FROM bench.ten GROUP BY author";
    for (scenario, name, rows, expected, sql) in [
        ("R4", "200 rows", 200, Rows(200), FEW),
        ("R4", "200 rows as Arrow", 200, ArrowRows(200), FEW),
        ("R4", "10,000 rows", 10_000, Rows(10_000), MANY),
        (
            "R4",
            "10,000 rows as Arrow",
            10_000,
            ArrowRows(10_000),
            MANY,
        ),
        ("G1", "GROUP BY", 10_000, Rows(50), GROUPS),
    ] {
        if !plan.includes(scenario) {
            continue;
        }
        let comparison = Comparison {
            scenario,
            name,
            clients: 1,
            first: 0,
            rows,
            workload: None,
            make_body: Arc::new(move |_| body(sql, json!([]))),
            expected,
        };
        comparison.run(plan, server, root).await?;
    }
    Ok(())
}
