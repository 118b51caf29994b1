//! Generates the commands for topics and their consumer groups.

use kalam_model::topic::{
    AckedOffsets, GroupName, Incarnation, Operation, Payload, Resolution, StartPosition,
    TopicCommand, TopicDef, TopicNumber, TopicSource,
};
use kalam_model::{Command, MetaCommand, TableKind};
use kalam_store::topic::TOPICS;

use super::LogGenerator;
use crate::support::{at, table_def};

const CONDITIONS: [Option<&str>; 4] = [
    None,
    None,
    Some("id % 2 = 0"),
    Some("body LIKE 'a%' OR 6 / id > 2"),
];

impl LogGenerator {
    /// Creates a topic, adds a source to it or drops it.
    pub(super) fn define_topic(&mut self) -> Option<Command> {
        let id = table_def(&format!("topic{}", self.random.below(2)), TableKind::User).id;
        let stored = TOPICS.get(&self.fixture.store.snapshot(), &id).unwrap();
        let mut topic = Box::new(stored.unwrap_or(TopicDef {
            number: TopicNumber(0),
            id,
            partitions: 2,
            retention_hours: 1,
            has_explicit_retention: false,
            sources: Vec::new(),
            revision: 0,
            created_at: at(0),
            attempts_max: Default::default(),
        }));
        if self.one_in(12) {
            let (id, number) = (topic.id.clone(), topic.number);
            return Some(Command::Meta(MetaCommand::DropTopic { id, number }));
        }
        topic.revision += 1;
        let table = self.table(|_| true)?;
        let has_key = self.one_in(2);
        if has_key {
            topic
                .attempts_max
                .insert(GroupName::new("g0".to_owned()).unwrap(), 3);
        }
        topic.sources.push(TopicSource {
            table: table.number,
            ordering_column: table
                .columns
                .last()
                .filter(|_| has_key)
                .map(|column| column.id),
            normalizes_key: has_key,
            operation: self.pick(&[Operation::Insert, Operation::Update, Operation::Delete]),
            condition: self.pick(&CONDITIONS).map(str::to_owned),
            payload: self.pick(&Payload::ALL),
            sql_version: kalam_model::SqlVersion::V1,
        });
        Some(Command::Meta(MetaCommand::PutTopic { topic }))
    }

    pub(super) fn consume(&mut self) -> Option<Command> {
        let topics = TOPICS.all(&self.fixture.store.snapshot()).unwrap();
        let topic = self.try_pick(&topics)?.number;
        let group = GroupName::new(format!("g{}", self.random.below(2))).unwrap();
        let (partition, offset, at) = (self.random.below(2) as u16, self.random.below(6), at(0));
        let command = match self.random.below(20) {
            12..=16 => TopicCommand::Fail {
                group,
                partition,
                incarnation: Incarnation(at),
                attempts: vec![(offset / 2, 1), (offset, 2)],
                error: "failed".to_owned(),
                at,
            },
            17.. => TopicCommand::ResolveFailed {
                group,
                partition,
                offsets: vec![0, offset],
                resolution: self.pick(&[Resolution::Retry, Resolution::Drop]),
                at: self.time(),
            },
            0 => TopicCommand::Clear,
            1 => TopicCommand::Expire {
                keeps_failed: false,
                before: self.time().minus_ms(20_000),
            },
            2 => TopicCommand::DropGroup { group },
            3..=5 => TopicCommand::Join {
                group,
                partitions: vec![0, 1],
                start: self.pick(&[
                    StartPosition::Earliest,
                    StartPosition::Latest,
                    StartPosition::Offset(offset),
                ]),
                at,
            },
            6 | 7 => TopicCommand::Skip {
                group,
                partition,
                incarnation: Incarnation(at),
                offsets: vec![offset],
                failed_at: None,
            },
            _ => TopicCommand::Acknowledge {
                group,
                partition,
                messages: self.pick(&[
                    AckedOffsets::UpTo(offset),
                    AckedOffsets::Offsets(vec![offset, offset / 2]),
                ]),
                at,
                incarnation: self.one_in(2).then_some(Incarnation(at)),
            },
        };
        Some(Command::Topic { topic, command })
    }
}
