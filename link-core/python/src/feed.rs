//! Streams that Python reads one item at a time: the results of a live query, or the jobs of a consumer or a transaction.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use kalam_link::{Error, Event, HandlerError};
use pyo3::prelude::*;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::call::{Call, Output, take};
use crate::connection::Connection;
use crate::process::{ProcessLocal, runtime};

/// The number of jobs that wait for Python. Further jobs wait to be queued.
const JOBS_MAX: usize = 16;

type Reply = oneshot::Sender<Result<Output, Error>>;

/// A stream that is read by its own task, which stops when the feed is closed or dropped.
#[pyclass(frozen)]
pub(crate) struct Feed {
    /// A request for the next item.
    requests: ProcessLocal<mpsc::Sender<Reply>>,
    task: Mutex<Option<ProcessLocal<JoinSet<()>>>>,
    /// The signal for a graceful stop.
    stop: Arc<Notify>,
}

impl Feed {
    pub(crate) fn new(
        items: impl Stream<Item = Result<Output, Error>> + Send + 'static,
    ) -> PyResult<Self> {
        let (requests, mut receiver) = mpsc::channel::<Reply>(1);
        let mut items: BoxStream<'_, _> = items.boxed();
        let serving = async move {
            while let Some(mut reply) = receiver.recv().await {
                tokio::select! {
                    () = reply.closed() => {}
                    item = items.next() => match item {
                        Some(item) => drop(reply.send(item)),
                        None => break,
                    },
                }
            }
        };
        let mut task = JoinSet::new();
        task.spawn_on(serving, runtime()?.handle());
        Ok(Self {
            requests: ProcessLocal::new(requests),
            task: Mutex::new(Some(ProcessLocal::new(task))),
            stop: Arc::default(),
        })
    }

    /// Runs `work` in the background. The feed has its jobs, followed by its error.
    pub(crate) fn of_jobs<F>(work: impl FnOnce(Jobs, Arc<Notify>) -> F) -> PyResult<Self>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let ((sender, mut receiver), stop) = (mpsc::channel(JOBS_MAX), Arc::<Notify>::default());
        let working = work(Jobs(sender.clone()), Arc::clone(&stop));
        let mut task = JoinSet::new();
        let reporting = async move {
            if let Err(error) = working.await {
                // Sending fails only after the feed was closed.
                let _ = sender.send(Err(error)).await;
            }
        };
        task.spawn_on(reporting, runtime()?.handle());
        let items = stream::poll_fn(move |context| {
            let _owned = &task;
            receiver.poll_recv(context)
        });
        Ok(Self {
            stop,
            ..Self::new(items)?
        })
    }
}

#[pymethods]
impl Feed {
    /// Returns the next item, or `None` at the end.
    fn next(&self) -> PyResult<Call> {
        self.requests.check_owner()?;
        let (requests, (reply, item)) = (self.requests.clone(), oneshot::channel());
        Ok(Call::new(async move {
            let _ = requests.send(reply).await;
            item.await.ok().transpose()
        }))
    }

    fn stop(&self) {
        self.stop.notify_one();
    }

    fn close(&self) {
        drop(take(&self.task));
    }
}

/// The sender of a feed's jobs.
#[derive(Clone)]
pub(crate) struct Jobs(mpsc::Sender<Result<Output, Error>>);

impl Jobs {
    /// Returns a function that adds a warning to the feed, as a string. An abandoned long poll keeps the function, so it must
    /// not keep the feed open.
    pub(crate) fn warning_listener(&self) -> impl Fn(&str) + Send + Sync + use<> {
        let sender = self.0.downgrade();
        move |warning: &str| {
            if let Some(sender) = sender.upgrade() {
                // A full queue loses the warning, but a lasting problem is reported again.
                let _ = sender.try_send(Ok(Output::Text(warning.to_owned())));
            }
        }
    }

    /// Hands a job to Python and waits for its outcome. Dropping the future cancels the job.
    pub(crate) async fn run(
        &self,
        event: String,
        delivery: Option<Box<Event>>,
        connection: Connection,
    ) -> Result<(), HandlerError> {
        let ((reply, outcome), (_running, is_running)) = (oneshot::channel(), watch::channel(()));
        let job = Job {
            event,
            delivery,
            connection,
            reply: Mutex::new(Some(reply)),
            is_running,
        };
        let _ = self.0.send(Ok(Output::Job(job))).await;
        let abandoned = || HandlerError::Temporary("the handler was interrupted".to_owned());
        outcome.await.unwrap_or_else(|_| Err(abandoned()))
    }
}

/// A request to run a message handler, or one attempt of a transaction.
#[pyclass(frozen)]
pub(crate) struct Job {
    /// The message as JSON.
    #[pyo3(get)]
    event: String,
    delivery: Option<Box<Event>>,
    #[pyo3(get)]
    connection: Connection,
    reply: Mutex<Option<oneshot::Sender<Result<(), HandlerError>>>>,
    /// A channel that closes when Rust stops waiting for the job.
    is_running: watch::Receiver<()>,
}

#[pymethods]
impl Job {
    #[pyo3(signature = (error = None, is_permanent = false))]
    fn finish(&self, error: Option<String>, is_permanent: bool) {
        let outcome = error.map_or(Ok(()), |error| match is_permanent {
            true => Err(HandlerError::Permanent(error)),
            false => Err(HandlerError::Temporary(error)),
        });
        if let Some(reply) = take(&self.reply) {
            // The outcome of a cancelled job is ignored.
            let _ = reply.send(outcome);
        }
    }

    /// Chooses the delay before the redelivery. NaN keeps the usual backoff.
    fn set_retry_delay(&self, seconds: f64) {
        let delay = Duration::try_from_secs_f64(seconds.clamp(0.0, f64::from(u32::MAX)));
        if let (Some(delivery), Ok(delay)) = (&self.delivery, delay) {
            delivery.set_retry_delay(delay);
        }
    }

    fn is_over(&self) -> bool {
        self.is_running.has_changed().is_err()
    }

    /// Waits until the job is finished or cancelled.
    fn over(&self) -> Call {
        let mut is_running = self.is_running.clone();
        Call::new(async move {
            let _ = is_running.changed().await;
            Ok(None)
        })
    }
}
