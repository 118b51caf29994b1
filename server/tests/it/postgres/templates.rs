//! Simple queries that differ only in literals share a prepared statement, which must not change any response.

use kalam_testkit::by_form;
use serde_json::{Value, json};

use super::start;
use crate::harness::PgClient;

const TABLES: &str = "CREATE TYPE size AS ENUM ('S', 'M');
    CREATE SHARED TABLE t (id INT PRIMARY KEY, small SMALLINT CHECK (small < 9), big BIGINT, owner TEXT, code VARCHAR(2) UNIQUE,
        size size, token UUID, price NUMERIC(4, 1), ratio REAL, day DATE, data JSONB, tags TEXT[], flag BOOLEAN);
    CREATE INDEX ON t (owner); CREATE POLICY own ON t USING (owner = auth.uid());
    INSERT INTO t VALUES
        (1, 1, 1, 'alice', '1', 'S', '00000000-0000-0000-0000-00000000000a', 1, 1, '2026-01-01', '1', '{1}', true),
        (2, 2, 5000000000, 'it''s', 'a\\', 'M', NULL, 2.5, 2.5, NULL, '\"S\"', '{}', false)";

const COLUMNS: &str = "id small big owner code size token price ratio day data tags flag missing";

/// Once a statement has succeeded with one of these, it runs as a prepared statement with the later ones.
const LITERALS: &str = r"1 2 007 40000 5000000000 99999999999999999999 -1 2.5 1e0 NULL 'S' '1' 'alice' 'it''s' 'a\' '' 'é$1'
    '00000000-0000-0000-0000-00000000000A' '{00000000-0000-0000-0000-00000000000a}' '2026-01-01' '{1}' 'true' 1 'M'";

const STATEMENTS: [&str; 7] = [
    "SELECT id, small + 1 FROM t WHERE COLUMN = LITERAL",
    "SELECT t.id FROM t WHERE (t.\"COLUMN\" IN (LITERAL, LITERAL) AND id = 1) LIMIT 21;",
    "SELECT size, stddev(id) FROM t WHERE COLUMN = LITERAL OR id = 2 GROUP BY size ORDER BY 1",
    "SELECT id FROM t WHERE COLUMN = LITERAL FOR UPDATE",
    "UPDATE t SET COLUMN = LITERAL WHERE id = 1 RETURNING *",
    "UPDATE t SET big = big / 0 WHERE COLUMN = LITERAL",
    "DELETE FROM t WHERE COLUMN = LITERAL RETURNING id",
];

async fn run_and_roll_back(client: &mut PgClient, sql: &str) -> Value {
    client.ok("BEGIN").await;
    let response = client.sql(sql).await;
    client.ok("ROLLBACK").await;
    response
}

#[tokio::test]
#[ignore = "slow"]
async fn a_repeated_statement_responds_like_a_new_one() {
    let (node, root) = start(TABLES).await;
    node.sql_ok("root", "STORAGE FLUSH TABLE t").await;
    node.sql_ok("root", "UPDATE t SET flag = NULL WHERE id = 2")
        .await;
    node.create_user("alice", "user").await;
    let (alice, mut count) = (PgClient::open(&node, "alice").await, 0);
    for (mut client, statements) in [(root, &STATEMENTS[..]), (alice, &STATEMENTS[..2])] {
        for (statement, column) in statements
            .iter()
            .flat_map(|statement| COLUMNS.split(' ').map(move |column| (statement, column)))
            .step_by(by_form(5, 1, 1))
        {
            for literal in LITERALS.split_whitespace() {
                let sql = statement.replace("COLUMN", column);
                let sql = sql.replace("LITERAL", literal);
                count += 1;
                let new = run_and_roll_back(&mut client, &format!("{sql} -- {count}")).await;
                assert_eq!(run_and_roll_back(&mut client, &sql).await, new, "{sql}");
            }
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn a_statement_is_shared_after_it_has_succeeded_in_the_current_schema() {
    let (node, mut client) = start(TABLES).await;
    let own_text = "SELECT query FROM system.queries WHERE user_id = 'root'";
    for _ in 0..2 {
        assert_eq!(client.ok(own_text).await, json!([[own_text]]));
        let shared = own_text.replace("'root'", "$1");
        assert_eq!(client.ok(own_text).await, json!([[shared]]));
        client
            .ok("CREATE NAMESPACE other; DROP NAMESPACE other")
            .await;
    }

    let lookup = "SELECT big FROM t WHERE id = 1";
    for _ in 0..2 {
        assert_eq!(client.ok(lookup).await, json!([["1"]]));
    }
    client.ok("BEGIN").await;
    assert_eq!(client.code("SELECT 1 / 0").await, "22012");
    assert_eq!(client.code(lookup).await, "25P02");
    client.ok("ROLLBACK; ALTER TABLE t DROP COLUMN big").await;
    assert_eq!(client.code(lookup).await, "42703");
    node.stop().await;
}
