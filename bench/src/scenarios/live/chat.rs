//! X1: a chat application. Users write to conversations, read the latest messages and receive each other's messages.

use std::sync::Arc;

use super::writers::{RowDistribution, Run, write_to_server, write_to_stack};
use super::{LiveFixture, PENDING_MAX, Table};
use crate::Failure;
use crate::peer::{Peer, Stack};
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::subscribers::{Start, SubscriberPool, SubscriberScript, subscribe};

const USERS: usize = 1_000;

const USERS_PER_CONVERSATION: usize = 10;

/// Number of runs per system. A memory leak shows as growth from one run to the next.
const TURNS: usize = 4;

/// The `stack` peer with its open sockets and its results.
struct StackRun<'a> {
    stack: &'a Stack,
    peer: &'a Peer,
    swarm: SubscriberPool,
    run: Run,
}

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    let users = plan.sockets(USERS);
    let conversations = users.div_ceil(USERS_PER_CONVERSATION);
    let mut fixture = LiveFixture::start(plan).await?;
    let message = move |user, _| {
        let conversation = user % conversations;
        let sql = format!("SELECT * FROM bench.chat WHERE conversation_id = {conversation}");
        subscribe(&format!("k{conversation}"), &sql, Start::Nothing)
    };
    let script = fixture.script(users, Arc::new(message)).await?;
    let rows = RowDistribution {
        table: Table::Chat,
        targets: conversations as u64,
        targets_per_socket: 1,
        authorizations: Arc::clone(&script.authorizations),
    };
    let subscribers = SubscriberPool::start()?;
    subscribers.open(&script, users, PENDING_MAX).await?;
    let mut theirs = Vec::new();
    for peer in &plan.peers {
        if let Peer::Stack(stack) = peer {
            theirs.push(StackRun {
                stack,
                peer,
                swarm: readers_of_stack(stack, users, conversations).await?,
                run: Run::new()?,
            });
        }
    }
    let mut all = Run::new()?;
    let mut memory = Vec::new();
    for _ in 0..TURNS {
        let (run, _) =
            write_to_server(&fixture, &subscribers, &rows, plan.writers, plan.duration).await?;
        all.add(&run)?;
        memory.push(fixture.server.memory_mib()?);
        for theirs in &mut theirs {
            let cpu = || theirs.peer.cpu();
            let (writers, duration) = (plan.writers, plan.duration);
            let run =
                write_to_stack(theirs.stack, &cpu, &theirs.swarm, &rows, writers, duration).await?;
            theirs.run.add(&run)?;
        }
    }
    let name = format!("{users} users, {conversations} conversations");
    let mut measurement = measurement(&all, &name);
    if let [first, .., last] = memory.as_slice() {
        measurement = measurement
            .metric("RSS [MiB]", *last)
            .metric("RSS ratio", last / first);
    }
    for theirs in &theirs {
        measurement = measurement
            .metric("rate / stack", all.per_second() / theirs.run.per_second())
            .metric("CPU / stack", all.cpu_per_row() / theirs.run.cpu_per_row());
    }
    plan.record(measurement);
    for theirs in &theirs {
        plan.record(self::measurement(&theirs.run, &format!("stack: {name}")).into_reference());
    }
    Ok(())
}

/// Builds the measurement. Latency is the time from sending a message until each reader receives it.
fn measurement(run: &Run, name: &str) -> Measurement {
    let slowest = run.latency.value_at_quantile(0.99) as f64 / 1e3;
    run.measurement("X1", name).metric("p99 [ms]", slowest)
}

async fn readers_of_stack(
    stack: &Stack,
    users: usize,
    conversations: usize,
) -> Result<SubscriberPool, Failure> {
    let message = move |user, _| {
        let conversation = user % conversations;
        format!(r#"{{"type":"subscribe","conversation":{conversation}}}"#)
    };
    let script = SubscriberScript {
        port: stack.port,
        authorizations: Arc::new(["Bearer anybody".to_owned()]),
        subscriptions: 1,
        message: Arc::new(message),
    };
    let subscribers = SubscriberPool::start()?;
    subscribers.open(&script, users, PENDING_MAX).await?;
    Ok(subscribers)
}
