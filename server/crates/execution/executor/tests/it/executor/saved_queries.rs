//! Tests of the visibility and the limits of saved queries and query history.

use kalam_link_core::ErrorCode;

use crate::support::database::Db;
use crate::support::requests::{alice, code, root};

async fn setup() -> Db {
    let db = Db::open();
    db.run(&root(), "CREATE USER 'alice' INTERNAL ROLE user")
        .await;
    db
}

#[tokio::test]
async fn not_even_root_sees_or_drops_the_queries_of_others() {
    let db = setup().await;
    db.run(
        &alice(),
        "SAVE QUERY 'mine' AS 'SELECT 1'; SAVE QUERY TO HISTORY AS 'SELECT 1'",
    )
    .await;
    assert_eq!(
        code(&db, &root(), "DROP SAVED QUERY 'mine'").await,
        ErrorCode::NotFound
    );
    db.run(&root(), "CLEAR QUERY HISTORY").await;
    for table in ["saved_queries", "query_history"] {
        let sql = format!("SELECT query FROM system.{table}");
        assert_eq!(db.rows(&alice(), &sql).await, r#"[["SELECT 1"]]"#);
        assert_eq!(db.rows(&root(), &sql).await, "[]");
    }
}

#[tokio::test]
async fn a_full_list_rejects_new_names_and_loses_nothing() {
    let db = setup().await;
    for number in 0..200 {
        db.run(&alice(), &format!("SAVE QUERY 'q{number}' AS 'old'"))
            .await;
    }
    let rejected = db.error(&alice(), "SAVE QUERY 'more' AS 'new'").await;
    assert!(
        rejected.message.contains("at most 200 queries"),
        "{rejected:?}"
    );
    db.run(&alice(), "SAVE QUERY 'q7' AS 'new'").await;
    let counts =
        "SELECT query, CAST(count(*) AS INT) FROM system.saved_queries GROUP BY 1 ORDER BY 1";
    assert_eq!(
        db.rows(&alice(), counts).await,
        r#"[["new",1],["old",199]]"#
    );
}

#[tokio::test]
async fn a_full_history_evicts_its_oldest_entries() {
    let db = setup().await;
    for letter in ["a", "b", "c", "a", "d"] {
        let text = letter.repeat(300_000);
        db.run(&alice(), &format!("SAVE QUERY TO HISTORY AS '{text}'"))
            .await;
    }
    let kept = "SELECT left(query, 1) FROM system.query_history ORDER BY saved_at";
    assert_eq!(db.rows(&alice(), kept).await, r#"[["c"],["a"],["d"]]"#);
}
