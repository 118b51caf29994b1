//! `kalam import` from a running PostgreSQL server.

mod access;
mod accounts;
mod commands;
mod connection;
mod rows;

use std::path::PathBuf;
use std::process::Stdio;

use kalam_testkit::by_form;
use serde_json::json;
use tokio::process::Command;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::authentication::pem;
use crate::harness::postgres_server::{PostgresServer, ROOT};
use crate::harness::{TestNode, assert_no_violations, eventually};
use crate::text_generator::SeededRng;
use crate::ws::test_client;

const SUPABASE: &str = include_str!("import/supabase.sql");
const TEAMS: &str = concat!(
    include_str!("import/supabase.sql"),
    include_str!("import/teams.sql")
);

/// `{team}`, `{task}`, `{user}`, `{email}` and `{flag}` stand for random values.
const STATEMENTS: [&str; 34] = [
    "SELECT * FROM profiles ORDER BY id",
    "SELECT * FROM teams ORDER BY id",
    "SELECT * FROM members ORDER BY team_id, user_id",
    "SELECT * FROM invitations ORDER BY team_id, email",
    "SELECT * FROM tasks ORDER BY id",
    "SELECT * FROM task_titles ORDER BY id",
    "SELECT * FROM busy_teams ORDER BY name",
    "SELECT * FROM my_tasks ORDER BY id",
    "SELECT * FROM plans ORDER BY name",
    "SELECT private.count_audits()",
    "SELECT private.is_admin({team}, auth.uid())",
    "SELECT create_team({team}, 'Team {task}')",
    "SELECT accept_invitation({team})",
    "UPDATE profiles SET name = 'Name {task}' WHERE id = {user}",
    "UPDATE profiles SET is_staff = true WHERE id = {user}",
    "UPDATE profiles SET home_team = nullif({team}, 5) WHERE id = auth.uid()",
    "UPDATE teams SET is_public = {flag} WHERE id = {team}",
    "DELETE FROM teams WHERE id = {team} AND {flag}",
    "INSERT INTO teams VALUES ({team}, 'Mine')",
    "INSERT INTO plans VALUES ('gift', 0)",
    "INSERT INTO members VALUES ({team}, {user})",
    "INSERT INTO members VALUES ({team}, '00000000-0000-4000-8000-000000000000')",
    "UPDATE members SET role = 'admin' WHERE team_id = {team} AND user_id = {user}",
    "DELETE FROM members WHERE team_id = {team} AND user_id = {user}",
    "INSERT INTO invitations (team_id, email) VALUES ({team}, {email})",
    "INSERT INTO invitations VALUES ({team}, {email}, {user})",
    "DELETE FROM invitations WHERE team_id = {team} RETURNING team_id",
    "INSERT INTO tasks (id, team_id) VALUES ({task}, {team}) RETURNING *",
    "INSERT INTO tasks (id, team_id, author, title) VALUES ({task}, {team}, {user}, 'Forged')",
    "UPDATE tasks SET title = 'Title {team}' WHERE id = {task} RETURNING *",
    "UPDATE tasks SET is_locked = {flag} WHERE id = {task}",
    "UPDATE tasks SET author = {user} WHERE id = {task}",
    "UPDATE tasks SET edits = 0 WHERE id = {task}",
    "DELETE FROM tasks WHERE id = {task}",
];

struct Source {
    server: PostgresServer,
    client: Client,
}

impl Source {
    async fn start(sql: &str) -> Self {
        let mut server = PostgresServer::spawn();
        let client = server.connect(ROOT).await;
        client.batch_execute(sql).await.unwrap();
        Self { server, client }
    }

    async fn run(&self, sql: &str) {
        self.client.batch_execute(sql).await.unwrap();
    }

    /// Returns the directory of the socket, which is also the home and working directory of an import.
    fn directory(&self) -> PathBuf {
        self.server.socket_path().parent().unwrap().to_owned()
    }

    async fn command(&self, node: &TestNode, options: &[&str]) -> Command {
        let url = format!(
            "postgres://{ROOT}@/postgres?host={}",
            self.directory().display()
        );
        let mut command = self.command_for(node, &url).await;
        command.args(options);
        command
    }

    async fn command_for(&self, node: &TestNode, url: &str) -> Command {
        let binary =
            std::path::Path::new(env!("CARGO_BIN_EXE_kalamdb-server")).with_file_name("kalam");
        let mut command = Command::new(binary);
        command
            .env_clear()
            .env("HOME", self.directory())
            .current_dir(self.directory())
            .kill_on_drop(true);
        command.args(["import", url]);
        command.args(["--url", &node.url(), "--token", &node.token(ROOT).await]);
        command
    }

    /// Returns the output of an import that has this exit code.
    async fn import(&self, node: &TestNode, options: &[&str], code: i32) -> String {
        let output = self.command(node, options).await.output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        text
    }
}

#[track_caller]
fn assert_reports<'a>(output: &str, parts: impl IntoIterator<Item = &'a str>) {
    for part in parts {
        assert!(output.contains(part), "{part}\n{output}");
    }
}

fn user(number: u64) -> String {
    format!("aaaaaaaa-0000-4000-8000-00000000000{number}")
}

async fn sign_in(node: &TestNode, name: &str, password: &str) -> Option<Client> {
    let url = format!(
        "postgres://{name}:{password}@{}/kalamdb",
        node.postgres_address()
    );
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await.ok()?;
    tokio::spawn(connection);
    Some(client)
}

/// Returns the rows and the row count, or the SQLSTATE.
pub(super) async fn outcome(client: &Client, sql: &str) -> Result<Vec<String>, String> {
    let line = |message| match message {
        SimpleQueryMessage::Row(row) => {
            Some(Vec::from_iter((0..row.len()).map(|at| row.get(at).unwrap_or("NULL"))).join("|"))
        }
        SimpleQueryMessage::CommandComplete(count) => Some(count.to_string()),
        _ => None,
    };
    let messages = client
        .simple_query(sql)
        .await
        .map_err(|error| error.code().unwrap().code().to_owned())?;
    Ok(messages.into_iter().filter_map(line).collect())
}

async fn compare_users(nodes: &[TestNode], seed: u64) {
    let source = Source::start(TEAMS).await;
    let output = source.import(&nodes[0], &[], 0).await;
    assert!(
        output.contains("imported 7 tables, 25 rows with equal checksums, and 6 accounts"),
        "{output}"
    );
    let mut clients = Vec::new();
    for number in 1..=5 {
        let node = &nodes[number as usize % nodes.len()];
        // The first sign-in replaces the hash, and the second verifies the new one.
        sign_in(node, &user(number), &format!("old{number}"))
            .await
            .unwrap();
        clients.push(
            sign_in(node, &user(number), &format!("old{number}"))
                .await
                .unwrap(),
        );
    }
    assert!(sign_in(&nodes[0], &user(1), "old2").await.is_none());
    assert!(sign_in(&nodes[0], &user(6), "old6").await.is_none());
    let (mut rng, mut rejected) = (SeededRng::seeded(seed), 0);
    let count = by_form(400, 5_000, 50_000);
    for index in 0..count {
        let sql = (rng.pick(&STATEMENTS))
            .replace("{team}", &(1 + rng.below(5)).to_string())
            .replace("{task}", &(4 + rng.below(12)).to_string())
            .replace("{user}", &format!("'{}'", user(1 + rng.below(5))))
            .replace(
                "{email}",
                &format!("'user{}@example.com'", 1 + rng.below(5)),
            )
            .replace("{flag}", rng.pick(&["true", "false"]));
        let number = 1 + rng.below(5);
        source
            .client
            .batch_execute(&format!("SET ROLE '{}'", user(number)))
            .await
            .unwrap();
        let expected = outcome(&source.client, &sql).await;
        rejected += u64::from(expected.is_err());
        assert_eq!(
            outcome(&clients[number as usize - 1], &sql).await,
            expected,
            "statement {index} of user {number}: {sql}"
        );
        if index == count / 2 {
            nodes[0].sql_ok(ROOT, "STORAGE FLUSH ALL IN default").await;
        }
    }
    assert!((count / 10..count / 2).contains(&rejected), "{rejected}");
    assert_no_violations(&nodes[0].sql(ROOT, "CHECK DATABASE").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_of_supabase_get_the_same_rows_and_errors() {
    compare_users(&[TestNode::start().await], 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn users_of_supabase_get_the_same_rows_and_errors_in_a_split_cluster() {
    compare_users(
        &TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "1")]).await,
        2,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn imported_accounts_have_live_queries_and_can_be_purged() {
    let (source, node) = (Source::start(TEAMS).await, TestNode::start().await);
    source.import(&node, &[], 0).await;
    node.sql_ok(ROOT, "STORAGE FLUSH ALL IN default").await;
    let token = crate::harness::login(node.client(), &node.url(), &user(5), "old5").await;
    let mut invited = test_client::Client::open_by_token(&node, &token).await;
    assert_eq!(
        invited
            .subscribe("invitations", "SELECT * FROM default.invitations")
            .await
            .column("team_id"),
        [1]
    );
    assert!(
        invited
            .subscribe("tasks", "SELECT * FROM default.tasks")
            .await
            .column("id")
            .is_empty()
    );
    node.sql_ok(
        ROOT,
        &format!("INSERT INTO members VALUES (1, '{}')", user(5)),
    )
    .await;
    assert_eq!(
        invited.next_typed("tasks", "resync").await["reason"],
        "rights_changed"
    );
    assert_eq!(invited.load("tasks").await.column("id"), [4, 5]);
    node.sql_ok(
        ROOT,
        &format!("ALTER USER '{}' SET EMAIL 'other@example.com'", user(5)),
    )
    .await;
    invited.read_until_closed().await;

    // A user whose name is no UUID satisfies only the policies that do not name a user.
    node.create_user("alice", "user").await;
    assert_eq!(
        node.sql_ok("alice", "SELECT name FROM teams").await["results"][0]["rows"],
        json!([["Blue"]])
    );
    let other_spelling = format!("CREATE USER '{}' WITH INTERNAL", user(1).to_uppercase());
    assert_eq!(
        node.sql(ROOT, &other_spelling).await["error"]["code"],
        "ALREADY_EXISTS"
    );

    node.sql_ok(
        ROOT,
        &format!("DROP USER 'alice' PURGE; DROP USER '{}' PURGE", user(1)),
    )
    .await;
    let left = format!(
        "SELECT id FROM profiles WHERE id = '{0}' UNION ALL SELECT user_id FROM members WHERE user_id = '{0}'
         UNION ALL SELECT author FROM tasks WHERE author = '{0}' UNION ALL SELECT invited_by FROM invitations WHERE invited_by = '{0}'",
        user(1)
    );
    eventually("the purge", async || {
        (node.sql_ok(ROOT, &left).await["results"][0]["row_count"] == 0).then_some(())
    })
    .await;
    assert_eq!(
        node.sql_ok(ROOT, "SELECT email FROM invitations").await["results"][0]["row_count"],
        1
    );
    assert_no_violations(&node.sql(ROOT, "CHECK DATABASE").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn tables_and_commands_with_missing_rules_stay_closed_and_check_says_so() {
    let (source, node) = (
        Source::start(include_str!("import/unusual.sql")).await,
        TestNode::start().await,
    );
    let checked = source.import(&node, &["--role", "app", "--check"], 1).await;
    assert_eq!(
        node.sql_ok(ROOT, "SHOW TABLES IN default").await["results"][0]["row_count"],
        0
    );
    let output = source.import(&node, &["--role", "app"], 1).await;
    assert_eq!(checked.replace("would import", "imported"), output);
    for line in [
        "differs: column public.\"Every Type\".span: the type interval is stored as text",
        "not imported: generated columns of public.plain: they keep their values",
        "not imported: function public.broken: ",
        "not imported: relation public.totals: materialized views",
        "not imported: SELECT privilege on public.secrets: ",
        "not imported: access to INSERT on public.guarded: the command is closed to users, because the trigger guard",
        "not imported: access to public.posts: the table is closed to users, because it depends on public.bans, and the policy active",
        "imported 9 tables, 13 rows with equal checksums",
    ] {
        assert!(output.contains(line), "{line}\n{output}");
    }
    node.create_user("alice", "user").await;
    for (table, rows) in [
        ("ordinary", 1),
        ("plain", 1),
        ("guarded", 1),
        ("bans", 0),
        ("posts", 0),
        ("secrets", 0),
        ("events", 0),
        ("internal", 0),
    ] {
        let response = node
            .sql_ok("alice", &format!("SELECT * FROM {table}"))
            .await;
        assert_eq!(response["results"][0]["row_count"], rows, "{table}");
    }
    for table in ["plain", "guarded"] {
        let sql = format!("INSERT INTO {table} VALUES (2)");
        let denied = node.sql("alice", &sql).await;
        assert_eq!(denied["error"]["code"], "PERMISSION_DENIED", "{table}");
    }
    let script = std::fs::read_to_string(source.directory().join("kalam-import-review.sql"));
    node.sql_ok(ROOT, &script.unwrap()).await;
    node.sql_ok("alice", "INSERT INTO plain VALUES (2)").await;
    let opened = node.sql_ok("alice", "SELECT * FROM internal").await;
    assert_eq!(opened["results"][0]["row_count"], 1);
    let target = super::connect(&node, ROOT).await;
    for sql in [
        r#"SELECT "Id", flag, small, big, single, exact, words, raw, day, clock, stamp, id, doc, feeling, numbers, feelings, span, twice FROM "Every Type" ORDER BY 1"#,
        r#"INSERT INTO "Every Type" DEFAULT VALUES RETURNING "Id""#,
        "SELECT * FROM events ORDER BY at",
    ] {
        assert_eq!(
            outcome(&target, sql).await,
            outcome(&source.client, sql).await,
            "{sql}"
        );
    }
    assert!(
        source
            .import(&node, &[], 1)
            .await
            .contains("already exists")
    );
    assert!(
        source
            .import(&node, &["--schemas", "shop"], 1)
            .await
            .contains("the source has no schema `shop`")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_interrupted_import_resumes_and_notices_changed_rows() {
    let source = Source::start(
        "CREATE TABLE a_changed AS SELECT 1 AS id; CREATE TABLE b_large AS SELECT n, repeat(md5(n::text), 30) AS body FROM generate_series(1, 8000) n;
         CREATE TABLE c_invalid AS SELECT date 'infinity' AS day",
    )
    .await;
    let node = TestNode::start().await;
    let mut first = source
        .command(&node, &[])
        .await
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let oldest = async || {
        node.sql(ROOT, "SELECT _seq FROM b_large WHERE n = 1").await["results"][0]["rows"][0][0]
            .as_str()
            .map(str::to_owned)
    };
    eventually("the first batch", async || oldest().await).await;
    first.kill().await.unwrap();
    let output = source.import(&node, &[], 1).await;
    assert!(
        output.contains("table public.c_invalid: column `day` has an infinite date"),
        "{output}"
    );

    let seq = oldest().await;
    let changes = "UPDATE a_changed SET id = 2; UPDATE c_invalid SET day = NULL; INSERT INTO b_large VALUES (0, '')";
    source.client.batch_execute(changes).await.unwrap();
    let output = source.import(&node, &[], 0).await;
    assert!(output.contains("imported 3 tables, 8003 rows"), "{output}");
    assert_eq!(oldest().await, seq, "the unchanged rows were copied again");
    assert_eq!(
        node.sql_ok(ROOT, "SELECT id FROM a_changed").await["results"][0]["rows"],
        json!([[2]])
    );
    assert!(
        !node
            .sql_ok(ROOT, "SHOW NAMESPACES")
            .await
            .to_string()
            .contains("kalam_import")
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn the_source_can_require_tls_and_a_password() {
    let (address, dir) = (
        kalam_testkit::unused_address(),
        tempfile::tempdir().unwrap(),
    );
    let address: std::net::SocketAddr = address.parse().unwrap();
    let [own, other] = ["own", "other"].map(|name| {
        let identity = rcgen::generate_simple_self_signed([address.ip().to_string()]).unwrap();
        let certificate = pem("CERTIFICATE", identity.cert.der());
        let path = dir.path().join(name);
        std::fs::write(&path, &certificate).unwrap();
        (
            format!("sslmode=verify-full&sslrootcert={}", path.display()),
            certificate + &pem("PRIVATE KEY", &identity.signing_key.serialize_der()),
        )
    });
    let mut server = PostgresServer::spawn_with_tls(address, &own.1);
    let client = server.connect(ROOT).await;
    let setup = "ALTER ROLE root PASSWORD 'p@ss word'; CREATE TABLE t AS SELECT generate_series(1, 3) AS id";
    client.batch_execute(setup).await.unwrap();
    let (source, node) = (Source { server, client }, TestNode::start().await);
    for (parameters, password, expected) in [
        ("", "p@ss word", "1 table, 3 rows"),
        (
            "sslmode=require&channel_binding=require",
            "p@ss word",
            "1 table, 3 rows",
        ),
        (&own.0, "p@ss word", "1 table, 3 rows"),
        (&other.0, "p@ss word", "invalid peer certificate"),
        ("sslmode=disable", "p@ss word", "no encryption"),
        ("", "wrong", "password authentication failed"),
    ] {
        let mut command = source
            .command_for(
                &node,
                &format!("postgres://{ROOT}@{address}/postgres?{parameters}"),
            )
            .await;
        let output = command
            .arg("--check")
            .env("PGPASSWORD", password)
            .output()
            .await
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(expected), "{parameters}: {text}");
    }
}
