//! Counts what the appends of a streamed answer write, and checks that they leave nothing behind.

use std::sync::Arc;
use std::time::Duration;

use kalam_engine::Table;
use kalam_engine::integrity::{Report, SliceCheck};
use kalam_model::{
    Analyzer, AnalyzerVersion, ApplyResult, ColumnId, Command, DataType, IndexMethod, MetaCommand,
    Mutation, Row, SeqId, SeqRange, SliceDirectory, StorageLocation, TableKind, Value,
    WriteCommand,
};
use kalam_store::index::{IndexEntries, markers};
use kalam_store::{Family, RawWrite, Slice, Sync, hot_tier, row_codec};

use crate::log_generator::LogGenerator;
use crate::support::{
    Fixture, Random, alice, altered, at, delete, engine_on, ready_indexes, row_key, rows,
    table_def, table_write, write, written,
};

/// Returns the command that creates `(id, body, reasoning, context)`, with a full-text index on each of these column ids.
fn create_answers(indexed: &[&[u32]]) -> Command {
    let mut table = altered(
        &altered(&table_def("answers", TableKind::User), "reasoning"),
        "context",
    );
    table.schema_version = 1;
    for column in table
        .columns
        .iter_mut()
        .filter(|column| column.id != ColumnId(1))
    {
        (column.data_type, column.initial) = (DataType::Text, Value::Null);
    }
    let Command::PutIndexes { mut indexes, .. } = ready_indexes(table.number, indexed) else {
        unreachable!()
    };
    for index in &mut indexes {
        index.name = format!("answers_{}", index.name);
        index.method = IndexMethod::FullText(Analyzer::English);
        index.analyzer_version = AnalyzerVersion::CURRENT;
    }
    Command::Meta(MetaCommand::CreateTableWithIndexes { table, indexes })
}

/// One row in alice's slice, with its expected values.
struct Answer {
    table: Arc<Table>,
    slice: Slice,
    texts: [String; 3],
}

impl Answer {
    fn create(generator: &mut LogGenerator, indexed: &[&[u32]]) -> Self {
        generator.apply(create_answers(indexed));
        let catalog = generator.fixture.applier.catalog();
        let table = catalog
            .tables()
            .max_by_key(|table| table.def.number)
            .unwrap();
        let answer = Self {
            slice: Slice::new(table.def.number, &alice()),
            table: Arc::clone(table),
            texts: Default::default(),
        };
        generator.apply(answer.upsert(&generator.fixture));
        answer
    }

    fn row(&self) -> Row {
        let texts = self.texts.iter().cloned().map(Value::Text);
        Row(std::iter::once(Value::BigInt(1)).chain(texts).collect())
    }

    fn seq(&self, fixture: &Fixture) -> Option<SeqId> {
        hot_tier::live_seq(&fixture.store.snapshot(), &self.slice, &row_key(1)).unwrap()
    }

    fn command(&self, mutation: Mutation) -> WriteCommand {
        let part = table_write(self.table.def.number, &alice(), vec![mutation]);
        WriteCommand {
            detects_appends: true,
            ..write(at(0), vec![part])
        }
    }

    /// Returns the command that stores the expected values, as a cluster replicates it.
    fn upsert(&self, fixture: &Fixture) -> Command {
        let (old, row) = (None, self.row());
        let mut command = self.command(match self.seq(fixture) {
            Some(old_seq) => Mutation::Update { old_seq, old, row },
            None => Mutation::Insert { row },
        });
        command.omit_prefixes(|_, seq, _| {
            let decode = |bytes: &[u8]| row_codec::decode(&self.table.layouts, bytes);
            hot_tier::read(&fixture.store.snapshot(), &self.slice, seq, decode).unwrap()
        });
        Command::Write(command)
    }

    fn entries(&self, fixture: &Fixture) -> usize {
        let entries = IndexEntries::new(&self.slice, self.table.indexes[0].number);
        entries
            .page(&fixture.store.snapshot(), None, usize::MAX)
            .unwrap()
            .len()
    }

    fn check(&self, fixture: &Fixture) {
        let expected = Vec::from_iter(self.seq(fixture).map(|seq| (seq, self.row())));
        assert_eq!(rows(&fixture.store, &self.table, &alice()), expected);
        let (snapshot, mut report) = (fixture.store.snapshot(), Report::default());
        let check = SliceCheck {
            snapshot: &snapshot,
            layouts: &self.table.layouts,
            indexes: &self.table.indexes,
            slice: self.slice.clone(),
        };
        check.run(&mut report, &|_, _, _| Ok(())).unwrap();
        assert!(report.violations.is_empty(), "{:?}", report.violations);
    }
}

/// Commits a write, and returns what it has stored.
fn raw_writes(fixture: &mut Fixture, command: Command) -> Vec<RawWrite> {
    let mut batch = fixture.store.batch();
    written(&fixture.applier.apply(&mut batch, command).unwrap());
    let _effects = fixture.applier.finish(&mut batch);
    let (writes, mut batch) = (batch.into_raw_writes().unwrap(), fixture.store.batch());
    for write in &writes {
        batch.add_raw_write(write.clone());
    }
    batch.commit(Sync::No).unwrap();
    writes
}

/// Adds random changes of an answer to a log, and checks the slice after each. Most are appends.
pub fn stream_answer(generator: &mut LogGenerator, steps: usize) {
    let mut answer = Answer::create(generator, &[&[2], &[3]]);
    let mut random = Random(generator.random.next());
    for step in 0..steps {
        let fixture = &generator.fixture;
        let command = match (random.below(24), answer.seq(fixture)) {
            (0, Some(seq)) => Command::Write(answer.command(delete(seq))),
            (1, _) => Command::Write(answer.command(Mutation::Truncate)),
            (2 | 3, Some(last)) => Command::IndexMarkedRows {
                table: answer.table.def.number,
                scope: alice(),
                last,
            },
            (4, _) => {
                answer.texts[random.below(2) as usize].clear();
                answer.upsert(fixture)
            }
            (choice, _) => {
                if choice == 5 || answer.texts[2].is_empty() {
                    answer.texts[2] = format!("{step}é").repeat(700);
                }
                for text in &mut answer.texts[..2] {
                    let piece =
                        ["", "run", "ning cats ", "東京🇪🇸", " résumé"][random.below(5) as usize];
                    text.push_str(&piece.repeat(3));
                }
                answer.upsert(fixture)
            }
        };
        generator.apply(command);
        answer.check(&generator.fixture);
    }
}

#[test]
fn i15_random_appends_keep_the_row_and_its_indexes_intact() {
    stream_answer(&mut LogGenerator::new(1, Fixture::new()), 150);
}

/// Streams 500 distinct words into an indexed column. Each append must write only the primary key entry and the marker.
fn marked_answer() -> (Fixture, Answer) {
    let mut generator = LogGenerator::new(1, Fixture::new());
    let mut answer = Answer::create(&mut generator, &[&[2]]);
    let mut fixture = generator.fixture;
    for word in 0..500 {
        answer.texts[0] += &format!("w{word} ");
        let command = answer.upsert(&fixture);
        let writes = raw_writes(&mut fixture, command);
        assert_eq!(
            writes
                .iter()
                .filter(|write| write.family == Family::Keys)
                .count(),
            2
        );
    }
    assert_eq!(answer.entries(&fixture), 1);
    (fixture, answer)
}

#[tokio::test]
async fn an_append_writes_one_index_entry_and_the_indexer_adds_the_postings() {
    let (fixture, answer) = marked_answer();
    let _engine = engine_on(fixture.store.clone());
    while markers::weight_of(&fixture.store.snapshot(), &answer.slice).unwrap() > 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(answer.entries(&fixture), 500);
    answer.check(&fixture);
}

#[test]
fn a_flush_leaves_only_the_postings_of_a_growing_row() {
    let (mut fixture, answer) = marked_answer();
    let place = StorageLocation {
        storage: "local".to_owned(),
        folder: "user/alice/answers".to_owned(),
    };
    let begin = Command::BeginSegment {
        folder: SliceDirectory {
            table: answer.table.def.number,
            scope: alice(),
            place,
        },
        seqs: SeqRange::new(SeqId::ZERO, fixture.applier.last_seq()),
    };
    let ApplyResult::Begun(begun) = fixture.commit([begin]).remove(0) else {
        panic!("the flush has not begun")
    };
    let add = Command::AddSegment {
        begun,
        segment: None,
        row_sizes: Vec::new(),
    };
    assert_eq!(fixture.commit([add]), [ApplyResult::Done]);
    hot_tier::check_bases(&fixture.store.snapshot(), &answer.slice).unwrap();
    assert_eq!(answer.entries(&fixture), 500);
}

#[test]
fn an_append_beyond_the_weight_of_a_slice_writes_postings() {
    let mut generator = LogGenerator::new(1, Fixture::new());
    let mut answer = Answer::create(&mut generator, &[&[2]]);
    let mut batch = generator.fixture.store.batch();
    markers::set_weight(&mut batch, &answer.slice, markers::SLICE_WEIGHT_MAX as u32).unwrap();
    batch.commit(Sync::No).unwrap();
    answer.texts[0] += "w1 w2";
    generator.apply(answer.upsert(&generator.fixture));
    assert_eq!(answer.entries(&generator.fixture), 2);
}

/// Streams pieces of 8 bytes into a row that also has a `context`. Returns the bytes in the write-ahead log, and the size of the
/// largest command.
fn logged_bytes(answer_bytes: usize, context_bytes: usize) -> (usize, usize) {
    // Upper bounds on RocksDB's framing.
    const COMMIT_BYTES: usize = 21;
    const WRITE_BYTES: usize = 6;
    let mut generator = LogGenerator::new(1, Fixture::new());
    let mut answer = Answer::create(&mut generator, &[]);
    answer.texts[2] = "c".repeat(context_bytes);
    generator.apply(answer.upsert(&generator.fixture));
    let (mut fixture, mut logged, mut largest) = (generator.fixture, 0, 0);
    while answer.texts[0].len() < answer_bytes {
        answer.texts[0] += "a token ";
        let command = answer.upsert(&fixture);
        largest = command.encode().len().max(largest);
        logged += COMMIT_BYTES;
        for write in raw_writes(&mut fixture, command) {
            logged += WRITE_BYTES + write.key.len() + write.value.map_or(0, |value| value.len());
        }
    }
    answer.check(&fixture);
    (logged, largest)
}

#[test]
#[ignore = "slow"]
fn an_answer_of_100_kb_logs_at_most_15_mb() {
    let (logged, command) = logged_bytes(100_000, 0);
    assert!(logged <= 15_000_000 && command <= 350, "{logged} {command}");
}

#[test]
fn an_append_does_not_rewrite_the_other_columns() {
    let (logged, command) = logged_bytes(4_000, 20_000);
    assert!(logged <= 500_000 && command <= 350, "{logged} {command}");
}

#[test]
fn i10_a_repeated_append_is_stale() {
    let (mut fixture, mut answer) = marked_answer();
    answer.texts[0] += "end";
    let command = answer.upsert(&fixture);
    let applied = fixture.commit([command.clone(), command]);
    assert_eq!(
        applied[1],
        ApplyResult::Rejected(kalam_model::Rejection::Stale)
    );
    answer.check(&fixture);
}
