//! Reads and writes the messages of one connection.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use kalam_serving::client_stream::ClientStream;
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};

use crate::protocol::error::sqlstate;
use crate::protocol::frontend::{self, Message, Phase};
use crate::protocol::{Error, Output, Severity};

/// The size of one read. Its buffer is on the stack.
const READ_BYTES: usize = 16 << 10;
/// The amount of output that is sent without waiting for a Sync, and of input that is read during a statement.
pub(super) const BUFFERED_BYTES_MAX: usize = 32 << 10;
/// How long a closing connection tries to deliver its last error.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// A socket with its buffers. All of its methods but `discard` are cancel-safe.
pub(super) struct Transport {
    pub stream: ClientStream,
    pub input: BytesMut,
    pub output: Output,
}

impl Transport {
    pub fn new(stream: ClientStream) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            output: Output::default(),
        }
    }

    pub async fn receive(&mut self, phase: Phase) -> Result<Message, Error> {
        loop {
            if let Some(message) = frontend::decode(&mut self.input, phase)? {
                return Ok(message);
            }
            self.read().await?;
        }
    }

    /// Receives a message of a known size, and does not keep its buffer for later messages.
    pub async fn receive_large(&mut self, phase: Phase, bytes: usize) -> Result<Message, Error> {
        self.input.reserve(bytes + READ_BYTES - self.input.len());
        let message = self.receive(phase).await?;
        self.input = BytesMut::from(&self.input[..]);
        Ok(message)
    }

    /// Skips input without buffering it.
    pub async fn discard(&mut self, mut bytes: usize) -> Result<(), Error> {
        while self.input.len() < bytes {
            bytes -= self.input.len();
            self.input.clear();
            self.read().await?;
        }
        self.input.advance(bytes);
        Ok(())
    }

    /// Reads at least one byte. An empty buffer is released while it waits.
    pub async fn read(&mut self) -> Result<(), Error> {
        let read = poll_fn(|context| {
            if self.input.is_empty() {
                self.input = BytesMut::new();
            }
            let mut space = [const { MaybeUninit::uninit() }; READ_BYTES];
            let mut buffer = ReadBuf::uninit(&mut space);
            let poll = Pin::new(&mut self.stream).poll_read(context, &mut buffer);
            self.input.extend_from_slice(buffer.filled());
            poll.map_ok(|()| buffer.filled().len())
        });
        match read.await.map_err(disconnected)? {
            0 => Err(disconnected(io::ErrorKind::UnexpectedEof.into())),
            _ => Ok(()),
        }
    }

    /// Waits until the client disconnects. That goes unnoticed behind many pipelined messages.
    pub async fn closed(&mut self) -> Error {
        while self.input.len() < BUFFERED_BYTES_MAX {
            if let Err(error) = self.read().await {
                return error;
            }
        }
        std::future::pending().await
    }

    pub fn is_output_full(&self) -> bool {
        self.output.0.len() >= BUFFERED_BYTES_MAX
    }

    pub async fn flush(&mut self) -> Result<(), Error> {
        while !self.output.0.is_empty() {
            match self
                .stream
                .write(&self.output.0)
                .await
                .map_err(disconnected)?
            {
                0 => return Err(disconnected(io::ErrorKind::WriteZero.into())),
                written => self.output.0.advance(written),
            }
        }
        self.output = Output::default();
        self.stream.flush().await.map_err(disconnected)
    }

    /// Sends the reason for closing the connection, unless the client has left.
    pub async fn close(&mut self, reason: Error) {
        self.input = BytesMut::new();
        if reason.code != sqlstate::CONNECTION_FAILURE {
            self.output.report(Severity::Fatal, reason);
        }
        let closing = async {
            self.flush().await?;
            self.stream.shutdown().await.map_err(disconnected)?;
            // Closing a socket with unread input resets the connection, which can discard the error.
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink())
                .await
                .map_err(disconnected)
        };
        let _ = Box::pin(tokio::time::timeout(CLOSE_WAIT_MAX, closing)).await;
    }
}

pub(super) fn disconnected(error: io::Error) -> Error {
    Error::new(sqlstate::CONNECTION_FAILURE, error.to_string())
}
