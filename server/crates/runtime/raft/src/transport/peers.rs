//! Opens connections to other members, and pools those that carry requests.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::{MemberId, RaftGroup};
use openraft::BasicNode;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::connection::Connection;
use super::links::Links;
use super::messages::{FormingRequest, Hello, Purpose, Refusal, Request, Response, TrafficClass};
use super::proxy::open;
use crate::environment::{Environment, timeout};
use crate::types::{NodeId, generation_of, member_id};

/// The maximum number of idle channels per member and traffic class.
const IDLE_CHANNELS_MAX: usize = 256;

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
    pub links: Arc<Links<E>>,
    pub group: RaftGroup,
    idle: Mutex<IdleConnections<E>>,
    /// The members to which the last attempt to connect failed. Only changes are logged.
    unreachable: Mutex<BTreeSet<MemberId>>,
}

type IdleConnections<E> =
    BTreeMap<(NodeId, TrafficClass), Vec<Connection<<E as Environment>::Stream>>>;

impl RequestError {
    /// Classifies the error of an exchange. A channel learns only then that the other node has rejected it.
    fn of_exchange(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::ConnectionRefused {
            Self::NotSent(error)
        } else {
            Self::Interrupted(error)
        }
    }
}

impl<E: Environment> Peers<E> {
    pub fn new(links: Arc<Links<E>>, group: RaftGroup) -> Self {
        Self {
            links,
            group,
            idle: Mutex::default(),
            unreachable: Mutex::default(),
        }
    }

    /// Opens a channel on the link of a traffic class. Without a class, opens a dedicated connection.
    pub async fn connect(
        &self,
        peer: &Peer,
        purpose: Purpose,
        class: Option<TrafficClass>,
    ) -> io::Result<Connection<E::Stream>> {
        let hello = Hello::Member {
            cluster: self.links.cluster,
            group: self.group,
            from: self.links.member,
            to: peer.member,
            purpose,
            generation: NonZero::new(generation_of(peer.id)),
        };
        let connected = match class {
            Some(class) => self
                .links
                .open_channel(peer, class, &hello)
                .await
                .map(Connection::Multiplexed),
            None => Box::pin(self.links.open_dedicated(peer, &hello)).await,
        };
        if self.group.is_main() {
            let (node, address, mut unreachable) =
                (peer.member.0, &peer.address, self.unreachable.lock());
            match &connected {
                Err(error) if unreachable.insert(peer.member) => {
                    tracing::warn!(node, address, %error, "cannot reach a node")
                }
                Ok(_) if unreachable.remove(&peer.member) => {
                    tracing::info!(node, address, "a node is reachable again")
                }
                _ => {}
            }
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
            .take_connection(peer, request)
            .await
            .map_err(RequestError::NotSent)?;
        self.request_on(connection, peer, request).await
    }

    /// Returns an idle connection that suits a request, or opens one.
    pub async fn take_connection(
        &self,
        peer: &Peer,
        request: &Request,
    ) -> io::Result<Connection<E::Stream>> {
        match request
            .class()
            .and_then(|class| self.take_idle(peer, class))
        {
            Some(connection) => Ok(connection),
            None => self.connect(peer, Purpose::Requests, request.class()).await,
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
            .map_err(RequestError::of_exchange)?;
        let response = connection
            .receive::<Response<T>>()
            .await
            .map_err(RequestError::of_exchange)?;
        if let Some(class) = request.class() {
            self.put_back(peer, class, connection);
        }
        response.map_err(RequestError::Refused)
    }

    /// Pools a connection whose last exchange is complete.
    pub fn put_back(&self, peer: &Peer, class: TrafficClass, connection: Connection<E::Stream>) {
        let mut idle = self.idle.lock();
        let idle = idle.entry((peer.id, class)).or_default();
        if idle.len() < IDLE_CHANNELS_MAX {
            idle.push(connection);
        }
    }

    /// Closes the idle connections to a member that has stopped responding. After a network failure they can look open
    /// although the other side has forgotten them.
    pub fn close_idle(&self, peer: &Peer) {
        self.idle.lock().retain(|(id, _), _| *id != peer.id);
    }

    fn take_idle(&self, peer: &Peer, class: TrafficClass) -> Option<Connection<E::Stream>> {
        let mut idle = self.idle.lock();
        let idle = idle.get_mut(&(peer.id, class))?;
        std::iter::from_fn(|| idle.pop())
            .find_map(|mut connection| connection.is_reusable().then_some(connection))
    }

    /// Sends a request to a node that need not be a member, and waits up to `wait_max` for the response.
    pub async fn ask<T: DeserializeOwned + Send>(
        environment: &E,
        address: &str,
        request: &FormingRequest,
        wait_max: Duration,
    ) -> io::Result<T> {
        let mut connection = open(environment, &[], address, &Hello::Forming).await?;
        connection.send(request).await?;
        let response = timeout::<E, _>(wait_max, connection.receive::<Response<T>>()).await;
        response
            .ok_or(io::ErrorKind::TimedOut)??
            .map_err(io::Error::other)
    }
}
