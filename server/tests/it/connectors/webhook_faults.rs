//! A webhook sink misses nothing and keeps each user's order while its server is killed and its receiver fails.

use kalam_testkit::short_or_long;

use super::receiver::{HANG, Receiver};
use super::{CLUSTER, SCHEMA, insert, run, wait_for};
use crate::harness::{ServerProcess, Session, TestCluster};

const USERS: [&str; 3] = ["ann", "bob", "root"];
const ROWS_PER_ROUND: u64 = 60;

async fn prepare(root: &Session, rounds: u64) -> Receiver {
    let receiver = Receiver::start().await;
    run(root, SCHEMA).await;
    for user in USERS {
        insert(root, user, 1, (rounds + 1) * ROWS_PER_ROUND).await;
    }
    receiver.respond(|_, _| 503);
    run(root, &receiver.create_sink("hook", ", START = 'earliest'")).await;
    receiver
}

/// Fails some requests, and returns once a request of this round is in flight.
async fn run_round(receiver: &Receiver, round: u64) {
    let (last, mut count) = (round * ROWS_PER_ROUND, 0);
    receiver.respond(move |user, id| {
        count += 1;
        match (user, id) {
            ("ann", id) if id == last => HANG,
            _ if count % 70 == 0 => 500,
            _ => 204,
        }
    });
    receiver.wait_for("ann", HANG, last).await;
}

async fn check(root: &Session, receiver: &Receiver, rounds: u64) {
    wait_for(
        root,
        "lag = 0 AND missed = 0 AND skipped = 0 AND state = 'running'",
    )
    .await;
    for user in USERS {
        let mut ids = receiver.ids(user, 204);
        ids.dedup();
        assert_eq!(
            ids,
            Vec::from_iter(1..=(rounds + 1) * ROWS_PER_ROUND),
            "{user}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i17_a_sink_survives_crashes() {
    let rounds = short_or_long(2, 8);
    let mut server = ServerProcess::start(&[]).await;
    let receiver = prepare(&server.session(), rounds).await;
    for round in 1..=rounds {
        run_round(&receiver, round).await;
        receiver.respond(|_, _| 503);
        server = server.start_again().await;
    }
    receiver.respond(|_, _| 204);
    check(&server.session(), &receiver, rounds).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i17_a_sink_survives_failovers_in_a_split_cluster() {
    let rounds = short_or_long(1, 2);
    let mut cluster = TestCluster::start(3, CLUSTER).await;
    cluster[0].wait_until_balanced().await;
    let receiver = prepare(&cluster[0].session(), rounds).await;
    for round in 1..=rounds {
        run_round(&receiver, round).await;
        receiver.respond(|_, _| 503);
        let leader = cluster.leader().await;
        cluster[leader].kill();
        cluster.leader().await;
        cluster[leader].start().await;
    }
    receiver.respond(|_, _| 204);
    check(
        &cluster[cluster.follower().await].session(),
        &receiver,
        rounds,
    )
    .await;
    cluster[0].assert_replicas_agree(3).await;
}
