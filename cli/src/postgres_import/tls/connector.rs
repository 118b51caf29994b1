//! Adapts rustls to the driver's traits. The crate `tokio-postgres-rustls` would add an X.509 parser, only for channel binding.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use rustls::ClientConfig;
use rustls::pki_types::{AlgorithmIdentifier, ServerName, alg_id};
use sha2::{Digest, Sha256, Sha384, Sha512};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Socket;
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};
use tokio_rustls::{TlsConnector, client};

pub struct Connector {
    tls: TlsConnector,
    host: String,
}

pub struct Stream(client::TlsStream<Socket>);

impl Connector {
    pub fn new(config: ClientConfig) -> Self {
        Self {
            tls: Arc::new(config).into(),
            host: String::new(),
        }
    }
}

impl MakeTlsConnect<Socket> for Connector {
    type Stream = Stream;
    type TlsConnect = Self;
    type Error = io::Error;

    fn make_tls_connect(&mut self, host: &str) -> io::Result<Self> {
        Ok(Self {
            tls: self.tls.clone(),
            host: host.to_owned(),
        })
    }
}

impl TlsConnect<Socket> for Connector {
    type Stream = Stream;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Stream>>;

    fn connect(self, socket: Socket) -> Self::Future {
        Box::pin(async move {
            let name = ServerName::try_from(self.host).map_err(io::Error::other)?;
            self.tls.connect(name, socket).await.map(Stream)
        })
    }
}

impl TlsStream for Stream {
    fn channel_binding(&self) -> ChannelBinding {
        let certificate = self
            .0
            .get_ref()
            .1
            .peer_certificates()
            .and_then(<[_]>::first);
        certificate
            .and_then(|certificate| end_point_hash(certificate))
            .map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

/// Hashes a certificate with the function of its signature (RFC 5929). Returns `None` for other signature algorithms.
fn end_point_hash(der: &[u8]) -> Option<Vec<u8>> {
    let has = |id: AlgorithmIdentifier| der.windows(id.len()).any(|bytes| *bytes == *id);
    if has(alg_id::RSA_PKCS1_SHA256) || has(alg_id::ECDSA_SHA256) {
        Some(Sha256::digest(der).to_vec())
    } else if has(alg_id::RSA_PKCS1_SHA384) || has(alg_id::ECDSA_SHA384) {
        Some(Sha384::digest(der).to_vec())
    } else if has(alg_id::RSA_PKCS1_SHA512) || has(alg_id::ECDSA_SHA512) {
        Some(Sha512::digest(der).to_vec())
    } else {
        None
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
