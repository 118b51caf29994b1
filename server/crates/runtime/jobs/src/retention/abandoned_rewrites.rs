//! Drops the staging table of a rewrite whose node has stopped, because it blocks all writes to the original table.

use std::time::{Duration, Instant};

use kalam_model::{Command, MetaCommand, TableReplacement};
use kalam_state::{Catalog, Error};
use kalam_store::Store;
use kalam_store::system_records::SETTINGS;

/// The time without a heartbeat after which no rewrite is assumed to run.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The last heartbeat of a rewrite, and the time at which this node first saw it.
#[derive(Default)]
pub(super) struct AbandonedRewrites(Option<(Option<(String, String)>, Instant)>);

impl AbandonedRewrites {
    /// Returns the commands that are due.
    pub fn due(&mut self, catalog: &Catalog, store: &Store) -> Result<Vec<Command>, Error> {
        if catalog.staging_tables().next().is_none() {
            self.0 = None;
            return Ok(Vec::new());
        }
        let heartbeat = SETTINGS.get(&store.snapshot(), TableReplacement::HEARTBEAT_SETTING)?;
        self.0.take_if(|(known, _)| *known != heartbeat);
        let (_, since) = self.0.get_or_insert_with(|| (heartbeat, Instant::now()));
        let abandoned = catalog
            .staging_tables()
            .filter(|_| since.elapsed() > SILENCE_MAX);
        let drops = abandoned.map(|table| MetaCommand::DropTable {
            id: table.def.id.clone(),
            number: table.def.number,
        });
        Ok(drops.map(Command::Meta).collect())
    }
}
