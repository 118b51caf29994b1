//! The task of a socket: carries bytes, messages, events and time into its `Conn`, and what that wants out of it.
//!
//! There are no decisions here about what messages mean. There is one place where the task waits ([`Socket::poll`]),
//! whose state is a few words: a server has many sockets that only wait.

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
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::WaitForCancellationFuture;

use super::background_tasks::{Done, Jobs};
use super::frames::{Incoming, Kind, Reader, Violation, close, close_payload};
use super::gzip;
use super::outbox::{Outbox, SLICES_MAX};
use super::query_result::{Answered, answer, refuse};
use super::{Opening, Sockets};
use crate::auth::{Proof, Sponsor};
use crate::http::Failure;
use crate::shutdown::Lifecycle;

/// Bytes on their way out from which on nothing new is begun for the socket: a slow reader holds up only itself (I7).
const CONGESTED_BYTES: usize = 64 * 1024;

/// Rounds of work before other tasks get their turn.
const ROUNDS_MAX: usize = 64;

/// Time for the peer of a closed socket to take what was sent and to close its end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The same while the server stops.
const CLOSE_TIMEOUT_STOPPING: Duration = Duration::from_secs(1);

/// Bytes that are read and thrown away after the close, so that a peer which is still sending gets to read why.
const DISCARD_BYTES_MAX: usize = 16 << 20;

/// A time that does not come, for a connection that waits for none.
const NEVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Deadlines that have passed already are looked at again after this.
const ALARM_MIN: Duration = Duration::from_millis(1);

struct Socket {
    stream: TcpStream,
    reader: Reader,
    outbox: Outbox,
    conn: Conn,
    jobs: Jobs,
    sockets: Arc<Sockets>,
    address: IpAddr,
    /// What the upgrade asked for without saying who it is.
    asked: Option<Box<Protocol>>,
    /// Session of the token that authenticated it.
    session: Option<Box<str>>,
    /// The API key that authenticated it, or who asked for that token.
    sponsor: Option<Box<Sponsor>>,
    /// Parameters of the last message that are not what was written. No other message is taken before the connection
    /// has handed out the query that it was.
    rounded: Option<Box<RoundedParams>>,
    /// There from its first statement on.
    presence: Option<Arc<Presence>>,
    /// Whether all that was read has been looked at.
    hungry: bool,
    /// Whether the system took no more when something was sent last.
    blocked: bool,
    /// Whether the queue of the connection has notified, and its events were not taken yet.
    has_events: bool,
    stopping: bool,
    ended: Option<Ended>,
}

/// How a socket ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ended {
    /// A close frame is in the outbox; the peer gets to read what is there.
    Closed,
    /// The connection is gone, or the server does not wait any longer.
    Gone,
}

/// What a socket waits for beside its stream and its jobs.
struct Waits<'a, 's, E, N> {
    lifecycle: &'s Lifecycle,
    /// The stop of the server, then its end.
    stop: Pin<&'a mut WaitForCancellationFuture<'s>>,
    /// Something for the connection, and how to wait for the next.
    event: Pin<&'a mut E>,
    next_event: N,
    alarm: Pin<&'a mut Sleep>,
    /// What the alarm is set to.
    alarm_at: Option<Timestamp>,
}

impl Opening {
    /// The life of the socket on `stream`. `read` is what came behind the request.
    pub(crate) fn run(
        self,
        stream: TcpStream,
        read: &[u8],
    ) -> impl Future<Output = ()> + Send + use<> {
        let mut socket = self.socket(stream);
        socket.reader.feed(read);
        // A block, not a function: what it captures is kept once, not once more as its argument.
        async move {
            let sockets = Arc::clone(&socket.sockets);
            let ended = socket.live(&sockets.lifecycle).await;
            let timeout = if socket.stopping {
                CLOSE_TIMEOUT_STOPPING
            } else {
                CLOSE_TIMEOUT
            };
            let (stream, outbox) = socket.into_remains();
            if ended == Ended::Closed {
                let finished = tokio::time::timeout(timeout, finish(stream, outbox));
                tokio::select! {
                    _ = Box::pin(finished) => {}
                    () = sockets.lifecycle.aborted() => {}
                }
            }
        }
    }

    fn socket(self, stream: TcpStream) -> Socket {
        let now = Timestamp::now();
        let client_addr = match self.peer.port() {
            // A proxy does not tell it.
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
            jobs: Jobs::default(),
            address: self.peer.ip(),
            sockets: self.sockets,
            asked: self.protocol.map(Box::new),
            session: None,
            sponsor: None,
            rounded: None,
            presence: None,
            hungry: false,
            blocked: false,
            has_events: false,
            stopping: false,
            ended: None,
        };
        if let Some(proof) = self.proof {
            let identity = socket.rest_on(proof);
            let asked = socket.asked.take().map(|asked| *asked);
            socket.conn.upgraded(identity, asked);
        }
        socket
    }
}

/// Lets the peer read what is there and close its end. A connection that is closed while bytes come in is reset, and
/// with it goes what the peer has not read yet.
async fn finish(mut stream: TcpStream, mut outbox: Outbox) -> io::Result<()> {
    while !outbox.is_empty() {
        stream.writable().await?;
        match write_some(&stream, &mut outbox) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
    }
    stream.shutdown().await?;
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

/// Sends what goes with one call; at least a byte.
fn write_some(stream: &TcpStream, outbox: &mut Outbox) -> io::Result<usize> {
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let count = outbox.slices(&mut slices);
    let written = stream.try_write_vectored(&slices[..count])?;
    if written == 0 {
        return Err(io::ErrorKind::WriteZero.into());
    }
    outbox.advance(written);
    Ok(written)
}

impl Socket {
    /// What is left to be sent. Subscriptions and jobs end here.
    fn into_remains(self) -> (TcpStream, Outbox) {
        (self.stream, self.outbox)
    }

    async fn live(&mut self, lifecycle: &Lifecycle) -> Ended {
        let queue = Arc::clone(self.conn.queue());
        let next_event = || queue.notified();
        let mut waits = Waits {
            lifecycle,
            stop: pin!(lifecycle.stopping()),
            event: pin!(next_event()),
            next_event,
            alarm: pin!(sleep(NEVER)),
            alarm_at: None,
        };
        std::future::poll_fn(|cx| self.poll(cx, &mut waits)).await
    }

    /// Does what can be done, then waits for more. What the rounds make leaves together after them.
    fn poll<E, N>(&mut self, cx: &mut Context<'_>, waits: &mut Waits<'_, '_, E, N>) -> Poll<Ended>
    where
        E: Future<Output = ()>,
        N: Fn() -> E,
    {
        for _ in 0..ROUNDS_MAX {
            self.drain(CONGESTED_BYTES);
            if self.ended.is_none() && self.work(cx, waits) {
                continue;
            }
            let room_made = self.flush(cx);
            if let Some(ended) = self.ended {
                return Poll::Ready(ended);
            }
            if !self.ring(cx, waits) && !room_made {
                return Poll::Pending;
            }
        }
        self.flush(cx);
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Takes what there is from each source, once. False if there was nothing.
    fn work<E, N>(&mut self, cx: &mut Context<'_>, waits: &mut Waits<'_, '_, E, N>) -> bool
    where
        E: Future<Output = ()>,
        N: Fn() -> E,
    {
        let mut worked = self.stop(cx, waits);
        if self.ended.is_none() && waits.event.as_mut().poll(cx).is_ready() {
            waits.event.set((waits.next_event)());
            self.notified();
            worked = true;
        }
        if self.ended.is_some() || self.is_congested() {
            return worked;
        }
        if let Poll::Ready(done) = self.jobs.poll_done(cx) {
            self.done(done);
            self.drain(CONGESTED_BYTES);
            worked = true;
        }
        if self.ended.is_none() && std::mem::take(&mut self.has_events) {
            self.conn.take_events(Timestamp::now());
            self.drain(CONGESTED_BYTES);
            worked = true;
        }
        worked | (self.may_read() && self.read(cx))
    }

    /// Events wait while the socket is congested, but not the end of its account: a peer cannot stay by not reading.
    fn notified(&mut self) {
        self.has_events = true;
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
        let auth = &self.sockets.auth;
        let stands = |sponsor: &Sponsor| auth.check_sponsor(sponsor, Timestamp::now()).is_ok();
        let account = auth
            .account(user, self.session.as_deref())
            .filter(|_| self.sponsor.as_deref().is_none_or(stands));
        self.conn.rechecked(account);
    }

    fn is_congested(&self) -> bool {
        self.outbox.bytes() >= CONGESTED_BYTES
    }

    /// A server that stops lets statements end, then says goodbye.
    fn stop<E, N>(&mut self, cx: &mut Context<'_>, waits: &mut Waits<'_, '_, E, N>) -> bool {
        let mut stepped = false;
        if waits.stop.as_mut().poll(cx).is_ready() {
            if self.stopping {
                self.ended = Some(Ended::Gone);
                return true;
            }
            self.stopping = true;
            stepped = true;
            waits.stop.set(waits.lifecycle.aborted());
        }
        if self.stopping && !self.jobs.has_queries() && !self.is_congested() {
            self.close(close::GOING_AWAY, "the server is stopping");
            return true;
        }
        stepped
    }

    /// Tells the connection that its time has come, and sets the alarm to the next. False if it has not.
    fn ring<E, N>(&mut self, cx: &mut Context<'_>, waits: &mut Waits<'_, '_, E, N>) -> bool {
        let rang = waits.alarm_at.is_some() && waits.alarm.as_mut().poll(cx).is_ready();
        if rang {
            waits.alarm_at = None;
            if !self.may_read() {
                // Nothing is read at present: that the peer is not heard is not its fault. If it is gone while bytes
                // wait for it, the system finds out.
                self.conn.heard(Timestamp::now());
            }
            self.conn.timer(Timestamp::now());
            // Whatever waits before it: the end of a connection must get out.
            self.drain(usize::MAX);
        }
        let Some(deadline) = self.conn.deadline() else {
            return rang;
        };
        // A later deadline is seen when the alarm rings: most deadlines move with every message.
        if waits.alarm_at.is_none_or(|at| deadline < at) {
            waits.alarm.as_mut().reset(Instant::now() + until(deadline));
            waits.alarm_at = Some(deadline);
            return rang || waits.alarm.as_mut().poll(cx).is_ready();
        }
        rang
    }

    /// Sends until the system takes no more. True if the socket is not congested any more.
    fn flush(&mut self, cx: &mut Context<'_>) -> bool {
        let was_congested = self.is_congested();
        while !self.outbox.is_empty() {
            match write_some(&self.stream, &mut self.outbox) {
                Ok(written) => {
                    self.sockets.metrics.socket_bytes_out(written);
                    if std::mem::take(&mut self.blocked) {
                        // There is room again because the peer has acknowledged what it got before: a slow reader
                        // is not a dead one.
                        self.conn.heard(Timestamp::now());
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.blocked = true;
                    match self.stream.poll_write_ready(cx) {
                        Poll::Ready(Ok(())) => {}
                        Poll::Ready(Err(_)) => self.ended = Some(Ended::Gone),
                        Poll::Pending => break,
                    }
                }
                Err(_) => self.ended = Some(Ended::Gone),
            }
            if self.ended == Some(Ended::Gone) {
                break;
            }
        }
        was_congested && !self.is_congested()
    }

    fn may_read(&self) -> bool {
        self.ended.is_none() && !self.stopping && !self.is_congested() && self.jobs.takes_more()
    }

    /// Reads once and takes the messages that are there. False if there was nothing to read.
    fn read(&mut self, cx: &mut Context<'_>) -> bool {
        if self.hungry {
            match self.poll_read(cx) {
                Poll::Pending => return false,
                Poll::Ready(Err(_) | Ok(0)) => {
                    self.ended = Some(Ended::Gone);
                    return true;
                }
                Poll::Ready(Ok(_)) => {
                    self.conn.heard(Timestamp::now());
                    self.hungry = false;
                }
            }
        }
        while self.may_read() {
            match self.reader.next(self.bytes_max()) {
                Ok(Some(incoming)) => {
                    self.take(incoming);
                    self.drain(CONGESTED_BYTES);
                }
                Ok(None) => {
                    self.hungry = true;
                    break;
                }
                Err(violation) => self.fail(violation),
            }
        }
        true
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // First, so that a socket which only waits makes no room.
        ready!(self.stream.poll_read_ready(cx))?;
        pin!(self.stream.read_buf(self.reader.room())).poll(cx)
    }

    fn bytes_max(&self) -> usize {
        if self.conn.is_authenticated() {
            self.sockets.message_bytes_max
        } else {
            self.sockets.unauthenticated_bytes_max
        }
    }

    fn take(&mut self, incoming: Incoming) {
        match incoming {
            Incoming::Message(frame) => self.message(&frame),
            Incoming::Ping(payload) => self.outbox.push(Kind::Pong, payload),
            Incoming::Pong => {}
            Incoming::Close(code) => {
                let payload = code.map_or_else(Vec::new, |code| close_payload(code, ""));
                self.outbox.push(Kind::Close, payload);
                self.ended = Some(Ended::Closed);
            }
        }
    }

    fn message(&mut self, frame: &Frame) {
        self.sockets.metrics.socket_message_in();
        match decode_client(frame, self.conn.serialization()) {
            Ok(mut message) => {
                self.rounded = rounded(&mut message, frame);
                if let ClientMessage::Authenticate(authenticate) = &mut message {
                    let asked = self.asked.take().map(|asked| *asked);
                    authenticate.protocol = authenticate.protocol.take().or(asked);
                    match requested_bytes(frame) {
                        Ok(Some(bytes)) => self.conn.set_bytes_encoding(bytes),
                        Ok(None) => {}
                        Err(message) => return self.conn.auth_refused(message),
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
        if self.ended.is_none() {
            self.close(violation.close_code(), violation.reason());
        }
    }

    fn close(&mut self, code: u16, reason: &str) {
        self.outbox.push(Kind::Close, close_payload(code, reason));
        self.ended = Some(Ended::Closed);
    }

    fn done(&mut self, done: Done) {
        match done {
            Done::Authenticated(result) => self.proved(result),
            Done::Loaded(loaded) => self.conn.loaded(loaded, Timestamp::now()),
            Done::Answered(Answered { frame, unsent }) => {
                self.conn.send(frame);
                // Nothing was in its way: the socket was not congested.
                self.drain(CONGESTED_BYTES);
                self.outbox.keep(unsent);
            }
            Done::Panicked => {
                self.sockets.metrics.panicked();
                tracing::error!("a job of a socket panicked");
                self.close(close::INTERNAL, "internal error");
            }
        }
    }

    /// Does what the connection wants, until so many bytes wait to leave.
    fn drain(&mut self, bytes_max: usize) {
        while self.ended.is_none()
            && self.outbox.bytes() < bytes_max
            && let Some(output) = self.conn.poll_output()
        {
            self.carry_out(output);
        }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Send(frame) => self.send(frame, self.conn.compression()),
            Output::SendPlain(frame) => self.send(frame, Compression::None),
            Output::Authenticate(credentials) => self.authenticate(credentials),
            Output::Recheck(user) => self.recheck(&user),
            Output::Load(job) => self.jobs.load(job, Arc::clone(&self.sockets.loads)),
            Output::Query(query) => self.query(query),
            Output::RefuseQuery { id, error } => {
                let serialization = self.conn.serialization();
                let frame = refuse(&self.sockets.statements, id, error, serialization);
                self.send(frame, self.conn.compression());
            }
            Output::Ping => self.outbox.push(Kind::Ping, Vec::new()),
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
                self.outbox.push(Kind::Binary, bytes);
            }
            (None, Frame::Text(text)) => self.outbox.push(Kind::Text, text.into_bytes()),
        }
    }

    fn authenticate(&mut self, credentials: Credentials) {
        match credentials {
            Credentials::Jwt { token } if self.sockets.auth.is_of_provider(&token) => {
                let auth = Arc::clone(&self.sockets.auth);
                self.jobs
                    .login(async move { auth.proof_of_bearer(&token).await });
            }
            Credentials::Jwt { token } => self.proved(self.sockets.auth.proof_of_token(&token)),
            Credentials::Basic { username, password } => {
                let (auth, from) = (Arc::clone(&self.sockets.auth), self.address);
                self.jobs
                    .login(async move { auth.proof_of_password(&username, &password, from).await });
            }
        }
    }

    fn proved(&mut self, proof: Result<Proof, Failure>) {
        match proof {
            Ok(proof) => {
                let identity = self.rest_on(proof);
                self.conn.authenticated(identity);
            }
            // Clients give up on credentials that are refused; these could not be looked at.
            Err(failure) if failure.error.code == ErrorCode::StorageUnavailable => {
                self.close(close::TRY_AGAIN, &failure.error.message);
            }
            Err(failure) => self.conn.auth_refused(&failure.error.message),
        }
    }

    /// From here on the socket ends with what the proof does.
    fn rest_on(&mut self, proof: Proof) -> Identity {
        if self.sponsor.is_some() || proof.sponsor.is_some() {
            let account = proof.sponsor.as_ref().map(|sponsor| sponsor.user.clone());
            self.conn.rest_on(account, proof.cut_off_at);
        }
        self.session = proof.session;
        self.sponsor = proof.sponsor;
        proof.identity
    }

    fn query(&mut self, query: Query) {
        let Some(caller) = self.conn.caller().cloned() else {
            return;
        };
        let statements = self.sockets.statements.clone();
        let serialization = self.conn.serialization();
        let presence = self.presence.get_or_insert_with(|| {
            Presence::new(Arc::clone(&self.sockets.engine), Handle::current())
        });
        self.jobs.query(answer(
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

/// The `bytes` field of an `authenticate` message. It is read separately because the message's type is a released API that
/// cannot gain fields. The first `authenticate` is always JSON text.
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

/// Parameters of a query that are not what was written; those of a subscription become it. MessagePack has what its
/// writer had.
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

/// The time from now to `deadline`, by the clock of this machine.
fn until(deadline: Timestamp) -> Duration {
    let micros = deadline.0.saturating_sub(Timestamp::now().0);
    Duration::from_micros(u64::try_from(micros).unwrap_or(0)).clamp(ALARM_MIN, NEVER)
}
