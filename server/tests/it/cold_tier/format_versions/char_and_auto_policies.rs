//! Format 18: CHAR(n) without trailing spaces, and policies with `security_invoker = auto`.

use super::*;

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
