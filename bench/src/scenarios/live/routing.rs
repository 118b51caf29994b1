//! S4 and S5 measure routing: there are many subscriptions, and each row matches only one of them.

use std::sync::Arc;

use super::writers::{Rows, Run, floor, ours};
use super::{PENDING_MAX, Stage, TURNS, Table, floor_answers};
use crate::Failure;
use crate::baseline::sockets::FloorSockets;
use crate::run_plan::Plan;
use crate::subscribers::{Script, Start, Swarm, subscribe};
use kalam_cli_common::text::counted;

/// Number of distinct filters in S5.
const CONVERSATIONS: usize = 10_000;

/// Runs S4: each user has one socket and subscribes to their own rows.
pub async fn users(plan: &Plan) -> Result<(), Failure> {
    let count = plan.sockets(10_000);
    let mut stage = Stage::start(plan).await?;
    let message = |user, _| {
        let id = format!("k{user}");
        subscribe(&id, "SELECT * FROM bench.inbox", Start::Nothing)
    };
    let script = stage.script(count, 1, Arc::new(message)).await?;
    let rows = Rows {
        table: Table::Inbox,
        targets: count as u64,
        targets_per_socket: 1,
        authorizations: Arc::clone(&script.authorizations),
    };
    let swarm = Swarm::start()?;
    let (mut all, mut all_floor) = (Run::new()?, Run::new()?);
    for _ in 0..TURNS {
        let duration = plan.duration / TURNS;
        let opened = swarm.open(&script, count, PENDING_MAX).await?;
        let (run, sample) = ours(&stage, &swarm, &rows, plan.writers, duration).await?;
        all.add(&run)?;
        swarm.close().await?;
        stage.server.settle().await?;

        let process = FloorSockets::start(&floor_answers(&opened)).await?;
        let script = Script {
            port: process.port,
            ..script.clone()
        };
        swarm.open(&script, count, PENDING_MAX).await?;
        let run = floor(&process, &sample, &swarm, &rows, plan.writers, duration).await?;
        all_floor.add(&run)?;
        swarm.close().await?;
    }
    let measurement = all
        .measurement("S4", &format!("{count} users"))
        .figure("p99 [ms]", all.latency.value_at_quantile(0.99) as f64 / 1e3)
        .figure("rows/s ratio", all.per_second() / all_floor.per_second())
        .ratios("", &all.latency, &all_floor.latency);
    plan.record(measurement);
    plan.record(all_floor.measurement("S4", "floor").beside());
    Ok(())
}

/// One variant of S5: a number of sockets and of subscriptions per socket.
struct Part {
    name: String,
    sockets: usize,
    per_socket: usize,
    run: Run,
}

impl Part {
    fn new(sockets: usize, per_socket: usize) -> Result<Self, Failure> {
        let name = format!(
            "{} on {}",
            counted((sockets * per_socket) as u64, "condition"),
            counted(sockets as u64, "socket")
        );
        Ok(Self {
            name,
            sockets,
            per_socket,
            run: Run::new()?,
        })
    }
}

/// Runs S5: many filters on one table, compared with the same sockets with one filter each. The number of sockets is
/// kept equal because each socket costs its own write, regardless of the filters.
pub async fn conversations(plan: &Plan) -> Result<(), Failure> {
    let per_socket = plan.subscriptions;
    let sockets = plan.sockets(CONVERSATIONS.div_ceil(per_socket));
    let mut stage = Stage::start(plan).await?;
    let mut parts = [
        Part::new(1, 1)?,
        Part::new(1, sockets * per_socket)?,
        Part::new(sockets, 1)?,
        Part::new(sockets, per_socket)?,
    ];
    let authorizations = stage.accounts.create(&mut stage.root, 1).await?;
    for _ in 0..TURNS {
        for part in &mut parts {
            conversations_part(plan, &stage, &authorizations, part).await?;
        }
    }
    for pair in parts.chunks(2) {
        let [few, many] = pair else { continue };
        plan.record(few.run.measurement("S5", &few.name));
        let measurement = many
            .run
            .measurement("S5", &many.name)
            .figure("CPU ratio", many.run.cpu_each() / few.run.cpu_each())
            .ratios("", &many.run.latency, &few.run.latency);
        plan.record(measurement);
    }
    Ok(())
}

async fn conversations_part(
    plan: &Plan,
    stage: &Stage,
    authorizations: &[String],
    part: &mut Part,
) -> Result<(), Failure> {
    let (sockets, per_socket) = (part.sockets, part.per_socket);
    let message = move |socket, number| {
        let conversation = socket + number * sockets;
        let sql = format!("SELECT * FROM bench.feed WHERE conversation_id = {conversation}");
        subscribe(&format!("k{conversation}"), &sql, Start::Nothing)
    };
    let script = Script {
        port: stage.server.port,
        authorizations: authorizations.into(),
        subscriptions: per_socket,
        message: Arc::new(message),
    };
    let rows = Rows {
        table: Table::Feed,
        targets: (sockets * per_socket) as u64,
        targets_per_socket: per_socket as u64,
        authorizations: Arc::default(),
    };
    let swarm = Swarm::start()?;
    swarm.open(&script, sockets, PENDING_MAX).await?;
    let duration = plan.duration / TURNS;
    let (run, _) = ours(stage, &swarm, &rows, plan.writers, duration).await?;
    part.run.add(&run)?;
    swarm.close().await?;
    stage.server.settle().await
}
