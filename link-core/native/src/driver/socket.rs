//! An open WebSocket that sends and receives frames concurrently.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{Sink, SinkExt as _, StreamExt as _};
use kalam_link_core::codec::Frame;
use kalam_link_core::session::ConnectionId;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::{Error as SocketError, Message};

use super::open_socket::Stream;

/// The maximum size of a received message.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 20;

// The timeout of the closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// An open WebSocket and its send queue.
pub(super) struct Socket {
    pub connection: ConnectionId,
    stream: Stream,
    /// Messages that are not written to the stream yet. The driver bounds this queue by taking no commands while it is
    /// full.
    outbox: VecDeque<Message>,
    flush_state: FlushState,
}

/// Whether the stream has unflushed data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlushState {
    Flushed,
    Buffered,
}

/// A received frame, or the end of the connection.
#[derive(Debug)]
pub(super) enum Received {
    Frame(Frame),
    Closed { code: Option<u16>, reason: String },
}

impl Socket {
    pub fn new(connection: ConnectionId, stream: Stream) -> Self {
        Self {
            connection,
            stream,
            outbox: VecDeque::new(),
            flush_state: FlushState::Flushed,
        }
    }

    /// Returns the number of queued messages.
    pub fn waiting(&self) -> usize {
        self.outbox.len()
    }

    /// Queues a frame. It is sent while [`receive`](Self::receive) is awaited.
    pub fn send(&mut self, frame: Frame) {
        self.outbox.push_back(Message::text(frame));
    }

    /// Sends the queued messages and returns the next received frame. This method is cancel safe.
    pub async fn receive(&mut self) -> Received {
        poll_fn(|context| self.poll_receive(context)).await
    }

    /// Sends the queued messages and performs the closing handshake.
    pub async fn close(mut self, code_and_reason: Option<(u16, &'static str)>) {
        let frame = code_and_reason.map(|(code, reason)| CloseFrame {
            code: code.into(),
            reason: reason.into(),
        });
        let handshake = async {
            poll_fn(|context| self.poll_send(context)).await?;
            (*self.stream).close(frame).await?;
            while self.stream.next().await.is_some_and(|item| item.is_ok()) {}
            Ok::<(), SocketError>(())
        };
        // The connection is dropped whether or not the handshake succeeds.
        let _ = timeout(CLOSE_TIMEOUT, handshake).await;
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Received> {
        if let Poll::Ready(Err(error)) = self.poll_send(context) {
            return Poll::Ready(broken(&error));
        }
        loop {
            match ready!(self.stream.poll_next_unpin(context)) {
                Some(Ok(Message::Text(text))) => {
                    return Poll::Ready(Received::Frame(text.as_str().to_owned()));
                }
                Some(Ok(Message::Binary(_))) => {
                    return Poll::Ready(Received::Closed {
                        code: None,
                        reason: "the server sent a binary message".to_owned(),
                    });
                }
                Some(Ok(Message::Close(frame))) => {
                    return Poll::Ready(Received::Closed {
                        code: frame.as_ref().map(|frame| frame.code.into()),
                        reason: frame.map_or_else(String::new, |frame| frame.reason.to_string()),
                    });
                }
                // tungstenite replies to pings itself.
                Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => {}
                Some(Err(error)) => return Poll::Ready(broken(&error)),
                None => {
                    return Poll::Ready(Received::Closed {
                        code: None,
                        reason: "the server closed the connection".to_owned(),
                    });
                }
            }
        }
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<Result<(), SocketError>> {
        while !self.outbox.is_empty() {
            ready!(self.stream.poll_ready_unpin(context))?;
            if let Some(message) = self.outbox.pop_front() {
                self.flush_state = FlushState::Buffered;
                self.stream.start_send_unpin(message)?;
            }
        }
        if self.flush_state == FlushState::Buffered {
            ready!(std::pin::Pin::new(&mut self.stream).poll_flush(context))?;
            self.flush_state = FlushState::Flushed;
        }
        Poll::Ready(Ok(()))
    }
}

fn broken(error: &SocketError) -> Received {
    Received::Closed {
        code: None,
        reason: error.to_string(),
    }
}
