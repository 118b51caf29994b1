//! The simulated network. A connection is a pair of pipes that deliver bytes in order after a random delay, as TCP does.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::random;
use super::runtime::{Sleep, now, sleep};

/// The interval at which a connection attempt is repeated while the other host is unreachable.
const CONNECT_RETRY: Duration = Duration::from_millis(200);

/// The unit in which bytes arrive if the bandwidth is limited. It is the size of a TLS record.
const PACKET_BYTES: usize = 16 << 10;

/// One direction between two hosts: the sender, then the receiver.
pub type Link = (usize, usize);

/// A function that serves an accepted connection.
pub type Listener = Arc<dyn Fn(Stream) + Send + Sync>;

/// The network between all hosts. Cheap to clone.
#[derive(Clone)]
pub struct Network {
    latency_ms: u64,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The pipes whose receiver still exists. Pipes 2n and 2n + 1 are one connection.
    pipes: BTreeMap<u64, Pipe>,
    connections: u64,
    /// The time until which each link delivers nothing.
    blocked_until: BTreeMap<Link, Duration>,
    /// The additional delay of all links, and the time until which it lasts.
    delay: (Duration, Duration),
    listeners: BTreeMap<usize, Listener>,
    /// The rate at which each pipe delivers, if that is limited. The bytes that wait are buffered.
    bytes_per_second: Option<u32>,
}

/// One direction of a connection.
struct Pipe {
    link: Link,
    /// The bytes in flight, with their arrival times. An empty chunk is the end of the stream.
    chunks: VecDeque<(Duration, Bytes)>,
    is_reset: bool,
    receiver: Option<Waker>,
}

/// One end of a connection.
pub struct Stream {
    network: Network,
    /// The pipe from which this end reads.
    pipe: u64,
    timer: Option<Sleep>,
}

impl Network {
    pub fn new(latency_ms: u64) -> Self {
        let state = Arc::default();
        Self { latency_ms, state }
    }

    pub fn listen(&self, host: usize, listener: Listener) {
        self.state.lock().listeners.insert(host, listener);
    }

    /// Refuses further connections to the host.
    pub fn close_port(&self, host: usize) {
        // The listener is dropped without the lock, because it may own connections.
        let _listener = self.state.lock().listeners.remove(&host);
    }

    /// Holds back everything on the link until the given time.
    pub fn block(&self, link: Link, until: Duration) {
        let mut state = self.state.lock();
        let blocked_until = state.blocked_until.entry(link).or_default();
        *blocked_until = until.max(*blocked_until);
    }

    pub fn delay(&self, one_way: Duration, until: Duration) {
        self.state.lock().delay = (one_way, until);
    }

    pub fn limit_bandwidth(&self, bytes_per_second: u32) {
        self.state.lock().bytes_per_second = Some(bytes_per_second);
    }

    /// Ends all blocks and delays.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        (state.blocked_until, state.delay) = Default::default();
        state
            .pipes
            .values_mut()
            .filter_map(|pipe| pipe.receiver.take())
            .for_each(Waker::wake);
    }

    fn latency(&self) -> Duration {
        let (delay, until) = self.state.lock().delay;
        random::latency(self.latency_ms) + if now() < until { delay } else { Duration::ZERO }
    }

    /// Breaks the connections of a host, and discards their bytes in flight. An end that is behind a blocked link finds
    /// out only when the block ends.
    pub fn reset_connections(&self, host: usize) {
        let mut state = self.state.lock();
        for pipe in state.pipes.values_mut() {
            if pipe.link.0 == host || pipe.link.1 == host {
                pipe.chunks.clear();
                pipe.push(now() + random::latency(self.latency_ms), Bytes::new());
                pipe.is_reset = true;
            }
        }
    }

    pub async fn connect(&self, from: usize, to: usize) -> io::Result<Stream> {
        // TCP and TLS take a round trip each.
        sleep(self.latency() * 4).await;
        while self.is_blocked((from, to)) || self.is_blocked((to, from)) {
            sleep(CONNECT_RETRY).await;
        }
        let listener = self.state.lock().listeners.get(&to).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let [own, other] = self.open([(to, from), (from, to)]);
        listener(other);
        Ok(own)
    }

    fn is_blocked(&self, link: Link) -> bool {
        let state = self.state.lock();
        state
            .blocked_until
            .get(&link)
            .is_some_and(|until| *until > now())
    }

    fn open(&self, links: [Link; 2]) -> [Stream; 2] {
        let mut state = self.state.lock();
        state.connections += 1;
        [0, 1].map(|end: usize| {
            let id = state.connections * 2 + end as u64;
            let pipe = Pipe {
                link: links[end],
                chunks: VecDeque::new(),
                is_reset: false,
                receiver: None,
            };
            state.pipes.insert(id, pipe);
            Stream {
                network: self.clone(),
                pipe: id,
                timer: None,
            }
        })
    }
}

impl Pipe {
    fn push(&mut self, arrival: Duration, bytes: Bytes) {
        self.chunks.push_back((arrival, bytes));
        if let Some(receiver) = self.receiver.take() {
            receiver.wake();
        }
    }
}

impl Stream {
    fn send(&self, bytes: Bytes) {
        let arrival = now() + self.network.latency();
        let mut state = self.network.state.lock();
        let rate = state.bytes_per_second.filter(|_| !bytes.is_empty());
        match (state.pipes.get_mut(&(self.pipe ^ 1)), rate) {
            (None, _) => {}
            (Some(pipe), None) => pipe.push(arrival, bytes),
            (Some(pipe), Some(rate)) => {
                for packet in bytes.chunks(PACKET_BYTES) {
                    let last = pipe.chunks.back().map(|(last, _)| *last);
                    let start = last.unwrap_or_default().max(arrival);
                    let duration = Duration::from_secs(packet.len() as u64) / rate;
                    pipe.push(start + duration, bytes.slice_ref(packet));
                }
            }
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        let mut guard = stream.network.state.lock();
        let state = &mut *guard;
        let pipe = state.pipes.get_mut(&stream.pipe).unwrap();
        let Some((arrival, bytes)) = pipe.chunks.front_mut() else {
            pipe.receiver = Some(context.waker().clone());
            return Poll::Pending;
        };
        let due = state
            .blocked_until
            .get(&pipe.link)
            .map_or(*arrival, |until| (*arrival).max(*until));
        if due > now() {
            pipe.receiver = (due > *arrival).then(|| context.waker().clone());
            ready!(Pin::new(stream.timer.insert(sleep(due - now()))).poll(context));
        }
        if pipe.is_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if !bytes.is_empty() {
            buffer.put_slice(&bytes.split_to(bytes.len().min(buffer.remaining())));
            if bytes.is_empty() {
                pipe.chunks.pop_front();
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    /// Sometimes takes only a part of the bytes, so that a connection can break within a frame.
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let length = if random::one_in(16) {
            bytes.len().div_ceil(2)
        } else {
            bytes.len()
        };
        if length > 0 {
            self.send(Bytes::copy_from_slice(&bytes[..length]));
        }
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(Bytes::new());
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.send(Bytes::new());
        self.network.state.lock().pipes.remove(&self.pipe);
    }
}
