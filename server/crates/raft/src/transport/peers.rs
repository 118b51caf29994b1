//! Opens connections to other members, and pools those that carry requests.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::{ClusterId, MemberId, RaftGroup};
use openraft::BasicNode;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::connection::Connection;
use super::messages::{FormingRequest, Hello, Purpose, Refusal, Request, Response};
use crate::environment::{Environment, timeout};
use crate::types::{NodeId, generation_of, member_id};

/// The time limit for opening a connection, including the TLS handshake.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(2);

/// The maximum number of idle connections per member.
const IDLE_CONNECTIONS_MAX: usize = 64;

/// Another member, and the address at which it listens.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub member: MemberId,
    pub id: NodeId,
    pub address: String,
}

impl Peer {
    pub fn new(id: NodeId, node: &BasicNode) -> Self {
        Self {
            member: member_id(id),
            id,
            address: node.addr.clone(),
        }
    }
}

/// The reason why a request has no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    /// The request had no effect.
    #[error(transparent)]
    NotSent(io::Error),
    #[error(transparent)]
    Refused(Refusal),
    /// The request may have been carried out.
    #[error(transparent)]
    Interrupted(io::Error),
}

/// This member's connections to the other replicas of one group.
pub(crate) struct Peers<E: Environment> {
    pub environment: Arc<E>,
    pub group: RaftGroup,
    cluster: ClusterId,
    member: MemberId,
    states: Mutex<BTreeMap<NodeId, PeerState<E>>>,
}

struct PeerState<E: Environment> {
    idle: Vec<Connection<E::Stream>>,
    /// Whether the last attempt to connect failed. Only changes are logged.
    is_unreachable: bool,
}

impl<E: Environment> Default for PeerState<E> {
    fn default() -> Self {
        Self {
            idle: Vec::new(),
            is_unreachable: false,
        }
    }
}

impl<E: Environment> Peers<E> {
    pub fn new(
        environment: Arc<E>,
        cluster: ClusterId,
        member: MemberId,
        group: RaftGroup,
    ) -> Self {
        Self {
            environment,
            group,
            cluster,
            member,
            states: Mutex::default(),
        }
    }

    /// Opens a new connection.
    pub async fn connect(
        &self,
        peer: &Peer,
        purpose: Purpose,
    ) -> io::Result<Connection<E::Stream>> {
        let hello = Hello::Member {
            cluster: self.cluster,
            group: self.group,
            from: self.member,
            to: peer.member,
            purpose,
            generation: NonZero::new(generation_of(peer.id)),
        };
        let connected = open(&*self.environment, &peer.address, &hello).await;
        let mut states = self.states.lock();
        let state = states.entry(peer.id).or_default();
        let (node, address) = (peer.member.0, &peer.address);
        match (
            &connected,
            std::mem::replace(&mut state.is_unreachable, connected.is_err()),
        ) {
            _ if !self.group.is_main() => {}
            (Err(error), false) => tracing::warn!(node, address, %error, "cannot reach a node"),
            (Ok(_), true) => tracing::info!(node, address, "a node is reachable again"),
            _ => {}
        }
        connected
    }

    /// Sends a request on a pooled connection and waits for its response, with no time limit.
    pub async fn request<T: DeserializeOwned>(
        &self,
        peer: &Peer,
        request: &Request,
    ) -> Result<T, RequestError> {
        let connection = self
            .take_connection(peer)
            .await
            .map_err(RequestError::NotSent)?;
        self.request_on(connection, peer, request).await
    }

    /// Returns an idle connection for requests, or opens one.
    pub async fn take_connection(&self, peer: &Peer) -> io::Result<Connection<E::Stream>> {
        match self.take_idle(peer) {
            Some(connection) => Ok(connection),
            None => self.connect(peer, Purpose::Requests).await,
        }
    }

    /// Sends a request on a connection from [`take_connection`](Self::take_connection), and then pools the connection.
    pub async fn request_on<T: DeserializeOwned>(
        &self,
        mut connection: Connection<E::Stream>,
        peer: &Peer,
        request: &Request,
    ) -> Result<T, RequestError> {
        connection
            .send(request)
            .await
            .map_err(RequestError::Interrupted)?;
        let response = connection
            .receive::<Response<T>>()
            .await
            .map_err(RequestError::Interrupted)?;
        self.put_back(peer, connection);
        response.map_err(RequestError::Refused)
    }

    /// Pools a connection whose last exchange is complete.
    pub fn put_back(&self, peer: &Peer, connection: Connection<E::Stream>) {
        let mut states = self.states.lock();
        let idle = &mut states.entry(peer.id).or_default().idle;
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push(connection);
        }
    }

    /// Closes the idle connections to a member that has stopped responding. After a network failure they can look open
    /// although the other side has forgotten them.
    pub fn close_idle(&self, peer: &Peer) {
        if let Some(state) = self.states.lock().get_mut(&peer.id) {
            state.idle.clear();
        }
    }

    fn take_idle(&self, peer: &Peer) -> Option<Connection<E::Stream>> {
        let mut states = self.states.lock();
        let idle = &mut states.get_mut(&peer.id)?.idle;
        std::iter::from_fn(|| idle.pop())
            .find_map(|mut connection| connection.is_open().then_some(connection))
    }

    /// Sends a request to a node that need not be a member, and waits up to `wait_max` for the response.
    pub async fn ask<T: DeserializeOwned + Send>(
        environment: &E,
        address: &str,
        request: &FormingRequest,
        wait_max: Duration,
    ) -> io::Result<T> {
        let mut connection = open(environment, address, &Hello::Forming).await?;
        connection.send(request).await?;
        let response = timeout::<E, _>(wait_max, connection.receive::<Response<T>>()).await;
        response
            .ok_or(io::ErrorKind::TimedOut)??
            .map_err(io::Error::other)
    }
}

async fn open<E: Environment>(
    environment: &E,
    address: &str,
    hello: &Hello,
) -> io::Result<Connection<E::Stream>> {
    let opening = async {
        let mut connection = Connection::new(environment.connect(address).await?);
        connection.send(hello).await?;
        connection
            .receive::<Response<()>>()
            .await?
            .map_err(io::Error::other)?;
        Ok(connection)
    };
    timeout::<E, _>(CONNECT_WAIT_MAX, opening)
        .await
        .ok_or(io::ErrorKind::TimedOut)?
}
