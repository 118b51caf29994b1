//! The cases of UNDO RUN that the random runs do not reach.

use serde_json::json;

use super::{assert_fails, rows, run, run_ok, start, token};
use crate::harness::{PgClient, TestNode, eventually};

async fn token_for_all(node: &TestNode, tables: &[&str]) -> String {
    let verbs = |table: &&str| ((*table).to_owned(), json!(["insert", "update", "delete"]));
    let tables = serde_json::Map::from_iter(tables.iter().map(verbs));
    token(node, json!({"tables": tables, "max_rows": 1_000})).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_type_is_restored_exactly() {
    let values = [
        ("BOOLEAN", "true"),
        ("SMALLINT", "-32768"),
        ("BIGINT", "9223372036854775807"),
        ("REAL", "0.1"),
        ("REAL", "'Infinity'"),
        ("DOUBLE PRECISION", "'NaN'"),
        ("DOUBLE PRECISION", "0.30000000000000004"),
        ("DECIMAL(38, 10)", "1234567890123456789012345678.0123456789"),
        ("TEXT", "E'\"\\\\x41 ''😀\\n'"),
        ("CHAR(3)", "'a'"),
        ("TIMESTAMP", "'1970-01-20 01:02:03.000004'"),
        ("TIMESTAMPTZ", "'9999-12-31 23:59:59.999999+00'"),
        ("DATE", "'0001-01-01'"),
        ("TIME", "'23:59:59.999999'"),
        ("JSON", "'{\"b\": 1.10, \"a\": 12345678901234567890123}'"),
        ("JSON", "'null'"),
        ("JSONB", "'\"text\"'"),
        ("BYTEA", "'\\x00ff5c78'"),
        ("UUID", "'00000000-0000-4000-8000-00000000000a'"),
        ("VECTOR(2)", "'[0.1, -3e30]'"),
        ("TEXT[]", "ARRAY['a,b', NULL, '{']"),
        ("BIGINT[]", "ARRAY[9007199254740993]"),
        ("TIMESTAMP[]", "ARRAY[TIMESTAMP '1970-01-20 00:00:00']"),
        ("BYTEA[]", "ARRAY['\\x01'::bytea]"),
        ("mood", "'sad'"),
    ];
    let list = |item: &dyn Fn(usize, &str, &str) -> String| {
        Vec::from_iter(
            (0..)
                .zip(values)
                .map(|(at, (name, value))| item(at, name, value)),
        )
        .join(", ")
    };
    let node = start(&format!(
        "CREATE TYPE mood AS ENUM ('sad'); CREATE USER TABLE \"All types\" (\"the id\" INT, at TIMESTAMP, {}, PRIMARY KEY (\"the id\", at))",
        list(&|at, name, _| format!("c{at} {name}"))
    ))
    .await;
    let table = "\"All types\"";
    let insert = |id| {
        format!(
            "INSERT INTO {table} VALUES ({id}, '1970-01-20', {})",
            list(&|_, _, value| value.to_owned())
        )
    };
    node.sql_ok("ann", &[insert(1), insert(2)].join(";")).await;
    node.sql_ok("root", "STORAGE FLUSH ALL").await;
    let select = format!("SELECT * FROM {table} ORDER BY 1");
    let (before, token) = (
        rows(&node, &select).await,
        token_for_all(&node, &[table]).await,
    );
    let nulls = list(&|at, _, _| format!("c{at} = NULL"));
    run_ok(
        &node,
        &token,
        &format!("DELETE FROM {table} WHERE \"the id\" = 1"),
    )
    .await;
    run_ok(&node, &token, &format!("UPDATE {table} SET {nulls}")).await;
    run_ok(&node, &token, &insert(3)).await;
    node.sql_ok("root", "STORAGE FLUSH ALL").await;
    for count in [3, 0] {
        let response = node.sql_params("ann", "UNDO RUN $1", json!(["r"])).await;
        assert_eq!(response["results"][0]["row_count"], count, "{response}");
        assert_eq!(rows(&node, &select).await, before);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_names_its_rows_and_an_incomplete_run_is_rejected() {
    let node = start("CREATE USER TABLE tasks (id INT PRIMARY KEY, title TEXT UNIQUE)").await;
    assert_fails(&node.sql("ann", "UNDO RUN 'r'").await, "NOT_FOUND", "run");
    node.sql_ok("ann", "INSERT INTO tasks VALUES (1, 'a'), (2, 'b')")
        .await;
    let token = token_for_all(&node, &["tasks"]).await;
    run_ok(&node, &token, "UPDATE tasks SET title = title || '!'").await;
    node.sql_ok("ann", "UPDATE tasks SET title = 'a' WHERE id = 2")
        .await;
    let response = node.sql("ann", "UNDO RUN 'r'").await;
    assert_fails(
        &response,
        "CONSTRAINT_VIOLATION",
        "row {\"id\":2} of `default.tasks` was changed later",
    );
    assert_eq!(response["error"]["details"], "UNDO_CONFLICT 1,2");
    node.sql_ok(
        "ann",
        "UPDATE agent.changes SET status = 'kept' WHERE position = 2",
    )
    .await;
    assert_fails(
        &node.sql("ann", "UNDO RUN 'r'").await,
        "CONSTRAINT_VIOLATION",
        "row {\"id\":1} of `default.tasks` had a unique value that another row has now",
    );
    node.create_user("bob", "user").await;
    assert_fails(&node.sql("bob", "UNDO RUN 'r'").await, "NOT_FOUND", "run");
    assert_fails(
        &node.sql("ann", "BEGIN; UNDO RUN 'r'; COMMIT").await,
        "UNSUPPORTED",
        "inside a transaction",
    );
    node.sql_ok("ann", "DELETE FROM agent.changes WHERE position = 1")
        .await;
    assert_fails(
        &node.sql("ann", "UNDO RUN 'r'").await,
        "INVALID_INPUT",
        "expired",
    );
    assert_eq!(
        rows(&node, "SELECT title FROM tasks ORDER BY id").await,
        json!([["a!"], ["a"]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_a_constraint_or_trigger_rejects_can_be_kept() {
    let node = start(
        "CREATE USER TABLE spans (id INT PRIMARY KEY, low INT, high INT, name TEXT UNIQUE, CHECK (low <= high));
        CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF OLD.id = 2 AND OLD.low = 1 THEN RAISE EXCEPTION 'final'; END IF;
            IF OLD.id = 3 AND OLD.low = 1 THEN RETURN OLD; END IF;
            RETURN NEW;
        END $$",
    )
    .await;
    let fill =
        "INSERT INTO spans SELECT n, 5, 6, 'n' || n FROM generate_series(1, 5) AS numbers(n)";
    node.sql_ok("ann", fill).await;
    let token = token_for_all(&node, &["spans"]).await;
    for id in 1..=4 {
        let sql = format!("```sql\nUPDATE spans SET low = 1 WHERE id = {id};\n```\n");
        run_ok(&node, &token, &sql).await;
    }
    run_ok(&node, &token, "```DELETE FROM spans WHERE id = 5```").await;
    let edits = "UPDATE spans SET high = 2 WHERE id = 1; UPDATE spans SET high = 7 WHERE id = 3; INSERT INTO spans VALUES (6, 0, 0, 'n5')";
    node.sql_ok("ann", edits).await;
    // These changes leave the journal's values valid.
    let migration = "COMMENT ON TABLE spans IS 'Spans'; ALTER TABLE spans ALTER COLUMN low SET DEFAULT 0; STORAGE FLUSH ALL;
        CREATE TRIGGER guard BEFORE UPDATE ON spans FOR EACH ROW EXECUTE FUNCTION guard()";
    node.sql_ok("root", migration).await;
    let response = node.sql("ann", "UNDO RUN 'r'").await;
    assert_fails(
        &response,
        "CONSTRAINT_VIOLATION",
        "is blocked by a constraint or trigger: final",
    );
    assert_eq!(response["error"]["details"], "UNDO_CONFLICT 1,2,3,5");
    let keep = "UPDATE agent.changes SET status = 'kept' WHERE position <> 4; UNDO RUN 'r'";
    node.sql_ok("ann", keep).await;
    assert_eq!(
        rows(&node, "SELECT id, low FROM spans ORDER BY id").await,
        json!([[1, 1], [2, 1], [3, 1], [4, 5], [6, 0]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_a_forged_journal_grants_nothing() {
    let node = start(
        "CREATE USER TABLE profiles (id INT PRIMARY KEY, name TEXT, plan TEXT); REVOKE UPDATE (plan) ON profiles FROM user;
        CREATE FUNCTION free() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.plan := 'free'; RETURN NEW; END $$;
        CREATE TRIGGER free BEFORE INSERT ON profiles FOR EACH ROW EXECUTE FUNCTION free()",
    )
    .await;
    node.sql_ok("ann", "INSERT INTO profiles VALUES (1, 'Ann')")
        .await;
    let token = token_for_all(&node, &["profiles"]).await;
    run_ok(&node, &token, "UPDATE profiles SET name = 'Anne'").await;
    for sql in [
        "UPDATE agent.changes SET status = 'applied', old_values = '{}'",
        "INSERT INTO agent.changes SELECT * FROM agent.changes",
        "WITH forged AS (UPDATE agent.changes SET table_version = '' RETURNING run) SELECT * FROM forged",
    ] {
        assert_fails(
            &node.sql("ann", sql).await,
            "PERMISSION_DENIED",
            "can only delete rows",
        );
    }
    // A replay of an undone deletion passes through the triggers.
    let set_plan =
        |plan: &str| format!("EXECUTE AS USER 'ann' (UPDATE profiles SET plan = '{plan}')");
    node.sql_ok("root", &set_plan("pro")).await;
    run_ok(&node, &token, "DELETE FROM profiles").await;
    let plan = "SELECT plan FROM profiles";
    node.sql_ok("ann", "UNDO RUN 'r'").await;
    assert_eq!(rows(&node, plan).await, json!([["pro"]]));
    let replay = "DELETE FROM profiles; UPDATE agent.changes SET status = 'applied'; UNDO RUN 'r';
        DELETE FROM agent.changes WHERE position = 2";
    node.sql_ok("ann", replay).await;
    assert_eq!(rows(&node, plan).await, json!([["free"]]));
    // Users could write the rows that have no provenance.
    let forge = |values: &str| {
        format!("EXECUTE AS USER 'ann' (UPDATE agent.changes SET status = 'applied', {values})")
    };
    let undo = "EXECUTE AS USER 'ann' (UNDO RUN 'r')";
    let values = r#"old_values = '{"plan": "pro"}', new_values = '{"plan": "free"}'"#;
    node.sql_ok("root", &format!("{}; {undo}", forge(values)))
        .await;
    assert_eq!(rows(&node, plan).await, json!([["free"]]));
    for (values, words) in [
        (r#"old_values = '{"id": "x"}'"#, "invalid journal row"),
        ("row_key = '[]'", "invalid journal row"),
        ("table_name = 'system.users'", "earlier definition"),
    ] {
        node.sql_ok("root", &forge(values)).await;
        assert_fails(&node.sql("root", undo).await, "CONSTRAINT_VIOLATION", words);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_row_gets_its_protected_values_back_and_keeps_its_children() {
    let node = start(
        "CREATE USER TABLE lists (id INT PRIMARY KEY, plan TEXT); REVOKE UPDATE (plan) ON lists FROM user;
        CREATE USER TABLE tasks (id INT PRIMARY KEY, list INT REFERENCES lists ON DELETE CASCADE);
        CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$",
    )
    .await;
    node.sql_ok(
        "ann",
        "INSERT INTO lists VALUES (1, 'pro'); INSERT INTO tasks VALUES (1, 1)",
    )
    .await;
    let token = token_for_all(&node, &["lists", "tasks"]).await;
    run_ok(&node, &token, "DELETE FROM lists").await;
    run_ok(&node, &token, "INSERT INTO lists VALUES (1, 'free')").await;
    node.sql_ok("ann", "INSERT INTO tasks VALUES (2, 1); UNDO RUN 'r'")
        .await;
    let all = "SELECT plan, t.id FROM lists JOIN tasks t ON list = lists.id ORDER BY 2";
    assert_eq!(rows(&node, all).await, json!([["pro", 1], ["pro", 2]]));
    run_ok(&node, &token, "INSERT INTO tasks VALUES (9, 1)").await;
    let skip = "CREATE TRIGGER skip BEFORE DELETE ON tasks FOR EACH ROW EXECUTE FUNCTION skip()";
    node.sql_ok("root", skip).await;
    let response = run(&node, &token, "INSERT INTO tasks VALUES (10, 1)").await;
    assert_fails(&response, "PERMISSION_DENIED", "could not be undone");
    assert_fails(
        &node.sql("ann", "UNDO RUN 'r'").await,
        "CONSTRAINT_VIOLATION",
        "skips a row",
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_an_undo_destroys_nothing_through_protected_columns_or_triggers() {
    let node = start(
        "CREATE USER TABLE orders (id INT PRIMARY KEY, paid BOOLEAN); REVOKE UPDATE (paid) ON orders FROM user;
        CREATE USER TABLE notes (id INT PRIMARY KEY);
        CREATE FUNCTION clean_up() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM notes; RETURN OLD; END $$",
    )
    .await;
    let token = token_for_all(&node, &["orders"]).await;
    run_ok(&node, &token, "INSERT INTO orders (id) VALUES (1)").await;
    node.sql_ok(
        "root",
        "EXECUTE AS USER 'ann' (UPDATE orders SET paid = true)",
    )
    .await;
    assert_fails(
        &node.sql("ann", "UNDO RUN 'r'").await,
        "CONSTRAINT_VIOLATION",
        "changed later",
    );
    node.sql_ok(
        "ann",
        "UPDATE agent.changes SET status = 'kept'; INSERT INTO notes VALUES (1)",
    )
    .await;
    run_ok(&node, &token, "INSERT INTO orders (id) VALUES (2)").await;
    let trigger =
        "CREATE TRIGGER clean_up AFTER DELETE ON orders FOR EACH ROW EXECUTE FUNCTION clean_up()";
    node.sql_ok("root", trigger).await;
    assert_fails(
        &node.sql("ann", "UNDO RUN 'r'").await,
        "CONSTRAINT_VIOLATION",
        "trigger cannot write",
    );
    // A definition would commit the transaction first.
    let mut client = PgClient::open(&node, "ann").await;
    client.ok("BEGIN; DELETE FROM notes").await;
    assert_eq!(client.code("UNDO RUN 'r'").await, "25001");
    client.ok("ROLLBACK").await;
    assert_eq!(rows(&node, "SELECT id FROM notes").await, json!([[1]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_insert_draws_no_numbers() {
    let node = start("CREATE USER TABLE tasks (id SERIAL PRIMARY KEY, title TEXT)").await;
    let token = token(&node, json!({"tables": {"tasks": []}})).await;
    let insert = "INSERT INTO tasks (title) VALUES ('a') RETURNING id";
    assert_fails(
        &run(&node, &token, insert).await,
        "PERMISSION_DENIED",
        "may not",
    );
    assert_eq!(rows(&node, insert).await, json!([[1]]));
    node.stop().await;
}

/// A slow trigger keeps the statement between its snapshot and its commit, while the user adds children.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_a_child_that_arrives_before_the_commit_is_not_lost() {
    let node = start(
        "CREATE USER TABLE lists (id INT PRIMARY KEY); CREATE USER TABLE tasks (id INT PRIMARY KEY, list INT REFERENCES lists ON DELETE CASCADE);
        CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN FOR i IN 1..5000 LOOP NULL; END LOOP; RETURN OLD; END $$;
        CREATE TRIGGER slow AFTER DELETE ON lists FOR EACH ROW EXECUTE FUNCTION slow()",
    )
    .await;
    for id in 0..20 {
        let run_id = format!("r{id}");
        let token = token(
            &node,
            json!({"run": run_id, "tables": {"lists": ["insert", "delete"]}}),
        )
        .await;
        run_ok(&node, &token, &format!("INSERT INTO lists VALUES ({id})")).await;
        let remove = async {
            match id % 2 {
                0 => run(&node, &token, &format!("DELETE FROM lists WHERE id = {id}")).await,
                _ => node.sql_params("ann", "UNDO RUN $1", json!([run_id])).await,
            }
        };
        let add = async {
            tokio::time::sleep(std::time::Duration::from_millis(id / 2)).await;
            node.sql("ann", &format!("INSERT INTO tasks VALUES ({id}, {id})"))
                .await
        };
        let (removed, added) = tokio::join!(remove, add);
        assert_ne!(removed["status"], added["status"], "{removed} {added}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_a_restart_cannot_restore_stays_in_the_journal() {
    let node = start(
        "CREATE USER TABLE notes (id INT PRIMARY KEY, title TEXT, code TEXT GENERATED ALWAYS AS (lower(title)) STORED UNIQUE)",
    )
    .await;
    node.sql_ok(
        "ann",
        "INSERT INTO notes (id, title) VALUES (1, 'a'), (2, 'b'); UNDO RUN 'r' RESTART",
    )
    .await;
    let token = token(
        &node,
        json!({"tables": {"notes": ["update", "delete"]}, "max_rows": 2}),
    )
    .await;
    run_ok(&node, &token, "UPDATE notes SET title = 'c' WHERE id = 2").await;
    run_ok(&node, &token, "DELETE FROM notes WHERE id = 1").await;
    node.sql_ok(
        "ann",
        "INSERT INTO notes (id, title) VALUES (3, 'A'), (4, 'B')",
    )
    .await;
    let response = node.sql("ann", "UNDO RUN 'r'").await;
    assert_eq!(response["error"]["details"], "UNDO_CONFLICT 1,2");
    node.sql_ok("ann", "DELETE FROM notes WHERE id = 4").await;
    let reason = "had a unique value that another row has now";
    assert_eq!(
        rows(&node, "UNDO RUN 'r' RESTART").await,
        json!([
            [null, "default.notes", "{\"id\":2}", "undone", null],
            [1, "default.notes", "{\"id\":1}", "kept", reason]
        ])
    );
    run_ok(&node, &token, "DELETE FROM notes").await;
    let undo = "UNDO RUN 'r' SKIP CONFLICTS";
    let mut client = PgClient::open(&node, "ann").await;
    client.ok(undo).await;
    node.sql_ok("ann", "DELETE FROM notes WHERE id = 3").await;
    assert_eq!(rows(&node, undo).await[0][3], "undone");
    let titles = rows(&node, "SELECT title FROM notes ORDER BY id").await;
    assert_eq!(titles, json!([["a"], ["b"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_follows_schema_changes_with_and_without_provenance() {
    for has_provenance in [true, false] {
        let node =
            start("CREATE USER TABLE notes (id INT PRIMARY KEY, title TEXT, old TEXT)").await;
        node.sql_ok(
            "ann",
            "INSERT INTO notes VALUES (1, 'a', NULL), (2, 'b', 'x')",
        )
        .await;
        let token = token_for_all(&node, &["notes"]).await;
        run_ok(&node, &token, "DELETE FROM notes WHERE id = 1").await;
        run_ok(&node, &token, "UPDATE notes SET title = 'c'").await;
        run_ok(&node, &token, "INSERT INTO notes VALUES (3, 'd'), (4, 'e')").await;
        if !has_provenance {
            let strip =
                "UPDATE agent.changes SET table_version = split_part(table_version, ' ', 1)";
            node.sql_ok("root", &format!("EXECUTE AS USER 'ann' ({strip})"))
                .await;
        }
        let migration = "ALTER TABLE notes ADD COLUMN stars INT NOT NULL DEFAULT 5; ALTER TABLE notes ALTER COLUMN stars SET DEFAULT 1;
            ALTER TABLE notes ADD COLUMN token UUID NOT NULL DEFAULT gen_random_uuid(); ALTER TABLE notes ADD COLUMN photo FILE;
            ALTER TABLE notes DROP COLUMN old; ALTER TABLE notes RENAME COLUMN title TO name; ALTER TABLE notes RENAME TO memos;
            REVOKE UPDATE (name) ON memos FROM user";
        node.sql_ok("root", migration).await;
        node.sql_ok("ann", "UPDATE memos SET stars = 2 WHERE id = 4")
            .await;
        let response = node.sql("ann", "UNDO RUN 'r'").await;
        assert_fails(
            &response,
            "CONSTRAINT_VIOLATION",
            "protected after the change",
        );
        assert_eq!(response["error"]["details"], "UNDO_CONFLICT 2,4");
        node.sql_ok("root", "GRANT UPDATE (name) ON memos TO user")
            .await;
        node.sql_ok("ann", "UNDO RUN 'r' SKIP CONFLICTS").await;
        assert_eq!(
            rows(&node, "SELECT id, name, stars FROM memos ORDER BY id").await,
            json!([[1, "a", 5], [2, "b", 5], [4, "e", 2]])
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_restores_the_values_of_widened_columns() {
    let node = start("CREATE USER TABLE notes (id INT PRIMARY KEY, k INT UNIQUE, x REAL)").await;
    node.sql_ok("ann", "INSERT INTO notes VALUES (1, 1, 0.1), (2, 2, 0.1)")
        .await;
    let token = token_for_all(&node, &["notes"]).await;
    run_ok(&node, &token, "DELETE FROM notes WHERE id = 1").await;
    run_ok(&node, &token, "UPDATE notes SET k = 5, x = 0.2").await;
    run_ok(&node, &token, "INSERT INTO notes VALUES (3, 3, 0.3)").await;
    let widen = "ALTER TABLE notes ALTER COLUMN k TYPE BIGINT; ALTER TABLE notes ALTER COLUMN x TYPE DOUBLE";
    node.sql_ok("root", widen).await;
    node.sql_ok("ann", "UNDO RUN 'r'").await;
    let x = f64::from(0.1_f32);
    assert_eq!(
        rows(&node, "SELECT id, k, x FROM notes ORDER BY id").await,
        json!([[1, "1", x], [2, "2", x]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_revives_no_row_after_its_retention() {
    let node = start("CREATE USER TABLE notes (id INT PRIMARY KEY)").await;
    node.sql_ok("ann", "INSERT INTO notes VALUES (1)").await;
    let token = token_for_all(&node, &["notes"]).await;
    run_ok(&node, &token, "DELETE FROM notes").await;
    node.sql_ok("ann", "INSERT INTO notes VALUES (2)").await;
    node.sql_ok(
        "root",
        "ALTER TABLE notes SET TBLPROPERTIES (RETENTION_SECONDS = 1)",
    )
    .await;
    eventually("a newer row to expire", async || {
        (rows(&node, "SELECT id FROM notes").await == json!([])).then_some(())
    })
    .await;
    let response = node.sql("ann", "UNDO RUN 'r'").await;
    assert_fails(
        &response,
        "CONSTRAINT_VIOLATION",
        "older than the retention",
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_is_accepted_only_as_long_as_its_undo_fits_one_commit() {
    let node = start("CREATE USER TABLE docs (id INT PRIMARY KEY, body TEXT)").await;
    for id in 1..=2 {
        node.sql_ok(
            "ann",
            &format!("INSERT INTO docs VALUES ({id}, repeat('x', 9000000))"),
        )
        .await;
    }
    let token = token_for_all(&node, &["docs"]).await;
    run_ok(&node, &token, "DELETE FROM docs WHERE id = 1").await;
    let response = run(&node, &token, "DELETE FROM docs").await;
    assert_fails(
        &response,
        "PERMISSION_DENIED",
        "the most that an undo can restore",
    );
    node.sql_ok("ann", "UNDO RUN 'r'").await;
    let lengths = rows(&node, "SELECT length(body)::int FROM docs").await;
    assert_eq!(lengths, json!([[9_000_000], [9_000_000]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_quotes_only_the_ends_of_a_long_value() {
    let node = start(
        "CREATE USER TABLE docs (id INT PRIMARY KEY, body TEXT);
        CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$
            BEGIN RAISE EXCEPTION '%', OLD.body USING DETAIL = OLD.body, HINT = OLD.body; END $$;
        CREATE TRIGGER tell BEFORE DELETE ON docs FOR EACH ROW EXECUTE FUNCTION tell()",
    )
    .await;
    node.sql_ok("ann", "INSERT INTO docs VALUES (1, repeat('é', 500000))")
        .await;
    let token = token_for_all(&node, &["docs"]).await;
    for sql in [
        "SELECT body::date FROM docs",
        "SELECT body::int FROM docs",
        "DELETE FROM docs",
    ] {
        for response in [run(&node, &token, sql).await, node.sql("ann", sql).await] {
            let bytes = response.to_string().len();
            assert!(bytes < 32_000, "{sql}: {bytes}");
            assert_fails(&response, "SQL_EXECUTION_ERROR", "éé");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_a_flushed_journal_is_undone_at_the_quota() {
    let node = start("CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT)").await;
    node.sql_ok("root", "ALTER USER ann SET QUOTA '3 MB'").await;
    let insert = |first: u32| {
        format!(
            "INSERT INTO notes SELECT id, repeat('x', 100000) FROM generate_series({first}, {first} + 24) AS ids (id)"
        )
    };
    node.sql_ok("ann", &insert(0)).await;
    let token = token_for_all(&node, &["notes"]).await;
    run_ok(&node, &token, "DELETE FROM notes WHERE id >= 0").await;
    node.sql_ok("root", "STORAGE FLUSH ALL").await;
    node.sql_ok("ann", &insert(100)).await;
    node.sql_ok("ann", "UNDO RUN 'r'").await;
    assert_eq!(
        rows(&node, "SELECT count(*)::INT FROM notes").await,
        json!([[50]])
    );
    assert_fails(&node.sql("ann", &insert(200)).await, "QUOTA_EXCEEDED", "");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_a_run_is_undone_at_the_limit_on_retained_data() {
    let node = start(
        "CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT); CREATE TOPIC added;
        ALTER TOPIC added ADD SOURCE notes ON INSERT WITH (payload = 'full')",
    )
    .await;
    node.sql_ok("root", "ALTER USER ann SET QUOTA '3 MB'").await;
    let insert = |id: u32| format!("INSERT INTO notes VALUES ({id}, repeat('x', 1000000))");
    node.sql_ok("ann", &insert(0)).await;
    let token = token_for_all(&node, &["notes"]).await;
    run_ok(&node, &token, "DELETE FROM notes WHERE id = 0").await;
    // The messages of 17 such rows reach the limit of 16 MiB.
    for _ in 0..20 {
        node.sql("ann", &insert(1)).await;
        node.sql_ok("ann", "DELETE FROM notes WHERE id = 1").await;
    }
    let rejected = node.sql("ann", &insert(1)).await;
    assert_fails(&rejected, "QUOTA_EXCEEDED", "retained data");
    node.sql_ok("ann", "UNDO RUN 'r'").await;
    assert_eq!(rows(&node, "SELECT id FROM notes").await, json!([[0]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_a_restart_keeps_what_a_backfill_or_a_reused_parent_key_would_lose() {
    let node = start(
        "CREATE USER TABLE lists (id INT PRIMARY KEY); CREATE USER TABLE notes (id INT PRIMARY KEY, rating TEXT, old TEXT DEFAULT 'x');
        CREATE USER TABLE tasks (id INT PRIMARY KEY, list INT REFERENCES lists ON DELETE CASCADE)",
    )
    .await;
    let insert = "INSERT INTO lists VALUES (1); INSERT INTO tasks VALUES (2, 1); INSERT INTO notes (id, rating) VALUES (3, '5'), (4, NULL)";
    node.sql_ok("ann", insert).await;
    let token = token_for_all(&node, &["lists", "tasks", "notes"]).await;
    run_ok(&node, &token, "DELETE FROM lists WHERE id = 1").await;
    run_ok(&node, &token, "DELETE FROM notes WHERE id > 0").await;
    node.sql_ok("ann", "INSERT INTO lists VALUES (1)").await;
    let migration = "ALTER TABLE notes DROP COLUMN old; ALTER TABLE notes ADD COLUMN stars INT; ALTER TABLE notes DROP COLUMN rating";
    node.sql_ok("root", migration).await;
    node.sql_ok("ann", "UNDO RUN 'r' RESTART").await;
    let kept = "SELECT row_key->>'id', old_values->>'rating', old_values->>'old' FROM agent.changes ORDER BY 1";
    assert_eq!(
        rows(&node, kept).await,
        json!([
            ["1", null, null],
            ["2", null, null],
            ["3", "5", "x"],
            ["4", null, "x"]
        ])
    );
    let restored = "SELECT id FROM notes UNION ALL SELECT id FROM tasks ORDER BY 1";
    assert_eq!(rows(&node, restored).await, json!([[3], [4]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_a_migrations_trigger_copies_the_restored_values() {
    let node = start("CREATE USER TABLE tasks (id INT PRIMARY KEY, name TEXT)").await;
    node.sql_ok("ann", "INSERT INTO tasks VALUES (1, 'a'), (2, 'b')")
        .await;
    let token = token_for_all(&node, &["tasks"]).await;
    run_ok(&node, &token, "DELETE FROM tasks WHERE id = 1").await;
    run_ok(&node, &token, "UPDATE tasks SET name = 'c' WHERE id = 2").await;
    for step in [
        "ALTER TABLE tasks ADD COLUMN title TEXT",
        "CREATE FUNCTION copy_name() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.title := NEW.name; RETURN NEW; END $$",
        "CREATE TRIGGER copy_name BEFORE INSERT OR UPDATE ON tasks FOR EACH ROW EXECUTE FUNCTION copy_name()",
        "EXECUTE FOR ALL USERS (UPDATE tasks SET title = name)",
    ] {
        node.sql_ok("root", step).await;
    }
    node.sql_ok("ann", "UNDO RUN 'r'").await;
    let restored = rows(&node, "SELECT name, title FROM tasks ORDER BY id").await;
    assert_eq!(restored, json!([["a", "a"], ["b", "b"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_the_values_of_a_dropped_column_stay_in_the_journal() {
    for clause in ["SKIP CONFLICTS", "RESTART"] {
        let node = start(
            "CREATE USER TABLE notes (id INT PRIMARY KEY, title TEXT, rating TEXT, stars INT)",
        )
        .await;
        let insert = "INSERT INTO notes (id, title, rating) VALUES (1, 'a', '4'), (2, 'b', '5'), (3, 'c', NULL)";
        node.sql_ok("ann", insert).await;
        let token = token_for_all(&node, &["notes"]).await;
        for sql in [
            "DELETE FROM notes WHERE id = 1",
            "UPDATE notes SET title = 'x', rating = '9' WHERE id = 2",
            "DELETE FROM notes WHERE id = 3",
            "INSERT INTO notes (id, rating) VALUES (4, '1')",
            "DELETE FROM notes WHERE id = 4",
        ] {
            run_ok(&node, &token, sql).await;
        }
        let migration = "EXECUTE AS USER 'ann' (UPDATE notes SET stars = rating::int);
            ALTER TABLE notes DROP COLUMN rating; ALTER TABLE notes RENAME TO memos";
        node.sql_ok("root", migration).await;
        let response = node.sql("ann", "UNDO RUN 'r'").await;
        let words = "of `default.memos` can be restored only without the dropped column 'rating'";
        assert_fails(&response, "CONSTRAINT_VIOLATION", words);
        assert_eq!(response["error"]["details"], "UNDO_CONFLICT 1,2");
        let reason = "was restored without the dropped column 'rating', whose value stays in `old_values` of `agent.changes`";
        let kept = [1, 2].map(|id| {
            json!([
                id,
                "default.memos",
                format!("{{\"id\":{id}}}"),
                "kept",
                reason
            ])
        });
        let undo = format!("UNDO RUN 'r' {clause}");
        assert_eq!(rows(&node, &undo).await.as_array().unwrap()[..2], kept);
        let memos = "SELECT id, title FROM memos ORDER BY id";
        assert_eq!(
            rows(&node, memos).await,
            json!([[1, "a"], [2, "b"], [3, "c"]])
        );
        // A repeated undo reports the same changes, and writes no row.
        let edits = "DELETE FROM memos WHERE id = 1; UPDATE memos SET title = 'x' WHERE id = 2";
        node.sql_ok("ann", edits).await;
        assert_eq!(rows(&node, &undo).await, json!(kept));
        assert_eq!(rows(&node, memos).await, json!([[2, "x"], [3, "c"]]));
        let values = "SELECT old_values->>'rating' FROM agent.changes WHERE status = 'kept' ORDER BY position";
        assert_eq!(rows(&node, values).await, json!([["4"], ["5"]]));
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_default_or_a_trigger_completes_a_row_for_a_new_not_null_column() {
    for remedy in [
        "ALTER TABLE tasks ALTER COLUMN pri SET DEFAULT 7",
        "CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.pri := 7; NEW.n := 0; RETURN NEW; END $$;
        CREATE TRIGGER fill BEFORE INSERT ON tasks FOR EACH ROW EXECUTE FUNCTION fill()",
    ] {
        let node = start("CREATE USER TABLE tasks (id INT PRIMARY KEY, n INT)").await;
        node.sql_ok("ann", "INSERT INTO tasks VALUES (1, 5)").await;
        let token = token_for_all(&node, &["tasks"]).await;
        run_ok(&node, &token, "DELETE FROM tasks WHERE id = 1").await;
        let migration = "ALTER TABLE tasks ADD COLUMN pri INT; ALTER TABLE tasks ALTER COLUMN pri SET NOT NULL";
        node.sql_ok("root", migration).await;
        let words = "NOT NULL column 'pri': give the column a default and undo again";
        assert_fails(&node.sql("ann", "UNDO RUN 'r'").await, "CONSTRAINT_VIOLATION", words);
        node.sql_ok("ann", "UNDO RUN 'r' RESTART").await;
        node.sql_ok("root", remedy).await;
        node.sql_ok("ann", "UNDO RUN 'r'").await;
        assert_eq!(rows(&node, "SELECT id, n, pri FROM tasks").await, json!([[1, 5, 7]]));
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_identity_gets_its_value_back() {
    let identity = "INT GENERATED ALWAYS AS IDENTITY";
    let node = start(&format!(
        "CREATE USER TABLE tasks (id {identity} PRIMARY KEY, n {identity}, title TEXT)"
    ))
    .await;
    node.sql_ok(
        "ann",
        "INSERT INTO tasks (title) VALUES ('a'), ('b'), ('c')",
    )
    .await;
    let select = "SELECT id, n, title FROM tasks ORDER BY id";
    let before = rows(&node, select).await;
    let token = token_for_all(&node, &["tasks"]).await;
    for sql in [
        "DELETE FROM tasks WHERE id < 3",
        "INSERT INTO tasks (id, title) OVERRIDING SYSTEM VALUE VALUES (2, 'replaced')",
        "UPDATE tasks SET title = 'edited' WHERE id = 3",
    ] {
        run_ok(&node, &token, sql).await;
    }
    node.sql_ok("ann", "UNDO RUN 'r'").await;
    assert_eq!(rows(&node, select).await, before);
    node.stop().await;
}
