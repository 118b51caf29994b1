//! Reserves request memory for a socket's large messages and live queries. A socket reads nothing while it waits for
//! memory, so TCP slows its client down.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use kalam_engine::live::LoadJob;
use kalam_executor::{Error, RequestMemory, RequestReservation};
use kalam_link_core::codec::Frame;
use kalam_model::{Timestamp, UserId};
use tokio::time::Instant;

use super::{CONGESTED_BYTES, Socket};
use crate::ws::frames::close;

/// The state of a message that is large enough to count.
pub(super) enum LargeMessage {
    /// The socket waits for the memory to receive the message, or to decode it. The latter returns the message.
    Waiting(BoxFuture<'static, Result<(RequestReservation, Option<Frame>), Error>>),
    Receiving {
        memory: RequestReservation,
        since: Instant,
    },
}

impl Socket {
    pub(super) fn waits_for_memory(&self) -> bool {
        matches!(
            self.large_message.as_deref(),
            Some(LargeMessage::Waiting(_))
        )
    }

    /// Starts to wait for memory if the incomplete message has become large.
    pub(super) fn admit_partial_message(&mut self) {
        if self.large_message.is_none()
            && let Some((budget, user)) = self.payer(self.reader.partial_bytes())
        {
            let bytes = self
                .reader
                .announced_bytes()
                .unwrap_or(self.sockets.message_bytes_max);
            self.wait(async move { Ok((budget.reserve_input(&user, bytes).await?, None)) });
        }
    }

    /// Handles a small message immediately, and a large one when there is memory to decode it.
    pub(super) fn admit_message(&mut self, frame: Frame) {
        let state = self.large_message.take();
        let Some((budget, user)) = self.payer(frame.len()) else {
            return self.handle_message(&frame, RequestReservation::default());
        };
        self.wait(async move {
            let input = match state.map(|state| *state) {
                Some(LargeMessage::Receiving { memory, .. }) => memory,
                _ => budget.reserve_input(&user, frame.len()).await?,
            };
            let memory = budget
                .reserve_decoding(&user, input, frame.as_bytes())
                .await?;
            Ok((memory, Some(frame)))
        });
    }

    /// Continues with a large message if its wait is over, and returns whether it is.
    pub(super) fn poll_memory(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(LargeMessage::Waiting(waiting)) = self.large_message.as_deref_mut() else {
            return false;
        };
        let Poll::Ready(reserved) = waiting.as_mut().poll(cx) else {
            return false;
        };
        self.large_message = None;
        match reserved {
            Ok((memory, None)) => {
                let since = Instant::now();
                self.large_message = Some(Box::new(LargeMessage::Receiving { memory, since }));
            }
            Ok((memory, Some(frame))) => {
                self.handle_message(&frame, memory);
                self.drain(CONGESTED_BYTES);
            }
            Err(error @ Error::RequestTooLarge { .. }) => {
                self.close(close::TOO_LARGE, &error.to_string())
            }
            Err(error) => self.close(close::TRY_AGAIN, &error.to_string()),
        }
        true
    }

    /// Closes the socket if an overdue message holds memory that others wait for.
    pub(super) fn expire_large_message(&mut self) {
        if let Some(LargeMessage::Receiving { memory, since }) = self.large_message.as_deref()
            && since.elapsed() > self.sockets.message_timeout
            && memory.blocks_others()
            && self.end_reason.is_none()
        {
            self.close(close::TRY_AGAIN, "timeout in the middle of a message");
        }
    }

    /// Queues a load, unless there is no memory for its subscription's query.
    pub(super) fn admit_load(&mut self, job: LoadJob) {
        let budget = self.sockets.statements.executor.request_memory();
        let (sql, params) = job.query().unwrap_or_default();
        match budget.retain_live_query(job.user(), sql, params) {
            Ok(Some(memory)) => self.conn.attach_memory(&job, Box::new(memory)),
            Ok(None) => {}
            Err(error) => {
                return self
                    .conn
                    .loaded(job.reject(error.to_string()), Timestamp::now());
            }
        }
        self.tasks.load(job, Arc::clone(&self.sockets.loads));
    }

    /// Returns the budget and the user to charge, if a message of this size counts. Before authentication, the size
    /// limit keeps messages small.
    fn payer(&self, bytes: usize) -> Option<(Arc<RequestMemory>, UserId)> {
        let caller = self
            .conn
            .caller()
            .filter(|_| bytes > RequestMemory::UNCOUNTED_BYTES_MAX)?;
        Some((
            Arc::clone(self.sockets.statements.executor.request_memory()),
            caller.user.clone(),
        ))
    }

    fn wait(
        &mut self,
        reserving: impl Future<Output = Result<(RequestReservation, Option<Frame>), Error>>
        + Send
        + 'static,
    ) {
        self.large_message = Some(Box::new(LargeMessage::Waiting(Box::pin(reserving))));
    }
}
