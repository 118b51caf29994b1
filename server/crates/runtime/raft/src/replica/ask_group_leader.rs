//! Sends a request to the leader of a user group, from a node that need not have a replica. The methods are those of the main
//! group's replica.

use std::io;

use kalam_model::{MemberId, RaftGroup};
use kalam_state::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ReplicaState;
use super::contacts::SILENCE_MAX;
use super::propose::RETRY_PAUSE;
use crate::environment::{Environment, sleep};
use crate::send_queue::LEADER_WAIT_MAX;
use crate::transport::Connection;
use crate::transport::Peer;
use crate::transport::messages::{GroupRequest, Refusal, Request, Response, TrafficClass};

impl<E: Environment> ReplicaState<E> {
    pub(super) fn leader_of(&self, group: RaftGroup) -> Option<MemberId> {
        if group.is_main() {
            return self.leader.get().map(|leader| leader.member);
        }
        let own = self
            .user_groups
            .replicas
            .read()
            .get(&group)
            .filter(|replica| replica.is_leader())
            .and_then(|replica| replica.leader.get());
        let other = self
            .contacts
            .leader(group, self.uptime(), self.options.leader_lease());
        own.into_iter()
            .chain(other)
            .max_by_key(|leader| leader.term)
            .map(|leader| leader.member)
    }

    pub(super) async fn ask_group_leader<T: DeserializeOwned + Send>(
        &self,
        group: RaftGroup,
        request: GroupRequest,
    ) -> Result<T, Error> {
        let (response, peer, connection) = self.open_exchange(group, request).await?;
        self.peers.put_back(&peer, TrafficClass::Data, connection);
        Ok(response)
    }

    /// Repeats a request until a leader accepts it. Returns the response, and the connection on which the exchange can continue.
    pub(super) async fn open_exchange<T: DeserializeOwned + Send>(
        &self,
        group: RaftGroup,
        request: GroupRequest,
    ) -> Result<(T, Peer, Connection<E::Stream>), Error> {
        let may_write = matches!(
            request,
            GroupRequest::Propose { .. } | GroupRequest::Call { .. }
        );
        let is_call = matches!(request, GroupRequest::Call { .. });
        let (request, deadline) = (
            Request::Group(group, request),
            self.uptime() + LEADER_WAIT_MAX,
        );
        while self.uptime() < deadline && !self.is_lost(group) {
            if let Some(peer) = self.leader_of(group).and_then(|leader| self.peer(leader))
                && let Ok(mut connection) = self.peers.take_connection(&peer, &request).await
            {
                match self.exchange(&peer, &mut connection, &request).await {
                    Ok(Ok(response)) => return Ok((response, peer, connection)),
                    Ok(Err(Refusal::Failed(reason))) if is_call => {
                        return Err(Error::CallFailed { reason });
                    }
                    Ok(Err(Refusal::Failed(_))) | Err(_) if may_write => {
                        return Err(Error::OutcomeUnknown);
                    }
                    Ok(Err(_)) | Err(_) => {}
                }
            }
            sleep::<E>(RETRY_PAUSE).await;
        }
        Err(Error::NoGroupLeader { group: group.0 })
    }

    /// Sends a message, and waits for its response as long as the other node echoes pings.
    pub(super) async fn exchange<T: DeserializeOwned>(
        &self,
        peer: &Peer,
        connection: &mut Connection<E::Stream>,
        message: &(impl Serialize + Sync),
    ) -> io::Result<Response<T>> {
        let exchanging = async {
            connection.send(message).await?;
            connection.receive().await
        };
        let silence = async {
            loop {
                let since = self.uptime();
                sleep::<E>(SILENCE_MAX.max(self.options.leader_lease())).await;
                if peer.member != self.member
                    && self
                        .contacts
                        .times(peer.member)
                        .is_none_or(|times| times.sent_after < Some(since))
                {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            response = exchanging => response,
            () = silence => Err(io::ErrorKind::TimedOut.into()),
        }
    }
}
