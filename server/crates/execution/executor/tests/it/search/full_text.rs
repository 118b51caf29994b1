//! Random texts and search queries.

use std::cell::Cell;
use std::collections::BTreeSet;

use serde_json::json;

use super::{POLICIES, open, rows};
use crate::support::database::Db;
use crate::support::random::Random;
use crate::support::requests::{alice, root, send_with_id};

const WORDS: [&str; 15] = [
    "🇪🇸",
    "résumés",
    "resume",
    "a",
    "a",
    "a",
    "run",
    "Running",
    "runner",
    "café",
    "cats",
    "cat",
    "東京",
    "京都",
    "rare",
];

async fn create(db: &Db, table: &str) {
    let sql = format!(
        "CREATE SHARED TABLE {table} (room INT, id INT, room_copy INT, body TEXT, PRIMARY KEY (room, id))"
    );
    db.run(&root(), &sql).await;
}

async fn index(db: &Db, table: &str) {
    db.run(&root(), &format!("CREATE INDEX IF NOT EXISTS ON {table} USING fulltext (body) WITH (LANGUAGE = 'english')")).await;
}

fn text(random: &mut Random, words: &[&str]) -> String {
    Vec::from_iter((0..random.below(7)).map(|_| random.pick(words))).join(" ")
}

fn search_query(random: &mut Random) -> String {
    let forms = ["_ ", "_ ", "_ OR ", "-_ ", "_* ", "\"_ ", "_\" ", "ru* "];
    (0..=random.below(3))
        .map(|_| random.pick(&forms).replace('_', random.pick(&WORDS)))
        .collect()
}

/// Returns random writes to the table `@`.
fn writes(random: &mut Random) -> String {
    let statement = |_| {
        let (room, id, body) = (random.below(4), random.below(40), text(random, &WORDS));
        let upsert = |body: &str| {
            format!(
                "INSERT INTO @ VALUES ({room}, {id}, {room}, nullif('{body}', '')) ON CONFLICT (room, id) DO UPDATE SET body = excluded.body;"
            )
        };
        match random.below(8) {
            0 => format!("DELETE FROM @ WHERE room = {room} AND id = {id};"),
            // The second statement appends, often in the middle of a word.
            1 | 2 => upsert(&String::from_iter(body.chars().take(2))) + &upsert(&body),
            _ => upsert(&body),
        }
    };
    (0..60).map(statement).collect()
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_an_index_finds_the_same_rows_as_a_scan() {
    let (dbs, mut random) = (open(), Random::new(1));
    create(&dbs[0], "t").await;
    create(&dbs[0], "plain").await;
    let mut found = 0;
    for tier in ["STORAGE FLUSH TABLE t", "", "STORAGE FLUSH TABLE t", ""] {
        let writes = writes(&mut random);
        dbs[0]
            .run(
                &root(),
                &(writes.replace('@', "plain") + &writes.replace('@', "t") + tier),
            )
            .await;
        index(&dbs[0], "t").await;
        for _ in 0..30 {
            let query = [json!(search_query(&mut random))];
            let rest = random.pick(&[
                "true ORDER BY room, id",
                "room = 1 ORDER BY id DESC LIMIT 3",
                "room IN (0, 3) AND id > 9 ORDER BY id LIMIT 9",
            ]);
            let matching = |table| {
                format!(
                    "SELECT room, id FROM {table} WHERE text_match(body, $1, 'english') AND {rest}"
                )
            };
            let expected = rows(&dbs, &root(), &matching("plain"), &query).await;
            for sql in [
                matching("t"),
                format!("SELECT room, id FROM text_search('t', 'body', $1) WHERE {rest}"),
            ] {
                assert_eq!(
                    rows(&dbs, &root(), &sql, &query).await,
                    expected,
                    "{sql} {query:?}"
                );
            }
            found += expected.as_array().unwrap().len();
        }
    }
    assert!(found > 500, "{found}");
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_an_index_includes_the_writes_during_its_build() {
    let (dbs, mut random) = (open(), Random::new(7));
    create(&dbs[0], "t").await;
    let fill = "INSERT INTO t SELECT value % 4, value / 4, 0, 'cats w' || value FROM generate_series(0, 9999); STORAGE FLUSH TABLE t";
    dbs[0].run(&root(), fill).await;
    let compare = async |source: &str| {
        let sql =
            |source: &str| format!("SELECT room, id FROM {source} AND id < 50 ORDER BY room, id");
        let expected = rows(&dbs, &root(), &sql("t WHERE body LIKE '%cat%'"), &[]).await;
        assert_eq!(rows(&dbs, &root(), &sql(source), &[]).await, expected);
    };
    let is_built = Cell::new(false);
    let building = async {
        index(&dbs[0], "t").await;
        is_built.set(true);
    };
    let writing = async {
        while !is_built.get() {
            dbs[0]
                .run(&root(), &writes(&mut random).replace('@', "t"))
                .await;
            compare("t WHERE text_match(body, 'cat', 'english')").await;
        }
    };
    tokio::join!(building, writing);
    compare("text_search('t', 'body', 'cat') WHERE true").await;
}

#[tokio::test]
async fn scores_are_those_of_bm25() {
    let (dbs, mut random) = (open(), Random::new(2));
    create(&dbs[0], "t").await;
    index(&dbs[0], "t").await;
    let texts =
        Vec::from_iter((0..300).map(|_| text(&mut random, &["a", "a", "a", "b", "c", "d"])));
    let values = Vec::from_iter(
        texts
            .iter()
            .enumerate()
            .rev()
            .map(|(id, text)| format!("(0, {id}, 0, '{text}')")),
    );
    dbs[0]
        .run(
            &root(),
            &format!("INSERT INTO t VALUES {}", values.join(",")),
        )
        .await;
    let length = |text: &String| text.split(' ').count() as f64;
    let containing = |term: char| texts.iter().filter(move |text| text.contains(term));
    let lengths = Vec::from_iter(containing('a').chain(containing('b')).map(length));
    let mean = lengths.iter().sum::<f64>() / lengths.len() as f64;
    let score = |text: &String, term: char| {
        let (df, tf) = (
            containing(term).count() as f64,
            text.matches(term).count() as f64,
        );
        (1.0 + (300.0 - df + 0.5) / (df + 0.5)).ln() * tf * 2.2
            / (tf + 1.2 * (0.25 + 0.75 * length(text) / mean))
    };
    let sql = "SELECT id, _score FROM text_search('t', 'body', 'a OR b') ORDER BY _score DESC";
    let found: Vec<(usize, f64)> =
        serde_json::from_value(rows(&dbs, &root(), sql, &[]).await).unwrap();
    assert_eq!(
        found.len(),
        texts
            .iter()
            .filter(|text| text.contains(['a', 'b']))
            .count()
    );
    assert!(found.is_sorted_by_key(|(id, score)| (-score, *id)));
    for (id, actual) in &found {
        assert!((score(&texts[*id], 'a') + score(&texts[*id], 'b') - actual).abs() < 1e-12);
    }
    assert_eq!(
        rows(&dbs, &root(), &format!("{sql} LIMIT 7 OFFSET 140"), &[]).await,
        json!(found[140..147])
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn i16_hidden_rows_change_neither_rows_nor_scores() {
    for policy in POLICIES {
        let (dbs, mut random, mut results) = (open(), Random::new(3), BTreeSet::new());
        for table in ["t", "visible"] {
            create(&dbs[0], table).await;
            index(&dbs[0], table).await;
        }
        dbs[0]
            .run(&root(), &format!("CREATE POLICY p ON t USING ({policy})"))
            .await;
        for step in ["", "STORAGE FLUSH TABLE t", "CREATE INDEX ON t (room_copy)"] {
            let writes = writes(&mut random);
            dbs[0]
                .run(
                    &root(),
                    &(writes.replace('@', "visible") + "DELETE FROM visible WHERE room IN (0, 3)"),
                )
                .await;
            dbs[0]
                .run(&root(), &(writes.replace('@', "t") + step))
                .await;
            for _ in 0..30 {
                let query = [json!(search_query(&mut random))];
                // The division fails for the hidden room 0.
                let sql = random.pick(&[
                    "SELECT * FROM text_search('@', 'body', $1) WHERE 9 / room > 0 ORDER BY _score DESC LIMIT 5",
                    "SELECT count(*), max(_score) FROM text_search('@', 'body', $1)",
                    "SELECT * FROM @ WHERE 9 / room > 0 AND text_match(body, $1, 'english') ORDER BY room, id LIMIT 5",
                ]);
                let expected = rows(&dbs, &root(), &sql.replace('@', "visible"), &query).await;
                assert_eq!(
                    rows(&dbs, &alice(), &sql.replace('@', "t"), &query).await,
                    expected,
                    "{sql} {query:?}"
                );
                results.insert(expected.to_string());
            }
        }
        assert!(results.len() > 30);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_an_outdated_index_changes_neither_rows_nor_scores() {
    for policy in POLICIES {
        let (outdated, current, mut random) = (open(), open(), Random::new(4));
        let (cold, hot) = (writes(&mut random), writes(&mut random));
        let fill =
            format!("{cold} STORAGE FLUSH TABLE t; {hot} CREATE POLICY p ON t USING ({policy})");
        for (db, status) in [(&outdated[0], "outdated"), (&current[0], "ready")] {
            create(db, "t").await;
            index(db, "t").await;
            if status == "outdated" {
                db.outdate_index().await;
            }
            db.run(&root(), &fill.replace('@', "t")).await;
            assert!(db.rows(&root(), "SHOW INDEXES").await.contains(status));
        }
        let mut results = BTreeSet::new();
        for _ in 0..40 {
            let query = [json!(search_query(&mut random))];
            let sql = random.pick(&[
                "SELECT * FROM text_search('t', 'body', $1) ORDER BY _score DESC LIMIT 9",
                "SELECT * FROM t WHERE text_match(body, $1, 'english') ORDER BY room, id",
            ]);
            let expected = rows(&current, &alice(), sql, &query).await;
            assert_eq!(
                rows(&outdated, &alice(), sql, &query).await,
                expected,
                "{sql} {query:?}"
            );
            results.insert(expected.to_string());
        }
        assert!(results.len() > 10);
    }
}

#[tokio::test]
async fn a_transaction_searches_its_own_writes_to_cold_rows() {
    let db = Db::on_disk();
    create(&db, "t").await;
    index(&db, "t").await;
    db.run(&root(), "INSERT INTO t VALUES (0, 1, 0, 'cat'), (0, 2, 0, 'cat'), (0, 3, 0, 'dog'); STORAGE FLUSH TABLE t").await;
    let search = "SELECT id, _score FROM text_search('t', 'body', 'cat')";
    let sql = format!(
        "BEGIN; DELETE FROM t WHERE id = 1; UPDATE t SET body = 'dog' WHERE id = 2; UPDATE t SET body = 'cats' WHERE id = 3; {search}; COMMIT"
    );
    let inside = send_with_id(&db, &root(), "1", &sql).await.unwrap();
    let committed = db.rows(&root(), search).await;
    assert!(
        committed.starts_with("[[3,0.693") && inside.contains(&committed),
        "{inside} {committed}"
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn terms_with_more_postings_than_the_sample_are_complete() {
    let dbs = open();
    create(&dbs[0], "t").await;
    index(&dbs[0], "t").await;
    let fill = "INSERT INTO t SELECT value / 4000, value, 0, 'common w' || (value % 1000) FROM generate_series(0, 11999)";
    dbs[0].run(&root(), fill).await;
    for (query, count) in [
        ("common", 12_000),
        ("common w7", 12),
        ("w7 com*", 12),
        ("common OR w7", 12_000),
        ("common w*", 12_000),
    ] {
        let (sql, query) = (
            "SELECT count(*)::INT, max(_score) FROM text_search('t', 'body', $1)",
            [json!(query)],
        );
        let all = rows(&dbs, &root(), sql, &query).await;
        let of_room = rows(&dbs, &root(), &format!("{sql} WHERE room = 2"), &query).await;
        assert_eq!(
            (&all[0][0], of_room),
            (&json!(count), json!([[count / 3, all[0][1]]]))
        );
    }
    // With two rows, the score is ln(1 + 1.5 / 1.5).
    dbs[0].run(&root(), "DELETE FROM t WHERE id > 1").await;
    let score = "SELECT round(_score, 3) FROM text_search('t', 'body', 'w1')";
    assert_eq!(
        rows(&dbs, &root(), score, &[]).await.to_string(),
        "[[0.693]]"
    );
}

#[tokio::test]
async fn a_page_of_results_reads_only_its_rows() {
    let db = Db::open();
    create(&db, "t").await;
    index(&db, "t").await;
    db.run(&root(), "INSERT INTO t SELECT value % 3, value, 0, 'w' || (value % 10) FROM generate_series(1, 900)").await;
    for sql in [
        "SELECT id FROM t WHERE room = 1 AND text_match(body, 'w7', 'english') ORDER BY id DESC LIMIT 5",
        "SELECT id, text_highlights(body, 'w7') FROM text_search('t', 'body', 'w7') ORDER BY _score DESC LIMIT 5",
    ] {
        let plan = db.rows(&root(), &format!("EXPLAIN {sql}")).await;
        assert!(
            plan.contains("index=t_body_idx, in order, rows_read=5\""),
            "{plan}"
        );
        assert_eq!(
            plan.contains("SortExec"),
            sql.contains("text_match"),
            "{plan}"
        );
    }
}
