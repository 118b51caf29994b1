//! Upload and download permissions, and the limits of signed links.

use serde_json::json;

use super::{FileClient, INSERT, ROUTE, USER_TABLE, path_of, start, stored};
use crate::auth::user_tokens::token_for;
use crate::harness::{TestResponse, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i16_a_file_is_hidden_with_its_row() {
    // The first policy reads only the key, and the second needs the row.
    for column in ["id", "room"] {
        let schema = format!(
            "CREATE SHARED TABLE members (name TEXT, room INT, PRIMARY KEY (name, room)); INSERT INTO members VALUES ('ann', 1);
            CREATE SHARED TABLE docs (id INT PRIMARY KEY, f FILE, room INT DEFAULT 1);
            CREATE POLICY p ON docs USING ({column} IN (SELECT room FROM members WHERE name = CURRENT_USER()))"
        );
        let (node, ann, bob) = start(&schema, &[]).await;
        let (file, unknown) = (ann.insert(1, b"one").await, json!({"id": "7"}));
        let missing = bob.download(&unknown).await;
        assert_eq!(
            missing.status_and_code(),
            (404, "FILE_NOT_FOUND".to_owned())
        );
        for _tier in ["hot", "cold"] {
            assert_eq!(bob.download(&file).await.text(), missing.text());
            assert_eq!(bob.try_link(&file, "").await.text(), missing.text());
            assert_eq!(
                bob.error(INSERT, json!([1, {"id": file["id"]}])).await,
                bob.error(INSERT, json!([1, unknown])).await
            );

            node.sql_ok("root", "INSERT INTO members VALUES ('bob', 1)")
                .await;
            let link = bob.link(&file, "").await;
            assert_eq!(TestResponse::of(node.get(&link)).await.text(), "one");
            node.sql_ok(
                "root",
                "DELETE FROM members WHERE name = 'bob'; STORAGE FLUSH ALL",
            )
            .await;
            assert_eq!(
                TestResponse::of(node.get(&link)).await.text(),
                missing.text()
            );
        }
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i8_another_users_file_needs_impersonation() {
    let (node, ann, bob) = start(USER_TABLE, &[]).await;
    node.create_user("worker", "service").await;
    let worker = FileClient::of(&node, "worker").await;
    let file = worker.try_upload("user_id=ann", b"one").await.json();
    worker
        .run(
            &format!("EXECUTE AS USER 'ann' ({INSERT})"),
            json!([1, file]),
        )
        .await;
    for (client, expected) in [
        (&ann, [200, 200]),
        (&bob, [404, 403]),
        (&worker, [404, 200]),
    ] {
        let as_ann = client.get(&format!("{}?user_id=ann", path_of(&file))).await;
        assert_eq!(
            [client.download(&file).await.status, as_ann.status],
            expected
        );
    }
    assert_eq!(
        TestResponse::of(node.get(&worker.link(&file, "user_id=ann").await))
            .await
            .text(),
        "one"
    );
    assert_eq!(
        TestResponse::of(node.get(&path_of(&file))).await.status,
        401
    );
    assert_eq!(bob.try_upload("user_id=ann", b"").await.status, 403);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_opens_one_file_until_it_expires_or_its_account_changes() {
    let (node, ann, _) = start(USER_TABLE, &[]).await;
    let (file, other) = (ann.insert(1, b"one").await, ann.insert(2, b"two").await);
    let (link, short) = (
        ann.link(&file, "").await,
        ann.link(&file, "expires_in=1").await,
    );
    let (path, token) = link.split_once("?token=").unwrap();
    for request in [
        node.get(&format!("{}?token={token}", path_of(&other))),
        node.get(&format!("{link}A")),
        node.get(&format!("{path}?token={}", ann.0.token)),
        node.get(path).bearer_auth(token),
    ] {
        assert_eq!(TestResponse::of(request).await.status, 401);
    }
    assert_eq!(
        ann.try_link(&file, "expires_in=86401").await.code(),
        "INVALID_INPUT"
    );
    eventually("the expiry", async || {
        TestResponse::of(node.get(&short))
            .await
            .text()
            .contains("TOKEN_EXPIRED")
            .then_some(())
    })
    .await;
    assert_eq!(TestResponse::of(node.get(&link)).await.status, 200);
    node.sql_ok(
        "root",
        "ALTER USER 'ann' SET PASSWORD 'another-long-password'",
    )
    .await;
    assert_eq!(TestResponse::of(node.get(&link)).await.status, 401);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unauthorised_upload_stores_nothing() {
    let (node, ann, _) = start("SELECT 1", &[]).await;
    for (change, code) in [
        (
            "CREATE SHARED TABLE docs (id INT PRIMARY KEY, f FILE)",
            "TABLE_NOT_FOUND",
        ),
        (
            "ALTER TABLE docs SET TBLPROPERTIES (ACCESS_LEVEL = 'PUBLIC')",
            "PERMISSION_DENIED",
        ),
        (
            "CREATE POLICY p ON docs FOR SELECT USING (true)",
            "PERMISSION_DENIED",
        ),
        (
            "CREATE POLICY q ON docs USING (true); ALTER TABLE docs DROP COLUMN f",
            "INVALID_INPUT",
        ),
    ] {
        node.sql_ok("root", change).await;
        assert_eq!(ann.try_upload("", b"one").await.code(), code, "{change}");
        assert_eq!(ann.get(ROUTE).await.code(), code, "{change}");
    }
    assert_eq!(
        TestResponse::of(node.post(ROUTE).body("one")).await.status,
        401
    );
    assert!(stored(&node.data()).is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_is_revoked_with_the_service_that_requested_the_token() {
    let (node, mut ann, _) = start(USER_TABLE, &[]).await;
    node.create_user("backend", "service").await;
    let granted = token_for(&node, &node.token("backend").await, "ann")
        .await
        .json();
    ann.0.token = granted["access_token"].as_str().unwrap().to_owned();
    let link = ann.link(&ann.insert(1, b"one").await, "").await;
    assert_eq!(TestResponse::of(node.get(&link)).await.status, 200);
    node.sql_ok("root", "DROP USER 'backend'").await;
    assert_eq!(TestResponse::of(node.get(&link)).await.status, 401);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_is_revoked_with_the_api_key_that_requested_it() {
    let (node, ..) = start(USER_TABLE, &[]).await;
    let mut root = FileClient::of(&node, "root").await;
    let created = root.sql("CREATE API KEY 'k' FOR 'root'").await;
    root.0.token = created[0][2].as_str().unwrap().to_owned();
    let link = root.link(&root.insert(1, b"one").await, "").await;
    assert_eq!(TestResponse::of(node.get(&link)).await.status, 200);
    node.sql_ok("root", "DROP API KEY 'k'").await;
    assert_eq!(TestResponse::of(node.get(&link)).await.status, 401);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i16_a_readable_file_can_be_copied_to_another_table_and_outlives_its_source() {
    let schema = format!(
        "{USER_TABLE}; CREATE USER TABLE closed (id INT PRIMARY KEY, f FILE) WITH (WRITE_LEVEL = 'SERVICE');
        CREATE SHARED TABLE posts (id INT PRIMARY KEY, f FILE); CREATE POLICY p ON posts USING (true)"
    );
    let (node, ann, bob) = start(&schema, &[]).await;
    let file = ann.insert(1, b"one").await;
    node.sql_ok("root", "STORAGE FLUSH ALL").await;
    let copy = async |client: &FileClient, path: &str, query: &str| {
        let path = format!("{path}/copy?{query}");
        TestResponse::of(client.request(reqwest::Method::POST, &path)).await
    };
    let path = path_of(&file);
    for (client, query, status) in [
        (&bob, "to_table=posts", 404),
        (&bob, "to_table=posts&user_id=ann", 403),
        (&ann, "to_table=closed", 403),
        (&ann, "to_table=nothing", 404),
    ] {
        assert_eq!(copy(client, &path, query).await.status, status, "{query}");
    }

    let shared = copy(&ann, &path, "to_table=posts").await.json();
    assert_eq!(shared["sha256"], file["sha256"]);
    ann.run("INSERT INTO posts VALUES (1, $1)", json!([shared]))
        .await;
    ann.sql("DELETE FROM docs").await;
    let path = path_of(&shared).replace("/docs/", "/posts/");
    assert_eq!(bob.get(&path).await.text(), "one");
    let own = copy(&bob, &path, "to_table=docs&name=mine.txt")
        .await
        .json();
    assert_eq!(own["name"], "mine.txt");
    bob.run(INSERT, json!([1, own])).await;
    assert_eq!(bob.contents().await, [b"one"]);
    node.stop().await;
}
