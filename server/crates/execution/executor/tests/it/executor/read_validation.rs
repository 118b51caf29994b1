//! Tests which concurrent changes make the reads of a transaction stale, and which do not. No replay hides the answer
//! here, because the tests propose the commands themselves.

use std::sync::Arc;
use std::time::Duration;

use kalam_engine::{ConstraintChecks, Overlay, Table};
use kalam_model::{
    AllowedValues, ApplyResult, Command, GroupId, Mutation, OrderColumn, Read, Rejection,
    Restriction, Row, RowKey, Scope, SeqId, SeqRange, TableWrite, Timestamp, Value, WriteCommand,
};
use kalam_store::system_records::SWEEPS;
use kalam_store::{
    Direction, IndexSelector, ReadLog, ReadTracking, Slice, SliceReader, TopNStrategy, key_encoding,
};

use crate::support::database::Db;
use crate::support::requests::{alice, root};

/// A way to read alice's rows of the table `t`.
#[derive(Clone, Copy, Debug)]
enum Access {
    Key(i32),
    /// The rows with this value in the indexed column.
    Group(i32),
    /// The row with the highest key.
    Last,
    Scan,
}

/// A transaction of alice that is driven through the engine.
struct Transaction<'a> {
    db: &'a Db,
    table: Arc<Table>,
    overlay: Overlay,
}

fn scope() -> Scope {
    Scope::User(alice().user)
}

fn key(id: i32) -> RowKey {
    key_encoding::encode_key(&[&Value::Int(id)]).unwrap()
}

fn insert(id: i32) -> Mutation {
    let row = Row(vec![Value::Int(id), Value::Int(0), Value::Int(id)]);
    Mutation::Insert { row }
}

/// Opens a database in which alice has the rows 10 and 20 in group 1, and the row 30 in group 2.
async fn open() -> Db {
    let db = Db::on_disk();
    let schema = "CREATE USER TABLE t (id INT PRIMARY KEY, grp INT, code INT); CREATE UNIQUE INDEX ON t (code)";
    db.run(&root(), schema).await;
    reset(&db).await;
    db
}

async fn reset(db: &Db) {
    db.run(&root(), "CREATE INDEX IF NOT EXISTS by_group ON t (grp)")
        .await;
    db.run(
        &alice(),
        "TRUNCATE t; INSERT INTO t (id, grp) VALUES (10, 1), (20, 1), (30, 2)",
    )
    .await;
}

impl<'a> Transaction<'a> {
    fn begin(db: &'a Db) -> Self {
        let log = ReadLog::new(ReadTracking::Everything);
        Self {
            db,
            overlay: Overlay::new(db.engine.snapshot().with_read_log(&log)),
            table: Arc::clone(db.engine.catalog().tables().next().unwrap()),
        }
    }

    fn reader(&self) -> SliceReader {
        let slice = Slice::new(self.table.def.number, &scope());
        SliceReader::new(
            self.overlay.snapshot(),
            &self.table.layouts,
            slice,
            Timestamp::now(),
        )
    }

    fn read(&self, access: Access) {
        let reader = self.reader();
        let selector = IndexSelector {
            reader: &reader,
            indexes: &self.table.indexes,
            restrictions: &[],
        };
        match access {
            Access::Key(id) => assert!(reader.seq_of(&key(id)).is_ok()),
            Access::Group(group) => {
                let allowed = AllowedValues::only(Value::Int(group));
                let restrictions = &[Restriction { column: 1, allowed }];
                assert!(
                    IndexSelector {
                        restrictions,
                        ..selector
                    }
                    .list(10_000)
                    .unwrap()
                    .is_some()
                );
            }
            Access::Last => {
                let order = [OrderColumn {
                    column: 0,
                    is_descending: true,
                    nulls_first: true,
                }];
                let TopNStrategy::Sorted(mut scan) = selector.first(&order, 1, 100).unwrap() else {
                    panic!("the primary key provides the order");
                };
                futures::FutureExt::now_or_never(scan.next_rows())
                    .unwrap()
                    .unwrap();
            }
            Access::Scan => drop(reader.rows(SeqRange::ALL, Direction::Forward).unwrap()),
        }
    }

    fn table_write(&self, mutations: Vec<Mutation>) -> TableWrite {
        TableWrite {
            table: self.table.def.number,
            schema_version: self.table.def.schema_version,
            scope: scope(),
            omits_old_rows: true,
            mutations,
            authors: Vec::new(),
        }
    }

    fn write(&mut self, mutations: Vec<Mutation>) -> SeqId {
        let (catalog, writes) = (self.db.engine.catalog(), [self.table_write(mutations)]);
        let applied = self
            .overlay
            .apply(&catalog, &writes, ConstraintChecks::Immediate);
        applied.unwrap().unwrap().first_seq
    }

    /// Returns the number of ranges in each read of rows.
    fn range_counts(&self) -> Vec<usize> {
        let count = |read: Read| match read {
            Read::Rows(rows) => rows.ranges.len(),
            Read::Members { .. } | Read::MemberValues { .. } => panic!("the table has no policy"),
        };
        self.db
            .engine
            .reads_to_validate(&self.overlay)
            .unwrap()
            .1
            .into_iter()
            .map(count)
            .collect()
    }

    /// Proposes the reads with these writes. Returns the first seq, or `None` if the command is stale.
    async fn commit(&self, writes: Vec<TableWrite>) -> Option<SeqId> {
        let (as_of, reads) = self.db.engine.reads_to_validate(&self.overlay).unwrap();
        let as_of = as_of.highest();
        let command = WriteCommand {
            time: Timestamp::now(),
            writes,
            request: None,
            as_of,
            reads,
            ..WriteCommand::default()
        };
        match self.db.engine.write(command).await.unwrap() {
            ApplyResult::Written(outcome) => Some(outcome.first_seq),
            ApplyResult::Rejected(Rejection::Stale) => None,
            other => panic!("{other:?}"),
        }
    }

    async fn is_stale(&self) -> bool {
        self.commit(Vec::new()).await.is_none()
    }
}

/// Runs statements, or the commands that `PURGE TOMBSTONES` and `PURGE USER` stand for.
async fn change(db: &Db, changes: &str) {
    for sql in changes.split("; ") {
        let command = match sql {
            "PURGE USER" => Command::PurgeUser { user: alice().user },
            "PURGE TOMBSTONES" => Command::PurgeTombstones {
                table: db.engine.catalog().tables().next().unwrap().def.number,
                below: SeqId(db.engine.last_seq().unwrap().0 + 1),
                scopes: vec![scope()],
            },
            _ => {
                let is_admin = ["STORAGE", "DROP", "ALTER"]
                    .iter()
                    .any(|word| sql.starts_with(word));
                db.run(&if is_admin { root() } else { alice() }, sql).await;
                continue;
            }
        };
        db.engine.propose(GroupId::LOCAL, command).await.unwrap();
    }
}

#[tokio::test]
async fn a_read_is_stale_exactly_if_its_rows_have_changed() {
    use Access::{Group, Key, Last, Scan};
    const ACCESSES: [Access; 6] = [Key(10), Key(15), Group(1), Group(3), Last, Scan];
    // An `x` marks each access that the change makes stale.
    let cases = [
        ("STORAGE FLUSH ALL; STORAGE COMPACT ALL", "......"),
        ("DROP INDEX by_group", "......"),
        ("INSERT INTO t VALUES (15, 3, NULL)", ".x.x.x"),
        (
            "INSERT INTO t VALUES (40, 1, NULL); STORAGE FLUSH ALL",
            "..x.xx",
        ),
        ("UPDATE t SET grp = 3 WHERE id = 10", "x.xx.x"),
        (
            "STORAGE FLUSH ALL; UPDATE t SET code = 1 WHERE id = 30",
            "....xx",
        ),
        ("DELETE FROM t WHERE id = 20", "..x..x"),
        (
            "STORAGE FLUSH ALL; DELETE FROM t WHERE id = 30; PURGE TOMBSTONES",
            "....xx",
        ),
        (
            "DELETE FROM t WHERE id = 20; INSERT INTO t VALUES (21, 1, NULL)",
            "..x..x",
        ),
        ("DELETE FROM t WHERE id = 30; DROP INDEX by_group", "..xxxx"),
        ("TRUNCATE t", "x.x.xx"),
        ("PURGE USER", "x.x.xx"),
        ("ALTER TABLE t ADD COLUMN extra INT", "xxxxxx"),
        ("DROP TABLE t", "xxxxxx"),
    ];
    let db = open().await;
    for (changes, expected) in cases {
        reset(&db).await;
        let transactions = ACCESSES.map(|access| {
            let transaction = Transaction::begin(&db);
            transaction.read(access);
            transaction
        });
        change(&db, changes).await;
        let mut found = String::new();
        for transaction in &transactions {
            found.push(if transaction.is_stale().await {
                'x'
            } else {
                '.'
            });
        }
        assert_eq!(found, expected, "{changes}");
    }
}

#[tokio::test]
async fn a_scan_of_an_empty_slice_is_stale_only_after_a_write_to_that_slice() {
    let db = open().await;
    change(&db, "DELETE FROM t").await;
    let purge = Command::PurgeTombstones {
        table: Transaction::begin(&db).table.def.number,
        below: SeqId(db.engine.last_seq().unwrap().0 + 2),
        scopes: vec![scope()],
    };
    db.engine.propose(GroupId::LOCAL, purge).await.unwrap();
    let idle = Transaction::begin(&db);
    idle.read(Access::Scan);
    assert!(
        !idle.is_stale().await,
        "the tombstone floor is above the newest seq"
    );
    db.run(&root(), "INSERT INTO t (id) VALUES (1)").await;
    let transaction = Transaction::begin(&db);
    transaction.read(Access::Scan);
    db.run(&root(), "INSERT INTO t (id) VALUES (2)").await;
    assert!(!transaction.is_stale().await);
    change(&db, "INSERT INTO t (id) VALUES (1)").await;
    assert!(transaction.is_stale().await);
}

#[tokio::test]
async fn i15_a_deleted_cold_row_makes_an_index_range_stale_before_and_after_the_sweep() {
    let db = open().await;
    change(&db, "STORAGE FLUSH ALL").await;
    let (reading, deleting) = (Transaction::begin(&db), Transaction::begin(&db));
    reading.read(Access::Group(1));
    let delete = Mutation::Delete {
        old_seq: deleting.reader().seq_of(&key(10)).unwrap().unwrap(),
        old: None,
        key: Some(key(10)),
    };
    let deleting_writes = vec![deleting.table_write(vec![delete])];
    // Both commands are queued before the sweep that the first one requests.
    let (deleted, is_stale) = tokio::join!(deleting.commit(deleting_writes), reading.is_stale());
    assert!(deleted.is_some() && is_stale);
    while !SWEEPS.all(&db.engine.snapshot()).unwrap().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(reading.is_stale().await);
}

#[tokio::test]
async fn keys_and_unique_values_are_validated_unless_a_mutation_does_it() {
    let db = open().await;
    let mut transaction = Transaction::begin(&db);
    let old_seq = transaction.write((100..5_000).map(insert).collect());
    assert_eq!(transaction.range_counts(), [0_usize; 0]);
    let savepoint = transaction.overlay.clone();
    let delete = Mutation::Delete {
        old_seq,
        old: None,
        key: None,
    };
    transaction.write(vec![delete]);
    assert_eq!(
        transaction.range_counts(),
        [2],
        "the key and the unique value of the deleted row"
    );
    change(&db, "INSERT INTO t (id, code) VALUES (1, 100)").await;
    assert!(transaction.is_stale().await);
    transaction.overlay = savepoint;
    assert!(!transaction.is_stale().await);
}

#[tokio::test]
async fn too_many_ranges_become_a_read_of_the_whole_slice() {
    let db = open().await;
    let transaction = Transaction::begin(&db);
    (0..4_000).for_each(|id| transaction.read(Access::Key(100 + 2 * id)));
    assert_eq!(transaction.range_counts(), [4_000]);
    (4_000..4_100).for_each(|id| transaction.read(Access::Key(100 + 2 * id)));
    assert_eq!(transaction.range_counts(), [0]);
}

#[tokio::test]
async fn i2_the_draft_of_a_large_write_is_not_committed_after_a_change_to_its_reads() {
    let db = open().await;
    let (large, small) = (Transaction::begin(&db), Transaction::begin(&db));
    large.read(Access::Key(15));
    let writes = vec![large.table_write((100..5_000).map(insert).collect())];
    let (large_seq, small_seq) = tokio::join!(
        large.commit(writes),
        small.commit(vec![small.table_write(vec![insert(15)])])
    );
    // The small write usually overtakes the large one.
    assert!(large_seq.is_none_or(|seq| seq < small_seq.unwrap()));
}
