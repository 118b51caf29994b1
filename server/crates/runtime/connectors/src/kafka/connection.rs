//! A connection to one broker, with one request in flight at a time.

use std::ops::RangeInclusive;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsRequest, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, HeaderVersion as _, Request};
use kalam_segment::address_guard;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::error::Error;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The default `request.timeout.ms` of Kafka's own clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

const RESPONSE_BYTES_MAX: u32 = 64 << 20;

/// The host and port of a broker.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BrokerAddress {
    pub host: String,
    pub port: u16,
}

impl BrokerAddress {
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']);
        ServerName::try_from(host).ok()?;
        Some(Self {
            host: host.to_owned(),
            port: port.parse().ok()?,
        })
    }

    async fn within<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = io::Result<T>>,
    ) -> Result<T, Error> {
        let outcome = tokio::time::timeout(limit, work)
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        outcome.map_err(|cause| Error::Broker {
            broker: self.to_string(),
            cause,
        })
    }
}

impl fmt::Display for BrokerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') {
            write!(f, "[{host}]:{port}")
        } else {
            write!(f, "{host}:{port}")
        }
    }
}

/// A TCP or TLS stream.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for T {}

/// An open connection. It must not be used after a call has failed or was cancelled.
pub(super) struct Connection {
    address: BrokerAddress,
    stream: Box<dyn Stream>,
    versions: Vec<ApiVersion>,
    correlation_id: i32,
}

impl Connection {
    /// Connects, unless the address is forbidden. That also covers the brokers that the metadata names.
    pub async fn open(address: &BrokerAddress, tls: Option<&TlsConnector>) -> Result<Self, Error> {
        let connecting = async {
            let tcp =
                TcpStream::connect(&address_guard::resolve(&address.host, address.port).await?[..])
                    .await?;
            tcp.set_nodelay(true)?;
            let Some(tls) = tls else {
                return Ok(Box::new(tcp) as Box<dyn Stream>);
            };
            let name = ServerName::try_from(address.host.clone()).map_err(io::Error::other)?;
            Ok(Box::new(tls.connect(name, tcp).await?))
        };
        let mut connection = Self {
            stream: address.within(CONNECT_TIMEOUT, connecting).await?,
            address: address.clone(),
            versions: Vec::new(),
            correlation_id: 0,
        };
        connection.versions = connection
            .call(&ApiVersionsRequest::default(), 0)
            .await?
            .api_keys;
        Ok(connection)
    }

    /// Returns the highest of these versions of a request that the broker supports.
    pub fn version<R: Request>(&self, mut versions: RangeInclusive<i16>) -> Result<i16, Error> {
        let offered = self.versions.iter().find(|api| api.api_key == R::KEY);
        let version = offered.and_then(|api| {
            versions.rfind(|version| (api.min_version..=api.max_version).contains(version))
        });
        version
            .ok_or_else(|| self.error(format!("it offers no supported version of API {}", R::KEY)))
    }

    pub async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Error> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some("kalamdb".into()));
        let calling = async {
            let mut frame = vec![0; size_of::<u32>()];
            header
                .encode(&mut frame, R::header_version(version))
                .and_then(|()| request.encode(&mut frame, version))
                .map_err(io::Error::other)?;
            let mut response = exchange(&mut *self.stream, frame, header.correlation_id).await?;
            ResponseHeader::decode(&mut response, R::Response::header_version(version))
                .and_then(|_| R::Response::decode(&mut response, version))
                .map_err(io::Error::other)
        };
        self.address.within(REQUEST_TIMEOUT, calling).await
    }

    pub fn error(&self, problem: impl ToString) -> Error {
        Error::Broker {
            broker: self.address.to_string(),
            cause: io::Error::other(problem.to_string()),
        }
    }
}

/// Sends a frame, whose first four bytes are reserved for its length, and returns the response.
async fn exchange(
    stream: &mut dyn Stream,
    mut frame: Vec<u8>,
    correlation_id: i32,
) -> io::Result<Bytes> {
    let (length, body) = frame.split_at_mut(size_of::<u32>());
    length.copy_from_slice(&(body.len() as u32).to_be_bytes());
    stream.write_all(&frame).await?;
    stream.flush().await?;
    let length = stream
        .read_u32()
        .await
        .map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                io::Error::other("it closed the connection, perhaps because it has stopped, or because TLS or SASL is missing")
            }
            _ => error,
        })?;
    let invalid = || {
        io::Error::other(
            "its response is too large or not in Kafka's protocol: check the port and the option TLS",
        )
    };
    if length > RESPONSE_BYTES_MAX {
        return Err(invalid());
    }
    let mut response = vec![0; length as usize];
    stream.read_exact(&mut response).await?;
    if !response.starts_with(&correlation_id.to_be_bytes()) {
        return Err(invalid());
    }
    Ok(response.into())
}
