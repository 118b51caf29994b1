//! Presence rows: rows of STREAM tables with `ON_DISCONNECT='DELETE'`, which are deleted when the WebSocket connection
//! that inserted them closes.
//!
//! A single node tracks the rows of each connection in memory only. No connection survives a restart, so it expires all
//! such rows at startup. In a cluster, the rows of other nodes must survive, so `apply` records the owner of each row and
//! the `socket_monitor` module deletes the rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use kalam_live::ConnQueue;
use kalam_model::topic::Author;
use kalam_model::{
    ApplyResult, Command, Mutation, PresenceCommand, Rejection, Scope, SeqId, SocketId, TableDef,
    TableNumber, TableWrite, Timestamp, UserId, WriteCommand,
};
use kalam_state::Error;
use kalam_state::cluster::Cluster;
use kalam_state::consumers::Worker;
use kalam_store::{Slice, stream_table};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::engine::Engine;

/// The number of rows that one command deletes.
const DELETES_PER_COMMAND: usize = 1_024;

/// The number of attempts per delete, because others may delete the same rows or alter the table concurrently. Rows
/// that remain expire with their TTL.
const TRIES_MAX: usize = 8;

/// A slice, and the [author](Author) of rows in it.
type RowOwner = (TableNumber, Scope, Option<UserId>);

/// The presence rows and topic leases of one connection. Dropping it deletes the rows and releases the leases.
pub struct Presence {
    engine: Arc<Engine>,
    runtime: Handle,
    /// The seqs of the connection's rows on a single node. It holds at most the rows inserted within one TTL.
    rows: Mutex<BTreeMap<RowOwner, BTreeSet<SeqId>>>,
    worker: Worker,
    id: OnceLock<i64>,
    queue: Weak<ConnQueue>,
}

impl std::fmt::Debug for Presence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Presence").finish_non_exhaustive()
    }
}

impl Presence {
    /// Creates the state of the connection that has this queue.
    #[must_use]
    pub fn new(engine: Arc<Engine>, runtime: Handle, queue: &Arc<ConnQueue>) -> Arc<Self> {
        let worker = engine.state.consumers.new_worker();
        if engine.cluster().is_some() {
            engine
                .sockets
                .local
                .open(worker.number(), Arc::clone(queue));
        }
        Arc::new(Self {
            worker,
            engine,
            runtime,
            rows: Mutex::default(),
            id: OnceLock::new(),
            queue: Arc::downgrade(queue),
        })
    }

    /// Returns an id for the connection that is unique across restarts.
    #[must_use]
    pub fn id(&self) -> i64 {
        *self
            .id
            .get_or_init(|| self.engine.snowflakes().next(Timestamp::now()))
    }

    /// Returns the connection's id in this node's `system.sessions`, unless it has closed.
    #[must_use]
    pub fn session_id(&self) -> Option<String> {
        self.engine.live().session_id(&*self.queue.upgrade()?)
    }

    /// Returns the connection's identity as a topic consumer.
    #[must_use]
    pub const fn worker(&self) -> &Worker {
        &self.worker
    }

    /// Runs [`Engine::write_for`] in a separate task, so that rows that are written while the connection closes are deleted
    /// too.
    pub async fn write(
        self: Arc<Self>,
        user: UserId,
        command: WriteCommand,
    ) -> Result<ApplyResult, Error> {
        let written = self.runtime.clone().spawn(async move {
            if let Some(cluster) = self.engine.cluster() {
                return self.write_in_cluster(cluster, &user, command).await;
            }
            let applied = self.engine.write_for(&user, command.clone()).await?;
            if let ApplyResult::Written(outcome) = &applied {
                self.track_rows(command, outcome.first_seq);
            }
            Ok(applied)
        });
        written.await.map_err(|_| Error::ShuttingDown)?
    }

    async fn write_in_cluster(
        &self,
        cluster: &dyn Cluster,
        user: &UserId,
        command: WriteCommand,
    ) -> Result<ApplyResult, Error> {
        let socket = SocketId {
            member: cluster.member(),
            run: cluster.run(),
            number: self.worker.number(),
        };
        // The socket is marked first, because a write with an unknown outcome may still be applied.
        self.engine.sockets.local.add_row_owner(socket.number);
        let wrap = move |write| Command::Presence(PresenceCommand::Write { socket, write });
        self.engine.write_for_as(user, command, wrap).await
    }

    fn track_rows(&self, command: WriteCommand, first_seq: SeqId) {
        let (catalog, mut rows, mut next) = (self.engine.catalog(), self.rows.lock(), first_seq.0);
        for write in command.writes {
            if let Some(table) = catalog.table_by_number(write.table)
                && table.def.options.deletes_on_disconnect
            {
                let floor = stream_table::floor_of(&table.def.options, command.time);
                for (index, (seq, mutation)) in (next..).zip(&write.mutations).enumerate() {
                    let author = Author::of(&write.authors, index).cloned();
                    let owner = (write.table, write.scope.clone(), author);
                    let seqs = rows.entry(owner).or_default();
                    *seqs = seqs.split_off(&floor);
                    match mutation {
                        Mutation::Delete { old_seq, .. } => seqs.remove(old_seq),
                        Mutation::Truncate => continue,
                        _ => seqs.insert(SeqId(seq)),
                    };
                }
            }
            next += write.mutations.len() as u64;
        }
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        if self.engine.cluster().is_some() {
            self.engine.sockets.local.close(self.worker.number());
        }
        for (owner, seqs) in std::mem::take(self.rows.get_mut()) {
            let engine = Arc::clone(&self.engine);
            self.runtime.spawn(async move {
                for seqs in Vec::from_iter(seqs).chunks(DELETES_PER_COMMAND) {
                    match delete(&engine, &owner, seqs).await {
                        Ok(()) | Err(Error::ShuttingDown) => {}
                        Err(error) => {
                            tracing::warn!(%error, "could not delete the presence rows of a closed connection, so they remain until they expire")
                        }
                    }
                }
            });
        }
    }
}

async fn delete(
    engine: &Engine,
    (number, scope, author): &RowOwner,
    seqs: &[SeqId],
) -> Result<(), Error> {
    let (number, mut tries) = (*number, 0);
    while tries < TRIES_MAX {
        let Some(table) = engine.catalog().table_by_number(number).cloned() else {
            return Ok(());
        };
        let (snapshot, slice, time) = (
            engine.snapshot(),
            Slice::new(number, scope),
            Timestamp::now(),
        );
        let mut mutations = Vec::new();
        for &old_seq in seqs {
            if old_seq >= stream_table::floor_of(&table.def.options, time)
                && stream_table::get(&snapshot, &slice, table.layouts.ttls(), old_seq)?.is_some()
            {
                mutations.push(Mutation::Delete {
                    old_seq,
                    old: None,
                    key: None,
                });
            }
        }
        if mutations.is_empty() {
            return Ok(());
        }
        let writes = vec![TableWrite {
            table: number,
            schema_version: table.def.schema_version,
            scope: scope.clone(),
            omits_old_rows: false,
            mutations,
            authors: Author::only(author.clone()),
        }];
        match engine
            .write(WriteCommand {
                time,
                writes,
                ..WriteCommand::default()
            })
            .await?
        {
            ApplyResult::Rejected(Rejection::Stale | Rejection::SchemaChanged { .. }) => tries += 1,
            ApplyResult::Rejected(Rejection::Locked { .. }) => {
                // A longer wait is pointless, because the rows expire.
                let ttl = Duration::from_secs(table.def.options.ttl_seconds.unwrap_or(0).into());
                engine.wait_for_table(number, Instant::now() + ttl).await?;
            }
            _ => return Ok(()),
        }
    }
    Err(Error::Conflict)
}

impl Engine {
    /// Expires the presence rows that were left from before the restart. Call it before the first connection opens,
    /// and only on a single node.
    ///
    /// It creates a new version of each such table, so that subscribers that resume get a resync.
    pub async fn expire_presence_rows(&self) -> Result<(), Error> {
        let tables = Vec::from_iter(
            self.catalog()
                .tables()
                .filter(|table| table.def.options.deletes_on_disconnect)
                .cloned(),
        );
        for table in tables {
            let mut def = TableDef::clone(&table.def);
            def.schema_version += 1;
            def.options.expired_below = Some(self.last_seq()?.next(0));
            self.alter_table(def).await?;
        }
        Ok(())
    }
}
