//! Formats 22 and 23: policies, topic sources and index predicates from before and after edition 5.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_conditions_keep_their_edition_also_through_a_dump() {
    for (fixture, version, code) in [("22-editions", 22, "YQ"), ("23", 23, "YQ==")] {
        let node = TestNode::start().await;
        let node = node.restart_after(|data| unpack(fixture, data)).await;
        let dump = run(&node, &["SHOW CREATE NAMESPACE default"]).await;
        let copy = TestNode::start().await;
        for row in dump.as_array().unwrap() {
            run(&copy, &[row[0].as_str().unwrap()]).await;
        }
        for node in [&node, &copy] {
            node.create_user("ann", "user").await;
            let insert = "INSERT INTO docs (id, code) VALUES (1, 'YQ'), (2, 'YQ==')";
            let read = "EXECUTE AS USER 'ann' (SELECT code FROM docs)";
            assert_eq!(run(node, &[insert, read]).await, json!([[code]]));
            let messages = run(node, &["CONSUME FROM news FROM EARLIEST"]).await;
            assert_eq!(messages.as_array().unwrap().len(), 1);
            assert!(
                messages
                    .to_string()
                    .contains(&format!(r#"code\":\"{code}\""#)),
                "{messages}"
            );
            let duplicate = format!("INSERT INTO docs (id, code) VALUES (3, '{code}')");
            error_message(node, &duplicate, "CONSTRAINT_VIOLATION").await;
        }
        copy.stop().await;
        let check = |data: &Path| assert_eq!(format_of(data).0, version);
        node.restart_after(check).await.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i11_each_feature_of_format_23_upgrades_the_database() {
    for (sql, version) in [
        ("ALTER TABLE docs ADD CHECK (id > 0)", 22),
        ("ALTER POLICY padded ON docs RENAME TO p", 22),
        ("ALTER POLICY padded ON docs USING (id > 0)", 23),
        ("CREATE UNIQUE INDEX ON docs (code) WHERE id = 1", 23),
        (
            "ALTER TOPIC news ADD SOURCE docs ON DELETE WHERE id > 0",
            23,
        ),
    ] {
        let node = TestNode::start().await;
        let node = node.restart_after(|data| unpack("22-editions", data)).await;
        run(&node, &[sql]).await;
        let check = |data: &Path| assert_eq!(format_of(data).0, version, "{sql}");
        node.restart_after(check).await.stop().await;
    }
}
