//! M1 and M2 measure the server's memory per idle socket and per subscription. M3 checks that disconnected clients
//! leave no memory behind.

use std::sync::Arc;

use super::{LiveFixture, PENDING_MAX};
use crate::Failure;
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::server_process::{Memory, ServerProcess};
use crate::subscribers::{MakeMessage, Start, SubscriberPool, SubscriberScript, subscribe};
use crate::table_setup::{load_rows, message};

/// Number of open sockets at which idle CPU usage is measured.
const IDLE_SOCKETS: usize = 5_000;

/// Runs M1: sockets with one subscription each.
pub async fn sockets(plan: &RunPlan) -> Result<(), Failure> {
    let count = plan.sockets(18_000);
    let few = IDLE_SOCKETS.min(count.div_ceil(2));
    let mut fixture = LiveFixture::start(plan).await?;
    let script = fixture.feed_script(1).await?;
    let subscribers = SubscriberPool::start()?;
    // The first socket triggers one-time setup in the server, which must not count as a per-socket cost.
    subscribers.open(&script, 1, 1).await?;
    fixture.server.wait_until_idle().await?;
    let none = fixture.server.memory()?;
    let opened = subscribers.open(&script, few - 1, PENDING_MAX).await?;
    let connected = Measurement::new("M1", format!("connecting {few} sockets"));
    plan.record(connected.rate(few as u64, opened.elapsed));
    fixture.server.wait_until_idle().await?;
    let some = fixture.server.memory()?;
    let growth = |name: String, before, after, count| {
        plan.record(growth("M1", name, "socket", before, after, count));
    };
    growth(format!("the first {few} sockets"), none, some, few - 1);
    idle(plan, &fixture.server, &subscribers, few).await?;
    subscribers.open(&script, count - few, PENDING_MAX).await?;
    fixture.server.wait_until_idle().await?;
    let all = fixture.server.memory()?;
    growth(
        format!("{} further sockets", count - few),
        some,
        all,
        count - few,
    );
    growth(format!("all {count} sockets"), none, all, count - 1);
    check_delivery(&fixture, &subscribers, |_| 1).await
}

async fn idle(
    plan: &RunPlan,
    server: &ServerProcess,
    subscribers: &SubscriberPool,
    sockets: usize,
) -> Result<(), Failure> {
    subscribers.take().await?;
    let busy = plan.idle_cpu_percent(|| server.cpu()).await?;
    let idle = Measurement::new("M1", format!("{sockets} idle sockets"))
        .metric("idle CPU [%]", busy)
        .metric("pings", subscribers.take().await?.pings as f64);
    plan.record(idle);
    Ok(())
}

/// Runs M2: additional subscriptions on sockets that already have one.
pub async fn subscriptions(plan: &RunPlan) -> Result<(), Failure> {
    let sockets = plan.sockets(1_000);
    let per_socket = plan.subscriptions;
    let same: MakeMessage = Arc::new(|_, number| {
        subscribe(
            &format!("q{number}"),
            "SELECT * FROM bench.feed",
            Start::Nothing,
        )
    });
    multiplexed(plan, "same text", sockets, same, |_| per_socket as u64).await?;
    let distinct: MakeMessage = Arc::new(move |socket, number| {
        let conversation = socket * per_socket + number;
        let sql = format!("SELECT * FROM bench.feed WHERE conversation_id = {conversation}");
        subscribe(&format!("k{conversation}"), &sql, Start::Nothing)
    });
    let owner_only = |socket| u64::from(socket == 0);
    multiplexed(plan, "distinct texts", sockets, distinct, owner_only).await
}

/// Measures additional subscriptions. `reached` returns the number of changes that a socket should receive for a row
/// with target 0.
async fn multiplexed(
    plan: &RunPlan,
    name: &str,
    sockets: usize,
    message: MakeMessage,
    reached: impl Fn(usize) -> u64,
) -> Result<(), Failure> {
    let additional = plan.subscriptions.saturating_sub(1);
    let mut fixture = LiveFixture::start(plan).await?;
    let script = fixture.script(1, Arc::clone(&message)).await?;
    let subscribers = SubscriberPool::start()?;
    subscribers.open(&script, sockets, PENDING_MAX).await?;
    fixture.server.wait_until_idle().await?;
    let before = fixture.server.memory()?;
    let script = SubscriberScript {
        subscriptions: additional,
        message: Arc::new(move |socket, number| message(socket, number + 1)),
        ..script
    };
    // The limit is low because each socket sends all of its subscribe messages together.
    const SUBSCRIBING_MAX: usize = 8;
    let opened = subscribers.subscribe(&script, SUBSCRIBING_MAX).await?;
    let count = sockets * additional;
    fixture.server.wait_until_idle().await?;
    let after = fixture.server.memory()?;
    let name = format!("{name}, {count} further on {sockets} sockets");
    let growth = growth("M2", name, "subscription", before, after, count);
    plan.record(growth.rate(count as u64, opened.elapsed));
    check_delivery(&fixture, &subscribers, reached).await
}

/// Runs M3: checks that memory stays flat while clients repeatedly connect and disconnect, on a server with many rows.
pub async fn plateau(plan: &RunPlan) -> Result<(), Failure> {
    const TIMES: usize = 3;
    let count = plan.sockets(18_000);
    let mut fixture = LiveFixture::start(plan).await?;
    load_rows(&mut fixture.root, "bench.inbox", plan.rows, message).await?;
    let script = fixture.feed_script(1).await?;
    let subscribers = SubscriberPool::start()?;
    let mut first = None;
    for time in 1..=TIMES {
        let opened = subscribers.open(&script, count, PENDING_MAX).await?;
        subscribers.close().await?;
        fixture.server.wait_until_idle().await?;
        let resident = fixture.server.memory_mib()?;
        let plateau = *first.get_or_insert(resident);
        let name = format!("{} rows, {count} sockets, time {time}", plan.rows);
        let measurement = Measurement::new("M3", name)
            .rate(count as u64, opened.elapsed)
            .metric("RSS [MiB]", resident)
            .metric("RSS ratio", resident / plateau);
        plan.record(measurement);
    }
    Ok(())
}

/// Inserts one row and checks that each socket receives the `expected` number of changes.
async fn check_delivery(
    fixture: &LiveFixture,
    subscribers: &SubscriberPool,
    expected: impl Fn(usize) -> u64,
) -> Result<(), Failure> {
    let sockets = subscribers.take().await?.changes.len();
    subscribers.expect((0..sockets).map(&expected).sum());
    tokio::try_join!(fixture.insert(1), subscribers.wait_for_expected())?;
    subscribers.take().await?.check(expected)
}

fn growth(
    scenario: &str,
    name: String,
    unit: &str,
    before: Memory,
    after: Memory,
    count: usize,
) -> Measurement {
    let each = |before: f64, after: f64| (after - before) * 1_024.0 / count.max(1) as f64;
    let resident = each(before.resident_kib, after.resident_kib);
    let anonymous = each(before.anonymous_kib, after.anonymous_kib);
    Measurement::new(scenario, name)
        .metric("RSS [MiB]", after.resident_kib / 1_024.0)
        .metric(&format!("bytes/{unit}"), resident)
        .metric("of them anonymous", anonymous)
}
