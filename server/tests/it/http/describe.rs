//! `POST /v1/api/sql/describe` returns the types of a statement without running it.

use serde_json::{Value as Json, json};

use crate::harness::{TestNode, TestResponse};

pub async fn describe(node: &TestNode, user: &str, sql: &str, namespace: &str) -> Json {
    let request = node.post("/v1/api/sql/describe");
    let request = request.bearer_auth(node.token(user).await);
    let body = json!({"sql": sql, "namespace_id": namespace});
    TestResponse::of(request.json(&body)).await.json()
}

/// Returns the first value of a statement's response that its description rules out.
pub fn contradiction(described: &Json, response: &Json) -> Option<String> {
    if response["status"] != "success" {
        return None;
    }
    let Some(columns) = described["columns"].as_array() else {
        let is_expected = described["error"]["code"] == "UNSUPPORTED"
            || described["error"]["code"] == "INVALID_PARAMETER"
            || response["results"].as_array()?.len() > 1;
        return (!is_expected).then(|| described["error"].to_string());
    };
    let result = &response["results"][0];
    let rows = result["rows"].as_array()?;
    if result["schema"].as_array()?.len() != columns.len() {
        return Some(format!("{columns:?} describes {}", result["schema"]));
    }
    let mut cells = rows
        .iter()
        .flat_map(|row| row.as_array().unwrap().iter().zip(columns));
    let (value, column) = cells.find(|(value, column)| !fits(value, column))?;
    Some(format!("{column} has the value {value}"))
}

fn fits(value: &Json, column: &Json) -> bool {
    let name = column["type"].as_str().unwrap();
    match name.split('(').next().unwrap() {
        _ if value.is_null() => column["nullable"] == true,
        _ if name.ends_with("[]") => value.is_array(),
        "RECORD" | "REAL" | "DOUBLE" => true,
        "BOOLEAN" => value.is_boolean(),
        "SMALLINT" | "INT" | "TIMESTAMP" | "DATETIME" | "DATE" | "TIME" => value.is_number(),
        "BYTES" | "EMBEDDING" => value.is_array(),
        _ => value.is_string(),
    }
}

async fn node() -> TestNode {
    let node = TestNode::start().await;
    let schema = "CREATE TYPE mood AS ENUM ('sad', 'ok');
        CREATE TABLE a (id INT PRIMARY KEY, name TEXT NOT NULL, note TEXT, tags TEXT[], mood mood);
        CREATE TABLE b (id BIGINT PRIMARY KEY, a INT NOT NULL, at TIMESTAMP NOT NULL)";
    node.sql_ok("root", schema).await;
    node
}

/// Formats a description as `parameters -> columns`, with `?` after a nullable type.
async fn signature(node: &TestNode, sql: &str) -> String {
    let described = describe(node, "root", sql, "default").await;
    let Some(columns) = described["columns"].as_array() else {
        return described["error"]["message"].as_str().unwrap().to_owned();
    };
    let parameters = described["parameters"].as_array().unwrap().iter();
    let parameters = Vec::from_iter(parameters.map(|name| name.as_str().unwrap_or("_")));
    let columns = Vec::from_iter(columns.iter().map(|column| {
        let mark = if column["nullable"] == true { "?" } else { "" };
        format!("{}{mark}", column["type"].as_str().unwrap())
    }));
    format!("{} -> {}", parameters.join(" "), columns.join(" "))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parameters_and_columns_have_their_declared_types() {
    let node = node().await;
    for (sql, expected) in [
        (
            "SELECT * FROM a WHERE id = $1 LIMIT $2",
            r#"INT BIGINT -> INT TEXT TEXT? TEXT[]? ENUM("sad","ok")?"#,
        ),
        ("SELECT name FROM a WHERE id = ANY($1)", "INT[] -> TEXT"),
        (
            "SELECT a.name, b.at FROM a LEFT JOIN b ON b.a = a.id",
            " -> TEXT TIMESTAMP?",
        ),
        (
            "SELECT count(*), count(*)::INT, max(id) FROM a",
            " -> BIGINT INT INT?",
        ),
        (
            "SELECT max(at), max(at) FILTER (WHERE id > 1) FROM b GROUP BY a",
            " -> TIMESTAMP TIMESTAMP?",
        ),
        (
            "SELECT max(at) FROM a LEFT JOIN b ON b.a = a.id GROUP BY name",
            " -> TIMESTAMP?",
        ),
        (
            "SELECT upper(name), upper(note), coalesce(note, name), note IS NULL FROM a",
            " -> TEXT TEXT? TEXT BOOLEAN",
        ),
        (
            "SELECT 'x', b.*, (SELECT count(*) FROM a) FROM b",
            " -> TEXT BIGINT INT TIMESTAMP BIGINT",
        ),
        (
            "SELECT id, (SELECT name FROM a WHERE id = 99), greatest(mood, mood)::TEXT FROM a ORDER BY id",
            " -> INT TEXT? TEXT?",
        ),
        (
            "SELECT (SELECT name FROM a WHERE id = 99) FROM a INTERSECT SELECT NULL",
            " -> TEXT?",
        ),
        (
            "SELECT upper(name) FROM a GROUP BY ROLLUP (name)",
            " -> TEXT?",
        ),
        (
            "INSERT INTO b VALUES ($1, 1, $2) RETURNING a",
            "BIGINT TIMESTAMP -> INT",
        ),
        ("SELECT coalesce(note::JSON, '{}') FROM a", " -> JSON"),
        (
            "SELECT any_value(coalesce(note::JSON, '{}')) FROM a GROUP BY ROLLUP (name)",
            " -> JSON?",
        ),
        ("SELECT round($1, 2)", "parameter $1: its type is not known"),
        (
            "SELECT id * $1 FROM b",
            "parameter $1: the type of the result depends on whether it has a fraction",
        ),
        ("SELECT id FROM b WHERE id * $1 > 1", "BIGINT -> BIGINT"),
        ("DELETE FROM a", " -> "),
        ("DROP TABLE a", " -> "),
        (
            "SELECT id, $2::text FROM a WHERE id + $1 > 0 GROUP BY ROLLUP (id)",
            "INT TEXT -> INT? TEXT?",
        ),
    ] {
        assert_eq!(signature(&node, sql).await, expected, "{sql}");
    }
    node.sql_ok("root", "SELECT * FROM a").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_that_always_fails_is_an_error() {
    let node = node().await;
    let setup = "CREATE FUNCTION one() RETURNS INT RETURN 1; CREATE TABLE filled (id INT PRIMARY KEY, n INT NOT NULL);
        CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.n := 1; RETURN NEW; END $$;
        CREATE TRIGGER fill BEFORE INSERT ON filled FOR EACH ROW EXECUTE FUNCTION fill()";
    node.sql_ok("root", setup).await;
    for (sql, expected) in [
        ("SELECT id FROM a WHERE mood = 'okk' AND id = $1", "okk"),
        ("SELECT id FROM a WHERE mood < 'okk'", "okk"),
        ("DELETE FROM a WHERE mood IN ('ok', 'okk')", "okk"),
        ("UPDATE a SET mood = 'okk'", "okk"),
        (
            "INSERT INTO a (id, name, mood) VALUES ($1, $2, 'okk')",
            "okk",
        ),
        ("INSERT INTO a (id) VALUES ($1)", "name"),
        ("INSERT INTO a (id) VALUES (one())", "name"),
        (
            "INSERT INTO a (id, name) VALUES ($1, NULL)",
            "cannot be null",
        ),
        ("UPDATE a SET name = NULL WHERE id = $1", "cannot be null"),
        ("UPDATE filled SET n = NULL", "cannot be null"),
        ("INSERT INTO a (id) SELECT a FROM b", "name"),
        (
            "SUBSCRIBE TO SELECT id FROM b WHERE at > now()",
            "subscription",
        ),
        ("SUBSCRIBE TO SELECT id FROM b WHERE a = one()", "one"),
        // These can succeed.
        ("SELECT id FROM a WHERE mood = $1", " -> "),
        ("INSERT INTO filled (id) VALUES ($1)", " -> "),
        ("INSERT INTO filled VALUES ($1, NULL)", " -> "),
        (
            "INSERT INTO a (id, name, note) VALUES (one(), $1, NULL)",
            " -> ",
        ),
        (
            "SUBSCRIBE TO SELECT id FROM a WHERE mood = $1 ORDER BY id LIMIT $2",
            " -> ",
        ),
    ] {
        let message = signature(&node, sql).await;
        assert!(message.contains(expected), "{sql}: {message}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misspelt_name_is_an_error() {
    let node = node().await;
    for sql in [
        "SELECT wrong FROM a",
        "SELECT * FROM wrong",
        "INSERT INTO a (id, wrong) VALUES (1, 2)",
        "UPDATE a SET wrong = 1",
        "UPDATE a SET name = upper(wrong)",
        "UPDATE a SET name = $1 WHERE wrong",
        "DELETE FROM a WHERE wrong = 1",
        "DELETE FROM a RETURNING wrong",
        "CALL wrong()",
    ] {
        let message = signature(&node, sql).await;
        assert!(message.contains("wrong"), "{sql}: {message}");
    }
    node.create_user("ann", "user").await;
    let hidden = describe(&node, "ann", "SELECT * FROM system.users", "default").await;
    assert_eq!(hidden["status"], "error", "{hidden}");
    node.stop().await;
}
