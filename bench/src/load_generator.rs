//! Generates load in a closed loop, where each client waits for its response before the next request, or in an open
//! loop at a fixed rate.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arrow_ipc::reader::StreamReader;
use bytes::Bytes;
use hdrhistogram::Histogram;

use crate::Failure;
use crate::http_client::{ARROW, Client};
use crate::report::{Measurement, micros};
use crate::row_marker::{find, leading_number};
use crate::run_plan::RunPlan;

/// The longest that an open-loop operation may be delayed before the run fails because the server cannot keep up.
const LATE_MAX: Duration = Duration::from_secs(10);

/// The text before the row count of a result.
const COUNT: &[u8] = br#""row_count":"#;

/// Builds the request body for the n-th operation.
pub type MakeBody = Arc<dyn Fn(u64) -> Bytes + Send + Sync>;

/// The expected response. Every response is checked, so that a fast but wrong result cannot count.
#[derive(Clone, Copy, Debug)]
pub enum ExpectedResponse {
    /// A JSON response with this many returned or affected rows.
    Rows(u64),
    /// A JSON response whose statements together returned or affected this many rows.
    RowsInAll(u64),
    /// An Arrow stream with this many rows.
    ArrowRows(u64),
}

impl ExpectedResponse {
    pub fn check(self, response: &[u8]) -> Result<(), Failure> {
        let (expected, found) = match self {
            Self::Rows(rows) => (rows, row_count(response)?),
            Self::RowsInAll(rows) => (rows, total_row_count(response)),
            Self::ArrowRows(rows) => (rows, arrow_rows(response)?),
        };
        if found == expected {
            Ok(())
        } else {
            Err(format!("a response has {found} rows instead of {expected}").into())
        }
    }
}

fn row_count(response: &[u8]) -> Result<u64, Failure> {
    // `row_count` comes after the rows, close to the end of the response.
    const TAIL_BYTES: usize = 256;
    let tail = &response[response.len().saturating_sub(TAIL_BYTES)..];
    let count = find(tail, COUNT).and_then(|at| leading_number(&tail[at + COUNT.len()..]));
    count.ok_or_else(|| {
        format!(
            "the response has no row count: {}",
            String::from_utf8_lossy(tail)
        )
        .into()
    })
}

fn total_row_count(mut response: &[u8]) -> u64 {
    let mut total = 0;
    while let Some(at) = find(response, COUNT) {
        response = &response[at + COUNT.len()..];
        total += leading_number(response).unwrap_or_default();
    }
    total
}

fn arrow_rows(response: &[u8]) -> Result<u64, Failure> {
    let mut rows = 0;
    for batch in StreamReader::try_new(response, None)? {
        rows += batch?.num_rows() as u64;
    }
    Ok(rows)
}

/// Returns the CPU time that the measured process has used so far.
pub type Cpu<'a> = &'a (dyn Fn() -> Result<Duration, Failure> + Sync);

/// A client that performs one operation at a time.
pub trait LoadClient: Send + 'static {
    /// Performs operation `n` and waits for its response. Operations are numbered across all clients.
    fn operate(&mut self, n: u64) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// A client that sends SQL statements to the server under test.
pub struct SqlLoadClient {
    client: Client,
    make: MakeBody,
    expected: ExpectedResponse,
}

impl SqlLoadClient {
    /// Opens `clients` connections with the same credentials as `like`.
    pub async fn connect(
        port: u16,
        like: &Client,
        clients: usize,
        make: &MakeBody,
        expected: ExpectedResponse,
    ) -> Result<Vec<Self>, Failure> {
        let mut all = Vec::with_capacity(clients);
        for _ in 0..clients {
            let mut client = like.connect_again(port).await?;
            if let ExpectedResponse::ArrowRows(_) = expected {
                client.accept = ARROW;
            }
            all.push(Self {
                client,
                make: Arc::clone(make),
                expected,
            });
        }
        Ok(all)
    }
}

impl LoadClient for SqlLoadClient {
    async fn operate(&mut self, n: u64) -> Result<(), Failure> {
        let response = self.client.sql_body((self.make)(n)).await?;
        self.expected.check(&response)
    }
}

/// The accumulated results of one or more load runs.
pub struct LoadResult {
    pub histogram: Histogram<u64>,
    elapsed: Duration,
    cpu: Duration,
    /// Operations per second of each run.
    rates: Vec<f64>,
}

impl LoadResult {
    pub fn new() -> Result<Self, Failure> {
        Ok(Self {
            histogram: Histogram::new(3)?,
            elapsed: Duration::ZERO,
            cpu: Duration::ZERO,
            rates: Vec::new(),
        })
    }

    pub fn add(&mut self, other: &Self) -> Result<(), Failure> {
        self.histogram.add(&other.histogram)?;
        self.elapsed += other.elapsed;
        self.cpu += other.cpu;
        self.rates.extend(&other.rates);
        Ok(())
    }

    /// Returns the number of operations in all runs.
    pub fn operations(&self) -> u64 {
        self.histogram.len()
    }

    /// Returns the median throughput of the runs.
    pub fn per_second(&self) -> f64 {
        let mut rates = self.rates.clone();
        rates.sort_unstable_by(f64::total_cmp);
        rates.get(rates.len() / 2).copied().unwrap_or_default()
    }

    /// Returns the CPU time per operation, in µs.
    pub fn cpu_per_operation(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.histogram.len().max(1) as f64
    }

    pub fn measurement(&self, scenario: &str, name: &str) -> Measurement {
        let mut measurement = Measurement::new(scenario, name)
            .rate(self.histogram.len(), self.elapsed)
            .cpu(self.cpu)
            .latency(&self.histogram);
        measurement.per_second = Some(self.per_second());
        let fastest = self.rates.iter().copied().fold(0.0, f64::max);
        let slowest = self.rates.iter().copied().fold(f64::MAX, f64::min);
        if self.rates.len() > 1 {
            measurement = measurement.metric("spread [%]", (fastest / slowest - 1.0) * 100.0);
        }
        measurement
    }
}

/// Determines when a client starts its next operation, which is also when latency starts to count.
#[derive(Clone, Copy)]
enum Pace {
    /// The next operation starts when the previous response arrives.
    Closed,
    /// Operation n is due at n times this interval, whether or not earlier operations have finished.
    Open(Duration),
}

/// Runs the clients for the plan's duration, in a closed loop or at the plan's combined rate. Operations are numbered
/// from `first`.
pub async fn generate_load<O: LoadClient>(
    plan: &RunPlan,
    operators: Vec<O>,
    first: u64,
    cpu: Cpu<'_>,
) -> Result<LoadResult, Failure> {
    let pace = match plan.rate {
        None => Pace::Closed,
        Some(rate) => Pace::Open(Duration::from_secs_f64(1.0 / rate)),
    };
    let counter = Arc::new(AtomicU64::new(0));
    let (started, cpu_before) = (Instant::now(), cpu()?);
    let tasks: Vec<_> = operators
        .into_iter()
        .map(|operator| {
            let turns = ClientLoop {
                pace,
                started,
                duration: plan.duration,
                first,
                counter: Arc::clone(&counter),
            };
            tokio::spawn(turns.run(operator))
        })
        .collect();
    let mut histogram = Histogram::<u64>::new(3)?;
    // The clients stay connected until the CPU time has been read. PostgreSQL has a process per connection, and the time
    // of a process that exits during the reading would be missed.
    let mut connected = Vec::with_capacity(tasks.len());
    for task in tasks {
        let (latencies, client) = task.await??;
        histogram.add(latencies)?;
        connected.push(client);
    }
    let elapsed = started.elapsed();
    Ok(LoadResult {
        rates: vec![histogram.len() as f64 / elapsed.as_secs_f64()],
        histogram,
        elapsed,
        cpu: cpu()?.saturating_sub(cpu_before),
    })
}

/// The request loop of one client.
struct ClientLoop {
    pace: Pace,
    started: Instant,
    duration: Duration,
    first: u64,
    /// Number of operations started by all clients.
    counter: Arc<AtomicU64>,
}

impl ClientLoop {
    async fn run<O: LoadClient>(self, mut operator: O) -> Result<(Histogram<u64>, O), Failure> {
        let mut histogram = Histogram::<u64>::new(3)?;
        // An open loop also runs the operations that are overdue at the end, because they have the highest latencies.
        while matches!(self.pace, Pace::Open(_)) || self.started.elapsed() < self.duration {
            let number = self.counter.fetch_add(1, Ordering::Relaxed);
            let due = match self.pace {
                Pace::Closed => Instant::now(),
                Pace::Open(each) => {
                    let due = self.started + each.mul_f64(number as f64);
                    if due - self.started >= self.duration {
                        break;
                    }
                    if Instant::now() < due {
                        // The timer can fire up to a millisecond late, which must not count as server latency.
                        tokio::time::sleep_until(due.into()).await;
                        Instant::now()
                    } else {
                        due
                    }
                }
            };
            if due.elapsed() > LATE_MAX {
                return Err("the server cannot keep up with this rate".into());
            }
            operator.operate(self.first + number).await?;
            histogram.record(micros(due.elapsed()))?;
        }
        Ok((histogram, operator))
    }
}
