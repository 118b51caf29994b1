//! Both sides of a join: an empty node asks a member, which adds the node's record through the log.

use std::time::Duration;

use kalam_model::member::PROTOCOL;
use kalam_model::{
    ApplyResult, ClusterId, Command, MemberCommand, MemberId, MemberState, MetaCommand,
};
use kalam_store::cluster_records::{Identity, MEMBERS};

use super::Endpoint;
use super::discover::ASK_INTERVAL;
use crate::environment::{Environment, sleep};
use crate::error::Error;
use crate::transport::Peers;
use crate::transport::messages::{FormingRequest, NodeKind, Refusal, Response};

/// The time limit for the response to a join request. It is above the time limits of a proposal.
const JOIN_WAIT_MAX: Duration = Duration::from_secs(20);

impl<E: Environment> Endpoint<E> {
    /// Asks the listed nodes in turn until one has added this node to its cluster.
    pub async fn join(&self) -> Result<(), Error> {
        let request = FormingRequest::Join {
            address: self.options.address.clone(),
            api_address: self.options.api_address.clone(),
            token: self.token,
        };
        loop {
            let mut failures = Vec::new();
            for address in self.other_addresses() {
                match Peers::ask(&*self.environment, address, &request, JOIN_WAIT_MAX).await {
                    Ok((cluster, member)) => {
                        self.store_identity(Identity::new(
                            &self.store,
                            cluster,
                            member,
                            self.options.address.clone(),
                        )?)
                        .await?;
                        tracing::info!(%cluster, node = member.0, "joined a cluster");
                        return Ok(());
                    }
                    Err(error) => failures.push(format!("{address}: {error}")),
                }
            }
            self.report_waiting(format!("cannot join the cluster ({})", failures.join("; ")));
            sleep::<E>(ASK_INTERVAL).await;
        }
    }

    /// Adds another node to this node's cluster.
    pub(super) async fn admit(
        &self,
        address: String,
        api_address: String,
        token: u64,
    ) -> Response<(ClusterId, MemberId)> {
        let (identity, replica) = self
            .identity
            .get()
            .zip(self.replica.get())
            .ok_or(Refusal::Starting)?;
        // Read before the probe, so that the member is older than the process that responds.
        let members = MEMBERS
            .all(&self.store.snapshot())
            .map_err(Refusal::failed)?;
        let replaced = members
            .iter()
            .find(|member| member.is_joined() && member.address == address);
        let replaces = replaced.map(|member| member.id);
        // A join replaces the member at that address, so a wrong `cluster.address` must not get this far.
        match self.probe(&address).await {
            Ok(NodeKind::Blank { token: found, .. }) if found == token => {}
            Ok(_) => {
                return Err(Refusal::failed(format!(
                    "another node listens on cluster.address {address}"
                )));
            }
            Err(error) => {
                return Err(Refusal::failed(format!(
                    "cannot connect back to cluster.address {address}: {error}"
                )));
            }
        }
        // Without a majority, the proposal would only time out, and the node would not learn why.
        let confirmed = replica.state().catch_up(Duration::ZERO).await;
        confirmed.map_err(Refusal::failed)?;
        let command = Command::Meta(MetaCommand::Member(MemberCommand::Join {
            address,
            api_address,
            protocol: PROTOCOL,
            token,
            replaces,
        }));
        match replica
            .state()
            .propose(command)
            .await
            .map_err(Refusal::failed)?
        {
            ApplyResult::Done => {}
            _ => {
                return Err(Refusal::failed(
                    "another node has just joined from this address",
                ));
            }
        }
        let members = MEMBERS
            .all(&self.store.snapshot())
            .map_err(Refusal::failed)?;
        let member = members
            .iter()
            .find(|member| member.state == MemberState::Joined { token });
        Ok((
            identity.cluster,
            member
                .ok_or_else(|| Refusal::failed("the node was replaced while it joined"))?
                .id,
        ))
    }
}
