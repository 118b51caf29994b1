//! Sends an HTTP request to the servers in turn, as [`Failover`] decides.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use kalam_link_core::http::failover::{
    Failover, Failure, HEALTH_CHECK_INTERVAL_MS, HEALTH_CHECK_TIMEOUT_MS, LEADER_HEADER, Next,
    PreferredServer, Repeat,
};
use kalam_link_core::http::{HttpRequest, Method};
use kalam_link_core::time::Millis;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Body, RequestBuilder, Response, StatusCode};
use rustls::ClientConfig;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::http::millis;
use crate::query_stream::StreamFormat;

// Effectively no limit. A stream has its own idle timeout instead.
const STREAM_TIMEOUT: Duration = Duration::from_hours(24 * 365);
// The server's limit for receiving a file.
const UPLOAD_TIMEOUT: Duration = Duration::from_hours(1);

/// The connect and request timeouts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    pub connect: Duration,
    pub request: Duration,
}

/// The HTTP connections to the servers of one database.
#[derive(Debug)]
pub(crate) struct HttpTransport {
    client: reqwest::Client,
    /// The servers' base URLs. There is at least one.
    pub addresses: Vec<String>,
    preferred: Mutex<PreferredServer>,
    created_at: Instant,
    was_reached: AtomicBool,
    pub timeouts: Timeouts,
}

/// An HTTP response.
pub(crate) struct Reply {
    pub address: String,
    pub status: u16,
    /// The `X-Request-ID` header.
    pub request_id: Option<String>,
    /// Empty if there is a `stream`.
    pub body: Vec<u8>,
    /// The unread response, if it has the requested streaming format.
    pub stream: Option<Response>,
    /// The error of an earlier attempt that may have been executed.
    pub earlier: Option<Error>,
}

/// The kind of response body that the caller reads as a stream.
#[derive(Clone, Copy)]
pub(crate) enum Streaming {
    Rows(StreamFormat),
    File,
}

/// The result of one attempt, and the failure if another server may do better.
type Attempt = (Result<Reply, Error>, Option<Failure>);

impl HttpTransport {
    pub fn new(
        addresses: Vec<String>,
        timeouts: Timeouts,
        tls: ClientConfig,
    ) -> Result<Self, Error> {
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .connect_timeout(timeouts.connect)
            .timeout(timeouts.request)
            .tcp_nodelay(true)
            // The WebSocket uses no proxy either, and a token must be sent only to its own server.
            .no_proxy()
            .redirect(Policy::none())
            .build()
            .map_err(|error| Error::Setup(Arc::new(error)))?;
        Ok(Self {
            client,
            addresses,
            preferred: Mutex::default(),
            created_at: Instant::now(),
            was_reached: AtomicBool::new(false),
            timeouts,
        })
    }

    /// Returns the URL of the server that the next request tries first.
    pub fn address(&self) -> &str {
        &self.addresses[self.preferred().index]
    }

    /// Returns whether any server has responded, which tells an outage from a wrong URL.
    pub fn was_reached(&self) -> bool {
        self.was_reached.load(Ordering::Relaxed)
    }

    fn preferred(&self) -> MutexGuard<'_, PreferredServer> {
        self.preferred
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Millis {
        Millis(millis(self.created_at.elapsed()))
    }

    /// Sends the request that `request` builds for a server's URL, and fails over as far as `repeat` allows.
    pub async fn send(
        &self,
        repeat: Repeat,
        streaming: Option<Streaming>,
        request: impl Fn(&str) -> HttpRequest,
    ) -> Result<Reply, Error> {
        let prepare = |base: &str| self.prepare(request(base));
        self.send_prepared(repeat, streaming, prepare).await
    }

    /// Works like [`send`](Self::send), with an Arrow IPC stream as the body.
    pub async fn send_arrow(
        &self,
        repeat: Repeat,
        stream: &Bytes,
        request: impl Fn(&str) -> HttpRequest,
    ) -> Result<Reply, Error> {
        let prepare = |base: &str| {
            let prepared = self.prepare(request(base)).body(stream.clone());
            prepared.header(CONTENT_TYPE, StreamFormat::Arrow.content_type())
        };
        self.send_prepared(repeat, None, prepare).await
    }

    async fn send_prepared(
        &self,
        repeat: Repeat,
        streaming: Option<Streaming>,
        request: impl Fn(&str) -> RequestBuilder,
    ) -> Result<Reply, Error> {
        let (servers, first) = (self.addresses.len(), self.preferred().index);
        let mut failover =
            Failover::<Result<Reply, Error>>::new(servers, first, repeat, self.now());
        loop {
            let address = &self.addresses[failover.server()];
            let health = if failover.needs_health_check() {
                self.check_health(address).await
            } else {
                Ok(())
            };
            let is_watched = failover.has_alternative();
            let (result, failure) = match health {
                Ok(()) => tokio::select! {
                    biased;
                    attempt = self.attempt(address, request(address), streaming) => attempt,
                    error = self.until_unresponsive(address), if is_watched => {
                        (Err(unreachable(address, error)), Some(Failure::Interrupted))
                    }
                },
                Err(error) => (Err(unreachable(address, error)), Some(Failure::Unreachable)),
            };
            let timeout = result.is_err().then_some(Failure::Interrupted);
            self.preferred()
                .record(&failover, failure.or(timeout), self.now());
            let Some(failure) = failure else {
                let earlier = failover.undecided().map(|earlier| match earlier {
                    Ok(reply) => Reply::failure(reply, "the server is unavailable"),
                    Err(error) => Error::clone(error),
                });
                return result.map(|reply| Reply { earlier, ..reply });
            };
            tracing::debug!(%address, ?failure, "server is unavailable");
            match failover.fail(failure, result, self.now()) {
                Next::Retry { pause_ms } => sleep(Duration::from_millis(pause_ms)).await,
                Next::GiveUp(result) => return result,
            }
        }
    }

    /// Sends a streamed body to one server. There is no failover, because the body cannot be read again.
    pub async fn upload(
        &self,
        address: &str,
        request: HttpRequest,
        body: Body,
    ) -> Result<Reply, Error> {
        let timeout = UPLOAD_TIMEOUT.saturating_add(self.timeouts.request);
        let prepared = self.prepare(request).body(body).timeout(timeout);
        let prepared = prepared.header(CONTENT_TYPE, "application/octet-stream");
        match self.exchange(address, prepared, None).await {
            Err(error) if error.is_timeout() && !error.is_connect() => Err(Error::Timeout {
                timeout_ms: millis(timeout),
            }),
            result => result.map_err(|error| unreachable(address, error)),
        }
    }

    async fn attempt(
        &self,
        address: &str,
        request: RequestBuilder,
        streaming: Option<Streaming>,
    ) -> Attempt {
        let timeout = self.timeouts.request;
        let exchange = tokio::time::timeout(timeout, self.exchange(address, request, streaming));
        match exchange.await {
            Ok(Ok(reply)) => {
                let failure = Failure::of_response(reply.status, &reply.body);
                (Ok(reply), failure)
            }
            Ok(Err(error)) if error.is_connect() => {
                (Err(unreachable(address, error)), Some(Failure::Unreachable))
            }
            Ok(Err(error)) if !error.is_timeout() => {
                (Err(unreachable(address, error)), Some(Failure::Interrupted))
            }
            // The application does not want to wait any longer.
            Ok(Err(_)) | Err(_) => {
                let timeout_ms = millis(timeout);
                (Err(Error::Timeout { timeout_ms }), None)
            }
        }
    }

    async fn exchange(
        &self,
        address: &str,
        mut prepared: RequestBuilder,
        streaming: Option<Streaming>,
    ) -> Result<Reply, reqwest::Error> {
        if streaming.is_some() {
            prepared = prepared.timeout(STREAM_TIMEOUT);
        }
        if let Some(Streaming::Rows(format)) = streaming {
            prepared = prepared.header(ACCEPT, HeaderValue::from_static(format.content_type()));
        }
        let response = prepared.send().await?;
        self.was_reached.store(true, Ordering::Relaxed);
        let status = response.status();
        if let Some(Ok(leader)) = response
            .headers()
            .get(LEADER_HEADER)
            .map(HeaderValue::to_str)
        {
            self.preferred()
                .follow_hint(leader, &self.addresses, self.now());
        }
        let is_stream = match (streaming, response.headers().get(CONTENT_TYPE)) {
            (Some(Streaming::Rows(format)), Some(kind)) => kind == format.content_type(),
            (Some(Streaming::File), _) => status == StatusCode::OK,
            _ => false,
        };
        let request_id = (response.headers().get("x-request-id"))
            .and_then(|id| Some(id.to_str().ok()?.to_owned()));
        let (body, stream) = if is_stream && status.is_success() {
            (Vec::new(), Some(response))
        } else {
            (Vec::from(response.bytes().await?), None)
        };
        Ok(Reply {
            address: address.to_owned(),
            status: status.as_u16(),
            request_id,
            body,
            stream,
            earlier: None,
        })
    }

    /// Completes when a health check times out. A refused connection does not count, because a server that is shutting
    /// down still finishes the requests in flight.
    async fn until_unresponsive(&self, address: &str) -> reqwest::Error {
        loop {
            sleep(Duration::from_millis(HEALTH_CHECK_INTERVAL_MS)).await;
            if let Err(error) = self.check_health(address).await
                && error.is_timeout()
            {
                return error;
            }
        }
    }

    /// Succeeds if the server responds at all.
    async fn check_health(&self, address: &str) -> Result<(), reqwest::Error> {
        let request = self
            .prepare(HttpRequest::health(address))
            .timeout(Duration::from_millis(HEALTH_CHECK_TIMEOUT_MS));
        request.send().await?.bytes().await.map(drop)
    }

    fn prepare(&self, request: HttpRequest) -> RequestBuilder {
        let mut prepared = match request.method {
            Method::Get => self.client.get(request.url),
            Method::Post => self.client.post(request.url),
        };
        if let Some(authorization) = request.authorization {
            prepared = prepared.header(AUTHORIZATION, authorization);
        }
        if let Some(body) = request.body {
            prepared = prepared
                .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
                .body(body);
        }
        prepared
    }
}

fn unreachable(address: &str, error: reqwest::Error) -> Error {
    Error::Unreachable {
        address: address.to_owned(),
        // The error already includes the URL.
        source: Arc::new(error.without_url()),
    }
}
