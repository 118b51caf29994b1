//! Checks the first frame of an incoming connection, and serves the connection or passes it to the replica.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::member::PROTOCOL;
use kalam_model::{ClusterId, MemberId, MemberState, RaftGroup};
use kalam_store::cluster_records::MEMBERS;

use super::Endpoint;
use crate::environment::{Environment, timeout};
use crate::error::invalid_data;
use crate::records::{self, AppliedState};
use crate::replica::{Replica, ReplicaState};
use crate::transport::messages::{
    FormingRequest, Hello, NodeKind, Refusal, Response, UPGRADE_STEP,
};
use crate::transport::{Connection, serve_as_proxy};

/// The time limit for the first frame.
const HELLO_WAIT_MAX: Duration = Duration::from_secs(10);

impl<E: Environment> Endpoint<E> {
    /// Serves a connection from a node that knows the cluster's secret, until the connection closes.
    pub async fn serve(&self, stream: E::Stream) {
        if let Err(error) = self.serve_connection(Connection::new(stream)).await
            && error.kind() != io::ErrorKind::UnexpectedEof
        {
            tracing::debug!(%error, "a connection from another node failed");
        }
    }

    async fn serve_connection(&self, mut connection: Connection<E::Stream>) -> io::Result<()> {
        let first = timeout::<E, _>(HELLO_WAIT_MAX, connection.receive()).await;
        let hello = match first.ok_or(io::ErrorKind::TimedOut)?? {
            Hello::Protocol {
                number: PROTOCOL,
                hello,
            } => records::decode(&hello)?,
            _ => {
                let refusal = Refusal::failed(format!(
                    "the node at this address runs a release with another cluster protocol ({PROTOCOL}): {UPGRADE_STEP}"
                ));
                return connection.send(&Response::<()>::Err(refusal)).await;
            }
        };
        match hello {
            Hello::Forming => {
                connection.send(&Response::Ok(())).await?;
                match connection.receive().await? {
                    FormingRequest::Probe { member } => {
                        connection
                            .send(&self.describe(member).map_err(Refusal::failed))
                            .await
                    }
                    FormingRequest::Join {
                        address,
                        api_address,
                        token,
                    } => {
                        let admitted = self.admit(address, api_address, token).await;
                        connection.send(&admitted).await
                    }
                }
            }
            Hello::Member {
                cluster,
                group,
                from,
                to,
                purpose,
                generation,
            } => match self
                .main_replica(cluster, to)
                .and_then(|main| main.addressed_replica(group, generation))
            {
                Ok(replica) => {
                    connection.send(&Response::Ok(())).await?;
                    replica
                        .until_stopped(replica.serve(from, purpose, connection))
                        .await
                        .unwrap_or(Ok(()))
                }
                Err(refusal) => connection.send(&Response::<()>::Err(refusal)).await,
            },
            Hello::Link {
                cluster,
                from,
                to,
                class,
                route,
            } => {
                let main = self.main_replica(cluster, to);
                connection.send(&main.as_ref().map(drop)).await?;
                if let Ok(main) = main {
                    main.peers
                        .links
                        .accept(from, class, route, connection)
                        .await;
                }
                Ok(())
            }
            Hello::Proxy { address } => {
                serve_as_proxy(&*self.environment, &address, connection).await
            }
            Hello::FindRoute { .. } => Err(invalid_data("only a channel can ask for a route")),
            Hello::Protocol { .. } => Err(invalid_data("the protocol was named twice")),
        }
    }

    /// Returns the main group's replica if this node is that member of that cluster.
    fn main_replica(
        &self,
        cluster: ClusterId,
        member: MemberId,
    ) -> Response<&Arc<ReplicaState<E>>> {
        let other_node = |description: &str| Err(Refusal::OtherNode(description.to_owned()));
        match self.identity.get() {
            None => other_node("has an empty data directory"),
            Some(own) if own.cluster != cluster => other_node("belongs to another cluster"),
            Some(own) if own.member != member => other_node(&format!("is node {}", own.member)),
            Some(_) => self
                .replica
                .get()
                .map(Replica::state)
                .ok_or(Refusal::Starting),
        }
    }

    fn describe(&self, sender: Option<(ClusterId, MemberId)>) -> io::Result<NodeKind> {
        let Some(own) = self.identity.get() else {
            return Ok(NodeKind::Blank {
                peers: self.options.peers.clone(),
                token: self.token,
            });
        };
        let is_sender_removed = match sender {
            Some((cluster, member)) if cluster == own.cluster => self.is_removed(member)?,
            _ => false,
        };
        Ok(NodeKind::Member {
            cluster: own.cluster,
            secrets: self.secrets.lock().clone(),
            is_sender_removed,
        })
    }

    /// Returns whether a member has left and is no longer needed as a voter.
    pub(super) fn is_removed(&self, member: MemberId) -> io::Result<bool> {
        let snapshot = self.store.snapshot();
        let record = MEMBERS.get(&snapshot, &member).map_err(io::Error::other)?;
        Ok(
            record.is_some_and(|record| record.state == MemberState::Left)
                && !AppliedState::read(&snapshot, RaftGroup::MAIN)?.includes(member),
        )
    }
}
