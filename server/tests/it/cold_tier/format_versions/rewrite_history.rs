//! Format 22: the write barrier and the history of table rewrites, and the tails and markers of growing texts.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_format_22_is_readable() {
    let open = |data: &Path| {
        unpack(22, data);
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let table = system_records::TABLES
            .all(&store.snapshot())
            .unwrap()
            .remove(0);
        assert_eq!(table.conversions_of(table.columns[1].id), 1);
        assert!(table.options.frozen_by.is_some());
        assert_eq!(
            system_records::MARKED_SLICES
                .all(&store.snapshot())
                .unwrap()
                .len(),
            1
        );
    };
    let node = TestNode::start().await.restart_after(open).await;
    let response = node
        .sql_ok("root", "UPDATE prices SET price = price + 1 RETURNING *")
        .await;
    assert_eq!(response["results"][0]["rows"], json!([[1, "501", "five"]]));
    let response = node
        .sql_ok(
            "root",
            "SELECT body FROM replies WHERE text_match(body, 'tail')",
        )
        .await;
    assert_eq!(
        response["results"][0]["rows"],
        json!([["word ".repeat(500) + "base tail"]])
    );
    node.stop().await;
}
