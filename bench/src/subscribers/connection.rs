//! The state machine of one subscriber: it parses received bytes and buffers outgoing ones.

use std::io::{ErrorKind, Write as _};
use std::net::TcpStream;

use hdrhistogram::Histogram;
use kalam_link_core::message::BatchControl;

use super::Progress;
use crate::Failure;
use crate::row_marker::{Marker, count, find, leading_number, now_ns};
use crate::websocket_frame::{self, Side};

/// Message prefixes, exactly as the server serializes them.
const CHANGE: &[u8] = br#"{"type":"change","subscription_id":""#;
const ACK: &[u8] = br#"{"type":"subscription_ack","#;
const BATCH: &[u8] = br#"{"type":"initial_data_batch","#;
const AUTHENTICATED: &[u8] = br#"{"type":"auth_success","#;
const CONTROL: &[u8] = br#""batch_control":"#;

/// Number of bytes at the end of a batch that are searched for `batch_control`.
const CONTROL_BYTES_MAX: usize = 256;

/// The largest buffer capacity that an idle connection keeps.
const KEPT_BYTES: usize = 1_024;

/// The state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Connecting,
    Upgrading,
    Authenticating,
    Loading { left: usize },
    Live,
}

/// Totals over all connections.
pub struct Totals {
    pub latency: Histogram<u64>,
    pub rows: u64,
    pub last_seq: u64,
    pub pings: u64,
    pub sample: Vec<u8>,
}

impl Totals {
    pub fn new() -> Result<Self, Failure> {
        Ok(Self {
            latency: Histogram::new(3)?,
            rows: 0,
            last_seq: u64::MAX,
            pings: 0,
            sample: Vec::new(),
        })
    }
}

/// One subscriber's WebSocket.
pub struct Connection {
    pub stream: TcpStream,
    pub phase: Phase,
    pub started_ns: u64,
    pub changes: u32,
    /// The start of a frame that has not been fully received.
    partial_frame: Vec<u8>,
    /// Outgoing bytes that the socket has not accepted yet.
    out: Vec<u8>,
}

impl Connection {
    pub fn new(stream: TcpStream) -> Self {
        Self {
            stream,
            phase: Phase::Connecting,
            started_ns: now_ns(),
            changes: 0,
            partial_frame: Vec::new(),
            out: Vec::new(),
        }
    }

    pub fn send(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.out.extend_from_slice(bytes);
        self.flush()
    }

    /// Sends text messages.
    pub fn send_messages(&mut self, messages: impl Iterator<Item = String>) -> Result<(), Failure> {
        for message in messages {
            Side::Client.append(&mut self.out, websocket_frame::TEXT, message.as_bytes());
        }
        self.flush()
    }

    /// Writes as much as the socket accepts. A writable event signals when it accepts more.
    pub fn flush(&mut self) -> Result<(), Failure> {
        let mut sent = 0;
        while sent < self.out.len() {
            match (&self.stream).write(&self.out[sent..]) {
                Ok(bytes) => sent += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(format!("cannot write to a socket: {error}").into()),
            }
        }
        self.out.drain(..sent);
        if self.out.is_empty() && self.out.capacity() > KEPT_BYTES {
            self.out = Vec::new();
        }
        Ok(())
    }

    /// Processes received bytes.
    pub fn receive(
        &mut self,
        bytes: &[u8],
        totals: &mut Totals,
        progress: &Progress,
    ) -> Result<(), Failure> {
        if self.partial_frame.is_empty() {
            let taken = self.frames(bytes, totals, progress)?;
            self.partial_frame.extend_from_slice(&bytes[taken..]);
            return Ok(());
        }
        let mut held = std::mem::take(&mut self.partial_frame);
        held.extend_from_slice(bytes);
        let taken = self.frames(&held, totals, progress)?;
        held.drain(..taken);
        if !held.is_empty() || held.capacity() <= KEPT_BYTES {
            self.partial_frame = held;
        }
        Ok(())
    }

    /// Handles all complete frames and returns the number of bytes consumed.
    fn frames(
        &mut self,
        bytes: &[u8],
        totals: &mut Totals,
        progress: &Progress,
    ) -> Result<usize, Failure> {
        let mut taken = 0;
        if self.phase == Phase::Upgrading {
            match websocket_frame::upgraded(bytes)? {
                Some(head) => taken = head,
                None => return Ok(0),
            }
            self.phase = Phase::Authenticating;
        }
        while let Some(received) = websocket_frame::first(&bytes[taken..])? {
            match received.opcode {
                websocket_frame::TEXT if received.payload.starts_with(CHANGE) => {
                    if totals.sample.is_empty() {
                        let whole = &bytes[taken..taken + received.bytes];
                        totals.sample.extend_from_slice(whole);
                    }
                    self.change(received.payload, totals, progress)?;
                }
                websocket_frame::TEXT if websocket_frame::is_bookkeeping(received.payload) => {}
                websocket_frame::TEXT => self.message(received.payload, totals)?,
                websocket_frame::PING => {
                    totals.pings += 1;
                    let mut pong = Vec::new();
                    Side::Client.append(&mut pong, websocket_frame::PONG, received.payload);
                    self.send(&pong)?;
                }
                opcode => {
                    let text = String::from_utf8_lossy(received.payload);
                    return Err(format!("unexpected frame with opcode {opcode}: {text}").into());
                }
            }
            taken += received.bytes;
        }
        Ok(taken)
    }

    fn change(
        &mut self,
        message: &[u8],
        totals: &mut Totals,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let now_ns = now_ns();
        self.changes += 1;
        if let Some(marker) = Marker::find(message) {
            let id = &message[CHANGE.len()..];
            if id.starts_with(b"k") && leading_number(&id[1..]) != Some(marker.target) {
                let text = String::from_utf8_lossy(message);
                return Err(format!("received a change for another subscription: {text}").into());
            }
            totals
                .latency
                .record(now_ns.saturating_sub(marker.sent_ns) / 1_000)?;
        }
        progress.change(now_ns);
        Ok(())
    }

    /// Handles a message of the handshake or of the initial snapshot.
    fn message(&mut self, message: &[u8], totals: &mut Totals) -> Result<(), Failure> {
        if message.starts_with(AUTHENTICATED) && self.phase == Phase::Authenticating {
            self.phase = Phase::Loading { left: 0 };
            return Ok(());
        }
        let about = if message.starts_with(ACK) {
            message
        } else if message.starts_with(BATCH) {
            totals.rows += count(message, br#""_seq":""#) as u64;
            &message[message.len().saturating_sub(CONTROL_BYTES_MAX)..]
        } else {
            return Err(format!("unexpected message: {}", String::from_utf8_lossy(message)).into());
        };
        let control = batch_control(about)?;
        if control.has_more {
            return if message.starts_with(BATCH) {
                Err("the initial rows do not fit in one batch".into())
            } else {
                Ok(())
            };
        }
        if let Some(seq) = control.last_seq_id {
            totals.last_seq = totals.last_seq.min(seq.0);
        }
        match &mut self.phase {
            Phase::Loading { left: 1 } => self.phase = Phase::Live,
            Phase::Loading { left } if *left > 1 => *left -= 1,
            phase => return Err(format!("a subscription started in state {phase:?}").into()),
        }
        Ok(())
    }
}

fn batch_control(message: &[u8]) -> Result<BatchControl, Failure> {
    let at = find(message, CONTROL).ok_or("an initial snapshot without batch_control")?;
    let rest = &message[at + CONTROL.len()..];
    serde_json::Deserializer::from_slice(rest)
        .into_iter()
        .next()
        .ok_or("an empty batch_control")?
        .map_err(Into::into)
}
