//! Format 21: imported password hashes, UUID columns that name users, DEFERRABLE foreign keys, `auth.email()` in policies, and
//! table rewrites.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_each_feature_of_format_21_upgrades_the_database() {
    for (statement, version) in [
        ("ALTER TABLE t ADD FOREIGN KEY (id) REFERENCES t", 20),
        (
            "ALTER TABLE t ADD FOREIGN KEY (id) REFERENCES t DEFERRABLE",
            21,
        ),
        ("ALTER TABLE t ALTER name TYPE INT USING length(name)", 21),
        (
            "ALTER TABLE t SET TBLPROPERTIES (OWNER_COLUMN = 'id', ON_PURGE = 'DELETE')",
            21,
        ),
        ("CREATE POLICY p ON t USING (name = auth.email())", 21),
        (
            "CREATE POLICY p ON t USING (name IN (SELECT name FROM t WHERE id = auth.uid()))",
            21,
        ),
        (
            "CREATE USER ada WITH PASSWORD HASH '$2a$04$FMIOZA9gJ1i5GihhgXkGVOlmPHPdkMOLFRoC5GC4oeosiM3VpAKiC'",
            21,
        ),
    ] {
        let node = TestNode::start().await;
        let node = node.restart_after(|data| unpack(20, data)).await;
        run(
            &node,
            &[
                "CREATE SHARED TABLE t (id UUID PRIMARY KEY, name TEXT)",
                statement,
            ],
        )
        .await;
        let check = |data: &Path| assert_eq!(format_of(data).0, version, "{statement}");
        node.restart_after(check).await.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_format_21_is_readable() {
    let node = TestNode::start().await;
    let node = node.restart_after(|data| unpack(21, data)).await;
    let select = "SELECT stars FROM notes ORDER BY id";
    let response = node
        .sql_with_password("aaaaaaaa-0000-4000-8000-000000000001", "old1", select)
        .await;
    assert_eq!(
        response["results"][0]["rows"],
        json!([[3], [4]]),
        "{response}"
    );
    let shown = run(&node, &["SHOW CREATE NAMESPACE default"])
        .await
        .to_string();
    assert!(
        shown.contains("DEFERRABLE INITIALLY DEFERRED") && shown.contains("OWNER_CHECK='ACCOUNT'"),
        "{shown}"
    );
    node.stop().await;
}
