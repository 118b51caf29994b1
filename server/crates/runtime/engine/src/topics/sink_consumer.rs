//! The only worker of a sink's consumer group. It runs on the leader, next to the leases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::Caller;
use kalam_model::connector::ConnectorDef;
use kalam_model::topic::{AckedOffsets, StartPosition, TopicCommand, TopicDef};
use kalam_sql::parse::topic::{Consume, Report, ReportTarget, WAIT_SECONDS_MAX};
use kalam_state::Error;
use kalam_state::cluster::Term;
use kalam_state::consumers::{Delivery, Worker};
use kalam_store::connectors;

use super::ConsumeResult;
use crate::engine::Engine;

/// How many of a user's messages may be unacknowledged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pacing {
    OnePerUser,
    Unlimited,
}

/// A consumer for one revision of a sink in one Raft term.
pub struct SinkConsumer {
    engine: Arc<Engine>,
    sink: ConnectorDef,
    topic: Arc<TopicDef>,
    owner: Caller,
    worker: Worker,
    term: Term,
}

impl SinkConsumer {
    /// Discards the leases and the delays of the sink's previous consumer, which must have stopped.
    pub fn open(
        engine: Arc<Engine>,
        sink: ConnectorDef,
        topic: Arc<TopicDef>,
        owner: Caller,
    ) -> Result<Self, Error> {
        let term = engine.proposer.leading_term().ok_or(Error::NotLeader)?;
        engine.adopt_socket_term();
        let (consumers, own) = (&engine.state.consumers, sink.group());
        consumers
            .topic(topic.number)
            .assignments
            .lock()
            .retain(|(group, _), _| *group != own);
        Ok(Self {
            worker: consumers.new_worker(),
            engine,
            sink,
            topic,
            owner,
            term,
        })
    }

    /// Waits for messages, and leases them. Fails if the term has ended or the sink has changed. In a cluster, a majority has
    /// just confirmed the term.
    pub async fn consume(&self, limit: usize, pacing: Pacing) -> Result<ConsumeResult, Error> {
        let (engine, sink) = (&self.engine, &self.sink);
        let consume = Consume {
            group: Some(sink.group()),
            partition: None,
            start: StartPosition::Latest,
            limit,
            is_one_per_user: pacing == Pacing::OnePerUser,
            wait: Duration::from_secs(WAIT_SECONDS_MAX.into()),
        };
        let consumed = engine
            .consume_here(
                &self.topic,
                &self.owner,
                Some(&self.worker),
                &consume,
                || false,
            )
            .await?;
        if engine.proposer.leading_term() != Some(self.term) {
            return Err(Error::NotLeader);
        }
        if !connectors::is_current(&engine.snapshot(), &sink.id, sink.number, sink.revision)? {
            return Err(Error::Conflict);
        }
        Ok(consumed)
    }

    /// Acknowledges messages durably.
    pub async fn acknowledge(&self, deliveries: &[Delivery]) -> Result<(), Error> {
        let mut partitions = BTreeMap::<u16, (ReportTarget, Vec<u64>)>::new();
        for delivery in deliveries {
            let (_, offsets) = partitions
                .entry(delivery.partition)
                .or_insert_with(|| (self.target(delivery), Vec::new()));
            offsets.push(delivery.message.offset);
        }
        let reports = partitions.into_values().map(|(target, offsets)| {
            self.report(target, Report::Ack(AckedOffsets::Offsets(offsets)))
        });
        futures::future::try_join_all(Vec::from_iter(reports))
            .await
            .map(drop)
    }

    /// Delays a message, and with it the later messages of its queue.
    pub async fn retry_later(&self, delivery: &Delivery, delay_seconds: u32) -> Result<(), Error> {
        self.report(
            self.target(delivery),
            Report::Nack {
                offsets: vec![delivery.message.offset],
                delay_seconds,
                is_unhandled: false,
            },
        )
        .await
    }

    /// Counts a message as skipped. The user's next message follows once this one is acknowledged.
    pub async fn give_up(&self, delivery: &Delivery) -> Result<(), Error> {
        let incarnation = delivery
            .incarnation
            .expect("a delivery to a group has an incarnation");
        let skip = TopicCommand::Skip {
            group: self.sink.group(),
            partition: delivery.partition,
            incarnation,
            offsets: vec![delivery.message.offset],
            failed_at: None,
        };
        self.engine.topic_command(&self.topic, skip).await
    }

    async fn report(&self, target: ReportTarget, report: Report) -> Result<(), Error> {
        self.engine
            .report_here(&self.topic, &target, Some(&self.worker), &report)
            .await
            .map(drop)
    }

    fn target(&self, delivery: &Delivery) -> ReportTarget {
        ReportTarget {
            group: self.sink.group(),
            partition: delivery.partition,
            incarnation: delivery.incarnation,
        }
    }
}
