//! Schedules the removal of expired topic messages. The database is read only when a topic's oldest message may have
//! expired.

use std::collections::BTreeMap;

use kalam_model::topic::{TopicCommand, TopicDef, TopicNumber};
use kalam_model::{Command, Timestamp};
use kalam_state::{Catalog, Error};
use kalam_store::{Store, topic};

/// The minimum interval between removals from a topic. Expired messages are hidden even before they are removed.
const INTERVAL_MS: u64 = 60_000;

/// The time of each topic's next check, by topic number and retention period.
#[derive(Default)]
pub(super) struct Expiry(BTreeMap<(TopicNumber, u32), Timestamp>);

impl Expiry {
    pub(super) fn due(
        &mut self,
        catalog: &Catalog,
        store: &Store,
        now: Timestamp,
    ) -> Result<Vec<Command>, Error> {
        let known = std::mem::take(&mut self.0);
        let mut commands = Vec::new();
        for def in catalog.topics().all() {
            let key = (def.number, def.retention_hours);
            let mut due_at = known.get(&key).copied().unwrap_or(now);
            if due_at <= now {
                let oldest = oldest(store, def, now)?;
                let before = topic::expiry::cutoff(&store.snapshot(), def, now)?;
                if oldest < before {
                    commands.push(Command::Topic {
                        topic: def.number,
                        command: TopicCommand::Expire {
                            before,
                            keeps_failed: def.retention_limit_hours().is_none(),
                        },
                    });
                }
                due_at = oldest
                    .plus_ms(def.retention_ms())
                    .max(now.plus_ms(INTERVAL_MS));
            }
            self.0.insert(key, due_at);
        }
        Ok(commands)
    }
}

/// Returns a lower bound on the time of the topic's current and future messages.
fn oldest(store: &Store, def: &TopicDef, now: Timestamp) -> Result<Timestamp, Error> {
    let snapshot = store.snapshot();
    def.all_partitions().try_fold(now, |oldest, partition| {
        let head = match def.retention_limit_hours() {
            Some(_) => topic::headers(&snapshot, partition, 0, 1)?.pop(),
            None => topic::oldest(&snapshot, partition)?,
        };
        Ok(head.map_or(oldest, |head| head.at.min(oldest)))
    })
}
