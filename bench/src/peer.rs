//! Peers: what others would use instead, doing the same work on the same rows.
//!
//! A peer is up already, on this machine: `kalam bench` only connects to it. Each keeps its rows in a place of its own,
//! which is emptied at the beginning of a run.

mod node_stack;
mod postgres;
mod redis;

use std::time::Duration;

use self::node_stack::StackWorker;
pub use self::node_stack::{Stack, row as feed_row, script};
use kalam_cli_common::bench_args::Address;

use self::postgres::{Postgres, PostgresWorker};
pub use self::redis::Redis;
use crate::Failure;
use crate::app_queries::Everyday;
use crate::load_generator::Operator;
use crate::server_process::{STAT_TICKS, cpu_of, duration_of, stat_of, ticks_of};

/// Spreads numbers over a table: the golden ratio of 64 bits (Knuth, The Art of Computer Programming 3, 6.4).
const SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;

/// Rows of one UPDATE of a range.
pub const RANGE: u64 = 100;

/// Rows of the end of a conversation.
pub const PAGE: u64 = 50;

/// Conversations among so many rows: each has a page at least.
pub fn conversations(rows: u64) -> u64 {
    (rows / PAGE).clamp(1, 20_000)
}

/// When an acknowledged write is on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Soon.
    Relaxed,
    /// Before it is acknowledged.
    Sync,
}

/// What both sides know to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    Insert(Durability),
    Get,
    /// The last rows of a conversation.
    Page,
    Everyday(&'static Everyday),
    Update,
    /// By turns a new row comes and the oldest one goes.
    ComeAndGo,
    UpdateRange,
}

/// What the n-th operation of [`Work::ComeAndGo`] does to the row with this id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Come(u64),
    Go(u64),
}

/// A row goes when as many others came after it as the table has: clients at work at the same time never meet at one.
pub const fn come_or_go(n: u64, rows: u64) -> Change {
    if n.is_multiple_of(2) {
        Change::Come(rows + n / 2)
    } else {
        Change::Go(n / 2)
    }
}

/// The row that the n-th operation reads or changes.
pub fn spread(n: u64, rows: u64) -> u64 {
    n.wrapping_mul(SPREAD) % rows
}

/// The first row of the range that the n-th operation changes.
pub fn spread_range(n: u64, rows: u64) -> u64 {
    spread(n, rows / RANGE) * RANGE
}

/// A peer that answers.
pub enum Peer {
    Postgres(Postgres),
    Stack(Stack),
    Redis(Redis),
}

impl Work {
    /// Rows that an operation changes.
    const fn changes(self) -> u64 {
        match self {
            Self::UpdateRange => RANGE,
            Self::Insert(_) | Self::Update | Self::ComeAndGo => 1,
            Self::Get | Self::Page | Self::Everyday(_) => 0,
        }
    }
}

impl Peer {
    /// Connects, empties its place and fills its large tables with `rows` rows.
    pub async fn open(address: &Address, rows: u64) -> Result<Self, Failure> {
        let opened = match address {
            Address::Postgres(config) => Postgres::open(config, rows).await.map(Self::Postgres),
            Address::Stack(port) => Stack::open(*port, rows).await.map(Self::Stack),
            Address::Redis(port) => Redis::open(*port).await.map(Self::Redis),
        };
        opened.map_err(|failure| format!("{address}: {failure}").into())
    }

    pub const fn name(&self) -> &'static str {
        match self {
            Self::Postgres(_) => "postgres",
            Self::Stack(_) => "stack",
            Self::Redis(_) => "redis",
        }
    }

    /// Where PostgreSQL is, as `psql` takes it too.
    pub fn place(&self) -> Option<&str> {
        match self {
            Self::Postgres(postgres) => Some(&postgres.config),
            Self::Stack(_) | Self::Redis(_) => None,
        }
    }

    /// Redis has none with columns, and is asked for its messages only.
    pub const fn has_rows(&self) -> bool {
        !matches!(self, Self::Redis(_))
    }

    /// Whether it brings a row to so many subscribers.
    pub const fn reaches(&self, subscribers: usize) -> bool {
        match self {
            Self::Postgres(_) => false,
            Self::Stack(_) => true,
            Self::Redis(_) => subscribers == 1,
        }
    }

    pub async fn workers(
        &self,
        work: Work,
        clients: usize,
        rows: u64,
    ) -> Result<Vec<Worker>, Failure> {
        let mut workers = Vec::with_capacity(clients);
        for _ in 0..clients {
            workers.push(match self {
                Self::Postgres(postgres) => Worker::Postgres(postgres.worker(work, rows).await?),
                Self::Stack(stack) => Worker::Stack(stack.worker(work, rows).await?),
                Self::Redis(_) => return Err("redis has no rows".into()),
            });
        }
        Ok(workers)
    }

    /// Fills a table of its own with rows in bulk; false if the peer has no way for that.
    pub async fn copy(&self, rows: u64) -> Result<bool, Failure> {
        match self {
            Self::Postgres(postgres) => postgres.copy(rows).await.map(|()| true),
            Self::Stack(_) | Self::Redis(_) => Ok(false),
        }
    }

    /// Conversation, author and text of a row of the large table; none if the peer keeps no rows.
    pub async fn row(&self, id: u64) -> Result<Option<[String; 3]>, Failure> {
        match self {
            Self::Postgres(postgres) => postgres.row(id).await.map(Some),
            Self::Stack(stack) => stack.row(id).await.map(Some),
            Self::Redis(_) => Ok(None),
        }
    }

    /// Ids of the last rows of a conversation; none if the peer keeps no rows.
    pub async fn page(&self, conversation: u64) -> Result<Option<Vec<String>>, Failure> {
        match self {
            Self::Postgres(postgres) => postgres.page(conversation).await.map(Some),
            Self::Stack(stack) => stack.page(conversation).await.map(Some),
            Self::Redis(_) => Ok(None),
        }
    }

    /// Makes the tables of a query, and gives the ids that its first operation finds; none if the peer keeps no rows.
    pub async fn set_up(
        &self,
        query: &'static Everyday,
        rows: u64,
    ) -> Result<Option<Vec<String>>, Failure> {
        match self {
            Self::Postgres(postgres) => postgres.set_up(query, rows).await.map(Some),
            Self::Stack(stack) => stack.set_up(query, rows).await.map(Some),
            Self::Redis(_) => Ok(None),
        }
    }

    /// Processor time of all of its processes.
    pub fn cpu(&self) -> Result<Duration, Failure> {
        match self {
            Self::Postgres(postgres) => cpu_of_family(postgres.postmaster),
            Self::Stack(stack) => Ok(cpu_of(stack.node)? + cpu_of_family(stack.postmaster)?),
            Self::Redis(redis) => cpu_of(redis.process),
        }
    }
}

/// One connection to a peer.
pub enum Worker {
    Postgres(PostgresWorker),
    Stack(StackWorker),
}

impl Operator for Worker {
    async fn operate(&mut self, n: u64) -> Result<(), Failure> {
        match self {
            Self::Postgres(worker) => worker.operate(n).await,
            Self::Stack(worker) => worker.operate(n).await,
        }
    }
}

/// The process whose child `pid` is.
fn parent_of(pid: u32) -> Result<u32, Failure> {
    Ok(stat_of(pid)?
        .get(STAT_PARENT)
        .ok_or("malformed stat")?
        .parse()?)
}

// Fields of proc(5) as they are counted after the process's name.
const STAT_PARENT: usize = 1;
const STAT_TICKS_OF_CHILDREN: [usize; 2] = [13, 14];

/// CPU time of a process and its children: those that run, and those that have ended. One that ends while this is read
/// may be missing, so a later reading can be a little smaller.
fn cpu_of_family(parent: u32) -> Result<Duration, Failure> {
    let stat = stat_of(parent)?;
    let mut sum = ticks_of(&stat, &STAT_TICKS)? + ticks_of(&stat, &STAT_TICKS_OF_CHILDREN)?;
    for entry in std::fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        // A process that ends meanwhile is none.
        let Ok(stat) = stat_of(pid) else { continue };
        if stat.get(STAT_PARENT).map(String::as_str) == Some(parent.to_string().as_str()) {
            sum += ticks_of(&stat, &STAT_TICKS)?;
        }
    }
    Ok(duration_of(sum))
}

#[cfg(test)]
mod tests {
    use super::{Change, come_or_go};

    #[test]
    fn a_row_goes_long_after_it_came() {
        let rows = 1_000;
        let came = (0..).find(|n| come_or_go(*n, rows) == Change::Come(rows + 7));
        let went = (0..).find(|n| come_or_go(*n, rows) == Change::Go(rows + 7));
        assert_eq!((came, went), (Some(14), Some(2_015)));
    }
}
