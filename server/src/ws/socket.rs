//! The task that drives one WebSocket. It feeds bytes, messages, events and timers into the engine's `Conn`, and
//! performs the actions that `Conn` outputs.
//!
//! This module does not interpret messages. The task waits in a single place ([`Socket::poll`]) with only a few words
//! of state, because a server has many idle sockets.

mod admit_account;
mod authenticate;
mod read_messages;
pub(super) mod relay;
mod reserve_memory;
mod run_queries;

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use kalam_engine::Presence;
use kalam_engine::live::{Conn, Output, Peer};
use kalam_executor::{RequestReservation, RoundedParams};
use kalam_link_core::codec::Frame;
use kalam_model::{RaftGroup, Timestamp};
use kalam_serving::auth::Grantor;
use kalam_serving::client_stream::ClientStream;
use kalam_serving::shutdown::Lifecycle;
use tokio::io::{AsyncWrite as _, AsyncWriteExt as _};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::WaitForCancellationFuture;

use super::background_tasks::{BackgroundTasks, TaskOutcome};
use super::frames::{FrameKind, Reader, close, close_payload};
use super::send_queue::{SLICES_MAX, SendQueue};
use super::transactions::Transactions;
use super::{PendingSocket, SocketContext};

/// The send queue size at which backpressure starts. A congested socket starts no new work, so a slow reader delays only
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
    send_queue: SendQueue,
    conn: Conn,
    tasks: BackgroundTasks,
    transactions: Transactions,
    sockets: Arc<SocketContext>,
    address: IpAddr,
    /// The handshake for another node. It is dropped once the socket turns out to stay on this node.
    handshake: Option<Box<relay::Handshake>>,
    /// The session of the token that authenticated the socket.
    session: Option<Box<str>>,
    /// The API key that authenticated the socket, or the account that requested its token.
    grantor: Option<Box<Grantor>>,
    /// The parameters of the last message whose values were rounded by JSON parsing. One slot is enough, because no
    /// other message is read until `conn` has output that query.
    rounded: Option<Box<RoundedParams>>,
    /// The memory of the last query message, which is kept like `rounded`.
    query_memory: RequestReservation,
    large_message: Option<Box<reserve_memory::LargeMessage>>,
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
    /// A close frame is in the send queue, and the peer gets time to read the remaining frames.
    Closed,
    /// The connection was lost, or the server stopped waiting for it.
    Gone,
    /// The user's rows are on other nodes, so the leader of this group takes the socket over.
    Relayed(RaftGroup),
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
        socket.run()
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
        conn.set_row_options(self.row_options);
        let mut socket = Socket {
            stream,
            reader: Reader::default(),
            send_queue: SendQueue::default(),
            conn,
            tasks: BackgroundTasks::default(),
            transactions: Transactions::default(),
            address: self.peer.ip(),
            sockets: self.sockets,
            handshake: self.handshake,
            session: None,
            grantor: None,
            rounded: None,
            query_memory: RequestReservation::default(),
            large_message: None,
            presence: None,
            needs_input: false,
            blocked: false,
            has_events: false,
            stopping: false,
            end_reason: None,
        };
        if let Some(connection_auth) = self.auth
            && socket.stays_here(&connection_auth)
        {
            let identity = socket.bind_credentials(connection_auth);
            socket.conn.upgraded(identity);
        }
        socket
    }
}

/// Flushes the send queue and waits for the peer to close its end. Closing while data is still arriving would reset the
/// connection, and the peer would lose what it has not read yet.
async fn finish(mut stream: ClientStream, mut send_queue: SendQueue) -> io::Result<()> {
    write_all(&mut stream, &mut send_queue).await?;
    stream.shutdown().await?;
    let Some(stream) = stream.tcp() else {
        return tokio::io::copy(&mut stream, &mut tokio::io::sink())
            .await
            .map(drop);
    };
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

async fn write_all(stream: &mut ClientStream, send_queue: &mut SendQueue) -> io::Result<()> {
    while !send_queue.is_empty() {
        std::future::poll_fn(|cx| poll_write(stream, send_queue, cx)).await?;
    }
    Ok(())
}

/// Performs one vectored write. On success, at least one byte was written.
fn poll_write(
    stream: &mut ClientStream,
    send_queue: &mut SendQueue,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let count = send_queue.slices(&mut slices);
    let written = ready!(stream.poll_send(cx, &slices[..count]))?;
    if written == 0 {
        return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
    }
    send_queue.advance(written);
    Poll::Ready(Ok(written))
}

impl Socket {
    #[expect(
        clippy::manual_async_fn,
        reason = "an `async fn` would store the socket twice"
    )]
    fn run(mut self) -> impl Future<Output = ()> + Send {
        async move {
            let sockets = Arc::clone(&self.sockets);
            let end_reason = self.run_until_closed(&sockets.lifecycle).await;
            let timeout = if self.stopping {
                SHUTDOWN_CLOSE_TIMEOUT
            } else {
                CLOSE_TIMEOUT
            };
            let ending = match end_reason {
                SocketEnd::Gone => return,
                SocketEnd::Relayed(group) => self.relay(group).boxed(),
                SocketEnd::Closed => {
                    let (stream, send_queue) = self.into_stream_and_queue();
                    tokio::time::timeout(timeout, finish(stream, send_queue))
                        .map(drop)
                        .boxed()
                }
            };
            tokio::select! {
                () = ending => {}
                () = sockets.lifecycle.aborted() => {}
            }
        }
    }

    /// Returns the stream and the unsent frames. Dropping the rest cancels the subscriptions and background tasks, and
    /// rolls back the open transactions.
    fn into_stream_and_queue(self) -> (ClientStream, SendQueue) {
        (self.stream, self.send_queue)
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

    fn is_congested(&self) -> bool {
        self.send_queue.bytes() >= CONGESTED_BYTES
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
            if !self.may_read() || self.waits_for_memory() {
                // The server is not reading, so the silence is not the peer's fault. If the peer is dead while data is
                // waiting for it, TCP detects that.
                self.conn.frame_received(Timestamp::now());
            }
            self.conn.timer(Timestamp::now());
            // Ignore congestion, because a close frame must always reach the send queue.
            self.drain(usize::MAX);
            self.expire_large_message();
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

    /// Writes until the send queue is empty or the write would block. Returns true if that ended the congestion.
    fn flush(&mut self, cx: &mut Context<'_>) -> bool {
        let was_congested = self.is_congested();
        while !self.send_queue.is_empty() {
            match poll_write(&mut self.stream, &mut self.send_queue, cx) {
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
        if self.send_queue.is_empty()
            && let Poll::Ready(Err(_)) = Pin::new(&mut self.stream).poll_flush(cx)
        {
            self.end_reason = Some(SocketEnd::Gone);
        }
        self.conn.record_unsent(self.send_queue.unguarded_bytes());
        was_congested && !self.is_congested()
    }

    fn may_read(&self) -> bool {
        self.end_reason.is_none()
            && !self.stopping
            && !self.is_congested()
            && self.tasks.accepts_messages()
            && self.transactions.accepts_messages()
    }

    fn close(&mut self, code: u16, reason: &str) {
        self.send_queue
            .push(FrameKind::Close, close_payload(code, reason));
        self.end_reason = Some(SocketEnd::Closed);
    }

    fn handle_outcome(&mut self, done: TaskOutcome) {
        match done {
            TaskOutcome::Authenticated(result) => self.finish_authentication(result),
            TaskOutcome::Loaded(results, _) => {
                // The load may have caught up with a revocation, and then has rows from after it.
                self.handle_account_change();
                for loaded in results {
                    self.conn.loaded(loaded, Timestamp::now());
                }
            }
            TaskOutcome::Unavailable(reason) | TaskOutcome::MarkerSent(Err(reason)) => {
                self.close(close::TRY_AGAIN, &reason);
            }
            TaskOutcome::MarkerSent(Ok(())) => {}
            TaskOutcome::QueryFinished(result) => self.send_result(result),
            TaskOutcome::TurnFinished(finished) => self.finish_turn(finished),
            TaskOutcome::Panicked => {
                self.sockets.metrics.panicked();
                tracing::error!("a background task of a socket panicked");
                self.close(close::INTERNAL, "internal error");
            }
        }
    }

    /// Performs the connection's pending outputs until the send queue holds `bytes_max` bytes.
    fn drain(&mut self, bytes_max: usize) {
        while self.end_reason.is_none()
            && self.send_queue.bytes() < bytes_max
            && let Some(output) = self.conn.poll_output()
        {
            self.perform(output);
        }
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Send(frame) => self.send(frame),
            Output::Authenticate(credentials) => self.authenticate(credentials),
            // This is the first output of an authenticated connection.
            Output::Recheck(user) if !self.admit_account(&user) => {}
            Output::Recheck(user) => self.recheck(&user),
            Output::Load(job) => self.admit_load(job),
            Output::Query(query) => self.query(query),
            Output::RejectQuery { query, error } => self.reject(query.id, query.transaction, error),
            Output::Sync { id } => self.sync(id),
            Output::Ping => self.send_queue.push(FrameKind::Ping, Vec::new()),
            Output::Close { code, reason } => self.close(code, &reason),
        }
    }

    fn send(&mut self, frame: Frame) {
        self.sockets.metrics.socket_message_out();
        self.send_queue.push(FrameKind::Text, frame.into_bytes());
    }
}

/// Returns the time until `deadline`, according to the system clock.
fn until(deadline: Timestamp) -> Duration {
    let micros = deadline.0.saturating_sub(Timestamp::now().0);
    Duration::from_micros(u64::try_from(micros).unwrap_or(0)).clamp(TIMER_MIN, NEVER)
}
