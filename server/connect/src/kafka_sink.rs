//! Sends a topic's messages to Kafka. Each Kafka partition has one batch in flight, which keeps the records of a key in order.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::future::join_all;
use kalam_engine::topics::{Delivery, LIMIT_MAX, Pacing};
use kalam_model::TableId;
use kalam_model::topic::{Message, Operation};

use crate::error::Error;
use crate::event;
use crate::kafka::produce::partition_of;
use crate::kafka::{KafkaTopic, NewRecord, PartitionLeader, partition_count};
use crate::options::Options;
use crate::task::TaskContext;

/// The size of a batch with several records. It is half of Kafka's default `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// The pause once the sink has caught up, so that a steady stream of messages forms batches.
const LINGER: Duration = Duration::from_millis(10);

/// The unsent messages of each Kafka partition. No queue is empty.
type Queues = BTreeMap<u32, VecDeque<Delivery>>;

/// The validated options of a Kafka sink.
pub(crate) struct KafkaSink {
    pub kafka: KafkaTopic,
    format: Format,
}

#[derive(Clone, Copy)]
enum Format {
    Json,
    Upsert,
}

impl KafkaSink {
    pub fn new(mut options: Options) -> Result<Self, Error> {
        let sink = Self {
            kafka: KafkaTopic::new(&mut options)?,
            format: options.choice(
                "FORMAT",
                &[("json", Format::Json), ("upsert", Format::Upsert)],
            )?,
        };
        options.finish().map(|()| sink)
    }

    /// Runs until an error. The batches that Kafka has confirmed by then are acknowledged, so that a retry does not repeat them.
    pub async fn run(self, task: &TaskContext, topic: &TableId) -> Result<(), Error> {
        let consumer = task.consumer(topic)?;
        let mut leaders = self.kafka.connect().await?;
        if task.engine.connector_progress(&task.def, None)?.lag == Some(0) {
            task.record_success(0);
        }
        loop {
            let consumed = consumer.consume(LIMIT_MAX, Pacing::Unlimited).await?;
            // These messages are consumed again after the reconnection, by which time this node may have stopped leading.
            if leaders.iter().any(PartitionLeader::is_outdated) {
                return Ok(());
            }
            let (partitions, mut queues) = (partition_count(&leaders), Queues::new());
            for delivery in consumed.deliveries {
                queues
                    .entry(partition_of(
                        self.key(&delivery.message).as_bytes(),
                        partitions,
                    ))
                    .or_default()
                    .push_back(delivery);
            }
            let (mut confirmed, mut sending) = (vec![Vec::new(); leaders.len()], Vec::new());
            for (leader, confirmed) in leaders.iter_mut().zip(&mut confirmed) {
                let own = leader
                    .partitions
                    .iter()
                    .filter_map(|partition| queues.remove_entry(partition))
                    .collect();
                sending.push(self.send(leader, own, confirmed));
            }
            let outcome: Result<(), Error> = join_all(sending).await.into_iter().collect();
            let confirmed = Vec::from_iter(confirmed.into_iter().flatten());
            consumer.acknowledge(&confirmed).await?;
            if !confirmed.is_empty() {
                task.record_success(confirmed.len());
            }
            outcome?;
            if !consumed.has_more {
                tokio::time::sleep(LINGER).await;
            }
        }
    }

    /// Sends the queues of one broker, and moves the messages that it has stored to `confirmed`.
    async fn send(
        &self,
        leader: &mut PartitionLeader,
        mut queues: Queues,
        confirmed: &mut Vec<Delivery>,
    ) -> Result<(), Error> {
        while !queues.is_empty() {
            let batches = BTreeMap::from_iter(
                queues
                    .iter()
                    .map(|(partition, queue)| (*partition, self.next_batch(queue))),
            );
            let rejected = leader.produce(&batches).await?;
            for (partition, queue) in queues
                .iter_mut()
                .filter(|(partition, _)| !rejected.contains_key(partition))
            {
                confirmed.extend(queue.drain(..batches[partition].len()));
            }
            if let Some((partition, error)) = rejected.first_key_value() {
                let Delivery {
                    partition, message, ..
                } = &queues[partition][0];
                return Err(leader.error(format!(
                    "{error}, for the message at offset {} of partition {partition}",
                    message.offset
                )));
            }
            queues.retain(|_, queue| !queue.is_empty());
        }
        Ok(())
    }

    fn next_batch(&self, queue: &VecDeque<Delivery>) -> Vec<NewRecord> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for Delivery { message, .. } in queue {
            bytes += message.bytes();
            if bytes > BATCH_BYTES_MAX && !records.is_empty() {
                break;
            }
            let value = match self.format {
                Format::Json => Some(event::body(message)),
                Format::Upsert => {
                    (message.operation != Operation::Delete).then(|| message.payload.clone())
                }
            };
            records.push(NewRecord {
                key: self.key(message).into(),
                value: value.map(Into::into),
                timestamp_ms: message.at.unix_ms().cast_signed(),
            });
        }
        records
    }

    fn key(&self, message: &Message) -> String {
        match self.format {
            Format::Json => message.user.to_string(),
            Format::Upsert => event::row_key(message),
        }
    }
}
