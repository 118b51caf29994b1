//! [`Link`], which multiplexes channels of messages over one stream.
//!
//! A frame is a channel number, a [`FrameType`], a length and a payload. The frames that are queued during a write share the next
//! system call. Large messages take turns in parts, so that they do not delay other channels.
//!
//! There is no flow control, because every protocol on a channel limits its own messages in flight. The link therefore never stops
//! reading, and a group that waits for another cannot block it (I21).
//!
//! A sender cannot see how far a message has come, because buffers on the way can hold megabytes. The receiver of a *slow transfer*,
//! a message that takes longer than a keepalive interval, therefore reports its progress in the keepalive frames.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Notify;

use super::connection::MESSAGE_BYTES_MAX;
use crate::environment::{Environment, sleep};
use crate::error::invalid_data;

const HEADER_BYTES: usize = 7;
const PAYLOAD_BYTES_MAX: usize = 32 << 10;

/// The number of unread messages at which a channel is closed. No protocol has this many in flight.
const UNREAD_MESSAGES_MAX: usize = 256;

/// The interval of keepalive frames on an idle link. Silence is counted in intervals, so a pause of this process is no silence.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
const SILENT_INTERVALS_MAX: u32 = 4;

/// The meaning of a frame's payload.
#[derive(Clone, Copy)]
enum FrameType {
    /// The greeting of a new channel.
    Open,
    /// A part of a message that continues.
    Part,
    /// A message, or its last part.
    Message,
    /// Nothing, or the reason why the greeting was rejected.
    Close,
    /// Nothing, or one byte if a slow transfer has advanced.
    Keepalive,
}

impl FrameType {
    const ALL: [Self; 5] = [
        Self::Open,
        Self::Part,
        Self::Message,
        Self::Close,
        Self::Keepalive,
    ];
}

/// One end of a multiplexed stream.
pub(crate) struct Link {
    state: Mutex<LinkState>,
    has_output: Notify,
    has_read: AtomicBool,
    has_written: AtomicBool,
    is_retired: AtomicBool,
    /// A counter that increases while a slow transfer in either direction advances.
    progress: AtomicU64,
}

#[derive(Default)]
struct LinkState {
    channels: BTreeMap<u32, ChannelState>,
    /// The two ends number their channels with even and odd numbers.
    last_number: u32,
    /// The frames for the next write.
    output: Vec<u8>,
    /// The channels that are sending a large message, in the order of their turns.
    turns: VecDeque<u32>,
    is_closed: bool,
}

#[derive(Default)]
struct ChannelState {
    unread: VecDeque<Bytes>,
    /// The parts of the message that is arriving.
    incomplete: BytesMut,
    /// The length of `incomplete` at the last keepalive interval, or zero if that was another message.
    incomplete_before: usize,
    /// The rest of the large message that is being sent.
    unsent: Bytes,
    /// The payload of the other end's `Close` frame, once the channel is closed.
    closed: Option<Bytes>,
    waker: Option<Waker>,
}

/// A sequence of messages in each direction. Dropping it closes it.
pub(crate) struct Channel {
    link: Arc<Link>,
    number: u32,
}

impl Link {
    pub fn new(is_dialer: bool) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(LinkState {
                last_number: is_dialer.into(),
                ..LinkState::default()
            }),
            has_output: Notify::new(),
            has_read: false.into(),
            has_written: false.into(),
            is_retired: false.into(),
            progress: AtomicU64::new(0),
        })
    }

    /// Opens a channel without waiting for the other end. A rejection arrives in place of the first message.
    pub fn open(self: &Arc<Self>, greeting: &[u8]) -> Channel {
        let mut state = self.state.lock();
        let mut number = state.last_number.wrapping_add(2);
        while state.channels.contains_key(&number) {
            number = number.wrapping_add(2);
        }
        let channel = ChannelState {
            closed: state.is_closed.then(Bytes::new),
            ..ChannelState::default()
        };
        state.last_number = number;
        state.channels.insert(number, channel);
        self.queue(&mut state, number, FrameType::Open, greeting);
        Channel {
            link: Arc::clone(self),
            number,
        }
    }

    /// Decides whether idle channels may be used again.
    pub fn set_retired(&self, is_retired: bool) {
        self.is_retired.store(is_retired, Ordering::Relaxed);
    }

    /// Returns a number that changes while a slow transfer advances.
    pub fn progress(&self) -> u64 {
        self.progress.load(Ordering::Relaxed)
    }

    /// Exchanges frames until the stream fails or is silent. `accept` receives each new channel with its greeting. Call
    /// [`close`](Self::close) afterwards.
    pub async fn run<E: Environment>(
        self: &Arc<Self>,
        stream: impl AsyncRead + AsyncWrite,
        accept: impl Fn(Channel, &[u8]),
    ) -> io::Result<()> {
        let (reader, writer) = tokio::io::split(stream);
        tokio::select! {
            biased;
            read = self.read_frames(reader, accept) => read,
            written = self.write_frames(writer) => written,
            () = self.keep_alive::<E>() => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Closes all channels.
    pub fn close(&self) {
        let mut state = self.state.lock();
        (state.is_closed, state.output) = (true, Vec::new());
        state
            .channels
            .values_mut()
            .for_each(|channel| channel.close(Bytes::new()));
    }

    fn queue(&self, state: &mut LinkState, number: u32, frame_type: FrameType, payload: &[u8]) {
        if state.is_closed {
            return;
        }
        if state.output.is_empty() {
            self.has_output.notify_one();
        }
        write_frame(&mut state.output, number, frame_type, payload);
    }

    async fn read_frames(
        self: &Arc<Self>,
        mut reader: impl AsyncRead + Unpin,
        accept: impl Fn(Channel, &[u8]),
    ) -> io::Result<()> {
        let mut input = BytesMut::new();
        loop {
            if input.capacity() - input.len() < PAYLOAD_BYTES_MAX / 8 {
                input.reserve(PAYLOAD_BYTES_MAX);
            }
            if reader.read_buf(&mut input).await? == 0 {
                return Ok(());
            }
            self.has_read.store(true, Ordering::Relaxed);
            while let Some((number, frame_type, payload)) = take_frame(&mut input)? {
                if let FrameType::Open = frame_type {
                    self.state
                        .lock()
                        .channels
                        .insert(number, ChannelState::default());
                    let link = Arc::clone(self);
                    accept(Channel { link, number }, &payload);
                } else if matches!(frame_type, FrameType::Keepalive) && !payload.is_empty() {
                    self.progress.fetch_add(1, Ordering::Relaxed);
                } else if let Some(channel) = self.state.lock().channels.get_mut(&number) {
                    channel.receive(frame_type, payload);
                }
            }
        }
    }

    async fn write_frames(&self, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut frames = Vec::new();
        loop {
            self.has_output.notified().await;
            // The other ready tasks add their frames first.
            tokio::task::yield_now().await;
            while self.state.lock().take_output(&mut frames) {
                self.has_written.store(true, Ordering::Relaxed);
                writer.write_all(&frames).await?;
                writer.flush().await?;
                frames.clear();
            }
            frames.shrink_to(2 * PAYLOAD_BYTES_MAX);
        }
    }

    /// Returns when the other end has been silent for too long.
    async fn keep_alive<E: Environment>(&self) {
        let mut silent_intervals = 0;
        while silent_intervals < SILENT_INTERVALS_MAX {
            sleep::<E>(KEEPALIVE_INTERVAL).await;
            let has_written = self.has_written.swap(false, Ordering::Relaxed);
            let has_advanced = self.state.lock().has_slow_transfer_advanced();
            if has_advanced {
                self.progress.fetch_add(1, Ordering::Relaxed);
                self.queue(&mut self.state.lock(), 0, FrameType::Keepalive, &[1]);
            } else if !has_written {
                self.queue(&mut self.state.lock(), 0, FrameType::Keepalive, &[]);
            }
            let has_read = self.has_read.swap(false, Ordering::Relaxed);
            silent_intervals = if has_read { 0 } else { silent_intervals + 1 };
        }
    }
}

impl LinkState {
    /// Returns whether a message that was arriving at the last call has grown, and is still incomplete.
    fn has_slow_transfer_advanced(&mut self) -> bool {
        let mut has_advanced = false;
        for channel in self.channels.values_mut() {
            let length = channel.incomplete.len();
            let before = std::mem::replace(&mut channel.incomplete_before, length);
            has_advanced |= 0 < before && before < length;
        }
        has_advanced
    }

    /// Swaps the queued frames, and the next part of a large message, with an empty buffer. Returns whether there were any.
    fn take_output(&mut self, frames: &mut Vec<u8>) -> bool {
        std::mem::swap(&mut self.output, frames);
        while let Some(number) = self.turns.pop_front() {
            let Some(channel) = self
                .channels
                .get_mut(&number)
                .filter(|channel| !channel.unsent.is_empty())
            else {
                continue;
            };
            let part = channel
                .unsent
                .split_to(channel.unsent.len().min(PAYLOAD_BYTES_MAX));
            if channel.unsent.is_empty() {
                write_frame(frames, number, FrameType::Message, &part);
                channel.unsent = Bytes::new();
                channel.wake();
            } else {
                write_frame(frames, number, FrameType::Part, &part);
                self.turns.push_back(number);
            }
            break;
        }
        !frames.is_empty()
    }
}

impl ChannelState {
    fn receive(&mut self, frame_type: FrameType, payload: Bytes) {
        let is_full =
            self.unread.len() == UNREAD_MESSAGES_MAX || self.incomplete.len() > MESSAGE_BYTES_MAX;
        match frame_type {
            _ if self.closed.is_some() => {}
            FrameType::Open | FrameType::Keepalive => {}
            FrameType::Close => self.close(payload),
            FrameType::Part | FrameType::Message if is_full => self.close(Bytes::new()),
            FrameType::Part => self.incomplete.put_slice(&payload),
            FrameType::Message => {
                self.incomplete_before = 0;
                self.unread.push_back(if self.incomplete.is_empty() {
                    payload
                } else {
                    self.incomplete.put_slice(&payload);
                    std::mem::take(&mut self.incomplete).freeze()
                });
                self.wake();
            }
        }
    }

    fn close(&mut self, reason: Bytes) {
        self.closed.get_or_insert(reason);
        (self.incomplete, self.unsent) = (BytesMut::new(), Bytes::new());
        self.wake();
    }

    fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Returns the error of a closed channel. It is `ConnectionRefused` if the other end has read no message.
    fn error(&self) -> Option<io::Error> {
        Some(match &self.closed.as_ref()?[..] {
            [] => io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed"),
            reason => io::Error::new(
                io::ErrorKind::ConnectionRefused,
                String::from_utf8_lossy(reason),
            ),
        })
    }
}

impl Channel {
    /// Queues a message. If it is large and the future is dropped, the channel must be dropped too.
    pub async fn send(&mut self, message: Vec<u8>) -> io::Result<()> {
        {
            let mut state = self.link.state.lock();
            let channel = self.state_in(&mut state);
            if let Some(error) = channel.error() {
                return Err(error);
            }
            if message.len() <= PAYLOAD_BYTES_MAX {
                self.link
                    .queue(&mut state, self.number, FrameType::Message, &message);
                return Ok(());
            }
            channel.unsent = message.into();
            state.turns.push_back(self.number);
            self.link.has_output.notify_one();
        }
        self.flush().await
    }

    /// Waits until the link has taken the last part of a large message.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.wait_for(|channel| {
            channel
                .error()
                .map(Err)
                .or(channel.unsent.is_empty().then_some(Ok(())))
        })
        .await
    }

    /// Receives a message. Dropping the future loses nothing.
    pub async fn receive(&mut self) -> io::Result<Bytes> {
        self.wait_for(|channel| {
            channel
                .unread
                .pop_front()
                .map(Ok)
                .or_else(|| channel.error().map(Err))
        })
        .await
    }

    /// Closes a new channel, and tells the other end why none of its messages was read.
    pub fn reject(self, reason: &str) {
        self.close(reason.as_bytes());
    }

    /// Returns the [progress](Link::progress) of the link, because a slow transfer delays all its channels.
    pub fn progress(&self) -> u64 {
        self.link.progress()
    }

    /// Returns whether a better link has replaced this channel's.
    pub fn is_retired(&self) -> bool {
        self.link.is_retired.load(Ordering::Relaxed)
    }

    fn state_in<'a>(&self, state: &'a mut LinkState) -> &'a mut ChannelState {
        state.channels.entry(self.number).or_default()
    }

    async fn wait_for<T>(&self, mut check: impl FnMut(&mut ChannelState) -> Option<T>) -> T {
        poll_fn(|context| {
            let mut state = self.link.state.lock();
            let channel = self.state_in(&mut state);
            check(channel).map_or_else(
                || {
                    channel.waker = Some(context.waker().clone());
                    Poll::Pending
                },
                Poll::Ready,
            )
        })
        .await
    }

    fn close(&self, reason: &[u8]) {
        let mut state = self.link.state.lock();
        if state.channels.remove(&self.number).is_some() {
            self.link
                .queue(&mut state, self.number, FrameType::Close, reason);
        }
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.close(&[]);
    }
}

fn write_frame(output: &mut Vec<u8>, number: u32, frame_type: FrameType, payload: &[u8]) {
    output.put_u32(number);
    output.put_u8(frame_type as u8);
    output.put_u16(u16::try_from(payload.len()).expect("a payload fits into a frame"));
    output.put_slice(payload);
}

/// Removes the first frame from the input, if it is complete.
fn take_frame(input: &mut BytesMut) -> io::Result<Option<(u32, FrameType, Bytes)>> {
    let Some(mut header) = input.get(..HEADER_BYTES) else {
        return Ok(None);
    };
    let (number, frame_type, length) = (
        header.get_u32(),
        header.get_u8(),
        usize::from(header.get_u16()),
    );
    let frame_type = FrameType::ALL
        .get(usize::from(frame_type))
        .ok_or_else(|| invalid_data("a frame has an unknown type"))?;
    if input.len() < HEADER_BYTES + length {
        return Ok(None);
    }
    input.advance(HEADER_BYTES);
    Ok(Some((number, *frame_type, input.split_to(length).freeze())))
}

#[cfg(test)]
mod tests;
