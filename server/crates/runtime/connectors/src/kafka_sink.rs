//! Sends a topic's messages to Kafka. Each Kafka partition has one batch in flight, which keeps the records of a key in order.

mod flink_encoding;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::records::Compression;
use kalam_engine::topics::{Delivery, LIMIT_MAX, Pacing};
use kalam_model::TableId;
use kalam_model::topic::{Message, Operation};
use tokio::time::timeout_at;

use self::flink_encoding::FlinkEncoder;
use crate::error::Error;
use crate::event;
use crate::kafka::produce::partition_of;
use crate::kafka::{KafkaTopic, NewRecord, PartitionLeader};
use crate::options::Options;
use crate::reconnect_timer::ReconnectTimer;
use crate::task::{RESTART_SECONDS_MAX, TaskContext};

/// The initial size of a batch with several records. It is half of Kafka's default `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// The pause once the sink has caught up, so that a steady stream of messages forms batches.
const LINGER: Duration = Duration::from_millis(10);

/// The unsent messages of each Kafka partition.
type Queues = BTreeMap<u32, VecDeque<Delivery>>;

/// The validated options of a Kafka sink.
pub(crate) struct KafkaSink {
    pub kafka: KafkaTopic,
    format: Format,
    compression: Compression,
    flink: Option<FlinkEncoder>,
    /// The size of a batch with several records. It shrinks whenever Kafka rejects such a batch as too large.
    batch_bytes: AtomicUsize,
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
            compression: options.choice(
                "COMPRESSION",
                &[
                    ("snappy", Compression::Snappy),
                    ("none", Compression::None),
                    ("gzip", Compression::Gzip),
                    ("lz4", Compression::Lz4),
                    ("zstd", Compression::Zstd),
                ],
            )?,
            flink: options
                .choice("ENCODING", &[("kalamdb", false), ("flink", true)])?
                .then(FlinkEncoder::default),
            batch_bytes: AtomicUsize::new(BATCH_BYTES_MAX),
        };
        options.finish().map(|()| sink)
    }

    /// Runs until an error, or until it is time to reconnect. A Kafka partition that has failed receives nothing more. Its
    /// messages stay unacknowledged, so the next run sends them in order.
    pub async fn run(mut self, task: &TaskContext, topic: &TableId) -> Result<(), Error> {
        let consumer = task.consumer(topic)?;
        let mut kafka = self.kafka.connect().await?;
        let timer = ReconnectTimer::start(task, kafka.outage.as_ref());
        if task.engine.connector_progress(&task.def, None)?.lag == Some(0) {
            timer.record_progress(0);
        }
        while !timer.is_due() {
            let consuming = consumer.consume(LIMIT_MAX, Pacing::Unlimited);
            let Ok(consumed) = timeout_at(timer.deadline(), consuming).await else {
                break;
            };
            let (mut consumed, mut queues) = (consumed?, Queues::new());
            if let Some(flink) = &mut self.flink {
                flink.encode(&task.engine, &mut consumed.deliveries)?;
            }
            for delivery in consumed.deliveries {
                let partition =
                    partition_of(self.key(&delivery.message).as_bytes(), kafka.partitions);
                queues.entry(partition).or_default().push_back(delivery);
            }
            let mut sending = Vec::new();
            for leader in &mut kafka.leaders {
                let own = leader
                    .partitions
                    .iter()
                    .filter_map(|partition| queues.remove_entry(partition))
                    .collect();
                sending.push(self.send(leader, own, &timer));
            }
            let confirmed = Vec::from_iter(join_all(sending).await.into_iter().flatten());
            consumer.acknowledge(&confirmed).await?;
            if !confirmed.is_empty() {
                timer.record_progress(confirmed.len());
            }
            // In this format, the user's later messages have the same unavailable partition. Leasing them all would use up
            // the leases that other users need.
            if matches!(self.format, Format::Json) {
                for delivery in Vec::from_iter(queues.into_values().flatten()) {
                    consumer.retry_later(&delivery, RESTART_SECONDS_MAX).await?;
                }
            }
            if !consumed.has_more {
                tokio::time::sleep(LINGER).await;
            }
        }
        Ok(())
    }

    /// Sends the queues of one broker, and returns the messages that it has stored.
    async fn send(
        &self,
        leader: &mut PartitionLeader,
        mut queues: Queues,
        timer: &ReconnectTimer<'_>,
    ) -> Vec<Delivery> {
        let mut confirmed = Vec::new();
        while !queues.is_empty() {
            let batches = BTreeMap::from_iter(
                queues
                    .iter()
                    .map(|(partition, queue)| (*partition, self.next_batch(queue))),
            );
            let rejected = match leader.produce(&batches, self.compression).await {
                Ok(rejected) => rejected,
                Err(error) => {
                    timer.record_failure(&error);
                    leader.partitions.clear();
                    break;
                }
            };
            for (index, queue) in &mut queues {
                let sent = batches[index].len();
                match rejected.get(index) {
                    None => confirmed.extend(queue.drain(..sent)),
                    Some(ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge)
                        if sent > 1 =>
                    {
                        let bytes: usize = queue.range(..sent).map(|one| one.message.bytes()).sum();
                        self.batch_bytes.fetch_min(bytes / 2, Ordering::Relaxed);
                    }
                    Some(error) => {
                        let (partition, offset) = (queue[0].partition, queue[0].message.offset);
                        timer.record_failure(&leader.error(format!(
                            "{error}, for the message at offset {offset} of partition {partition}"
                        )));
                        leader.exclude(*index);
                        queue.clear();
                    }
                }
            }
            queues.retain(|_, queue| !queue.is_empty());
        }
        confirmed
    }

    fn next_batch(&self, queue: &VecDeque<Delivery>) -> Vec<NewRecord> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for Delivery { message, .. } in queue {
            bytes += message.bytes();
            if bytes > self.batch_bytes.load(Ordering::Relaxed) && !records.is_empty() {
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
