//! Tests that a chat's joins, subqueries and groups run as direct reads, and how many rows they read.
//! `random_queries` compares many more of their results with the planner's.

use kalam_link_core::ErrorCode;
use kalam_model::Caller;

use crate::support::database::Db;
use crate::support::requests::{alice, root};

/// Alice is a member of the rooms 1 to 3, out of 40. Each room has 10 posts.
const CHAT: &str = "CREATE SHARED TABLE members (person TEXT, room INT, last_read INT, PRIMARY KEY (person, room));
    CREATE SHARED TABLE rooms (id INT PRIMARY KEY, name TEXT NOT NULL) WITH (ACCESS_LEVEL='PUBLIC');
    CREATE SHARED TABLE posts (room INT, id INT, author INT, likes BIGINT, body TEXT, PRIMARY KEY (room, id));
    CREATE POLICY own ON members FOR SELECT USING (person = CURRENT_USER());
    CREATE POLICY joined ON posts FOR SELECT USING (room IN (SELECT room FROM members WHERE person = CURRENT_USER()));
    CREATE VIEW titles AS SELECT p.room, p.id, r.name || ': ' || p.body AS title FROM posts p JOIN rooms r ON r.id = p.room;
    CREATE VIEW room_list AS SELECT r.*, m.person FROM rooms r JOIN members m ON m.room = r.id;
    INSERT INTO rooms SELECT value, 'room ' || value FROM generate_series(1, 40);
    INSERT INTO members VALUES ('alice', 1, 8), ('alice', 2, 10), ('alice', 3, 7), ('bob', 4, 0);
    INSERT INTO posts SELECT value / 10 + 1, value % 10 + 1, value % 2, value % 3, 'post ' || value FROM generate_series(0, 399)";

const MORE_POSTS_ELSEWHERE: &str =
    "INSERT INTO posts SELECT value % 37 + 4, value + 100, 0, 0, '' FROM generate_series(1, 4000)";

/// Queries, each with its result and the number of rows that it reads.
const QUERIES: [(&str, &str, usize); 23] = [
    (
        "SELECT sum(likes) OVER (ORDER BY id), lag(id, 1, 0) OVER (ORDER BY id) FROM posts WHERE room = 1 ORDER BY id DESC LIMIT 2",
        r#"[["9",9],["9",8]]"#,
        10,
    ),
    (
        "SELECT rank() OVER (ORDER BY last_read DESC), (SELECT json_agg(p) FROM
         (SELECT id FROM posts WHERE room = m.room AND id > m.last_read ORDER BY id LIMIT 1) p)
         FROM members m WHERE person = 'alice' ORDER BY room",
        r#"[["2","[{\"id\":9}]"],["1",null],["3","[{\"id\":8}]"]]"#,
        5,
    ),
    (
        "SELECT m.room, p.id FROM (SELECT * FROM members WHERE person = 'alice') m
         FULL JOIN (SELECT id FROM posts WHERE room = 1 AND id > 8) p ON p.id = m.last_read ORDER BY 1, 2",
        "[[1,null],[2,10],[3,null],[null,9]]",
        5,
    ),
    (
        "SELECT m.room, p.body FROM members m LEFT JOIN LATERAL
         (SELECT * FROM posts WHERE room = m.room AND id > m.last_read ORDER BY id LIMIT 1) p ON true
         WHERE person = 'alice' ORDER BY 1",
        r#"[[1,"post 8"],[2,null],[3,"post 27"]]"#,
        5,
    ),
    (
        "SELECT room FROM members m WHERE person = 'alice'
         ORDER BY (SELECT likes FROM posts p WHERE p.room = m.room ORDER BY id DESC LIMIT 1) DESC",
        "[[3],[2],[1]]",
        6,
    ),
    (
        "SELECT m.room, p.likes FROM members m LEFT JOIN posts p
         ON p.room = m.room AND p.id = (SELECT max(id) FROM posts WHERE room = m.room) AND p.likes > 0
         WHERE person = 'alice' ORDER BY 1",
        r#"[[1,null],[2,"1"],[3,"2"]]"#,
        9,
    ),
    (
        "SELECT (SELECT coalesce(json_agg(agg), '[]') FROM
         (SELECT id FROM posts WHERE room = m.room AND id > m.last_read ORDER BY id DESC) agg) AS unread
         FROM members m WHERE person = 'alice' AND room < 3 ORDER BY room",
        r#"[["[{\"id\":10}, {\"id\":9}]"],["[]"]]"#,
        4,
    ),
    (
        "SELECT avg(likes), bool_or(likes > 1), string_agg(body, '; ' ORDER BY id DESC) FROM posts WHERE room = 1 AND id < 5",
        r#"[[0.75,true,"post 3; post 2; post 1; post 0"]]"#,
        4,
    ),
    (
        "(SELECT id FROM posts WHERE room = 1 ORDER BY id DESC LIMIT 2) UNION SELECT last_read FROM members
         WHERE person = 'alice' ORDER BY 1 DESC LIMIT 3",
        "[[10],[9],[8]]",
        5,
    ),
    (
        "SELECT title FROM titles WHERE room = 2 ORDER BY id DESC LIMIT 2",
        r#"[["room 2: post 19"],["room 2: post 18"]]"#,
        3,
    ),
    (
        "SELECT name FROM room_list WHERE person = 'alice' AND id > 1 ORDER BY id",
        r#"[["room 2"],["room 3"]]"#,
        6,
    ),
    (
        "SELECT m.room, s.n FROM members m JOIN (SELECT room, count(*) AS n FROM posts WHERE room IN (3, 1) GROUP BY room) s
         ON s.room = m.room WHERE person = 'alice' ORDER BY 1",
        r#"[[1,"10"],[3,"10"]]"#,
        23,
    ),
    (
        "SELECT room, (SELECT body FROM posts p WHERE p.room = m.room ORDER BY id DESC LIMIT 1) AS last
         FROM members m WHERE person = 'alice' ORDER BY room",
        r#"[[1,"post 9"],[2,"post 19"],[3,"post 29"]]"#,
        6,
    ),
    (
        "SELECT room, (SELECT max(id) FROM posts p WHERE p.room = m.room) AS last
         FROM members m WHERE person = 'alice' ORDER BY last_read LIMIT 1",
        "[[3,10]]",
        4,
    ),
    (
        "SELECT m.room, count(p.id) FROM members m LEFT JOIN posts p ON p.room = m.room AND p.id > m.last_read
         WHERE m.person = 'alice' GROUP BY m.room ORDER BY 1",
        r#"[[1,"2"],[2,"0"],[3,"3"]]"#,
        8,
    ),
    (
        "SELECT EXISTS (SELECT 1 FROM members WHERE person = 'alice' AND room = 2)",
        "[[true]]",
        1,
    ),
    (
        "SELECT author, count(*) FILTER (WHERE likes > 0), count(DISTINCT likes) FROM posts WHERE room = 1
         GROUP BY author HAVING sum(likes) > 4",
        r#"[[0,"3","3"]]"#,
        10,
    ),
    (
        "SELECT DISTINCT author FROM posts WHERE room = 2 ORDER BY 1 DESC",
        "[[1],[0]]",
        10,
    ),
    (
        "SELECT DISTINCT ON (author) author, id FROM posts WHERE room = 2 ORDER BY author, id DESC",
        "[[0,9],[1,10]]",
        10,
    ),
    (
        "SELECT id FROM rooms WHERE id IN (SELECT room FROM members WHERE person = 'alice') ORDER BY id",
        "[[1],[2],[3]]",
        6,
    ),
    (
        "SELECT r.name FROM rooms r JOIN members m ON m.room = r.id WHERE m.person = 'alice'
         AND NOT EXISTS (SELECT 1 FROM posts p WHERE p.room = r.id AND p.id > m.last_read)",
        r#"[["room 2"]]"#,
        8,
    ),
    (
        "SELECT id FROM (SELECT * FROM posts WHERE room = 3 ORDER BY id DESC LIMIT 3) page ORDER BY id",
        "[[8],[9],[10]]",
        3,
    ),
    (
        "WITH mine AS (SELECT room FROM members WHERE person = 'alice' AND last_read < 9)
         SELECT r.id, p.id FROM mine JOIN rooms r ON r.id = mine.room JOIN posts p ON p.room = r.id AND p.id > 8
         ORDER BY 1, 2 DESC LIMIT 3",
        "[[1,10],[1,9],[3,10]]",
        9,
    ),
];

pub async fn chat() -> Db {
    let db = Db::on_disk();
    db.run(&root(), CHAT).await;
    db
}

/// Returns the last row of a query's EXPLAIN output.
pub async fn explain(db: &Db, caller: &Caller, sql: &str) -> String {
    let plans = db.rows(caller, &format!("EXPLAIN {sql}")).await;
    let plans: Vec<[String; 2]> = serde_json::from_str(&plans).unwrap();
    plans.last().unwrap().join(": ")
}

/// Returns the number of rows that a query reads, or `None` if it needs the planner or a long run.
async fn rows_read(db: &Db, caller: &Caller, sql: &str) -> Option<usize> {
    let path = explain(db, caller, sql).await;
    let (_, direct) = path.split_once("DirectRead: ")?;
    Some(direct.split_once("rows_read=").unwrap().1.parse().unwrap())
}

#[tokio::test]
#[ignore = "slow"]
async fn i16_the_rows_that_are_read_do_not_depend_on_other_rooms_or_on_the_tier() {
    let db = chat().await;
    let planner = db.with_direct_rows(0);
    for (sql, result, _) in QUERIES {
        assert_eq!(planner.rows(&alice(), sql).await, result, "{sql}");
    }
    for change in ["SELECT 1", MORE_POSTS_ELSEWHERE, "STORAGE FLUSH ALL"] {
        db.run(&root(), change).await;
        for (sql, result, rows) in QUERIES {
            for caller in [root(), alice()] {
                assert_eq!(db.rows(&caller, sql).await, result, "{sql}");
                assert_eq!(rows_read(&db, &caller, sql).await, Some(rows), "{sql}");
            }
        }
    }
}

#[tokio::test]
async fn i16_a_probe_finds_no_hidden_rows() {
    let db = chat().await;
    for sql in [
        "SELECT (SELECT count(*) FROM posts p WHERE p.room = r.id) AS n FROM rooms r WHERE id IN (3, 4) ORDER BY id",
        "SELECT count(p.id) FROM rooms r LEFT JOIN posts p ON p.room = r.id WHERE r.id IN (3, 4) GROUP BY r.id ORDER BY r.id",
    ] {
        assert_eq!(db.rows(&root(), sql).await, r#"[["10"],["10"]]"#);
        assert_eq!(db.rows(&alice(), sql).await, r#"[["10"],["0"]]"#);
        assert_eq!(rows_read(&db, &alice(), sql).await, Some(12), "{sql}");
    }
}

#[tokio::test]
async fn a_limit_counts_the_joined_rows_of_a_table_that_is_read_in_order() {
    let db = chat().await;
    let sql =
        "SELECT r.id, p.id AS post FROM rooms r LEFT JOIN posts p ON p.room = r.id AND p.id < 3
        ORDER BY r.id, p.id DESC LIMIT 3";
    assert_eq!(db.rows(&root(), sql).await, "[[1,2],[1,1],[2,2]]");
    assert_eq!(rows_read(&db, &root(), sql).await, Some(9));
}

#[tokio::test]
async fn errors_and_invalid_queries_are_left_to_the_planner() {
    let db = chat().await;
    let planner = db.with_direct_rows(0);
    for sql in [
        "SELECT body FROM posts WHERE room = 1 GROUP BY author",
        "SELECT DISTINCT author FROM posts WHERE room = 1 ORDER BY id",
        "SELECT (SELECT id FROM posts p WHERE p.room = r.id) FROM rooms r WHERE id < 3",
        "SELECT author FROM posts WHERE room = 1 GROUP BY author HAVING 1 / min(likes) > 0",
    ] {
        let expected = planner.error(&root(), sql).await;
        assert_eq!(db.error(&root(), sql).await, expected, "{sql}");
    }
    // As in PostgreSQL, the quotient of a sum keeps its fraction.
    let mean = "SELECT author FROM posts WHERE room = 1 GROUP BY author HAVING sum(likes) / count(*) > 0 ORDER BY 1";
    assert_eq!(db.rows(&root(), mean).await, "[[0],[1]]");
}

#[tokio::test]
async fn a_position_in_parentheses_is_not_a_constant() {
    let db = chat().await;
    for select in [
        "author FROM posts WHERE room = 1 GROUP BY (1)",
        "DISTINCT ON ((1)) author FROM posts WHERE room = 1",
    ] {
        let sql = format!("SELECT {select} ORDER BY 1");
        assert_eq!(db.rows(&root(), &sql).await, "[[0],[1]]", "{sql}");
    }
}

#[tokio::test]
async fn copied_constants_and_listed_keys_count_towards_the_limits() {
    let db = chat().await;
    let copies = |bytes| {
        format!(
            "SELECT count(*) FROM (SELECT '{}' AS x FROM posts LIMIT 400) s",
            "x".repeat(bytes)
        )
    };
    assert_eq!(rows_read(&db, &root(), &copies(10)).await, Some(400));
    assert_eq!(rows_read(&db, &root(), &copies(50_000)).await, None);

    db.run(&root(), MORE_POSTS_ELSEWHERE).await;
    let probes = |probe| format!("SELECT {probe} FROM posts a WHERE room = 4");
    let first = probes("(SELECT id FROM posts b WHERE b.room = a.room AND b.likes >= 0 LIMIT 1)");
    assert_eq!(rows_read(&db, &root(), &first).await, None);
    // EXISTS lists no keys, but stops at the first.
    let exists = probes("EXISTS (SELECT 1 FROM posts b WHERE b.room = a.room)");
    assert_eq!(rows_read(&db, &root(), &exists).await, Some(2 * 118));
}

#[tokio::test]
async fn a_plan_follows_the_tables_and_indexes_that_are_created_later() {
    let db = chat().await;
    let sql = "SELECT count(*) FROM rooms r JOIN pins p ON p.room = r.id WHERE r.id = 1";
    db.error(&root(), sql).await;
    let pins = "CREATE SHARED TABLE pins (id INT PRIMARY KEY, room INT); INSERT INTO pins VALUES (1, 1), (2, 1), (3, 2)";
    db.run(&root(), pins).await;
    assert_eq!(db.rows(&root(), sql).await, r#"[["2"]]"#);
    assert_eq!(rows_read(&db, &root(), sql).await, Some(4));
    db.run(&root(), "CREATE INDEX ON pins (room)").await;
    assert_eq!(db.rows(&root(), sql).await, r#"[["2"]]"#);
    assert_eq!(rows_read(&db, &root(), sql).await, Some(3));
}

#[tokio::test]
async fn a_plan_follows_its_views_and_their_tables() {
    let db = chat().await;
    let sql = "SELECT * FROM named WHERE id = 2";
    db.error(&root(), sql).await;
    for (change, result) in [
        (
            "CREATE VIEW named (id, label) AS SELECT id, name FROM rooms",
            r#"[[2,"room 2"]]"#,
        ),
        (
            "CREATE OR REPLACE VIEW named AS SELECT id, upper(name) AS label FROM rooms r",
            r#"[[2,"ROOM 2"]]"#,
        ),
        (
            "ALTER TABLE rooms RENAME COLUMN name TO title; ALTER TABLE rooms ADD COLUMN name TEXT",
            r#"[[2,"ROOM 2"]]"#,
        ),
    ] {
        db.run(&root(), change).await;
        assert_eq!(db.rows(&root(), sql).await, result, "{change}");
        assert_eq!(rows_read(&db, &root(), sql).await, Some(1), "{change}");
    }
}

#[tokio::test]
async fn i8_a_cached_plan_does_not_show_a_view_of_a_hidden_table() {
    let db = chat().await;
    let secrets = "CREATE SHARED TABLE secrets (id INT PRIMARY KEY) WITH (ACCESS_LEVEL='PRIVATE');
        CREATE VIEW used AS SELECT id FROM secrets;
        CREATE VIEW unused AS WITH s AS (SELECT id FROM secrets) SELECT id FROM rooms";
    db.run(&root(), secrets).await;
    for sql in ["SELECT * FROM used", "SELECT * FROM unused"] {
        db.run(&root(), sql).await;
        assert_eq!(db.error(&alice(), sql).await.code, ErrorCode::TableNotFound);
    }
}

#[tokio::test]
async fn a_direct_read_plans_nothing() {
    let db = chat().await;
    // Reading the statistics is itself a planned query.
    let plans = async || db.stat("plan_cache_misses").await + db.stat("plan_cache_hits").await;
    let (first, second) = (plans().await, plans().await);
    for (sql, ..) in QUERIES {
        db.run(&alice(), sql).await;
    }
    db.run(&alice(), "SELECT 1").await;
    assert_eq!(plans().await - second, second - first);
}

#[tokio::test]
async fn explain_says_why_a_query_needs_the_planner() {
    let db = chat().await;
    db.run(&root(), MORE_POSTS_ELSEWHERE).await;
    for (sql, reason) in [
        (
            "SELECT id, stddev(id) OVER (ORDER BY id) FROM rooms",
            "direct reads do not support one of the expressions: stddev(id) OVER (ORDER BY id)",
        ),
        (
            "SELECT 1 FROM rooms a RIGHT JOIN rooms b ON a.id = b.id",
            "direct reads do not support one of the joins: RIGHT JOIN rooms b ON a.id = b.id",
        ),
        (
            "SELECT sum(likes) FROM posts",
            "the query reads too many rows",
        ),
        (
            "SELECT p.id FROM rooms r JOIN posts p ON p.author = r.id WHERE r.id = 1",
            "no key or index leads to the rows of a table",
        ),
    ] {
        assert_eq!(
            explain(&db, &root(), sql).await,
            format!("fallback_reason: {reason}")
        );
    }
}

#[tokio::test]
async fn an_error_names_both_obstacles_if_no_path_can_run_a_query() {
    let db = chat().await;
    let query = "SELECT stddev(p.id) AS spread FROM rooms r,
        LATERAL (SELECT id FROM posts WHERE room = r.id ORDER BY id LIMIT 1) p";
    for sql in [query, &format!("CREATE VIEW spread AS {query}")] {
        let error = db.error(&root(), sql).await;
        assert_eq!(error.code, ErrorCode::Unsupported);
        assert!(error.message.contains("subquery"), "{error:?}");
        let obstacle = "direct reads do not support one of the expressions: stddev(p.id)";
        assert!(format!("{error:?}").contains(obstacle), "{error:?}");
    }
}

#[tokio::test]
async fn a_table_after_a_subquery_without_from_has_its_own_seq() {
    let db = chat().await;
    let sql = "WITH c AS (SELECT (SELECT _seq FROM rooms WHERE id = 38) AS seen)
        SELECT r.id FROM c, rooms r WHERE r._seq > c.seen ORDER BY 1";
    assert_eq!(db.rows(&root(), sql).await, "[[39],[40]]");
}

#[tokio::test]
async fn the_deepest_nesting_fits_the_stack() {
    let db = chat().await;
    let level = |inner, level: usize| {
        format!(
            "SELECT s.id FROM rooms r{level}, LATERAL ({inner}) s WHERE r{level}.id = r{}.id ORDER BY r{level}.id LIMIT 1",
            level + 1
        )
    };
    let sql = (1..=16).fold("SELECT id FROM rooms WHERE id = r1.id".to_owned(), level);
    let sql = sql.replace("r17.id", "7");
    assert_eq!(db.rows(&root(), &sql).await, "[[7]]");
    assert_eq!(rows_read(&db, &root(), &sql).await, Some(17));
}

#[tokio::test]
async fn a_repeated_write_with_a_subquery_does_not_use_the_planner() {
    let db = chat().await;
    let sql = "UPDATE posts SET likes = likes + 10 WHERE id = $1 AND room IN (SELECT room FROM members WHERE person = 'alice')";
    let planned = async || db.stat("plan_cache_hits").await + db.stat("plan_cache_misses").await;
    let mut counts = Vec::new();
    for id in 1..=3 {
        assert_eq!(
            db.try_run(&root(), sql, &[id.into()])
                .await
                .unwrap()
                .row_count,
            3
        );
        counts.push(planned().await);
    }
    // Reading the counters uses the planner too.
    assert_eq!(counts[2] - counts[1], planned().await - counts[2]);
    let changed = "SELECT count(*), max(room), max(id) FROM posts WHERE likes >= 10";
    assert_eq!(db.rows(&root(), changed).await, r#"[["9",3,3]]"#);
}
