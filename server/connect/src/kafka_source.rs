//! Writes the records of a Kafka topic to a shared table. Each transaction also stores the offset after its records (I23).

mod map_record;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::{BoxFuture, try_join_all};
use kalam_model::connector::{SourcePosition, SourceStep};
use kalam_model::{Caller, ErrorCode, ServerError, TableDef, TableNumber, Timestamp};
use kalam_store::connectors::source_position;

pub use self::map_record::RowWrite;
use self::map_record::{UnknownFields, map_record};
use crate::error::Error;
use crate::kafka::consume::FetchedPartition;
use crate::kafka::{FetchedRecord, KafkaTopic, PartitionLeader};
use crate::options::Options;
use crate::task::TaskContext;

const RECORDS_PER_TRANSACTION: usize = 512;

/// The writes of consecutive records, which commit atomically with the source's new position.
pub struct SourceBatch {
    pub table: Arc<TableDef>,
    pub owner: Caller,
    pub writes: Vec<RowWrite>,
    pub step: SourceStep,
}

/// The function that commits a batch. `kalam-query` supplies it, so that defaults and constraints apply as in SQL.
pub type WriteBatch =
    Arc<dyn Fn(SourceBatch) -> BoxFuture<'static, Result<(), ServerError>> + Send + Sync>;

/// The validated options of a Kafka source.
pub(crate) struct KafkaSource {
    pub kafka: KafkaTopic,
    on_error: OnError,
    unknown_fields: UnknownFields,
}

/// The treatment of a record that the table cannot store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnError {
    Stop,
    Skip,
}

/// The state that the partitions of a running source share.
struct RunningSource<'a> {
    source: KafkaSource,
    task: &'a TaskContext,
    table: TableNumber,
    write_batch: &'a WriteBatch,
}

impl KafkaSource {
    pub fn new(mut options: Options) -> Result<Self, Error> {
        let source = Self {
            kafka: KafkaTopic::new(&mut options)?,
            on_error: options.choice(
                "ON_ERROR",
                &[("stop", OnError::Stop), ("skip", OnError::Skip)],
            )?,
            unknown_fields: options.choice(
                "UNKNOWN_FIELDS",
                &[
                    ("reject", UnknownFields::Reject),
                    ("ignore", UnknownFields::Ignore),
                ],
            )?,
        };
        options.finish().map(|()| source)
    }

    /// Runs until an error, or until the metadata is outdated.
    pub async fn run(
        self,
        task: &TaskContext,
        table: TableNumber,
        write_batch: &WriteBatch,
    ) -> Result<(), Error> {
        let leaders = self.kafka.connect().await?;
        let running = RunningSource {
            source: self,
            task,
            table,
            write_batch,
        };
        try_join_all(leaders.into_iter().map(|leader| running.follow(leader)))
            .await
            .map(drop)
    }
}

impl RunningSource<'_> {
    async fn follow(&self, mut leader: PartitionLeader) -> Result<(), Error> {
        let mut positions = BTreeMap::new();
        for &partition in &leader.partitions {
            positions.insert(
                partition,
                source_position(
                    &self.task.engine.snapshot(),
                    self.task.def.number,
                    partition,
                )?,
            );
        }
        while !leader.is_outdated() {
            let fetched = leader
                .fetch(|partition| {
                    positions
                        .get(&partition)
                        .map_or(0, |position| position.next)
                })
                .await?;
            self.task.activity(|activity| {
                activity
                    .end_offsets
                    .extend(fetched.iter().map(|one| (one.index(), one.end_offset())))
            });
            for one in fetched {
                if let Some(position) = positions.get_mut(&one.index()) {
                    self.store(one, position).await?;
                }
            }
            self.task.record_success(0);
        }
        Ok(())
    }

    /// Writes the fetched records in order. A transaction that fails is halved until it succeeds or has only the bad record.
    async fn store(
        &self,
        fetched: FetchedPartition,
        position: &mut SourcePosition,
    ) -> Result<(), Error> {
        let committed = fetched.records(position.next)?;
        let (all, mut start, mut size) = (&committed.records, 0, RECORDS_PER_TRANSACTION);
        while position.next < committed.next {
            let range: Range<usize> = start..all.len().min(start + size);
            let mut to = SourcePosition {
                next: all
                    .get(range.end)
                    .map_or(committed.next, |record| record.offset),
                ..*position
            };
            let records = &all[range.clone()];
            match (self.commit(records, position.next, to).await, records) {
                (Ok(()), _) => size = RECORDS_PER_TRANSACTION.min(2 * size),
                (Err(Error::Write(error)), [_, _, ..])
                    if is_bad_record(&error) || is_overload(&error) =>
                {
                    size = records.len() / 2;
                    continue;
                }
                (Err(Error::Write(error)), [record]) if is_bad_record(&error) => {
                    self.report_bad_record(to.partition, record.offset, error.message)?;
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
        let (def, table) = (&self.task.def, self.table_def()?);
        let writing = async {
            let writes: Result<_, _> = records
                .iter()
                .map(|record| map_record(&table, record, self.source.unknown_fields))
                .collect();
            let writes =
                writes.map_err(|reason| ServerError::new(ErrorCode::InvalidInput, reason))?;
            let step = SourceStep {
                source: def.id.clone(),
                number: def.number,
                revision: def.revision,
                from,
                to,
            };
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
            outcome => outcome.map(|()| self.task.record_success(records.len())),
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

    /// Fails unless the record is to be skipped. The reason can quote a value, so it is not logged.
    fn report_bad_record(&self, partition: u32, offset: u64, reason: String) -> Result<(), Error> {
        let error = Error::Unreadable {
            partition,
            offset,
            reason,
        };
        if self.source.on_error == OnError::Stop {
            return Err(error);
        }
        tracing::warn!(connector = %self.task.def.id, partition, offset, "a bad record is skipped");
        self.task
            .activity(|activity| activity.last_error = Some((error.to_string(), Timestamp::now())));
        Ok(())
    }
}

/// Returns whether the content of a record has caused the error. Any other error is retried, so that it loses no record.
const fn is_bad_record(error: &ServerError) -> bool {
    matches!(
        error.code,
        ErrorCode::InvalidInput
            | ErrorCode::InvalidParameter
            | ErrorCode::ConstraintViolation
            | ErrorCode::SqlExecutionError
            | ErrorCode::StatementTooLarge
    )
}

const fn is_overload(error: &ServerError) -> bool {
    matches!(
        error.code,
        ErrorCode::StatementTimeout | ErrorCode::ResultTooLarge
    )
}
