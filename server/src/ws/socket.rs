//! The task that drives one WebSocket. It feeds bytes, messages, events and timers into the engine's `Conn`, and
//! performs the actions that `Conn` outputs.
//!
//! This module does not interpret messages. The task waits in a single place ([`Socket::poll`]) with only a few words
//! of state, because a server has many idle sockets.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kalam_engine::Presence;
use kalam_engine::live::{Conn, Identity, Output, Peer};
use kalam_link_core::codec::{Frame, decode_client};
use kalam_link_core::message::{ClientMessage, Compression, Credentials, Protocol, Query};
use kalam_link_core::{BytesEncoding, ErrorCode};
use kalam_model::{Timestamp, UserId};
use kalam_query::{RoundedParams, rounded_params, write_out_rounded};
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _};
use tokio::runtime::Handle;
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::WaitForCancellationFuture;

use super::background_tasks::{BackgroundTasks, TaskOutcome};
use super::frames::{FrameKind, Incoming, Reader, Violation, close, close_payload};
use super::gzip;
use super::query_result::{QueryResultFrame, SocketCaller, reject_query, run_query};
use super::send_queue::{Outbox, SLICES_MAX};
use super::{PendingSocket, SocketContext};
use crate::auth::{ConnectionAuth, Grantor, SocketCredentials};
use crate::http::RequestError;
use crate::http::client_stream::ClientStream;
use crate::shutdown::Lifecycle;

/// The outbox size at which backpressure starts. A congested socket starts no new work, so a slow reader delays only
/// itself (I7).
const CONGESTED_BYTES: usize = 64 * 1024;

/// The number of work rounds after which the task yields to other tasks.
const ROUNDS_MAX: usize = 64;

/// How long the peer of a closed socket gets to read the remaining data and close its end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The close timeout during shutdown.
const SHUTDOWN_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum bytes read and discarded after a close, so that a peer that is still sending can read the close reason.
const DISCARD_BYTES_MAX: usize = 16 << 20;

/// The timer duration for a connection that has no deadline.
const NEVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The minimum timer duration, used for deadlines that have already passed.
const TIMER_MIN: Duration = Duration::from_millis(1);

/// The I/O state of one WebSocket, around its protocol state machine `conn`.
struct Socket {
    stream: ClientStream,
    reader: Reader,
    outbox: Outbox,
    conn: Conn,
    tasks: BackgroundTasks,
    sockets: Arc<SocketContext>,
    address: IpAddr,
    /// The protocol requested in the query string. It is applied when the client authenticates.
    requested_protocol: Option<Box<Protocol>>,
    /// The session of the token that authenticated the socket.
    session: Option<Box<str>>,
    /// The API key that authenticated the socket, or the account that requested its token.
    grantor: Option<Box<Grantor>>,
    /// The parameters of the last message whose values were rounded by JSON parsing. One slot is enough, because no
    /// other message is read until `conn` has output that query.
    rounded: Option<Box<RoundedParams>>,
    /// The socket's presence state, created at its first statement.
    presence: Option<Arc<Presence>>,
    /// Whether all buffered input has been parsed.
    needs_input: bool,
    /// Whether the last write found the send buffer full.
    blocked: bool,
    /// Whether the connection's queue has signalled events that have not been processed yet.
    has_events: bool,
    stopping: bool,
    end_reason: Option<SocketEnd>,
}

/// The way in which a socket ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SocketEnd {
    /// A close frame is in the outbox, and the peer gets time to read the remaining frames.
    Closed,
    /// The connection was lost, or the server stopped waiting for it.
    Gone,
}

/// The futures that a socket waits on, besides its stream and its background tasks.
struct WakeSources<'a, 's, E, N> {
    lifecycle: &'s Lifecycle,
    /// The next shutdown phase: first stop, then abort.
    stop: Pin<&'a mut WaitForCancellationFuture<'s>>,
    /// The notification of the connection's next event. `next_event` creates its replacement.
    event: Pin<&'a mut E>,
    next_event: N,
    timer: Pin<&'a mut Sleep>,
    /// The deadline that `timer` is set to.
    timer_deadline: Option<Timestamp>,
}

impl PendingSocket {
    /// Runs the socket on `stream` until it closes. `read` holds the bytes that were already read after the upgrade
    /// request.
    pub(crate) fn run(
        self,
        stream: ClientStream,
        read: &[u8],
    ) -> impl Future<Output = ()> + Send + use<> {
        let mut socket = self.socket(stream);
        socket.reader.feed(read);
        // An async block stores its captures once. An `async fn` would store its arguments twice.
        async move {
            let sockets = Arc::clone(&socket.sockets);
            let end_reason = socket.run_until_closed(&sockets.lifecycle).await;
            let timeout = if socket.stopping {
                SHUTDOWN_CLOSE_TIMEOUT
            } else {
                CLOSE_TIMEOUT
            };
            let (stream, outbox) = socket.into_stream_and_outbox();
            if end_reason == SocketEnd::Closed {
                let finished = tokio::time::timeout(timeout, finish(stream, outbox));
                tokio::select! {
                    _ = Box::pin(finished) => {}
                    () = sockets.lifecycle.aborted() => {}
                }
            }
        }
    }

    fn socket(self, stream: ClientStream) -> Socket {
        let now = Timestamp::now();
        let client_addr = match self.peer.port() {
            // A proxy does not report the client's port.
            0 => self.peer.ip().to_string(),
            _ => self.peer.to_string(),
        };
        let peer = Peer {
            client_addr: Some(client_addr.into_boxed_str()),
            transport: "websocket",
        };
        let live = self.sockets.engine.live();
        let mut conn = live.connect(peer, &self.sockets.options, now);
        conn.set_bytes_encoding(self.bytes);
        let mut socket = Socket {
            stream,
            reader: Reader::default(),
            outbox: Outbox::default(),
            conn,
            tasks: BackgroundTasks::default(),
            address: self.peer.ip(),
            sockets: self.sockets,
            requested_protocol: self.protocol.map(Box::new),
            session: None,
            grantor: None,
            rounded: None,
            presence: None,
            needs_input: false,
            blocked: false,
            has_events: false,
            stopping: false,
            end_reason: None,
        };
        if let Some(connection_auth) = self.auth {
            let identity = socket.bind_credentials(connection_auth);
            let requested = socket.requested_protocol.take().map(|requested| *requested);
            socket.conn.upgraded(identity, requested);
        }
        socket
    }
}

/// Flushes the outbox and waits for the peer to close its end. Closing while data is still arriving would reset the
/// connection, and the peer would lose what it has not read yet.
async fn finish(mut stream: ClientStream, mut outbox: Outbox) -> io::Result<()> {
    while !outbox.is_empty() {
        std::future::poll_fn(|cx| poll_write(&mut stream, &mut outbox, cx)).await?;
    }
    stream.shutdown().await?;
    let stream = stream.tcp();
    let mut discarded = 0;
    while discarded < DISCARD_BYTES_MAX {
        stream.readable().await?;
        let mut scratch = [0; 4_096];
        match stream.try_read(&mut scratch) {
            Ok(0) => break,
            Ok(read) => discarded += read,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Performs one vectored write. On success, at least one byte was written.
fn poll_write(
    stream: &mut ClientStream,
    outbox: &mut Outbox,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let count = outbox.slices(&mut slices);
    let written = ready!(stream.poll_send(cx, &slices[..count]))?;
    if written == 0 {
        return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
    }
    outbox.advance(written);
    Poll::Ready(Ok(written))
}

impl Socket {
    /// Returns the stream and the unsent frames. Dropping the rest cancels the subscriptions and background tasks.
    fn into_stream_and_outbox(self) -> (ClientStream, Outbox) {
        (self.stream, self.outbox)
    }

    async fn run_until_closed(&mut self, lifecycle: &Lifecycle) -> SocketEnd {
        let queue = Arc::clone(self.conn.queue());
        let next_event = || queue.notified();
        let mut sources = WakeSources {
            lifecycle,
            stop: pin!(lifecycle.stopping()),
            event: pin!(next_event()),
            next_event,
            timer: pin!(sleep(NEVER)),
            timer_deadline: None,
        };
        std::future::poll_fn(|cx| self.poll(cx, &mut sources)).await
    }

    /// Does all available work, then waits for more. The output of several rounds is flushed together.
    fn poll<E, N>(
        &mut self,
        cx: &mut Context<'_>,
        sources: &mut WakeSources<'_, '_, E, N>,
    ) -> Poll<SocketEnd>
    where
        E: Future<Output = ()>,
        N: Fn() -> E,
    {
        for _ in 0..ROUNDS_MAX {
            self.drain(CONGESTED_BYTES);
            if self.end_reason.is_none() && self.work(cx, sources) {
                continue;
            }
            let uncongested = self.flush(cx);
            if let Some(end_reason) = self.end_reason {
                return Poll::Ready(end_reason);
            }
            if !self.poll_timer(cx, sources) && !uncongested {
                return Poll::Pending;
            }
        }
        self.flush(cx);
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Polls each source of work once. Returns false if none had any.
    fn work<E, N>(&mut self, cx: &mut Context<'_>, sources: &mut WakeSources<'_, '_, E, N>) -> bool
    where
        E: Future<Output = ()>,
        N: Fn() -> E,
    {
        let mut worked = self.stop(cx, sources);
        if self.end_reason.is_none() && sources.event.as_mut().poll(cx).is_ready() {
            sources.event.set((sources.next_event)());
            self.notified();
            worked = true;
        }
        if self.end_reason.is_some() || self.is_congested() {
            return worked;
        }
        if let Poll::Ready(done) = self.tasks.poll_done(cx) {
            self.handle_outcome(done);
            self.drain(CONGESTED_BYTES);
            worked = true;
        }
        if self.end_reason.is_none() && std::mem::take(&mut self.has_events) {
            self.conn.take_events(Timestamp::now());
            self.drain(CONGESTED_BYTES);
            worked = true;
        }
        worked | (self.may_read() && self.read(cx))
    }

    /// Handles a notification from the connection's queue. Events wait while the socket is congested, but account
    /// changes do not, so a revoked client cannot stay connected by not reading.
    fn notified(&mut self) {
        self.has_events = true;
        self.handle_account_change();
    }

    fn handle_account_change(&mut self) {
        if self.conn.take_account_change()
            && let Some(user) = self.conn.caller().map(|caller| caller.user.clone())
        {
            self.recheck(&user);
            if !self.conn.is_authenticated() {
                self.drain(usize::MAX);
            }
        }
    }

    fn recheck(&mut self, user: &UserId) {
        let (session, grantor) = (self.session.as_deref(), self.grantor.as_deref());
        let account = self
            .sockets
            .auth
            .connection_identity(user, session, grantor);
        self.conn.rechecked(account);
    }

    fn is_congested(&self) -> bool {
        self.outbox.bytes() >= CONGESTED_BYTES
    }

    /// Advances the shutdown: lets running statements finish, then closes the socket. Returns whether it made progress.
    fn stop<E, N>(
        &mut self,
        cx: &mut Context<'_>,
        sources: &mut WakeSources<'_, '_, E, N>,
    ) -> bool {
        let mut stepped = false;
        if sources.stop.as_mut().poll(cx).is_ready() {
            if self.stopping {
                self.end_reason = Some(SocketEnd::Gone);
                return true;
            }
            self.stopping = true;
            stepped = true;
            sources.stop.set(sources.lifecycle.aborted());
        }
        if self.stopping && !self.tasks.has_queries() && !self.is_congested() {
            self.close(close::GOING_AWAY, "the server is shutting down");
            return true;
        }
        stepped
    }

    /// Fires the connection's timer if it is due, and re-arms it for the next deadline. Returns whether a deadline was
    /// reached.
    fn poll_timer<E, N>(
        &mut self,
        cx: &mut Context<'_>,
        sources: &mut WakeSources<'_, '_, E, N>,
    ) -> bool {
        let fired = sources.timer_deadline.is_some() && sources.timer.as_mut().poll(cx).is_ready();
        if fired {
            sources.timer_deadline = None;
            if !self.may_read() {
                // The server is not reading, so the silence is not the peer's fault. If the peer is dead while data is
                // waiting for it, TCP detects that.
                self.conn.frame_received(Timestamp::now());
            }
            self.conn.timer(Timestamp::now());
            // Ignore congestion, because a close frame must always reach the outbox.
            self.drain(usize::MAX);
        }
        let Some(deadline) = self.conn.deadline() else {
            return fired;
        };
        // Re-arm only for an earlier deadline. Most deadlines move later with every message, and those are picked up
        // when the timer fires.
        if sources.timer_deadline.is_none_or(|at| deadline < at) {
            sources
                .timer
                .as_mut()
                .reset(Instant::now() + until(deadline));
            sources.timer_deadline = Some(deadline);
            return fired || sources.timer.as_mut().poll(cx).is_ready();
        }
        fired
    }

    /// Writes until the outbox is empty or the write would block. Returns true if that ended the congestion.
    fn flush(&mut self, cx: &mut Context<'_>) -> bool {
        let was_congested = self.is_congested();
        while !self.outbox.is_empty() {
            match poll_write(&mut self.stream, &mut self.outbox, cx) {
                Poll::Ready(Ok(written)) => {
                    self.sockets.metrics.socket_bytes_out(written);
                    if std::mem::take(&mut self.blocked) {
                        // The send buffer has space again, so the peer has acknowledged earlier data. It is slow but
                        // alive.
                        self.conn.frame_received(Timestamp::now());
                    }
                }
                Poll::Pending => {
                    self.blocked = true;
                    break;
                }
                Poll::Ready(Err(_)) => self.end_reason = Some(SocketEnd::Gone),
            }
            if self.end_reason == Some(SocketEnd::Gone) {
                break;
            }
        }
        // TLS may still hold the end of the last frame.
        if self.outbox.is_empty()
            && let Poll::Ready(Err(_)) = Pin::new(&mut self.stream).poll_flush(cx)
        {
            self.end_reason = Some(SocketEnd::Gone);
        }
        was_congested && !self.is_congested()
    }

    fn may_read(&self) -> bool {
        self.end_reason.is_none()
            && !self.stopping
            && !self.is_congested()
            && self.tasks.accepts_messages()
    }

    /// Reads once and handles the buffered messages. Returns false if there was nothing to read.
    fn read(&mut self, cx: &mut Context<'_>) -> bool {
        if self.needs_input {
            match self.poll_read(cx) {
                Poll::Pending => return false,
                Poll::Ready(Err(_) | Ok(0)) => {
                    self.end_reason = Some(SocketEnd::Gone);
                    return true;
                }
                Poll::Ready(Ok(_)) => {
                    self.conn.frame_received(Timestamp::now());
                    self.needs_input = false;
                }
            }
        }
        while self.may_read() {
            match self.reader.next(self.bytes_max()) {
                Ok(Some(incoming)) => {
                    self.handle_incoming(incoming);
                    self.drain(CONGESTED_BYTES);
                }
                Ok(None) => {
                    self.needs_input = true;
                    break;
                }
                Err(violation) => self.fail(violation),
            }
        }
        true
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // Check readiness first, so that an idle socket allocates no read buffer.
        ready!(self.stream.poll_read_ready(cx))?;
        pin!(self.stream.read_buf(self.reader.read_buffer())).poll(cx)
    }

    fn bytes_max(&self) -> usize {
        if self.conn.is_authenticated() {
            self.sockets.message_bytes_max
        } else {
            self.sockets.unauthenticated_bytes_max
        }
    }

    fn handle_incoming(&mut self, incoming: Incoming) {
        match incoming {
            Incoming::Message(frame) => self.handle_message(&frame),
            Incoming::Ping(payload) => self.outbox.push(FrameKind::Pong, payload),
            Incoming::Pong => {}
            Incoming::Close(code) => {
                let payload = code.map_or_else(Vec::new, |code| close_payload(code, ""));
                self.outbox.push(FrameKind::Close, payload);
                self.end_reason = Some(SocketEnd::Closed);
            }
        }
    }

    fn handle_message(&mut self, frame: &Frame) {
        self.sockets.metrics.socket_message_in();
        match decode_client(frame, self.conn.serialization()) {
            Ok(mut message) => {
                self.rounded = rounded(&mut message, frame);
                if let ClientMessage::Authenticate(authenticate) = &mut message {
                    let requested = self.requested_protocol.take().map(|requested| *requested);
                    authenticate.protocol = authenticate.protocol.take().or(requested);
                    match requested_bytes(frame) {
                        Ok(Some(bytes)) => self.conn.set_bytes_encoding(bytes),
                        Ok(None) => {}
                        Err(message) => return self.conn.auth_failed(message),
                    }
                }
                self.conn.handle_message(message, Timestamp::now());
            }
            Err(error) => self.conn.handle_bad_message(&error),
        }
    }

    fn fail(&mut self, violation: Violation) {
        if violation == Violation::TooLarge {
            self.conn.handle_oversized();
            self.drain(usize::MAX);
        }
        if self.end_reason.is_none() {
            self.close(violation.close_code(), violation.reason());
        }
    }

    fn close(&mut self, code: u16, reason: &str) {
        self.outbox
            .push(FrameKind::Close, close_payload(code, reason));
        self.end_reason = Some(SocketEnd::Closed);
    }

    fn handle_outcome(&mut self, done: TaskOutcome) {
        match done {
            TaskOutcome::Authenticated(result) => self.finish_authentication(result),
            TaskOutcome::Loaded(loaded) => {
                // The load may have caught up with a revocation, and then has rows from after it.
                self.handle_account_change();
                self.conn.loaded(loaded, Timestamp::now());
            }
            TaskOutcome::Unavailable(reason) => self.close(close::TRY_AGAIN, &reason),
            TaskOutcome::QueryFinished(QueryResultFrame { frame, unsent }) => {
                self.conn.send(frame);
                // The socket was not congested, so this drain moves the result into the outbox as its last frame.
                self.drain(CONGESTED_BYTES);
                self.outbox.attach_guards(unsent);
            }
            TaskOutcome::Panicked => {
                self.sockets.metrics.panicked();
                tracing::error!("a background task of a socket panicked");
                self.close(close::INTERNAL, "internal error");
            }
        }
    }

    /// Performs the connection's pending outputs until the outbox holds `bytes_max` bytes.
    fn drain(&mut self, bytes_max: usize) {
        while self.end_reason.is_none()
            && self.outbox.bytes() < bytes_max
            && let Some(output) = self.conn.poll_output()
        {
            self.perform(output);
        }
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Send(frame) => self.send(frame, self.conn.compression()),
            Output::SendPlain(frame) => self.send(frame, Compression::None),
            Output::Authenticate(credentials) => self.authenticate(credentials),
            Output::Recheck(user) => self.recheck(&user),
            Output::Load(job) => self.tasks.load(job, Arc::clone(&self.sockets.loads)),
            Output::Query(query) => self.query(query),
            Output::RejectQuery { id, error } => {
                let serialization = self.conn.serialization();
                let frame = reject_query(&self.sockets.statements, id, error, serialization);
                self.send(frame, self.conn.compression());
            }
            Output::Ping => self.outbox.push(FrameKind::Ping, Vec::new()),
            Output::Close { code, reason } => self.close(code, &reason),
        }
    }

    fn send(&mut self, frame: Frame, compression: Compression) {
        self.sockets.metrics.socket_message_out();
        let compressed = match compression {
            Compression::None => None,
            Compression::Gzip => gzip::gzip(frame.as_bytes()),
        };
        match (compressed, frame) {
            (Some(bytes), _) | (None, Frame::Binary(bytes)) => {
                self.outbox.push(FrameKind::Binary, bytes);
            }
            (None, Frame::Text(text)) => self.outbox.push(FrameKind::Text, text.into_bytes()),
        }
    }

    fn authenticate(&mut self, credentials: Credentials) {
        match credentials {
            Credentials::Jwt { token }
                if self.sockets.auth.is_oidc_token(&token) || self.sockets.auth.is_clustered() =>
            {
                let auth = Arc::clone(&self.sockets.auth);
                self.tasks
                    .login(async move { auth.connect_with_bearer(&token).await });
            }
            Credentials::Jwt { token } => {
                self.finish_authentication(self.sockets.auth.connect_with_local_token(&token))
            }
            Credentials::Basic { username, password } => {
                let (auth, from) = (Arc::clone(&self.sockets.auth), self.address);
                self.tasks.login(async move {
                    auth.connect_with_password(&username, &password, from).await
                });
            }
        }
    }

    fn finish_authentication(&mut self, connection_auth: Result<ConnectionAuth, RequestError>) {
        match connection_auth {
            Ok(connection_auth) => {
                let identity = self.bind_credentials(connection_auth);
                self.conn.authenticated(identity);
            }
            // Clients do not retry rejected credentials. These could not be checked, so tell the client to try again.
            Err(failure)
                if matches!(
                    failure.error.code,
                    ErrorCode::StorageUnavailable
                        | ErrorCode::LeaderNotAvailable
                        | ErrorCode::ClusterUnavailable
                        | ErrorCode::ShuttingDown
                ) =>
            {
                self.close(close::TRY_AGAIN, &failure.error.message);
            }
            Err(failure) => self.conn.auth_failed(&failure.error.message),
        }
    }

    /// Ties the socket to its credentials, so that it closes when they are revoked.
    fn bind_credentials(&mut self, connection_auth: ConnectionAuth) -> Identity {
        if self.grantor.is_some() || connection_auth.grantor.is_some() {
            let account = connection_auth
                .grantor
                .as_ref()
                .map(|grantor| grantor.user.clone());
            self.conn
                .set_credential_dependencies(account, connection_auth.key_expires_at);
        }
        self.session = connection_auth.session;
        self.grantor = connection_auth.grantor;
        connection_auth.identity
    }

    fn query(&mut self, query: Query) {
        let Some(identity) = self.conn.identity() else {
            return;
        };
        let auth = &self.sockets.auth;
        let caller = SocketCaller {
            caller: identity.caller.clone(),
            credentials: auth.is_clustered().then(|| {
                Box::new(SocketCredentials {
                    auth: Arc::clone(auth),
                    user_version: identity.user_version,
                    session: self.session.clone(),
                    grantor: self.grantor.clone(),
                })
            }),
        };
        let statements = self.sockets.statements.clone();
        let serialization = self.conn.serialization();
        let presence = self.presence.get_or_insert_with(|| {
            Presence::new(
                Arc::clone(&self.sockets.engine),
                Handle::current(),
                self.conn.queue(),
            )
        });
        self.tasks.query(run_query(
            statements,
            caller,
            query,
            self.rounded.take(),
            Arc::clone(presence),
            self.address,
            (serialization, self.conn.bytes_encoding()),
        ));
    }
}

/// Reads the `bytes` field of an `authenticate` message. It is read separately because the message's type is a released
/// API that cannot gain fields. The first `authenticate` is always JSON text.
fn requested_bytes(frame: &Frame) -> Result<Option<BytesEncoding>, &'static str> {
    #[derive(Deserialize)]
    struct Fields {
        bytes: Option<BytesEncoding>,
    }
    let Frame::Text(text) = frame else {
        return Ok(None);
    };
    serde_json::from_str::<Fields>(text)
        .map(|fields| fields.bytes)
        .map_err(|_| "`bytes` must be `array` or `base64`")
}

/// Finds the parameters that JSON parsing rounded. For a query, returns them. For a subscription, restores their exact
/// digits in place. MessagePack numbers are binary and are never rounded.
fn rounded(message: &mut ClientMessage, frame: &Frame) -> Option<Box<RoundedParams>> {
    let Frame::Text(text) = frame else {
        return None;
    };
    match message {
        ClientMessage::Query(query) => rounded_params(query.params.as_deref()?, text.as_bytes()),
        ClientMessage::Subscribe { subscription } => {
            write_out_rounded(subscription.params.as_mut()?, text.as_bytes());
            None
        }
        _ => None,
    }
}

/// Returns the time until `deadline`, according to the system clock.
fn until(deadline: Timestamp) -> Duration {
    let micros = deadline.0.saturating_sub(Timestamp::now().0);
    Duration::from_micros(u64::try_from(micros).unwrap_or(0)).clamp(TIMER_MIN, NEVER)
}
