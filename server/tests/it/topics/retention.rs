//! The data that topics store and remove. Steps that would take hours or days are applied directly to the data
//! directory of a stopped server.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;

use kalam_engine::{Applier, Engine, EngineOptions};
use kalam_model::topic::Author;
use kalam_model::{
    ApplyResult, Command, GroupId, MetaCommand, Mutation, Namespace, Row, Scope, TableId,
    TableWrite, Timestamp, UserId, Value, WriteCommand,
};
use kalam_segment::FileOptions;
use kalam_store::{Family, Reader, Store, StoreOptions, Sync};
use serde_json::json;

use super::{
    NONE, connect, consume_offsets, events, group_columns, report, start, until_group_has, write,
};
use crate::harness::{TestNode, eventually};

const HOUR_MS: u64 = 3_600_000;

type Entries = BTreeSet<(Family, Vec<u8>, Vec<u8>)>;

fn open(data: &Path) -> Store {
    let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
    store.with_files(FileOptions::default())
}

fn entries(reader: &impl Reader) -> Entries {
    let mut entries = Entries::new();
    for family in Family::ALL {
        let mut note = |key: &[u8], value: &[u8]| {
            entries.insert((family, key.to_vec(), value.to_vec()));
            Ok(ControlFlow::Continue(()))
        };
        reader
            .scan(family, &[][..]..&[0xff][..], &mut note)
            .unwrap();
    }
    entries
}

/// Returns whether any key or value contains the text.
fn has_text(store: &Store, text: &str) -> bool {
    let has = |bytes: &[u8]| {
        bytes
            .windows(text.len())
            .any(|part| part == text.as_bytes())
    };
    let entries = entries(&store.snapshot());
    entries.iter().any(|(_, key, value)| has(key) || has(value))
}

/// Builds the command for an insert by `ann` into a table of `ai`, as the server would.
fn insert(applier: &Applier, table: &str, id: i32, time: Timestamp) -> Command {
    let (catalog, ann) = (applier.catalog(), UserId::new("ann").unwrap());
    let name = TableId::new(Namespace::new("ai").unwrap(), table).unwrap();
    let def = &catalog.table(&name).unwrap().def;
    let row = Row(vec![Value::Int(id), Value::Null]);
    let write = TableWrite {
        table: def.number,
        schema_version: def.schema_version,
        scope: Scope::User(ann.clone()),
        omits_old_rows: false,
        mutations: vec![Mutation::Insert { row }],
        authors: if catalog.topics().has_source(def.number) {
            Author::only(Some(ann))
        } else {
            Vec::new()
        },
    };
    Command::Write(WriteCommand {
        time,
        writes: vec![write],
        ..WriteCommand::default()
    })
}

/// Applies an insert without committing it. Returns the entries that it would add, and whether its commit would be
/// fsynced.
fn dry_run(data: &Path, table: &str, time: Timestamp) -> (Entries, bool) {
    let store = open(data);
    let (mut applier, mut batch) = (Applier::load(&store).unwrap(), store.batch());
    let command = insert(&applier, table, 1, time);
    let applied = applier.apply(&mut batch, command).unwrap();
    assert!(matches!(applied, ApplyResult::Written(_)), "{applied:?}");
    let is_synced = applier.finish(&mut batch).needs_sync();
    (&entries(&batch) - &entries(&store.snapshot()), is_synced)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_only_a_source_table_writes_messages_and_is_synced_even_as_a_stream() {
    let node = TestNode::start().await;
    let tables = "CREATE NAMESPACE ai;
        CREATE TABLE ai.plain (id INT PRIMARY KEY, body TEXT);
        CREATE STREAM TABLE ai.quiet (id INT, body TEXT) WITH (TTL_SECONDS = 60);
        CREATE STREAM TABLE ai.heard (id INT, body TEXT) WITH (TTL_SECONDS = 60)";
    node.sql_ok("root", tables).await;
    // Use a time after the server's own seqs, so that every dry run gets the same seq.
    let time = Timestamp::now().plus_ms(24 * HOUR_MS);
    let all = |data: &Path| ["plain", "quiet", "heard"].map(|table| dry_run(data, table, time));
    let mut before = None;
    let node = node.restart_after(|data| before = Some(all(data))).await;
    let topic = "CREATE TOPIC ai.news; ALTER TOPIC ai.news ADD SOURCE ai.heard ON INSERT";
    node.sql_ok("root", topic).await;
    let node = node.restart_after(|data| {
        let ([plain, quiet, heard], after) = (before.unwrap(), all(data));
        assert_eq!([plain, quiet], after[..2]);
        assert!(heard.0.is_subset(&after[2].0) && heard.0.len() < after[2].0.len());
        assert_eq!((heard.1, after[2].1), (false, true));
    });
    node.await.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_topic_writes_nothing() {
    let node = start().await;
    write(&node, 0, &["ann"]).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "").await, [0]);
    report(&worker, "ACK", "OFFSETS (0)").await;
    let log_bytes = || -> u64 {
        let files = std::fs::read_dir(node.data().join("db")).unwrap();
        let paths = files.map(|file| file.unwrap().path());
        let logs = paths.filter(|path| path.extension().is_some_and(|end| end == "log"));
        logs.map(|path| path.metadata().unwrap().len()).sum()
    };
    let before = log_bytes();
    for _ in 0..2 {
        assert_eq!(consume_offsets(&worker, "WAIT 1").await, NONE);
    }
    assert_eq!(log_bytes(), before);
    write(&node, 1, &["ann"]).await;
    assert!(log_bytes() > before);
    node.stop().await;
}

/// Restarts the server with one message for each age in hours.
async fn with_old_messages(node: TestNode, ages: &[u64]) -> TestNode {
    let node = node.restart_after(|data| {
        let store = open(data);
        let (mut applier, mut batch) = (Applier::load(&store).unwrap(), store.batch());
        for (id, hours) in (0..).zip(ages) {
            let time = Timestamp::now().minus_ms(hours * HOUR_MS);
            let command = insert(&applier, "notes", id, time);
            applier.apply(&mut batch, command).unwrap();
        }
        applier.finish(&mut batch);
        batch.commit(Sync::Yes).unwrap();
    });
    node.await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_by_default_a_message_stays_until_it_is_acknowledged() {
    let node = start().await;
    node.sql_ok("root", "CONSUME FROM ai.news GROUP 'g'").await;
    let node = with_old_messages(node, &[400, 300, 200]).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "").await, [0, 1, 2]);
    report(&worker, "ACK", "OFFSETS (0)").await;
    report(&worker, "ACK", "OFFSETS (1) FAILED 'late'").await;
    worker.close().await;
    // A start checks for expired messages immediately.
    let node = node.restart().await;
    until_group_has(&node, "messages", 2).await;
    let state = group_columns(&node, "lag, failed, missed").await;
    assert_eq!(state, json!(["1", "1", "0"]));

    node.sql_ok("root", "ALTER TOPIC ai.news SET RETENTION_HOURS 168")
        .await;
    assert_eq!(consume_offsets(&connect(&node).await, "").await, NONE);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_a_failed_message_outlasts_later_ones_until_it_is_retried_or_dropped() {
    let node = start().await;
    node.sql_ok("root", "CONSUME FROM ai.news GROUP 'g'").await;
    let node = with_old_messages(node, &[500, 400, 300, 200]).await;
    let fail = "CONSUME FROM ai.news GROUP 'g'; ACK ai.news GROUP 'g' OFFSETS (0, 1, 2) FAILED 'late'; ACK ai.news GROUP 'g' OFFSETS (3)";
    node.sql_ok("root", fail).await;
    let node = node.restart().await;
    until_group_has(&node, "messages", 3).await;
    let resolve = "ALTER TOPIC ai.news DROP FAILED FOR GROUP 'g' OFFSETS (0); ALTER TOPIC ai.news RETRY FAILED FOR GROUP 'g' OFFSETS (1)";
    node.sql_ok("root", resolve).await;
    assert_eq!(consume_offsets(&connect(&node).await, "").await, [4]);
    assert_eq!(
        group_columns(&node, "messages, failed").await,
        json!(["2", "1"])
    );
    crate::harness::assert_no_violations(&node.sql_ok("root", "CHECK DATABASE").await);

    node.sql_ok("root", "ALTER TOPIC ai.news SET RETENTION_HOURS 100")
        .await;
    until_group_has(&node, "failed", 0).await;
    assert_eq!(group_columns(&node, "messages").await, json!(["1"]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_message_stays_for_its_retention_and_no_longer() {
    let node = start().await;
    let setup = "ALTER TOPIC ai.news SET RETENTION_HOURS 2; CONSUME FROM ai.news GROUP 'g'";
    node.sql_ok("root", setup).await;
    let node = with_old_messages(node, &[4, 3, 1]).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "").await, [2]);
    report(&worker, "ACK", "OFFSETS (2)").await;
    until_group_has(&node, "messages", 1).await;
    assert_eq!(group_columns(&node, "lag, missed").await, json!(["0", "2"]));
    let kept = events(&worker, "CONSUME FROM ai.news FROM EARLIEST").await;
    assert_eq!(Vec::from_iter(kept.iter().map(|event| event.offset)), [2]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_purge_of_a_user_removes_their_messages() {
    let node = start().await;
    write(&node, 0, &["ann", "bob", "ann"]).await;
    let drop = "CONSUME FROM ai.news GROUP 'g' FROM EARLIEST; DROP USER 'ann'";
    node.sql_ok("root", drop).await;
    let node = node.restart_after(|data| {
        let store = open(data);
        assert!(has_text(&store, "note of ann"));
        let engine = Engine::open(store.clone(), EngineOptions::default()).unwrap();
        let id = UserId::new("ann").unwrap();
        let revision = engine.users().get(&id).unwrap().unwrap().revision;
        let at = Timestamp::now();
        let purge = Command::Meta(MetaCommand::PurgeUser { id, revision, at });
        let applied = futures::executor::block_on(engine.propose(GroupId::Meta, purge));
        assert_eq!(applied.unwrap(), ApplyResult::Done);
        assert!(!has_text(&store, "note of ann") && has_text(&store, "note of bob"));
    });
    let node = node.await;
    let state = group_columns(&node, "messages, lag, missed").await;
    assert_eq!(state, json!(["1", "1", "0"]));
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "").await, [1]);
    report(&worker, "ACK", "OFFSETS (1)").await;
    assert_eq!(
        group_columns(&node, "lag, positions").await,
        json!(["0", "[3]"])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_topic_leaves_nothing_behind() {
    let node = start().await;
    write(&node, 0, &["ann", "bob"]).await;
    let drop = "ACK ai.news GROUP 'g' OFFSETS (1); DROP TOPIC ai.news";
    node.sql_ok("root", drop).await;
    let node = node.restart_after(|data| {
        let mut left = entries(&open(data).snapshot());
        left.retain(|(family, key, _)| *family == Family::Meta && matches!(key[0], 30..=36 | 39));
        assert_eq!(left, Entries::new());
    });
    node.await.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_messages_of_a_purge_omit_the_erased_values() {
    let node = start().await;
    let setup = "CREATE SHARED TABLE ai.posts (id INT PRIMARY KEY, author TEXT, body TEXT) WITH (OWNER_COLUMN = 'author', ON_PURGE = 'DELETE');
        CREATE SHARED TABLE ai.quotes (id INT PRIMARY KEY REFERENCES ai.posts ON DELETE CASCADE, body TEXT);
        CREATE SHARED TABLE ai.votes (id INT PRIMARY KEY, voter TEXT) WITH (OWNER_COLUMN = 'voter', ON_PURGE = 'SET NULL');
        CREATE SHARED TABLE ai.seen (id INT PRIMARY KEY, body TEXT);
        INSERT INTO ai.posts VALUES (1, 'ann', 'secret'), (2, 'bob', 'kept'); INSERT INTO ai.quotes VALUES (1, 'secret');
        INSERT INTO ai.votes VALUES (1, 'ann');
        ALTER TOPIC ai.news ADD SOURCE ai.posts ON DELETE; ALTER TOPIC ai.news ADD SOURCE ai.quotes ON DELETE;
        ALTER TOPIC ai.news ADD SOURCE ai.votes ON UPDATE WITH (payload = 'diff');
        CREATE TOPIC ai.deleted; ALTER TOPIC ai.deleted ADD SOURCE ai.posts ON DELETE;
        CREATE SCHEDULE ai.copy FROM TOPIC ai.deleted AS INSERT INTO ai.seen SELECT id, body FROM batch;
        DELETE FROM ai.posts WHERE id = 2; DROP USER 'ann' PURGE";
    node.sql_ok("root", setup).await;
    let rows = async |sql: &str, count: usize| {
        eventually(sql, async || {
            let rows = node.sql_ok("root", sql).await["results"][0]["rows"].take();
            (rows.as_array()?.len() == count).then_some(rows)
        })
        .await
    };
    let messages = rows("CONSUME FROM ai.news FROM EARLIEST", 4)
        .await
        .to_string();
    assert!(messages.contains("kept"), "{messages}");
    assert!(
        !messages.contains("secret") && !messages.contains("ann"),
        "{messages}"
    );
    let seen = rows("SELECT * FROM ai.seen ORDER BY id", 2).await;
    assert_eq!(seen, json!([[1, null], [2, "kept"]]));
    node.stop().await;
}
