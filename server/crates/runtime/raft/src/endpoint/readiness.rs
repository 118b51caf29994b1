//! Waits until a started member can serve requests, and until it must stop.

use std::time::Duration;

use kalam_model::member::PROTOCOL;
use kalam_model::{ApplyResult, Command, MemberCommand, MetaCommand};
use kalam_state::cluster::UserRows;
use kalam_store::cluster_records::{CLUSTER, MEMBERS};
use kalam_store::system_records::EmptyKey;

use super::Endpoint;
use super::discover::ASK_INTERVAL;
use crate::environment::{Environment, sleep};
use crate::error::Error;
use crate::transport::messages::NodeKind;

/// How long a member hears from no leader before it asks whether it was removed, and how often it asks again.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl<E: Environment> Endpoint<E> {
    /// Waits until this node has caught up, and a new cluster has all its voters.
    pub async fn wait_until_ready(&self) -> Result<(), Error> {
        self.waiting_for
            .set("this node is catching up with its cluster".to_owned());
        let waiting = async {
            while let Some(reason) = self.obstacle().await? {
                self.report_waiting(reason);
                sleep::<E>(ASK_INTERVAL).await;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            error = self.failure() => Err(error),
            ready = waiting => ready,
        }
    }

    /// Returns the reason why this node cannot serve requests yet. Brings the member's own record up to date.
    async fn obstacle(&self) -> Result<Option<String>, Error> {
        let (id, replica) = (self.identity()?.member, self.replica()?.state());
        if let Some(reason) = replica.hold_reason() {
            return Ok(Some(reason));
        }
        match replica.catch_up(Duration::ZERO).await {
            Ok(_) => {}
            Err(kalam_state::Error::NoLeader) => {
                return self.explain_missing_leader().await.map(Some);
            }
            Err(error) => return Ok(Some(error.to_string())),
        }
        let snapshot = self.store.snapshot();
        if let Some(voters) = CLUSTER
            .get(&snapshot, &EmptyKey)?
            .and_then(|cluster| cluster.awaited_voters)
        {
            return Ok(Some(format!(
                "the new cluster does not have its {voters} voters yet"
            )));
        }
        if !replica.has_compared_clocks().await {
            return Ok(Some(
                "this node has not read the clocks of a majority yet".to_owned(),
            ));
        }
        if let Err(error) = replica.catch_up_with(UserRows::All, Duration::ZERO).await {
            return Ok(Some(format!("a user group is not available yet: {error}")));
        }
        let api_address = self.options.api_address.clone();
        let record = MEMBERS.get(&snapshot, &id)?;
        if record
            .is_some_and(|record| record.protocol == PROTOCOL && record.api_address == api_address)
        {
            return Ok(None);
        }
        let update = MemberCommand::Update {
            id,
            api_address,
            protocol: PROTOCOL,
        };
        Ok(
            match replica
                .propose(Command::Meta(MetaCommand::Member(update)))
                .await
            {
                Ok(ApplyResult::Done) => None,
                Ok(_) => Some("the cluster rejected the record of this node".to_owned()),
                Err(error) => Some(error.to_string()),
            },
        )
    }

    /// Describes what keeps each other node from taking part in an election.
    async fn explain_missing_leader(&self) -> Result<String, Error> {
        let own = self.identity()?.cluster;
        let peers = self.replica()?.state().other_peers();
        let addresses = Vec::from_iter(peers.into_iter().map(|peer| peer.address));
        let mut reasons = vec!["this node has no contact with a leader".to_owned()];
        for (address, response) in addresses.iter().zip(self.probe_all(&addresses).await) {
            reasons.push(match response {
                Ok(NodeKind::Member { cluster, .. }) if cluster == own => continue,
                Ok(NodeKind::Member { .. }) => format!("{address} belongs to another cluster"),
                Ok(NodeKind::Blank { .. }) => format!("{address} has an empty data directory"),
                Err(error) => format!("cannot reach {address}: {error}"),
            });
        }
        Ok(reasons.join("; "))
    }

    /// Waits until this node must stop, because Raft has failed or the node was removed from the cluster.
    pub async fn failure(&self) -> Error {
        let replica = match self.replica() {
            Ok(replica) => replica.state(),
            Err(error) => return error,
        };
        // A removed node gets no further entries, so it cannot learn of its removal from the log.
        let removed = async {
            loop {
                sleep::<E>(REMOVAL_CHECK_INTERVAL).await;
                let known = replica.other_peers().into_iter().map(|peer| peer.address);
                if replica.leader_silence() >= REMOVAL_CHECK_INTERVAL
                    && let Err(error) = self.ask_members(known).await
                {
                    return error;
                }
            }
        };
        tokio::select! {
            biased;
            error = replica.failure_of_any_group() => error,
            error = removed => error,
        }
    }
}
