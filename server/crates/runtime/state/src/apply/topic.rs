//! Applies topic commands. Definitions belong to the meta group, and messages and consumer groups to the data group.

use std::sync::Arc;

use kalam_model::topic::{
    AckedOffsets, GroupName, Incarnation, Message, Partition, Resolution, StartPosition,
    TopicCommand, TopicDef, TopicNumber, TopicRejection,
};
use kalam_model::{ApplyResult, Rejection, TableDef, TableId, TableNumber, Timestamp, UserId};
use kalam_sql::parse::topic::bind_condition;
use kalam_store::topic::consumer_progress::{self, GroupPosition};
use kalam_store::{Batch, hot_tier, system_records, topic};

use super::ddl::missing;
use super::{Applier, ApplyError, purge_result};
use crate::catalog::Catalog;

impl From<TopicRejection> for ApplyError {
    fn from(rejection: TopicRejection) -> Self {
        Rejection::Topic(rejection).into()
    }
}

/// Commands of the meta group.
impl Applier {
    pub(super) fn put_topic(
        &mut self,
        batch: &mut Batch,
        mut def: Box<TopicDef>,
    ) -> Result<ApplyResult, ApplyError> {
        let namespace = &def.id.namespace;
        self.catalog
            .namespace(namespace)
            .ok_or_else(|| missing(namespace))?;
        match self.catalog.topics().get(&def.id) {
            None if def.revision == 1 => {
                let number = system_records::next_number(batch, topic::TOPIC_COUNTER)?;
                def.number =
                    TopicNumber(u32::try_from(number).expect("topic numbers fit into 32 bits"));
            }
            Some(_) if def.revision == 1 => {
                let name = def.id.to_string();
                return Err(Rejection::Exists { name }.into());
            }
            // The number of partitions is fixed, because it determines where a user's messages are.
            Some(stored)
                if (stored.number, stored.partitions, stored.revision + 1)
                    == (def.number, def.partitions, def.revision) => {}
            _ => return Err(Rejection::Stale.into()),
        }
        partition_of(&def, 0)?;
        self.check_sources(&def)?;
        self.check_upsert_sinks(batch, &def)?;
        self.store_topic(batch, TopicDef::clone(&def));
        Ok(ApplyResult::Topic(def))
    }

    fn check_sources(&self, def: &TopicDef) -> Result<(), ApplyError> {
        if def.sources.len() > TopicDef::SOURCES_MAX {
            return Err(TopicRejection::TooManySources.into());
        }
        for source in &def.sources {
            let table = self
                .catalog
                .table_by_number(source.table)
                .ok_or(Rejection::Stale)?;
            let others = self.catalog.topics().of_table(source.table);
            let sources = others
                .filter(|other| other.number != def.number)
                .flat_map(|other| &other.sources)
                .chain(&def.sources)
                .filter(|other| other.table == source.table);
            if sources.count() > TopicDef::SOURCES_OF_TABLE_MAX {
                return Err(TopicRejection::TooManySources.into());
            }
            check_sources_fit(&self.catalog, def, &table.def)?;
        }
        Ok(())
    }

    /// Checks that the sources of all topics are valid for a new version of the table.
    pub(super) fn check_topics_fit(&self, table: &TableDef) -> Result<(), ApplyError> {
        let mut topics = self.catalog.topics().of_table(table.number);
        Ok(topics.try_for_each(|def| check_sources_fit(&self.catalog, def, table))?)
    }

    /// Removes a dropped table from the sources of all topics. The data group does the same to its copies when it drops
    /// the table.
    pub(super) fn drop_sources(&mut self, batch: &mut Batch, table: TableNumber) {
        let topics = self.catalog.topics().of_table(table);
        for def in Vec::from_iter(topics.filter_map(|def| def.without_table(table))) {
            self.store_topic(batch, def);
        }
    }

    pub(super) fn drop_topic(
        &mut self,
        batch: &mut Batch,
        id: &TableId,
        number: TopicNumber,
    ) -> Result<ApplyResult, ApplyError> {
        let stored = self.catalog.topics().get(id);
        stored
            .filter(|def| def.number == number)
            .ok_or_else(|| missing(id))?;
        self.drop_connectors(batch, |def| def.topic() == Some(id))?;
        topic::TOPICS.delete(batch, id);
        self.change_catalog().topics_mut().remove(id);
        Ok(ApplyResult::Done)
    }

    fn store_topic(&mut self, batch: &mut Batch, def: TopicDef) {
        topic::TOPICS.put(batch, &def.id, &def);
        self.change_catalog().topics_mut().put(def);
    }
}

pub(super) fn check_sources_fit(
    catalog: &Catalog,
    def: &TopicDef,
    table: &TableDef,
) -> Result<(), TopicRejection> {
    let sources = def.sources.iter();
    let of_table = sources.filter(|source| source.table == table.number);
    for source in of_table {
        if (source.ordering_column).is_some_and(|id| table.column(id).is_none()) {
            let topic = def.id.to_string();
            return Err(TopicRejection::OrderingColumnDropped { topic });
        }
        // A source that an upgrade has broken must not block other changes, which may be in the log already.
        let Some(condition) = (source.condition.as_ref()).filter(|_| !catalog.is_broken(source))
        else {
            continue;
        };
        bind_condition(condition, table).map_err(|error| TopicRejection::UnfitCondition {
            topic: def.id.to_string(),
            reason: error.to_string(),
        })?;
    }
    Ok(())
}

/// Commands of the data group.
impl Applier {
    pub(super) fn apply_topic(
        &mut self,
        batch: &mut Batch,
        number: TopicNumber,
        command: TopicCommand,
    ) -> Result<ApplyResult, ApplyError> {
        let known = self.topic_sources.topic(number).map(Arc::clone);
        let def = known.ok_or(Rejection::Stale);
        match command {
            TopicCommand::Define(def) => self.define_topic(batch, *def),
            TopicCommand::Forget => {
                if self.group.is_main() {
                    if let Ok(def) = def {
                        self.fence_groups(batch, &def, |_| true)?;
                    }
                    topic::delete_topic(batch, number)?;
                }
                topic::COPIES.delete(batch, &(self.group.data(), number));
                self.topic_sources.remove(number, &self.schemas);
            }
            TopicCommand::Clear => topic::clear(batch, &*def?)?,
            // Needs no fsync: messages that reappear after a power failure expire again.
            TopicCommand::Expire {
                before,
                keeps_failed,
            } => {
                self.effects.topics.insert(number);
                return expire(batch, &*def?, before, keeps_failed);
            }
            TopicCommand::Join {
                group,
                partitions,
                start,
                at,
            } => {
                let def = def?;
                for index in partitions {
                    join(batch, partition_of(&def, index)?, &group, start, at)?
                        .start_consuming(batch)?;
                }
            }
            TopicCommand::Acknowledge {
                group,
                partition,
                messages,
                at,
                incarnation,
            } => {
                let partition = partition_of(&*def?, partition)?;
                let mut position = match incarnation {
                    Some(incarnation) => position_of(batch, partition, &group, incarnation)?,
                    None => join(batch, partition, &group, StartPosition::Earliest, at)?,
                };
                position.acknowledged_at = Some(at);
                acknowledge(batch, position, &messages)?;
            }
            // Needs no fsync: after a power failure, the messages are skipped again.
            TopicCommand::Skip {
                group,
                partition,
                incarnation,
                offsets,
                failed_at,
            } => {
                let partition = partition_of(&*def?, partition)?;
                position_of(batch, partition, &group, incarnation)?
                    .skip(batch, &offsets, failed_at)?;
                return Ok(ApplyResult::Done);
            }
            TopicCommand::DropGroup { group } => {
                let def = def?;
                self.fence_groups(batch, &def, |name| *name == group)?;
                drop_group(batch, &def, &group)?;
            }
            TopicCommand::Fail {
                group,
                partition,
                incarnation,
                attempts,
                error,
                at,
            } => {
                let partition = partition_of(&*def?, partition)?;
                check_offset(batch, partition, attempts.iter().map(|one| one.0).max())?;
                let mut position = position_of(batch, partition, &group, incarnation)?;
                position.fail(batch, &attempts, (&error, at))?;
            }
            TopicCommand::ResolveFailed {
                group,
                partition,
                offsets,
                resolution,
                at,
            } => {
                let partition = partition_of(&*def?, partition)?;
                let position = consumer_progress::position(batch, partition, &group)?;
                let position = position.ok_or_else(|| missing(&group))?;
                resolve_failed(batch, position, &offsets, (resolution, at))?;
            }
            TopicCommand::RecordGap {
                group,
                partition,
                incarnation,
                end,
            } => {
                let partition = partition_of(&*def?, partition)?;
                let mut position = position_of(batch, partition, &group, incarnation)?;
                position.gaps_end = position.gaps_end.max(end);
                position.settle(batch)?;
            }
        }
        self.effects.topics.insert(number);
        self.durable = true;
        Ok(ApplyResult::Done)
    }

    /// Raises the fence for consumer groups that are about to be dropped, because their workers may still acknowledge
    /// messages that they received.
    fn fence_groups(
        &self,
        batch: &mut Batch,
        def: &TopicDef,
        is_dropped: impl Fn(&GroupName) -> bool,
    ) -> Result<(), ApplyError> {
        let mut ends = Vec::new();
        for partition in def.all_partitions() {
            let end = topic::extent(batch, partition)?.end;
            for position in consumer_progress::positions(batch, partition)? {
                if end > 0 && !position.has_only_acks && is_dropped(&position.group) {
                    ends.push((position.group, end));
                }
            }
        }
        Ok(topic::dropped_group_fence::raise(
            batch,
            &def.id,
            ends,
            self.last_seq,
        )?)
    }

    fn define_topic(&mut self, batch: &mut Batch, def: TopicDef) {
        topic::COPIES.put(batch, &(self.group.data(), def.number), &def);
        self.topic_sources.define(def, &self.schemas);
    }

    /// Removes a dropped table from the sources of the data group's topics.
    pub(super) fn drop_source_copies(&mut self, batch: &mut Batch, table: TableNumber) {
        let topics = self.topic_sources.topics();
        for def in Vec::from_iter(topics.filter_map(|def| def.without_table(table))) {
            self.define_topic(batch, def);
        }
    }

    pub(super) fn purge_messages_of(
        &mut self,
        batch: &mut Batch,
        user: &UserId,
    ) -> Result<(), ApplyError> {
        for def in self.topic_sources.topics() {
            topic::purge_user(batch, def, user)?;
            self.effects.topics.insert(def.number);
        }
        Ok(())
    }
}

/// Returns the partition with this index, or a rejection if the topic has no such partition.
pub fn partition_of(def: &TopicDef, index: u16) -> Result<Partition, TopicRejection> {
    if index < def.partitions {
        Ok(def.partition(index))
    } else {
        Err(TopicRejection::NoSuchPartition {
            partition: index,
            partitions: def.partitions,
        })
    }
}

fn expire(
    batch: &mut Batch,
    def: &TopicDef,
    before: Timestamp,
    keeps_failed: bool,
) -> Result<ApplyResult, ApplyError> {
    let mut removed = 0;
    for partition in def.all_partitions() {
        while removed < hot_tier::PURGE_KEYS_MAX {
            match topic::expire(
                batch,
                partition,
                before,
                hot_tier::PURGE_KEYS_MAX - removed,
                keeps_failed,
            )? {
                0 => break,
                count => removed += count,
            }
        }
    }
    Ok(purge_result(removed))
}

pub(super) fn join(
    batch: &mut Batch,
    partition: Partition,
    group: &GroupName,
    start: StartPosition,
    at: Timestamp,
) -> Result<GroupPosition, ApplyError> {
    if let Some(position) = consumer_progress::position(batch, partition, group)? {
        return Ok(position);
    }
    if consumer_progress::positions(batch, partition)?.len() >= TopicDef::GROUPS_MAX {
        return Err(TopicRejection::TooManyGroups.into());
    }
    let end = topic::extent(batch, partition)?.end;
    let offset = match start {
        StartPosition::Latest => end,
        StartPosition::Earliest => 0,
        StartPosition::Offset(offset) if offset <= end => offset,
        StartPosition::Offset(offset) => {
            return Err(TopicRejection::NoSuchOffset { offset, end }.into());
        }
    };
    Ok(GroupPosition::begin(
        batch,
        (partition, group.clone()),
        offset,
        at,
    )?)
}

fn position_of(
    batch: &Batch,
    partition: Partition,
    group: &GroupName,
    incarnation: Incarnation,
) -> Result<GroupPosition, ApplyError> {
    let position = consumer_progress::position(batch, partition, group)?;
    let current = position.filter(|position| position.incarnation() == incarnation);
    Ok(current.ok_or(TopicRejection::GroupDropped)?)
}

fn acknowledge(
    batch: &mut Batch,
    mut position: GroupPosition,
    messages: &AckedOffsets,
) -> Result<(), ApplyError> {
    let highest = match messages {
        AckedOffsets::UpTo(offset) => Some(offset),
        AckedOffsets::Offsets(offsets) => offsets.iter().max(),
    };
    check_offset(batch, position.partition, highest.copied())?;
    match messages {
        AckedOffsets::UpTo(offset) => position.acknowledge_below(batch, offset + 1)?,
        AckedOffsets::Offsets(offsets) => position.acknowledge(batch, offsets)?,
    }
    Ok(())
}

/// Rejects an offset that the partition has not assigned yet.
fn check_offset(
    batch: &Batch,
    partition: Partition,
    offset: Option<u64>,
) -> Result<(), ApplyError> {
    let end = topic::extent(batch, partition)?.end;
    match offset.filter(|offset| *offset >= end) {
        Some(offset) => Err(TopicRejection::NoSuchOffset { offset, end }.into()),
        None => Ok(()),
    }
}

fn resolve_failed(
    batch: &mut Batch,
    mut position: GroupPosition,
    offsets: &[u64],
    (resolution, at): (Resolution, Timestamp),
) -> Result<(), ApplyError> {
    let partition = position.partition;
    for &offset in offsets {
        if position.remove_failure(batch, offset)?
            && resolution == Resolution::Retry
            && let Some(message) = topic::message(batch, partition, offset)?
        {
            let copy = Message {
                // Messages expire from the start of the partition, so the copy needs a current time.
                at,
                retried_for: Some(position.group.clone()),
                ..message
            };
            topic::append(batch, partition, copy)?;
        }
    }
    position.settle(batch)?;
    Ok(topic::remove_expired(batch, partition, offsets)?)
}

fn drop_group(batch: &mut Batch, def: &TopicDef, group: &GroupName) -> Result<(), ApplyError> {
    let mut outcome = Err(missing(group).into());
    for partition in def.all_partitions() {
        if let Some(position) = consumer_progress::position(batch, partition, group)? {
            position.delete(batch)?;
            outcome = Ok(());
        }
    }
    outcome
}
