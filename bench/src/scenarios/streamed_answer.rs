//! S10: a worker streams an answer into a user's row, with the statements of `streamInto`. The scenario counts the bytes of
//! the messages that the user's subscription receives.

use std::time::Instant;

use hdrhistogram::Histogram;
use kalam_link_core::codec::DeltaDecoder;
use serde_json::{Value as Json, json};

use crate::Failure;
use crate::create_accounts::Accounts;
use crate::http_client::{Client, body};
use crate::report::{Measurement, micros};
use crate::row_marker::TEXT;
use crate::run_plan::RunPlan;
use crate::table_setup::create_tables;
use crate::websocket_client::Socket;

const CHARACTERS: usize = 5_000;
const APPENDS: usize = 300;

const INSERT: &str = "EXECUTE AS USER 'user0' (INSERT INTO bench.messages (id, conversation_id, author, body) VALUES (1, 1, 'assistant', ''))";
const APPEND: &str = "EXECUTE AS USER 'user0' (UPDATE bench.messages SET body = body || $1 WHERE length(body) = $2 AND id = 1)";
const SUBSCRIBE: &str =
    r#"{"type":"subscribe","subscription":{"id":"answer","sql":"SELECT * FROM bench.messages"}}"#;
const AUDITED: &str = "SELECT count(*)::INT FROM system.audit_log WHERE action = 'EXECUTE_AS'";

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    let (_directory, server, mut root) = plan.start_server("relaxed").await?;
    let mut socket = subscribe(&mut root, server.port).await?;
    let answer: String = TEXT
        .chars()
        .filter(char::is_ascii)
        .cycle()
        .take(CHARACTERS)
        .collect();
    let (mut decoder, mut latencies) = (DeltaDecoder::default(), Histogram::new(3)?);
    let (mut sent, mut received, mut whole_rows) = (0, 0, 0);
    for append in 0..APPENDS {
        let [start, end] = [append, append + 1].map(|count| count * CHARACTERS / APPENDS);
        let (request, started) = (
            body(APPEND, json!([&answer[start..end], start])),
            Instant::now(),
        );
        sent += request.len();
        root.sql_body(request).await?;
        let message = String::from_utf8(socket.receive().await?)?;
        latencies.record(micros(started.elapsed()))?;
        let mut change: Json = serde_json::from_str(&message)?;
        if change["type"] == "delta" {
            change = json!(decoder.decode(&message)?);
        }
        if change["rows"][0]["body"] != answer[..end] {
            return Err(format!("the subscriber has a wrong row after {message}").into());
        }
        received += message.len();
        whole_rows += change.to_string().len();
    }
    let audited = root.sql(AUDITED, json!([])).await?["results"][0]["rows"][0][0].as_f64();
    let per_character = |bytes: usize| bytes as f64 / CHARACTERS as f64;
    plan.record(
        Measurement::new("S10", "a streamed answer")
            .latency(&latencies)
            .metric("bytes / length", per_character(received))
            .metric("bytes of whole rows / length", per_character(whole_rows))
            .metric("request bytes / length", per_character(sent))
            .metric("audit rows", audited.ok_or("the audit log has no count")?),
    );
    Ok(())
}

/// Creates the user and the empty row, and returns a socket that has received the row.
async fn subscribe(root: &mut Client, port: u16) -> Result<Socket, Failure> {
    create_tables(root).await?;
    let users = Accounts::from_root(root)?.create(root, 1).await?;
    root.sql(INSERT, json!([])).await?;
    let mut socket = Socket::connect(port, &users[0]).await?;
    socket.enqueue_message(SUBSCRIBE);
    socket.flush().await?;
    for expected in ["subscription_ack", "initial_data_batch"] {
        let message: Json = serde_json::from_slice(&socket.receive().await?)?;
        if message["type"] != expected {
            return Err(format!("the subscription failed: {message}").into());
        }
    }
    Ok(socket)
}
