//! Peers: other systems that run the same workload on the same rows, for comparison.
//!
//! A peer must already be running on this machine, because the benchmark only connects to it. Each peer stores its rows
//! in a dedicated schema, which is emptied at the start of a run.

mod node_stack;
mod postgres;
mod redis;

use std::time::Duration;

use self::node_stack::StackWorker;
pub use self::node_stack::{Stack, row as feed_row, script};
use kalam_cli_common::bench_args::PeerAddress;

use self::postgres::{Postgres, PostgresWorker};
pub use self::redis::Redis;
use crate::Failure;
use crate::app_queries::AppQuery;
use crate::load_generator::LoadClient;
use crate::server_process::{STAT_TICKS, cpu_of, duration_of, stat_of, ticks_of};

/// Multiplier for Fibonacci hashing, which spreads operations over a table (Knuth, The Art of Computer Programming,
/// volume 3, section 6.4).
const SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;

/// Number of rows changed by one range UPDATE.
pub const RANGE: u64 = 100;

/// Number of rows in a page of a conversation's latest messages.
pub const PAGE: u64 = 50;

/// Returns the number of conversations for a table of `rows` rows. Each conversation has at least one page.
pub fn conversations(rows: u64) -> u64 {
    (rows / PAGE).clamp(1, 20_000)
}

/// The point at which a write reaches the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Shortly after it is acknowledged.
    Relaxed,
    /// Before it is acknowledged.
    Sync,
}

/// A workload that both KalamDB and the peers can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Insert(Durability),
    Get,
    /// Reads the latest rows of a conversation.
    Page,
    AppQuery(&'static AppQuery),
    Update,
    /// Alternates between inserting a new row and deleting the oldest row.
    InsertAndDelete,
    UpdateRange,
}

/// One operation of the insert-and-delete workload, with the id of its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Insert(u64),
    Delete(u64),
}

/// Returns the n-th operation of the insert-and-delete workload. A row is deleted only after `rows` more inserts, so
/// concurrent clients never touch the same row.
pub const fn insert_or_delete(n: u64, rows: u64) -> Change {
    if n.is_multiple_of(2) {
        Change::Insert(rows + n / 2)
    } else {
        Change::Delete(n / 2)
    }
}

/// Returns the id of the row that the n-th operation reads or changes.
pub fn spread(n: u64, rows: u64) -> u64 {
    n.wrapping_mul(SPREAD) % rows
}

/// Returns the first id of the range that the n-th operation changes.
pub fn spread_range(n: u64, rows: u64) -> u64 {
    spread(n, rows / RANGE) * RANGE
}

/// A peer that the benchmark has connected to.
pub enum Peer {
    Postgres(Postgres),
    Stack(Stack),
    Redis(Redis),
}

impl Workload {
    /// Returns the number of rows that one operation changes.
    pub const fn changes(self) -> u64 {
        match self {
            Self::UpdateRange => RANGE,
            Self::Insert(_) | Self::Update | Self::InsertAndDelete => 1,
            Self::Get | Self::Page | Self::AppQuery(_) => 0,
        }
    }
}

impl Peer {
    /// Connects to a peer, empties its schema and fills its large tables with `rows` rows.
    pub async fn open(address: &PeerAddress, rows: u64) -> Result<Self, Failure> {
        let opened = match address {
            PeerAddress::Postgres(config) => Postgres::open(config, rows).await.map(Self::Postgres),
            PeerAddress::Stack(port) => Stack::open(*port, rows).await.map(Self::Stack),
            PeerAddress::Redis(port) => Redis::open(*port).await.map(Self::Redis),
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

    /// Returns PostgreSQL's connection string, which `psql` also accepts.
    pub fn connection_string(&self) -> Option<&str> {
        match self {
            Self::Postgres(postgres) => Some(&postgres.config),
            Self::Stack(_) | Self::Redis(_) => None,
        }
    }

    /// Returns whether the peer has tables. Redis is compared for publish/subscribe only.
    pub const fn has_rows(&self) -> bool {
        !matches!(self, Self::Redis(_))
    }

    /// Returns whether the peer can deliver a row to this many subscribers.
    pub const fn supports_subscribers(&self, subscribers: usize) -> bool {
        match self {
            Self::Postgres(_) => false,
            Self::Stack(_) => true,
            Self::Redis(_) => subscribers == 1,
        }
    }

    pub async fn workers(
        &self,
        workload: Workload,
        clients: usize,
        rows: u64,
    ) -> Result<Vec<Worker>, Failure> {
        let mut workers = Vec::with_capacity(clients);
        for _ in 0..clients {
            workers.push(match self {
                Self::Postgres(postgres) => {
                    Worker::Postgres(postgres.worker(workload, rows).await?)
                }
                Self::Stack(stack) => Worker::Stack(stack.worker(workload, rows).await?),
                Self::Redis(_) => return Err("redis has no tables".into()),
            });
        }
        Ok(workers)
    }

    /// Bulk-loads `rows` rows into a table. Returns false if the peer has no bulk load.
    pub async fn copy(&self, rows: u64) -> Result<bool, Failure> {
        match self {
            Self::Postgres(postgres) => postgres.copy(rows).await.map(|()| true),
            Self::Stack(_) | Self::Redis(_) => Ok(false),
        }
    }

    /// Returns the conversation, author and body of a row in the large table, or `None` if the peer has no tables.
    pub async fn row(&self, id: u64) -> Result<Option<[String; 3]>, Failure> {
        match self {
            Self::Postgres(postgres) => postgres.row(id).await.map(Some),
            Self::Stack(stack) => stack.row(id).await.map(Some),
            Self::Redis(_) => Ok(None),
        }
    }

    /// Returns the ids of a conversation's latest rows, or `None` if the peer has no tables.
    pub async fn page(&self, conversation: u64) -> Result<Option<Vec<String>>, Failure> {
        match self {
            Self::Postgres(postgres) => postgres.page(conversation).await.map(Some),
            Self::Stack(stack) => stack.page(conversation).await.map(Some),
            Self::Redis(_) => Ok(None),
        }
    }

    /// Creates the tables for a query and returns the ids that its first operation finds, or `None` if the peer has no
    /// tables.
    pub async fn set_up(
        &self,
        query: &'static AppQuery,
        rows: u64,
    ) -> Result<Option<Vec<String>>, Failure> {
        match self {
            Self::Postgres(postgres) => postgres.set_up(query, rows).await.map(Some),
            Self::Stack(stack) => stack.set_up(query, rows).await.map(Some),
            Self::Redis(_) => Ok(None),
        }
    }

    /// Returns the total CPU time of the peer's processes.
    pub fn cpu(&self) -> Result<Duration, Failure> {
        match self {
            Self::Postgres(postgres) => cpu_with_children(postgres.postmaster),
            Self::Stack(stack) => Ok(cpu_of(stack.node)? + cpu_with_children(stack.postmaster)?),
            Self::Redis(redis) => cpu_of(redis.process),
        }
    }
}

/// One connection to a peer.
pub enum Worker {
    Postgres(PostgresWorker),
    Stack(StackWorker),
}

impl LoadClient for Worker {
    async fn operate(&mut self, n: u64) -> Result<(), Failure> {
        match self {
            Self::Postgres(worker) => worker.operate(n).await,
            Self::Stack(worker) => worker.operate(n).await,
        }
    }
}

/// Returns the id of a process's parent.
fn parent_of(pid: u32) -> Result<u32, Failure> {
    Ok(stat_of(pid)?
        .get(STAT_PARENT)
        .ok_or("malformed stat")?
        .parse()?)
}

// Indexes of the fields in `/proc/PID/stat`, counted after the process name. See proc(5).
const STAT_PARENT: usize = 1;
const STAT_TICKS_OF_CHILDREN: [usize; 2] = [13, 14];

/// Returns the CPU time of a process and its running and exited children. The time of a child moves to its parent when the
/// child is reaped, so a reading during which that happens is repeated.
fn cpu_with_children(parent: u32) -> Result<Duration, Failure> {
    const ATTEMPTS_MAX: usize = 1_000;
    for _ in 0..ATTEMPTS_MAX {
        let exited = ticks_of(&stat_of(parent)?, &STAT_TICKS_OF_CHILDREN)?;
        let running = ticks_of_running_children(parent)?;
        let stat = stat_of(parent)?;
        if ticks_of(&stat, &STAT_TICKS_OF_CHILDREN)? == exited {
            return Ok(duration_of(
                ticks_of(&stat, &STAT_TICKS)? + exited + running,
            ));
        }
    }
    Err("the peer's processes exit too often to read their CPU time".into())
}

fn ticks_of_running_children(parent: u32) -> Result<u64, Failure> {
    let mut sum = 0;
    for entry in std::fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        // Skip a process that has exited in the meantime.
        let Ok(stat) = stat_of(pid) else { continue };
        if stat.get(STAT_PARENT).map(String::as_str) == Some(parent.to_string().as_str()) {
            sum += ticks_of(&stat, &STAT_TICKS)?;
        }
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::{Change, insert_or_delete};

    #[test]
    fn row_is_deleted_long_after_its_insert() {
        let rows = 1_000;
        let inserted = (0..).find(|n| insert_or_delete(*n, rows) == Change::Insert(rows + 7));
        let deleted = (0..).find(|n| insert_or_delete(*n, rows) == Change::Delete(rows + 7));
        assert_eq!((inserted, deleted), (Some(14), Some(2_015)));
    }
}
