//! The highest timestamp used in a snowflake id, persisted so that ids keep increasing after a restart.
//!
//! Usually the last commit is newer than every id, and nothing is stored. Ids run ahead of the commits while the clock
//! is behind, or when more ids are generated than fit into a millisecond. Commits do not follow them, because one user
//! could then move the time of all rows.

use kalam_model::{Command, GroupId, MetaCommand, Timestamp};
use kalam_store::Store;
use kalam_store::system_records::{COUNTERS, SNOWFLAKE_COUNTER};
use parking_lot::Mutex;

use crate::error::Error;
use crate::propose::{Proposer, expect_done};

/// How far the watermark is raised beyond the newest id, so that it is written rarely.
const AHEAD_MS: u64 = 10_000;

/// The committed watermark.
pub(crate) struct SnowflakeWatermark(Mutex<Timestamp>);

impl SnowflakeWatermark {
    pub fn load(store: &Store) -> Result<Self, Error> {
        let stored_ms = COUNTERS.get(&store.snapshot(), SNOWFLAKE_COUNTER)?;
        let stored = Timestamp::from_unix_ms(stored_ms.unwrap_or_default());
        Ok(Self(Mutex::new(stored)))
    }

    /// Returns the watermark. A row can have a later id only if its commit is at least as late as that id.
    pub fn get(&self) -> Timestamp {
        *self.0.lock()
    }

    /// Raises the watermark if needed. Call it before proposing a write at `time` whose rows may have ids up to
    /// `reached`.
    pub async fn cover(
        &self,
        proposer: &impl Proposer,
        reached: Timestamp,
        time: Timestamp,
    ) -> Result<(), Error> {
        if reached <= time || reached <= self.get() {
            return Ok(());
        }
        let until = reached.plus_ms(AHEAD_MS);
        let raise = Command::Meta(MetaCommand::RaiseSnowflakeWatermark { until });
        expect_done(proposer.propose(GroupId::Meta, raise).await?)?;
        let mut watermark = self.0.lock();
        *watermark = until.max(*watermark);
        Ok(())
    }
}
