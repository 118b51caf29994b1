//! Runs a schedule. Each run commits together with its tick, or with the offset after its messages (I23).

mod batch_rows;
mod ticks;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kalam_engine::topics::MessageBatch;
use kalam_model::connector::{Schedule, SourcePosition, SourceStep};
use kalam_model::topic::{Partition, TopicDef};
use kalam_model::{ApplyResult, Caller, ServerError, Timestamp, WriteCommand};
use kalam_store::connectors::source_position;
use kalam_store::topic;
use tokio::sync::Semaphore;

pub use self::batch_rows::BatchRows;
use self::ticks::{Ticks, iso_8601};
use crate::error::Error;
use crate::on_error::{OnError, is_bad_record, is_for_purged_user, is_overload};
use crate::options::Options;
use crate::task::TaskContext;

const BATCH_MESSAGES_MAX: u64 = 10_000;

/// The number of concurrent runs. It bounds the memory of schedules that share a tick or a topic.
const RUNS_MAX: usize = 8;

/// One execution of a schedule's statement, which commits atomically with the schedule's new position.
pub struct ScheduledRun {
    pub statement: String,
    pub owner: Caller,
    /// The previous and the current tick, for a schedule without a topic.
    pub ticks: Vec<String>,
    pub batch: Option<BatchRows>,
    pub step: SourceStep,
}

/// The function that commits a run. `kalam-executor` supplies it.
pub type RunStatement =
    Box<dyn Fn(ScheduledRun) -> BoxFuture<'static, Result<(), ServerError>> + Send + Sync>;

/// The access to the executor that all schedules share.
pub(crate) struct Runner {
    run_statement: RunStatement,
    permits: Semaphore,
}

impl Runner {
    pub fn new(run_statement: RunStatement) -> Self {
        Self {
            run_statement,
            permits: Semaphore::new(RUNS_MAX),
        }
    }
}

/// The validated timing and options of a schedule.
pub(crate) struct Scheduler<'a> {
    statement: &'a str,
    ticks: Option<Ticks>,
    on_error: OnError,
}

/// The state of a schedule's task.
struct RunningSchedule<'a> {
    scheduler: &'a Scheduler<'a>,
    task: &'a TaskContext,
    runner: &'a Runner,
    /// The last committed position.
    position: SourcePosition,
}

impl<'a> Scheduler<'a> {
    pub fn new(schedule: &'a Schedule, mut options: Options) -> Result<Self, Error> {
        let scheduler = Self {
            statement: &schedule.statement,
            ticks: schedule.timing.as_ref().map(Ticks::new).transpose()?,
            on_error: OnError::read(&mut options)?,
        };
        options.finish().map(|()| scheduler)
    }

    /// Runs until an error.
    pub async fn run(&self, task: &TaskContext, runner: &Runner) -> Result<(), Error> {
        task.engine.catch_up(Duration::ZERO).await?;
        let mut running = RunningSchedule {
            scheduler: self,
            task,
            runner,
            position: stored_position(task)?,
        };
        loop {
            match task.def.topic() {
                Some(id) => {
                    let topic = task.engine.topic(id)?;
                    running.run_backlog(&topic).await?;
                }
                None => running.run_tick().await?,
            }
        }
    }
}

impl RunningSchedule<'_> {
    async fn run_tick(&mut self) -> Result<(), Error> {
        let last = Timestamp(self.position.next.cast_signed()).max(self.task.def.created_at);
        let tick = self.wait_for_tick(last).await?;
        let _permit = self.runner.permits.acquire().await;
        let mut to = SourcePosition {
            next: tick.0.cast_unsigned(),
            ..self.position
        };
        match self
            .commit(vec![iso_8601(last), iso_8601(tick)], None, to)
            .await
        {
            // The retry of a tick succeeds once the purge has deleted the rows that name its user.
            Err(Error::Write(error)) if is_bad_record(&error) && !is_for_purged_user(&error) => {
                to.skipped += 1;
                let at = format!("tick {}", iso_8601(tick));
                self.skip(self.scheduler.on_error, at, error.message, to)
                    .await
            }
            outcome => outcome,
        }
    }

    /// Waits for the first tick after `last`, and returns the newest tick that has passed.
    async fn wait_for_tick(&self, last: Timestamp) -> Result<Timestamp, Error> {
        let Some(ticks) = &self.scheduler.ticks else {
            return Ok(last);
        };
        let due = ticks.after(last)?;
        loop {
            let now = Timestamp::now();
            if now >= due {
                return Ok(ticks.at_or_before(now)?.max(due));
            }
            self.task.record_success(0);
            tokio::time::sleep(Duration::from_micros(due.0.abs_diff(now.0))).await;
        }
    }

    /// Waits for a message and for the tick after it, and then processes all messages up to that moment.
    async fn run_backlog(&mut self, def: &TopicDef) -> Result<(), Error> {
        let (engine, partition, next) = (&self.task.engine, def.partition(0), self.position.next);
        if topic::extent(&engine.snapshot(), partition)?.end <= next {
            self.task.record_success(0);
            engine.wait_for_offset(partition, next).await?;
        }
        let oldest = topic::headers(&engine.snapshot(), partition, next, 1)?.pop();
        if let Some(oldest) = oldest {
            self.wait_for_tick(oldest.at.min(Timestamp::now())).await?;
        }
        let end = topic::extent(&engine.snapshot(), partition)?.end;
        let mut size = BATCH_MESSAGES_MAX;
        while self.position.next < end {
            let offsets = self.position.next..end.min(self.position.next + size);
            size = self.run_batch(def, offsets).await?;
        }
        Ok(())
    }

    /// Returns the size of the next batch. A batch that fails is halved until it succeeds or has only the bad message.
    async fn run_batch(&mut self, def: &TopicDef, offsets: Range<u64>) -> Result<u64, Error> {
        let _permit = self.runner.permits.acquire().await;
        let (start, mut to) = (offsets.start, self.position);
        let MessageBatch {
            messages,
            next,
            skipped,
            missed,
        } = self.read(def.partition(0), offsets).await?;
        (to.next, to.skipped) = (next, to.skipped + skipped.len() as u64);
        if !skipped.is_empty() {
            self.task
                .engine
                .fail_unreadable(def, self.task.def.group(), skipped)
                .await?;
        }
        let (size, at) = (next - start, format!("offset {start}"));
        let on_error = self.scheduler.on_error;
        if missed > 0 {
            *to.missed.get_or_insert(0) += missed;
            let reason =
                format!("the messages before offset {next} expired or were cleared unread");
            self.skip(on_error, at, reason, to).await?;
        } else if messages.is_empty() {
            self.advance(to).await?;
        } else {
            let (engine, id) = (Arc::clone(&self.task.engine), def.id.clone());
            let outcome = match blocking(move || BatchRows::new(&engine, &id, messages)).await {
                Ok(rows) => self.commit(Vec::new(), Some(rows), to).await,
                Err(error) => Err(error),
            };
            match outcome {
                Err(Error::Write(error))
                    if size > 1 && (is_bad_record(&error) || is_overload(&error)) =>
                {
                    return Ok(size / 2);
                }
                Err(Error::Write(error)) if is_bad_record(&error) => {
                    to.skipped += 1;
                    self.skip(on_error.for_record(&error), at, error.message, to)
                        .await?;
                }
                outcome => outcome?,
            }
        }
        Ok(BATCH_MESSAGES_MAX.min(2 * size))
    }

    async fn read(&self, partition: Partition, offsets: Range<u64>) -> Result<MessageBatch, Error> {
        let (engine, owner) = (Arc::clone(&self.task.engine), self.task.owner()?);
        let group = self.task.def.group();
        blocking(move || Ok(engine.read_messages(&owner, &group, partition, offsets)?)).await
    }

    async fn commit(
        &mut self,
        ticks: Vec<String>,
        batch: Option<BatchRows>,
        to: SourcePosition,
    ) -> Result<(), Error> {
        let processed = batch.as_ref().map_or(1, |batch| batch.rows.len());
        let run = ScheduledRun {
            statement: self.scheduler.statement.to_owned(),
            owner: self.task.owner()?,
            ticks,
            batch,
            step: self.task.step(self.position.next, to),
        };
        (self.runner.run_statement)(run).await?;
        self.position = to;
        self.task.record_success(processed);
        Ok(())
    }

    /// Applies ON_ERROR.
    async fn skip(
        &mut self,
        on_error: OnError,
        at: String,
        reason: String,
        to: SourcePosition,
    ) -> Result<(), Error> {
        // An earlier attempt with an unknown outcome may have committed late, and caused a duplicate key.
        if stored_position(self.task)? != self.position {
            return Err(kalam_engine::Error::Conflict.into());
        }
        on_error.report(self.task, Error::FailedRun { at, reason })?;
        self.advance(to).await
    }

    /// Stores a position without running the statement.
    async fn advance(&mut self, to: SourcePosition) -> Result<(), Error> {
        let command = WriteCommand {
            time: Timestamp::now(),
            source_step: Some(Box::new(self.task.step(self.position.next, to))),
            ..WriteCommand::default()
        };
        let ApplyResult::Written(_) = self.task.engine.write(command).await? else {
            return Err(kalam_engine::Error::Conflict.into());
        };
        self.position = to;
        Ok(())
    }
}

fn stored_position(task: &TaskContext) -> Result<SourcePosition, Error> {
    Ok(source_position(
        &task.engine.snapshot(),
        task.def.number,
        0,
    )?)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or(Err(Error::Panicked))
}
