//! Runs the catalog queries in `tests/postgres/catalog` on KalamDB and on PostgreSQL, and compares the results.
//!
//! Blank lines separate the header and the queries of a file. `{{name}}` stands for the oid of a relation. These
//! comments can precede a query:
//!
//! - `-- params: ["a", null]`: the values of the parameters.
//! - `-- error: 42P01`: both servers fail with this SQLSTATE.
//! - `-- ignore: a, b`: the values of these columns differ.
//! - `-- rows: subset`: PostgreSQL has more rows. `-- rows: unordered`: the order differs despite ORDER BY.
//! - `-- extra: value`: only KalamDB has the rows with this value.

use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use super::connect;
use crate::harness::TestNode;
use crate::harness::postgres_server::{PostgresServer, ROOT};

macro_rules! files {
    ($($name:literal),+) => {
        [$(($name, include_str!(concat!("../../postgres/catalog/", $name, ".sql")))),+]
    };
}

const SCHEMA: &str = include_str!("../../postgres/catalog/schema.sql");
const FILES: [(&str, &str); 11] = files!(
    "asyncpg",
    "grafana",
    "jdbc",
    "kysely",
    "language",
    "metabase",
    "pgbench",
    "psql",
    "psycopg",
    "relations",
    "sqlalchemy"
);

/// PostgreSQL's `FirstNormalObjectId`. Lower oids belong to built-in objects.
const USER_OID_MIN: u32 = 16_384;

type Rows = Vec<Vec<Option<String>>>;

#[derive(Debug, PartialEq)]
struct QueryResult {
    columns: Vec<(String, Type)>,
    rows: Rows,
}

#[tokio::test]
#[ignore = "slow"]
async fn catalog_queries_return_the_same_results_as_in_postgres() {
    let mut server = PostgresServer::spawn();
    let node = TestNode::start().await;
    let kalam = connect(&node, ROOT).await;
    let postgres = server.connect(ROOT).await;
    for client in [&kalam, &postgres] {
        client.batch_execute(SCHEMA).await.unwrap();
    }
    let is_15 = value(&postgres, "SHOW server_version_num")
        .await
        .starts_with("15");
    let mut failures = Vec::new();
    for (name, text) in FILES {
        for query in text.split("\n\n").skip(1) {
            // Other versions have other catalog columns and rows. The queries then only have to succeed on KalamDB.
            let reference = if is_15 || name == "language" {
                &postgres
            } else {
                &kalam
            };
            if let Err(difference) = compare(&kalam, reference, query).await {
                failures.push(format!("{name}.sql:\n{query}\n{difference}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    node.stop().await;
}

#[tokio::test]
async fn i16_hidden_tables_do_not_change_the_catalog_of_a_user() {
    let node = TestNode::start().await;
    let kalam = connect(&node, ROOT).await;
    kalam.batch_execute(SCHEMA).await.unwrap();
    let visible = "CREATE SHARED TABLE posts (id INT PRIMARY KEY, team INT);
        CREATE POLICY announcements ON posts FOR SELECT USING (team = 0)";
    kalam.batch_execute(visible).await.unwrap();
    node.create_user("alice", "user").await;
    let alice = connect(&node, "alice").await;
    let before = whole_catalog(&alice).await;
    assert!(
        before
            .iter()
            .flatten()
            .flatten()
            .any(|value| value == "posts")
    );

    let hidden = "CREATE SCHEMA vault;
        CREATE SHARED TABLE vault.teams (id SERIAL PRIMARY KEY, member TEXT UNIQUE, CHECK (id > 0));
        CREATE SHARED TABLE reviews (id INT PRIMARY KEY, post INT REFERENCES posts (id));
        COMMENT ON TABLE reviews IS 'Confidential';
        CREATE FUNCTION secret() RETURNS INT LANGUAGE sql AS 'SELECT 1';
        CREATE TRIGGER hidden AFTER INSERT ON reviews FOR EACH ROW EXECUTE FUNCTION touch();
        CREATE VIEW review_ids AS SELECT id FROM reviews;
        ALTER TABLE posts ADD FOREIGN KEY (team) REFERENCES vault.teams (id);
        CREATE POLICY members ON posts USING (team IN (SELECT id FROM vault.teams WHERE member = CURRENT_USER))";
    kalam.batch_execute(hidden).await.unwrap();
    assert_eq!(whole_catalog(&alice).await, before);

    let oid = value(&kalam, "SELECT 'reviews'::regclass::oid").await;
    let sql = format!(
        "SELECT to_regclass('reviews'), to_regnamespace('vault'), obj_description({oid}), {oid}::regclass"
    );
    assert_eq!(
        rows(&alice, &sql).await.unwrap(),
        [[None, None, None, Some(oid)]]
    );
    assert_eq!(value(&kalam, "SELECT count(*) FROM pg_policies").await, "2");
    node.stop().await;
}

async fn compare(kalam: &Client, reference: &Client, query: &str) -> Result<(), String> {
    let (actual, expected) = (run(kalam, query).await, run(reference, query).await);
    let is_equal = match (&actual, &expected, directives(query, "error").next()) {
        (Err(actual), Err(expected), Some(code)) => [actual, expected]
            .iter()
            .all(|error| error.code().is_some_and(|state| state.code() == code)),
        (Ok(actual), Ok(expected), None)
            if directives(query, "rows").any(|rows| rows == "subset") =>
        {
            actual.columns == expected.columns
                && actual.rows.iter().all(|row| expected.rows.contains(row))
        }
        (Ok(actual), Ok(expected), None) => actual == expected,
        _ => false,
    };
    if is_equal {
        Ok(())
    } else {
        Err(format!("KalamDB:    {actual:?}\nPostgreSQL: {expected:?}"))
    }
}

/// Runs a query, and removes the oids and the declared differences from its result.
async fn run(client: &Client, query: &str) -> Result<QueryResult, Error> {
    let mut sql = query.to_owned();
    for name in query
        .split("{{")
        .skip(1)
        .filter_map(|rest| rest.split("}}").next())
    {
        let oid = value(client, &format!("SELECT '{name}'::regclass::oid")).await;
        sql = sql.replace(&format!("{{{{{name}}}}}"), &oid);
    }
    let statement = client.prepare(&sql).await?;
    let columns = Vec::from_iter(
        statement
            .columns()
            .iter()
            .map(|one| (one.name().to_owned(), one.type_().clone())),
    );
    let mut rows = rows(client, &with_literal_params(&sql)).await?;

    let ignored = Vec::from_iter(directives(query, "ignore").flat_map(|names| names.split(", ")));
    for (value, (name, pg_type)) in rows.iter_mut().flat_map(|row| row.iter_mut().zip(&columns)) {
        let is_user_oid = *pg_type == Type::OID
            && value
                .as_ref()
                .is_some_and(|oid| oid.parse::<u32>().unwrap() >= USER_OID_MIN);
        if is_user_oid || ignored.contains(&name.as_str()) {
            *value = Some("ignored".to_owned());
        } else if value.as_deref() == Some("postgres") {
            // The name of the database.
            *value = Some("kalamdb".to_owned());
        }
    }
    for extra in directives(query, "extra") {
        rows.retain(|row| !row.contains(&Some(extra.to_owned())));
    }
    if !query.to_uppercase().contains("ORDER BY")
        || directives(query, "rows").any(|rows| rows == "unordered")
    {
        rows.sort();
    }
    Ok(QueryResult { columns, rows })
}

/// Inlines the parameters, because tokio-postgres returns the text format only for simple queries.
fn with_literal_params(query: &str) -> String {
    let params: Vec<Option<String>> =
        serde_json::from_str(directives(query, "params").next().unwrap_or("[]")).unwrap();
    let mut sql = query.to_owned();
    for (index, param) in params.iter().enumerate().rev() {
        let literal = param
            .as_ref()
            .map_or("NULL".to_owned(), |text| format!("'{text}'"));
        sql = sql.replace(&format!("${}", index + 1), &literal);
    }
    sql
}

fn directives<'q>(query: &'q str, name: &str) -> impl Iterator<Item = &'q str> {
    let prefix = format!("-- {name}: ");
    query
        .lines()
        .filter_map(move |line| line.strip_prefix(&prefix))
}

async fn whole_catalog(client: &Client) -> Rows {
    let relations = "SELECT table_schema || '.' || table_name FROM information_schema.tables
        WHERE table_schema IN ('pg_catalog', 'information_schema')";
    let mut all = Vec::new();
    for name in rows(client, relations)
        .await
        .unwrap()
        .into_iter()
        .flatten()
        .flatten()
    {
        all.extend(
            rows(client, &format!("SELECT * FROM {name}"))
                .await
                .unwrap(),
        );
    }
    all
}

async fn value(client: &Client, sql: &str) -> String {
    rows(client, sql).await.unwrap()[0][0].clone().unwrap()
}

async fn rows(client: &Client, sql: &str) -> Result<Rows, Error> {
    let mut rows = Vec::new();
    for message in client.simple_query(sql).await? {
        if let SimpleQueryMessage::Row(row) = message {
            rows.push(
                (0..row.len())
                    .map(|index| row.get(index).map(str::to_owned))
                    .collect(),
            );
        }
    }
    Ok(rows)
}
