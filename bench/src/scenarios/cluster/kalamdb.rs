//! A KalamDB cluster with its default settings.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpSocket;

use super::{Cluster, NODES, wait_for};
use crate::Failure;
use crate::http_client::{Client, body};
use crate::load_generator::{ExpectedResponse, MakeBody, SqlLoadClient};
use crate::run_plan::RunPlan;
use crate::scenarios::single_inserts::insert_clients;
use crate::server_process::{JWT_SECRET, Process, ServerProcess, reserve_port};
use crate::table_setup::create_tables;

/// Running servers, whose database has the benchmark's tables.
pub(super) struct KalamCluster {
    pub servers: Vec<ServerProcess>,
    /// A client whose token is valid on every node.
    pub root: Client,
    setup: Setup,
}

/// Everything that stays the same when a node restarts.
struct Setup {
    binary: PathBuf,
    directory: TempDir,
    /// The cluster port of each node, and its reservation.
    ports: Vec<(u16, TcpSocket)>,
    user_groups: String,
}

impl KalamCluster {
    pub async fn start(plan: &RunPlan) -> Result<Self, Failure> {
        Self::with_groups(plan, NODES, 0).await
    }

    /// Starts a cluster, and waits until its user groups are balanced.
    pub async fn with_groups(
        plan: &RunPlan,
        nodes: usize,
        user_groups: u16,
    ) -> Result<Self, Failure> {
        let setup = Setup {
            binary: plan.server.clone(),
            directory: plan.data_directory()?,
            user_groups: user_groups.to_string(),
            ports: (0..nodes)
                .map(|_| reserve_port())
                .collect::<Result<_, _>>()?,
        };
        let servers = try_join_all((0..nodes).map(|node| setup.start(node))).await?;
        let mut root = Client::sign_in(servers[0].port).await?;
        create_tables(&mut root).await?;
        wait_for("balanced groups", async || {
            let response = root.sql("CLUSTER REBALANCE", json!([])).await.ok()?;
            response["results"][0]["rows"]
                .as_array()?
                .iter()
                .all(|row| row[2] == true)
                .then_some(())
        })
        .await?;
        Ok(Self {
            servers,
            root,
            setup,
        })
    }

    pub async fn client(&self, node: usize) -> Result<Client, Failure> {
        self.root.connect_again(self.servers[node].port).await
    }

    async fn is_leader(&self, node: usize) -> Result<bool, Failure> {
        let sql = "SELECT is_leader FROM system.cluster WHERE is_self";
        let response = self.client(node).await?.sql(sql, json!([])).await?;
        Ok(response["results"][0]["rows"][0][0] == true)
    }
}

impl Setup {
    async fn start(&self, node: usize) -> Result<ServerProcess, Failure> {
        let addresses = Vec::from_iter(
            self.ports
                .iter()
                .map(|(port, _)| format!("127.0.0.1:{port}")),
        );
        let peers = addresses.join(",");
        let settings = [
            ("KALAMDB_CLUSTER_ADDRESS", addresses[node].as_str()),
            ("KALAMDB_CLUSTER_PEERS", peers.as_str()),
            ("KALAMDB_CLUSTER_SECRET", JWT_SECRET),
            ("KALAMDB_CLUSTER_INITIAL_GROUPS", &self.user_groups),
            // Nodes warn of each other while the benchmark starts and kills them.
            ("KALAMDB_LOG_LEVEL", "error"),
        ];
        let directory = self.directory.path().join(node.to_string());
        ServerProcess::start_with(&self.binary, &directory, "sync", &settings).await
    }
}

impl Cluster for KalamCluster {
    type Writer = SqlLoadClient;

    fn process(&self, node: usize) -> &Process {
        &self.servers[node].process
    }

    fn cpu(&self) -> Result<Duration, Failure> {
        self.servers.iter().map(ServerProcess::cpu).sum()
    }

    async fn leader(&self) -> Result<usize, Failure> {
        let mut nodes = (0..NODES).cycle();
        wait_for("a leader", async || {
            let node = nodes.next()?;
            self.is_leader(node).await.ok()?.then_some(node)
        })
        .await
    }

    async fn writer(&self, node: usize) -> Result<SqlLoadClient, Failure> {
        let mut writers = insert_clients(self.servers[node].port, &self.root, 1).await?;
        Ok(writers.remove(0))
    }

    async fn updater(&self, node: usize) -> Result<SqlLoadClient, Failure> {
        const UPDATE: &str =
            "UPDATE bench.messages SET conversation_id = conversation_id + 1 WHERE id = $1";
        let make: MakeBody = Arc::new(|id: u64| body(UPDATE, json!([id.to_string()])));
        let (port, expected) = (self.servers[node].port, ExpectedResponse::Rows(1));
        let mut updaters = SqlLoadClient::connect(port, &self.root, 1, &make, expected).await?;
        Ok(updaters.remove(0))
    }

    async fn restart(&mut self, node: usize) -> Result<(), Failure> {
        self.servers[node].process.kill();
        self.servers[node] = self.setup.start(node).await?;
        Ok(())
    }
}
