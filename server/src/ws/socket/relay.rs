//! Relays a socket to the leader of its user's Raft group, because live queries need a replica of that group.
//!
//! The first node verifies the credentials to learn the user. It then repeats the client's handshake through a tunnel, and copies
//! bytes in both directions. It ends the tunnel's input cleanly only to ask for a graceful close.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use bytes::Bytes;
use kalam_engine::cluster::{Cluster, Tunnel};
use kalam_link_core::message::RowOptions;
use kalam_model::{MemberId, RaftGroup, versioned_msgpack};
use kalam_serving::auth::ConnectionAuth;
use kalam_serving::auth::credentials::{Authorization, authorization};
use kalam_serving::client_stream::ClientStream;
use kalam_serving::shutdown::Lifecycle;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWriteExt as _, BufReader, copy, split};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;

use super::{SHUTDOWN_CLOSE_TIMEOUT, Socket, SocketEnd, finish, write_all};
use crate::ws::frames::{FrameKind, close, close_payload};
use crate::ws::{PendingSocket, SocketContext};

/// The silence of the other node after which the client is disconnected, and how often that is checked.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The buffer through which an idle socket waits for input. Larger reads bypass it.
const READ_BUFFER_BYTES: usize = 512;

/// Everything that a client has sent so far.
#[derive(Serialize, Deserialize)]
pub(in crate::ws) struct Handshake {
    peer: SocketAddr,
    row_options: RowOptions,
    /// The Bearer token of the upgrade request.
    token: Option<String>,
    /// The `authenticate` message.
    message: Option<String>,
    /// The bytes that followed.
    unparsed: Bytes,
}

impl Handshake {
    pub fn new(peer: SocketAddr, headers: &HeaderMap, row_options: RowOptions) -> Box<Self> {
        let token = match authorization(headers) {
            Some(Authorization::Bearer(token)) => Some(token.to_owned()),
            _ => None,
        };
        Box::new(Self {
            peer,
            row_options,
            token,
            message: None,
            unparsed: Bytes::new(),
        })
    }

    pub(super) fn record_message(&mut self, frame: &str) {
        self.message = Some(frame.to_owned());
    }
}

impl Socket {
    /// Decides at the first authentication whether this node serves the socket. Otherwise the socket ends, to be relayed.
    pub(super) fn stays_here(&mut self, auth: &ConnectionAuth) -> bool {
        match self
            .sockets
            .engine
            .store()
            .remote_group_of(&auth.identity.caller.user)
        {
            Some(group) if self.handshake.is_some() => {
                self.end_reason = Some(SocketEnd::Relayed(group))
            }
            _ => self.handshake = None,
        }
        self.handshake.is_none()
    }

    /// Relays the socket until either side closes it.
    pub(super) fn relay(mut self, group: RaftGroup) -> impl Future<Output = ()> + Send {
        let mut handshake = self
            .handshake
            .take()
            .expect("only a socket with a handshake is relayed");
        handshake.unparsed = Bytes::copy_from_slice(self.reader.unparsed());
        let (header, sockets) = (
            versioned_msgpack::encode(&handshake),
            Arc::clone(&self.sockets),
        );
        let (mut stream, mut send_queue) = self.into_stream_and_queue();
        async move {
            let Some(cluster) = sockets.engine.cluster() else {
                return;
            };
            match cluster.open_tunnel(group, header).await {
                Err(error) => send_queue.push(
                    FrameKind::Close,
                    close_payload(close::TRY_AGAIN, &error.to_string()),
                ),
                Ok((tunnel, member)) => {
                    let copying = async {
                        write_all(&mut stream, &mut send_queue).await?;
                        copy_both_ways(&mut stream, tunnel, &sockets.lifecycle).await
                    };
                    tokio::select! {
                        _ = copying => {}
                        () = fall_silent(cluster, member) => {}
                    }
                }
            }
            let _ = timeout(SHUTDOWN_CLOSE_TIMEOUT, finish(stream, send_queue)).await;
        }
    }
}

async fn copy_both_ways(
    client: &mut ClientStream,
    tunnel: Box<dyn Tunnel>,
    lifecycle: &Lifecycle,
) -> io::Result<u64> {
    let ((mut from_client, mut to_client), (mut from_node, mut to_node)) =
        (split(client), split(tunnel));
    let input = async {
        tokio::select! {
            copied = copy(&mut from_client, &mut to_node) => return copied,
            () = lifecycle.stopping() => to_node.shutdown().await?,
        }
        std::future::pending().await
    };
    tokio::select! {
        copied = input => copied,
        copied = copy(&mut from_node, &mut to_client) => copied,
    }
}

async fn fall_silent(cluster: &dyn Cluster, member: MemberId) {
    while cluster.silence_of(member) < Some(SILENCE_MAX) {
        sleep(SILENCE_MAX).await;
    }
}

/// Serves the sockets that other nodes relay to this one. `admit` returns a guard if another connection is allowed.
pub(crate) fn serve_relayed<G: Send + 'static>(
    sockets: &Arc<SocketContext>,
    tasks: TaskTracker,
    admit: impl Fn() -> Option<G> + Send + Sync + 'static,
) {
    let Some(cluster) = sockets.engine.cluster() else {
        return;
    };
    let (sockets, runtime) = (Arc::clone(sockets), Handle::current());
    cluster.serve_tunnels(Arc::new(move |tunnel, header| {
        if let (false, Ok(handshake), Some(guard)) = (
            sockets.lifecycle.is_stopping(),
            versioned_msgpack::decode(header),
            admit(),
        ) {
            let opening = Box::pin(open(Arc::clone(&sockets), tunnel, handshake));
            let serving = async move {
                let (_guard, running) = (guard, opening.await.run());
                running.await;
            };
            tasks.spawn_on(serving, &runtime);
        }
    }));
}

/// Creates a socket as if the client had connected to this node.
async fn open(
    sockets: Arc<SocketContext>,
    tunnel: Box<dyn Tunnel>,
    handshake: Handshake,
) -> Socket {
    let Handshake {
        peer,
        row_options,
        token,
        message,
        unparsed,
    } = handshake;
    let (mut auth, mut failure) = (None, None);
    if let Some(token) = token {
        match sockets.auth.connect_with_bearer(&token).await {
            Ok(verified) => auth = Some(verified),
            Err(error) => failure = Some(error),
        }
    }
    let stream = ClientStream::Relayed(Box::new(BufReader::with_capacity(
        READ_BUFFER_BYTES,
        tunnel,
    )));
    let mut socket = PendingSocket {
        sockets,
        peer,
        auth,
        row_options,
        handshake: None,
    }
    .socket(stream);
    if let Some(failure) = failure {
        socket.close(close::TRY_AGAIN, &failure.error.message);
    } else if let Some(message) = message {
        socket.handle_message(&message, kalam_executor::RequestReservation::default());
    }
    socket.reader.feed(&unparsed);
    socket
}
