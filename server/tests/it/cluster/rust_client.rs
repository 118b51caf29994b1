//! The Rust client with the URLs of all nodes, which are restarted and killed while it works.

use std::cell::Cell;

use futures::StreamExt as _;
use kalam_link::{Auth, Client, SqlRequest, SubscribeOptions, SubscriptionEvent, Transport, json};

use crate::harness::{ROOT_PASSWORD, TestCluster, USER_PASSWORD, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_and_a_killed_leader_fail_no_call_and_leave_no_gap() {
    let mut cluster = TestCluster::start(3, &[("KALAMDB_JWT_ACCESS_SECONDS", "4")]).await;
    let builder = Client::builder(cluster[0].url())
        .url(cluster[1].url())
        .url(cluster[2].url());
    let auth = Auth::basic("root", ROOT_PASSWORD);
    let client = builder.auth(auth).build().unwrap();
    let create = "CREATE SHARED TABLE t (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), n INT)";
    client.query(create, &[]).await.unwrap();
    let options = SubscribeOptions::default();
    let mut changes = client
        .subscribe("SELECT * FROM t", &[], options)
        .await
        .unwrap();

    let (written, is_done) = (Cell::new(0_usize), Cell::new(false));
    let writing = async {
        while !is_done.get() {
            let request = SqlRequest {
                sql: format!("INSERT INTO t (n) VALUES ({})", written.get()),
                ..SqlRequest::default()
            };
            let transport = [Transport::Http, Transport::Socket][written.get() % 2];
            client.request(request, transport).await.unwrap();
            written.set(written.get() + 1);
        }
    };
    let progress = async || {
        let goal = written.get() + 4;
        eventually("more writes", async || {
            (written.get() >= goal).then_some(())
        })
        .await;
    };
    let disrupting = async {
        progress().await;
        for index in 0..3 {
            cluster[index].stop().await;
            progress().await;
            cluster[index].start().await;
        }
        let leader = cluster.leader().await;
        cluster[leader].kill();
        progress().await;
        is_done.set(true);
    };
    tokio::join!(writing, disrupting);

    let expected = Vec::from_iter((0..written.get()).map(|n| vec![json!(n)]));
    let stored = client
        .query("SELECT n FROM t ORDER BY n", &[])
        .await
        .unwrap();
    assert_eq!(stored.results[0].rows.as_ref(), Some(&expected));
    let mut followed = Vec::new();
    while followed.len() < expected.len() {
        let rows = match changes.next().await.unwrap().unwrap() {
            SubscriptionEvent::Batch { rows, .. } => rows,
            SubscriptionEvent::Change(change) => change.rows.unwrap(),
            _ => continue,
        };
        followed.extend(rows.iter().map(|row| vec![row.get("n").unwrap()]));
    }
    assert_eq!(followed, expected);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_client_follows_the_hint_to_the_leader_of_its_group() {
    let cluster = TestCluster::start(3, &[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]).await;
    let users = cluster.create_user_per_group(2).await;
    cluster[0].wait_until_balanced().await;
    for (group, (name, _)) in (1..).zip(&users) {
        let builder = Client::builder(cluster[2].url())
            .url(cluster[1].url())
            .url(cluster[0].url());
        let client = builder
            .auth(Auth::basic(name, USER_PASSWORD))
            .build()
            .unwrap();
        let leader = format!(
            "SELECT api_addr FROM system.cluster JOIN system.cluster_groups USING (node_id) WHERE group_id = {group} AND state = 'leader'"
        );
        eventually("the leader's URL", async || {
            client.query("SELECT 1", &[]).await.unwrap();
            (cluster[0].rows(&leader).await == json!([[client.address()]])).then_some(())
        })
        .await;
    }
}
