//! Applies the commands of connectors, and decides whether a source's write is the next one (I23).

use kalam_model::connector::{
    ConnectorCommand, ConnectorDef, ConnectorKind, ConnectorNumber, KafkaTopicId, Schedule,
    SourcePosition, SourceStep,
};
use kalam_model::topic::{Operation, Payload, StartPosition, TopicDef, TopicRejection};
use kalam_model::{ApplyResult, Rejection, TableKind, Timestamp};
use kalam_store::connectors::{self, CONNECTOR_COUNTER, CONNECTORS, SOURCE_POSITIONS};
use kalam_store::topic::{consumer_progress, extent};
use kalam_store::{Batch, system_records};

use super::ddl::missing;
use super::topic::{join, partition_of};
use super::{Applier, ApplyError};

impl Applier {
    pub(super) fn apply_connector(
        &mut self,
        batch: &mut Batch,
        command: ConnectorCommand,
    ) -> Result<ApplyResult, ApplyError> {
        match command {
            ConnectorCommand::Put {
                mut def,
                positions,
                at,
                topic_id,
            } => {
                self.put_connector(batch, &mut def)?;
                for (partition, start) in positions {
                    match self.topic_of(&def)? {
                        Some(topic) if def.schedule().is_some() => {
                            move_schedule(batch, def.number, topic, start)?
                        }
                        Some(topic) => move_sink(batch, &def, topic, partition, start, at)?,
                        None => move_source(batch, def.number, partition, start, topic_id)?,
                    }
                }
            }
            ConnectorCommand::Drop { id, number } => {
                CONNECTORS
                    .get(batch, &id)?
                    .filter(|def| def.number == number)
                    .ok_or_else(|| missing(&id))?;
                self.drop_connectors(batch, |def| def.number == number)?;
            }
        }
        self.effects.has_changed_connectors = true;
        self.durable = true;
        Ok(ApplyResult::Done)
    }

    /// Drops connectors with their progress. Their topics must still be in the catalog.
    pub(super) fn drop_connectors(
        &mut self,
        batch: &mut Batch,
        is_dropped: impl Fn(&ConnectorDef) -> bool,
    ) -> Result<(), ApplyError> {
        for def in CONNECTORS.all(batch)?.into_iter().filter(is_dropped) {
            for partition in self
                .topic_of(&def)?
                .into_iter()
                .flat_map(TopicDef::all_partitions)
            {
                if let Some(position) = consumer_progress::position(batch, partition, &def.group())?
                {
                    position.delete(batch)?;
                }
            }
            SOURCE_POSITIONS.delete_under(batch, &def.number)?;
            CONNECTORS.delete(batch, &def.id);
            self.effects.has_changed_connectors = true;
        }
        Ok(())
    }

    /// Checks that the last message about each row of the topic has that row's current state, if a sink relies on that.
    pub(super) fn check_upsert_sinks(
        &self,
        batch: &Batch,
        topic: &TopicDef,
    ) -> Result<(), ApplyError> {
        let Some(sink) = CONNECTORS
            .all(batch)?
            .into_iter()
            .find(|def| def.is_upsert() && def.topic() == Some(&topic.id))
        else {
            return Ok(());
        };
        for source in &topic.sources {
            let table = &self
                .catalog
                .table_by_number(source.table)
                .ok_or(Rejection::Stale)?
                .def;
            let reason = if table.kind == TableKind::Stream {
                format!("does not support the STREAM table `{}`", table.id)
            } else if source.payload != Payload::Full && source.operation != Operation::Delete {
                format!(
                    "needs payload = 'full' for the inserts and updates of `{}`",
                    table.id
                )
            } else if table.has_one_scope() && topic.partitions > 1 {
                format!(
                    "needs a topic with one partition for the shared table `{}`",
                    table.id
                )
            } else {
                continue;
            };
            return Err(TopicRejection::UnfitForUpsert {
                sink: sink.id.to_string(),
                reason,
            }
            .into());
        }
        Ok(())
    }

    fn put_connector(&self, batch: &mut Batch, def: &mut ConnectorDef) -> Result<(), ApplyError> {
        match CONNECTORS.get(batch, &def.id)? {
            Some(_) if def.revision == 1 => {
                return Err(Rejection::Exists {
                    name: def.id.to_string(),
                }
                .into());
            }
            None if def.revision == 1 => {
                let mut peers = CONNECTORS.all(batch)?;
                peers.retain(|peer| peer.schedule().is_some() == def.schedule().is_some());
                let count_max = def
                    .schedule()
                    .map_or(ConnectorDef::COUNT_MAX, |_| Schedule::COUNT_MAX);
                if peers.len() >= count_max {
                    return Err(Rejection::ListFull.into());
                }
                def.number =
                    ConnectorNumber(system_records::next_number(batch, CONNECTOR_COUNTER)?);
            }
            Some(stored)
                if (stored.number, &stored.kind, stored.revision + 1)
                    == (def.number, &def.kind, def.revision) => {}
            _ => return Err(Rejection::Stale.into()),
        }
        self.catalog
            .namespace(&def.id.namespace)
            .ok_or(Rejection::Stale)?;
        if let ConnectorKind::KafkaSource { table } = def.kind {
            self.catalog
                .table_by_number(table)
                .ok_or(Rejection::Stale)?;
        }
        CONNECTORS.put(batch, &def.id, def);
        self.topic_of(def)?
            .map_or(Ok(()), |topic| self.check_upsert_sinks(batch, topic))
    }

    fn topic_of(&self, def: &ConnectorDef) -> Result<Option<&TopicDef>, Rejection> {
        def.topic()
            .map(|id| {
                self.catalog
                    .topics()
                    .get(id)
                    .map(|topic| &**topic)
                    .ok_or(Rejection::Stale)
            })
            .transpose()
    }
}

/// Stores the position after a source's write. Returns false if the write must not be applied.
pub(super) fn advance_source(batch: &mut Batch, step: &SourceStep) -> Result<bool, ApplyError> {
    let is_next = connectors::is_current(batch, &step.source, step.number, step.revision)?
        && connectors::source_position(batch, step.number, step.to.partition)?.next == step.from;
    if is_next {
        connectors::put_source_position(batch, step.number, &step.to);
    }
    Ok(is_next)
}

/// Starts a new incarnation of the sink's consumer group, so that late acknowledgements have no effect.
fn move_sink(
    batch: &mut Batch,
    def: &ConnectorDef,
    topic: &TopicDef,
    partition: u32,
    start: StartPosition,
    at: Timestamp,
) -> Result<(), ApplyError> {
    let partition = partition_of(topic, u16::try_from(partition).unwrap_or(u16::MAX))?;
    let mut counters = (0, 0);
    if let Some(old) = consumer_progress::position(batch, partition, &def.group())? {
        counters = (old.missed, old.skipped);
        old.delete(batch)?;
    }
    let mut position = join(batch, partition, &def.group(), start, at)?;
    (position.missed, position.skipped) = counters;
    Ok(position.start_consuming(batch)?)
}

fn move_schedule(
    batch: &mut Batch,
    schedule: ConnectorNumber,
    topic: &TopicDef,
    start: StartPosition,
) -> Result<(), ApplyError> {
    let extent = extent(batch, topic.partition(0))?;
    let (first, end) = (extent.first, extent.end);
    let next = match start {
        StartPosition::Latest => end,
        StartPosition::Earliest => first,
        StartPosition::Offset(offset) if offset <= end => offset,
        StartPosition::Offset(offset) => {
            return Err(TopicRejection::NoSuchOffset { offset, end }.into());
        }
    };
    move_source(batch, schedule, 0, StartPosition::Offset(next), None)
}

fn move_source(
    batch: &mut Batch,
    source: ConnectorNumber,
    partition: u32,
    start: StartPosition,
    topic_id: Option<KafkaTopicId>,
) -> Result<(), ApplyError> {
    let StartPosition::Offset(next) = start else {
        return Err(Rejection::Stale.into());
    };
    let old = connectors::source_position(batch, source, partition)?;
    let moved = SourcePosition {
        next,
        topic_id,
        leader_epoch: None,
        ..old
    };
    connectors::put_source_position(batch, source, &moved);
    Ok(())
}
