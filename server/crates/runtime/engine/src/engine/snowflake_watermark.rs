//! The highest timestamp used in a snowflake id, persisted so that ids keep increasing after a restart.
//!
//! On a single node, the last commit is usually newer than every id, and nothing is stored. Ids run ahead of the commits
//! while the clock is behind, or when more ids are generated than fit into a millisecond. Commits do not follow them,
//! because one user could then move the time of all rows.
//!
//! In a cluster, commits have the leader's time, which says nothing about this node's clock. A member therefore always
//! stores its watermark, in a record that is not replicated.

use kalam_model::{Command, GroupId, MetaCommand, Timestamp};
use kalam_state::{Error, Proposer, expect_done};
use kalam_store::cluster_records::MEMBER_SNOWFLAKE_WATERMARK;
use kalam_store::system_records::{COUNTERS, EmptyKey, SNOWFLAKE_COUNTER};
use kalam_store::{Store, Sync};
use parking_lot::Mutex;

/// How far the watermark is raised beyond the newest id, so that it is written rarely.
const AHEAD_MS: u64 = 10_000;

/// How far a member's watermark is raised. After a quick restart, the member's ids are this far ahead of those of the
/// other members.
const MEMBER_AHEAD_MS: u64 = 1_000;

/// The committed watermark.
pub(crate) struct SnowflakeWatermark {
    store: Store,
    until: Mutex<Timestamp>,
    /// Held while a member writes its record, so that one fsync serves all waiting writes.
    raising: tokio::sync::Mutex<()>,
}

impl SnowflakeWatermark {
    pub fn load(store: &Store) -> Result<Self, Error> {
        let snapshot = store.snapshot();
        let stored_ms = COUNTERS.get(&snapshot, SNOWFLAKE_COUNTER)?;
        let of_member = MEMBER_SNOWFLAKE_WATERMARK.get(&snapshot, &EmptyKey)?;
        let until = Timestamp::from_unix_ms(stored_ms.unwrap_or_default())
            .max(of_member.unwrap_or_default());
        Ok(Self {
            store: store.clone(),
            until: Mutex::new(until),
            raising: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the watermark. A row can have a later id only if its commit is at least as late as that id.
    pub fn get(&self) -> Timestamp {
        *self.until.lock()
    }

    /// Raises the watermark if needed. Call it before proposing a write at `time` whose rows may have ids up to
    /// `reached`.
    pub async fn cover(
        &self,
        proposer: &dyn Proposer,
        reached: Timestamp,
        time: Timestamp,
    ) -> Result<(), Error> {
        if reached <= self.get() {
            return Ok(());
        }
        if proposer.cluster().is_some() {
            return self.raise_for_member(reached).await;
        }
        if reached <= time {
            return Ok(());
        }
        let until = reached.plus_ms(AHEAD_MS);
        let raise = Command::Meta(MetaCommand::RaiseSnowflakeWatermark { until });
        expect_done(proposer.propose(GroupId::Meta, raise).await?)?;
        self.record(until);
        Ok(())
    }

    async fn raise_for_member(&self, reached: Timestamp) -> Result<(), Error> {
        let _raising = self.raising.lock().await;
        if reached <= self.get() {
            return Ok(());
        }
        let (until, mut batch) = (reached.plus_ms(MEMBER_AHEAD_MS), self.store.batch());
        MEMBER_SNOWFLAKE_WATERMARK.put(&mut batch, &EmptyKey, &until);
        let committed = tokio::task::spawn_blocking(move || batch.commit(Sync::Yes));
        committed.await.map_err(|_| Error::ShuttingDown)??;
        self.record(until);
        Ok(())
    }

    fn record(&self, until: Timestamp) {
        let mut watermark = self.until.lock();
        *watermark = until.max(*watermark);
    }
}
