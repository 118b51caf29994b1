//! W2: pipelined INSERTs, sent as `query` messages over one WebSocket.

use std::time::{Duration, Instant};

use super::writers::Run;
use super::{Ids, LiveFixture, TURNS, Table};
use crate::Failure;
use crate::baseline::sockets::{BaselineCommand, SocketBaseline};
use crate::load_generator::Cpu;
use crate::row_marker::{TEXT, now_ns};
use crate::run_plan::RunPlan;
use crate::websocket_client::{ID_DIGITS, RESPONSE_PREFIX, Socket};
use crate::websocket_frame::{self, Side};

/// Number of statements in flight.
const IN_FLIGHT: usize = 64;

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    let fixture = LiveFixture::start(plan).await?;
    let responses = baseline_responses();
    let (mut ours, mut baseline) = (Run::new()?, Run::new()?);
    for _ in 0..TURNS {
        let duration = plan.duration / TURNS;
        let mut socket = Socket::connect(fixture.server.port, fixture.root.authorization()).await?;
        let cpu = || fixture.server.cpu();
        pipeline(&mut socket, &fixture.ids, duration, &cpu, &mut ours).await?;
        drop(socket);
        let process = SocketBaseline::start(&[
            (BaselineCommand::SetUpgradeResponse, &responses[0]),
            (BaselineCommand::SetQueryResponse, &responses[1]),
        ])
        .await?;
        let mut socket = Socket::connect(process.port, "").await?;
        let cpu = || process.cpu();
        pipeline(&mut socket, &Ids::default(), duration, &cpu, &mut baseline).await?;
    }
    let measurement = ours.measurement("W2", "INSERT over a socket, 64 in flight");
    plan.record(measurement.metric("rate ratio", ours.per_second() / baseline.per_second()));
    plan.record(baseline.measurement("W2", "floor").into_reference());
    Ok(())
}

/// Sends a new statement for each response. Responses that arrive together are followed by one batched write.
async fn pipeline(
    socket: &mut Socket,
    ids: &Ids,
    duration: Duration,
    cpu: Cpu<'_>,
    run: &mut Run,
) -> Result<(), Failure> {
    let (begun, cpu_before) = (Instant::now(), cpu()?);
    let mut sent_ns = [0; IN_FLIGHT];
    let mut free: Vec<usize> = (0..IN_FLIGHT).collect();
    let mut in_flight = 0;
    let mut completed = Vec::new();
    loop {
        if begun.elapsed() < duration {
            for id in free.drain(..) {
                sent_ns[id] = now_ns();
                socket.enqueue(id, &insert(ids.next()));
                in_flight += 1;
            }
        }
        socket.flush().await?;
        if in_flight == 0 {
            break;
        }
        socket.read_responses(&mut completed).await?;
        let now_ns = now_ns();
        for id in completed.drain(..) {
            let sent_ns = sent_ns
                .get(id)
                .ok_or("received a response with an unknown id")?;
            run.latency.record((now_ns - sent_ns) / 1_000)?;
            free.push(id);
            in_flight -= 1;
        }
    }
    run.operations = run.latency.len();
    run.elapsed += begun.elapsed();
    run.cpu += cpu()?.saturating_sub(cpu_before);
    Ok(())
}

/// Returns the fields of an INSERT message, except its id. Building a JSON value would cost more than sending it, so
/// this formats a string.
fn insert(id: u64) -> String {
    let sql = Table::Feed.insert();
    let (conversation, author) = (id % 100, id % 50);
    format!(r#""sql":"{sql}","params":["{id}","{conversation}","author-{author}","{TEXT}"]"#)
}

/// Returns the baseline's responses: the upgrade with its `auth_success`, and the result of an INSERT.
fn baseline_responses() -> [Vec<u8>; 2] {
    let mut upgrade = b"HTTP/1.1 101 Switching Protocols\r\n\r\n".to_vec();
    let success = br#"{"type":"auth_success","user":"root"}"#;
    Side::Server.append(&mut upgrade, websocket_frame::TEXT, success);
    let result = format!(
        r#"{RESPONSE_PREFIX}{:0ID_DIGITS$}","status":"success","results":[{{"row_count":1,"message":"Inserted 1 row(s)","as_user":"root","truncated":false}}],"took":0.100}}"#,
        0
    );
    let mut response = Vec::new();
    Side::Server.append(&mut response, websocket_frame::TEXT, result.as_bytes());
    [upgrade, response]
}
