//! Tests policies beyond the results in `tests/sql/policies`: their messages, dumps and use of indexes.

use kalam_link_core::ErrorCode;

use crate::support::database::Db;
use crate::support::requests::{alice, root};

const TABLES: &str =
    "CREATE SHARED TABLE members (user_id TEXT, org INT, note TEXT, PRIMARY KEY (user_id, org));
    CREATE SHARED TABLE docs (id INT PRIMARY KEY, org INT, author TEXT, n INT, due TIMESTAMP)";

/// Statements whose records storage format 4 can hold.
const BASIC: &str = "CREATE POLICY a ON docs USING (id < 5 OR id > 7) WITH CHECK (author = CURRENT_USER());
    CREATE POLICY b ON docs FOR SELECT USING (id <> 6);
    ALTER POLICY a ON docs USING (id < 4); ALTER POLICY b ON docs RENAME TO c; GRANT UPDATE ON docs TO user";

const NEW: [&str; 8] = [
    "CREATE POLICY p0 ON docs FOR SELECT USING (author = CURRENT_USER())",
    "CREATE POLICY p1 ON docs AS RESTRICTIVE USING (id > 0)",
    "CREATE POLICY p2 ON docs FOR DELETE USING (due < NOW())",
    "CREATE POLICY p3 ON docs USING (NOT EXISTS (SELECT 1 FROM members m WHERE m.user_id = CURRENT_USER() AND m.org = id))",
    "CREATE POLICY p4 ON docs USING (author IN (SELECT user_id FROM members WHERE org IN (SELECT org FROM members WHERE user_id = CURRENT_USER())))",
    "CREATE POLICY p5 ON docs USING (id IN (SELECT org FROM members WHERE user_id = CURRENT_USER() AND note ~ 'a'))",
    "REVOKE UPDATE (author) ON docs FROM user",
    "REVOKE UPDATE ON members FROM user; GRANT UPDATE (note) ON members TO user",
];

async fn with_tables(setup: &str) -> Db {
    let db = Db::open();
    db.run(&root(), &format!("{TABLES}; {setup}")).await;
    db
}

#[tokio::test]
async fn show_create_recreates_policies_and_privileges() {
    let show = "SHOW CREATE TABLE docs";
    let original = with_tables(&format!("{BASIC}; {}", NEW.join("; "))).await;
    let copy = Db::open();
    for table in ["members", "docs"] {
        let rows = original
            .rows(&root(), &format!("SHOW CREATE TABLE {table}"))
            .await;
        for [statement] in serde_json::from_str::<Vec<[String; 1]>>(&rows).unwrap() {
            copy.run(&root(), &statement).await;
        }
    }
    let shown = copy.rows(&root(), show).await;
    assert_eq!(shown, original.rows(&root(), show).await);
    assert!(shown.contains("AS RESTRICTIVE FOR ALL"), "{shown}");
    assert!(shown.contains("REVOKE UPDATE (author)"), "{shown}");
    let members = copy.rows(&root(), "SHOW CREATE TABLE members").await;
    assert!(members.contains("GRANT UPDATE (note)"), "{members}");
}

/// By name, each policy precedes those that limit it.
#[tokio::test]
async fn i16_a_dump_keeps_a_list_of_bans_effective_after_each_statement() {
    let original = with_tables(
        "CREATE POLICY a ON members FOR SELECT USING (note = CURRENT_USER());
        CREATE POLICY z ON members FOR SELECT USING (user_id = CURRENT_USER());
        CREATE POLICY allow ON docs USING (true);
        CREATE POLICY ban ON docs AS RESTRICTIVE USING (NOT EXISTS (SELECT 1 FROM members WHERE user_id = CURRENT_USER()))",
    )
    .await;
    let rows =
        "INSERT INTO docs (id) VALUES (1); INSERT INTO members (user_id, org) VALUES ('alice', 1)";
    let (copy, show) = (with_tables(rows).await, "SHOW CREATE NAMESPACE default");
    let dump = original.rows(&root(), show).await;
    for [statement] in serde_json::from_str::<Vec<[String; 1]>>(&dump).unwrap() {
        if statement.contains("ROW LEVEL SECURITY") || statement.contains("CREATE POLICY") {
            copy.run(&root(), &statement).await;
            let rows = copy.rows(&alice(), "SELECT id FROM docs").await;
            assert_eq!(rows, "[]", "{statement}");
        }
    }
    assert_eq!(copy.rows(&root(), show).await, dump);
    let error = copy.error(&root(), "DROP POLICY z ON members").await;
    assert!(error.message.contains("can hide rows"), "{error:?}");
}

#[tokio::test]
async fn a_denied_write_names_the_table_and_the_command() {
    let db = with_tables(
        "INSERT INTO docs (id, author) VALUES (1, 'alice'), (2, 'bob');
        CREATE POLICY see ON docs FOR SELECT USING (author = CURRENT_USER());
        CREATE POLICY write ON docs FOR INSERT WITH CHECK (id < 10);
        CREATE POLICY edit ON docs FOR UPDATE USING (true);
        CREATE POLICY small ON docs AS RESTRICTIVE FOR UPDATE WITH CHECK (coalesce(n, 0) < 10);
        REVOKE UPDATE (org) ON docs FROM user",
    )
    .await;
    for (sql, reason) in [
        (
            "INSERT INTO docs (id) VALUES (10)",
            "no INSERT policy of `default.docs` allows the new row",
        ),
        (
            "INSERT INTO docs (id) VALUES (3) RETURNING id",
            "no SELECT policy of `default.docs` allows the new row of this INSERT",
        ),
        (
            "UPDATE docs SET author = 'bob' WHERE id = 1",
            "no SELECT policy of `default.docs` allows the new row of this UPDATE",
        ),
        (
            "UPDATE docs SET n = 10",
            "the restrictive UPDATE policy 'small' of `default.docs` rejects the new row",
        ),
        (
            "INSERT INTO docs (id, author) VALUES (2, 'alice') ON CONFLICT (id) DO UPDATE SET n = 1",
            "the SELECT policies of `default.docs` do not allow the conflicting row",
        ),
        (
            "UPDATE docs SET org = 1",
            "users may not update column 'org' of `default.docs`",
        ),
    ] {
        let error = db.error(&alice(), sql).await;
        assert_eq!(error.code, ErrorCode::PermissionDenied, "{sql}");
        assert!(error.message.ends_with(reason), "{sql}: {}", error.message);
    }
}

/// Returns a database in which alice sees the rows 1 to 6. The other rows have the given `org` and `n`.
async fn with_hidden_rows(count: usize, org: u32, n: u32) -> Db {
    with_tables(&format!(
        "CREATE INDEX by_org ON docs (org); CREATE INDEX by_author ON docs (author); CREATE INDEX by_n ON docs (n);
        INSERT INTO members VALUES ('alice', 1, '');
        INSERT INTO docs (id, org, author, n) VALUES
          (1, 1, 'bob', 1), (2, 1, 'bob', 2), (3, 1, 'bob', 2), (4, 1, 'bob', 3), (5, 2, 'alice', 2), (6, 1, 'bob', 4);
        INSERT INTO docs (id, org, author, n, due) SELECT -value, {org}, 'bob', {n}, NOW() FROM generate_series(1, {count});
        CREATE POLICY see ON docs FOR SELECT USING (due IS NULL
          AND (author = CURRENT_USER() OR org IN (SELECT org FROM members WHERE user_id = CURRENT_USER())))"
    ))
    .await
}

#[tokio::test]
async fn each_operand_of_an_or_uses_its_index() {
    let db = with_hidden_rows(5_000, 2, 2).await;
    let direct = db.rows(&alice(), "EXPLAIN SELECT id FROM docs").await;
    assert!(
        direct.contains("index=by_author or index=by_org, rows_read=6"),
        "{direct}"
    );
    let planned = db
        .rows(
            &alice(),
            "EXPLAIN SELECT org, count(*) FROM docs GROUP BY org",
        )
        .await;
    assert!(
        planned.contains("index=by_author or index=by_org"),
        "{planned}"
    );
}

/// The index with the fewest entries differs between the databases. The last one has too many entries to list.
#[tokio::test]
#[ignore = "slow"]
async fn i16_the_choice_of_an_index_does_not_reveal_hidden_rows() {
    let mut outcomes = Vec::new();
    for (count, org, n) in [(1, 9, 9), (100, 1, 9), (100, 9, 2), (17_000, 1, 2)] {
        let (db, mut outcome) = (with_hidden_rows(count, org, n).await, Vec::new());
        let planning = db.with_direct_rows(0);
        for query in [
            "SELECT id FROM docs WHERE n = 2",
            "SELECT id FROM docs WHERE 1 / (id - 1) >= 0 AND n = 2",
            "SELECT id FROM docs ORDER BY id LIMIT 2",
            "SELECT id FROM docs WHERE org = 1 ORDER BY id LIMIT 2",
            "SELECT id FROM docs WHERE n >= 2 ORDER BY n LIMIT 4",
            "SELECT a.id, b.id AS other FROM docs a LEFT JOIN docs b ON b.id = -a.id WHERE a.n = 2 ORDER BY a.id",
        ] {
            for sql in [query.to_owned(), format!("EXPLAIN {query}")] {
                for executor in [&db, &planning] {
                    let reply = executor.try_run(&alice(), &sql, &[]).await;
                    outcome.push(reply.map(|reply| reply.rows).map_err(|error| error.code));
                }
            }
        }
        assert_eq!(outcome[0], Ok("[[2],[3],[5]]".to_owned()));
        outcomes.push(outcome);
    }
    for outcome in &outcomes {
        assert_eq!(*outcome, outcomes[0]);
    }
}

/// The filter fails on the row 1000, which is visible but not a candidate. Without hidden rows, the candidates around it
/// are dense enough for a range scan.
#[tokio::test]
async fn i16_the_density_of_candidates_does_not_reveal_hidden_rows() {
    for condition in ["room = 1", "room = 1 AND n >= 0"] {
        for hidden in [1, 1_000] {
            let db = with_tables(&format!(
                "CREATE SHARED TABLE messages (room INT, id INT, n INT, PRIMARY KEY (room, id));
                CREATE POLICY see ON messages USING ({condition});
                INSERT INTO messages SELECT 1, value, 1 FROM generate_series(1, 150);
                INSERT INTO messages VALUES (1, 1000, 0);
                INSERT INTO messages SELECT 2, value, 1 FROM generate_series(1, {hidden});
                INSERT INTO messages SELECT 1, value, 1 FROM generate_series(151, 300)"
            ))
            .await;
            let sql = "SELECT count(DISTINCT id) = 300 FROM messages WHERE 1 / n = 1 AND id < 500";
            let rows = db.rows(&alice(), sql).await;
            assert_eq!(rows, "[[true]]", "{condition}, {hidden}");
        }
    }
}

/// The filter fails on the row 1, which only the second operand allows. The query's `org` contradicts that operand. The
/// hidden rows decide which index finds the rows of the first operand, and only `by_author` leads to the row 1.
#[tokio::test]
async fn i16_the_rows_of_an_excluded_rule_do_not_reveal_the_chosen_index() {
    for (author, n) in [("alice", 9), ("bob", 5)] {
        let db = with_tables(&format!(
            "CREATE INDEX by_author ON docs (author); CREATE INDEX by_n ON docs (n);
            INSERT INTO docs (id, org, author, n) VALUES (1, 1, 'alice', 0), (2, 2, 'alice', 5);
            INSERT INTO docs (id, org, author, n) SELECT -value, 3, '{author}', {n} FROM generate_series(1, 10);
            CREATE POLICY see ON docs FOR SELECT USING ((author = CURRENT_USER() AND n = 5) OR org = 1)"
        ))
        .await;
        let sql = "SELECT id FROM docs WHERE 5 / n = 1 AND org = 2";
        let rows = db.with_direct_rows(0).rows(&alice(), sql).await;
        assert_eq!(rows, "[[2]]", "{author}");
    }
}

/// The filter fails on the row 2, which is read together with its neighbours unless many hidden rows separate them.
#[tokio::test]
async fn i16_an_error_after_the_limit_does_not_reveal_hidden_rows() {
    const FLUSH: &str = "STORAGE FLUSH TABLE docs";
    for (hidden, flush) in [(1, ""), (1, FLUSH), (9_000, FLUSH)] {
        let db = Db::on_disk();
        let setup = format!(
            "{TABLES}; CREATE POLICY see ON docs USING (org = 1);
            INSERT INTO docs (id, org, n) VALUES (1, 1, 1);
            INSERT INTO docs (id, org, n) SELECT -value, 2, 1 FROM generate_series(1, {hidden});
            INSERT INTO docs (id, org, n) VALUES (2, 1, 0), (3, 1, 1); {flush}"
        );
        db.run(&root(), &setup).await;
        let planning = db.with_direct_rows(0);
        for (clauses, expected) in [
            ("LIMIT 1", Some("[[1]]")),
            ("ORDER BY _seq DESC LIMIT 1", Some("[[3]]")),
            ("LIMIT 2", None),
        ] {
            let sql = format!("SELECT id FROM docs WHERE 1 / n = 1 {clauses}");
            for executor in [&db, &planning] {
                let reply = executor.try_run(&alice(), &sql, &[]).await;
                let rows = reply.ok().map(|reply| reply.rows);
                assert_eq!(rows.as_deref(), expected, "{sql}, {hidden}, {flush}");
            }
        }
    }
}
