//! Releases the schema lock of a node that has stopped, because it blocks all DDL and the writes to its tables.

use std::time::{Duration, Instant};

use kalam_model::{Command, LockCommand, LockId, MetaCommand};
use kalam_state::{Catalog, Error};
use kalam_store::Store;
use kalam_store::schema_lock::HEARTBEAT_COUNTER;
use kalam_store::system_records::COUNTERS;

/// The time without a heartbeat after which the holder is assumed to have stopped.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The lock and its last heartbeat, and the time at which this node first saw them.
#[derive(Default)]
pub(super) struct AbandonedLock(Option<((LockId, Option<u64>), Instant)>);

impl AbandonedLock {
    /// Returns the commands that are due.
    pub fn due(&mut self, catalog: &Catalog, store: &Store) -> Result<Vec<Command>, Error> {
        let Some(lock) = catalog.schema_lock().map(|lock| lock.id) else {
            // A rewrite of an earlier release has left these tables, which freeze their originals.
            let drops = catalog
                .staging_tables()
                .map(|table| MetaCommand::DropTable {
                    id: table.def.id.clone(),
                    number: table.def.number,
                });
            return Ok(drops.map(Command::Meta).collect());
        };
        let heartbeat = (lock, COUNTERS.get(&store.snapshot(), HEARTBEAT_COUNTER)?);
        self.0.take_if(|(known, _)| *known != heartbeat);
        let (_, since) = self.0.get_or_insert_with(|| (heartbeat, Instant::now()));
        let command = LockCommand::Release;
        let release = Command::SchemaLock { lock, command };
        Ok(Vec::from_iter(
            (since.elapsed() > SILENCE_MAX).then_some(release),
        ))
    }
}
