//! S4 and S5 measure routing: there are many subscriptions, and each row matches only one of them.

use std::sync::Arc;

use super::writers::{RowDistribution, Run, write_to_baseline, write_to_server};
use super::{LiveFixture, PENDING_MAX, TURNS, Table, start_baseline};
use crate::Failure;
use crate::run_plan::RunPlan;
use crate::subscribers::{Start, SubscriberPool, SubscriberScript, subscribe};
use kalam_cli_common::text::pluralize;

/// Number of distinct filters in S5.
const CONVERSATIONS: usize = 10_000;

/// Runs S4: each user has one socket and subscribes to their own rows.
pub async fn users(plan: &RunPlan) -> Result<(), Failure> {
    let count = plan.sockets(10_000);
    let mut fixture = LiveFixture::start(plan).await?;
    let message = |user, _| {
        let id = format!("k{user}");
        subscribe(&id, "SELECT * FROM bench.inbox", Start::Nothing)
    };
    let script = fixture.script(count, Arc::new(message)).await?;
    let rows = RowDistribution {
        table: Table::Inbox,
        targets: count as u64,
        targets_per_socket: 1,
        authorizations: Arc::clone(&script.authorizations),
    };
    let subscribers = SubscriberPool::start()?;
    let (mut all, mut baseline_total) = (Run::new()?, Run::new()?);
    for _ in 0..TURNS {
        let duration = plan.duration / TURNS;
        let opened = subscribers.open(&script, count, PENDING_MAX).await?;
        let (run, sample) =
            write_to_server(&fixture, &subscribers, &rows, plan.writers, duration).await?;
        all.add(&run)?;
        subscribers.close().await?;
        fixture.server.wait_until_idle().await?;

        let (process, script) = start_baseline(&script, &opened).await?;
        subscribers.open(&script, count, PENDING_MAX).await?;
        let run = write_to_baseline(
            &process,
            &sample,
            &subscribers,
            &rows,
            plan.writers,
            duration,
        )
        .await?;
        baseline_total.add(&run)?;
        subscribers.close().await?;
    }
    let measurement = all
        .measurement("S4", &format!("{count} users"))
        .metric("p99 [ms]", all.latency.value_at_quantile(0.99) as f64 / 1e3)
        .metric(
            "rows/s ratio",
            all.per_second() / baseline_total.per_second(),
        )
        .ratios("", &all.latency, &baseline_total.latency);
    plan.record(measurement);
    plan.record(baseline_total.measurement("S4", "floor").into_reference());
    Ok(())
}

/// One variant of S5: a number of sockets and of subscriptions per socket.
struct Variant {
    name: String,
    sockets: usize,
    per_socket: usize,
    run: Run,
}

impl Variant {
    fn new(sockets: usize, per_socket: usize) -> Result<Self, Failure> {
        let name = format!(
            "{} on {}",
            pluralize((sockets * per_socket) as u64, "condition"),
            pluralize(sockets as u64, "socket")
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
pub async fn conversations(plan: &RunPlan) -> Result<(), Failure> {
    let per_socket = plan.subscriptions;
    let sockets = plan.sockets(CONVERSATIONS.div_ceil(per_socket));
    let mut fixture = LiveFixture::start(plan).await?;
    let mut variants = [
        Variant::new(1, 1)?,
        Variant::new(1, sockets * per_socket)?,
        Variant::new(sockets, 1)?,
        Variant::new(sockets, per_socket)?,
    ];
    let authorizations = fixture.accounts.create(&mut fixture.root, 1).await?;
    for _ in 0..TURNS {
        for variant in &mut variants {
            measure_variant(plan, &fixture, &authorizations, variant).await?;
        }
    }
    for pair in variants.chunks(2) {
        let [few, many] = pair else { continue };
        plan.record(few.run.measurement("S5", &few.name));
        let measurement = many
            .run
            .measurement("S5", &many.name)
            .metric("CPU ratio", many.run.cpu_per_row() / few.run.cpu_per_row())
            .ratios("", &many.run.latency, &few.run.latency);
        plan.record(measurement);
    }
    Ok(())
}

async fn measure_variant(
    plan: &RunPlan,
    fixture: &LiveFixture,
    authorizations: &[String],
    variant: &mut Variant,
) -> Result<(), Failure> {
    let (sockets, per_socket) = (variant.sockets, variant.per_socket);
    let message = move |socket, number| {
        let conversation = socket + number * sockets;
        let sql = format!("SELECT * FROM bench.feed WHERE conversation_id = {conversation}");
        subscribe(&format!("k{conversation}"), &sql, Start::Nothing)
    };
    let script = SubscriberScript {
        port: fixture.server.port,
        authorizations: authorizations.into(),
        subscriptions: per_socket,
        message: Arc::new(message),
    };
    let rows = RowDistribution {
        table: Table::Feed,
        targets: (sockets * per_socket) as u64,
        targets_per_socket: per_socket as u64,
        authorizations: Arc::default(),
    };
    let subscribers = SubscriberPool::start()?;
    subscribers.open(&script, sockets, PENDING_MAX).await?;
    let duration = plan.duration / TURNS;
    let (run, _) = write_to_server(fixture, &subscribers, &rows, plan.writers, duration).await?;
    variant.run.add(&run)?;
    subscribers.close().await?;
    fixture.server.wait_until_idle().await
}
