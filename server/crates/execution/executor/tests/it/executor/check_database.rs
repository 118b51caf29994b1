//! Tests that CHECK DATABASE finds damage of each kind, which the tests write directly to the store.

use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::{Role, SeqId, UserId, Value};
use kalam_model::{
    Command, GroupId, IndexEntry, IndexState, MetaCommand, Namespace, Row, RowKey, Scope, SeqRange,
    TableId, Timestamp,
};
use kalam_store::index::{self, IndexEntries};
use kalam_store::system_records::USERS;
use kalam_store::{Batch, Slice, Sync, cold_tier, hot_tier, key_encoding, row_codec};
use serde_json::Value as Json;

use crate::support::database::{Db, caller};
use crate::support::requests::root;

const SCHEMA: &str = "
    CREATE USER TABLE rooms (id INT PRIMARY KEY, name TEXT NOT NULL);
    CREATE USER TABLE notes (
        id INT PRIMARY KEY, room INT CONSTRAINT in_room REFERENCES rooms, code INT CONSTRAINT one_code UNIQUE,
        n INT CONSTRAINT positive CHECK (n > 0), title TEXT, body TEXT, v EMBEDDING(2), doc FILE);
    CREATE INDEX by_n ON notes (n) INCLUDE (title);
    CREATE INDEX words ON notes USING FULLTEXT (body);
    CREATE INDEX near ON notes USING VECTOR (v)";

const ROWS: &str = "
    INSERT INTO rooms VALUES (1, 'a'), (2, 'b');
    INSERT INTO notes VALUES (1, 1, 1, 1, 'a', 'red', '[1,0]', NULL), (2, 1, 2, 2, 'b', 'blue', '[0,1]', NULL)";

/// The hot row with the id 2 in one slice, and a batch that damages it.
struct Target {
    batch: Batch,
    table: Arc<Table>,
    slice: Slice,
    key: RowKey,
    seq: SeqId,
    row: Row,
}

impl Target {
    fn new(db: &Db, table: &str, scope: &Scope) -> Self {
        let id = TableId::new(Namespace::default_namespace(), table).unwrap();
        let table = Arc::clone(db.engine.catalog().table(&id).unwrap());
        let (batch, slice) = (
            db.engine.store().batch(),
            Slice::new(table.def.number, scope),
        );
        let seq = hot_tier::live_seq(&batch, &slice, &key(2))
            .unwrap()
            .unwrap();
        let bytes = hot_tier::get(&batch, &slice, seq).unwrap().unwrap();
        let row = row_codec::decode(&table.layouts, &bytes).unwrap();
        Self {
            batch,
            table,
            slice,
            key: key(2),
            seq,
            row,
        }
    }

    /// Stores a changed value in the row alone.
    fn set_in_row(&mut self, column: &str, value: Value) {
        self.row.0[self.table.def.column_index(column).unwrap()] = value;
        let bytes = row_codec::encode(&self.table.layouts, &self.row).unwrap();
        hot_tier::insert(&mut self.batch, &self.slice, self.seq, &self.key, bytes);
    }

    /// Stores a changed value in the row and in its index entries.
    fn set(&mut self, column: &str, value: Value) {
        let names = Vec::from_iter(self.table.indexes.iter().map(|index| index.name.clone()));
        names.iter().for_each(|name| self.remove_entries(name));
        self.set_in_row(column, value);
        names.iter().for_each(|name| self.put_entries(name));
    }

    fn remove_entries(&mut self, name: &str) {
        let index = self
            .table
            .indexes
            .iter()
            .find(|index| index.name == name)
            .unwrap();
        for values in index::entries_of(index, &self.table.def, &self.row) {
            IndexEntries::new(&self.slice, index.number).remove(
                &mut self.batch,
                &values,
                &self.key,
            );
        }
    }

    fn put_entries(&mut self, name: &str) {
        let index = self
            .table
            .indexes
            .iter()
            .find(|index| index.name == name)
            .unwrap();
        for values in index::stored_entries_of(index, &self.table.layouts, &self.row).unwrap() {
            let entry = IndexEntry {
                values,
                key: self.key.clone(),
                seq: self.seq,
            };
            IndexEntries::new(&self.slice, index.number).put(&mut self.batch, &entry);
        }
    }

    fn commit(self) {
        self.batch.commit(Sync::No).unwrap();
    }
}

fn key(id: i32) -> RowKey {
    key_encoding::encode_key(&[&Value::Int(id)]).unwrap()
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

async fn open() -> Db {
    let db = Db::on_disk();
    db.run(&root(), SCHEMA).await;
    db
}

/// Creates a user who has the usual rows.
async fn add_user(db: &Db, name: &str) -> Scope {
    db.run(
        &root(),
        &format!("CREATE USER '{name}' WITH INTERNAL ROLE user"),
    )
    .await;
    db.run(&caller(name, Role::User), ROWS).await;
    Scope::User(UserId::new(name).unwrap())
}

/// Returns each violation as its user, kind, object and key, in alphabetical order.
async fn violations(db: &Db, sql: &str) -> Vec<String> {
    let rows: Vec<Vec<Json>> = serde_json::from_str(&db.rows(&root(), sql).await).unwrap();
    let line =
        |row: &Vec<Json>| Vec::from_iter(row[1..5].iter().filter_map(Json::as_str)).join(" ");
    let mut lines = Vec::from_iter(rows.iter().map(line));
    lines.sort();
    lines
}

#[tokio::test]
async fn i15_damaged_rows_and_entries_are_found_in_both_tiers() {
    type Damage = fn(&mut Target);
    let cases: [(&str, &str, Damage, &[&str]); 15] = [
        ("intact", "notes", |_| {}, &[]),
        (
            "btree",
            "notes",
            |t| t.remove_entries("by_n"),
            &["index by_n (id)=(2)"],
        ),
        (
            "posting",
            "notes",
            |t| t.remove_entries("words"),
            &["index words (id)=(2)"],
        ),
        (
            "covered",
            "notes",
            |t| t.set_in_row("title", text("z")),
            &["index by_n (id)=(2)"],
        ),
        (
            "vector",
            "notes",
            |t| t.set_in_row("v", Value::Embedding(vec![1.0, -1.0])),
            &["index near (id)=(2)"],
        ),
        (
            "moved",
            "notes",
            |t| t.set_in_row("n", Value::Int(9)),
            &["index by_n (id)=(2)"; 2],
        ),
        (
            "extra",
            "notes",
            |t| {
                t.row.0[3] = Value::Int(9);
                t.put_entries("by_n");
            },
            &["index by_n (id)=(2)"],
        ),
        (
            "stale",
            "notes",
            |t| {
                t.key = key(7);
                t.put_entries("by_n");
            },
            &["index by_n (id)=(7)"],
        ),
        (
            "unique",
            "notes",
            |t| t.set("code", Value::Int(1)),
            &["unique one_code (id)=(2)"],
        ),
        (
            "check",
            "notes",
            |t| t.set("n", Value::Int(-1)),
            &["check positive (id)=(2)"],
        ),
        (
            "orphan",
            "notes",
            |t| t.set("room", Value::Int(9)),
            &["foreign_key in_room (id)=(2)"],
        ),
        (
            "file",
            "notes",
            |t| t.set("doc", Value::Json(r#"{"id":"7"}"#.to_owned())),
            &["file doc (id)=(2)"],
        ),
        (
            "nokey",
            "rooms",
            |t| hot_tier::remove(&mut t.batch, &t.slice, SeqId(1), SeqId(2), &t.key),
            &["primary_key (id)=(2)"],
        ),
        (
            "norow",
            "rooms",
            |t| hot_tier::remove(&mut t.batch, &t.slice, t.seq, SeqId(2), &key(7)),
            &["primary_key (id)=(2)"],
        ),
        (
            "twice",
            "rooms",
            |t| {
                t.seq.0 += 1;
                t.set_in_row("name", text("z"));
            },
            &["primary_key (id)=(2)"],
        ),
    ];
    let (db, mut expected) = (open().await, Vec::new());
    for (user, table, damage, found) in cases {
        let mut target = Target::new(&db, table, &add_user(&db, user).await);
        damage(&mut target);
        target.commit();
        expected.extend(found.iter().map(|line| format!("{user} {line}")));
    }
    expected.sort();
    assert_eq!(violations(&db, "CHECK DATABASE").await, expected);
    db.run(&root(), "STORAGE FLUSH ALL").await;
    assert_eq!(violations(&db, "CHECK DATABASE").await, expected);
    expected.retain(|line| line.contains("primary_key"));
    assert_eq!(violations(&db, "CHECK TABLE rooms").await, expected);
}

#[tokio::test]
async fn i14_damaged_segments_are_found() {
    let db = open().await;
    let mut targets = Vec::new();
    for user in ["dead", "both", "lost"] {
        targets.push(Target::new(&db, "rooms", &add_user(&db, user).await));
    }
    db.run(&root(), "STORAGE FLUSH TABLE rooms").await;
    let [mut dead, mut both, mut lost] = targets.try_into().ok().unwrap();
    let snapshot = db.engine.snapshot();
    let segment_of = |target: &Target| {
        cold_tier::segments(&snapshot, &target.slice, SeqRange::ALL)
            .unwrap()
            .remove(0)
    };
    let name = segment_of(&dead).name;
    cold_tier::mark_dead(&mut dead.batch, &dead.slice, name, dead.seq);
    both.set_in_row("name", text("b"));
    let mut segment = segment_of(&lost);
    segment.name.0 += 1_000_000;
    cold_tier::replace(&mut lost.batch, &lost.slice, segment.seqs, Some(&segment)).unwrap();
    [dead, both, lost].into_iter().for_each(Target::commit);
    let expected = ["both storage", "dead primary_key (id)=(2)", "lost storage"];
    assert_eq!(violations(&db, "CHECK DATABASE").await, expected);
}

#[tokio::test]
async fn i14_the_cache_does_not_hide_a_damaged_or_deleted_segment() {
    let db = open().await;
    let slice = Target::new(&db, "rooms", &add_user(&db, "ann").await).slice;
    db.run(&root(), "STORAGE FLUSH TABLE rooms").await;
    assert_eq!(db.rows(&root(), "CHECK DATABASE").await, "[]");
    let snapshot = db.engine.snapshot();
    let segment = cold_tier::segments(&snapshot, &slice, SeqRange::ALL)
        .unwrap()
        .remove(0);
    let storage = cold_tier::storage(&snapshot, &segment.place.storage).unwrap();
    let path = kalam_segment::file_names::path(&segment.place, segment.name);
    let mut bytes = storage.get(&path).await.unwrap().unwrap().to_vec();
    bytes[8] ^= 1;
    storage.put(&path, bytes.into()).await.unwrap();
    assert_eq!(violations(&db, "CHECK DATABASE").await, ["ann storage"]);
    storage.remove(&path).await.unwrap();
    assert_eq!(violations(&db, "CHECK DATABASE").await, ["ann storage"]);
}

#[tokio::test]
async fn a_null_is_found_but_not_a_row_that_predates_a_constraint() {
    let db = open().await;
    let mut target = Target::new(&db, "rooms", &add_user(&db, "ann").await);
    target.set("name", Value::Null);
    target.commit();
    db.run(&root(), "ALTER TABLE notes ADD CHECK (n > 5) NOT VALID")
        .await;
    assert_eq!(
        violations(&db, "CHECK DATABASE").await,
        ["ann not_null name (id)=(2)"]
    );
    db.run(
        &caller("ann", Role::User),
        "UPDATE rooms SET name = 'b' WHERE id = 2",
    )
    .await;
    assert_eq!(db.rows(&root(), "CHECK DATABASE").await, "[]");
}

#[tokio::test]
async fn the_data_of_purged_users_is_found() {
    let db = open().await;
    let sql = "CREATE SHARED TABLE posts (id INT PRIMARY KEY, author TEXT) WITH (OWNER_COLUMN = 'author', ON_PURGE = 'DELETE');
               INSERT INTO posts VALUES (1, 'ann'), (2, 'bob'), (3, 'nobody')";
    db.run(&root(), sql).await;
    add_user(&db, "ann").await;
    add_user(&db, "bob").await;
    let (bob, mut batch) = (UserId::new("bob").unwrap(), db.engine.store().batch());
    let mut account = USERS.get(&batch, &bob).unwrap().unwrap();
    account.purged_at = Some(Timestamp::now());
    USERS.put(&mut batch, &bob, &account);
    batch.commit(Sync::No).unwrap();
    assert_eq!(
        violations(&db, "CHECK DATABASE").await,
        ["bob owner", "bob owner", "owner (id)=(2)"]
    );
}

#[tokio::test]
async fn bytes_that_a_quota_has_not_counted_are_found() {
    let db = open().await;
    let scope = add_user(&db, "ann").await;
    db.run(&root(), "ALTER USER 'ann' SET QUOTA '1 MB'").await;
    db.run(
        &caller("ann", Role::User),
        "INSERT INTO rooms VALUES (3, 'c'); UPDATE rooms SET name = 'long' WHERE id = 1",
    )
    .await;
    assert_eq!(db.rows(&root(), "CHECK DATABASE").await, "[]");
    let mut target = Target::new(&db, "rooms", &scope);
    target.set("name", text("uncounted"));
    target.commit();
    assert_eq!(violations(&db, "CHECK DATABASE").await, ["ann usage"]);
}

/// A recovered user group can have such rows, because it has missed the index.
#[tokio::test]
async fn duplicates_that_block_the_rebuild_of_an_index_are_found() {
    let db = open().await;
    let mut target = Target::new(&db, "notes", &add_user(&db, "ann").await);
    let index = Arc::clone(
        target
            .table
            .indexes
            .iter()
            .find(|index| index.is_unique)
            .unwrap(),
    );
    target.set("code", Value::Int(1));
    IndexEntries::new(&target.slice, index.number)
        .clear(&mut target.batch)
        .unwrap();
    target.commit();
    let refill = MetaCommand::RefillIndex {
        table: index.table,
        index: index.number,
    };
    db.engine
        .propose(GroupId::Meta, Command::Meta(refill))
        .await
        .unwrap();
    assert_eq!(
        violations(&db, "CHECK DATABASE").await,
        ["ann unique one_code (id)=(2)"]
    );
    let catalog = db.engine.catalog();
    let namespace = Namespace::default_namespace();
    let (_, index) = catalog.index(&namespace, "one_code").unwrap();
    assert_eq!(index.state, IndexState::Rebuilding);
}

#[tokio::test]
async fn i13_the_result_says_that_a_table_has_more_violations() {
    let db = Db::open();
    let sql = "CREATE SHARED TABLE t (id INT PRIMARY KEY, n INT); CREATE INDEX ON t (n);
               INSERT INTO t SELECT i, i FROM generate_series(1, 1100) AS s(i)";
    db.run(&root(), sql).await;
    let mut target = Target::new(&db, "t", &Scope::Shared);
    let entries = IndexEntries::new(&target.slice, target.table.indexes[0].number);
    entries.clear(&mut target.batch).unwrap();
    target.commit();
    let found = violations(&db, "CHECK TABLE t").await;
    assert_eq!((found.len(), found[1_000].as_str()), (1_001, "truncated"));
}

#[tokio::test]
async fn i8_a_key_is_shown_only_to_a_caller_who_may_read_its_row() {
    let db = open().await;
    db.run(&root(), "CREATE USER 'admin' WITH INTERNAL ROLE system")
        .await;
    db.run(&caller("admin", Role::System), ROWS).await;
    let mut target = Target::new(&db, "notes", &Scope::User(UserId::new("admin").unwrap()));
    target.remove_entries("by_n");
    target.commit();
    assert_eq!(
        violations(&db, "CHECK DATABASE").await,
        ["admin index by_n (id)=(2)"]
    );
    let rows = db.rows(&caller("dba", Role::Dba), "CHECK DATABASE").await;
    assert!(rows.contains(r#""by_n",null"#), "{rows}");
}
