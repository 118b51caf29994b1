//! Accepts connections, limits the resources that an unauthenticated peer can use, and shuts connections down
//! gracefully.
//!
//! A connection that is upgraded to a WebSocket still counts as the same connection for limits, metrics and shutdown.

mod spare_connections;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::Either;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::{OnUpgrade, Parts};
use hyper_util::rt::{TokioIo, TokioTimer};
use kalam_serving::admission::{ACCEPT_PAUSE, Admission, ConnectionGuard, set_tcp_options};
use kalam_serving::client_stream::{AllowedRoutes, ClientStream, Listener};
use kalam_serving::config::ServerConfig;
use kalam_serving::metrics::Metrics;
use kalam_serving::shutdown::{Lifecycle, Signal};
use kalam_serving::tls::Tls;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use crate::http::Dispatcher;
use crate::http::repoll::repoll;
use crate::open_file_limit::connections_max;
use crate::ws::{PendingSocket, serve_relayed};
use spare_connections::SpareConnections;

/// How long connections accepted during shutdown get to read their 503.
const LATE_GRACE: Duration = Duration::from_secs(1);

/// The client's address: the remote end of the connection, or the address that a trusted proxy reports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer(pub SocketAddr);

/// The slot in which the upgrade handler leaves a pending WebSocket for the connection's task to pick up.
#[derive(Clone, Default)]
pub(crate) struct UpgradeSlot(Arc<Mutex<Option<(OnUpgrade, PendingSocket)>>>);

impl UpgradeSlot {
    /// Stores the pending WebSocket. The handler must then respond with `101 Switching Protocols`.
    pub(crate) fn put(&self, on_upgrade: OnUpgrade, pending: PendingSocket) {
        *self.0.lock() = Some((on_upgrade, pending));
    }

    fn take(&self) -> Option<(OnUpgrade, PendingSocket)> {
        self.0.lock().take()
    }
}

/// The listener and its connections.
pub(crate) struct Server {
    lifecycle: Lifecycle,
    drain_timeout: Duration,
    accepting: JoinHandle<()>,
    admission: Admission,
    connections: Connections,
}

/// The connection tasks, split by whether they were accepted before (`early`) or after (`late`) shutdown began.
#[derive(Clone, Default)]
struct Connections {
    early: TaskTracker,
    late: TaskTracker,
}

impl Server {
    pub(crate) fn start(
        listener: Listener,
        dispatcher: Dispatcher,
        config: &ServerConfig,
        lifecycle: Lifecycle,
        metrics: Arc<Metrics>,
    ) -> Self {
        let connections = Connections::default();
        let connections_max = connections_max(config.connections_max);
        (dispatcher.routes.sql.engine.ledgers()).set_connections_max(connections_max);
        let spare = SpareConnections::new(connections_max);
        let admission = Admission {
            permits: Arc::new(Semaphore::new(connections_max - spare.capacity())),
            metrics,
            tasks: connections.early.clone(),
        };
        let acceptor = Acceptor {
            listener,
            admission: admission.clone(),
            connections: connections.clone(),
            protocol: Arc::new(protocol(config)),
            dispatcher: Arc::new(dispatcher),
            lifecycle: lifecycle.clone(),
        };
        Self {
            lifecycle,
            drain_timeout: Duration::from_millis(config.drain_timeout_ms),
            accepting: tokio::spawn(acceptor.run(spare)),
            admission,
            connections,
        }
    }

    pub(crate) fn admission(&self) -> Admission {
        self.admission.clone()
    }

    /// Rejects new requests, waits up to the drain timeout for those in flight, and closes every connection.
    pub(crate) async fn stop(self) {
        self.lifecycle.stop();
        self.connections.early.close();
        if tokio::time::timeout(self.drain_timeout, self.connections.early.wait())
            .await
            .is_err()
        {
            tracing::warn!(
                connections = self.connections.early.len(),
                "dropping requests that did not finish within the drain timeout"
            );
        }
        self.accepting.abort();
        let _ = self.accepting.await;
        self.connections.late.close();
        let _ = tokio::time::timeout(LATE_GRACE, self.connections.late.wait()).await;
        self.lifecycle.abort();
        self.connections.early.wait().await;
        self.connections.late.wait().await;
    }
}

fn protocol(config: &ServerConfig) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_millis(config.header_timeout_ms))
        .max_header_size(config.header_bytes_max)
        .max_buf_size(config.header_bytes_max.max(65_536));
    builder
}

/// The accept loop.
struct Acceptor {
    listener: Listener,
    admission: Admission,
    connections: Connections,
    protocol: Arc<http1::Builder>,
    dispatcher: Arc<Dispatcher>,
    lifecycle: Lifecycle,
}

impl Acceptor {
    async fn run(self, mut spare: SpareConnections) {
        let admission = self.admission.clone();
        let admit = move || admission.try_admit();
        serve_relayed(
            &self.dispatcher.sockets,
            self.connections.early.clone(),
            admit,
        );
        loop {
            let permits = || Arc::clone(&self.admission.permits);
            let permit = tokio::select! {
                biased;
                permit = permits().acquire_owned() => permit.ok(),
                () = spare.available() => None,
            };
            match self.listener.tcp.accept().await {
                Ok((stream, peer)) => {
                    let permit = permit.or_else(|| permits().try_acquire_owned().ok());
                    let is_spare = permit.is_none();
                    let task = self.serve(stream, peer, permit);
                    if is_spare {
                        spare.add(task.abort_handle());
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn serve(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        permit: Option<OwnedSemaphorePermit>,
    ) -> JoinHandle<()> {
        set_tcp_options(&stream);
        let connection = Connection {
            dispatcher: Arc::clone(&self.dispatcher),
            protocol: Arc::clone(&self.protocol),
            lifecycle: self.lifecycle.clone(),
            tls: self.listener.tls.clone(),
        };
        let late = self.lifecycle.is_stopping();
        let tracker = if late {
            &self.connections.late
        } else {
            &self.connections.early
        };
        let is_spare = permit.is_none();
        let open = ConnectionGuard::new(Arc::clone(&self.admission.metrics), permit);
        let sockets = tracker.clone();
        tracker.spawn(async move {
            let Some(upgraded) = connection.run(stream, peer, late).await else {
                return;
            };
            if is_spare {
                // Aborting this task must close the socket too.
                return Box::pin(upgraded.run(open)).await;
            }
            // Spawn a new task, because the socket is long-lived and this task's future is large enough for a whole
            // HTTP connection.
            sockets.spawn(upgraded.run(open));
        })
    }
}

/// The state needed to serve HTTP on one connection.
struct Connection {
    dispatcher: Arc<Dispatcher>,
    protocol: Arc<http1::Builder>,
    lifecycle: Lifecycle,
    tls: Option<Arc<Tls>>,
}

/// A connection that has been upgraded to a WebSocket.
struct UpgradedConnection {
    stream: ClientStream,
    pending: PendingSocket,
    /// The bytes that were already read after the upgrade request.
    read: bytes::Bytes,
}

impl UpgradedConnection {
    fn run(self, open: ConnectionGuard) -> impl Future<Output = ()> + Send + 'static {
        let socket = self.pending.run(self.stream, &self.read);
        async move {
            let _open = open;
            socket.await;
        }
    }
}

impl Connection {
    /// Serves HTTP until the connection closes or is upgraded. A disconnect drops the running request, which cancels
    /// its statement.
    async fn run(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        late: bool,
    ) -> Option<UpgradedConnection> {
        let (stream, routes) = self.open(stream, late).await?;
        let upgrade_slot = UpgradeSlot::default();
        let service =
            service_fn(
                |request: Request<Incoming>| match routes.reject(request.uri().path()) {
                    None => {
                        Either::Left(self.dispatcher.dispatch(request, Peer(peer), &upgrade_slot))
                    }
                    Some(response) => {
                        Either::Right(std::future::ready(Ok::<_, Infallible>(response)))
                    }
                },
            );
        let mut connection = pin!(
            self.protocol
                .serve_connection(TokioIo::new(stream), service)
                .with_upgrades()
        );
        let mut signals = self.lifecycle.signals();
        let result = loop {
            tokio::select! {
                biased;
                result = repoll(connection.as_mut()) => break result,
                Some(signal) = signals.next() => match signal {
                    // A late connection closes after its first response, which has `Connection: close`.
                    Signal::Stop if late => {}
                    Signal::Stop => connection.as_mut().graceful_shutdown(),
                    Signal::Abort => return None,
                },
            }
        };
        if let Err(error) = result {
            tracing::debug!(%error, "a connection closed with an error");
            return None;
        }
        upgraded(upgrade_slot.take()?).await
    }

    /// Performs the TLS handshake, if any. A shutdown does not wait for it, because it has no request in flight.
    async fn open(&self, stream: TcpStream, late: bool) -> Option<(ClientStream, AllowedRoutes)> {
        let shutdown = if late {
            self.lifecycle.aborted()
        } else {
            self.lifecycle.stopping()
        };
        tokio::select! {
            biased;
            opened = ClientStream::open(stream, self.tls.as_deref()) => {
                opened.inspect_err(|error| tracing::debug!(%error, "a TLS handshake failed")).ok()
            }
            () = shutdown => None,
        }
    }
}

async fn upgraded((on_upgrade, pending): (OnUpgrade, PendingSocket)) -> Option<UpgradedConnection> {
    // The HTTP connection has finished, so this resolves immediately. If the upgrade failed, the stream is already
    // closed.
    let upgraded = on_upgrade.await.ok()?;
    let Parts { io, read_buf, .. } = upgraded.downcast::<TokioIo<ClientStream>>().ok()?;
    Some(UpgradedConnection {
        stream: io.into_inner(),
        pending,
        read: read_buf,
    })
}
