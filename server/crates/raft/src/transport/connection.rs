//! A connection that sends and receives whole messages.

use std::io;

use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use crate::records;

/// The maximum size of a frame. It is far above the limits on commands and results.
const FRAME_BYTES_MAX: usize = 1 << 30;

/// The frame size above which the buffer is freed after use, so that idle connections hold little memory.
const KEPT_BUFFER_BYTES: usize = 256 << 10;

/// A stream of length-prefixed records.
pub(crate) struct Connection<S>(Framed<S, LengthDelimitedCodec>);

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub fn new(stream: S) -> Self {
        Self(
            LengthDelimitedCodec::builder()
                .max_frame_length(FRAME_BYTES_MAX)
                .new_framed(stream),
        )
    }

    /// Sends a message. If the future is dropped, the connection must be dropped too.
    pub fn send<T: Serialize>(
        &mut self,
        message: &T,
    ) -> impl Future<Output = io::Result<()>> + use<'_, S, T> {
        let frame = Bytes::from(records::encode(message));
        async move {
            let is_large = frame.len() > KEPT_BUFFER_BYTES;
            self.0.send(frame).await?;
            if is_large {
                *self.0.write_buffer_mut() = BytesMut::new();
            }
            Ok(())
        }
    }

    /// Receives a message. Dropping the future loses nothing.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed");
        let frame = self.0.next().await.ok_or_else(closed)??;
        if frame.len() > KEPT_BUFFER_BYTES {
            *self.0.read_buffer_mut() = BytesMut::from(&self.0.read_buffer()[..]);
        }
        records::decode(&frame)
    }

    /// Waits until the connection closes. Use it only while no message is expected.
    pub async fn closed(&mut self) {
        self.0.next().await;
    }

    /// Returns the stream, including the bytes that have arrived after the last message.
    pub fn into_stream(self) -> impl AsyncRead + AsyncWrite + Unpin + use<S> {
        let parts = self.0.into_parts();
        let (reader, writer) = tokio::io::split(parts.io);
        tokio::io::join(
            io::Cursor::new(parts.read_buf.to_vec()).chain(reader),
            writer,
        )
    }

    /// Returns whether an idle connection is still open, as far as is known.
    pub fn is_open(&mut self) -> bool {
        self.closed().now_or_never().is_none()
    }
}
