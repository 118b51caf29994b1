//! Writes the records of a Kafka topic to a shared table. Each transaction also stores the offset after its records (I23).

mod connect_encoding;
mod map_record;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::{BoxFuture, try_join_all};
use kalam_model::connector::{KafkaTopicId, SourcePosition, SourceStep};
use kalam_model::{Caller, ErrorCode, ServerError, TableDef, TableNumber};
use kalam_store::connectors::source_position;

pub use self::map_record::RowWrite;
use self::map_record::{Encoding, UnknownFields, map_record};
use crate::error::Error;
use crate::kafka::consume::FetchedPartition;
use crate::kafka::log_identity::check_topic_id;
use crate::kafka::{CommittedRecords, FetchedRecord, KafkaTopic, PartitionLeader};
use crate::on_error::{OnError, is_bad_record, is_overload};
use crate::options::Options;
use crate::reconnect_timer::ReconnectTimer;
use crate::task::TaskContext;

const RECORDS_PER_TRANSACTION: usize = 512;

/// The writes of consecutive records, which commit atomically with the source's new position.
pub struct SourceBatch {
    pub table: Arc<TableDef>,
    pub owner: Caller,
    pub writes: Vec<RowWrite>,
    pub step: SourceStep,
}

/// The function that commits a batch. `kalam-executor` supplies it, so that defaults and constraints apply as in SQL.
pub type WriteBatch =
    Arc<dyn Fn(SourceBatch) -> BoxFuture<'static, Result<(), ServerError>> + Send + Sync>;

/// The validated options of a Kafka source.
pub(crate) struct KafkaSource {
    pub kafka: KafkaTopic,
    on_error: OnError,
    unknown_fields: UnknownFields,
    encoding: Encoding,
}

/// The state that the partitions of a running source share.
struct RunningSource<'a> {
    source: KafkaSource,
    task: &'a TaskContext,
    table: TableNumber,
    write_batch: &'a WriteBatch,
    timer: ReconnectTimer<'a>,
}

impl KafkaSource {
    pub fn new(mut options: Options) -> Result<Self, Error> {
        let default_encoding = match options.0.contains_key("ENCODING") {
            true => Encoding::Kalamdb,
            false => Encoding::Unstated,
        };
        let source = Self {
            kafka: KafkaTopic::new(&mut options)?,
            on_error: OnError::read(&mut options)?,
            unknown_fields: options.choice(
                "UNKNOWN_FIELDS",
                &[
                    ("reject", UnknownFields::Reject),
                    ("ignore", UnknownFields::Ignore),
                ],
            )?,
            encoding: options.choice(
                "ENCODING",
                &[
                    ("kalamdb", default_encoding),
                    ("kafka-connect", Encoding::KafkaConnect),
                ],
            )?,
        };
        options.finish().map(|()| source)
    }

    /// Runs until an error, or until it is time to reconnect.
    pub async fn run(
        self,
        task: &TaskContext,
        table: TableNumber,
        write_batch: &WriteBatch,
    ) -> Result<(), Error> {
        let topic = self.kafka.connect().await?;
        let running = RunningSource {
            source: self,
            task,
            table,
            write_batch,
            timer: ReconnectTimer::start(task, topic.outage.as_ref()),
        };
        for partition in 0..topic.partitions {
            running.bind_to_topic(partition, topic.id).await?;
        }
        try_join_all(
            topic
                .leaders
                .into_iter()
                .map(|leader| running.follow(leader)),
        )
        .await?;
        tokio::time::sleep_until(running.timer.deadline()).await;
        Ok(())
    }
}

impl RunningSource<'_> {
    /// Checks the topic id of a position. A position without one, such as that of a new partition, gets the current id.
    async fn bind_to_topic(
        &self,
        partition: u32,
        topic_id: Option<KafkaTopicId>,
    ) -> Result<(), Error> {
        let position = self.position(partition)?;
        check_topic_id(&position, topic_id)?;
        if position.topic_id != topic_id {
            self.commit(
                &[],
                position.next,
                SourcePosition {
                    topic_id,
                    ..position
                },
            )
            .await?;
        }
        Ok(())
    }

    fn position(&self, partition: u32) -> Result<SourcePosition, Error> {
        Ok(source_position(
            &self.task.engine.snapshot(),
            self.task.def.number,
            partition,
        )?)
    }

    /// Reads the partitions of one broker. If the broker fails, the other brokers continue.
    async fn follow(&self, mut leader: PartitionLeader) -> Result<(), Error> {
        match self.fetch_until_due(&mut leader).await {
            Err(error @ (Error::Broker { .. } | Error::KafkaTopic { .. })) => {
                self.timer.record_failure(&error);
                Ok(())
            }
            outcome => outcome,
        }
    }

    async fn fetch_until_due(&self, leader: &mut PartitionLeader) -> Result<(), Error> {
        let mut positions = BTreeMap::new();
        for partition in leader.partitions.clone() {
            let position = self.position(partition)?;
            let outcome = leader.check_leader_epoch(&position).await;
            self.exclude_if_unavailable(leader, partition, outcome)?;
            positions.insert(partition, position);
        }
        while !leader.partitions.is_empty() {
            let fetched = leader.fetch(|partition| positions[&partition].next).await?;
            let topic_id = leader.topic_id().await?;
            self.task.activity(|activity| {
                activity.end_offsets.extend(
                    fetched
                        .iter()
                        .filter_map(|one| Some((one.index(), one.end_offset()?))),
                )
            });
            for one in fetched {
                if let Some(position) = positions.get_mut(&one.index()) {
                    check_topic_id(position, topic_id)?;
                    let outcome = self.check_and_store(leader, one, position).await;
                    self.exclude_if_unavailable(leader, position.partition, outcome)?;
                }
            }
            self.timer.record_progress(0);
            if self.timer.is_due() {
                break;
            }
        }
        Ok(())
    }

    /// Handles Kafka's error for one partition, so that the broker's other partitions continue.
    fn exclude_if_unavailable(
        &self,
        leader: &mut PartitionLeader,
        partition: u32,
        outcome: Result<(), Error>,
    ) -> Result<(), Error> {
        let Err(error @ Error::KafkaTopic { .. }) = outcome else {
            return outcome;
        };
        self.timer.record_failure(&error);
        leader.exclude(partition);
        Ok(())
    }

    async fn check_and_store(
        &self,
        leader: &mut PartitionLeader,
        fetched: FetchedPartition,
        position: &mut SourcePosition,
    ) -> Result<(), Error> {
        let committed = fetched.records(position.next)?;
        // The records that follow a truncation have a new epoch.
        if committed.next > position.next && committed.leader_epoch != position.leader_epoch {
            leader.check_leader_epoch(position).await?;
        }
        self.store(&committed, position).await
    }

    /// Writes the fetched records in order. A transaction that fails is halved until it succeeds or has only the bad record.
    async fn store(
        &self,
        committed: &CommittedRecords,
        position: &mut SourcePosition,
    ) -> Result<(), Error> {
        let (all, mut start, mut size) = (&committed.records, 0, RECORDS_PER_TRANSACTION);
        while position.next < committed.next {
            let range: Range<usize> = start..all.len().min(start + size);
            let records = &all[range.clone()];
            let (next, epoch) = match records.last() {
                Some(last) if range.end < all.len() => (last.offset + 1, last.leader_epoch),
                _ => (committed.next, committed.leader_epoch),
            };
            let mut to = SourcePosition {
                next,
                leader_epoch: epoch,
                ..*position
            };
            match (self.commit(records, position.next, to).await, records) {
                (Ok(()), _) => size = RECORDS_PER_TRANSACTION.min(2 * size),
                (Err(Error::Write(error)), [_, _, ..])
                    if is_bad_record(&error) || is_overload(&error) =>
                {
                    size = records.len() / 2;
                    continue;
                }
                (Err(Error::Write(error)), [record]) if is_bad_record(&error) => {
                    let on_error = self.source.on_error.for_record(&error);
                    let error = Error::Unreadable {
                        partition: to.partition,
                        offset: record.offset,
                        reason: error.message,
                    };
                    on_error.report(self.task, error)?;
                    tracing::warn!(connector = %self.task.def.id, partition = to.partition, offset = record.offset, "a bad record is skipped");
                    to.skipped += 1;
                    self.commit(&[], position.next, to).await?;
                }
                (Err(error), _) => return Err(error),
            }
            (start, *position) = (range.end, to);
        }
        Ok(())
    }

    async fn commit(
        &self,
        records: &[FetchedRecord],
        from: u64,
        to: SourcePosition,
    ) -> Result<(), Error> {
        let table = self.table_def()?;
        let writing = async {
            let writes: Result<_, _> = records
                .iter()
                .map(|record| {
                    map_record(
                        &table,
                        record,
                        self.source.unknown_fields,
                        self.source.encoding,
                    )
                })
                .collect();
            let writes =
                writes.map_err(|reason| ServerError::new(ErrorCode::InvalidInput, reason))?;
            let step = self.task.step(from, to);
            Ok((self.write_batch)(SourceBatch {
                table: Arc::clone(&table),
                owner: self.task.owner()?,
                writes,
                step,
            })
            .await?)
        };
        match writing.await {
            // The records may fit the table's new schema.
            Err(_) if self.table_def()?.schema_version != table.schema_version => {
                Err(kalam_engine::Error::Conflict.into())
            }
            outcome => outcome.map(|()| self.timer.record_progress(records.len())),
        }
    }

    fn table_def(&self) -> Result<Arc<TableDef>, Error> {
        Ok(Arc::clone(
            &self
                .task
                .engine
                .catalog()
                .table_by_number(self.table)
                .ok_or(kalam_engine::Error::Conflict)?
                .def,
        ))
    }
}
