//! The addresses and settings of a test cluster's members.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU16, Ordering};

pub const CLUSTER_SECRET: &str = "cluster-secret-of-tests-0123456789";

/// Returns an address that no other test uses, and that stays free while its node restarts. Each test process has its
/// own loopback address, and the ports are below those that the operating system assigns.
pub fn unused_address() -> String {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(21_000);
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    format!(
        "127.{}.{middle}.{low}:{}",
        high + 1,
        NEXT_PORT.fetch_add(1, Ordering::Relaxed)
    )
}

/// Returns the environment variables of a member. Those in `extra` take precedence.
pub fn member_settings(
    address: &str,
    peers: &[String],
    extra: &[(&str, &str)],
) -> BTreeMap<String, String> {
    let is_ungrouped = std::env::var("NEXTEST_TEST_GROUP").is_ok_and(|group| group == "@global");
    assert!(
        peers.len() < 3 || !is_ungrouped,
        "a test that starts a cluster must match the group `cluster` in .config/nextest.toml"
    );
    let peers = peers.join(",");
    let groups = std::env::var("KALAMDB_TEST_GROUPS").unwrap_or_else(|_| "0".to_owned());
    let settings = [
        ("KALAMDB_CLUSTER_ADDRESS", address),
        ("KALAMDB_CLUSTER_PEERS", peers.as_str()),
        ("KALAMDB_CLUSTER_SECRET", CLUSTER_SECRET),
        ("KALAMDB_CLUSTER_INITIAL_GROUPS", groups.as_str()),
    ];
    settings
        .iter()
        .chain(extra)
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}
