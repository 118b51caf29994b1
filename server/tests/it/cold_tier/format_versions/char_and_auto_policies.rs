//! Format 18: CHAR(n) without trailing spaces, and policies with `security_invoker = auto`.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_each_feature_of_format_18_upgrades_the_database() {
    let policy = "CREATE POLICY p ON enum_tickets USING (id IN (SELECT n FROM m WHERE name = CURRENT_USER())) EDITION 2";
    for (sql, version) in [
        (format!("{policy} WITH (security_invoker = false)"), 17),
        (policy.to_owned(), 18),
        ("ALTER TABLE m ADD COLUMN code CHAR(2)".to_owned(), 18),
    ] {
        let node = TestNode::start().await;
        let node = node.restart_after(|data| unpack(17, data)).await;
        let members = "CREATE SHARED TABLE m (name TEXT, n INT, PRIMARY KEY (name, n))";
        run(&node, &[members, &sql]).await;
        let check = |data: &Path| assert_eq!(format_of(data).0, version, "{sql}");
        node.restart_after(check).await.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_format_18_is_readable() {
    let node = TestNode::start().await;
    let node = node.restart_after(|data| unpack(18, data)).await;
    for (sql, rows) in [
        (
            "SELECT code FROM languages WHERE code IN ('en ', 'fr  ') ORDER BY code",
            json!([["en"], ["fr"]]),
        ),
        (
            "EXECUTE AS USER 'ann' (SELECT team FROM team_notes)",
            json!([[1]]),
        ),
    ] {
        assert_eq!(run(&node, &[sql]).await, rows, "{sql}");
    }
    node.stop().await;
}
