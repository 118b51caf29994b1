//! The addresses in the `cluster` section, and the rules that make the section consistent.

use std::collections::BTreeSet;

use kalam_model::GroupLayout;
use serde::Deserialize;

use super::value_types::{Setting, split_list, toml_list};
use super::{Config, ConfigError, DurabilitySetting, reject_if};

/// The `host:port` addresses of a cluster's nodes. Their order and case do not matter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct PeerList(pub BTreeSet<String>);

impl TryFrom<Vec<String>> for PeerList {
    type Error = String;

    fn try_from(addresses: Vec<String>) -> Result<Self, String> {
        addresses
            .iter()
            .map(|address| parse_address(address))
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

impl Setting for PeerList {
    /// Parses a comma-separated list.
    fn from_text(text: &str) -> Result<Self, String> {
        split_list(text).try_into()
    }

    fn to_toml(&self) -> Option<String> {
        Some(toml_list(self.0.iter().map(String::as_str)))
    }
}

/// Validates a `host:port`, and returns it in the form in which addresses are compared.
pub fn parse_address(text: &str) -> Result<String, String> {
    kalam_model::member::normalize_address(text).ok_or_else(|| {
        format!("`{text}` is not a host and a port, such as `node1:9188` or `[::1]:9188`")
    })
}

impl Config {
    /// Returns whether the server is configured as a cluster member.
    #[must_use]
    pub fn is_cluster_member(&self) -> bool {
        !self.cluster.peers.0.is_empty()
    }

    pub(super) fn check_cluster(&self) -> Result<(), ConfigError> {
        let cluster = &self.cluster;
        if !self.is_cluster_member() {
            let is_partial = !cluster.address.is_empty()
                || !cluster.listen.is_empty()
                || cluster.secret.is_some();
            return reject_if(
                is_partial,
                "cluster.peers",
                "must be set if other cluster settings are",
            );
        }
        reject_if(
            cluster.address.is_empty(),
            "cluster.address",
            "must be set if cluster.peers is",
        )?;
        reject_if(
            cluster.secret.is_none(),
            "cluster.secret",
            "must be set if cluster.peers is",
        )?;
        for (address, path) in [
            (&cluster.address, "cluster.address"),
            (&cluster.listen, "cluster.listen"),
        ] {
            if let (false, Err(reason)) = (address.is_empty(), parse_address(address)) {
                return reject_if(true, path, &reason);
            }
        }
        let is_wildcard = cluster
            .address
            .trim()
            .parse::<std::net::SocketAddr>()
            .is_ok_and(|address| address.ip().is_unspecified());
        reject_if(
            is_wildcard,
            "cluster.address",
            "must be an address that other nodes can connect to: put a wildcard address in cluster.listen",
        )?;
        let is_url = ["http://", "https://"]
            .iter()
            .any(|scheme| cluster.api_address.starts_with(scheme));
        reject_if(
            !cluster.api_address.is_empty() && !is_url,
            "cluster.api_address",
            "must start with http:// or https://",
        )?;
        reject_if(
            !(10..=1_000).contains(&cluster.heartbeat_ms),
            "cluster.heartbeat_ms",
            "must be from 10 to 1000",
        )?;
        reject_if(
            cluster.initial_groups > 0 && GroupLayout::split_into(cluster.initial_groups).is_none(),
            "cluster.initial_groups",
            "must be 0, or a power of two up to 128",
        )?;
        reject_if(
            ![3, 5].contains(&cluster.replicas),
            "cluster.replicas",
            "must be 3 or 5",
        )?;
        reject_if(
            cluster.zone.len() > 255,
            "cluster.zone",
            "must have at most 255 bytes",
        )?;
        reject_if(
            self.durability != DurabilitySetting::Sync,
            "durability",
            "must be `sync` in a cluster, because Raft relies on every node keeping what it has acknowledged",
        )?;
        reject_if(
            self.node.number != 0,
            "node.number",
            "must not be set in a cluster, where each node uses its id",
        )
    }
}
