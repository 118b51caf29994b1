//! The limits of a full-text index.

use kalam_link_core::ErrorCode;
use kalam_store::system_records::SWEEPS;

use crate::support::database::Db;
use crate::support::requests::{code, root, service};

const TABLE: &str = "CREATE TABLE t (id INT PRIMARY KEY, body TEXT)";
const INDEX: &str = "CREATE INDEX ON t USING fulltext (body)";

/// Returns a statement that inserts rows of 1,000 words.
fn insert(ids: &str) -> String {
    let words = String::from_iter((0..1_000).map(|number| format!("w{number} ")));
    format!("INSERT INTO t SELECT value, '{words}' FROM generate_series({ids})")
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_a_large_write_is_searchable_before_and_after_its_entries_are_added() {
    let db = Db::on_disk();
    db.run(
        &root(),
        &format!("{}; {INDEX}", TABLE.replace("INT", "TEXT")),
    )
    .await;
    // With such a long key, each posting counts 63 times, so a command adds those of four rows.
    let words = String::from_iter((0..1_000).map(|number| format!("w{number} ")));
    let insert = format!(
        "INSERT INTO t SELECT repeat('k', 4000) || value, '{words} zebra' FROM generate_series(1, 6); STORAGE FLUSH TABLE t"
    );
    let counts = "SELECT count(*)::INT, (SELECT count(*)::INT FROM t WHERE text_match(body, $1)) FROM text_search('t', 'body', $1)";
    for (write, found, missing) in [
        (insert.as_str(), "zebra", "zoo"),
        (
            "UPDATE t SET body = replace(body, 'zebra', 'zoo')",
            "zoo",
            "zebra",
        ),
    ] {
        db.run(&root(), write).await;
        let mut is_done = false;
        while !is_done {
            is_done = SWEEPS.all(&db.engine.snapshot()).unwrap().is_empty();
            assert_eq!(
                db.rows_with(&root(), counts, &[found.into()]).await,
                "[[6,6]]"
            );
            assert_eq!(
                db.rows_with(&root(), counts, &[missing.into()]).await,
                "[[0,0]]"
            );
        }
    }
    let too_long = format!(
        "INSERT INTO t VALUES (repeat('k', 4000), '{}'), ('last', repeat('a ', 524289))",
        String::from_iter(["a", "b", "c", "d"].map(|letter| words.replace('w', letter)))
    );
    assert_eq!(
        code(&db, &root(), &too_long).await,
        ErrorCode::ConstraintViolation
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_an_outdated_index_rejects_a_large_insert() {
    let db = Db::open();
    db.run(&root(), &format!("{TABLE}; {INDEX}")).await;
    db.outdate_index().await;
    assert_eq!(
        code(&db, &service(), &insert("1, 251")).await,
        ErrorCode::StatementTooLarge
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_a_large_delete_is_swept() {
    let db = Db::open();
    db.run(&root(), &format!("{TABLE}; {INDEX}")).await;
    db.run(
        &root(),
        &format!(
            "{}; {}; DELETE FROM t WHERE id > 1",
            insert("1, 250"),
            insert("251, 270")
        ),
    )
    .await;
    let mut is_swept = false;
    while !is_swept {
        is_swept = SWEEPS.all(&db.engine.snapshot()).unwrap().is_empty();
        assert_eq!(
            db.rows(
                &root(),
                "SELECT id, round(_score, 2) FROM text_search('t', 'body', 'w999')"
            )
            .await,
            "[[1,0.29]]"
        );
        assert_eq!(
            db.rows(&root(), "SELECT id FROM t WHERE text_match(body, 'w999')")
                .await,
            "[[1]]"
        );
    }
}

#[tokio::test]
async fn a_text_of_more_than_a_mebibyte_cannot_be_indexed() {
    let db = Db::open();
    db.run(
        &root(),
        &format!("{TABLE}; INSERT INTO t VALUES (1, repeat('a ', 524289))"),
    )
    .await;
    assert_eq!(
        code(&db, &root(), INDEX).await,
        ErrorCode::ConstraintViolation
    );
    db.run(
        &root(),
        &format!("UPDATE t SET body = repeat('a ', 524288); {INDEX}"),
    )
    .await;
    assert_eq!(
        code(&db, &root(), "UPDATE t SET body = body || 'b'").await,
        ErrorCode::ConstraintViolation
    );
    assert_eq!(
        db.rows(
            &root(),
            "SELECT id FROM text_search('t', 'body', '\"a a\"')"
        )
        .await,
        "[[1]]"
    );
}

#[tokio::test]
async fn a_long_primary_key_counts_towards_the_limit() {
    let db = Db::open();
    db.run(
        &root(),
        &format!("CREATE TABLE t (id TEXT PRIMARY KEY, body TEXT); {INDEX}"),
    )
    .await;
    db.outdate_index().await;
    let words = String::from_iter((0..5_000).map(|number| format!("w{number} ")));
    let insert = |bytes| format!("INSERT INTO t VALUES (repeat('k', {bytes}), '{words}')");
    assert_eq!(
        code(&db, &root(), &insert(4_000)).await,
        ErrorCode::StatementTooLarge
    );
    db.run(&root(), &insert(40)).await;
}

#[tokio::test]
async fn a_search_with_too_many_postings_is_rejected() {
    let db = Db::open();
    db.run(
        &root(),
        &format!("{}; {INDEX}", TABLE.replace("INT", "TEXT")),
    )
    .await;
    // With such a long key, each posting counts 63 times.
    let words = String::from_iter((0..1_000).map(|number| format!("w{number} ")));
    for row in 0..17 {
        db.run(
            &root(),
            &format!("INSERT INTO t VALUES (repeat('k', 4000) || {row}, '{words}')"),
        )
        .await;
    }
    let count = |query| format!("SELECT count(*)::INT FROM text_search('t', 'body', '{query}')");
    assert_eq!(db.rows(&root(), &count("w1*")).await, "[[17]]");
    assert_eq!(
        code(&db, &root(), &count("w*")).await,
        ErrorCode::ResultTooLarge
    );
}
