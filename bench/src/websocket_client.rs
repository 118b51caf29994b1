//! A WebSocket client that runs statements as `query` messages.

use std::os::fd::AsRawFd as _;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use crate::Failure;
use crate::row_marker::{find, leading_number};
use crate::websocket_frame::{self, Side};

/// The prefix of a response, up to the digits of its id.
pub const RESPONSE_PREFIX: &str = r#"{"type":"query_result","id":""#;

/// The prefix of a request, up to the digits of its id.
pub const REQUEST_PREFIX: &str = r#"{"type":"query","id":""#;

/// Number of digits in an id.
pub const ID_DIGITS: usize = 4;

/// An authenticated socket.
pub struct Socket {
    stream: TcpStream,
    /// The receive buffer. Bytes from `taken` on have not been processed yet.
    received: Vec<u8>,
    taken: usize,
    out: Vec<u8>,
    /// Whether `progress` messages are returned instead of skipped.
    pub keeps_progress: bool,
}

impl Socket {
    pub async fn connect(port: u16, authorization: &str) -> Result<Self, Failure> {
        let stream = dial(port).await?;
        stream.set_nodelay(true)?;
        let mut socket = Self {
            stream,
            received: Vec::with_capacity(64 * 1_024),
            taken: 0,
            out: Vec::new(),
            keeps_progress: false,
        };
        let request = websocket_frame::upgrade(authorization);
        socket.stream.write_all(request.as_bytes()).await?;
        socket.taken = loop {
            socket.read().await?;
            if let Some(head) = websocket_frame::upgraded(&socket.received)? {
                break head;
            }
        };
        let message = socket.receive().await?;
        if message.starts_with(br#"{"type":"auth_success","#) {
            Ok(socket)
        } else {
            Err("the socket is not authenticated".into())
        }
    }

    /// Buffers a statement. `tail` is the part of the message after the id: the SQL and its parameters.
    pub fn enqueue(&mut self, id: usize, tail: &str) {
        self.enqueue_message(&format!("{REQUEST_PREFIX}{id:0ID_DIGITS$}\",{tail}}}"));
    }

    pub fn enqueue_message(&mut self, message: &str) {
        Side::Client.append(&mut self.out, websocket_frame::TEXT, message.as_bytes());
    }

    /// Sends the buffered messages.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        self.stream.write_all(&self.out).await?;
        self.out.clear();
        Ok(())
    }

    /// Waits for at least one response and collects the ids of all that have arrived. Fails if a statement failed.
    pub async fn read_responses(&mut self, ids: &mut Vec<usize>) -> Result<(), Failure> {
        ids.clear();
        loop {
            while let Some(message) = self.next()? {
                let id = message
                    .strip_prefix(RESPONSE_PREFIX.as_bytes())
                    .and_then(leading_number)
                    .filter(|_| find(message, br#""status":"success""#).is_some())
                    .ok_or_else(|| {
                        format!("statement failed: {}", String::from_utf8_lossy(message))
                    })?;
                ids.push(usize::try_from(id)?);
            }
            if !ids.is_empty() {
                return Ok(());
            }
            self.read().await?;
        }
    }

    /// Runs one statement.
    pub async fn run(&mut self, tail: &str) -> Result<(), Failure> {
        self.enqueue(0, tail);
        self.flush().await?;
        self.read_responses(&mut Vec::new()).await
    }

    /// Runs one statement and returns its response, whether it succeeded or not.
    pub async fn exchange(&mut self, tail: &str) -> Result<Vec<u8>, Failure> {
        self.enqueue(0, tail);
        self.flush().await?;
        self.receive().await
    }

    /// Waits for the next message, and responds to pings meanwhile.
    pub async fn receive(&mut self) -> Result<Vec<u8>, Failure> {
        loop {
            if let Some(message) = self.next()? {
                return Ok(message.to_vec());
            }
            self.flush().await?;
            self.read().await?;
        }
    }

    /// Returns the next message if it is fully buffered. Pongs are sent with the next flush.
    fn next(&mut self) -> Result<Option<&[u8]>, Failure> {
        while let Some(received) = websocket_frame::first(&self.received[self.taken..])? {
            let payload = self.taken + received.bytes - received.payload.len();
            self.taken += received.bytes;
            let is_kept =
                self.keeps_progress && received.payload.starts_with(websocket_frame::PROGRESS);
            match received.opcode {
                websocket_frame::TEXT
                    if websocket_frame::is_bookkeeping(received.payload) && !is_kept => {}
                websocket_frame::TEXT => return Ok(Some(&self.received[payload..self.taken])),
                websocket_frame::PING => Side::Client.append(
                    &mut self.out,
                    websocket_frame::PONG,
                    &self.received[payload..self.taken],
                ),
                websocket_frame::CLOSE => return Err("the server sent a close frame".into()),
                _ => {}
            }
        }
        Ok(None)
    }

    async fn read(&mut self) -> Result<(), Failure> {
        self.received.drain(..self.taken);
        self.taken = 0;
        match self.stream.read_buf(&mut self.received).await? {
            0 => Err("the server closed the socket".into()),
            _ => Ok(()),
        }
    }
}

/// Connects from any free port. Linux tries all even ports first unless the socket has its own range, which takes over a
/// millisecond once 14,000 sockets are open.
async fn dial(port: u16) -> std::io::Result<TcpStream> {
    const IP_LOCAL_PORT_RANGE: libc::c_int = 51;
    // The high half is the upper bound. The system's range still applies.
    let (socket, range) = (TcpSocket::new_v4()?, 0xffff_0000_u32);
    // SAFETY: the descriptor is open, and the pointer is valid for the given length. An older kernel rejects the option,
    // which only costs time.
    unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_IP,
            IP_LOCAL_PORT_RANGE,
            (&raw const range).cast(),
            size_of::<u32>() as libc::socklen_t,
        );
    }
    socket.connect(([127, 0, 0, 1], port).into()).await
}
