//! Moves databases from PostgreSQL with the commands of the guide, and compares the output of a script on both servers.

use std::fs;
use std::path::Path;

use tokio::process::Command;

use crate::harness::TestNode;
use crate::harness::postgres_server::{PostgresServer, ROOT, binary_path};
use crate::package_dir;

/// A PostgreSQL server with one of the databases in `pg_dump/`.
struct Source {
    server: PostgresServer,
    database: &'static str,
}

impl Source {
    async fn start(database: &'static str) -> Self {
        let mut server = PostgresServer::spawn();
        let client = server.connect(ROOT).await;
        client
            .batch_execute(&read(&format!("tests/it/postgres/pg_dump/{database}.sql")))
            .await
            .unwrap();
        Self { server, database }
    }

    /// Runs the shell commands of a section of the guide.
    async fn move_to(&self, node: &TestNode, heading: &str) {
        self.shell(node, &guide_commands(heading)).await;
    }

    async fn assert_same_output(&self, nodes: &[&TestNode]) {
        let script = package_dir().join(format!(
            "tests/it/postgres/pg_dump/{}_checks.sql",
            self.database
        ));
        let psql = |url| {
            format!(
                "psql -XqAt -v ON_ERROR_STOP=1 \"${url}\" -f '{}'",
                script.display()
            )
        };
        let expected = self.shell(nodes[0], &psql("SOURCE_URL")).await;
        for node in nodes {
            assert_eq!(self.shell(node, &psql("DATABASE_URL")).await, expected);
        }
    }

    async fn shell(&self, node: &TestNode, script: &str) -> String {
        let (dir, socket) = (tempfile::tempdir().unwrap(), self.server.socket_path());
        let (binary, path) = (binary_path("pg_dump"), std::env::var("PATH").unwrap());
        let token = node.token(ROOT).await;
        let output = Command::new("bash")
            .args(["-euo", "pipefail", "-c", script])
            .current_dir(dir.path())
            .env_clear()
            .env(
                "PATH",
                format!(
                    "{}:{}:{path}",
                    binary.parent().unwrap().display(),
                    Path::new(env!("CARGO_BIN_EXE_kalamdb-server"))
                        .parent()
                        .unwrap()
                        .display()
                ),
            )
            .env("PGTZ", "UTC")
            .env("HOME", dir.path())
            .env("KALAM_URL", node.url())
            .env("KALAM_TOKEN", &token)
            .env(
                "SOURCE_URL",
                format!(
                    "postgres://{ROOT}@/postgres?host={}",
                    socket.parent().unwrap().display()
                ),
            )
            .env(
                "DATABASE_URL",
                format!(
                    "postgres://{ROOT}:{token}@{}/kalamdb",
                    node.postgres_address()
                ),
            )
            .output()
            .await
            .unwrap();
        assert!(
            output.status.success(),
            "{script}\n{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }
}

fn guide_commands(heading: &str) -> String {
    let guide = read("../docs/guides/move-from-postgresql.md");
    let section = guide
        .split("\n## ")
        .find(|one| one.starts_with(heading))
        .unwrap();
    let blocks = section
        .split("```")
        .filter_map(|block| block.strip_prefix("bash"));
    String::from_iter(blocks)
}

fn read(path: &str) -> String {
    fs::read_to_string(package_dir().join(path)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_dump_loads_on_one_node_and_in_a_split_cluster() {
    let source = Source::start("shop").await;
    let (copied, imported) = (TestNode::start().await, TestNode::start().await);
    source.move_to(&copied, "Load a dump").await;
    source.move_to(&imported, "Import a database").await;
    let cluster = TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "1")]).await;
    source.move_to(&cluster[1], "Load a dump").await;
    source
        .assert_same_output(&[&copied, &imported, &cluster[2]])
        .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn users_of_supabase_keep_their_rows_and_policies() {
    let (source, node) = (Source::start("supabase").await, TestNode::start().await);
    let refused = format!("! {{ {} }} 2>&1", guide_commands("Load a dump"));
    let output = source.shell(&node, &refused).await;
    assert!(output.contains("use kalam import"), "{output}");
    source.move_to(&node, "Import a database").await;
    source.assert_same_output(&[&node]).await;
}

#[tokio::test]
async fn setval_checks_its_sequence_its_value_and_its_caller() {
    let (node, mut root) =
        super::start("CREATE TABLE t (id SMALLSERIAL PRIMARY KEY); CREATE SEQUENCE free").await;
    node.create_user("alice", "user").await;
    for (sql, code) in [
        ("SELECT setval('free', 5)", "42P01"),
        ("SELECT setval('t', 5)", "42P01"),
        ("SELECT setval('t_id_seq', 0)", "22003"),
        ("SELECT setval('t_id_seq', 40000)", "22003"),
        ("BEGIN READ ONLY; SELECT setval('t_id_seq', 5)", "25006"),
        (
            "BEGIN; SET LOCAL ROLE alice; SELECT setval('t_id_seq', 5)",
            "42501",
        ),
        (
            "DO $$ BEGIN IF (SELECT max(setval(seqrelid, 5)) FROM pg_sequence) = 5 THEN DROP TABLE t; END IF; END $$",
            "0A000",
        ),
    ] {
        assert_eq!(root.code(sql).await, code, "{sql}");
        root.ok("ROLLBACK").await;
    }
    assert_eq!(
        root.ok("INSERT INTO t VALUES (DEFAULT) RETURNING id").await[0][0],
        1
    );
}
