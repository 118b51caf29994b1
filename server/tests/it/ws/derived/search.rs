//! Full-text and vector search in live queries, under row-level security.

use serde_json::json;

use super::{Client, chat, next_change};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_every_kind_of_search_is_live() {
    let node = chat().await;
    let setup = "USE app; ALTER TABLE messages ADD COLUMN body TEXT; ALTER TABLE messages ADD COLUMN e EMBEDDING(2);
        ALTER TABLE messages ADD COLUMN v VECTOR; CREATE INDEX ON messages USING gin (body); CREATE UNIQUE INDEX ON messages (id, lower(body));
        CREATE INDEX ON messages USING fulltext (body); CREATE INDEX ON messages USING vector (e); STORAGE FLUSH TABLE messages";
    node.sql_ok("root", setup).await;
    let queries = [
        "SELECT id FROM app.messages WHERE text_match(body, 'lunch')",
        "SELECT m.id FROM app.messages m JOIN app.profiles p ON p.id = m.author WHERE text_match(body, 'lunch')",
        "SELECT id FROM text_search('app.messages', 'body', 'lun*') ORDER BY _score DESC LIMIT 5",
        "SELECT id, count(*) AS n FROM text_search('app.messages', 'body', 'lunch') GROUP BY id",
        "SELECT id FROM app.messages WHERE e IS NOT NULL ORDER BY e <=> '[1, 0]' LIMIT 1",
        "SELECT id FROM app.messages WHERE v <=> '[1, 0]'::vector < 0.5",
        "SELECT id FROM app.messages WHERE jsonb_path_match(to_jsonb(body), '$ < \"G\"')",
    ];
    let mut client = Client::open(&node, "alice").await;
    for (id, sql) in queries.iter().enumerate() {
        assert!(
            client
                .subscribe(&id.to_string(), sql)
                .await
                .column("id")
                .is_empty()
        );
    }
    for (values, change) in [
        ("body = 'Free lunch!', e = '[1, 1]', v = '[1, 1]'", "insert"),
        ("body = 'Gone', e = NULL, v = NULL", "delete"),
    ] {
        // One of bob's two messages is hidden.
        node.sql_ok(
            "root",
            &format!("UPDATE app.messages SET {values} WHERE author = 'bob'"),
        )
        .await;
        for (id, sql) in queries.iter().enumerate() {
            assert_eq!(
                next_change(&mut client, &id.to_string(), &["id"]).await,
                json!([change, [2]]),
                "{sql}"
            );
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscriptions_accept_the_alias_public() {
    let node = chat().await;
    let setup = "CREATE TABLE t (id INT PRIMARY KEY, body TEXT); CREATE INDEX ON t USING fulltext (body); INSERT INTO t VALUES (1, 'cat')";
    node.sql_ok("root", setup).await;
    let mut client = Client::open(&node, "root").await;
    for (id, sql) in [
        ("short", "SUBSCRIBE TO public . t"),
        ("use", "USE public; SELECT id FROM t"),
        (
            "search",
            "SELECT id FROM text_search('public.t', 'body', 'cat')",
        ),
    ] {
        assert_eq!(
            client.subscribe(id, sql).await.column("id").len(),
            1,
            "{sql}"
        );
    }
    node.stop().await;
}
