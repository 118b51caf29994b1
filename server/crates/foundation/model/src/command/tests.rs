use super::*;
use crate::transaction_read::{RangeRead, SliceRead};
use kalam_link_core::{Decimal, Value};

fn row(text: &str) -> Row {
    Row(vec![Value::BigInt(1), Value::Text(text.to_owned())])
}

fn write(mutations: Vec<Mutation>) -> WriteCommand {
    let scope = Scope::User(UserId::new("alice").unwrap());
    let write = TableWrite {
        table: TableNumber(3),
        schema_version: 1,
        scope,
        omits_old_rows: false,
        authors: Vec::new(),
        mutations,
    };
    WriteCommand {
        time: Timestamp(1),
        writes: vec![write],
        ..WriteCommand::default()
    }
}

fn request(response: Vec<u8>) -> RequestRecord {
    RequestRecord {
        expiring: None,
        on_behalf_of: Vec::new(),
        slot: Slot(5),
        user: UserId::new("alice").unwrap(),
        id: "r1".to_owned(),
        hash: 9,
        answer: response,
    }
}

/// Returns one value of each type, each with its longest encoding.
fn values() -> Row {
    let decimal = Decimal::new(-(10_i128.pow(38) - 1), 38).unwrap();
    Row(vec![
        Value::Null,
        Value::Boolean(true),
        Value::SmallInt(i16::MIN),
        Value::Int(i32::MIN),
        Value::BigInt(i64::MIN),
        Value::Float(f32::NAN),
        Value::Double(f64::NAN),
        Value::Decimal(decimal),
        Value::Text("text".to_owned()),
        Value::Timestamp(i64::MAX),
        Value::DateTime(i64::MAX),
        Value::Date(i32::MAX),
        Value::Time(i64::MAX),
        Value::Json("{}".to_owned()),
        Value::Bytes(vec![0xff; 300]),
        Value::Uuid([0xff; 16]),
        Value::Embedding(vec![f32::INFINITY; 300]),
    ])
}

#[test]
fn i11_a_command_round_trips_through_its_encoding() {
    let mutations = vec![
        Mutation::Insert { row: values() },
        Mutation::Update {
            old_seq: SeqId(7),
            old: None,
            row: row("b"),
        },
        Mutation::Delete {
            old_seq: SeqId(8),
            old: Some(row("c")),
            key: Some(RowKey(vec![0, 0xff])),
        },
    ];
    let mut command = write(mutations);
    command.request = Some(request(vec![1, 2]));
    let command = Command::Write(command);
    let bytes = command.encode();
    assert_eq!(Command::decode(&bytes).unwrap(), command);

    let newer = [&[2], &bytes[1..]].concat();
    assert!(matches!(Command::decode(&newer), Err(RecordError::Version)));
    assert!(matches!(
        Command::decode(&bytes[..bytes.len() - 1]),
        Err(RecordError::Content(_))
    ));
}

#[test]
fn the_size_estimate_of_a_command_matches_its_encoding() {
    let seq = SeqId(1 << 52);
    let rows = |count| vec![Mutation::Insert { row: values() }; count];
    let commands = [
        write(rows(1)),
        write(rows(100)),
        write(vec![Mutation::Insert { row: row("") }; 100]),
        write(vec![
            Mutation::Delete {
                old_seq: seq,
                old: None,
                key: None
            };
            100
        ]),
        write(vec![
            Mutation::Update {
                old_seq: seq,
                old: Some(row("old")),
                row: row("new"),
            };
            100
        ]),
        WriteCommand {
            request: Some(request(vec![0xff; 1_000])),
            ..write(rows(1))
        },
        WriteCommand {
            as_of: seq,
            reads: vec![Read::Rows(SliceRead {
                table: TableNumber(3),
                scope: Scope::Shared,
                has_rows: false,
                tombstone_floor: seq,
                ranges: vec![
                    RangeRead {
                        index: Some(IndexNumber(4)),
                        from: RowKey(vec![0xff; 30]),
                        to: Some(RowKey(vec![0xff; 30])),
                        entries: 300,
                    };
                    100
                ],
            })],
            ..write(rows(1))
        },
        WriteCommand::default(),
    ];
    for command in commands {
        let estimate = command.encoded_bytes();
        let bytes = Command::Write(command).encode().len();
        assert!(
            (bytes..=bytes + bytes / 4 + 100).contains(&estimate),
            "{estimate} for {bytes}"
        );
    }
}

#[test]
fn only_catalog_changes_go_to_the_meta_group() {
    assert!(Command::Meta(MetaCommand::RevokeRefresh { id: String::new() }).is_meta());
    assert!(!Command::Write(WriteCommand::default()).is_meta());
    assert!(
        !Command::DropTable {
            table: TableNumber(1)
        }
        .is_meta()
    );
}
