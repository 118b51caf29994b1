//! Quotas, exports and purges of owned rows and files, on one node and on a split cluster.

use std::io::{Cursor, Read as _};
use std::path::Path;

use arrow::array::AsArray as _;
use arrow::datatypes::Int32Type;
use bytes::Bytes;
use futures::future::join_all;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::{Value, json};

use crate::cluster::cold_tier::files;
use crate::files::FileClient;
use crate::harness::{
    PgClient, ServerProcess, Session, TestCluster, TestNode, TestResponse, USER_PASSWORD,
    eventually, login,
};
use crate::ws::client_rows::ClientRows;
use crate::ws::test_client::Client;

const SCHEMA: &str = "
    CREATE SHARED TABLE docs (id INT PRIMARY KEY, f FILE, body TEXT, author TEXT, parent INT REFERENCES docs ON DELETE SET NULL)
        WITH (OWNER_COLUMN = 'author', ON_PURGE = 'DELETE');
    CREATE POLICY visible ON docs USING (id > 0);
    CREATE SHARED TABLE tags (name TEXT PRIMARY KEY, doc INT REFERENCES docs ON DELETE CASCADE);
    CREATE SHARED TABLE pins (doc INT PRIMARY KEY REFERENCES docs);
    CREATE SHARED TABLE votes (id INT PRIMARY KEY, voter TEXT) WITH (OWNER_COLUMN = 'voter', ON_PURGE = 'SET NULL');
    CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT, f FILE)";

/// Strings that share no substrings, so that compression cannot hide them.
const COLD: &str = "01f8ny5cle";
const REPLACED: &str = "02p3gs6uao";
const HOT: &str = "zzw9d0ik4b";
const CHILD_KEY: &str = "l5tc8rj3mf";
const FILE: &str = "r1hb5ow0yk";
const DELETED_FILE: &str = "u6gf9tm3ej";
const EMAIL: &str = "q7zk1vb9xw";
const CANARIES: [&str; 7] = [COLD, REPLACED, HOT, CHILD_KEY, FILE, DELETED_FILE, EMAIL];

async fn respond(session: &Session, sql: &str) -> Value {
    session.try_sql(sql, Value::Null).await.unwrap()
}

/// Runs statements that must succeed, and returns the rows of the first.
async fn run(session: &Session, sql: &str) -> Value {
    let mut response = respond(session, sql).await;
    assert_eq!(response["status"], "success", "{sql}: {response}");
    response["results"][0]["rows"].take()
}

async fn wait_for_rows(session: &Session, sql: &str, rows: Value) {
    eventually(sql, async || {
        (respond(session, sql).await["results"][0]["rows"] == rows).then_some(())
    })
    .await;
}

async fn create_user(root: &Session, name: &str) -> FileClient {
    run(
        root,
        &format!("CREATE USER '{name}' WITH PASSWORD '{USER_PASSWORD}'"),
    )
    .await;
    let token = login(&root.client, &root.url, name, USER_PASSWORD).await;
    FileClient(Session {
        token,
        ..root.clone()
    })
}

fn post(session: &Session, path: &str) -> reqwest::RequestBuilder {
    session
        .client
        .post(format!("{}{path}", session.url))
        .bearer_auth(&session.token)
}

fn canaries(data: &Path) -> Vec<&'static str> {
    let contents = Vec::from_iter(
        files(data)
            .values()
            .map(|bytes| String::from_utf8_lossy(bytes).into_owned()),
    );
    let is_found = |canary: &&str| contents.iter().any(|text| text.contains(canary));
    CANARIES.into_iter().filter(is_found).collect()
}

async fn check_quotas(root: &Session) {
    let (owner, editor) = (
        create_user(root, "owner").await,
        create_user(root, "editor").await,
    );
    run(root, "ALTER USER 'owner' SET QUOTA '1 kB'").await;
    let insert = |table: &str, id: u32, bytes: usize| {
        format!("INSERT INTO {table} (id, body) VALUES ({id}, repeat('x', {bytes}))")
    };
    let exceeds = async |session: &Session, sql: &str| {
        let error = respond(session, sql).await["error"].take();
        assert_eq!(error["code"], "QUOTA_EXCEEDED", "{sql}: {error}");
        error["message"].to_string()
    };
    exceeds(&owner.0, &insert("docs", 1, 200_000)).await;
    // The server can close the connection before the client has sent the body.
    let large = post(&owner.0, "/v1/files/default/docs")
        .body(vec![0; 5 << 20])
        .send()
        .await;
    assert!(large.ok().is_none_or(|response| response.status() == 403));
    // A form does not announce the size of its file.
    let part = |name: &str, contents: &str| {
        format!("--edge\r\nContent-Disposition: form-data; name={name}\r\n\r\n{contents}\r\n")
    };
    let form = part("sql", "INSERT INTO notes (id, f) VALUES (1, FILE('a'))")
        + &part("\"file:a\"; filename=\"a\"", &"x".repeat(2_000));
    let request =
        post(&owner.0, "/v1/api/sql").header("content-type", "multipart/form-data; boundary=edge");
    assert_eq!(
        TestResponse::of(request.body(form + "--edge--\r\n"))
            .await
            .code(),
        "QUOTA_EXCEEDED"
    );

    // Owned rows, private rows and files share the quota.
    run(&owner.0, &insert("docs", 1, 600)).await;
    exceeds(&owner.0, &insert("docs", 2, 600)).await;
    exceeds(&owner.0, &insert("notes", 1, 600)).await;
    assert_eq!(
        owner.try_upload("", &[0; 600]).await.code(),
        "QUOTA_EXCEEDED"
    );
    run(&editor.0, "UPDATE docs SET body = repeat('y', 600)").await;
    let message = exceeds(&editor.0, "UPDATE docs SET body = repeat('y', 1200)").await;
    assert!(!message.contains(char::is_numeric), "{message}");
    run(root, "UPDATE docs SET author = 'editor'").await;
    owner.insert(2, &[0; 600]).await;
    exceeds(&owner.0, &insert("notes", 1, 600)).await;
    exceeds(root, "UPDATE docs SET author = 'owner' WHERE id = 1").await;

    let usage = "SELECT hot_bytes > 0, cold_bytes > 0, file_bytes::INT FROM system.storage_usage";
    assert_eq!(run(&owner.0, usage).await, json!([[true, false, 600]]));
    run(root, "STORAGE FLUSH TABLE docs").await;
    assert_eq!(run(&owner.0, usage).await, json!([[false, true, 600]]));
    run(&editor.0, "DELETE FROM docs").await;
    let upload = async || {
        TestResponse::of(post(&owner.0, "/v1/files/default/notes").body(vec![0; 700]))
            .await
            .status
    };
    assert_eq!([upload().await, upload().await], [200, 403]);
    assert_eq!(run(&owner.0, usage).await, json!([[false, false, 700]]));
}

/// Returns the contents of an export: `table:id` for each row, and the text of each uploaded file.
async fn exported(session: &Session, sql: &str) -> Vec<String> {
    let url = run(session, sql).await[0][4].take();
    let response = TestResponse::of(
        session
            .client
            .get(url.as_str().unwrap())
            .bearer_auth(&session.token),
    )
    .await;
    let (mut zip, mut found) = (
        zip::ZipArchive::new(Cursor::new(response.bytes)).unwrap(),
        Vec::new(),
    );
    for name in Vec::from_iter(zip.file_names().map(|name| name.unwrap().into_owned())) {
        let (table, mut bytes) = (name.split('/').nth(1).unwrap(), Vec::new());
        zip.by_name(&name).unwrap().read_to_end(&mut bytes).unwrap();
        if name.contains("/files/") {
            found.push(String::from_utf8(bytes).unwrap());
            continue;
        }
        for batch in ParquetRecordBatchReaderBuilder::try_new(Bytes::from(bytes))
            .unwrap()
            .build()
            .unwrap()
        {
            let ids = batch.unwrap().column(0).as_primitive::<Int32Type>().clone();
            found.extend(ids.values().iter().map(|id| format!("{table}:{id}")));
        }
    }
    found.sort();
    found
}

/// Stores the canaries as data of `ann`, and checks her exports. A row of `pins` will block her purge.
async fn plant_and_export(root: &Session) -> Session {
    let ann = create_user(root, "ann").await;
    ann.insert(1, FILE.as_bytes()).await;
    ann.insert(2, DELETED_FILE.as_bytes()).await;
    FileClient(root.clone()).insert(3, b"kept").await;
    let rows = format!(
        "ALTER USER 'ann' SET EMAIL '{EMAIL}@example.com';
        CREATE INDEX ON docs USING fulltext (body);
        INSERT INTO docs (id, body, author) VALUES (-1, '{COLD}', 'ann'), (4, '{REPLACED}', 'ann');
        INSERT INTO docs (id, parent) SELECT value, 1 FROM generate_series(10, 49);
        INSERT INTO tags VALUES ('{CHILD_KEY}', 1), ('kept', 3);
        INSERT INTO votes VALUES (1, 'ann'), (2, 'root');
        INSERT INTO pins VALUES (1);
        STORAGE FLUSH ALL;
        DELETE FROM docs WHERE id IN (2, 4);
        STORAGE COMPACT TABLE docs;
        INSERT INTO docs (id, body, author) VALUES (5, '{HOT}', 'ann');
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'fired'; END $$;
        CREATE TRIGGER refuse BEFORE UPDATE OR DELETE ON docs FOR EACH ROW EXECUTE FUNCTION refuse()"
    );
    run(root, &rows).await;
    assert_eq!(
        exported(&ann.0, "EXPORT USER DATA").await,
        ["docs:1", "docs:5", FILE]
    );
    assert_eq!(
        exported(root, "EXPORT USER DATA FOR 'ann'").await,
        ["docs:-1", "docs:1", "docs:5", FILE, "votes:1"]
    );
    // The purge needs two batches.
    run(
        &ann.0,
        "INSERT INTO docs (id, parent) SELECT value, 1000 FROM generate_series(1000, 2100)",
    )
    .await;
    ann.0
}

async fn purge_while_writing(root: &Session, ann: &Session) {
    let write = async |(table, first): (&str, u32)| {
        for id in first.. {
            let sql =
                format!("INSERT INTO {table} (id, body) VALUES ({id}, '{HOT}') RETURNING body");
            let request =
                post(ann, "/v1/api/sql").json(&json!({"sql": sql, "request_id": id.to_string()}));
            if TestResponse::of(request).await.status == 401 {
                return;
            }
        }
    };
    let writers = [
        ("docs", 1 << 20),
        ("docs", 2 << 20),
        ("notes", 3 << 20),
        ("notes", 4 << 20),
    ];
    let purge = async {
        wait_for_rows(ann, "SELECT count(*) > 4 FROM notes", json!([[true]])).await;
        run(root, "DROP USER 'ann' PURGE").await;
    };
    tokio::join!(join_all(writers.map(write)), purge);
}

async fn unblock_purge(root: &Session) {
    let blocked = "SELECT count(*) > 0 FROM system.jobs WHERE job_type = 'user_purge' AND status = 'retrying' AND error_message LIKE '%pins%'";
    wait_for_rows(root, blocked, json!([[true]])).await;
    wait_for_rows(
        root,
        "SELECT voter FROM votes ORDER BY id",
        json!([[null], ["root"]]),
    )
    .await;
    wait_for_rows(
        root,
        "SELECT id FROM docs WHERE author = 'ann'",
        json!([[1]]),
    )
    .await;
    eventually("the delete", async || {
        (respond(root, "DELETE FROM pins").await["status"] == "success").then_some(())
    })
    .await;
}

async fn wait_for_erasure(root: &Session, nodes: usize) {
    let erased = "SELECT count(DISTINCT node_id)::INT FROM system.jobs WHERE job_type = 'user_erasure' AND status = 'completed' AND parameters LIKE '%\"ann\"%'";
    wait_for_rows(root, erased, json!([[nodes]])).await;
}

async fn check_other_data_is_kept(root: &Session) {
    let docs = "SELECT author, count(*)::INT, count(parent)::INT FROM docs GROUP BY 1";
    assert_eq!(run(root, docs).await, json!([["root", 41, 0]]));
    assert_eq!(run(root, "SELECT name FROM tags").await, json!([["kept"]]));
    assert_eq!(FileClient(root.clone()).contents().await, [b"kept"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_purge_with_concurrent_writes_and_a_crash_leaves_no_owned_value_in_any_file() {
    let server = ServerProcess::start(&[]).await;
    server.sql_ok(SCHEMA).await;
    let ann = plant_and_export(&server.session()).await;
    assert_eq!(canaries(&server.data()), CANARIES);
    purge_while_writing(&server.session(), &ann).await;
    let server = server.start_again().await;
    // The blocked row keeps only its own file and its child.
    eventually("the erasure of the other values", async || {
        (canaries(&server.data()) == [CHILD_KEY, FILE]).then_some(())
    })
    .await;
    unblock_purge(&server.session()).await;
    wait_for_erasure(&server.session(), 1).await;
    eventually("the deletion of the exports", async || {
        files(&server.data().join("exports"))
            .is_empty()
            .then_some(())
    })
    .await;
    assert_eq!(canaries(&server.data()), [""; 0]);
    check_other_data_is_kept(&server.session()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_count_owned_rows_and_files() {
    let node = TestNode::start().await;
    node.sql_ok("root", SCHEMA).await;
    check_quotas(&FileClient::of(&node, "root").await.0).await;

    // Rows count as soon as their table gains an owner column.
    let table = "CREATE SHARED TABLE bios (author TEXT PRIMARY KEY, body TEXT); INSERT INTO bios VALUES ('owner', repeat('x', 500));
        ALTER TABLE bios SET TBLPROPERTIES (OWNER_COLUMN = 'author', ON_PURGE = 'DELETE')";
    node.sql_ok("root", table).await;
    let response = node
        .sql("root", "INSERT INTO votes VALUES (1, 'owner')")
        .await;
    assert_eq!(response["error"]["code"], "QUOTA_EXCEEDED");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_split_cluster_enforces_quotas_and_purges_owned_rows_after_a_failover() {
    let mut cluster = TestCluster::start(3, &[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]).await;
    cluster[0].wait_until_balanced().await;
    let leader = cluster.leader().await;
    let root = cluster[(leader + 1) % 3].session();
    run(&root, SCHEMA).await;
    check_quotas(&root).await;
    let ann = plant_and_export(&root).await;
    purge_while_writing(&root, &ann).await;
    cluster[leader].kill();
    unblock_purge(&root).await;
    wait_for_erasure(&root, 2).await;
    for index in [1, 2, 0].map(|offset| (leader + offset) % 3) {
        if index == leader {
            check_other_data_is_kept(&root).await;
            cluster[leader].start().await;
        }
        eventually("the erasure", async || {
            // The Raft log keeps the rows for a day otherwise.
            cluster[index].sql("CLUSTER SNAPSHOT").await;
            canaries(&cluster[index].data()).is_empty().then_some(())
        })
        .await;
    }
    cluster[leader].assert_replicas_agree(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_and_batched_writes_check_the_owner_and_subscribers_see_a_purge() {
    let node = TestNode::start().await;
    node.sql_ok("root", SCHEMA).await;
    node.create_user("ann", "user").await;
    let (root, ann) = (
        FileClient::of(&node, "root").await.0,
        FileClient::of(&node, "ann").await.0,
    );
    let mut postgres = PgClient::open(&node, "ann").await;
    let response = postgres
        .copy_in("COPY docs (id, author) FROM STDIN", "1\tann\n2\troot\n", 64)
        .await;
    assert!(
        response["error"].to_string().contains("owner column"),
        "{response}"
    );
    postgres
        .copy_in("COPY docs (id) FROM STDIN", "3\n", 64)
        .await;
    let write = |number: u32, author: &str| json!({"number": number, "id": author, "sql": "INSERT INTO docs (id, author) VALUES ($1, $2)", "params": [number, author]});
    let batch = json!({"writer": {"id": "w", "durable": true}, "writes": [write(1, "ann"), write(2, "root")]});
    let response = TestResponse::of(post(&ann, "/v1/api/writes").json(&batch)).await;
    assert!(
        response.text().contains("owner column"),
        "{}",
        response.text()
    );

    let (mut client, sql) = (
        Client::open(&node, "root").await,
        "SELECT id, author FROM docs",
    );
    let mut rows = ClientRows::new("s", &client.subscribe("s", sql).await);
    assert!(rows.matches_select(&["id", "author"], &json!([[1, "ann"], [3, "ann"]])));
    run(&root, "DROP USER 'ann' PURGE").await;
    rows.follow(&mut client, &["id"], &json!([])).await;
    wait_for_erasure(&root, 1).await;
    drop((client, postgres));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_or_compaction_changes_no_usage_of_an_owner() {
    let node = TestNode::start().await;
    for user in ["ann", "bob"] {
        node.create_user(user, "user").await;
    }
    let root = FileClient::of(&node, "root").await.0;
    let usage = async || {
        let sql = "SELECT used_bytes::INT FROM system.storage_usage WHERE user_id IN ('ann', 'bob') ORDER BY user_id";
        let rows = run(&root, sql).await;
        [0, 1].map(|row| rows[row][0].as_u64().unwrap())
    };
    let fill = |table: &str| {
        format!(
            "CREATE SHARED TABLE {table} (id INT PRIMARY KEY, author TEXT, body TEXT, extra JSONB, score DOUBLE);
            INSERT INTO {table} SELECT value, 'ann', 'hi', NULL, 1.5 FROM generate_series(1, 600);
            INSERT INTO {table} VALUES (-1, 'bob', repeat('x', 100000), '[1]', NULL), (-2, 'bob', 'hi', NULL, NULL)"
        )
    };
    let own = |table: &str| {
        format!(
            "ALTER TABLE {table} SET TBLPROPERTIES (OWNER_COLUMN = 'author', ON_PURGE = 'DELETE')"
        )
    };
    run(&root, &format!("{}; {}", fill("posts"), own("posts"))).await;
    let hot = usage().await;
    assert!(hot[0] < 50_000 && hot[1] > 100_000, "{hot:?}");
    run(&root, "STORAGE FLUSH TABLE posts").await;
    assert_eq!(usage().await, hot);

    run(&root, "DELETE FROM posts WHERE id = -1").await;
    let smaller = usage().await;
    assert_eq!(smaller, [hot[0], hot[0] / 600]);
    run(&root, "STORAGE COMPACT TABLE posts").await;
    assert_eq!(usage().await, smaller);

    // A segment from before the owner column gets its sizes when it is rewritten.
    let older = format!(
        "DROP TABLE posts; {}; STORAGE FLUSH TABLE older; {}; STORAGE COMPACT TABLE older",
        fill("older"),
        own("older")
    );
    run(&root, &older).await;
    assert_eq!(usage().await, hot);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_owner_column_erases_the_rows_of_users_who_are_already_purged() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let root = FileClient::of(&node, "root").await.0;
    let setup = format!(
        "CREATE SHARED TABLE posts (id INT PRIMARY KEY, who TEXT, body TEXT);
        CREATE SHARED TABLE votes (id INT PRIMARY KEY, who TEXT);
        INSERT INTO posts VALUES (1, 'ann', '{HOT}'), (2, 'root', 'kept');
        INSERT INTO votes VALUES (1, 'ann')"
    );
    run(&root, &setup).await;
    run(&root, "DROP USER 'ann' PURGE").await;
    wait_for_erasure(&root, 1).await;
    let own = "ALTER TABLE posts SET TBLPROPERTIES (OWNER_COLUMN = 'who', ON_PURGE = 'DELETE');
        ALTER TABLE votes SET TBLPROPERTIES (OWNER_COLUMN = 'who', ON_PURGE = 'SET NULL')";
    run(&root, own).await;
    wait_for_rows(&root, "SELECT who FROM posts", json!([["root"]])).await;
    wait_for_rows(&root, "SELECT who FROM votes", json!([[null]])).await;
    let data = node.data();
    eventually("the deleted row is in no file", async || {
        canaries(&data).is_empty().then_some(())
    })
    .await;
    node.stop().await;
}

/// Returns the statements that create `profiles`, and four tables whose owner columns reference it with different actions.
fn referencing_tables(namespace: &str, is_parent_older: bool) -> String {
    let create = |table: &str, columns: &str, on_purge: &str| {
        format!(
            "CREATE SHARED TABLE {namespace}.{table} ({columns}) WITH (OWNER_COLUMN = 'who', ON_PURGE = '{on_purge}');"
        )
    };
    let (mut children, mut rest) = (String::new(), String::new());
    for (table, on_purge, on_delete) in [
        ("posts", "SET NULL", "CASCADE"),
        ("votes", "SET NULL", "RESTRICT"),
        ("secrets", "DELETE", "SET NULL"),
        ("drafts", "DELETE", "RESTRICT"),
    ] {
        children += &create(table, "id INT PRIMARY KEY, who TEXT", on_purge);
        rest += &format!(
            "ALTER TABLE {namespace}.{table} ADD FOREIGN KEY (who) REFERENCES {namespace}.profiles ON DELETE {on_delete};
            INSERT INTO {namespace}.{table} VALUES (1, 'ann'), (2, 'root');"
        );
    }
    let mut tables = [
        children,
        create("profiles", "who TEXT PRIMARY KEY, draft INT", "DELETE"),
    ];
    tables.rotate_left(is_parent_older.into());
    // A profile and its draft reference each other.
    format!(
        "CREATE NAMESPACE {namespace}; {} INSERT INTO {namespace}.profiles (who) VALUES ('ann'), ('root'); {rest}
        ALTER TABLE {namespace}.profiles ADD FOREIGN KEY (draft) REFERENCES {namespace}.drafts;
        UPDATE {namespace}.profiles SET draft = 1 WHERE who = 'ann'",
        tables.concat()
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_purge_takes_precedence_over_foreign_keys_in_any_order_of_tables() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let root = FileClient::of(&node, "root").await.0;
    run(&root, &referencing_tables("hot", true)).await;
    run(&root, &referencing_tables("cold", false)).await;
    // The first batch has the parent of all rows, but not the last rows.
    let chain = "STORAGE FLUSH ALL IN cold;
        CREATE SHARED TABLE names (name TEXT PRIMARY KEY, who TEXT REFERENCES names ON DELETE SET NULL)
            WITH (OWNER_COLUMN = 'who', ON_PURGE = 'DELETE');
        INSERT INTO names VALUES ('ann', 'ann');
        INSERT INTO names SELECT 'n' || value, 'ann' FROM generate_series(1, 1100);
        CREATE EXTENSION citext;
        CREATE SHARED TABLE spellings (id INT PRIMARY KEY, who citext) WITH (OWNER_COLUMN = 'who', ON_PURGE = 'DELETE');
        INSERT INTO spellings VALUES (1, 'ann'), (2, 'Ann');
        DROP USER 'ann' PURGE";
    run(&root, chain).await;
    wait_for_erasure(&root, 1).await;
    // `Ann` is another user, even in a column that ignores case.
    assert_eq!(
        run(&root, "SELECT who FROM spellings").await,
        json!([["Ann"]])
    );
    assert_eq!(run(&root, "SELECT name FROM names").await, json!([]));
    for namespace in ["hot", "cold"] {
        for (table, expected) in [
            ("posts", json!([["root"], [null]])),
            ("votes", json!([["root"], [null]])),
            ("secrets", json!([["root"]])),
            ("drafts", json!([["root"]])),
            ("profiles", json!([["root"]])),
        ] {
            let sql = format!("SELECT who FROM {namespace}.{table} ORDER BY who");
            assert_eq!(run(&root, &sql).await, expected, "{sql}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_rows_keep_no_other_rows_and_are_not_lost_to_a_cascade() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let root = FileClient::of(&node, "root").await.0;
    let fill = "CREATE SHARED TABLE profiles (who TEXT PRIMARY KEY);
        CREATE SHARED TABLE posts (id INT PRIMARY KEY, who TEXT REFERENCES profiles ON DELETE SET NULL)
            WITH (OWNER_COLUMN = 'who', ON_PURGE = 'DELETE');
        CREATE SHARED TABLE pins (post INT PRIMARY KEY REFERENCES posts);
        INSERT INTO profiles VALUES ('ann');
        INSERT INTO posts SELECT value, 'ann' FROM generate_series(1, 160);
        INSERT INTO pins SELECT value FROM generate_series(11, 160);
        DROP USER 'ann' PURGE";
    run(&root, fill).await;
    wait_for_rows(&root, "SELECT min(id) FROM posts", json!([[11]])).await;
    // Setting the owner to NULL would hide the rows from the purge.
    let response = respond(&root, "DELETE FROM profiles").await;
    assert_eq!(response["error"]["code"], "CONSTRAINT_VIOLATION");
    run(
        &root,
        "BEGIN; DELETE FROM pins; DELETE FROM profiles; COMMIT",
    )
    .await;
    assert_eq!(run(&root, "SELECT id FROM posts").await, json!([]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_purge_erases_the_files_of_a_dropped_or_rewritten_table() {
    for change in [
        "DROP TABLE docs",
        "DROP TABLE docs; CREATE SHARED TABLE docs (id INT PRIMARY KEY)",
        "ALTER TABLE docs RENAME TO posts; ALTER TABLE posts ALTER id TYPE BIGINT",
    ] {
        let node = TestNode::start().await;
        node.create_user("ann", "user").await;
        let fill = format!("CREATE SHARED TABLE docs (id INT PRIMARY KEY, body TEXT, author TEXT) WITH (OWNER_COLUMN = 'author', ON_PURGE = 'DELETE');
            INSERT INTO docs VALUES (1, '{COLD}', 'ann'); STORAGE FLUSH TABLE docs; INSERT INTO docs VALUES (2, '{HOT}', 'ann')");
        node.sql_ok("root", &fill).await;
        let node = node.restart().await;
        assert_eq!(canaries(&node.data()), [COLD, HOT]);
        node.sql_ok("root", &format!("{change}; DROP USER 'ann' PURGE"))
            .await;
        eventually(change, async || {
            canaries(&node.data()).is_empty().then_some(())
        })
        .await;
        node.stop().await;
    }
}
