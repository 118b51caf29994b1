//! A split cluster grows and shrinks under load, while the nodes that send and receive its groups are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use kalam_model::{GroupLayout, UserId};
use kalam_testkit::short_or_long;
use serde_json::json;

use super::workload::Workload;
use crate::cluster::cold_tier::{files, run};
use crate::files::{FileClient, USER_TABLE};
use crate::harness::{
    ClusterProcess, Session, TestCluster, USER_PASSWORD, client, eventually, login, unused_address,
};

pub fn groups() -> u16 {
    short_or_long(4, 8)
}

/// A user whose data can be found in the bytes of a data directory.
pub struct Witness {
    name: String,
    pub token: String,
    /// The text in the user's rows and file. It is random, so that compression cannot hide it.
    pub canary: String,
}

/// Creates a user in each group, with a cold row, a hot row, a replaced segment and an uploaded file.
pub async fn create_witnesses(node: &ClusterProcess) -> BTreeMap<u64, Witness> {
    let group_of = |name: &str| {
        u64::from(
            GroupLayout::split_into(groups())
                .unwrap()
                .group_of_user(&UserId::new(name).unwrap())
                .0,
        )
    };
    let names = BTreeMap::from_iter(
        (0..100)
            .map(|number| format!("user{number}"))
            .map(|name| (group_of(&name), name)),
    );
    node.sql_ok(&format!(
        "{USER_TABLE}; CREATE TABLE canaries (id INT PRIMARY KEY, body TEXT)"
    ))
    .await;
    let mut witnesses = BTreeMap::new();
    for (group, name) in names {
        node.sql_ok(&format!(
            "CREATE USER '{name}' WITH PASSWORD '{USER_PASSWORD}'"
        ))
        .await;
        let token = login(&client(), &node.url(), &name, USER_PASSWORD).await;
        let canary = token[token.len() - 12..].to_owned();
        FileClient(Session {
            token: token.clone(),
            ..node.session()
        })
        .insert(1, canary.as_bytes())
        .await;
        node.sql_ok(&format!("EXECUTE AS USER '{name}' (INSERT INTO canaries VALUES (1, '{canary}'), (2, '{canary}'))")).await;
        witnesses.insert(
            group,
            Witness {
                name,
                token,
                canary,
            },
        );
    }
    let update = "EXECUTE FOR ALL USERS (UPDATE canaries SET body = body || '!' WHERE id = 2)";
    run(
        node,
        &["STORAGE FLUSH ALL", update, "STORAGE FLUSH ALL", update],
    )
    .await;
    witnesses
}

/// Waits until each disk has the bytes and the files of exactly the groups that are placed on its node.
pub async fn check_disks(
    cluster: &TestCluster,
    placed: &BTreeMap<u64, BTreeSet<u64>>,
    witnesses: &BTreeMap<u64, Witness>,
) {
    for node in &cluster.nodes {
        let id = node.id().unwrap();
        eventually(&format!("the files of node {id}"), async || {
            let data = node.data();
            let read = move || {
                Vec::from_iter(
                    files(&data)
                        .into_iter()
                        .map(|(path, bytes)| (path, String::from_utf8_lossy(&bytes).into_owned())),
                )
            };
            let stored = tokio::task::spawn_blocking(read).await.unwrap();
            let is_as_placed = |(group, witness): (&u64, &Witness)| {
                let has_files = stored
                    .iter()
                    .any(|(path, _)| path.iter().any(|part| *part == *witness.name));
                let has_bytes = stored
                    .iter()
                    .any(|(_, text)| text.contains(&witness.canary));
                [has_files, has_bytes] == [placed[group].contains(&id); 2]
            };
            witnesses.iter().all(is_as_placed).then_some(())
        })
        .await;
    }
    for node in cluster.nodes.iter().filter(|node| node.is_running()) {
        assert_eq!(
            run(
                node,
                &["SELECT count(body)::INT FROM all_users('canaries')"]
            )
            .await,
            json!([[2 * groups()]])
        );
    }
}

pub async fn check_uploads(node: &ClusterProcess, witnesses: BTreeMap<u64, Witness>) {
    for Witness { token, canary, .. } in witnesses.into_values() {
        let client = FileClient(Session {
            token,
            ..node.session()
        });
        assert_eq!(client.contents().await, [canary.as_bytes()]);
    }
}

/// Kills a node as soon as it logs a step of a move, and starts it again. Returns false if no move was left to interrupt.
async fn kill_during_move(cluster: &mut TestCluster, message: &str) -> bool {
    let seen = Vec::from_iter(cluster.nodes.iter().map(|node| node.log().len()));
    let has_logged = |index: &usize| {
        cluster[*index].log()[seen[*index]..]
            .lines()
            .any(|line| line.contains(message) && !line.contains("group=0"))
    };
    let logging = async {
        loop {
            if let Some(index) = (0..seen.len()).find(has_logged) {
                return index;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let index = tokio::select! {
        index = logging => index,
        _ = cluster[0].wait_until_balanced() => return false,
    };
    cluster[index].kill();
    cluster[index].spawn(&[]);
    cluster[0].wait_until_ready().await;
    true
}

/// Kills a sender and a receiver, and returns the placement once all moves have finished.
async fn move_with_kills(
    cluster: &mut TestCluster,
    kills: &mut [usize; 2],
) -> BTreeMap<u64, BTreeSet<u64>> {
    for (message, kills) in ["sending a snapshot", "installing a snapshot"]
        .into_iter()
        .zip(kills)
    {
        *kills += usize::from(kill_during_move(cluster, message).await);
    }
    cluster[0].wait_until_balanced().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i22_a_cluster_grows_to_six_nodes_and_shrinks_back_under_load_and_crashes() {
    let (mut cluster, mut kills) = (
        TestCluster::start(
            3,
            &[("KALAMDB_CLUSTER_INITIAL_GROUPS", &groups().to_string())],
        )
        .await,
        [0; 2],
    );
    cluster[0].wait_until_balanced().await;
    let witnesses = create_witnesses(&cluster[0]).await;
    let peers = Vec::from_iter(
        cluster
            .nodes
            .iter()
            .map(|node| node.settings["KALAMDB_CLUSTER_ADDRESS"].clone()),
    );
    cluster
        .nodes
        .extend((0..3).map(|_| ClusterProcess::new(&unused_address(), &peers, &[])));
    Workload::create_tables(&cluster, "USER").await;
    run(
        &cluster[0],
        &["ALTER TABLE events SET TBLPROPERTIES (FLUSH_POLICY = 'rows:200')"],
    )
    .await;
    let mut workloads = [
        Workload::of_user(&cluster, &cluster[0].session().token).await,
        Workload::of_user(&cluster, &witnesses[&1].token).await,
    ];

    cluster.nodes[3..]
        .iter_mut()
        .for_each(|node| node.spawn(&[]));
    eventually("the joins", async || {
        cluster
            .nodes
            .iter()
            .all(|node| node.id().is_some())
            .then_some(())
    })
    .await;
    move_with_kills(&mut cluster, &mut kills).await;
    join_all(
        cluster
            .nodes
            .iter_mut()
            .map(ClusterProcess::wait_until_ready),
    )
    .await;
    let is_even = |placed: &BTreeMap<u64, BTreeSet<u64>>| {
        (1..=6).all(|id| {
            placed.values().filter(|nodes| nodes.contains(&id)).count() == usize::from(groups() / 2)
        })
    };
    let placed = eventually("half of the groups on each node", async || {
        Some(cluster[0].wait_until_balanced().await).filter(is_even)
    })
    .await;
    check_disks(&cluster, &placed, &witnesses).await;
    join_all(workloads.iter_mut().map(Workload::wait_for_progress)).await;

    for id in 4..=6 {
        let session = cluster[0].session();
        tokio::spawn(async move {
            while session
                .try_sql(&format!("CLUSTER LEAVE {id}"), json!(null))
                .await
                .is_none_or(|response| response["status"] != "success")
            {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
    }
    move_with_kills(&mut cluster, &mut kills).await;
    join_all(
        cluster.nodes[3..]
            .iter_mut()
            .map(ClusterProcess::wait_for_exit),
    )
    .await;
    let placed = cluster[0].wait_until_balanced().await;
    join_all(workloads.map(|workload| workload.finish_on(0..3))).await;
    check_disks(&cluster, &placed, &witnesses).await;
    check_uploads(&cluster[0], witnesses).await;
    cluster[0].assert_replicas_agree(3).await;
    eprintln!("killed senders and receivers: {kills:?}");
    assert_ne!(kills, [0; 2]);
}
