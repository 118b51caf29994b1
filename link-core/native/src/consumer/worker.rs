//! The consumer loop: fetches as many messages as there are free handler slots, runs the handlers, and reports their
//! outcomes to the server.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use futures::future::{AbortHandle, BoxFuture, Fuse, FusedFuture as _, abortable};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use kalam_link_core::UserId;

use super::statements::{Group, MessageId, PendingFetch};
use super::{Event, HandlerError};
use crate::client::Link;
use crate::error::Error;

/// The interval between lease extensions, which is a third of the lease.
const KEEP_INTERVAL: Duration = Duration::from_secs(20);

/// The maximum number of offsets that the server accepts in one ACK.
const ACK_OFFSETS_MAX: usize = 10_000;

/// The outcome of a handler.
enum Outcome {
    Done(MessageId),
    Retry {
        id: MessageId,
        delay_seconds: u32,
    },
    Failed {
        id: MessageId,
        error: String,
    },
    /// The message was reassigned to another consumer.
    Cancelled,
}

pub(super) async fn run<F: Future<Output = Result<(), HandlerError>>>(
    group: &Group,
    concurrency: usize,
    stop: impl Future<Output = ()>,
    mut handler: impl FnMut(Event) -> F,
) -> Result<(), Error> {
    let mut stop = pin!(stop.fuse());
    let mut link = group.client().link();
    let mut fetching = Fuse::<PendingFetch>::terminated();
    let (mut handlers, mut running) = (FuturesUnordered::new(), RunningHandlers::default());
    let mut reports = Reports::new(group);
    loop {
        if stop.is_terminated() && handlers.is_empty() {
            return reports.finish().await;
        }
        if !stop.is_terminated() && fetching.is_terminated() && handlers.len() < concurrency {
            fetching = group.fetch(concurrency - handlers.len()).fuse();
        }
        tokio::select! {
            // Check the connection first, so that a lost connection does not cancel handlers started on its successor.
            biased;
            changed = link.changed() => {
                changed.map_err(|_| Error::Closed)?;
                let state = link.borrow_and_update().clone();
                if !matches!(state, Link::Ready { .. }) {
                    running.cancel_all();
                }
                if let Link::Waiting { error, .. } = state {
                    let urls = group.client().addresses().join(", ");
                    group.warn(&format!("the consumer could not reach {urls}"), &error);
                }
            }
            Some((number, outcome)) = handlers.next() => {
                running.forget(number);
                reports.add(Result::unwrap_or(outcome, Ok::<_, Error>(Outcome::Cancelled))?);
            }
            reported = reports.next() => reported?,
            events = &mut fetching, if !fetching.is_terminated() => {
                for event in events.map_err(|_| Error::Closed)?? {
                    let queue = (event.user.clone(), event.ordering_key);
                    // This redelivery was caused by a lost ACK, which is already being retried.
                    if reports.done.contains(&MessageId::of(&event)) {
                        continue;
                    }
                    let (handling, abort) = abortable(handle(group, event.clone(), handler(event)));
                    let number = running.begin(queue, abort);
                    handlers.push(handling.map(move |outcome| (number, outcome)));
                }
            }
            () = &mut stop, if !stop.is_terminated() => fetching = Fuse::terminated(),
        }
    }
}

/// Runs a handler and keeps extending its message's lease.
async fn handle(
    group: &Group,
    event: Event,
    handling: impl Future<Output = Result<(), HandlerError>>,
) -> Result<Outcome, Error> {
    let (id, attempt) = (MessageId::of(&event), event.attempt);
    let keeping = async {
        loop {
            tokio::time::sleep(KEEP_INTERVAL).await;
            if !group.extend_lease(id).await? {
                return Ok(Outcome::Cancelled);
            }
        }
    };
    tokio::select! {
        lease_lost = keeping => lease_lost,
        outcome = while_wanted(group, &event, handling) => Ok(match outcome {
            Ok(()) => Outcome::Done(id),
            Err(HandlerError::Temporary(error)) if !event.is_last_attempt() => {
                tracing::warn!(%error, offset = id.offset, attempt, "handler failed; the message will be redelivered");
                Outcome::Retry { id, delay_seconds: event.retry_delay_seconds() }
            }
            Err(HandlerError::Temporary(error) | HandlerError::Permanent(error)) => {
                tracing::warn!(%error, offset = id.offset, attempt, "handler failed for good");
                Outcome::Failed { id, error }
            }
        }),
    }
}

/// Runs a handler for as long as the consumer's condition has rows.
async fn while_wanted(
    group: &Group,
    event: &Event,
    handling: impl Future<Output = Result<(), HandlerError>>,
) -> Result<(), HandlerError> {
    let warn = |error: &Error| group.warn("the `run_while` query has failed", error);
    let Some(mut live) = group.watch(event).await.inspect_err(warn)? else {
        return handling.await;
    };
    let (mut handling, mut has_loaded) = (pin!(handling), false);
    loop {
        tokio::select! {
            biased;
            result = live.next() => match result.unwrap_or(Err(Error::Closed)).inspect_err(warn)?.rows.is_empty() {
                true => return Ok(()),
                false => has_loaded = true,
            },
            outcome = &mut handling, if has_loaded => return outcome,
        }
    }
}

/// A user and an ordering key.
type Queue = (UserId, Option<u64>);

/// The running handlers, keyed by a counter.
#[derive(Default)]
struct RunningHandlers {
    handlers: BTreeMap<u64, (Queue, AbortHandle)>,
    last_number: u64,
}

impl RunningHandlers {
    /// Registers a handler. An earlier handler for the same queue has lost its lease, so it is cancelled.
    fn begin(&mut self, queue: Queue, abort: AbortHandle) -> u64 {
        for (_, earlier) in self.handlers.values().filter(|(other, _)| *other == queue) {
            earlier.abort();
        }
        self.last_number += 1;
        self.handlers.insert(self.last_number, (queue, abort));
        self.last_number
    }

    fn forget(&mut self, number: u64) {
        self.handlers.remove(&number);
    }

    fn cancel_all(&self) {
        self.handlers.values().for_each(|(_, abort)| abort.abort());
    }
}

/// The ACKs and NACKs that are still to be reported. They are bounded, because the server withholds a queue's next
/// message until the previous one is reported.
struct Reports<'a> {
    group: &'a Group,
    /// Messages that were handled, but whose ACK is not confirmed yet.
    done: BTreeSet<MessageId>,
    /// At most one ACK in flight, so that later completions are batched. It yields the messages that it acknowledged.
    acks: FuturesUnordered<BoxFuture<'a, Result<Vec<MessageId>, Error>>>,
    nacks: FuturesUnordered<BoxFuture<'a, Result<(), Error>>>,
}

impl<'a> Reports<'a> {
    fn new(group: &'a Group) -> Self {
        Self {
            group,
            done: BTreeSet::new(),
            acks: FuturesUnordered::new(),
            nacks: FuturesUnordered::new(),
        }
    }

    fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Done(id) => {
                self.done.insert(id);
            }
            Outcome::Failed { id, error } => self.nacks.push(self.group.fail(id, error).boxed()),
            Outcome::Retry { id, delay_seconds } => {
                self.nacks.push(self.group.nack(id, delay_seconds).boxed());
            }
            Outcome::Cancelled => {}
        }
    }

    /// Waits for the next ACK or NACK to complete, or forever if there is none. This method is cancel safe.
    async fn next(&mut self) -> Result<(), Error> {
        if self.acks.is_empty() && !self.done.is_empty() {
            let ids = Vec::from_iter(self.done.iter().copied());
            self.acks.push(acknowledge(self.group, ids).boxed());
        }
        tokio::select! {
            Some(acknowledged) = self.acks.next() => {
                for id in acknowledged? {
                    self.done.remove(&id);
                }
                Ok(())
            }
            Some(reported) = self.nacks.next() => reported,
            else => std::future::pending().await,
        }
    }

    /// Makes a final attempt to report everything. Unreported messages will be redelivered.
    async fn finish(mut self) -> Result<(), Error> {
        self.acks.clear();
        acknowledge(self.group, Vec::from_iter(self.done)).await?;
        while let Some(reported) = self.nacks.next().await {
            reported?;
        }
        Ok(())
    }
}

/// Acknowledges sorted messages, one statement per partition. Returns those that were confirmed before the first
/// failure.
async fn acknowledge(group: &Group, mut ids: Vec<MessageId>) -> Result<Vec<MessageId>, Error> {
    let mut reported = 0;
    while let Some(&MessageId { partition, .. }) = ids.get(reported) {
        let next = ids[reported..].iter().take(ACK_OFFSETS_MAX);
        let of_partition = next.take_while(|id| id.partition == partition);
        let offsets = Vec::from_iter(of_partition.map(|id| id.offset));
        if !group.acknowledge(partition, &offsets).await? {
            break;
        }
        reported += offsets.len();
    }
    ids.truncate(reported);
    Ok(ids)
}
