//! The [`Subscription`] stream, and the mailbox through which the driver sends it events.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use futures::Stream;
use kalam_link_core::ids::SubscriptionId;
use kalam_link_core::session::SubscriptionEvent;
use kalam_link_core::value::{DataType, Field};

use crate::client::Shared;
use crate::driver::Signal;
use crate::error::Error;

/// The events of a live query: an acknowledgement, the initial snapshot in batches, and then each change.
///
/// To maintain the current rows, pass every event to a [`LiveRows`](crate::LiveRows), or use
/// [`Client::live`](crate::Client::live) instead.
///
/// A reader that falls behind is not disconnected. It receives [`Acknowledged`](SubscriptionEvent::Acknowledged) with
/// [`Load::Resumed`](crate::Load::Resumed), followed by the latest state of each row that changed in the meantime.
///
/// The stream ends only with an error. Dropping it unsubscribes.
#[derive(Debug)]
#[must_use = "a subscription ends when it is dropped"]
pub struct Subscription {
    id: SubscriptionId,
    mailbox: Arc<Mailbox>,
    shared: Arc<Shared>,
}

impl Subscription {
    pub(crate) fn new(id: SubscriptionId, mailbox: Arc<Mailbox>, shared: Arc<Shared>) -> Self {
        Self {
            id,
            mailbox,
            shared,
        }
    }

    /// Unsubscribes. This is the same as dropping the stream.
    pub fn close(self) {}
}

impl Stream for Subscription {
    type Item = Result<SubscriptionEvent, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let (item, level) = self.mailbox.poll(context);
        if level == Level::Low {
            self.shared.signals.send(Signal::Drained(self.id.clone()));
        }
        item
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.mailbox.abandon();
        self.shared
            .signals
            .send(Signal::SubscriptionDropped(self.id.clone()));
    }
}

/// Describes the array columns as a query's result does. `types` is the JSON object that an acknowledgement has instead.
pub(crate) fn add_element_types(schema: &mut [Field], types: Option<&str>) {
    // A newer server can send a type that this client does not know.
    if let Some(Ok(types)) = types.map(serde_json::from_str::<BTreeMap<String, DataType>>) {
        for field in schema {
            field.element_type = types.get(&field.name).copied();
        }
    }
}

/// The queue of a subscription's unread events. The driver bounds it with backpressure.
#[derive(Debug, Default)]
pub(crate) struct Mailbox(Mutex<Contents>);

/// The driver's handle to a mailbox. Dropping it fails the stream, so the reader never waits forever for a driver that
/// has exited.
#[derive(Debug)]
pub(crate) struct MailboxWriter(pub Arc<Mailbox>);

impl Deref for MailboxWriter {
    type Target = Mailbox;

    fn deref(&self) -> &Mailbox {
        &self.0
    }
}

impl Drop for MailboxWriter {
    fn drop(&mut self) {
        self.fail(Error::Closed);
    }
}

/// The state of a mailbox.
#[derive(Debug, Default)]
struct Contents {
    events: VecDeque<SubscriptionEvent>,
    /// The number of rows in `events`.
    rows: usize,
    /// The low-water mark in rows at which the driver wants to be signalled.
    awaited: Option<usize>,
    reader: Option<Waker>,
    end: Termination,
}

/// The termination state of the stream.
#[derive(Debug, Default)]
enum Termination {
    #[default]
    None,
    /// An error to report after the queued events.
    Failed(Error),
    Reported,
    /// The reader was dropped.
    Abandoned,
}

/// Whether a read has brought the mailbox down to the driver's low-water mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Level {
    Any,
    /// The mark was reached, so the driver must be signalled.
    Low,
}

impl Mailbox {
    /// Queues an event and returns the number of unread rows.
    pub fn push(&self, event: SubscriptionEvent) -> usize {
        let mut contents = self.lock();
        contents.rows += rows_of(&event);
        contents.events.push_back(event);
        let rows = contents.rows;
        wake(contents);
        rows
    }

    /// Requests a signal when at most `rows` rows are left. Returns false if that is already the case.
    pub fn await_level(&self, rows: usize) -> bool {
        let mut contents = self.lock();
        let above = contents.rows > rows;
        contents.awaited = above.then_some(rows);
        above
    }

    /// Ends the stream with `error` after the queued events. Later calls are ignored.
    pub fn fail(&self, error: Error) {
        let mut contents = self.lock();
        if let Termination::None = contents.end {
            contents.end = Termination::Failed(error);
            wake(contents);
        }
    }

    pub fn is_abandoned(&self) -> bool {
        matches!(self.lock().end, Termination::Abandoned)
    }

    fn abandon(&self) {
        let mut contents = self.lock();
        contents.end = Termination::Abandoned;
        contents.events.clear();
        contents.rows = 0;
    }

    fn poll(
        &self,
        context: &mut Context<'_>,
    ) -> (Poll<Option<Result<SubscriptionEvent, Error>>>, Level) {
        let mut contents = self.lock();
        if let Some(event) = contents.events.pop_front() {
            contents.rows -= rows_of(&event);
            let low = contents.awaited.is_some_and(|rows| contents.rows <= rows);
            if low {
                contents.awaited = None;
            }
            let level = if low { Level::Low } else { Level::Any };
            return (Poll::Ready(Some(Ok(event))), level);
        }
        let item = match std::mem::replace(&mut contents.end, Termination::Reported) {
            Termination::None => {
                contents.end = Termination::None;
                contents.reader = Some(context.waker().clone());
                Poll::Pending
            }
            Termination::Failed(error) => Poll::Ready(Some(Err(error))),
            Termination::Reported | Termination::Abandoned => Poll::Ready(None),
        };
        (item, Level::Any)
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        // No operation under the lock can fail halfway, so a poisoned state is still consistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Releases the lock and then wakes the reader.
fn wake(mut contents: MutexGuard<'_, Contents>) {
    let reader = contents.reader.take();
    drop(contents);
    if let Some(reader) = reader {
        reader.wake();
    }
}

/// Returns an event's size in rows. An event without rows counts as one.
fn rows_of(event: &SubscriptionEvent) -> usize {
    match event {
        SubscriptionEvent::Batch { rows, .. } => rows.len().max(1),
        _ => 1,
    }
}
