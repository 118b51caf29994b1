//! Format 21: imported password hashes, UUID columns that name users, new forms of columns and foreign keys, `auth.email()` in policies, and
//! table rewrites.

use super::*;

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
