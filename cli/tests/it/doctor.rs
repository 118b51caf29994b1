//! Tests `kalam doctor` with a healthy server and without a server.

use kalam_link::Json;

use crate::import_export_harness::Node;

#[tokio::test]
async fn healthy_server_fails_no_check() {
    let node = Node::start();
    node.rows("CREATE USER 'indexer' WITH INTERNAL ROLE service")
        .await;
    let ran = node.run(&["doctor", "--format", "json"]).ok();
    let diagnosis: Json = serde_json::from_str(&ran.stdout).unwrap();
    let checks: Vec<(&str, &str)> = diagnosis["checks"]
        .as_array()
        .unwrap()
        .iter()
        .map(|check| {
            (
                check["check"].as_str().unwrap(),
                check["status"].as_str().unwrap(),
            )
        })
        .collect();
    assert_eq!(
        checks,
        [
            ("reachable", "ok"),
            ("version", "ok"),
            ("encryption", "ok"),
            ("clock", "ok"),
            ("socket", "ok"),
            ("role", "ok"),
            ("durability", "ok"),
            ("rate limit", "ok"),
            ("root", "ok"),
        ],
        "{diagnosis:#}"
    );
    std::fs::write(node.path("data/root-credential"), "secret").unwrap();
    let ran = node.run(&["doctor"]).ok();
    assert!(
        ran.stdout
            .contains("warn  root: the initial password is still stored in "),
        "{ran:?}"
    );
    assert!(
        ran.stdout
            .contains("hint: run ALTER USER 'root' SET PASSWORD"),
        "{ran:?}"
    );
}

#[tokio::test]
async fn connection_and_sign_in_problems_fail_a_check() {
    let node = Node::start();
    let url = format!("http://{}", kalam_testkit::unused_address());
    let mut command = node.kalam(&["doctor"]);
    let output = command.env("KALAM_URL", url).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.starts_with("fail  "), "{text}");
    let mut command = node.kalam(&["doctor"]);
    let output = command
        .env("KALAM_PASSWORD", "a wrong one")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("fail  "), "{text}");
}
