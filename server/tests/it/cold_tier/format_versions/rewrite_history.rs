//! Format 22: the write barrier and the history of table rewrites.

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
    };
    let node = TestNode::start().await.restart_after(open).await;
    let response = node
        .sql_ok("root", "UPDATE prices SET price = price + 1 RETURNING *")
        .await;
    assert_eq!(response["results"][0]["rows"], json!([[1, "501", "five"]]));
    node.stop().await;
}
