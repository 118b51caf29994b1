//! Serves the connections that other members open to this node.

use std::io;
use std::num::NonZero;
use std::pin::pin;
use std::sync::Arc;

use futures::{FutureExt as _, StreamExt as _, stream};
use kalam_model::{Generation, MemberId, RaftGroup};
use openraft::raft::TransferLeaderRequest;
use serde::Serialize;
use tokio::sync::mpsc;

use super::ReplicaState;
use crate::environment::Environment;
use crate::transport::messages::{
    AppendRequest, AppendResponse, ForwardedProposal, GroupRequest, Hello, Purpose, Refusal,
    Request, Response, VoteReply,
};
use crate::transport::{Channel, Connection};
use crate::types::replica_id;

impl<E: Environment> ReplicaState<E> {
    /// Returns the replica that a greeting names. Call it on the main group's replica.
    pub fn addressed_replica(
        self: &Arc<Self>,
        group: RaftGroup,
        generation: Option<NonZero<Generation>>,
    ) -> Response<Arc<Self>> {
        let id = replica_id(self.member, generation.map_or(0, NonZero::get));
        self.running_replica(group)
            .filter(|replica| replica.id == id)
            .ok_or(Refusal::Starting)
    }

    /// Serves a new channel in a task of its replica. Call it on the main group's replica.
    pub(super) fn serve_channel(self: &Arc<Self>, hello: &Hello, channel: Channel) {
        let &Hello::Member {
            group,
            from,
            purpose,
            generation,
            ..
        } = hello
        else {
            return channel.reject("this greeting needs a dedicated connection");
        };
        match self.addressed_replica(group, generation) {
            Ok(replica) => replica.spawn(|replica| async move {
                drop(
                    replica
                        .serve(from, purpose, Connection::Multiplexed(channel))
                        .await,
                );
            }),
            Err(refusal) => channel.reject(&refusal.to_string()),
        }
    }

    /// Serves a connection from `member` until it closes or fails.
    pub async fn serve(
        self: &Arc<Self>,
        member: MemberId,
        purpose: Purpose,
        mut connection: Connection<E::Stream>,
    ) -> io::Result<()> {
        match purpose {
            Purpose::Requests => loop {
                let request = connection.receive().await?;
                if let Request::Group(group, GroupRequest::Tunnel { header }) = request {
                    return self.accept_tunnel(group, &header, connection).await;
                }
                self.serve_request(member, request, &mut connection).await?;
            },
            Purpose::Append => {
                let served = self.serve_appends(connection).await;
                if self
                    .leader
                    .get()
                    .is_some_and(|leader| leader.member == member)
                {
                    self.leader_disconnected.notify_one();
                }
                served
            }
            Purpose::Propose => loop {
                let (id, commands) = connection.receive::<ForwardedProposal>().await?;
                self.append(member, id, commands).await?;
            },
            Purpose::Ping => {
                self.receive_pings(member, connection).await;
                Ok(())
            }
            Purpose::Snapshot => self.receive_snapshot(connection).await,
            Purpose::FetchSnapshot => self.serve_snapshot(connection).await,
        }
    }

    async fn serve_request(
        self: &Arc<Self>,
        member: MemberId,
        request: Request,
        connection: &mut Connection<E::Stream>,
    ) -> io::Result<()> {
        let reply = |vote: Result<_, _>| vote.map(VoteReply::new::<E>).map_err(Refusal::failed);
        let own_vote = || self.read_metrics(|metrics| metrics.vote);
        match request {
            Request::Vote(candidacy) => {
                respond::<E, _>(
                    connection,
                    self.raft
                        .vote(candidacy.into_raft::<E>(own_vote()))
                        .map(reply),
                )
                .await
            }
            Request::PreVote(_) if self.has_active_leader() => {
                connection
                    .send(&Response::<()>::Err(Refusal::failed(
                        "the group has a leader",
                    )))
                    .await
            }
            Request::PreVote(candidacy) => {
                respond::<E, _>(
                    connection,
                    self.raft
                        .pre_vote(candidacy.into_raft::<E>(own_vote()))
                        .map(reply),
                )
                .await
            }
            Request::TransferLeader { from, to, last } => {
                let request = TransferLeaderRequest::new(from.into(), to, last.map(Into::into));
                // The transfer continues even if the old leader hangs up, because it has stopped leading already.
                let handled = self
                    .raft
                    .handle_transfer_leader(request)
                    .await
                    .map_err(io::Error::other)?;
                connection.send(&handled.map_err(Refusal::failed)).await
            }
            Request::ExpiredReaders { index } => {
                connection
                    .send(&Response::Ok(self.expired_readers(index)))
                    .await
            }
            Request::ReadIndex => {
                self.read_index_requests
                    .lock()
                    .insert(member, self.uptime());
                respond::<E, _>(connection, async {
                    self.read_index().await.ok_or(Refusal::NotLeader)
                })
                .await
            }
            Request::WaitUntilApplied { index } => {
                let applied = async {
                    self.wait_until_applied(index).await;
                    Ok(())
                };
                respond::<E, _>(connection, applied).await
            }
            Request::Group(group, request) => {
                self.serve_group_request(member, group, request, connection)
                    .await
            }
            Request::Draft(request) => {
                respond::<E, _>(connection, self.serve_draft(member, request)).await
            }
            Request::Call { name, .. } if name == Request::READ_CLOCK => {
                connection.send(&Response::Ok(self.read_clock())).await
            }
            Request::Call {
                name,
                is_for_leader,
                request,
            } => {
                respond::<E, _>(
                    connection,
                    self.handle_call(member, &name, is_for_leader, request),
                )
                .await
            }
        }
    }

    /// Passes append requests to openraft and returns its responses, until it rejects one.
    async fn serve_appends(&self, mut connection: Connection<E::Stream>) -> io::Result<()> {
        let (requests, mut received) = mpsc::channel(1);
        let mut results = pin!(
            self.raft
                .stream_append(stream::poll_fn(move |context| received.poll_recv(context)))
        );
        loop {
            tokio::select! {
                biased;
                result = results.next() => {
                    let Some(result) = result else { return Ok(()) };
                    connection.send(&AppendResponse::new::<E>(result.map_err(io::Error::other)?)).await?;
                }
                request = connection.receive::<AppendRequest>() => {
                    let request = request?.into_raft::<E>()?;
                    *self.last_append.lock() = self.uptime();
                    // The channel closes after a rejection, which the next result reports.
                    let _ = requests.send(request).await;
                }
            }
        }
    }
}

/// Sends the response that `handler` returns. The handler is cancelled if the other node closes the connection.
pub(super) async fn respond<E: Environment, T: Serialize>(
    connection: &mut Connection<E::Stream>,
    handler: impl Future<Output = Response<T>>,
) -> io::Result<()> {
    let response = tokio::select! {
        biased;
        response = handler => response,
        () = connection.closed() => return Err(io::ErrorKind::UnexpectedEof.into()),
    };
    connection.send(&response).await
}
