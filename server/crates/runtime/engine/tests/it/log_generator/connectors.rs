//! Generates the commands for connectors, and the steps of sources.

use kalam_model::connector::{
    ConnectorCommand, ConnectorDef, ConnectorKind, ConnectorNumber, ConnectorState, KafkaTopicId,
    Schedule, SourcePosition, SourceStep, Timing,
};
use kalam_model::topic::StartPosition;
use kalam_model::{Command, TableKind, WriteCommand};
use kalam_store::connectors::{CONNECTORS, source_position};
use kalam_store::topic::TOPICS;

use super::LogGenerator;
use crate::support::{at, table_def};

impl LogGenerator {
    pub(super) fn connector(&mut self) -> Option<Command> {
        let id = table_def(
            &format!("connector{}", self.random.below(3)),
            TableKind::User,
        )
        .id;
        let snapshot = self.fixture.store.snapshot();
        let topic_id = Some(KafkaTopicId(u64::MAX, 1));
        let def = match CONNECTORS.get(&snapshot, &id).unwrap() {
            Some(def) if self.one_in(8) => {
                return Some(Command::Connector(ConnectorCommand::Drop {
                    id,
                    number: def.number,
                }));
            }
            Some(def) if (def.topic().is_none() || def.schedule().is_some()) && !self.one_in(4) => {
                let from = source_position(&snapshot, def.number, 0)
                    .unwrap()
                    .next
                    .wrapping_add(self.one_in(3).into());
                let step = SourceStep {
                    source: id,
                    number: def.number,
                    revision: def.revision - u32::from(self.one_in(5)),
                    from,
                    to: SourcePosition {
                        partition: 0,
                        next: from.wrapping_add(2),
                        skipped: 1,
                        topic_id,
                        leader_epoch: topic_id.map(|_| 3),
                        missed: def.schedule().map(|_| 2),
                    },
                };
                return Some(Command::Write(WriteCommand {
                    source_step: Some(Box::new(step)),
                    ..WriteCommand::default()
                }));
            }
            Some(def) => def.revised(ConnectorState::Paused),
            None => ConnectorDef {
                number: ConnectorNumber::default(),
                id,
                kind: match self
                    .try_pick(&TOPICS.all(&snapshot).unwrap())
                    .filter(|_| self.one_in(2))
                {
                    topic if self.one_in(2) => ConnectorKind::Schedule(Schedule {
                        timing: Some(Timing::Cron("@daily".to_owned())),
                        topic: topic.map(|topic| topic.id),
                        statement: "CALL f()".to_owned(),
                    }),
                    Some(topic) => ConnectorKind::KafkaSink { topic: topic.id },
                    None => ConnectorKind::KafkaSource {
                        table: self.table(|_| true)?.number,
                    },
                },
                endpoint: String::new(),
                options: [(
                    "FORMAT".to_owned(),
                    self.pick(&["json", "json", "upsert"]).to_owned(),
                )]
                .into(),
                sealed_secrets: vec![1],
                owner: self.account(),
                state: ConnectorState::Active,
                revision: 1,
                created_at: at(0),
            },
        };
        let positions = [(
            self.random.below(2) as u32,
            StartPosition::Offset(self.random.below(2)),
        )]
        .into();
        Some(Command::Connector(ConnectorCommand::Put {
            def: Box::new(def),
            positions,
            at: self.time(),
            topic_id,
        }))
    }
}
