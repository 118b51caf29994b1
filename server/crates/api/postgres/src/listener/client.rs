//! An authenticated client. Every wait of its connection goes through this module, which also watches for the events that
//! cancel a statement or close the connection.

use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use kalam_engine::live::{SessionEntry, SessionEvent};
use kalam_executor::{RequestMemory, RequestReservation};
use kalam_model::{Role, Timestamp, UserId};
use kalam_serving::auth::{ConnectionAuth, SocketCredentials};
use kalam_serving::shutdown::Lifecycle;
use tokio::time::Instant;

use super::cancellation::CancelKey;
use super::transport::Transport;
use super::{Context, query_error};
use crate::protocol::error::sqlstate;
use crate::protocol::frontend::{self, Message, Phase};
use crate::protocol::{Error, Output};

/// The socket and the credentials of a connection.
pub(super) struct Client {
    pub transport: Transport,
    pub access: Access,
    pub cancel_key: CancelKey,
    /// The end of the current statement's `statement_timeout`.
    pub deadline: Option<Instant>,
    /// The reason why the connection must close.
    pub fatal: Option<Error>,
    /// The reason why the last message was discarded. An empty message was received in its place.
    pub oversized: Option<Box<Error>>,
    /// A message that was received to look ahead.
    peeked: Option<Message>,
    budget: Arc<RequestMemory>,
    /// The memory of the last large message. It is released before the connection waits for more input.
    message_memory: RequestReservation,
    phase: Phase,
    message_timeout: Duration,
    lifecycle: Lifecycle,
}

/// The permission of a connection to stay open.
pub(super) struct Access {
    pub entry: SessionEntry,
    user: UserId,
    credentials: SocketCredentials,
    /// The expiry of the token or API key. A password has none.
    expires_at: Option<Timestamp>,
}

impl Access {
    pub fn check_credentials(&self) -> Result<(), Error> {
        self.credentials
            .check(&self.user)
            .map_err(|failure| failure.error.into())
    }

    fn check(&self) -> Result<(), Error> {
        if self
            .expires_at
            .is_some_and(|expiry| expiry <= Timestamp::now())
        {
            return Err(Error::new(
                sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
                "the token or API key has expired",
            ));
        }
        self.entry.take_events().try_for_each(|event| match event {
            SessionEvent::AccountChanged => self.check_credentials(),
            SessionEvent::Close { reason } => Err(Error::new(sqlstate::ADMIN_SHUTDOWN, reason)),
        })
    }

    async fn lost(&self) -> Error {
        loop {
            let remaining_ms = self
                .expires_at
                .map(|expiry| expiry.unix_ms().saturating_sub(Timestamp::now().unix_ms()));
            tokio::select! {
                biased;
                () = self.entry.queue().notified() => {}
                () = sleep_until(after(remaining_ms.map(Duration::from_millis))) => {}
            }
            if let Err(error) = self.check() {
                return error;
            }
        }
    }
}

impl Client {
    pub fn new(
        context: &Context,
        transport: Transport,
        address: IpAddr,
        auth: ConnectionAuth,
        cancel_key: CancelKey,
    ) -> Self {
        let mut bytes_max = context.limits.body_bytes_max;
        if auth.identity.caller.role > Role::User {
            bytes_max = bytes_max.max(context.limits.sql_bytes_max);
        }
        let (user, sponsor) = (
            auth.identity.caller.user,
            auth.grantor.as_ref().map(|grantor| grantor.user.clone()),
        );
        let credentials = SocketCredentials {
            auth: Arc::clone(&context.auth),
            user_version: auth.identity.user_version,
            session: auth.session,
            grantor: auth.grantor,
        };
        let entry = SessionEntry::new(context.engine.live(), address, &user, sponsor);
        Self {
            transport,
            access: Access {
                entry,
                user,
                credentials,
                expires_at: auth.identity.expires_at,
            },
            cancel_key,
            deadline: None,
            fatal: None,
            oversized: None,
            peeked: None,
            budget: Arc::clone(context.runner.executor.request_memory()),
            message_memory: RequestReservation::default(),
            phase: Phase::Ready { bytes_max },
            message_timeout: context.message_timeout,
            lifecycle: context.lifecycle.child(),
        }
    }

    pub const fn output(&mut self) -> &mut Output {
        &mut self.transport.output
    }

    pub fn has_input(&self) -> bool {
        self.peeked.is_some() || !self.transport.input.is_empty()
    }

    /// Waits for the next request. `timeout` is the limit for an idle transaction.
    #[inline]
    pub async fn idle(&mut self, timeout: Option<Duration>) -> Result<(), Error> {
        self.message_memory = RequestReservation::default();
        let result = tokio::select! {
            biased;
            () = self.lifecycle.stopping() => Err(Error::new(sqlstate::ADMIN_SHUTDOWN, "the server is shutting down")),
            error = self.access.lost() => Err(error),
            read = self.transport.read() => read,
            () = sleep_until(after(timeout)) => Err(Error::new(sqlstate::IDLE_IN_TRANSACTION_SESSION_TIMEOUT, "terminating connection due to idle-in-transaction timeout")),
        };
        // A cancel request that came too late must not affect the next statement.
        let _ = self.cancel_key.take();
        self.access.entry.record_activity(Timestamp::now());
        self.close_on_error(result)
    }

    #[inline]
    pub async fn receive(&mut self) -> Result<Message, Error> {
        let result = match self.peeked.take() {
            Some(message) => Ok(message),
            None => match frontend::decode(&mut self.transport.input, self.phase).transpose() {
                Some(decoded) => decoded,
                None => Box::pin(self.wait_for_message()).await,
            },
        };
        let result = match result {
            Err(error) if error.code == sqlstate::PROGRAM_LIMIT_EXCEEDED => {
                Box::pin(self.discard_oversized(error)).await
            }
            other => other,
        };
        self.close_on_error(result)
    }

    /// Reads past a statement that is too large, so that its client receives `error` and can continue.
    async fn discard_oversized(&mut self, error: Error) -> Result<Message, Error> {
        let Some((bytes, substitute)) = frontend::discardable(&self.transport.input) else {
            return Err(error);
        };
        within(self.message_timeout, self.transport.discard(bytes)).await?;
        self.oversized = Some(Box::new(error));
        Ok(substitute)
    }

    /// Works like [`receive`](Self::receive) inside a statement, whose cancellation and timeout also end the wait.
    pub async fn receive_copy_data(&mut self) -> Result<Message, Error> {
        if !self.has_input() {
            self.message_memory = RequestReservation::default();
            let read = tokio::select! {
                biased;
                error = self.cancel_key.requested() => return Err(error),
                () = sleep_until(self.deadline) => return Err(statement_timeout()),
                error = self.access.lost() => Err(error),
                read = self.transport.read() => read,
            };
            self.close_on_error(read)?;
        }
        self.receive().await
    }

    /// Reserves memory that the connection keeps while it waits for its client.
    pub fn retain(&self, bytes: usize) -> Result<RequestReservation, Error> {
        self.budget
            .retain(&self.access.user, bytes)
            .map_err(query_error)
    }

    /// Works like [`retain`](Self::retain) for objects of which a connection has only a few, so small ones are free.
    pub fn retain_if_large(&self, bytes: usize) -> Result<RequestReservation, Error> {
        if bytes <= RequestMemory::UNCOUNTED_BYTES_MAX {
            return Ok(RequestReservation::default());
        }
        self.retain(bytes)
    }

    /// Fails if the connection is closing or has lost its access.
    pub fn check_open(&mut self) -> Result<(), Error> {
        let checked = self.fatal.clone().map_or_else(|| self.access.check(), Err);
        self.close_on_error(checked)
    }

    /// Returns the next message without consuming it. A client expects no response before its Sync or Flush, so waiting
    /// for the message cannot deadlock.
    #[inline]
    pub async fn peek(&mut self) -> Result<&Message, Error> {
        let message = self.receive().await?;
        Ok(self.peeked.insert(message))
    }

    async fn wait_for_message(&mut self) -> Result<Message, Error> {
        self.message_memory = RequestReservation::default();
        let receiving = async {
            let (transport, timeout) = (&mut self.transport, self.message_timeout);
            if transport.input.is_empty() {
                transport.read().await?;
            }
            let bytes = loop {
                if let Some(message) = frontend::decode(&mut transport.input, self.phase)? {
                    return Ok(message);
                }
                match frontend::message_bytes(&transport.input) {
                    Some(bytes) => break bytes,
                    None => within(timeout, transport.read()).await?,
                }
            };
            if bytes <= RequestMemory::UNCOUNTED_BYTES_MAX {
                return within(timeout, transport.receive(self.phase)).await;
            }
            let memory = self
                .budget
                .reserve_input(&self.access.user, bytes)
                .await
                .map_err(query_error)?;
            let message = within(timeout, transport.receive_large(self.phase, bytes)).await?;
            self.message_memory = memory;
            Ok(message)
        };
        tokio::select! {
            biased;
            message = receiving => message,
            error = self.access.lost() => Err(error),
        }
    }

    #[inline]
    pub async fn flush(&mut self) -> Result<(), Error> {
        let result = tokio::select! {
            biased;
            flushed = self.transport.flush() => flushed,
            error = self.access.lost() => Err(error),
        };
        self.close_on_error(result)
    }

    /// Runs work that has no effects, until it completes or is interrupted.
    pub async fn run<T>(
        &mut self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.run_until_committing(std::pin::pin!(work), &AtomicBool::new(false))
            .await?
    }

    /// Runs a statement. Once `is_committing` is set, the client must learn the real outcome, so nothing interrupts it.
    #[inline]
    pub async fn run_until_committing<T>(
        &mut self,
        mut work: Pin<&mut impl Future<Output = T>>,
        is_committing: &AtomicBool,
    ) -> Result<T, Error> {
        self.cancel_key.take()?;
        // A write to a locked table clears the flag again while it waits.
        let uninterrupted = poll_fn(|context| match work.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if is_committing.load(Ordering::Relaxed) => Poll::Pending,
            Poll::Pending => Poll::Ready(None),
        });
        if let Some(output) = uninterrupted.await {
            return Ok(output);
        }
        let error = tokio::select! {
            biased;
            output = work.as_mut() => return Ok(output),
            error = Box::pin(self.interruption()) => error,
        };
        if !is_committing.load(Ordering::Relaxed) {
            return Err(error);
        }
        Ok(work.await)
    }

    async fn interruption(&mut self) -> Error {
        let fatal = tokio::select! {
            error = self.cancel_key.requested() => return error,
            () = sleep_until(self.deadline) => return statement_timeout(),
            error = self.access.lost() => error,
            error = self.transport.closed() => error,
        };
        self.fatal.get_or_insert(fatal).clone()
    }

    /// Marks the connection for closing if `result` is an error.
    pub fn close_on_error<T>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        result.map_err(|error| self.fatal.get_or_insert(error).clone())
    }
}

pub(super) fn statement_timeout() -> Error {
    Error::new(
        sqlstate::QUERY_CANCELED,
        "canceling statement due to statement timeout",
    )
}

/// Returns the deadline of an optional timeout that starts now.
pub(super) fn after(timeout: Option<Duration>) -> Option<Instant> {
    timeout.and_then(|timeout| Instant::now().checked_add(timeout))
}

async fn within<T>(
    timeout: Duration,
    receiving: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let received = tokio::time::timeout(timeout, receiving).await;
    received.map_err(|_| Error::protocol("timeout in the middle of a message"))?
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
