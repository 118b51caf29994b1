//! Runs a cluster, either as real processes that can be killed ([`TestCluster`]) or in-process
//! ([`TestNode::start_cluster`]).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use futures::future::join_all;
use kalam_model::{GroupLayout, UserId};
use kalam_testkit::{Log, Process, member_settings, unused_address};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::process::{spawn_server, tested_binary};
use super::{DATA, ROOT_PASSWORD, Session, TestNode, USER_PASSWORD, client, login};

/// How long a test waits for a condition before it fails.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Calls `check` until it returns a value.
pub async fn eventually<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + WAIT_MAX;
    let mut pause = Duration::from_millis(5);
    loop {
        if let Some(value) = check().await {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(50));
    }
}

/// Pauses between two checks of a condition, which leaves the CPU to the server.
pub async fn poll_pause() {
    tokio::time::sleep(Duration::from_millis(10)).await;
}

impl TestNode {
    pub async fn start_cluster(settings: &[(&str, &str)]) -> [Self; 3] {
        Self::start_nodes(settings).await
    }

    /// Starts a cluster of in-process nodes with the ids 1 to N. Node 1 leads unless there was an election.
    pub async fn start_nodes<const N: usize>(settings: &[(&str, &str)]) -> [Self; N] {
        let peers = [(); N].map(|()| unused_address());
        let starting = peers.iter().map(|address| {
            Self::start_in(
                tempfile::tempdir().unwrap(),
                member_settings(address, &peers, settings),
                axum::Router::new(),
            )
        });
        join_all(starting).await.try_into().ok().unwrap()
    }
}

/// A cluster of processes. The nodes that form it have the ids 1, 2, … in the order of their indexes.
pub struct TestCluster {
    pub nodes: Vec<ClusterProcess>,
}

impl TestCluster {
    /// Starts a cluster with settings given by their environment variable names, and waits until all nodes are ready.
    pub async fn start(size: usize, settings: &[(&str, &str)]) -> Self {
        let mut cluster = Self::new(size, settings);
        join_all(cluster.nodes.iter_mut().map(ClusterProcess::start)).await;
        cluster
    }

    /// Prepares the nodes without starting them.
    pub fn new(size: usize, settings: &[(&str, &str)]) -> Self {
        let peers = Vec::from_iter((0..size).map(|_| unused_address()));
        let nodes = Vec::from_iter(
            peers
                .iter()
                .map(|address| ClusterProcess::new(address, &peers, settings)),
        );
        Self { nodes }
    }

    /// Waits until a running node is the newest leader that any node knows of, and returns its index.
    pub async fn leader(&self) -> usize {
        eventually("a leader", async || {
            let (_, id) = self
                .nodes
                .iter()
                .filter_map(ClusterProcess::last_known_leader)
                .max()?;
            self.nodes
                .iter()
                .position(|node| node.is_running() && node.id() == Some(id))
        })
        .await
    }

    /// Starts five nodes and one user group, which is on the first three. The fourth node leads the main group.
    pub async fn with_gateway(settings: &[(&str, &str)]) -> Self {
        let settings = [settings, &[("KALAMDB_CLUSTER_INITIAL_GROUPS", "1")]].concat();
        let mut cluster = Self::start(5, &settings).await;
        let replicas = cluster[0].wait_until_balanced().await.remove(&1).unwrap();
        cluster
            .nodes
            .sort_by_key(|node| !replicas.contains(&node.id().unwrap()));

        let transfer = format!("CLUSTER TRANSFER LEADER {}", cluster[3].id().unwrap());
        eventually("the transfer", async || {
            (cluster[3].sql(&transfer).await["results"][0]["rows"][0][2] == true).then_some(())
        })
        .await;
        cluster
    }

    /// Creates one user in each of that many user groups. Returns their names and tokens, in the order of the groups.
    pub async fn create_user_per_group(&self, groups: u16) -> Vec<(String, String)> {
        let (layout, mut users) = (GroupLayout::split_into(groups).unwrap(), Vec::new());
        for group in layout.user_groups() {
            let mut names = (0..).map(|number| format!("user{number}"));
            let name = names
                .find(|name| layout.group_of_user(&UserId::new(name).unwrap()) == group)
                .unwrap();
            self[0]
                .sql_ok(&format!(
                    "CREATE USER '{name}' WITH PASSWORD '{USER_PASSWORD}'"
                ))
                .await;
            let token = login(&client(), &self[0].url(), &name, USER_PASSWORD).await;
            users.push((name, token));
        }
        users
    }

    /// Returns the index of a running node that is not the leader.
    pub async fn follower(&self) -> usize {
        let leader = self.leader().await;
        (0..self.nodes.len())
            .find(|index| *index != leader && self.nodes[*index].is_running())
            .unwrap()
    }
}

impl Index<usize> for TestCluster {
    type Output = ClusterProcess;

    fn index(&self, index: usize) -> &ClusterProcess {
        &self.nodes[index]
    }
}

impl IndexMut<usize> for TestCluster {
    fn index_mut(&mut self, index: usize) -> &mut ClusterProcess {
        &mut self.nodes[index]
    }
}

/// One node, which keeps its addresses and its data directory across restarts. It is killed when it is dropped.
pub struct ClusterProcess {
    /// The server of the next start.
    pub binary: PathBuf,
    /// The environment variables of the next start.
    pub settings: BTreeMap<String, String>,
    /// The `host:port` of the HTTP server. Change it only before the first start.
    pub http_address: String,
    dir: TempDir,
    child: Option<Process>,
    log: Log,
    session: Option<Session>,
}

impl ClusterProcess {
    /// Prepares a node without starting it.
    pub fn new(address: &str, peers: &[String], settings: &[(&str, &str)]) -> Self {
        Self {
            binary: tested_binary(),
            settings: member_settings(address, peers, settings),
            dir: tempfile::tempdir().unwrap(),
            http_address: unused_address(),
            child: None,
            log: Log::default(),
            session: None,
        }
    }

    /// Starts the process and waits until it is ready.
    pub async fn start(&mut self) {
        self.spawn(&[]);
        self.wait_until_ready().await;
    }

    /// Starts the process with extra command-line arguments, and returns immediately.
    pub fn spawn(&mut self, arguments: &[&str]) {
        assert!(self.child.is_none(), "the node is running");
        let (host, port) = self.http_address.split_once(':').unwrap();
        let arguments = [&["--host", host, "--port", port], arguments].concat();
        self.child = Some(spawn_server(
            &self.binary,
            self.dir.path(),
            self.log.clone(),
            &arguments,
            &self.settings,
        ));
    }

    pub async fn wait_until_ready(&mut self) {
        let (client, url) = (client(), self.url());
        eventually("a node to become ready", async || {
            assert_eq!(self.exit_status(), None, "the node has exited");
            let response = client.get(format!("{url}/readyz")).send().await.ok()?;
            response.status().is_success().then_some(())
        })
        .await;
        if self.session.is_none() {
            let token = login(&client, &url, "root", ROOT_PASSWORD).await;
            self.session = Some(Session { client, url, token });
        }
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.child = None;
    }

    /// Shuts the process down gracefully, and asserts that it exits successfully.
    pub async fn stop(&mut self) {
        self.signal(libc::SIGTERM);
        assert!(self.wait_for_exit().await.success());
    }

    pub fn pid(&self) -> libc::pid_t {
        self.child.as_ref().unwrap().pid().cast_signed()
    }

    pub fn signal(&self, signal: libc::c_int) {
        self.child.as_ref().unwrap().signal(signal);
    }

    pub async fn wait_for_exit(&mut self) -> ExitStatus {
        eventually("a node to exit", async || self.exit_status()).await
    }

    fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut().unwrap().exit_status()?;
        self.child = None;
        Some(status)
    }

    /// Kills the process and deletes its data directory.
    pub fn wipe(&mut self) {
        self.kill();
        std::fs::remove_dir_all(self.data()).unwrap();
    }

    pub const fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Returns the id that the node has logged last.
    pub fn id(&self) -> Option<u64> {
        self.log()
            .lines()
            .rfind(|line| line.contains("started as a cluster member"))
            .and_then(|line| field(line, "node"))
    }

    /// Returns the term and the id of the leader that the node has logged last. Unlike a query, this needs no majority.
    fn last_known_leader(&self) -> Option<(u64, u64)> {
        let log = self.log();
        let line = log
            .lines()
            .rfind(|line| line.contains("the cluster has a new leader"))?;
        field(line, "term").zip(field(line, "node"))
    }

    pub fn data(&self) -> PathBuf {
        self.dir.path().join(DATA)
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.http_address)
    }

    /// Returns what all runs of the node have written to standard error.
    pub fn log(&self) -> String {
        self.log.text()
    }

    /// Returns a client that runs statements on this node as root.
    pub fn session(&self) -> Session {
        self.session.clone().expect("the node has been ready once")
    }

    /// Runs a statement as root and returns the response body, whether it succeeded or not.
    pub async fn sql(&self, sql: &str) -> Value {
        self.session()
            .try_sql(sql, Value::Null)
            .await
            .unwrap_or_else(|| panic!("no response to {sql}"))
    }

    /// Runs a statement with a user's token, and returns the response body.
    pub async fn sql_as(&self, token: &str, sql: &str) -> Value {
        let session = Session {
            token: token.to_owned(),
            ..self.session()
        };
        session
            .try_sql(sql, Value::Null)
            .await
            .unwrap_or_else(|| panic!("no response to {sql}"))
    }

    /// Runs a statement that must succeed, and returns the response body.
    pub async fn sql_ok(&self, sql: &str) -> Value {
        let response = self.sql(sql).await;
        assert_eq!(response["status"], json!("success"), "{sql}: {response}");
        response
    }

    /// Runs a query that must succeed, and returns its rows.
    pub async fn rows(&self, sql: &str) -> Value {
        self.sql_ok(sql).await["results"][0]["rows"].take()
    }

    /// Waits until no user group moves, and each has its preferred leader. Returns the nodes of each.
    pub async fn wait_until_balanced(&self) -> BTreeMap<u64, BTreeSet<u64>> {
        eventually("balanced groups", async || {
            let response = self.sql("CLUSTER REBALANCE; SELECT group_id::INT, node_id::INT FROM system.cluster_groups WHERE group_id > 0").await;
            let mut groups = BTreeMap::<u64, BTreeSet<u64>>::new();
            for row in response["results"][1]["rows"].as_array()? {
                groups.entry(row[0].as_u64()?).or_default().insert(row[1].as_u64()?);
            }
            response["results"][0]["rows"].as_array()?.iter().all(|row| row[2] == true).then_some(groups)
        })
        .await
    }

    /// Asserts that `CLUSTER CHECK` finds the same data on `count` nodes, and on up to three of them in each user group.
    /// That data must pass `CHECK DATABASE`.
    pub async fn assert_replicas_agree(&self, count: usize) {
        let statuses = eventually("a response from every replica", async || {
            let response = self.sql("CLUSTER CHECK").await;
            let rows = response["results"][0]["rows"].as_array()?;
            let statuses = Vec::from_iter(rows.iter().map(|row| row[4].clone()));
            (!statuses.contains(&Value::from("unavailable"))).then_some(statuses)
        })
        .await;
        let groups = self
            .rows("SELECT CAST(max(total_groups) AS INT) FROM system.cluster")
            .await[0][0]
            .as_u64()
            .unwrap();
        assert_eq!(
            statuses,
            vec![Value::from("ok"); count + count.min(3) * (groups as usize - 1)]
        );
        let checked = eventually("a check of every group", async || {
            let response = self.sql("CHECK DATABASE").await;
            (response["error"]["code"] != "CLUSTER_UNAVAILABLE").then_some(response)
        })
        .await;
        super::assert_no_violations(&checked);
    }
}

impl Drop for ClusterProcess {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- log of the node at {} ---\n{}", self.url(), self.log());
        }
    }
}

/// Returns the value of `name=<number>` in a log line.
fn field(line: &str, name: &str) -> Option<u64> {
    line.split(' ')
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}
