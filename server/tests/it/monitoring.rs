//! The metrics of jobs, leases, segments and topics, and the dashboard and alert rules in `packaging/monitoring`.

use std::collections::BTreeSet;
use std::path::Path;

use kalam_store::worker::Signal;
use serde_json::Value;

use crate::harness::{TestNode, TestResponse, eventually};
use crate::http::tls::metrics_with_tls;

/// Flushes two rows to the storage `local`, and leases one of the two messages that they produce.
async fn work(node: &TestNode) {
    for sql in [
        "CREATE TABLE notes (id INT PRIMARY KEY)",
        "CREATE TOPIC news",
        "ALTER TOPIC news ADD SOURCE notes ON INSERT",
        "INSERT INTO notes VALUES (1), (2)",
        "STORAGE FLUSH TABLE notes",
        "CONSUME FROM news GROUP 'g' FROM EARLIEST LIMIT 1",
    ] {
        node.sql_ok("root", sql).await;
    }
}

/// Creates the storage `disk`, and flushes a row to it.
async fn use_storage(node: &TestNode, path: &Path) {
    let sql = format!(
        "CREATE STORAGE disk TYPE 'filesystem' PATH '{}';
        CREATE TABLE files (id INT PRIMARY KEY) WITH (STORAGE_ID='disk');
        INSERT INTO files VALUES (1);
        STORAGE FLUSH TABLE files",
        path.display()
    );
    node.sql_ok("root", &sql).await;
}

async fn scrape(node: &TestNode) -> String {
    let response = node.metrics().await;
    response.text().to_owned()
}

async fn wait_for_lines(node: &TestNode, lines: &[&str]) {
    for line in lines {
        eventually(line, async || {
            let text = scrape(node).await;
            text.lines().any(|found| found == *line).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_follow_jobs_segments_leases_and_consumers() {
    let (node, disk) = (TestNode::start().await, tempfile::tempdir().unwrap());
    work(&node).await;
    use_storage(&node, disk.path()).await;
    let job = "EXECUTE FOR ALL USERS (DELETE FROM notes WHERE id = 3)";
    node.sql_ok("root", job).await;
    let lines = [
        r#"kalamdb_jobs{type="all_users",status="running"} 0"#,
        r#"kalamdb_jobs_finished_total{type="all_users",status="completed"} 1"#,
        r#"kalamdb_jobs{type="flush",status="running"} 0"#,
        r#"kalamdb_jobs_finished_total{type="flush",status="completed"} 2"#,
        r#"kalamdb_segments{storage="local"} 1"#,
        r#"kalamdb_segment_rows{storage="local"} 2"#,
        r#"kalamdb_segment_rows{storage="disk"} 1"#,
        r#"kalamdb_storage_lease_lost{storage="disk"} 0"#,
        r#"kalamdb_topic_messages{topic="default.news"} 2"#,
        r#"kalamdb_topic_lag_messages{topic="default.news",group="g"} 2"#,
        r#"kalamdb_topic_leased_messages{topic="default.news",group="g"} 1"#,
    ];
    wait_for_lines(&node, &lines).await;

    let retry = "NACK news GROUP 'g' OFFSETS (0); CONSUME FROM news GROUP 'g' LIMIT 1;
        ACK news GROUP 'g' OFFSETS (0); CLEAR TOPIC news";
    node.sql_ok("root", retry).await;
    std::fs::remove_file(disk.path().join("kalamdb.lease")).unwrap();
    node.sql_ok("root", "STORAGE CHECK disk").await;
    let lines = [
        "kalamdb_topic_deliveries_total 2",
        "kalamdb_topic_redeliveries_total 1",
        r#"kalamdb_topic_lag_messages{topic="default.news",group="g"} 0"#,
        r#"kalamdb_topic_lag_seconds{topic="default.news",group="g"} 0"#,
        r#"kalamdb_topic_missed_messages_total{topic="default.news",group="g"} 1"#,
        r#"kalamdb_storage_lease_lost{storage="disk"} 1"#,
    ];
    wait_for_lines(&node, &lines).await;

    node.sql_ok("root", "DROP TOPIC news").await;
    wait_for_lines(&node, &["kalamdb_topic_groups 0"]).await;
    assert!(!scrape(&node).await.contains("default.news"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_metric_keeps_its_largest_series_and_escapes_their_labels() {
    let node = TestNode::start().await;
    work(&node).await;
    for batch in 0..5 {
        let join = |number: u32| format!("CONSUME FROM news GROUP 'a{batch}-{number}' FROM LATEST");
        let sql = Vec::from_iter((0..50).map(join)).join(";");
        node.sql_ok("root", &sql).await;
    }
    node.sql_ok("root", r#"CONSUME FROM news GROUP 'z"\z' FROM EARLIEST"#)
        .await;
    let lines = [
        "kalamdb_topic_groups 252",
        r#"kalamdb_topic_lag_messages{topic="default.news",group="z\"\\z"} 2"#,
    ];
    wait_for_lines(&node, &lines).await;
    let text = scrape(&node).await;
    assert_eq!(text.matches("\nkalamdb_topic_lag_messages{").count(), 250);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_panics_is_restarted_and_degrades_the_health() {
    let node = TestNode::start().await;
    let health = async || TestResponse::of(node.get("/health")).await.json()["status"].take();
    let line = |worker: &str, panics: u32| {
        format!(r#"kalamdb_worker_panics_total{{worker="{worker}"}} {panics}"#)
    };
    for worker in ["index", "retention", "reclaim", "cold", "router", "disk"] {
        wait_for_lines(&node, &[&line(worker, 0)]).await;
    }
    assert_eq!(health().await, "healthy");

    let ((sender, mut receiver), mut runs) = (tokio::sync::mpsc::channel(1), 0);
    let work = move |signal: &Signal| {
        runs += 1;
        assert!(runs > 2, "a deliberate panic");
        sender.try_send(signal.take_wake_up()).unwrap();
        signal.sleep(std::time::Duration::MAX);
    };
    let thread = node
        .workers()
        .spawn("thread", Signal::default(), work)
        .unwrap();
    assert_eq!(receiver.recv().await, Some(true));
    thread.close();

    let mut starts = 0;
    let start = move || {
        starts += 1;
        async move { assert!(starts > 1, "a deliberate panic") }
    };
    kalam_engine::supervise(node.workers(), "task", start).await;
    wait_for_lines(&node, &[&line("thread", 2), &line("task", 1)]).await;
    assert_eq!(health().await, "degraded");
    assert_eq!(TestResponse::of(node.get("/readyz")).await.status, 200);
    node.stop().await;
}

fn read(path: &str) -> String {
    let path = crate::package_dir().join("..").join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the values of one key in the alert rules.
fn alert_fields(key: &str) -> Vec<String> {
    let rules = read("packaging/monitoring/prometheus-alerts.yml");
    let values = rules.lines().filter_map(|line| line.split_once(key));
    values.map(|(_, value)| value.to_owned()).collect()
}

fn dashboard() -> Value {
    serde_json::from_str(&read("packaging/monitoring/grafana-dashboard.json")).unwrap()
}

/// Returns the strings under `key` in an array of objects, which may be absent.
fn strings(objects: &Value, key: &str) -> Vec<String> {
    let objects = objects.as_array().into_iter().flatten();
    objects
        .map(|object| object[key].as_str().unwrap().to_owned())
        .collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|one: char| !one.is_ascii_alphanumeric() && one != '_');
    words.filter(|word| word.starts_with(char::is_alphabetic))
}

/// Returns the queries of the alert rules and the dashboard.
fn queries() -> Vec<String> {
    let (mut queries, dashboard) = (alert_fields(" expr: "), dashboard());
    assert_eq!(queries.len(), alert_fields("- alert: ").len());
    for panel in dashboard["panels"].as_array().unwrap() {
        let targets = strings(&panel["targets"], "expr");
        assert_eq!(targets.is_empty(), panel["type"] == "row", "{panel}");
        queries.extend(targets);
    }
    let variables = strings(&dashboard["templating"]["list"], "query");
    queries.extend(variables.into_iter().filter(|query| query != "prometheus"));
    queries
}

/// Returns the samples of a single node, of a node with TLS and of a cluster's leader, one per line.
async fn exported_samples() -> Vec<String> {
    let (node, disk) = (TestNode::start().await, tempfile::tempdir().unwrap());
    work(&node).await;
    use_storage(&node, disk.path()).await;
    let sink = format!(
        "CREATE SINK hook FROM TOPIC news TO WEBHOOK 'https://127.0.0.1:0' WITH (SECRET = '{}', START = 'latest')",
        "a".repeat(32)
    );
    node.sql_ok("root", &sink).await;
    let mut text = scrape(&node).await;
    node.stop().await;

    text += &metrics_with_tls().await;

    let members = TestNode::start_cluster(&[]).await;
    text += &eventually("the metrics of a leader", async || {
        for member in &members {
            let text = scrape(member).await;
            if text.contains("\nkalamdb_raft_replication_lag_entries{") {
                return Some(text);
            }
        }
        None
    })
    .await;
    futures::future::join_all(members.map(TestNode::stop)).await;
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    samples.map(str::to_owned).collect()
}

/// Every other word of a query must be a metric, or a label or label value of one of the query's metrics.
const PROMETHEUS_WORDS: &str = "bool by delta histogram_quantile increase instance job kalamdb label_values max min or rate sum time up";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_dashboard_and_the_alerts_use_only_exported_metrics_and_labels() {
    let samples = exported_samples().await;
    let mut unknown = BTreeSet::new();
    for query in queries() {
        let used = BTreeSet::from_iter(words(&query));
        let mut known = BTreeSet::from_iter(words(PROMETHEUS_WORDS));
        if !cfg!(target_os = "linux") {
            known.insert("process_resident_memory_bytes");
        }
        for sample in &samples {
            if words(sample).next().is_some_and(|name| used.contains(name)) {
                known.extend(words(sample));
            }
        }
        unknown.extend(
            used.difference(&known)
                .map(|word| format!("{word} in {query}")),
        );
    }
    assert!(unknown.is_empty(), "{unknown:#?}");
}

#[test]
fn every_alert_is_documented_and_every_link_leads_to_a_page() {
    let (alerts, guide) = (
        alert_fields("- alert: "),
        read("docs/operations/monitoring.md"),
    );
    let documented = words(&guide).filter(|word| word.starts_with("KalamDB") && *word != "KalamDB");
    assert_eq!(Vec::from_iter(documented), alerts);

    let mut urls = alert_fields("runbook_url: ");
    assert_eq!(urls.len(), alerts.len());
    urls.extend(strings(&dashboard()["links"], "url"));
    for url in urls {
        let (_, target) = url.split_once("/blob/main/docs/").unwrap();
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        let page = read(&format!("docs/{path}")).to_lowercase();
        let heading = format!("# {}\n", anchor.replace('-', " "));
        assert!(anchor.is_empty() || page.contains(&heading), "{url}");
    }
}
