//! The settings of a cluster member, and the openraft configuration that follows from them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kalam_model::GroupLayout;
use kalam_model::member::MemberSettings;
use openraft::{Config, SnapshotPolicy};

use crate::error::Error;

/// The secrets that all members must share, by name. They are handed to a joining node, and are never in the log.
pub type Secrets = BTreeMap<String, Bytes>;

/// The settings of a cluster member.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The `host:port` at which other nodes reach this node.
    pub address: String,
    /// The URL at which clients reach this node.
    pub api_address: String,
    /// The nodes that form the cluster, or through which this node joins it. The list may include this node.
    pub peers: BTreeSet<String>,
    /// The interval of the leader's heartbeats. The election timeouts are multiples of it.
    pub heartbeat_ms: u64,
    /// The maximum size of the applied log that is kept for members that have fallen behind.
    pub log_bytes_max: u64,
    /// The layout with which a new cluster is formed.
    pub initial_layout: GroupLayout,
    pub settings: MemberSettings,
    /// The silence after which other nodes take over a node's votes and user groups.
    pub replace_after: Option<Duration>,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            address: String::new(),
            api_address: String::new(),
            peers: BTreeSet::new(),
            heartbeat_ms: 100,
            log_bytes_max: 1 << 30,
            initial_layout: GroupLayout::default(),
            settings: MemberSettings::default(),
            replace_after: None,
        }
    }
}

impl ClusterOptions {
    pub(crate) const fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    /// Returns how long a follower rejects vote requests after it has heard from the leader.
    pub(crate) fn leader_lease(&self) -> Duration {
        self.heartbeat() * 7 / 2
    }

    pub(crate) fn raft_config(&self) -> Result<Config, Error> {
        let config = Config {
            // This is only the time limit of a heartbeat, and must be below the election timeout. The main group's leader triggers its
            // heartbeats, and the pings between the nodes replace those of user groups.
            heartbeat_interval: self.heartbeat_ms * 12 / 5,
            enable_heartbeat: false,
            election_timeout_min: self.heartbeat_ms * 5 / 2,
            election_timeout_max: self.heartbeat_ms * 7 / 2,
            enable_pre_vote: Some(true),
            // A power failure can undo applied entries, and a restored leader would not notice.
            // Upstream: <https://github.com/databendlabs/openraft/issues/1511>
            enable_leader_restore: Some(false),
            // By default the leader panics when a follower's disk was rolled back. This lets it repair the follower.
            allow_log_reversion: Some(true),
            // openraft would purge during a snapshot transfer, so `log_retention` purges instead.
            // Upstream: <https://github.com/databendlabs/openraft/issues/1706>
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            backoff: Some("50ms 100ms ...400ms".to_owned()),
            ..Config::default()
        };
        config.validate().map_err(Error::stopped)
    }
}
