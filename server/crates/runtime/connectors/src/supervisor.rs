//! Keeps one task running for each active connector, while this node runs the background jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use kalam_engine::Engine;
use kalam_engine::connectors::NewPositions;
use kalam_model::Timestamp;
use kalam_model::connector::{ConnectorKind, ConnectorNumber, ConnectorState};
use kalam_store::connectors::is_current;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::error::Error;
use crate::kafka_sink::KafkaSink;
use crate::kafka_source::{KafkaSource, WriteBatch};
use crate::options::Options;
use crate::schedule::{RunStatement, Runner, Scheduler};
use crate::task::{RESTART_SECONDS_MAX, TaskContext, backoff_seconds};
use crate::webhook_sink::WebhookSink;

/// The tasks by connector and revision.
type Tasks = BTreeMap<(ConnectorNumber, u32), JoinHandle<()>>;

/// The executor's functions, which all tasks share.
struct Writers {
    write_batch: WriteBatch,
    runner: Runner,
}

/// The owner of the connectors' tasks. It uses no CPU until a definition or the leader changes.
pub struct Supervisor {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Supervisor {
    pub fn start(
        engine: Arc<Engine>,
        write_batch: WriteBatch,
        run_statement: RunStatement,
    ) -> Self {
        let writers = Arc::new(Writers {
            write_batch,
            runner: Runner::new(run_statement),
        });
        let (stop, stopped) = oneshot::channel();
        Self {
            stop,
            task: tokio::spawn(supervise(engine, writers, stopped)),
        }
    }

    /// Cancels the connectors. The next run, or the next leader, repeats the deliveries that were in flight.
    pub async fn stop(self) {
        drop(self.stop);
        let _ = self.task.await;
    }
}

async fn supervise(engine: Arc<Engine>, writers: Arc<Writers>, mut stopped: oneshot::Receiver<()>) {
    let (mut changes, mut tasks) = (engine.watch_connectors(), Tasks::new());
    loop {
        let outcome = reconcile(&engine, &writers, &mut tasks)
            .await
            .inspect_err(|error| tracing::error!(%error, "could not read the connectors"));
        tokio::select! {
            _ = &mut stopped => return cancel(tasks).await,
            _ = changes.changed() => {}
            () = sleep(Duration::from_secs(RESTART_SECONDS_MAX.into())), if outcome.is_err() => {}
        }
    }
}

async fn reconcile(
    engine: &Arc<Engine>,
    writers: &Arc<Writers>,
    tasks: &mut Tasks,
) -> Result<(), Error> {
    let all = if engine.runs_jobs() {
        engine.connectors()?
    } else {
        Vec::new()
    };
    let active = BTreeMap::from_iter(
        all.iter()
            .filter(|def| def.state == ConnectorState::Active)
            .map(|def| ((def.number, def.revision), def)),
    );
    let outdated = Tasks::from_iter(tasks.extract_if(.., |key, _| !active.contains_key(key)));
    cancel(outdated).await;
    let numbers = BTreeSet::from_iter(all.iter().map(|def| def.number));
    engine
        .connector_activities()
        .retain(|number, _| numbers.contains(number));
    for (key, def) in active {
        tasks.entry(key).or_insert_with(|| {
            tokio::spawn(keep_running(
                TaskContext {
                    engine: Arc::clone(engine),
                    def: def.clone(),
                },
                Arc::clone(writers),
            ))
        });
    }
    Ok(())
}

async fn cancel(tasks: Tasks) {
    for task in tasks.into_values() {
        task.abort();
        let _ = task.await;
    }
}

/// Restarts a connector after each failure, until its definition changes.
async fn keep_running(task: TaskContext, writers: Arc<Writers>) {
    let (engine, def) = (&task.engine, &task.def);
    task.record_success(0);
    loop {
        let outcome = match AssertUnwindSafe(run(&task, &writers)).catch_unwind().await {
            Ok(Err(error)) if error.stops_connector() => {
                // The reason can quote a value, so it is not logged.
                tracing::error!(connector = %def.id, "a connector has stopped: system.connectors has the reason");
                let state = ConnectorState::Stopped {
                    reason: error.to_string(),
                    at: Timestamp::now(),
                };
                engine
                    .put_connector(def.revised(state), NewPositions::default())
                    .await
                    .map_err(Error::from)
            }
            outcome => outcome.unwrap_or(Err(Error::Panicked)),
        };
        if matches!(
            is_current(&engine.snapshot(), &def.id, def.number, def.revision),
            Ok(false)
        ) {
            return;
        }
        if let Err(error) = outcome {
            sleep(Duration::from_secs(
                backoff_seconds(task.record_failure(&error), RESTART_SECONDS_MAX).into(),
            ))
            .await;
        }
    }
}

async fn run(task: &TaskContext, writers: &Arc<Writers>) -> Result<(), Error> {
    let options = Options::load(&task.engine, &task.def)?;
    match &task.def.kind {
        ConnectorKind::WebhookSink { topic } => WebhookSink::new(options)?.run(task, topic).await,
        ConnectorKind::KafkaSink { topic } => KafkaSink::new(options)?.run(task, topic).await,
        ConnectorKind::Schedule(schedule) => {
            Scheduler::new(schedule, options)?
                .run(task, &writers.runner)
                .await
        }
        ConnectorKind::KafkaSource { table } => {
            KafkaSource::new(options)?
                .run(task, *table, &writers.write_batch)
                .await
        }
    }
}
