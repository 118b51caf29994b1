//! S1, S2 and S3 measure fan-out: one INSERT at a time, delivered to every subscriber.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::{Ids, LiveFixture, PENDING_MAX, TURNS, Table, row, row_body, start_baseline};
use crate::Failure;
use crate::baseline::sockets::{BaselineCommand, Control};
use crate::http_client::Client;
use crate::load_generator::Cpu;
use crate::peer::{Peer, Stack, feed_row};
use crate::report::Measurement;
use crate::row_marker::{Marker, now_ns, stamp};
use crate::run_plan::RunPlan;
use crate::subscribers::{OpenResult, SubscriberPool, SubscriberScript};
use crate::websocket_client::Socket;
use kalam_cli_common::text::pluralize;

/// Minimum number of rounds per run, even if they exceed the time limit.
const ROUNDS_MIN: u64 = 3;

/// Number of initial rounds that are not measured.
const WARM_UP_ROUNDS: u64 = 2;

/// Pause after each round, so that every round starts on an idle server.
const PAUSE: Duration = Duration::from_millis(10);

/// Runs S1: one subscriber, with the INSERT sent over HTTP and over a WebSocket.
pub async fn one_subscriber(plan: &RunPlan) -> Result<(), Failure> {
    let paths = [
        WritePath::Http,
        WritePath::Socket,
        WritePath::Baseline { threads: 1 },
    ];
    measure(plan, "S1", 1, &paths, &plan.peers).await
}

/// Runs S2: 100 and 1,000 subscribers, including the peers that support that many.
pub async fn hundreds_of_subscribers(plan: &RunPlan) -> Result<(), Failure> {
    for subscribers in [100, 1_000] {
        measure(
            plan,
            "S2",
            plan.sockets(subscribers),
            &FAN_OUT_PATHS,
            &plan.peers,
        )
        .await?;
    }
    Ok(())
}

/// Runs S3: 10,000 subscribers.
pub async fn thousands_of_subscribers(plan: &RunPlan) -> Result<(), Failure> {
    measure(plan, "S3", plan.sockets(10_000), &FAN_OUT_PATHS, &[]).await
}

/// The write paths of S2 and S3.
const FAN_OUT_PATHS: [WritePath; 3] = [
    WritePath::Http,
    WritePath::Baseline { threads: 1 },
    WritePath::Baseline { threads: 2 },
];

/// The path by which a round's row is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WritePath {
    Http,
    Socket,
    Baseline { threads: u32 },
}

impl WritePath {
    const fn is_baseline(self) -> bool {
        matches!(self, Self::Baseline { .. })
    }

    fn name(self) -> String {
        match self {
            Self::Http => "over HTTP".to_owned(),
            Self::Socket => "over a socket".to_owned(),
            Self::Baseline { threads } => {
                format!("floor by {}", pluralize(threads.into(), "thread"))
            }
        }
    }
}

/// The accumulated results of fan-out rounds.
pub struct Rounds {
    /// Time until the last subscriber received the row, in µs.
    pub last: Histogram<u64>,
    /// Time until each subscriber received the row, in µs.
    each: Histogram<u64>,
    pub cpu: Duration,
}

impl Rounds {
    pub fn new() -> Result<Self, Failure> {
        Ok(Self {
            last: Histogram::new(3)?,
            each: Histogram::new(3)?,
            cpu: Duration::ZERO,
        })
    }
}

async fn measure(
    plan: &RunPlan,
    name: &str,
    subscribers: usize,
    paths: &[WritePath],
    peers: &[Peer],
) -> Result<(), Failure> {
    let mut fixture = LiveFixture::start(plan).await?;
    let script = fixture.feed_script(1).await?;
    let swarm = SubscriberPool::start()?;
    let mut measured = Vec::new();
    for path in paths {
        measured.push((*path, Rounds::new()?));
    }
    let mut theirs = Vec::new();
    for peer in peers
        .iter()
        .filter(|peer| peer.supports_subscribers(subscribers))
    {
        theirs.push((peer, Rounds::new()?));
    }
    for _ in 0..TURNS {
        let turn = Turn {
            swarm: &swarm,
            duration: plan.duration / TURNS,
            subscribers: subscribers as u64,
        };
        let (opened, sample) = measure_server(&fixture, &script, &turn, &mut measured).await?;
        fixture.server.wait_until_idle().await?;
        measure_baseline(&script, &turn, &opened, &sample, &mut measured).await?;
        for (peer, rounds) in &mut theirs {
            measure_peer(peer, &turn, rounds).await?;
        }
    }
    report(plan, name, subscribers, &measured, &theirs);
    Ok(())
}

/// The subscribers and the duration of one run.
pub struct Turn<'a> {
    pub swarm: &'a SubscriberPool,
    pub duration: Duration,
    pub subscribers: u64,
}

/// Measures KalamDB. Returns its handshake responses and a change frame, for the baseline to replay.
async fn measure_server(
    fixture: &LiveFixture,
    script: &SubscriberScript,
    turn: &Turn<'_>,
    measured: &mut [(WritePath, Rounds)],
) -> Result<(OpenResult, Vec<u8>), Failure> {
    let count = usize::try_from(turn.subscribers)?;
    let opened = turn.swarm.open(script, count, PENDING_MAX).await?;
    let mut sample = Vec::new();
    for (path, rounds) in measured.iter_mut().filter(|(path, _)| !path.is_baseline()) {
        let ids = fixture.ids.clone();
        let mut trigger = match path {
            WritePath::Socket => {
                let authorization = fixture.root.authorization();
                Trigger::Socket(
                    Socket::connect(fixture.server.port, authorization).await?,
                    ids,
                )
            }
            _ => Trigger::Http(fixture.client().await?, ids, Table::Feed, 0),
        };
        sample = turn
            .run(&mut trigger, &|| fixture.server.cpu(), rounds)
            .await?;
    }
    turn.swarm.close().await?;
    Ok((opened, sample))
}

async fn measure_baseline(
    script: &SubscriberScript,
    turn: &Turn<'_>,
    opened: &OpenResult,
    sample: &[u8],
    measured: &mut [(WritePath, Rounds)],
) -> Result<(), Failure> {
    let (process, script) = start_baseline(script, opened).await?;
    let count = usize::try_from(turn.subscribers)?;
    turn.swarm.open(&script, count, PENDING_MAX).await?;
    for (path, rounds) in measured {
        if let WritePath::Baseline { threads } = path {
            let command = BaselineCommand::WriteAll { threads: *threads };
            let control = process.control().await?;
            let mut trigger = Trigger::Baseline(control, command, sample.to_vec());
            turn.run(&mut trigger, &|| process.cpu(), rounds).await?;
        }
    }
    turn.swarm.close().await
}

async fn measure_peer(peer: &Peer, turn: &Turn<'_>, rounds: &mut Rounds) -> Result<(), Failure> {
    match peer {
        Peer::Postgres(_) => Ok(()),
        Peer::Stack(stack) => {
            // A message without a conversation subscribes to the whole feed.
            let script = SubscriberScript {
                port: stack.port,
                authorizations: Arc::new(["Bearer anybody".to_owned()]),
                subscriptions: 1,
                message: Arc::new(|_, _| r#"{"type":"subscribe"}"#.to_owned()),
            };
            let count = usize::try_from(turn.subscribers)?;
            turn.swarm.open(&script, count, PENDING_MAX).await?;
            let client = Client::connect(stack.port).await?;
            let mut trigger = Trigger::Stack(client);
            turn.run(&mut trigger, &|| peer.cpu(), rounds).await?;
            turn.swarm.close().await
        }
        Peer::Redis(redis) => {
            let cpu = peer.cpu()?;
            redis.rounds(turn.duration, &mut rounds.last).await?;
            rounds.cpu += peer.cpu()? - cpu;
            rounds.each = rounds.last.clone();
            Ok(())
        }
    }
}

impl Turn<'_> {
    /// Runs rounds and adds their results to `rounds`. Returns the frame of the first change.
    pub async fn run(
        &self,
        trigger: &mut Trigger,
        cpu: Cpu<'_>,
        rounds: &mut Rounds,
    ) -> Result<Vec<u8>, Failure> {
        for _ in 0..WARM_UP_ROUNDS {
            self.round(trigger).await?;
        }
        self.swarm.take().await?;
        let (begun, cpu_before, mut count) = (Instant::now(), cpu()?, 0);
        while begun.elapsed() < self.duration || count < ROUNDS_MIN {
            rounds.last.record(self.round(trigger).await?)?;
            count += 1;
            tokio::time::sleep(PAUSE).await;
        }
        rounds.cpu += cpu()?.saturating_sub(cpu_before);
        let received = self.swarm.take().await?;
        received.check(|_| count)?;
        rounds.each.add(received.latency)?;
        Ok(received.sample)
    }

    /// Returns the time until the last subscriber received the row, in µs.
    async fn round(&self, trigger: &mut Trigger) -> Result<u64, Failure> {
        self.swarm.expect(self.subscribers);
        let (sent_ns, last_ns) = tokio::try_join!(trigger.fire(), self.swarm.wait_for_expected())?;
        Ok((last_ns - sent_ns) / 1_000)
    }
}

/// A connection that starts a round by writing one row.
pub enum Trigger {
    /// Writes over HTTP. The last field is the conversation that the rows belong to.
    Http(Client, Ids, Table, u64),
    Socket(Socket, Ids),
    Baseline(Control, BaselineCommand, Vec<u8>),
    Stack(Client),
}

impl Trigger {
    /// Sends one row, waits for the response and returns the send time.
    async fn fire(&mut self) -> Result<u64, Failure> {
        let sent_ns = now_ns();
        let marker = Marker { sent_ns, target: 0 };
        match self {
            Self::Http(client, ids, table, target) => {
                let target = *target;
                let body = row_body(*table, ids.next(), Marker { target, ..marker });
                client.sql_body(body).await?;
            }
            Self::Socket(socket, ids) => {
                let params = row(ids.next(), marker);
                let sql = Table::Feed.insert();
                socket
                    .run(&format!(r#""sql":"{sql}","params":{params}"#))
                    .await?;
            }
            Self::Baseline(control, command, frame) => {
                stamp(frame, sent_ns);
                control.send(*command, frame).await?;
            }
            Self::Stack(client) => {
                // The send time in nanoseconds is unique, so it serves as the row id.
                let row = feed_row(sent_ns, 0, 0, &marker.text());
                Stack::feed(client, row).await?;
            }
        }
        Ok(sent_ns)
    }
}

fn report(
    plan: &RunPlan,
    name: &str,
    subscribers: usize,
    measured: &[(WritePath, Rounds)],
    theirs: &[(&Peer, Rounds)],
) {
    let median = |rounds: &Rounds| rounds.last.value_at_quantile(0.5).max(1) as f64;
    let each = pluralize(subscribers as u64, "subscriber");
    let measurement = |path: &str, rounds: &Rounds| {
        let cpu = rounds.cpu.as_secs_f64() * 1e6 / rounds.each.len().max(1) as f64;
        Measurement::new(name, format!("{each}, {path}"))
            .latency(&rounds.last)
            .metric("CPU a delivery [µs]", cpu)
            .metric("each p50 [µs]", rounds.each.value_at_quantile(0.5) as f64)
    };
    let baselines = measured.iter().filter(|(path, _)| path.is_baseline());
    let fastest = baselines.min_by_key(|(_, rounds)| rounds.last.value_at_quantile(0.5));
    for (path, rounds) in measured {
        let mut measurement = measurement(&path.name(), rounds);
        if path.is_baseline() {
            measurement = measurement.into_reference();
        }
        if let Some((_, floor)) = fastest.filter(|_| !path.is_baseline()) {
            measurement = measurement.ratios("", &rounds.last, &floor.last).ratios(
                "each ",
                &rounds.each,
                &floor.each,
            );
        }
        for (peer, theirs) in theirs.iter().filter(|_| !path.is_baseline()) {
            let ratio = median(rounds) / median(theirs);
            measurement = measurement.metric(&format!("p50 / {}", peer.name()), ratio);
        }
        plan.record(measurement);
    }
    for (peer, rounds) in theirs {
        plan.record(measurement(peer.name(), rounds).into_reference());
    }
}
