//! Runs every SQL block in the documentation from top to bottom, with a fresh server for each page. A block marked
//! `sql error=CODE` must fail with that code.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use serde_json::json;

use crate::harness::TestNode;
use crate::package_dir;

/// A fenced SQL block.
struct Block {
    line: usize,
    /// The error code that the block must fail with, if any.
    error: Option<String>,
    sql: String,
}

fn blocks(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let Some(info) = line.strip_prefix("```") else {
            continue;
        };
        let content: Vec<&str> = lines
            .by_ref()
            .map(|(_, line)| line)
            .take_while(|line| *line != "```")
            .collect();
        let mut words = info.split_whitespace();
        if words.next() == Some("sql") {
            let error = words
                .find_map(|word| word.strip_prefix("error="))
                .map(str::to_owned);
            blocks.push(Block {
                line: number + 1,
                error,
                sql: content.join("\n"),
            });
        }
    }
    blocks
}

/// Returns every page that contains SQL, with its blocks.
fn documents() -> Vec<(PathBuf, Vec<Block>)> {
    let root = package_dir().parent().unwrap().to_owned();
    let mut paths = vec![root.join("README.md")];
    let mut dirs = vec![root.join("docs")];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                paths.push(path);
            }
        }
    }
    paths.sort();
    let read = |path: PathBuf| {
        let blocks = blocks(&fs::read_to_string(&path).unwrap());
        (path, blocks)
    };
    paths
        .into_iter()
        .map(read)
        .filter(|(_, blocks)| !blocks.is_empty())
        .collect()
}

/// Generates the table of `docs/reference/metrics.md` from the names, types and help texts of the served metrics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn served_metrics_match_the_documentation() {
    let node = TestNode::start().await;
    node.sql_ok("root", "SELECT 1").await;
    let text = node.metrics().await.text().to_owned();
    node.stop().await;
    let comments = |prefix: &'static str| {
        text.lines()
            .filter_map(|line| line.strip_prefix(prefix)?.split_once(' '))
            .collect::<BTreeMap<_, _>>()
    };
    let help_texts = comments("# HELP ");
    let mut rows = Vec::new();
    for (name, kind) in comments("# TYPE ") {
        assert!(help_texts.contains_key(name), "{name} has no help text");
        rows.push(format!("| `{name}` | {kind} | {} |", help_texts[name]));
    }
    check_last_table("metrics.md", &rows);
}

/// Generates the columns of `docs/reference/system-tables.md`, and checks that the page describes each table.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn system_tables_match_the_documentation() {
    let node = TestNode::start().await;
    let sql =
        "SELECT table_name FROM information_schema.tables WHERE table_schema = 'system' ORDER BY 1";
    let tables = node.sql_ok("root", sql).await;
    let page =
        fs::read_to_string(package_dir().join("../docs/reference/system-tables.md")).unwrap();
    let mut rows = Vec::new();
    for table in tables["results"][0]["rows"].as_array().unwrap() {
        let name = table[0].as_str().unwrap();
        assert!(
            page.contains(&format!("`{name}`")),
            "{name} has no description"
        );
        let sql = format!("SELECT * FROM system.{name} LIMIT 0");
        let result = node.sql_ok("root", &sql).await;
        let columns = result["results"][0]["schema"].as_array().unwrap().iter();
        let columns = columns.map(|column| {
            let [name, kind] = ["name", "data_type"].map(|field| column[field].as_str().unwrap());
            format!("`{name}` {}", kind.to_uppercase())
        });
        rows.push(format!(
            "| `system.{name}` | {} |",
            Vec::from_iter(columns).join(", ")
        ));
    }
    node.stop().await;
    assert!(!rows.is_empty());
    check_last_table("system-tables.md", &rows);
}

/// Checks that a page of the reference ends with a table of these rows, or updates the page.
fn check_last_table(name: &str, rows: &[String]) {
    let path = package_dir().join("../docs/reference").join(name);
    let page = fs::read_to_string(&path).unwrap();
    let (head, _) = page.rsplit_once("---|\n").unwrap();
    let generated = format!("{head}---|\n{}\n", rows.join("\n"));
    if std::env::var_os("KALAMDB_UPDATE_REFERENCE").is_some() {
        fs::write(path, generated).unwrap();
    } else {
        assert_eq!(page, generated, "run with KALAMDB_UPDATE_REFERENCE=1");
    }
}

/// Words of a limitation in the README, a request that meets it, and a part of the response. The other limitations need more
/// than one request:
///
/// - Conflicts: `a_conflict_at_commit_ends_the_transaction`
/// - Large live joins: `i13_a_result_that_outgrows_the_limit_or_fails_terminates_its_subscription`
/// - Split clusters: `transactions_across_groups_are_counted_before_the_split_and_rejected_after_it`
const LIMITATIONS: &[(&str, &str, &str)] = &[
    (
        "`RIGHT JOIN`",
        "EXPLAIN SELECT a.id FROM t a RIGHT JOIN t b ON a.id = b.id",
        "fallback_reason",
    ),
    (
        "`INTERSECT`",
        "EXPLAIN SELECT id FROM t INTERSECT SELECT id FROM t",
        "fallback_reason",
    ),
    ("domains", "CREATE DOMAIN d AS INT", "UNSUPPORTED"),
    (
        "partitions",
        "CREATE TABLE p (id INT PRIMARY KEY) PARTITION BY RANGE (id)",
        "found `PARTITION`",
    ),
    (
        "materialized views",
        "CREATE MATERIALIZED VIEW m AS SELECT id FROM t",
        "UNSUPPORTED",
    ),
    (
        "A foreign key connects two",
        "CREATE SHARED TABLE child (id INT PRIMARY KEY REFERENCES t)",
        "UNSUPPORTED",
    ),
    (
        "A foreign key connects two",
        "CREATE USER TABLE child (id INT PRIMARY KEY REFERENCES s)",
        "UNSUPPORTED",
    ),
    (
        "A live query cannot call a stored function",
        "SUBSCRIBE TO SELECT f(id) AS x FROM t",
        "UNSUPPORTED",
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sql_limitations_in_the_readme_still_hold() {
    let readme = fs::read_to_string(package_dir().join("../README.md")).unwrap();
    let (_, listed) = readme.split_once("## Limitations").unwrap();
    let node = TestNode::start().await;
    let schema = "CREATE USER TABLE t (id INT PRIMARY KEY, n INT); CREATE SHARED TABLE s (id INT PRIMARY KEY);
        CREATE FUNCTION f(x INT) RETURNS INT LANGUAGE sql AS 'SELECT x + 1'";
    node.sql_ok("root", schema).await;
    for &(words, sql, expected) in LIMITATIONS {
        assert!(listed.contains(words), "the README lacks {words}");
        let response = node.post_sql("root", &json!({"sql": sql})).await;
        let outcome = format!("{} {}", response["error"], response["results"]);
        assert!(
            outcome.contains(expected),
            "update the README: {sql} returned {outcome}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sql_in_the_documentation_runs() {
    let documents = documents();
    assert!(documents.len() >= 3, "the documentation has moved");
    let mut failures = Vec::new();
    for (path, blocks) in documents {
        let node = TestNode::start().await;
        for block in blocks {
            let response = node.post_sql("root", &json!({"sql": block.sql})).await;
            let code = response["error"]["code"].as_str().map(str::to_owned);
            if code != block.error {
                let expected = block.error.as_deref().unwrap_or("success");
                failures.push(format!(
                    "{}:{}: wanted {expected}, got {}",
                    path.display(),
                    block.line,
                    response["error"]
                ));
            }
        }
        node.stop().await;
    }
    assert!(failures.is_empty(), "\n{}\n", failures.join("\n"));
}
