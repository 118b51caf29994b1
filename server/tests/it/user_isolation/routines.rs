//! Routines and triggers reach no other user's rows (I8), and a definer's permissions end with its body (I16).

use super::{assert_no_trace, prepare, run};
use crate::harness::{Protocol, RESULT_CACHE, TestNode};

/// Queries of one string from `{t}`, for each execution path and cache.
const QUERIES: &[&str] = &[
    "SELECT body FROM {t} WHERE id = 1",
    "SELECT body FROM {t} WHERE id > 0 ORDER BY id LIMIT 5",
    "SELECT string_agg(body, ',') FROM {t}",
    "SELECT max(body) OVER (ORDER BY id) FROM {t}",
    "SELECT t.body FROM board b JOIN {t} t ON t.id = b.id",
    "SELECT body FROM all_{t}",
];

const TRIGGERS: &str = "USE app; CREATE USER TABLE probes (id SERIAL PRIMARY KEY, body TEXT);
    CREATE FUNCTION gather() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
        SELECT string_agg(body, ',') INTO NEW.body FROM notes; RETURN NEW; END $$;
    CREATE FUNCTION scatter() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
        UPDATE comments SET text = NEW.body; RAISE NOTICE '%', (SELECT string_agg(what, ',') FROM typing); RETURN NULL; END $$;
    CREATE TRIGGER gather BEFORE INSERT ON probes FOR EACH ROW EXECUTE FUNCTION gather();
    CREATE TRIGGER scatter AFTER INSERT ON probes FOR EACH ROW EXECUTE FUNCTION scatter()";

/// Two tables whose first row is hidden from alice, by an access level and by a policy.
const HIDDEN_ROWS: &str = "USE app;
    CREATE SHARED TABLE vault (id BIGINT PRIMARY KEY, body TEXT); CREATE SHARED TABLE docs (LIKE vault);
    CREATE SHARED TABLE readers (name TEXT, doc BIGINT, PRIMARY KEY (name, doc)); INSERT INTO readers VALUES ('alice', 2);
    CREATE POLICY read ON docs USING (id IN (SELECT doc FROM readers WHERE name = CURRENT_USER()));
    INSERT INTO vault VALUES (1, 'CANARY-root'), (2, 'A'); INSERT INTO docs SELECT * FROM vault; STORAGE FLUSH TABLE docs;
    CREATE VIEW all_vault AS SELECT * FROM vault; CREATE VIEW all_docs AS SELECT * FROM docs";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i8_no_definer_or_trigger_reaches_another_users_rows() {
    let node = TestNode::start_with(&[RESULT_CACHE]).await;
    prepare(&node).await;
    node.sql_ok("root", TRIGGERS).await;
    node.sql_ok("root", "ALTER USER root SET kalam.user_rows = 'own'")
        .await;
    let writes = [
        "UPDATE {t} SET body = body || '!' RETURNING body",
        "INSERT INTO {t} (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET owner = 'x' RETURNING body",
        "INSERT INTO probes (body) VALUES ('') RETURNING body",
        "DELETE FROM comments RETURNING text",
        "SELECT what FROM typing",
    ];
    for (body, protocol) in QUERIES
        .iter()
        .chain(&writes)
        .zip(Protocol::ALL.into_iter().cycle())
    {
        define(
            &node,
            "probe",
            "sql SECURITY DEFINER",
            &body.replace("{t}", "notes"),
        )
        .await;
        check_own_rows(&node, protocol, "CALL probe()").await;
    }
    for protocol in Protocol::ALL {
        check_own_rows(
            &node,
            protocol,
            "INSERT INTO probes (body) VALUES ('') RETURNING body",
        )
        .await;
    }
    for body in [
        "SELECT body FROM all_users('notes')",
        "EXECUTE AS USER 'bob' (SELECT body FROM notes)",
    ] {
        // Either the definition or the call fails.
        node.sql("root", &definition("escape", "sql SECURITY DEFINER", body))
            .await;
        for user in ["alice", "root"] {
            let response = node.sql(user, "CALL app.escape()").await;
            assert_eq!(response["status"], "error", "{body}: {response}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i16_no_cache_returns_a_definers_result_outside_it() {
    let node = TestNode::start_with(&[RESULT_CACHE]).await;
    prepare(&node).await;
    node.sql_ok("root", HIDDEN_ROWS).await;
    let queries = QUERIES
        .iter()
        .flat_map(|query| ["vault", "docs"].map(|table| query.replace("{t}", table)));
    for (query, protocol) in queries.zip(Protocol::ALL.into_iter().cycle()) {
        define(&node, "plain", "sql", &query).await;
        define(
            &node,
            "trusted",
            "sql SECURITY DEFINER",
            "SELECT * FROM plain()",
        )
        .await;
        define(
            &node,
            "failing",
            "plpgsql SECURITY DEFINER",
            "BEGIN PERFORM plain(); RAISE 'stop'; END",
        )
        .await;
        let body = format!(
            "BEGIN PERFORM trusted(); PERFORM failing(); EXCEPTION WHEN raise_exception THEN RETURN QUERY {query}; END"
        );
        define(&node, "afterwards", "plpgsql", &body).await;
        let transaction = format!("BEGIN; SELECT count(*) FROM trusted(); {query}; COMMIT");
        for sql in [
            query.as_str(),
            &query,
            "SELECT * FROM plain()",
            "CALL afterwards()",
            &transaction,
        ] {
            let inside = run(&node, protocol, "alice", "app", "SELECT * FROM trusted()").await;
            assert!(
                inside.to_string().contains("CANARY-root"),
                "{query}: {inside}"
            );
            let outside = run(&node, protocol, "alice", "app", sql).await;
            assert_no_trace(&outside, "alice", "root", sql);
            let code = query.contains("vault").then_some("TABLE_NOT_FOUND");
            assert_eq!(
                outside["error"]["code"].as_str(),
                code,
                "{sql} with {query}: {outside}"
            );
        }
    }
    node.stop().await;
}

async fn check_own_rows(node: &TestNode, protocol: Protocol, sql: &str) {
    const USERS: [&str; 3] = ["root", "alice", "bob"];
    for me in USERS {
        let response = run(node, protocol, me, "app", sql).await;
        assert!(
            response["results"]
                .to_string()
                .contains(&format!("CANARY-{me}")),
            "{sql}: {response}"
        );
        for other in USERS.into_iter().filter(|other| *other != me) {
            assert_no_trace(&response, me, other, sql);
        }
    }
}

async fn define(node: &TestNode, name: &str, language: &str, body: &str) {
    node.sql_ok("root", &definition(name, language, body)).await;
}

fn definition(name: &str, language: &str, body: &str) -> String {
    format!("CREATE OR REPLACE FUNCTION app.{name}() RETURNS SETOF text LANGUAGE {language} AS $${body}$$;
        GRANT EXECUTE ON FUNCTION app.{name} TO user")
}
