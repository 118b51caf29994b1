//! A connection that sends and receives whole messages.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use super::link::Channel;
use crate::environment::{Environment, timeout};
use crate::error::invalid_data;
use crate::records;

/// The maximum size of a message. It is far above the limits on commands and results.
pub(super) const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// The message size above which the buffer is freed after use, so that idle connections hold little memory.
const KEPT_BUFFER_BYTES: usize = 256 << 10;

/// A sequence of records in each direction.
pub(crate) enum Connection<S> {
    /// A stream of its own, on which each record follows its length.
    Dedicated(Box<Framed<S, LengthDelimitedCodec>>),
    Multiplexed(Channel),
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub fn new(stream: S) -> Self {
        let framed = LengthDelimitedCodec::builder()
            .max_frame_length(MESSAGE_BYTES_MAX)
            .new_framed(stream);
        Self::Dedicated(Box::new(framed))
    }

    /// Sends a message. If the future is dropped, the connection must be dropped too.
    pub fn send<T: Serialize>(
        &mut self,
        message: &T,
    ) -> impl Future<Output = io::Result<()>> + use<'_, S, T> {
        let message = records::encode(message);
        async move {
            let framed = match self {
                Self::Multiplexed(channel) => return channel.send(message).await,
                Self::Dedicated(framed) => framed,
            };
            let is_large = message.len() > KEPT_BUFFER_BYTES;
            framed.send(Bytes::from(message)).await?;
            if is_large {
                *framed.write_buffer_mut() = BytesMut::new();
            }
            Ok(())
        }
    }

    /// Receives a message. Dropping the future loses nothing.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        records::decode(&self.receive_encoded().await?)
    }

    async fn receive_encoded(&mut self) -> io::Result<Bytes> {
        let framed = match self {
            Self::Multiplexed(channel) => return channel.receive().await,
            Self::Dedicated(framed) => framed,
        };
        let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed");
        let message = framed.next().await.ok_or_else(closed)??;
        if message.len() > KEPT_BUFFER_BYTES {
            *framed.read_buffer_mut() = BytesMut::from(&framed.read_buffer()[..]);
        }
        Ok(message.freeze())
    }

    /// Waits until the connection closes. Use it only while no message is expected.
    pub async fn closed(&mut self) {
        let _ = self.receive_encoded().await;
    }

    /// Returns the stream of a dedicated connection, including the bytes that have arrived after the last message.
    pub fn into_stream(self) -> io::Result<impl AsyncRead + AsyncWrite + Unpin + use<S>> {
        let Self::Dedicated(framed) = self else {
            return Err(invalid_data("a channel cannot become a stream"));
        };
        let parts = framed.into_parts();
        let (reader, writer) = tokio::io::split(parts.io);
        Ok(tokio::io::join(
            io::Cursor::new(parts.read_buf.to_vec()).chain(reader),
            writer,
        ))
    }

    /// Returns whether an idle connection may be used again.
    pub fn is_reusable(&mut self) -> bool {
        !matches!(self, Self::Multiplexed(channel) if channel.is_retired())
            && self.closed().now_or_never().is_none()
    }
}

/// Time limits that apply to a lack of progress, so that a large message can cross a slow network.
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Connection<S> {
    /// Works like [`send`](Self::send), but fails after a period of `stall_max` without progress.
    pub async fn send_unless_stalled<E: Environment>(
        &mut self,
        message: &(impl Serialize + Sync),
        stall_max: Duration,
    ) -> io::Result<()> {
        let mut progress = self.progress();
        let mut sent = timeout::<E, _>(stall_max, self.send(message)).await;
        loop {
            if let Some(sent) = sent {
                return sent;
            }
            self.check_progress(&mut progress)?;
            sent = timeout::<E, _>(stall_max, self.flush()).await;
        }
    }

    /// Works like [`receive`](Self::receive), but fails after a period of `stall_max` without progress.
    pub async fn receive_unless_stalled<E: Environment, T: DeserializeOwned>(
        &mut self,
        stall_max: Duration,
    ) -> io::Result<T> {
        let mut progress = self.progress();
        loop {
            if let Some(message) = timeout::<E, _>(stall_max, self.receive_encoded()).await {
                return records::decode(&message?);
            }
            self.check_progress(&mut progress)?;
        }
    }

    /// Continues a send whose future was dropped.
    async fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Multiplexed(channel) => channel.flush().await,
            Self::Dedicated(framed) => futures::SinkExt::<Bytes>::flush(&mut **framed).await,
        }
    }

    /// Returns a number that changes while a large message is being transferred.
    fn progress(&self) -> u64 {
        match self {
            Self::Multiplexed(channel) => channel.progress(),
            Self::Dedicated(framed) => {
                (framed.read_buffer().len() + framed.write_buffer().len()) as u64
            }
        }
    }

    fn check_progress(&self, last: &mut u64) -> io::Result<()> {
        let progress = self.progress();
        if std::mem::replace(last, progress) == progress {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }
}
