//! A sink and a source copy the table `a` to `b` through a Kafka topic that changes or fails.

use serde_json::json;

use super::faulty_broker::{FaultyBroker, Outage};
use super::{assert_fails, run, wait_for};
use crate::harness::{ServerProcess, Session};

async fn start() -> (ServerProcess, Session, FaultyBroker) {
    let (server, kafka) = (ServerProcess::start(&[]).await, FaultyBroker::start().await);
    let (root, port) = (server.session(), kafka.port);
    run(&root, &format!("CREATE SHARED TABLE a (id INT PRIMARY KEY, body TEXT); CREATE SHARED TABLE b (id INT PRIMARY KEY, body TEXT);
        CREATE TOPIC changes; ALTER TOPIC changes ADD SOURCE a ON INSERT; ALTER TOPIC changes ADD SOURCE a ON UPDATE;
        CREATE SINK export FROM TOPIC changes TO KAFKA '127.0.0.1:{port}' WITH (TOPIC = 't', FORMAT = 'upsert', COMPRESSION = 'none');
        CREATE SOURCE feed FROM KAFKA '127.0.0.1:{port}' INTO b AS USER 'root' WITH (TOPIC = 't')")).await;
    (server, root, kafka)
}

async fn insert(root: &Session, first: u32, last: u32) {
    run(
        root,
        &format!("INSERT INTO a (id) SELECT * FROM generate_series({first}, {last})"),
    )
    .await;
}

async fn wait_for_sink(root: &Session, condition: &str) {
    wait_for(root, &format!("type <> 'kafka_sink' OR ({condition})")).await;
}

async fn wait_for_stop(root: &Session, reason: &str) {
    wait_for(
        root,
        &format!("type = 'kafka_sink' OR (state = 'stopped' AND last_error LIKE '%{reason}%')"),
    )
    .await;
}

async fn check_copy(root: &Session, processed: usize) {
    wait_for(
        root,
        &format!("processed = {processed} AND lag = 0 AND state = 'running'"),
    )
    .await;
    assert_eq!(
        run(root, "SELECT * FROM b ORDER BY id").await,
        run(root, "SELECT * FROM a ORDER BY id").await
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i23_a_recreated_topic_stops_the_source_until_it_is_replayed() {
    let (server, root, kafka) = start().await;
    insert(&root, 1, 10).await;
    check_copy(&root, 10).await;
    run(&root, "ALTER SOURCE feed PAUSE").await;
    let server = server.start_again().await;
    let root = server.session();
    kafka.topic.lock().id += 1;
    kafka.topic.lock().logs = Default::default();
    insert(&root, 11, 60).await;
    wait_for_sink(&root, "lag = 0").await;
    run(&root, "ALTER SOURCE feed RESUME").await;
    wait_for_stop(&root, "the Kafka topic was re-created").await;
    assert_eq!(run(&root, "SELECT max(id) FROM b").await, json!([[10]]));
    run(
        &root,
        "ALTER SOURCE feed REPLAY FROM EARLIEST; ALTER SOURCE feed RESUME",
    )
    .await;
    check_copy(&root, 50).await;

    // No fetch fails this time.
    kafka.topic.lock().id += 1;
    wait_for_stop(&root, "the Kafka topic was re-created").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i23_a_truncated_log_stops_the_source_but_a_new_leader_does_not() {
    let (_server, root, kafka) = start().await;
    for round in 1..=2 {
        kafka.topic.lock().leader_epoch += 1;
        insert(&root, 10 * round, 10 * round + 9).await;
        check_copy(&root, 10 * round as usize).await;
    }
    // A leader that had only the first record has written as many others.
    kafka.topic.lock().leader_epoch = 3;
    for record in &mut kafka.topic.lock().logs[0][1..] {
        record.partition_leader_epoch = 3;
    }
    insert(&root, 30, 39).await;
    for _ in 0..2 {
        wait_for_stop(&root, "truncated the log at offset 1:").await;
        run(&root, "ALTER SOURCE feed RESUME").await;
    }
    wait_for_stop(&root, "partition 0").await;
    run(
        &root,
        "ALTER SOURCE feed REPLAY PARTITION 0 FROM 1; ALTER SOURCE feed RESUME",
    )
    .await;
    wait_for(&root, "state = 'running' AND lag = 0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_unavailable_partition_delays_only_its_own_records() {
    const RESUME: &str = "ALTER SINK export RESUME; ALTER SOURCE feed RESUME";
    let (_server, root, kafka) = start().await;
    let mut total = 20;
    insert(&root, 1, 20).await;
    check_copy(&root, total).await;
    let available = kafka.topic.lock().logs[1].len();
    assert!((1..20).contains(&available));
    for outage in [Outage::NoLeader, Outage::BrokerDown, Outage::StorageError] {
        kafka.topic.lock().outage = Some(outage);
        run(&root, RESUME).await;
        for round in 1..=2 {
            run(&root, &format!("UPDATE a SET body = '{total} {round}'")).await;
            wait_for(
                &root,
                &format!(
                    "state = 'retrying' AND processed = {}",
                    total + round * available
                ),
            )
            .await;
        }
        if outage == Outage::NoLeader {
            assert_fails(
                &root,
                "ALTER SOURCE feed REPLAY FROM LATEST",
                "partition 0 has no leader",
            )
            .await;
        }
        kafka.topic.lock().outage = None;
        total += 40;
        check_copy(&root, total).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_batch_is_split_until_the_topic_accepts_it() {
    let (_server, root, _kafka) = start().await;
    insert(&root, 1, 100).await;
    run(&root, "UPDATE a SET body = repeat('x', 9000)").await;
    check_copy(&root, 200).await;
    wait_for_sink(&root, "failures = 0").await;
    run(&root, "INSERT INTO a VALUES (0, repeat('x', 100000))").await;
    wait_for_sink(
        &root,
        "lag = 1 AND last_error LIKE '%MessageTooLarge, for the message at offset 200 %'",
    )
    .await;
}
