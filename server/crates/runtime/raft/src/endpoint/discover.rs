//! Finds out whether a node is a member already, must join a cluster or may form one.
//!
//! A node with an empty data directory may be a member that has lost its disk. It therefore forms a cluster only if
//! every other listed node confirms that it is empty too and has the same list.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use kalam_model::RaftGroup;
use kalam_store::cluster_records::{CLUSTER, Identity};
use kalam_store::system_records::{AT_RISK, AtRisk, EmptyKey, USERS};

use super::Endpoint;
use crate::environment::{Environment, sleep};
use crate::error::Error;
use crate::options::Secrets;
use crate::records::AppliedState;
use crate::state_machine::finish_interrupted_install;
use crate::transport::Peers;
use crate::transport::messages::{FormingRequest, NodeKind};

/// The pause between two rounds of asking the other nodes.
pub(super) const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// The time limit for the response to a probe.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The next step of a starting node.
pub enum Discovery {
    /// Create a single node's database if there is none, and then call [`Endpoint::found`].
    Found,
    /// Store the cluster's secrets, and then call [`Endpoint::join`].
    Join { secrets: Secrets },
    /// The node is a member. `secrets` are those of another member, or empty if none responded.
    Restart { secrets: Secrets },
}

impl<E: Environment> Endpoint<E> {
    /// Rejects a database that cannot be used with this node's options, and returns its identity.
    pub(super) fn check_database(&self) -> Result<Option<Identity>, Error> {
        let snapshot = self.store.snapshot();
        let Some(identity) = Identity::read(&snapshot)? else {
            let is_founding = CLUSTER.get(&snapshot, &EmptyKey)?.is_some();
            return match (
                self.has_accounts()?,
                self.other_addresses().next().is_some(),
            ) {
                (true, true) if !is_founding => Err(Error::DataWithPeers),
                (false, false) => Err(Error::EmptyAndAlone),
                _ => Ok(None),
            };
        };
        let member = identity.member;
        if AT_RISK.get(&snapshot, &EmptyKey)? == Some(AtRisk::Everything) {
            return Err(Error::RecoveryUnfinished { member });
        }
        if identity.is_copied_to(&self.store)? {
            return Err(Error::CopiedDirectory { member });
        }
        if identity.address != self.options.address {
            return Err(Error::AddressChanged {
                member,
                stored: identity.address,
                configured: self.options.address.clone(),
            });
        }
        Ok(Some(identity))
    }

    fn has_accounts(&self) -> Result<bool, Error> {
        Ok(!USERS.page(&self.store.snapshot(), None, 1)?.is_empty())
    }

    pub(super) fn other_addresses(&self) -> impl Iterator<Item = &String> {
        self.options
            .peers
            .iter()
            .filter(|address| **address != self.options.address)
    }

    /// Waits until it is clear how this node becomes a running member.
    pub async fn discover(&self) -> Result<Discovery, Error> {
        if self.identity.get().is_some() {
            finish_interrupted_install(&*self.environment, &self.store).await?;
            let membership =
                AppliedState::read(&self.store.snapshot(), RaftGroup::MAIN)?.membership;
            let known = membership
                .into_iter()
                .flat_map(|(_, membership)| membership.addresses.into_values());
            return Ok(Discovery::Restart {
                secrets: self.ask_members(known).await?,
            });
        }
        if self.has_accounts()? || CLUSTER.get(&self.store.snapshot(), &EmptyKey)?.is_some() {
            return Ok(Discovery::Found);
        }
        loop {
            let addresses = Vec::from_iter(self.other_addresses().cloned());
            let responses = self.probe_all(&addresses).await;
            match self.decide(addresses.into_iter().zip(responses).collect())? {
                Ok(Discovery::Found) => {
                    return self.begin_founding().await.map(|()| Discovery::Found);
                }
                Ok(discovery) => return Ok(discovery),
                Err(reason) => self.report_waiting(reason),
            }
            sleep::<E>(ASK_INTERVAL).await;
        }
    }

    /// Decides what an empty node does. The inner error is the reason why it must keep waiting.
    fn decide(
        &self,
        responses: Vec<(String, io::Result<NodeKind>)>,
    ) -> Result<Result<Discovery, String>, Error> {
        let (mut found, mut obstacle) = (None, None);
        for (address, response) in responses {
            match response {
                Ok(NodeKind::Member {
                    cluster, secrets, ..
                }) => match found {
                    Some((other, first, _)) if other != cluster => {
                        return Err(Error::TwoClusters {
                            first,
                            second: address,
                        });
                    }
                    _ => found = Some((cluster, address, secrets)),
                },
                Ok(NodeKind::Blank { token, .. }) if token == self.token => {
                    obstacle = Some(format!(
                        "{address} is this node, but cluster.address is {}: spell both alike",
                        self.options.address
                    ));
                }
                Ok(NodeKind::Blank { peers, .. }) if peers != self.options.peers => {
                    let peers = Vec::from_iter(peers).join(",");
                    obstacle = Some(format!(
                        "{address} has different cluster.peers ({peers}): the nodes of a new cluster need the same list"
                    ));
                }
                Ok(NodeKind::Blank { .. }) => {}
                Err(error) => {
                    obstacle.get_or_insert(format!("cannot reach {address}: {error}"));
                }
            }
        }
        Ok(match (found, obstacle, self.options.peers.first()) {
            (Some((_, _, secrets)), ..) => Ok(Discovery::Join { secrets }),
            (None, Some(obstacle), _) => Err(obstacle),
            (None, None, Some(first)) if *first != self.options.address => {
                Err(format!("{first} has not formed the cluster yet"))
            }
            (None, None, _) => Ok(Discovery::Found),
        })
    }

    /// Asks the listed nodes and those at `known` whether this member was removed. Returns their secrets.
    pub(super) async fn ask_members(
        &self,
        known: impl Iterator<Item = String>,
    ) -> Result<Secrets, Error> {
        let identity = self.identity()?;
        let mut addresses = self.options.peers.clone();
        addresses.extend(known);
        addresses.remove(&self.options.address);
        let (addresses, mut found) = (Vec::from_iter(addresses), Secrets::new());
        for (address, response) in addresses.iter().zip(self.probe_all(&addresses).await) {
            match response {
                Ok(NodeKind::Member { cluster, .. }) if cluster != identity.cluster => {
                    // A running member without a leader asks every few seconds, so only its start logs this.
                    if self.replica.get().is_none() {
                        tracing::warn!(
                            address,
                            "a node in cluster.peers belongs to another cluster"
                        );
                    }
                }
                Ok(NodeKind::Member {
                    is_sender_removed: true,
                    ..
                }) => {
                    return Err(Error::Removed {
                        member: identity.member,
                    });
                }
                Ok(NodeKind::Member { secrets, .. }) => {
                    // A value that differs from this node's takes precedence, so that no other member can hide it.
                    let own = self.secrets.lock();
                    for (name, secret) in secrets {
                        if !found.contains_key(&name) || own.get(&name) != Some(&secret) {
                            found.insert(name, secret);
                        }
                    }
                }
                Ok(NodeKind::Blank { .. }) | Err(_) => {}
            }
        }
        Ok(found)
    }

    pub(super) async fn probe_all(&self, addresses: &[String]) -> Vec<io::Result<NodeKind>> {
        join_all(addresses.iter().map(|address| self.probe(address))).await
    }

    pub(super) async fn probe(&self, address: &str) -> io::Result<NodeKind> {
        let member = self
            .identity
            .get()
            .map(|identity| (identity.cluster, identity.member));
        Peers::ask(
            &*self.environment,
            address,
            &FormingRequest::Probe { member },
            PROBE_WAIT_MAX,
        )
        .await
    }
}
