//! Serves the requests that other nodes send to the leader of a user group. The methods are those of the main group's replica.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::{Command, MemberId, RaftGroup};
use kalam_state::Error;
use kalam_store::Outbox;
use kalam_store::remote::{PinnedGroup, RemoteRead};

use super::ReplicaState;
use super::route::RELAY_WAIT_MAX;
use super::serve::respond;
use super::serving::Serving;
use crate::environment::{Environment, timeout};
use crate::transport::Connection;
use crate::transport::messages::{GroupRequest, Refusal, Response};

/// The silence of a node after which its snapshots are released.
const PIN_SILENCE_MAX: Duration = Duration::from_secs(30);

impl<E: Environment> ReplicaState<E> {
    pub(super) async fn serve_group_request(
        self: &Arc<Self>,
        from: MemberId,
        group: RaftGroup,
        request: GroupRequest,
        connection: &mut Connection<E::Stream>,
    ) -> io::Result<()> {
        match request {
            GroupRequest::Propose {
                definitions,
                command,
            } => {
                let proposing = async {
                    let replica = self.led_replica(group, definitions).await?;
                    let command = Command::decode(&command).map_err(Refusal::failed)?;
                    self.propose_through(&replica, command)
                        .await
                        .map_err(|error| match error {
                            Error::NoGroupLeader { .. } => Refusal::NotLeader,
                            other => Refusal::failed(other),
                        })
                };
                respond::<E, _>(connection, proposing).await
            }
            GroupRequest::Wait { definitions } => {
                respond::<E, _>(connection, async {
                    self.led_replica(group, definitions).await.map(drop)
                })
                .await
            }
            GroupRequest::Call { name, request } => {
                let calling = async {
                    self.led_replica(group, 0).await?;
                    self.handle_call(from, &name, false, request).await
                };
                respond::<E, _>(connection, calling).await
            }
            GroupRequest::Pin { definitions } => match self.pin(group, definitions).await {
                Ok((pinned, received)) => {
                    connection.send(&Response::Ok(received)).await?;
                    self.serve_reads(from, pinned, connection).await
                }
                Err(refusal) => connection.send(&Response::<()>::Err(refusal)).await,
            },
            GroupRequest::Tunnel { .. } => {
                unreachable!("a tunnel takes its connection before it gets here")
            }
        }
    }

    pub(super) async fn accept_tunnel(
        self: &Arc<Self>,
        group: RaftGroup,
        header: &[u8],
        mut connection: Connection<E::Stream>,
    ) -> io::Result<()> {
        let accepted = self
            .led_replica(group, 0)
            .await
            .and_then(|_| self.tunnel_handler.lock().clone().ok_or(Refusal::Starting));
        connection.send(&accepted.as_ref().map(drop)).await?;
        if let Ok(handler) = accepted {
            handler(Box::new(connection.into_stream()?), header);
        }
        Ok(())
    }

    /// Returns this node's replica once it has the definitions, if it leads now.
    async fn led_replica(
        self: &Arc<Self>,
        group: RaftGroup,
        definitions: u64,
    ) -> Response<Arc<Self>> {
        self.running_replica(group)
            .and_then(|replica| replica.confirmed_term())
            .ok_or(Refusal::NotLeader)?;
        self.replica_with(group, definitions, RELAY_WAIT_MAX)
            .await
            .ok()
            .flatten()
            .ok_or(Refusal::NotLeader)
    }

    async fn pin(
        self: &Arc<Self>,
        group: RaftGroup,
        definitions: u64,
    ) -> Response<(PinnedGroup, u64)> {
        let replica = self.led_replica(group, definitions).await?;
        replica
            .catch_up(Duration::ZERO)
            .await
            .map_err(Refusal::failed)?;
        let snapshot = self.store.snapshot();
        if replica.serving.get() != Serving::Yes {
            return Err(Refusal::NotLeader);
        }
        let received = Outbox::read(&snapshot, group)
            .map_err(Refusal::failed)?
            .received_from(RaftGroup::MAIN);
        Ok((PinnedGroup::new(snapshot, self.layout(), group), received))
    }

    /// Serves reads until the other node releases the snapshot.
    async fn serve_reads(
        &self,
        from: MemberId,
        mut pinned: PinnedGroup,
        connection: &mut Connection<E::Stream>,
    ) -> io::Result<()> {
        let run_of_reader = || self.contacts.echoes().get(&from).map(|stamp| stamp.run);
        let run = run_of_reader();
        loop {
            let since = self.uptime();
            let Some(request) =
                timeout::<E, _>(PIN_SILENCE_MAX, connection.receive::<Option<RemoteRead>>()).await
            else {
                // A machine that loses power does not close its connections.
                if run == run_of_reader()
                    && self
                        .contacts
                        .times(from)
                        .is_some_and(|times| times.received_at > since)
                {
                    continue;
                }
                return Err(io::ErrorKind::TimedOut.into());
            };
            let Some(request) = request? else {
                return Ok(());
            };
            let page;
            (page, pinned) = self
                .environment
                .run_blocking(move || Ok((pinned.read(request), pinned)))
                .await?;
            connection.send(&page.map_err(Refusal::failed)).await?;
        }
    }
}
