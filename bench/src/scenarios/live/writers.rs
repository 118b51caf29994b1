//! Closed-loop writers for the live query scenarios. Each row is addressed to one target: a user or a conversation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::json;

use super::{Ids, LiveFixture, Table, row_body};
use crate::Failure;
use crate::baseline::sockets::{BaselineCommand, Control, SocketBaseline};
use crate::http_client::{Client, body};
use crate::load_generator::Cpu;
use crate::peer::{Stack, feed_row};
use crate::report::Measurement;
use crate::row_marker::{Marker, now_ns, stamp};
use crate::subscribers::{ReceivedChanges, SubscriberPool};
use crate::table_setup::PAGE_OF_CHAT;

/// Determines the author and the target of the n-th row of a run.
#[derive(Clone)]
pub struct RowDistribution {
    pub table: Table,
    /// Number of targets. Row n goes to target n modulo this number.
    pub targets: u64,
    /// Number of targets that each socket subscribes to. Socket s has evenly spaced targets starting at s and wrapping
    /// around, so that consecutive rows go to different sockets.
    pub targets_per_socket: u64,
    /// The authors' `Authorization` values, used round-robin. If the list is empty, root writes every row.
    pub authorizations: Arc<[String]>,
}

impl RowDistribution {
    /// Returns how many of the first `rows` rows a socket receives.
    fn rows_for_socket(&self, socket: usize, rows: u64) -> u64 {
        let step = self.targets / self.targets_per_socket;
        (0..self.targets_per_socket)
            .map(|number| (socket as u64 + number * step) % self.targets)
            .map(|target| rows / self.targets + u64::from(target < rows % self.targets))
            .sum()
    }
}

/// The results of one or more runs.
pub struct Run {
    /// Number of rows written or sockets opened.
    pub operations: u64,
    /// Time from the start of the first operation until the end of the last.
    pub elapsed: Duration,
    pub cpu: Duration,
    /// Time until each row or response arrived, in µs.
    pub latency: Histogram<u64>,
}

impl Run {
    pub fn new() -> Result<Self, Failure> {
        Ok(Self {
            operations: 0,
            elapsed: Duration::ZERO,
            cpu: Duration::ZERO,
            latency: Histogram::new(3)?,
        })
    }

    pub fn add(&mut self, other: &Self) -> Result<(), Failure> {
        self.operations += other.operations;
        self.elapsed += other.elapsed;
        self.cpu += other.cpu;
        self.latency.add(&other.latency)?;
        Ok(())
    }

    pub fn per_second(&self) -> f64 {
        self.operations as f64 / self.elapsed.as_secs_f64()
    }

    pub fn cpu_per_row(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.operations.max(1) as f64
    }

    pub fn measurement(&self, scenario: &str, name: &str) -> Measurement {
        Measurement::new(scenario, name)
            .rate(self.operations, self.elapsed)
            .cpu(self.cpu)
            .latency(&self.latency)
    }
}

/// One client that writes rows to KalamDB, the baseline or the `stack` peer.
enum Writer {
    Http(Box<Client>, Ids),
    Baseline(Control, Vec<u8>),
    Stack(Box<Client>, Ids),
}

impl Writer {
    async fn write(&mut self, rows: &RowDistribution, number: u64) -> Result<(), Failure> {
        let target = number % rows.targets;
        match self {
            Self::Http(client, ids) => {
                let authors = rows.authorizations.len().max(1);
                if let Some(authorization) = rows.authorizations.get(number as usize % authors) {
                    client.authorize(authorization);
                }
                let marker = Marker::now(target);
                client
                    .sql_body(row_body(rows.table, ids.next(), marker))
                    .await?;
                if rows.table == Table::Chat {
                    let page = body(PAGE_OF_CHAT, json!([target.to_string()]));
                    client.sql_body(page).await?;
                }
            }
            Self::Stack(client, ids) => {
                let marker = Marker::now(target);
                let row = feed_row(ids.next(), target, 0, &marker.text());
                Stack::feed(client, row).await?;
                Stack::page_of_feed(client, target).await?;
            }
            Self::Baseline(control, frame) => {
                let index = u32::try_from(target)?;
                stamp(frame, now_ns());
                control
                    .send(BaselineCommand::WriteOne { index }, frame)
                    .await?;
            }
        }
        Ok(())
    }
}

/// Runs writers against KalamDB. Returns the results and a sample change frame.
pub async fn write_to_server(
    fixture: &LiveFixture,
    subscribers: &SubscriberPool,
    rows: &RowDistribution,
    writers: usize,
    duration: Duration,
) -> Result<(Run, Vec<u8>), Failure> {
    let mut list = Vec::new();
    for _ in 0..writers {
        list.push(Writer::Http(
            Box::new(fixture.client().await?),
            fixture.ids.clone(),
        ));
    }
    let (run, received) = run(list, subscribers, rows, duration, &|| fixture.server.cpu()).await?;
    received.check(|socket| rows.rows_for_socket(socket, run.operations))?;
    Ok((run, received.sample))
}

/// Runs writers against the baseline, which only forwards `frame`.
pub async fn write_to_baseline(
    process: &SocketBaseline,
    frame: &[u8],
    subscribers: &SubscriberPool,
    rows: &RowDistribution,
    writers: usize,
    duration: Duration,
) -> Result<Run, Failure> {
    let mut list = Vec::new();
    for _ in 0..writers {
        list.push(Writer::Baseline(process.control().await?, frame.to_vec()));
    }
    let (run, _) = run(list, subscribers, rows, duration, &|| process.cpu()).await?;
    Ok(run)
}

/// Runs writers against the `stack` peer.
pub async fn write_to_stack(
    stack: &Stack,
    cpu: Cpu<'_>,
    subscribers: &SubscriberPool,
    rows: &RowDistribution,
    writers: usize,
    duration: Duration,
) -> Result<Run, Failure> {
    // Starting at the current time in nanoseconds keeps ids unique across calls.
    let ids = Ids::starting_at(now_ns());
    let mut list = Vec::new();
    for _ in 0..writers {
        let client = Client::connect(stack.port).await?;
        list.push(Writer::Stack(Box::new(client), ids.clone()));
    }
    let (run, received) = run(list, subscribers, rows, duration, cpu).await?;
    received.check(|socket| rows.rows_for_socket(socket, run.operations))?;
    Ok(run)
}

async fn run(
    writers: Vec<Writer>,
    subscribers: &SubscriberPool,
    rows: &RowDistribution,
    duration: Duration,
    cpu: Cpu<'_>,
) -> Result<(Run, ReceivedChanges), Failure> {
    let sockets = subscribers.take().await?.changes.len();
    let arrived_before = subscribers.arrived();
    let counter = Arc::new(AtomicU64::new(0));
    let (begun, begun_ns, cpu_before) = (Instant::now(), now_ns(), cpu()?);
    let tasks: Vec<_> = writers
        .into_iter()
        .map(|mut writer| {
            let (counter, rows) = (Arc::clone(&counter), rows.clone());
            tokio::spawn(async move {
                while begun.elapsed() < duration {
                    let number = counter.fetch_add(1, Ordering::Relaxed);
                    writer.write(&rows, number).await?;
                }
                Ok::<_, Failure>(())
            })
        })
        .collect();
    for task in tasks {
        task.await??;
    }
    let written = counter.load(Ordering::Relaxed);
    let expected = (0..sockets)
        .map(|socket| rows.rows_for_socket(socket, written))
        .sum::<u64>();
    subscribers.expect_until(arrived_before + expected);
    let last_ns = subscribers.wait_for_expected().await?;
    let cpu = cpu()?.saturating_sub(cpu_before);
    let received = subscribers.take().await?;
    let total = received.total();
    if total != expected {
        return Err(format!("received {total} changes, expected {expected}").into());
    }
    let run = Run {
        operations: written,
        elapsed: Duration::from_nanos(last_ns - begun_ns),
        cpu,
        latency: received.latency.clone(),
    };
    Ok((run, received))
}
