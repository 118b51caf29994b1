//! The work that a CLUSTER statement asks of one node: purge the log, hash the data or hand over the leadership.

use std::hash::Hasher as _;
use std::sync::Arc;
use std::time::Duration;

use kalam_engine::Engine;
use kalam_engine::cluster::{Call, Cluster, Leader, Target, UserRows};
use kalam_model::{MemberId, RaftGroup};
use kalam_store::Snapshot;
use kalam_store::replicated_keys::Parts;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use twox_hash::XxHash64;

use super::node_report::{DescribeNode, NodeReport};
use crate::context::server_facts::ServerFacts;

/// How often a node that works on a task is asked whether it is still there.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// How long that node may take to respond.
const PING_WAIT_MAX: Duration = Duration::from_secs(4);

/// A request to purge the node's Raft log.
#[derive(Serialize, Deserialize)]
pub struct PurgeLog {}

impl Call for PurgeLog {
    const NAME: &'static str = "purge_log";

    type Response = Result<(), String>;
}

/// A request to the leader to hand over to one voter, or to any voter.
#[derive(Serialize, Deserialize)]
pub struct HandOver {
    pub to: Option<MemberId>,
}

impl Call for HandOver {
    const NAME: &'static str = "hand_over";

    type Response = Result<Leader, String>;
}

/// A request to hash the replicated keys as of the committed entry that was marked with `token`.
#[derive(Serialize, Deserialize)]
pub struct HashReplica {
    pub token: u64,
    pub group: RaftGroup,
}

impl Call for HashReplica {
    const NAME: &'static str = "hash_replica";

    type Response = Result<Checksum, String>;
}

/// The hash of a node's replicated keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    /// The last entry whose effects are included, or `None` on a single node.
    pub log_index: Option<u64>,
    pub hash: u64,
}

/// Handles the requests of other nodes. It does nothing on a single node.
pub fn serve(engine: &Arc<Engine>, facts: &ServerFacts) {
    let (reporting, facts) = (Arc::clone(engine), facts.clone());
    if let Some(cluster) = engine.cluster() {
        cluster.serve(Handle::current(), move |_, _: DescribeNode| {
            std::future::ready(NodeReport::new(&reporting, &facts))
        });
    }
    serve_task(engine, purge_log);
    serve_task(engine, hand_over);
    serve_task(engine, hash_replica);
}

/// Runs a task on a node, for as long as that node responds. An error is a message for administrators.
pub async fn run_on<T, C: Call<Response = Result<T, String>>>(
    cluster: &dyn Cluster,
    node: MemberId,
    task: &C,
) -> Result<T, String> {
    let silence = async {
        loop {
            tokio::time::sleep(PING_INTERVAL).await;
            let ping = cluster.call(Target::Member(node), &DescribeNode {});
            if tokio::time::timeout(PING_WAIT_MAX, ping).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        response = cluster.call(Target::Member(node), task) => response.map_err(|error| error.to_string())?,
        () = silence => Err(format!("node {node} does not respond")),
    }
}

/// Hashes a group's keys in a snapshot on a blocking thread. Dropping the future stops the thread.
pub async fn hash(snapshot: Snapshot, group: RaftGroup) -> Result<u64, String> {
    let token = CancellationToken::new();
    let _cancel = token.clone().drop_guard();
    let hashing = tokio::task::spawn_blocking(move || -> Result<u64, String> {
        let mut hasher = XxHash64::with_seed(0);
        let parts = Parts::new(snapshot, group).map_err(|error| error.to_string())?;
        for part in parts.take_while(|_| !token.is_cancelled()) {
            hasher.write(&part.map_err(|error| error.to_string())?);
        }
        Ok(hasher.finish())
    });
    hashing.await.map_err(|error| error.to_string())?
}

fn serve_task<C: Call, F>(engine: &Arc<Engine>, task: fn(Arc<Engine>, C) -> F)
where
    F: Future<Output = C::Response> + Send + 'static,
{
    if let Some(cluster) = engine.cluster() {
        let engine = Arc::clone(engine);
        cluster.serve(Handle::current(), move |_, request: C| {
            task(Arc::clone(&engine), request)
        });
    }
}

fn cluster_of(engine: &Engine) -> &dyn Cluster {
    engine
        .cluster()
        .expect("only a cluster member serves calls")
}

async fn purge_log(engine: Arc<Engine>, _: PurgeLog) -> Result<(), String> {
    let cluster = cluster_of(&engine);
    // A follower can purge only the entries that it has applied.
    let caught_up = cluster.catch_up_with(UserRows::All, Duration::ZERO).await;
    caught_up.map_err(|error| error.to_string())?;
    cluster.purge_log().await.map_err(|error| error.to_string())
}

async fn hand_over(engine: Arc<Engine>, request: HandOver) -> Result<Leader, String> {
    let transferred = cluster_of(&engine).transfer_leadership(request.to).await;
    transferred.map_err(|error| error.to_string())
}

async fn hash_replica(engine: Arc<Engine>, request: HashReplica) -> Result<Checksum, String> {
    let cluster = cluster_of(&engine);
    cluster
        .catch_up_in(request.group)
        .await
        .map_err(|error| error.to_string())?;
    let marked = cluster
        .take_marked_snapshot(request.group, request.token)
        .ok_or_else(|| {
            "the node restarted or installed a snapshot during the check: repeat the statement"
                .to_owned()
        })?;
    Ok(Checksum {
        log_index: Some(marked.log_index),
        hash: hash(marked.snapshot, request.group).await?,
    })
}
