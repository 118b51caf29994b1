//! The task that connects a [`Session`] to tokio. It owns the socket and the timer, performs the session's outputs, and
//! feeds events back to it.
//!
//! The driver makes no protocol decisions. It only adds backpressure while the send queue is full, and reconnects for
//! live queries whose credentials were rejected.

mod auth_recovery;
mod backpressure;
mod offline;
mod open_socket;
mod signals;
mod socket;

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kalam_link_core::ids::SubscriptionId;
use kalam_link_core::message::QueryResult;
use kalam_link_core::offline::ViewOptions;
use kalam_link_core::session::{
    BackoffOptions, ConnectionId, CredentialsReason, DisconnectReason, Input, LinkState, Output,
    QueryError, QueryId, Session, SessionError, SessionEvent, SocketQuery, Subscribe,
    SubscriptionEvent,
};
use kalam_link_core::time::Millis;
use rustls::ClientConfig;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::auth::{Token, Tokens};
use crate::client::Link;
use crate::error::Error;
use crate::live::RowCacheWriter;
use crate::subscription::MailboxWriter;
use auth_recovery::Recovery;
use backpressure::Feed;
use offline::Completion;
pub(crate) use offline::{NewWrite, OfflineDriver, OutboxCommand};
use open_socket::Dialled;
pub(crate) use signals::{Signal, Signals};
use socket::{Received, Socket};

// While this many messages are queued for sending, the driver takes no more commands.
const OUTBOX_MESSAGES_MAX: usize = 64;

/// A request from a client handle to the driver. Commands are processed in order.
#[derive(Debug)]
pub(crate) enum Command {
    /// Opens the socket. The reply is sent when it is ready, or when every server has been tried.
    Connect {
        reply: oneshot::Sender<Result<(), Error>>,
    },
    Subscribe {
        request: Subscribe,
        writer: MailboxWriter,
    },
    Live {
        request: Subscribe,
        writer: RowCacheWriter,
        optimistic_table: Option<String>,
    },
    Outbox(OutboxCommand),
    Query {
        query: SocketQuery,
        transaction: Option<u64>,
        reply: oneshot::Sender<Result<QueryResult, Error>>,
    },
}

/// The dependencies and settings of a driver.
pub(crate) struct Parts {
    pub session: Session,
    pub offline: Option<OfflineDriver>,
    pub tokens: Arc<Tokens>,
    pub tls: Arc<ClientConfig>,
    /// The number of configured servers.
    pub addresses: usize,
    /// The maximum number of unread rows per subscription.
    pub buffer_rows: usize,
    pub backoff: BackoffOptions,
}

/// The state of the driver task.
pub(crate) struct Driver {
    parts: Parts,
    clock: Clock,
    commands: mpsc::Receiver<Command>,
    signals: Arc<Signals>,
    link: watch::Sender<Link>,
    connection: Connection,
    /// The token request in flight.
    token_request: Option<BoxFuture<'static, Result<Token, Error>>>,
    /// The token that was last sent to the server.
    last_token: Option<Token>,
    /// The error of the last failed token request. The session keeps only its text.
    token_error: Option<Error>,
    /// The number of failures since the connection was last ready.
    failures: u32,
    recovery: Recovery,
    /// Sockets that are in their closing handshake, which has a timeout.
    closing: JoinSet<()>,
    readers: BTreeMap<SubscriptionId, Reader>,
    replies: BTreeMap<QueryId, oneshot::Sender<Result<QueryResult, Error>>>,
    /// The callers that are waiting for the connection.
    connects: Vec<oneshot::Sender<Result<(), Error>>>,
    /// The session's pending inputs, which are drained after each event.
    inputs: VecDeque<Input>,
    deadline: Option<Instant>,
}

/// The state of the driver's only socket.
enum Connection {
    None,
    Dialling {
        id: ConnectionId,
        dial: BoxFuture<'static, Dialled>,
    },
    Open(Socket),
}

/// The destination of a live query's updates.
enum Reader {
    Events(Feed),
    Rows(RowCacheWriter),
}

/// An event that wakes the driver.
enum Event {
    Command(Command),
    Signals,
    Dialled(Dialled),
    Received(Received),
    Token(Result<Token, Error>),
    Offline(Completion),
    Timer,
    /// The credentials are due to be retried.
    Recover,
    /// A socket has finished its closing handshake.
    SocketClosed,
    /// All client handles have been dropped.
    AllHandlesDropped,
}

/// Whether the driver's loop continues.
enum Flow {
    Continue,
    Stop,
}

/// The session's clock, in milliseconds since the driver started.
#[derive(Clone, Copy, Debug)]
struct Clock(Instant);

impl Clock {
    fn now(self) -> Millis {
        Millis(u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn instant(self, at: Millis) -> Instant {
        // A stand-in for deadlines that overflow an `Instant`.
        const FAR: Duration = Duration::from_secs(365 * 24 * 3_600);
        let after = Duration::from_millis(at.0);
        self.0
            .checked_add(after)
            .unwrap_or_else(|| Instant::now() + FAR)
    }
}

impl Driver {
    pub fn new(
        parts: Parts,
        commands: mpsc::Receiver<Command>,
        signals: Arc<Signals>,
        link: watch::Sender<Link>,
    ) -> Self {
        Self {
            parts,
            clock: Clock(Instant::now()),
            commands,
            signals,
            link,
            connection: Connection::None,
            token_request: None,
            last_token: None,
            token_error: None,
            failures: 0,
            recovery: Recovery::default(),
            closing: JoinSet::new(),
            readers: BTreeMap::new(),
            replies: BTreeMap::new(),
            connects: Vec::new(),
            inputs: VecDeque::new(),
            deadline: None,
        }
    }

    pub async fn run(mut self) {
        // The WebSocket's state tells the outbox when to retry.
        self.inputs
            .extend(self.parts.offline.is_some().then_some(Input::Connect));
        loop {
            self.run_session();
            if self
                .parts
                .offline
                .as_ref()
                .is_some_and(|offline| offline.is_closed)
            {
                break;
            }
            let event = self.next_event().await;
            if let Flow::Stop = self.handle_event(event) {
                break;
            }
        }
        self.stop().await;
    }

    async fn next_event(&mut self) -> Event {
        let has_capacity = match &self.connection {
            Connection::Open(socket) => socket.waiting() < OUTBOX_MESSAGES_MAX,
            Connection::None | Connection::Dialling { .. } => true,
        };
        let (connection, token_request, deadline) =
            (&mut self.connection, &mut self.token_request, self.deadline);
        let network = async {
            match connection {
                Connection::None => pending().await,
                Connection::Dialling { dial, .. } => Event::Dialled(dial.await),
                Connection::Open(socket) => Event::Received(socket.receive().await),
            }
        };
        let token = async {
            match token_request {
                None => pending().await,
                Some(token_request) => token_request.await,
            }
        };
        let offline = async {
            match &mut self.parts.offline {
                None => pending().await,
                Some(offline) => offline.completion().await,
            }
        };
        tokio::select! {
            completion = offline => Event::Offline(completion),
            command = self.commands.recv(), if has_capacity => {
                command.map_or(Event::AllHandlesDropped, Event::Command)
            }
            () = self.signals.wait() => Event::Signals,
            event = network => event,
            token = token => Event::Token(token),
            () = sleep_until_deadline(deadline) => Event::Timer,
            () = sleep_until_deadline(self.recovery.retry_at) => Event::Recover,
            Some(_) = self.closing.join_next() => Event::SocketClosed,
        }
    }

    fn handle_event(&mut self, event: Event) -> Flow {
        match event {
            Event::Command(command) => self.command(command),
            Event::Signals => {
                for signal in self.signals.take() {
                    if let Flow::Stop = self.signal(signal) {
                        return Flow::Stop;
                    }
                }
            }
            Event::Dialled(dialled) => self.dialled(dialled),
            Event::Received(received) => self.received(received),
            Event::Token(token) => self.token(token),
            Event::Offline(completion) => {
                if let Some(offline) = &mut self.parts.offline {
                    offline.complete(completion, self.clock.now());
                }
            }
            Event::Timer => {
                self.deadline = None;
                self.inputs.push_back(Input::Timer);
            }
            Event::Recover => {
                self.recovery.retry_at = None;
                if !self.readers.is_empty() && self.parts.session.state() == LinkState::Closed {
                    self.inputs.push_back(Input::Connect);
                }
            }
            Event::SocketClosed => {}
            Event::AllHandlesDropped => return Flow::Stop,
        }
        Flow::Continue
    }

    fn command(&mut self, command: Command) {
        if let LinkState::Offline | LinkState::Closed = self.parts.session.state() {
            self.inputs.push_back(Input::Connect);
        }
        match command {
            Command::Connect { reply } => {
                self.connects.push(reply);
                if self.parts.session.state() == LinkState::Ready {
                    self.connected(&Ok(()));
                }
            }
            Command::Subscribe { request, writer } => {
                if !writer.is_abandoned() {
                    let feed = Feed::new(request.clone(), writer, self.parts.buffer_rows);
                    self.readers
                        .insert(request.id.clone(), Reader::Events(feed));
                    self.inputs.push_back(Input::Subscribe(request));
                }
            }
            Command::Live {
                request,
                writer,
                optimistic_table,
            } => {
                if !writer.is_abandoned() {
                    self.readers
                        .insert(request.id.clone(), Reader::Rows(writer));
                    match &mut self.parts.offline {
                        Some(offline) => offline.core.subscribe(
                            request,
                            ViewOptions {
                                persist: true,
                                optimistic_table,
                            },
                        ),
                        None => self.inputs.push_back(Input::Subscribe(request)),
                    }
                }
            }
            Command::Outbox(command) => {
                if let Some(offline) = &mut self.parts.offline {
                    offline.command(command, self.clock.now());
                }
            }
            Command::Query {
                query,
                transaction,
                reply,
            } => {
                if !reply.is_closed() {
                    self.replies.insert(query.id, reply);
                    self.query(query, transaction);
                }
            }
        }
    }

    fn query(&mut self, query: SocketQuery, transaction: Option<u64>) {
        let Some(transaction) = transaction else {
            return self.inputs.push_back(Input::Query(query));
        };
        self.run_session();
        self.parts.session.query_in_transaction(query, transaction);
        self.perform_outputs(self.clock.now());
    }

    fn signal(&mut self, signal: Signal) -> Flow {
        match signal {
            Signal::SubscriptionDropped(id) => {
                if self.readers.remove(&id).is_some() {
                    self.inputs.push_back(Input::Unsubscribe { id });
                }
            }
            Signal::QueryDropped(id) => {
                if self.replies.remove(&id).is_some() {
                    self.inputs.push_back(Input::CancelQuery { id });
                }
            }
            Signal::Drained(id) => {
                if let Some(Reader::Events(feed)) = self.readers.get_mut(&id) {
                    self.inputs.extend(feed.drained());
                }
            }
            Signal::Network(hint) => self.inputs.push_back(Input::Network(hint)),
            Signal::Break => self.break_connection(),
            Signal::Close => return Flow::Stop,
        }
        Flow::Continue
    }

    fn dialled(&mut self, dialled: Dialled) {
        let Connection::Dialling { id, .. } = self.connection else {
            return;
        };
        match dialled {
            Ok(stream) => {
                self.connection = Connection::Open(Socket::new(id, stream));
                self.inputs.push_back(Input::Opened { connection: id });
            }
            Err(failure) => {
                self.connection = Connection::None;
                self.inputs.push_back(Input::Failed {
                    connection: id,
                    status: failure.status,
                    message: failure.message,
                });
            }
        }
    }

    fn received(&mut self, received: Received) {
        let Connection::Open(socket) = &self.connection else {
            return;
        };
        let connection = socket.connection;
        match received {
            Received::Frame(frame) => self.inputs.push_back(Input::Frame { connection, frame }),
            Received::Closed { code, reason } => {
                if let Some(socket) = self.take_socket(connection) {
                    // Complete the closing handshake that the server started.
                    self.closing.spawn(socket.close(None));
                }
                self.inputs.push_back(Input::Closed {
                    connection,
                    code,
                    reason,
                });
            }
        }
    }

    fn token(&mut self, token: Result<Token, Error>) {
        self.token_request = None;
        self.inputs.push_back(match token {
            Ok(token) => {
                self.token_error = None;
                self.last_token = Some(token.clone());
                Input::Credentials(token.into())
            }
            Err(error) => {
                let input = Input::CredentialsFailed {
                    failure: error.credentials_failure(),
                    message: error.to_string(),
                };
                self.token_error = Some(error);
                input
            }
        });
    }

    /// Feeds the pending inputs to the session and performs its outputs.
    fn run_session(&mut self) {
        if self.parts.offline.is_some() {
            self.perform_outputs(self.clock.now());
        }
        while let Some(input) = self.inputs.pop_front() {
            let now = self.clock.now();
            if let (Input::Unsubscribe { id }, Some(offline)) = (&input, &mut self.parts.offline) {
                offline
                    .core
                    .unsubscribe(id, &self.parts.session, offline::now(now));
            }
            self.parts.session.handle_input(input, now);
            self.perform_outputs(now);
        }
    }

    fn perform_outputs(&mut self, now: Millis) {
        loop {
            match self.parts.session.poll_output(now) {
                Output::Wait(mut deadline) => {
                    let Parts {
                        session, offline, ..
                    } = &mut self.parts;
                    if let Some(offline) = offline {
                        if offline.perform(session, &self.readers, now) || session.has_outputs() {
                            continue;
                        }
                        deadline = deadline.into_iter().chain(offline.core.deadline()).min();
                    }
                    self.deadline = deadline.map(|at| self.clock.instant(at));
                    return;
                }
                output => self.perform(output),
            }
        }
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Dial(dial) => {
                tracing::debug!(url = %dial.url, attempt = dial.attempt, "connecting");
                self.link.send_replace(Link::Connecting);
                self.connection = Connection::Dialling {
                    id: dial.connection,
                    dial: open_socket::dial(dial, Arc::clone(&self.parts.tls)).boxed(),
                };
            }
            Output::Send { connection, frame } => {
                if let Connection::Open(socket) = &mut self.connection
                    && socket.connection == connection
                {
                    socket.send(frame);
                }
            }
            Output::Close {
                connection,
                code,
                reason,
            } => {
                if let Some(socket) = self.take_socket(connection) {
                    self.closing.spawn(socket.close(Some((code, reason))));
                }
            }
            Output::NeedCredentials(reason) => self.request_token(reason),
            Output::Event(event) => self.event(event),
            Output::Wait(_) => {}
        }
    }

    fn request_token(&mut self, reason: CredentialsReason) {
        let tokens = Arc::clone(&self.parts.tokens);
        self.token_request = Some(tokens.for_socket(reason, self.last_token.clone()).boxed());
    }

    /// Takes the socket of `connection` if it is open, and abandons it if it is still opening.
    fn take_socket(&mut self, connection: ConnectionId) -> Option<Socket> {
        match std::mem::replace(&mut self.connection, Connection::None) {
            Connection::Open(socket) if socket.connection == connection => Some(socket),
            Connection::Dialling { id, .. } if id == connection => None,
            other => {
                self.connection = other;
                None
            }
        }
    }

    fn break_connection(&mut self) {
        let message = "connection dropped".to_owned();
        match std::mem::replace(&mut self.connection, Connection::None) {
            Connection::None => {}
            Connection::Dialling { id, .. } => self.inputs.push_back(Input::Failed {
                connection: id,
                status: None,
                message,
            }),
            Connection::Open(socket) => self.inputs.push_back(Input::Closed {
                connection: socket.connection,
                code: None,
                reason: message,
            }),
        }
    }

    fn event(&mut self, event: SessionEvent) {
        if let Some(offline) = &mut self.parts.offline {
            offline.core.observe(&event);
        }
        match event {
            SessionEvent::Connected { user, role } => {
                tracing::debug!(%user, %role, "connected");
                self.failures = 0;
                self.recovery = Recovery::default();
                self.link.send_replace(Link::Ready { user, role });
                self.connected(&Ok(()));
            }
            SessionEvent::Disconnected { reason, retry_at } => self.disconnected(reason, retry_at),
            SessionEvent::Failed(error) => self.failed(error),
            SessionEvent::Subscription { id, event } => self.subscription_event(id, event),
            SessionEvent::Query { id, outcome } => {
                if let Some(reply) = self.replies.remove(&id) {
                    let response =
                        outcome.and_then(|text| Ok(serde_json::from_str(text.as_str())?));
                    // The caller may have stopped waiting.
                    let _ = reply.send(response.map_err(|error| self.query_error(error)));
                }
            }
            SessionEvent::ServerRefused { code, message } => {
                tracing::warn!(code = code.as_str(), %message, "the server rejected a message");
            }
        }
    }

    /// Converts a query error. If the session failed before the query was sent, returns the cause of that failure.
    fn query_error(&self, error: QueryError) -> Error {
        match (&error, &*self.link.borrow()) {
            (QueryError::NotSent, Link::Failed { error }) => error.clone(),
            _ => Error::from(error),
        }
    }

    /// Replies to all callers that are waiting for the connection.
    fn connected(&mut self, result: &Result<(), Error>) {
        for reply in self.connects.drain(..) {
            // The caller may have stopped waiting.
            let _ = reply.send(result.clone());
        }
    }

    fn disconnected(&mut self, reason: DisconnectReason, retry_at: Option<Millis>) {
        tracing::debug!(%reason, "disconnected");
        self.failures = self.failures.saturating_add(1);
        // The session retries these immediately, with new credentials.
        let is_about_credentials = matches!(
            reason,
            DisconnectReason::Refused { .. } | DisconnectReason::Expired
        );
        let error = match (reason, &self.token_error) {
            (DisconnectReason::NoCredentials { .. }, Some(error)) => error.clone(),
            (reason, _) => Error::from(reason),
        };
        if !is_about_credentials && self.failures as usize >= self.parts.addresses {
            self.connected(&Err(error.clone()));
        }
        let failures = self.failures;
        let clock = self.clock;
        self.link.send_replace(match retry_at {
            Some(at) => Link::Waiting {
                error,
                retry_at: clock.instant(at),
                failures,
            },
            None if is_about_credentials => Link::Connecting,
            None => Link::Offline,
        });
    }

    fn failed(&mut self, error: SessionError) {
        let will_retry = matches!(error, SessionError::CredentialsRefused { .. })
            && self.parts.tokens.may_change()
            && self.recovery.schedule(&self.parts.backoff);
        let error = match (error, &self.token_error) {
            (SessionError::NoCredentials { .. }, Some(error)) => error.clone(),
            (error, _) => Error::from(error),
        };
        for (id, reader) in std::mem::take(&mut self.readers) {
            if will_retry && let Reader::Rows(board) = &reader {
                board.interrupt(error.clone());
                self.readers.insert(id, reader);
            } else {
                reader.fail(&error);
                self.inputs.push_back(Input::Unsubscribe { id });
            }
        }
        self.connected(&Err(error.clone()));
        self.link.send_replace(Link::Failed { error });
    }

    fn subscription_event(&mut self, id: SubscriptionId, event: SubscriptionEvent) {
        let Some(reader) = self.readers.get_mut(&id) else {
            return;
        };
        if let Reader::Rows(board) = reader
            && let SubscriptionEvent::RowsChanged | SubscriptionEvent::Ended(_) = event
            && let Some(rows) = self.parts.session.rows(&id)
        {
            board.update(rows, self.parts.session.element_types(&id));
        }
        match (event, reader) {
            (SubscriptionEvent::Ended(error), reader) => {
                reader.fail(&Error::from(error));
                self.readers.remove(&id);
                // The session retains the rows until the subscription is removed.
                self.inputs.push_back(Input::Unsubscribe { id });
            }
            (SubscriptionEvent::Suspended(error), Reader::Rows(board)) => {
                board.suspend(Error::from(error))
            }
            (event, Reader::Events(feed)) => self.inputs.extend(feed.deliver(event)),
            (_, Reader::Rows(_)) => {}
        }
    }

    /// Saves the live queries of an offline client, and waits until the storage has finished its work.
    async fn close_storage(&mut self) {
        let Parts {
            session,
            offline: Some(offline),
            ..
        } = &mut self.parts
        else {
            return;
        };
        for id in self.readers.keys() {
            offline
                .core
                .unsubscribe(id, session, offline::now(self.clock.now()));
        }
        offline.core.close();
        while !offline.is_closed {
            if !offline.perform(session, &self.readers, self.clock.now()) {
                let completion = offline.completion().await;
                offline.complete(completion, self.clock.now());
            }
        }
    }

    /// Disconnects gracefully and fails everything that is pending.
    async fn stop(mut self) {
        self.commands.close();
        // Closing overtakes queued commands. The callers of these two have returned, and rely on them to be stored.
        while let Ok(command) = self.commands.try_recv() {
            if let Command::Outbox(own @ (OutboxCommand::Cancel(_) | OutboxCommand::Dismiss(_))) =
                command
                && let Some(offline) = &mut self.parts.offline
            {
                offline.command(own, self.clock.now());
            }
        }
        self.connects.clear();
        self.inputs.push_back(Input::Disconnect);
        self.run_session();
        self.close_storage().await;
        // Dropping the readers, replies and unprocessed commands notifies their owners.
        self.readers.clear();
        self.replies.clear();
        while self.commands.try_recv().is_ok() {}
        while self.closing.join_next().await.is_some() {}
        self.link.send_replace(Link::Offline);
    }
}

impl Reader {
    fn fail(&self, error: &Error) {
        match self {
            Self::Events(feed) => feed.fail(error.clone()),
            Self::Rows(board) => board.fail(error.clone()),
        }
    }
}

/// Sleeps until `deadline`, or forever if there is none.
async fn sleep_until_deadline(deadline: Option<Instant>) {
    match deadline {
        None => pending().await,
        Some(deadline) => sleep_until(deadline).await,
    }
}
