//! Format 20: routines with OUT arguments, FOREACH, arrays, intervals or vectors without a size, views that call stored
//! functions, and more expressions in defaults and CHECK constraints.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_format_20_is_readable() {
    let node = TestNode::start().await;
    let node = node.restart_after(|data| unpack(20, data)).await;
    let call = "SELECT * FROM summarize('{1,2}', '1 day')";
    let expected = json!([[3, "P2D", "[1,0]"]]);
    assert_eq!(run(&node, &[call]).await, expected);

    // The shown definition creates the same routine.
    let shown = run(&node, &["SHOW CREATE FUNCTION summarize"]).await;
    let create = shown[0]
        .as_array()
        .unwrap()
        .last()
        .unwrap()
        .as_str()
        .unwrap();
    assert_eq!(
        run(
            &node,
            &["DROP FUNCTION summarize(INT[], INTERVAL)", create, call]
        )
        .await,
        expected
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_the_views_and_expressions_of_format_20_are_readable() {
    let node = TestNode::start().await;
    let node = node.restart_after(|data| unpack("20-calls", data)).await;
    let (select, expected) = ("SELECT * FROM doubled", json!([[1, 2]]));
    assert_eq!(run(&node, &[select]).await, expected);
    let rejected = node
        .sql("root", "INSERT INTO words VALUES (2, 'a b c')")
        .await;
    assert_eq!(
        rejected["error"]["code"], "CONSTRAINT_VIOLATION",
        "{rejected}"
    );

    let shown = run(&node, &["SHOW CREATE VIEW doubled"]).await;
    let create = shown[0][0].as_str().unwrap();
    assert!(
        create.contains("SELECT id, twice(id) FROM words"),
        "{create}"
    );
    assert_eq!(
        run(&node, &["DROP VIEW doubled", create, select]).await,
        expected
    );
    node.stop().await;
}
