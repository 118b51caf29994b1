//! Generates writes, presence commands and the commands of flushes. The segments have no files.

use kalam_model::topic::Author;
use kalam_model::writer_record::{WriteId, WriterKey, WriterOutcome, WriterStep};
use kalam_model::{
    ColumnId, Command, DataType, ExpiringAnswer, LookupKey, MemberId, Mutation, PresenceCommand,
    RangeRead, Read, RequestRecord, Row, RowKey, Scope, Segment, SeqId, SeqRange, SliceDirectory,
    SliceRead, Slot, SocketId, StorageLocation, TableDef, TableKind, Value, WriteCommand,
};
use kalam_state::usage_cache::new_row;
use kalam_store::system_records::{INDEXES, PENDING_SEGMENTS};
use kalam_store::{Slice, hot_tier};

use super::{LogGenerator, folder_of};
use crate::support::{at, insert_encoded, row_key, table_write, user, write};

const USERS: [&str; 2] = ["alice", "bob"];

impl LogGenerator {
    pub(super) fn write(&mut self) -> Option<Command> {
        let table = self.table(|_| true)?;
        let scope = self.scope(&table);
        let packs_rows = table.kind == TableKind::Stream && self.one_in(2);
        let count = self.pick(if packs_rows { &[3, 6] } else { &[1, 1, 1, 2] });
        let mut mutations = Vec::from_iter((0..count).map(|_| self.mutation(&table, &scope)));
        if self.one_in(5) {
            let rows = mutations.iter().filter_map(new_row).cloned();
            mutations = vec![insert_encoded(&table, &Vec::from_iter(rows))];
        }
        let mut part = table_write(table.number, &scope, mutations);
        part.schema_version = table.schema_version.wrapping_sub(self.one_in(20).into());
        part.omits_old_rows = self.one_in(2);
        part.authors = Author::only(Some(user(self.pick(&USERS))));
        let request = self.one_in(4).then(|| RequestRecord {
            on_behalf_of: Vec::new(),
            slot: Slot(3),
            user: user("alice"),
            id: format!("r{}", self.random.below(20)),
            hash: self.random.below(2),
            answer: vec![7],
            expiring: self.one_in(2).then(|| {
                Box::new(ExpiringAnswer {
                    until: self.time().plus_ms(5_000),
                    answer: vec![8],
                })
            }),
        });
        let writer_step = request.as_ref().and_then(|_| self.writer_step());
        let (as_of, reads) = self.reads();
        let write = WriteCommand {
            writer_step,
            request,
            as_of,
            reads,
            packs_rows,
            ..write(self.time(), vec![part])
        };
        if !table.options.deletes_on_disconnect {
            let job_step = self.one_in(5).then(|| self.job_step()).flatten();
            return Some(Command::Write(WriteCommand { job_step, ..write }));
        }
        let socket = SocketId {
            member: MemberId(1),
            run: self.random.below(3),
            number: 1,
        };
        Some(Command::Presence(PresenceCommand::Write { socket, write }))
    }

    fn writer_step(&mut self) -> Option<Box<WriterStep>> {
        let (writer, number) = (self.random.below(4), 1 + self.random.below(20));
        self.one_in(2).then(|| {
            Box::new(WriterStep {
                slot: Slot(3),
                key: WriterKey {
                    id: format!("w{writer}"),
                    is_durable: writer == 0,
                    batch_start: number / 2,
                    writes: vec![WriteId(number, 7)],
                },
                outcome: WriterOutcome::Committed(vec![1]),
            })
        })
    }

    /// Sometimes returns a read from a recent snapshot. Its count of entries is a guess.
    fn reads(&mut self) -> (SeqId, Vec<Read>) {
        let table = self.table(|table| table.kind != TableKind::Stream);
        let Some(table) = table.filter(|_| self.one_in(4)) else {
            return (SeqId::ZERO, Vec::new());
        };
        let age = self.random.below(12) as usize;
        let as_of = self.seqs.iter().rev().nth(age).copied().unwrap_or_default();
        let indexes = INDEXES
            .under(&self.fixture.store.snapshot(), &table.number)
            .unwrap();
        let index = self.try_pick(&indexes).map(|index| index.number);
        let id = self.random.below(6) as i64;
        let range = RangeRead {
            index,
            from: index.map_or(row_key(id), |_| RowKey::default()),
            to: index.is_none().then(|| row_key(id + 1)),
            entries: self.pick(&[0, 1]),
        };
        let read = if self.one_in(4) {
            Read::Members {
                table: table.number,
                user: user(self.pick(&USERS)),
            }
        } else if self.one_in(4) {
            let key = LookupKey::new(table.number, ColumnId(1), &row_key(id));
            Read::MemberValues {
                table: table.number,
                hashes: vec![self.pick(&[key, LookupKey::any(table.number)]).hash],
            }
        } else {
            Read::Rows(SliceRead {
                table: table.number,
                scope: self.scope(&table),
                has_rows: self.one_in(4),
                tombstone_floor: SeqId::ZERO,
                ranges: Vec::from_iter((!self.one_in(3)).then_some(range)),
            })
        };
        (as_of, vec![read])
    }

    fn mutation(&mut self, table: &TableDef, scope: &Scope) -> Mutation {
        if self.one_in(25) {
            return Mutation::Truncate;
        }
        let (id, seq) = self.row_version(table, scope);
        let (row, old) = (
            self.row(table, id),
            (!self.one_in(4)).then(|| self.row(table, id)),
        );
        match (seq, self.random.below(6)) {
            (Some(old_seq), 0 | 1) => Mutation::Delete {
                old_seq,
                old,
                key: Some(row_key(id)),
            },
            (Some(old_seq), 2..=4) if table.kind != TableKind::Stream => {
                Mutation::Update { old_seq, old, row }
            }
            _ => Mutation::Insert { row },
        }
    }

    pub(super) fn scope(&mut self, table: &TableDef) -> Scope {
        if table.has_one_scope() {
            Scope::Shared
        } else {
            Scope::User(user(self.pick(&USERS)))
        }
    }

    /// Returns a row id, and usually the seq of its live version. Otherwise it returns the seq of a recent write.
    pub(super) fn row_version(&mut self, table: &TableDef, scope: &Scope) -> (i64, Option<SeqId>) {
        let id = self.random.below(6) as i64;
        if table.kind == TableKind::Stream || self.one_in(10) {
            let age = self.random.below(6) as usize;
            return (id, self.seqs.iter().rev().nth(age).copied());
        }
        let (snapshot, slice) = (
            self.fixture.store.snapshot(),
            Slice::new(table.number, scope),
        );
        (
            id,
            hot_tier::live_seq(&snapshot, &slice, &row_key(id)).unwrap(),
        )
    }

    pub(super) fn row(&mut self, table: &TableDef, id: i64) -> Row {
        let values = table.columns.iter().map(|column| match column.data_type {
            DataType::BigInt => Value::BigInt(id),
            DataType::Int => Value::Int(self.random.below(9) as i32),
            DataType::Text if !self.one_in(5) => Value::Text(self.pick(&USERS).to_owned()),
            DataType::File => self.file_value(table).unwrap_or(Value::Null),
            _ => Value::Null,
        });
        Row(values.collect())
    }

    pub(super) fn end_presence(&mut self) -> Command {
        let sockets = vec![SocketId::up_to_run(MemberId(1), self.random.below(3))];
        Command::Presence(PresenceCommand::End {
            sockets,
            time: self.time(),
        })
    }

    /// Begins a segment with all rows of a slice, or completes or abandons a segment.
    pub(super) fn segment(&mut self) -> Option<Command> {
        let pending = PENDING_SEGMENTS
            .all(&self.fixture.store.snapshot())
            .unwrap();
        let Some(begun) = self.try_pick(&pending) else {
            let table = self.table(|table| table.kind != TableKind::Stream)?;
            let scope = self.scope(&table);
            let place = StorageLocation {
                storage: self.pick(&["local", "s0", "s1"]).to_owned(),
                folder: folder_of(&scope, table.number.0 / 2),
            };
            return Some(Command::BeginSegment {
                folder: SliceDirectory {
                    table: table.number,
                    scope,
                    place,
                },
                seqs: SeqRange::new(SeqId::ZERO, self.fixture.applier.last_seq()),
            });
        };
        if self.one_in(5) {
            let SliceDirectory { table, scope, .. } = begun.folder;
            return Some(Command::AbandonSegment { table, scope });
        }
        let segment = Some(Box::new(Segment {
            name: begun.name,
            place: begun.folder.place.clone(),
            seqs: begun.seqs,
            rows: 6,
            bytes: 1_000,
            tail_bytes: 100,
            tail_crc: 0,
            schema_version: 1,
            written_at: at(0),
            columns: Vec::new(),
        }));
        Some(Command::AddSegment {
            begun,
            segment,
            row_sizes: Vec::new(),
        })
    }
}
