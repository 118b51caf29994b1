//! Format 21: imported password hashes, UUID columns that name users, new forms of columns and foreign keys, `auth.email()` in policies, and
//! table rewrites.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i11_each_feature_of_format_21_upgrades_the_database() {
    for (statement, version) in [
        ("ALTER TABLE t ADD FOREIGN KEY (id) REFERENCES t", 20),
        (
            "ALTER TABLE t ADD FOREIGN KEY (id) REFERENCES t DEFERRABLE",
            21,
        ),
        ("ALTER TABLE t ALTER name TYPE INT USING length(name)", 22),
        (
            "ALTER TABLE t SET TBLPROPERTIES (OWNER_COLUMN = 'id', ON_PURGE = 'DELETE')",
            21,
        ),
        (
            "CREATE POLICY p ON t USING (name = auth.email()) EDITION 2",
            21,
        ),
        ("ALTER TABLE t ADD COLUMN tag CITEXT", 21),
        (
            "CREATE TABLE u (n INT, m INT GENERATED ALWAYS AS (n + 1) STORED EDITION 4)",
            21,
        ),
        ("CREATE TABLE u (n INT UNIQUE, m INT REFERENCES u (n))", 21),
        (
            "CREATE INDEX ON t USING gin (to_tsvector('simple', name))",
            22,
        ),
        (
            "CREATE FUNCTION f() RETURNS TEXT LANGUAGE sql AS 'SELECT 1::text'; ALTER TABLE t ALTER name SET DEFAULT f()",
            21,
        ),
        (
            "CREATE POLICY p ON t USING (name IN (SELECT name FROM t WHERE id = auth.uid())) EDITION 2 WITH (security_invoker = false)",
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
    let statements = "INSERT INTO tags (id, parent) VALUES (3, 'cats'); UPDATE tags SET slug = 'lions' WHERE id = 1;
        SELECT id, parent FROM tags WHERE words @@ to_tsquery('dog | new') AND title IN ('DOGS', 'new') ORDER BY id";
    let response = node.sql_ok("root", statements).await;
    assert_eq!(
        response["results"][2]["rows"],
        json!([[2, "lions"], [3, "lions"]])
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
