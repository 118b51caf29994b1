//! Delivers the calls of the layers above to the leader or to one member, and dispatches the calls that arrive.

use std::io;

use bytes::Bytes;
use kalam_model::{MemberId, RaftGroup};
use kalam_state::Error;
use kalam_state::cluster::{Leader, Target};

use super::ReplicaState;
use super::propose::RETRY_PAUSE;
use crate::environment::{Environment, timeout};
use crate::send_queue::LEADER_WAIT_MAX;
use crate::transport::RequestError;
use crate::transport::messages::{GroupRequest, Refusal, Request, Response};

impl<E: Environment> ReplicaState<E> {
    pub(super) async fn call(
        &self,
        target: Target,
        name: &str,
        request: Bytes,
    ) -> Result<Bytes, Error> {
        match target {
            Target::Member(member) => {
                let response = self.call_member(member, name, request, None).await;
                response.map_err(|error| match error {
                    RequestError::Refused(Refusal::Failed(reason)) => Error::CallFailed { reason },
                    RequestError::Interrupted(_) => Error::OutcomeUnknown,
                    error => Error::MemberUnreachable {
                        member,
                        reason: error.to_string(),
                    },
                })
            }
            Target::Leader | Target::LeaderOf(RaftGroup::MAIN) => {
                self.call_leader(name, request).await
            }
            Target::LeaderOf(group) => {
                self.ask_group_leader(
                    group,
                    GroupRequest::Call {
                        name: name.to_owned(),
                        request,
                    },
                )
                .await
            }
        }
    }

    async fn call_leader(&self, name: &str, request: Bytes) -> Result<Bytes, Error> {
        let deadline = self.uptime() + LEADER_WAIT_MAX;
        while self.uptime() < deadline {
            let known = self.leader.get();
            if let Some(leader) = known {
                match self
                    .call_member(leader.member, name, request.clone(), Some(leader))
                    .await
                {
                    Ok(response) => return Ok(response),
                    Err(RequestError::Refused(Refusal::Failed(reason))) => {
                        return Err(Error::CallFailed { reason });
                    }
                    Err(RequestError::Interrupted(_)) => return Err(Error::OutcomeUnknown),
                    Err(RequestError::NotSent(_) | RequestError::Refused(_)) => {}
                }
            }
            timeout::<E, _>(RETRY_PAUSE, self.leader_changed(known)).await;
        }
        Err(Error::NoLeader)
    }

    /// Sends a call. If `leader` is given, the call is abandoned when that leader's term ends.
    async fn call_member(
        &self,
        member: MemberId,
        name: &str,
        request: Bytes,
        leader: Option<Leader>,
    ) -> Result<Bytes, RequestError> {
        let is_for_leader = leader.is_some();
        if member == self.member {
            return self
                .handle_call(member, name, is_for_leader, request)
                .await
                .map_err(RequestError::Refused);
        }
        let term_ended = || async {
            match leader {
                Some(_) => self.leader_changed(leader).await,
                None => std::future::pending().await,
            }
            io::Error::other("the leader has changed")
        };
        let unknown =
            || RequestError::NotSent(io::Error::other("it is not a member of the cluster"));
        let peer = self.peer(member).ok_or_else(unknown)?;
        let request = Request::Call {
            name: name.to_owned(),
            is_for_leader,
            request,
        };
        let connection = tokio::select! {
            biased;
            error = term_ended() => Err(error),
            connection = self.peers.take_connection(&peer, &request) => connection,
        };
        tokio::select! {
            biased;
            response = self.peers.request_on(connection.map_err(RequestError::NotSent)?, &peer, &request) => response,
            error = term_ended() => Err(RequestError::Interrupted(error)),
        }
    }

    /// Runs the handler of a call. A node registers its handlers after it has started, so a missing handler may still
    /// appear.
    pub(super) async fn handle_call(
        &self,
        caller: MemberId,
        name: &str,
        is_for_leader: bool,
        request: Bytes,
    ) -> Response<Bytes> {
        if is_for_leader && self.leading_term.get().is_none() {
            return Err(Refusal::NotLeader);
        }

        let handler = self
            .handlers
            .lock()
            .get(name)
            .cloned()
            .ok_or(Refusal::Starting)?;
        handler(caller, request.into())
            .await
            .map(Bytes::from)
            .map_err(Refusal::Failed)
    }
}
