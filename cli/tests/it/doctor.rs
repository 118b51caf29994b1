//! Tests `kalam doctor` with a healthy server, with failing background work and without a server.

use std::time::Duration;

use kalam_link::{Auth, Client, Json};

use crate::import_export_harness::{Node, PASSWORD};
use crate::test_server::Server;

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
            ("backups", "warn"),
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
async fn accounts_that_need_a_review_are_named() {
    let node = Node::start();
    node.rows("CREATE USER mailer WITH INTERNAL ROLE service ALLOW IMPERSONATION")
        .await;
    node.rows("CREATE USER ann WITH OAUTH ROLE user").await;
    node.rows("CREATE SHARED TABLE t (n INT PRIMARY KEY)").await;
    node.rows("CREATE POLICY p ON t USING (to_hex(n) = 'a') EDITION 2")
        .await;
    node.rows("CREATE POLICY q ON t USING (to_hex(n) = 'b') EDITION 2")
        .await;
    node.rows(
        "CREATE POLICY closed_by_restore ON t AS RESTRICTIVE USING (false);
        CREATE SHARED TABLE pairs (id INT PRIMARY KEY, n INT); CREATE VIEW v AS SELECT n FROM pairs; ALTER TABLE pairs DROP n",
    )
    .await;
    node.rows(
        "CREATE SHARED TABLE times (at TIMESTAMP PRIMARY KEY);
        CREATE VIEW east AS SELECT at AT TIME ZONE '+02:00' AS a FROM times;
        CREATE VIEW named AS SELECT at AT TIME ZONE 'Etc/GMT-2' AS a FROM times",
    )
    .await;
    let ran = node.run(&["doctor"]).ok();
    for line in [
        "`CREATE VIEW \"default\".east AS …` has an offset as a time zone",
        "ok    impersonation: other services can impersonate these service accounts: mailer\n",
        "warn  upgrade: account ann\n",
        "warn  definitions: view `default.v` is broken: ",
        "warn  restore: `default.t` is closed to users\n",
        "warn  policies: policy 'p' on `default.t` allows nothing until ALTER POLICY",
        "\nwarn  policies: policy 'q' on `default.t` allows nothing until ALTER POLICY",
    ] {
        assert!(ran.stdout.contains(line), "{ran:?}");
    }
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

#[tokio::test]
async fn stopped_schedules_missing_workers_and_failing_mail_are_warnings() {
    let settings = [
        ("KALAMDB_ROOT_PASSWORD", PASSWORD),
        ("KALAMDB_ACCOUNTS_SIGN_UP", "true"),
        ("KALAMDB_ACCOUNTS_LINK_URL", "https://app.test/"),
        ("KALAMDB_MAIL_FROM", "no-reply@app.test"),
    ];
    let mut settings = Vec::from(settings.map(|(name, value)| (name, value.to_owned())));
    let smtp = format!("smtp://{}", kalam_testkit::unused_address());
    settings.push(("KALAMDB_MAIL_SMTP_URL", smtp));
    let server = Server::launch(settings);
    let builder = Client::builder(&server.url).auth(Auth::basic("root", PASSWORD));
    let client = builder.build().unwrap();
    let node = Node { client, server };
    let ran = node.run(&["doctor"]).ok();
    assert!(ran.stdout.contains("ok    mail: 0 sent"), "{ran:?}");

    let accounts = node.client.accounts();
    accounts.sign_up("ann@example.test").await.unwrap();
    node.rows("CREATE SCHEDULE broken EVERY '1 second' AS DO $$ BEGIN RAISE 'no'; END $$")
        .await;
    for sql in [
        "CREATE TABLE asked (id INT PRIMARY KEY)",
        "CREATE TOPIC asked",
        "ALTER TOPIC asked ADD SOURCE asked ON INSERT",
        "ALTER TOPIC asked SET MAX_ATTEMPTS 3 FOR GROUP 'g'",
        "INSERT INTO asked VALUES (1)",
        "CREATE USER gone WITH INTERNAL",
        "CREATE SHARED TABLE posts (id INT PRIMARY KEY, author TEXT) WITH (OWNER_COLUMN = 'author', ON_PURGE = 'DELETE')",
        "CREATE SHARED TABLE pins (id INT PRIMARY KEY REFERENCES posts)",
        "INSERT INTO posts VALUES (1, 'gone')",
        "INSERT INTO pins VALUES (1)",
        "DROP USER gone PURGE",
    ] {
        node.rows(sql).await;
    }
    let sql = "SELECT 1 FROM system.connectors, system.stats, system.jobs j
        WHERE j.job_type = 'user_purge' AND j.status = 'retrying' AND state = 'stopped' AND metric_name = 'mails_retrying' AND metric_value = '1'";
    let failures = async {
        while node.rows(sql).await.is_empty() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let waiting = tokio::time::timeout(Duration::from_secs(60), failures);
    waiting.await.unwrap();
    // The purge is `running` during each of its retries.
    let mut runs = std::iter::repeat_with(|| node.run(&["doctor"]).ok()).take(10);
    let ran = runs.find(|ran| ran.stdout.contains("purges:"));
    let ran = ran.expect("no run has reported the blocked purge");
    for line in [
        "warn  connectors: schedule `default.broken` is stopped",
        "warn  topics: `default.asked` has messages, but no consumer has started",
        "warn  purges: a purge is blocked",
        "warn  backups: none is scheduled",
        "warn  mail: 0 sent, 1 being retried and 0 discarded",
    ] {
        assert!(ran.stdout.contains(line), "{ran:?}");
    }
}
