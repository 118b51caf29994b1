//! S6 and S7 measure the time from connecting until a subscription is live, for sequential clients and for a reconnect
//! storm.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::writers::Run;
use super::{LiveFixture, PENDING_MAX, TURNS, feed, start_baseline};
use crate::Failure;
use crate::baseline::sockets::{BaselineCommand, Control};
use crate::load_generator::Cpu;
use crate::report::Measurement;
use crate::row_marker::now_ns;
use crate::run_plan::RunPlan;
use crate::subscribers::{OpenResult, Start, SubscriberPool, SubscriberScript};

const INITIAL_ROWS: u64 = 1_000;
const MISSED_ROWS: u64 = 10;

/// Number of sockets opened between two checks of the time limit.
const GROUP: usize = 32;

impl SubscriberScript {
    fn starting(&self, start: Start) -> Self {
        Self {
            message: Arc::new(move |_, _| feed(start)),
            ..self.clone()
        }
    }
}

/// Runs S6: connects, authenticates, subscribes, and receives either the initial snapshot or the missed rows.
pub async fn connect(plan: &RunPlan) -> Result<(), Failure> {
    let mut fixture = LiveFixture::start(plan).await?;
    let script = fixture.feed_script(1).await?;
    fixture.insert(INITIAL_ROWS).await?;
    let subscribers = SubscriberPool::start()?;
    let all = script.starting(Start::All);
    let seq = open_and_check(&subscribers, &all, 1, 1, INITIAL_ROWS)
        .await?
        .last_seq;
    subscribers.close().await?;
    compare(plan, &fixture, &subscribers, &all, INITIAL_ROWS).await?;
    fixture.insert(MISSED_ROWS).await?;
    let missed = script.starting(Start::After(seq));
    compare(plan, &fixture, &subscribers, &missed, MISSED_ROWS).await
}

/// Opens groups of sockets, alternating between KalamDB and the baseline.
async fn compare(
    plan: &RunPlan,
    fixture: &LiveFixture,
    subscribers: &SubscriberPool,
    script: &SubscriberScript,
    rows: u64,
) -> Result<(), Failure> {
    for concurrency in [1, GROUP] {
        let (mut ours, mut baseline) = (Run::new()?, Run::new()?);
        let duration = plan.duration / TURNS;
        for _ in 0..TURNS {
            let cpu = || fixture.server.cpu();
            let load = (concurrency, rows);
            let opened =
                groups(subscribers, script, load, duration, (&cpu, None), &mut ours).await?;
            let (process, script) = start_baseline(script, &opened).await?;
            let mut control = process.control().await?;
            let cpu = || process.cpu();
            let side = (&cpu as Cpu<'_>, Some(&mut control));
            groups(subscribers, &script, load, duration, side, &mut baseline).await?;
        }
        let name = format!("{rows} rows, {concurrency} at once");
        let measurement = ours.measurement("S6", &name);
        plan.record(measurement.ratios("", &ours.latency, &baseline.latency));
        let floor = baseline.measurement("S6", &format!("{name}, floor"));
        plan.record(floor.into_reference());
    }
    Ok(())
}

/// Opens and closes groups of sockets for `duration`. The baseline, if given, is told to close each group's sockets
/// too.
async fn groups(
    subscribers: &SubscriberPool,
    script: &SubscriberScript,
    (concurrency, rows): (usize, u64),
    duration: Duration,
    (cpu, mut baseline): (Cpu<'_>, Option<&mut Control>),
    opens: &mut Run,
) -> Result<OpenResult, Failure> {
    let (begun, cpu_before) = (Instant::now(), cpu()?);
    loop {
        let opened = open_and_check(subscribers, script, GROUP, concurrency, rows).await?;
        opens.operations += opened.each.len();
        opens.latency.add(&opened.each)?;
        opens.elapsed += opened.elapsed;
        subscribers.close().await?;
        if let Some(baseline) = &mut baseline {
            baseline
                .send(BaselineCommand::CloseSubscribers, &[])
                .await?;
        }
        if begun.elapsed() >= duration {
            opens.cpu += cpu()?.saturating_sub(cpu_before);
            return Ok(opened);
        }
    }
}

/// Opens sockets and checks that each receives `rows` rows.
async fn open_and_check(
    subscribers: &SubscriberPool,
    script: &SubscriberScript,
    sockets: usize,
    pending_max: usize,
    rows: u64,
) -> Result<OpenResult, Failure> {
    let opened = subscribers.open(script, sockets, pending_max).await?;
    let expected = rows * sockets as u64;
    if opened.rows == expected {
        Ok(opened)
    } else {
        Err(format!("{} rows instead of {expected}", opened.rows).into())
    }
}

/// Runs S7: all clients disconnect, miss some rows and reconnect at the same time.
pub async fn reconnect(plan: &RunPlan) -> Result<(), Failure> {
    let count = plan.sockets(10_000);
    for count in [count.div_ceil(2), count] {
        reconnect_clients(plan, count).await?;
    }
    Ok(())
}

async fn reconnect_clients(plan: &RunPlan, count: usize) -> Result<(), Failure> {
    let mut fixture = LiveFixture::start(plan).await?;
    let script = fixture.feed_script(count).await?;
    let subscribers = SubscriberPool::start()?;
    let mut seq = subscribers
        .open(&script, count, PENDING_MAX)
        .await?
        .last_seq;
    fixture.server.wait_until_idle().await?;
    let before = fixture.server.memory()?;
    let mut last = None;
    for turn in 1..=TURNS {
        subscribers.close().await?;
        fixture.server.wait_until_idle().await?;
        let between = fixture.server.memory()?;
        fixture.insert(MISSED_ROWS).await?;
        let cpu = fixture.server.cpu()?;
        let script = script.starting(Start::After(seq));
        let opened = open_and_check(&subscribers, &script, count, count, MISSED_ROWS).await?;
        let cpu = fixture.server.cpu()? - cpu;
        seq = opened.last_seq;
        fixture.server.wait_until_idle().await?;
        let after = fixture.server.memory()?;
        let back = Measurement::new("S7", format!("{count} clients, time {turn}"))
            .rate(count as u64, opened.elapsed)
            .cpu(cpu)
            .latency(&opened.each)
            .metric("all live [ms]", opened.elapsed.as_secs_f64() * 1e3)
            .metric("RSS before [MiB]", before.resident_kib / 1_024.0)
            .metric("RSS without clients [MiB]", between.resident_kib / 1_024.0)
            .metric("RSS after [MiB]", after.resident_kib / 1_024.0)
            .metric("RSS ratio", after.resident_kib / before.resident_kib);
        plan.record(back);
        last = Some((script, opened));
    }
    check_all_live(plan, &fixture, &subscribers, count).await?;
    // Close these sockets first. Together with the baseline's sockets they would exceed the descriptor limit.
    subscribers.close().await?;
    if let Some((script, opened)) = last {
        for _ in 0..TURNS {
            reconnect_to_baseline(plan, &subscribers, &script, &opened, count).await?;
        }
    }
    Ok(())
}

/// Checks that one more row reaches every socket exactly once.
async fn check_all_live(
    plan: &RunPlan,
    fixture: &LiveFixture,
    subscribers: &SubscriberPool,
    count: usize,
) -> Result<(), Failure> {
    subscribers.take().await?;
    subscribers.expect(count as u64);
    let started_ns = now_ns();
    let ((), last_ns) = tokio::try_join!(fixture.insert(1), subscribers.wait_for_expected())?;
    subscribers.take().await?.check(|_| 1)?;
    let next = Measurement::new("S7", format!("the next row to {count} clients"));
    plan.record(next.metric("everywhere after [ms]", (last_ns - started_ns) as f64 / 1e6));
    Ok(())
}

/// Reconnects the same clients to the baseline.
async fn reconnect_to_baseline(
    plan: &RunPlan,
    subscribers: &SubscriberPool,
    script: &SubscriberScript,
    opened: &OpenResult,
    count: usize,
) -> Result<(), Failure> {
    let (process, script) = start_baseline(script, opened).await?;
    let cpu = process.cpu()?;
    let opened_baseline = open_and_check(subscribers, &script, count, count, MISSED_ROWS).await?;
    let ratio = opened.elapsed.as_secs_f64() / opened_baseline.elapsed.as_secs_f64();
    let baseline = Measurement::new("S7", format!("{count} clients, floor"))
        .rate(count as u64, opened_baseline.elapsed)
        .cpu(process.cpu()? - cpu)
        .latency(&opened_baseline.each)
        .metric("ours in terms of it", ratio);
    plan.record(baseline.into_reference());
    subscribers.close().await
}
