//! openraft's network traits: votes, pipelined appends and leadership transfers.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{BasicNode, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;

use super::connection::Connection;
use super::messages::{
    AppendRequest, AppendResponse, Candidacy, Purpose, Request, TrafficClass, VoteReply,
};
use super::peers::{Peer, Peers};
use super::send_snapshot::SnapshotTransfers;
use crate::environment::{Environment, sleep, timeout};
use crate::state_machine::SnapshotData;
use crate::types::{NodeId, Vote, entry_bytes};

/// The maximum number of append requests without a response on one connection. Responses are small, so this many always
/// fit into the socket's buffer, and sending cannot deadlock with the follower's responses.
const APPENDS_IN_FLIGHT_MAX: usize = 16;

/// How long an append connection may make no progress. One second is added for every `BYTES_PER_SECOND_MIN` in flight,
/// because the follower must store them.
const APPEND_WAIT_MAX: Duration = Duration::from_secs(3);
const BYTES_PER_SECOND_MIN: usize = 1 << 20;

/// The factory of the clients through which openraft reaches other members.
pub(crate) struct RaftNetwork<E: Environment> {
    pub peers: Arc<Peers<E>>,
    pub transfers: Arc<SnapshotTransfers>,
}

impl<E: Environment> RaftNetworkFactory<E::Types> for RaftNetwork<E> {
    type Network = Client<E>;

    async fn new_client(&mut self, target: NodeId, node: &BasicNode) -> Client<E> {
        Client {
            peers: Arc::clone(&self.peers),
            transfers: Arc::clone(&self.transfers),
            peer: Peer::new(target, node),
            class: TrafficClass::Data,
            appends: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &BasicNode) -> Client<E> {
        Client {
            class: TrafficClass::Control,
            ..self.new_client(target, node).await
        }
    }
}

/// A client for one member. openraft creates separate clients for replication, heartbeats and snapshots.
pub(crate) struct Client<E: Environment> {
    peers: Arc<Peers<E>>,
    transfers: Arc<SnapshotTransfers>,
    peer: Peer,
    /// The traffic class of the append requests.
    class: TrafficClass,
    /// The connection of the last append stream, if that stream ended with all its requests accepted.
    appends: Option<Connection<E::Stream>>,
}

impl<E: Environment> Client<E> {
    /// Sends a request with a time limit, because openraft would wait for every response forever.
    async fn request<T: DeserializeOwned + Send>(
        &self,
        request: Request,
        option: RPCOption,
    ) -> Result<T, RPCError<E::Types>> {
        timeout::<E, _>(option.hard_ttl(), self.peers.request(&self.peer, &request))
            .await
            .ok_or_else(no_response::<E>)?
            .map_err(|error| Unreachable::new(&error).into())
    }
}

fn no_response<E: Environment>() -> RPCError<E::Types> {
    Unreachable::from_string("the node has not responded in time").into()
}

type AppendResults<'a, C> = BoxStream<'a, Result<AppendResult<C>, RPCError<C>>>;

impl<E: Environment> RaftNetworkV2<E::Types> for Client<E> {
    type SnapshotData = SnapshotData;

    /// Only the default `stream_append` calls this, which waits for each response before it sends the next request.
    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<E::Types>,
        _: RPCOption,
    ) -> Result<AppendResult<E::Types>, RPCError<E::Types>> {
        Err(Unreachable::from_string("entries are sent only as a stream").into())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<E::Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<E::Types>, RPCError<E::Types>> {
        self.request(Request::Vote(Candidacy::new::<E>(request)), option)
            .await
            .map(VoteReply::into_raft::<E>)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<E::Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<E::Types>, RPCError<E::Types>> {
        self.request(Request::PreVote(Candidacy::new::<E>(request)), option)
            .await
            .map(VoteReply::into_raft::<E>)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<E::Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<E::Types>, RPCError<E::Types>> {
        let request = Request::TransferLeader {
            from: (*request.from_leader()).into(),
            to: *request.to_node_id(),
            last: request.last_log_id().map(|last| (*last).into()),
        };
        self.request(request, option).await.map(Ok)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<E::Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<E::Types>, StreamingError<E::Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.transfers.send(&self.peers, &self.peer, vote, snapshot.snapshot) => {
                sent.map(SnapshotResponse::new).map_err(|error| Unreachable::new(&error).into())
            }
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s, E::Types>, RPCError<E::Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<E::Types>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            // openraft backs off only while it produces a request. Connecting first would retry a closed port in a busy
            // loop.
            let mut requests = requests.peekable();
            if Pin::new(&mut requests).peek().await.is_none() {
                return Ok(stream::empty().boxed());
            }
            // openraft sends no heartbeat while the previous one is in flight, so a lost heartbeat must expire.
            let wait_max = (self.class == TrafficClass::Control).then(|| option.hard_ttl());
            let mut expired = Box::pin(async move {
                match wait_max {
                    Some(wait_max) => sleep::<E>(wait_max).await,
                    None => std::future::pending().await,
                }
            });
            let connection = match self
                .appends
                .take()
                .and_then(|mut kept| kept.is_reusable().then_some(kept))
            {
                Some(connection) => connection,
                None => tokio::select! {
                    biased;
                    connected = self.peers.connect(&self.peer, Purpose::Append, Some(self.class)) => {
                        connected.map_err(|error| Unreachable::new(&error))?
                    }
                    () = &mut expired => return Err(no_response::<E>()),
                },
            };
            let pipeline = AppendPipeline {
                client: self,
                connection,
                requests: Some(requests),
                in_flight: 0,
                bytes_in_flight: 0,
            };
            let results = stream::unfold(Some(pipeline), |pipeline| async move {
                pipeline?.next_result().await
            });
            Ok(results.take_until(expired).boxed())
        })
    }
}

/// An append stream, which sends requests without waiting for the responses to earlier ones.
struct AppendPipeline<'a, E: Environment, S> {
    client: &'a mut Client<E>,
    connection: Connection<E::Stream>,
    /// `None` once openraft has no more requests.
    requests: Option<S>,
    in_flight: usize,
    /// The bytes sent since the last time that nothing was in flight.
    bytes_in_flight: usize,
}

impl<E: Environment, S: Stream<Item = AppendEntriesRequest<E::Types>> + Send + Unpin>
    AppendPipeline<'_, E, S>
{
    /// Returns the next result, and the pipeline if it can continue.
    async fn next_result(
        mut self,
    ) -> Option<(
        Result<AppendResult<E::Types>, RPCError<E::Types>>,
        Option<Self>,
    )> {
        match self.next_response().await {
            Ok(None) => {
                self.client.appends = Some(self.connection);
                None
            }
            Ok(Some(response)) => {
                let result = response.into_raft::<E>();
                let pipeline = result.is_ok().then_some(self);
                Some((Ok(result), pipeline))
            }
            // openraft backs off after this type of error.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                Some((Err(Unreachable::new(&error).into()), None))
            }
            Err(error) => {
                self.client.peers.close_idle(&self.client.peer);
                Some((Err(NetworkError::new(&error).into()), None))
            }
        }
    }

    /// Sends requests until a response arrives. Returns `None` when all requests have their responses.
    async fn next_response(&mut self) -> io::Result<Option<AppendResponse>> {
        while self.in_flight > 0 || self.requests.is_some() {
            let (wait_max, is_idle) = (self.wait_max(), self.in_flight == 0);
            let (connection, requests) = (&mut self.connection, self.requests.as_mut());
            let response = async {
                if is_idle {
                    connection.closed().await;
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                connection.receive_unless_stalled::<E, _>(wait_max).await
            };
            let can_send = requests.is_some() && self.in_flight < APPENDS_IN_FLIGHT_MAX;
            let request = tokio::select! {
                biased;
                response = response => {
                    self.in_flight = self.in_flight.saturating_sub(1);
                    return response.map(Some);
                }
                request = async { requests?.next().await }, if can_send => request,
            };
            match request {
                Some(request) => self.send(request).await?,
                None => self.requests = None,
            }
        }
        Ok(None)
    }

    async fn send(&mut self, request: AppendEntriesRequest<E::Types>) -> io::Result<()> {
        if self.in_flight == 0 {
            self.bytes_in_flight = 0;
        }
        self.in_flight += 1;
        self.bytes_in_flight += request.entries.iter().map(entry_bytes).sum::<usize>();
        let (wait_max, request) = (self.wait_max(), AppendRequest::new::<E>(&request));
        self.connection
            .send_unless_stalled::<E>(&request, wait_max)
            .await
    }

    fn wait_max(&self) -> Duration {
        APPEND_WAIT_MAX
            + Duration::from_secs((self.bytes_in_flight / BYTES_PER_SECOND_MIN).min(60) as u64)
    }
}
