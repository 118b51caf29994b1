//! Formats 21 and 22: definitions from before and after the corrected expressions and the functions of pgcrypto.

use kalam_model::AnalyzerVersion;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_definitions_of_format_21_keep_their_routines_and_their_words() {
    let open = |data: &Path| unpack("21-corrections", data);
    let node = TestNode::start().await.restart_after(open).await;
    let insert = "INSERT INTO notes (id, body) SELECT id + 2, body FROM notes";
    let defaults = "SELECT DISTINCT n.hash, code, h.hash FROM notes n JOIN hashes h ON h.id = n.id ORDER BY code";
    assert_eq!(
        run(&node, &[insert, defaults]).await,
        json!([
            ["own a", "YQ", "own bytes 4"],
            ["own a", "YQ==", "own bytes 4"]
        ])
    );
    for (words, ids) in [("हिन्दी", [1, 3]), ("orders.total_price", [2, 4])] {
        let search =
            format!("SELECT id FROM notes WHERE words @@ plainto_tsquery('{words}') ORDER BY id");
        assert_eq!(run(&node, &[&search]).await, json!(ids.map(|id| [id])));
    }
    // The policy is compiled again from its text.
    let replace = "CREATE OR REPLACE FUNCTION app.digest(word TEXT) RETURNS TEXT LANGUAGE sql IMMUTABLE AS $$ SELECT 'own हिन्दी' || left(word, 0) $$";
    node.create_user("ann", "user").await;
    let count = "EXECUTE AS USER 'ann' (SELECT count(*)::INT FROM notes)";
    assert_eq!(run(&node, &[count]).await, json!([[2]]));
    assert_eq!(run(&node, &[replace, count]).await, json!([[4]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_corrected_definitions_of_format_22_are_readable() {
    let open = |data: &Path| {
        unpack("22-corrections", data);
        assert_eq!(format_of(data), 22);
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let indexes = system_records::INDEXES.all(&store.snapshot()).unwrap();
        assert_eq!(indexes[0].analyzer_version, AnalyzerVersion::V3);
        let views = system_records::VIEWS.all(&store.snapshot()).unwrap();
        assert!(views[0].written.as_ref().unwrap().reads_settings);
    };
    let node = TestNode::start().await.restart_after(open).await;
    let insert = "INSERT INTO notes (id, body) VALUES (2, 'orders.total_price')";
    let search = "SELECT code, hash, words, name FROM notes, tenant
        WHERE to_tsvector('english', body) @@ to_tsquery('price')";
    let row = json!([
        "YQ==",
        "0cc175b9c0f1b6a831c399e269772661",
        "'orders.total':1 'price':2",
        null
    ]);
    assert_eq!(run(&node, &[insert, search]).await, json!([row, row]));
    error_message(&node, "UPDATE notes SET body = 'a'", "CONSTRAINT_VIOLATION").await;
    node.stop().await;
}
