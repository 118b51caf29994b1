//! The tasks of `docs/operations/cluster.md`, and the mistakes that an operator can make in them.

mod membership;
mod mistakes;
mod recovery;
mod snapshots;
mod split;
mod storage_format;
mod writers;

use std::path::Path;
use std::process::Command;

use kalam_store::{Store, StoreOptions};
use serde_json::json;

use crate::harness::{ClusterProcess, eventually, unused_address};

const CREATE: &str = "CREATE SHARED TABLE notes (id INT PRIMARY KEY, body TEXT)";
const IDS: &str = "SELECT id FROM notes ORDER BY id";

fn address(node: &ClusterProcess) -> String {
    node.settings["KALAMDB_CLUSTER_ADDRESS"].clone()
}

fn set(node: &mut ClusterProcess, variable: &str, value: &str) {
    node.settings.insert(variable.to_owned(), value.to_owned());
}

/// Prepares a node without cluster settings.
fn single_node() -> ClusterProcess {
    let mut node = ClusterProcess::new("", &[], &[]);
    node.settings.clear();
    node
}

/// Gives a node the settings that turn a single node into a cluster of one.
fn list_alone(node: &mut ClusterProcess) {
    let address = unused_address();
    node.settings = ClusterProcess::new(&address, std::slice::from_ref(&address), &[])
        .settings
        .clone();
}

/// Prepares an empty node that joins through `member`.
fn new_node(member: &ClusterProcess) -> ClusterProcess {
    ClusterProcess::new(&unused_address(), &[address(member)], &[])
}

/// Runs `cp -a`, which takes a backup of a stopped node.
fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.unwrap().success());
}

/// Opens the database of a stopped node.
fn open_database(node: &ClusterProcess) -> Store {
    Store::open(&node.data().join("db"), &StoreOptions::default()).unwrap()
}

/// Waits until the log contains `text` after the first `start` bytes.
async fn wait_for_log(node: &ClusterProcess, start: usize, text: &str) {
    eventually(text, async || {
        node.log()[start..].contains(text).then_some(())
    })
    .await;
}

/// Starts a node that must exit with an error that contains `message`.
async fn assert_start_fails(node: &mut ClusterProcess, arguments: &[&str], message: &str) {
    let start = node.log().len();
    node.spawn(arguments);
    assert_eq!(node.wait_for_exit().await.code(), Some(1), "{message}");
    let error = eventually("the error", async || {
        let log = node.log();
        let line = log[start..]
            .lines()
            .find(|line| line.starts_with("error: "));
        line.map(str::to_owned)
    })
    .await;
    assert!(error.contains(message), "{error}");
}

/// Runs `--recover-single`, and removes the node's cluster settings.
async fn recover_single(node: &mut ClusterProcess) {
    node.spawn(&["--recover-single"]);
    assert!(node.wait_for_exit().await.success());
    node.settings.clear();
}

/// Waits until the cluster has these numbers of voters and learners, and no node that is leaving.
async fn wait_for_members(node: &ClusterProcess, voters: usize, learners: usize) {
    let sql = "SELECT count(*) FILTER (WHERE is_voter AND NOT is_leaving)::INT, count(*)::INT FROM system.cluster";
    eventually("the members", async || {
        let response = node.sql(sql).await;
        (response["results"][0]["rows"] == json!([[voters, voters + learners]])).then_some(())
    })
    .await;
}
