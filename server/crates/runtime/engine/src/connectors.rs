//! The `Engine` methods for connectors: definitions and status. `kalam-connectors` runs the connectors.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::connector::{ConnectorCommand, ConnectorDef, KafkaTopicId};
use kalam_model::topic::StartPosition;
use kalam_model::{ApplyResult, Command, GroupId, Rejection, Timestamp};
use kalam_state::cluster::Call;
use kalam_state::{Error, expect_done};
use kalam_store::connectors::{CONNECTORS, SOURCE_POSITIONS, source_position};
use kalam_store::topic;
use parking_lot::MutexGuard;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::engine::Engine;
use crate::leader_calls::LeaderError;
pub use kalam_state::{Activities, Activity};

/// The stored progress of a connector, summed over all partitions.
#[derive(Clone, Debug, Default)]
pub struct ConnectorProgress {
    /// The messages that a sink has not delivered, or the offsets that a source has not read. `None` if a source has not fetched.
    pub lag: Option<u64>,
    /// The time of a sink's oldest undelivered message.
    pub oldest_at: Option<Timestamp>,
    pub missed: u64,
    pub skipped: u64,
    /// The lowest unfinished offset in each partition.
    pub positions: BTreeMap<u32, u64>,
    /// The last committed tick of a schedule without a topic.
    pub last_tick: Option<Timestamp>,
}

/// The positions to which a statement moves a connector. The default moves nothing.
#[derive(Debug, Default)]
pub struct NewPositions {
    pub by_partition: BTreeMap<u32, StartPosition>,
    /// The Kafka topic to which a source's offsets belong.
    pub topic_id: Option<KafkaTopicId>,
}

#[derive(Serialize, Deserialize)]
struct ActivitiesCall {}

impl Call for ActivitiesCall {
    const NAME: &'static str = "connector_activities";
    type Response = Result<Activities, LeaderError>;
}

impl Engine {
    /// Returns all connectors, ordered by name.
    pub fn connectors(&self) -> Result<Vec<ConnectorDef>, Error> {
        Ok(CONNECTORS.all(&self.snapshot())?)
    }

    /// Returns a receiver that is notified when a connector or [`runs_jobs`](Self::runs_jobs) changes.
    #[must_use]
    pub fn watch_connectors(&self) -> watch::Receiver<()> {
        self.state.connectors.subscribe()
    }

    /// Stores the first or the next revision of a connector, and moves it to these positions.
    pub async fn put_connector(
        &self,
        def: ConnectorDef,
        positions: NewPositions,
    ) -> Result<(), Error> {
        self.connector_command(ConnectorCommand::Put {
            def: Box::new(def),
            positions: positions.by_partition,
            at: Timestamp::now(),
            topic_id: positions.topic_id,
        })
        .await
    }

    pub async fn drop_connector(&self, def: &ConnectorDef) -> Result<(), Error> {
        self.connector_command(ConnectorCommand::Drop {
            id: def.id.clone(),
            number: def.number,
        })
        .await
    }

    /// Locks the activities of the connectors that this node has run.
    pub fn connector_activities(&self) -> MutexGuard<'_, Activities> {
        self.state.connector_activity.lock()
    }

    /// Returns the activities from the node that runs the connectors, or `None` if it does not respond. Blocks.
    #[must_use]
    pub fn connector_activities_on_leader(&self) -> Option<Activities> {
        match self.cluster() {
            Some(cluster) if !self.runs_jobs() => {
                self.ask_leader_for_status(cluster, &ActivitiesCall {})
            }
            _ => Some(self.connector_activities().clone()),
        }
    }

    pub fn connector_progress(
        &self,
        def: &ConnectorDef,
        activity: Option<&Activity>,
    ) -> Result<ConnectorProgress, Error> {
        if def.schedule().is_some() {
            return self.schedule_progress(def);
        }
        if let Some(topic) = def.topic() {
            let (catalog, group) = (self.catalog(), def.group());
            // The topic may have been dropped since the definition was read.
            let topic = catalog
                .topics()
                .get(topic)
                .map(|topic| self.status_of_groups(topic, |name| *name == group))
                .transpose()?;
            let status = topic
                .and_then(|mut topic| topic.groups.remove(&group))
                .unwrap_or_default();
            return Ok(ConnectorProgress {
                lag: Some(status.lag),
                oldest_at: status.oldest_at,
                missed: status.missed,
                skipped: status.skipped,
                last_tick: None,
                positions: status
                    .positions
                    .into_iter()
                    .map(|(partition, next)| (partition.into(), next))
                    .collect(),
            });
        }
        let stored = SOURCE_POSITIONS.under(&self.snapshot(), &def.number)?;
        let positions = BTreeMap::from_iter(
            stored
                .iter()
                .map(|position| (position.partition, position.next)),
        );
        let behind = |(partition, end): (&u32, &u64)| {
            end.saturating_sub(positions.get(partition).copied().unwrap_or(0))
        };
        let ends = activity
            .map(|activity| &activity.end_offsets)
            .filter(|ends| !ends.is_empty());
        Ok(ConnectorProgress {
            lag: ends.map(|ends| ends.iter().map(behind).sum()),
            skipped: stored.iter().map(|position| position.skipped).sum(),
            positions,
            ..ConnectorProgress::default()
        })
    }

    fn schedule_progress(&self, def: &ConnectorDef) -> Result<ConnectorProgress, Error> {
        let snapshot = self.snapshot();
        let position = source_position(&snapshot, def.number, 0)?;
        let mut progress = ConnectorProgress {
            missed: position.missed.unwrap_or(0),
            skipped: position.skipped,
            ..ConnectorProgress::default()
        };
        let Some(id) = def.topic() else {
            progress.last_tick =
                (position.next > 0).then_some(Timestamp(position.next.cast_signed()));
            return Ok(progress);
        };
        if let Some(def) = self.catalog().topics().get(id) {
            let extent = topic::extent(&snapshot, def.partition(0))?;
            let next = position.next.max(extent.first);
            let oldest = topic::headers(&snapshot, def.partition(0), next, 1)?.pop();
            progress.lag = Some(extent.end.saturating_sub(next));
            progress.oldest_at = oldest.map(|header| header.at);
            progress.positions.insert(0, position.next);
        }
        Ok(progress)
    }

    pub(crate) fn serve_connector_calls(self: &Arc<Self>) {
        self.serve_as_leader(|engine, _, _: ActivitiesCall| async move {
            Ok(engine.connector_activities().clone())
        });
    }

    async fn connector_command(&self, command: ConnectorCommand) -> Result<(), Error> {
        let kind = "connector";
        match self
            .propose(GroupId::LOCAL, Command::Connector(command))
            .await?
        {
            ApplyResult::Rejected(Rejection::Exists { name }) => Err(Error::Exists { kind, name }),
            ApplyResult::Rejected(Rejection::Missing { name }) => {
                Err(Error::NotFound { kind, name })
            }
            ApplyResult::Rejected(Rejection::Stale) => Err(Error::Conflict),
            ApplyResult::Rejected(Rejection::ListFull) => Err(Error::TooManyConnectors),
            ApplyResult::Rejected(Rejection::Topic(rejection)) => Err(rejection.into()),
            other => expect_done(other),
        }
    }
}
