//! A client's connection, with or without TLS, and the listener that accepts it.
//!
//! A listener with TLS also accepts plain HTTP, but only for the probes. Health checks therefore need neither the CA
//! nor the certificate's host name, and a client with the wrong scheme gets an error that it can read.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::response::Response;
use kalam_engine::cluster::Tunnel;
use kalam_link_core::ErrorCode;
use tokio::io::{AsyncBufRead as _, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::server::TlsStream;

use crate::response::RequestError;
use crate::tls::Tls;

/// The first byte of a TLS handshake record. No HTTP method starts with it.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The HTTP port.
pub struct Listener {
    pub tcp: TcpListener,
    pub tls: Option<Arc<Tls>>,
}

/// The byte stream of one client.
pub enum ClientStream {
    Plain(TcpStream),
    /// Boxed, so that a plain connection does not reserve memory for the TLS state.
    Tls(Box<TlsStream<TcpStream>>),
    /// A WebSocket that another node of the cluster relays.
    Relayed(Box<BufReader<Box<dyn Tunnel>>>),
}

/// The routes that a connection may request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowedRoutes {
    All,
    /// The connection is plain HTTP, but the listener has TLS.
    Probes,
}

impl AllowedRoutes {
    /// Returns the error response if `path` is not allowed.
    #[inline]
    pub fn reject(self, path: &str) -> Option<Response> {
        if self == Self::All || matches!(path, "/livez" | "/readyz") {
            return None;
        }
        let message = "this port requires TLS: use an https:// or wss:// URL";
        Some(RequestError::new(ErrorCode::InvalidInput, message).into_response_for(path))
    }
}

impl ClientStream {
    /// Performs the TLS handshake if the listener has TLS and the client starts one.
    pub async fn open(stream: TcpStream, tls: Option<&Tls>) -> io::Result<(Self, AllowedRoutes)> {
        match tls {
            None => Ok((Self::Plain(stream), AllowedRoutes::All)),
            // Boxed, because the future is large and the connection's task would keep its memory.
            Some(tls) => {
                let opening = Self::open_with_tls(stream, tls);
                Box::pin(tokio::time::timeout(tls.handshake_timeout, opening)).await?
            }
        }
    }

    async fn open_with_tls(stream: TcpStream, tls: &Tls) -> io::Result<(Self, AllowedRoutes)> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first != [HANDSHAKE_RECORD] {
            return Ok((Self::Plain(stream), AllowedRoutes::Probes));
        }
        let stream = tls.handshake(stream).await?;
        Ok((Self::Tls(Box::new(stream)), AllowedRoutes::All))
    }

    /// Returns the TCP connection to the client, if this node has it. With TLS, its bytes are encrypted.
    pub fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Self::Plain(stream) => Some(stream),
            Self::Tls(stream) => Some(stream.get_ref().0),
            Self::Relayed(_) => None,
        }
    }

    /// Waits until a read is likely to make progress, so that the caller needs no buffer before then.
    #[inline]
    pub fn poll_read_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(stream) => stream.poll_read_ready(cx),
            Self::Tls(stream) => Pin::new(stream).poll_fill_buf(cx).map_ok(|_| ()),
            Self::Relayed(stream) => Pin::new(stream).poll_fill_buf(cx).map_ok(|_| ()),
        }
    }

    /// Writes as `poll_write_vectored` does, but returns `Pending` only if a send buffer is full. With TLS, the last
    /// bytes may stay buffered until `poll_flush` succeeds.
    #[inline]
    pub fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Plain(stream) => loop {
                match stream.try_write_vectored(slices) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        ready!(stream.poll_write_ready(cx))?;
                    }
                    result => return Poll::Ready(result),
                }
            },
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Self::Relayed(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
        }
    }
}

impl AsyncRead for ClientStream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Relayed(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for ClientStream {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Relayed(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Self::Relayed(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Self::Relayed(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Relayed(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
