//! Tests that bytes written by released versions stay readable (I11). The files in `fixtures/vN/` have one line per
//! fixture, with a name and hexadecimal bytes.
//!
//! `KALAM_WRITE_FIXTURES=1` regenerates the fixtures of the current version. Only new entries may change.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

use kalam_link_core::{DataType, Role, SeqId, UserId, Value};
use kalam_model::{
    AuditRecord, Authentication, FlushPolicy, GroupId, Namespace, NamespaceDef, RefreshFamily,
    RequestRecord, Row, RowKey, Scope, Slot, TableDef, TableId, TableNumber, Timestamp, UserRecord,
    ViewDef, WriteOutcome, versioned_msgpack,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::db::{Family, Reader, Store};
use crate::key_encoding::{self, Slice};
use crate::row_layout::Layouts;
use crate::testing::{column, commit, table};
use crate::{hot_tier, idempotent_requests, row_codec, stream_table, system_records};

mod cold_tier;
mod commands;
mod indexes;

type Lines = BTreeMap<String, Vec<u8>>;

fn path(file: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR"))
        .join("fixtures")
        .join(file)
}

fn read(file: &str) -> Lines {
    let text = std::fs::read_to_string(path(file)).unwrap();
    let parse = |line: &str| {
        let (name, digits) = line.split_once(" = ").unwrap();
        let digits = digits.as_bytes().as_chunks::<2>().0;
        let byte =
            |pair: &[u8; 2]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
        (name.to_owned(), digits.iter().map(byte).collect())
    };
    text.lines().map(parse).collect()
}

/// Returns the checked-in fixtures, after asserting that they equal what the current version writes.
fn committed(file: &str, written: &Lines) -> Lines {
    if std::env::var_os("KALAM_WRITE_FIXTURES").is_some() {
        let mut text = String::new();
        for (name, bytes) in written {
            let digits = bytes.iter().fold(String::new(), |mut digits, byte| {
                write!(digits, "{byte:02x}").unwrap();
                digits
            });
            writeln!(text, "{name} = {digits}").unwrap();
        }
        std::fs::create_dir_all(path(file).parent().unwrap()).unwrap();
        std::fs::write(path(file), text).unwrap();
    }
    let lines = read(file);
    assert_eq!(lines, *written, "{file}");
    lines
}

/// Returns a named sample value of each type.
fn samples() -> Vec<(&'static str, DataType, Value)> {
    let decimal = |text: &str| Value::Decimal(text.parse().unwrap());
    let of = |precision, scale| DataType::Decimal { precision, scale };
    vec![
        ("id", DataType::BigInt, Value::BigInt(-2)),
        ("boolean", DataType::Boolean, Value::Boolean(true)),
        ("smallint", DataType::SmallInt, Value::SmallInt(-300)),
        ("int", DataType::Int, Value::Int(70_000)),
        ("float", DataType::Float, Value::Float(-1.5)),
        ("double", DataType::Double, Value::Double(0.1)),
        ("decimal", of(10, 2), decimal("-12.50")),
        (
            "decimal_long",
            of(38, 7),
            decimal("1234567890123456789012345.0000001"),
        ),
        ("text", DataType::Text, Value::Text("Zoë\0👋".into())),
        (
            "timestamp",
            DataType::Timestamp,
            Value::Timestamp(1_750_000_000_123_456),
        ),
        ("datetime", DataType::DateTime, Value::DateTime(-1)),
        ("date", DataType::Date, Value::Date(20_000)),
        ("time", DataType::Time, Value::Time(86_399_999_999)),
        (
            "json",
            DataType::Json,
            Value::Json("{\"a\":[1,null]}".into()),
        ),
        ("bytes", DataType::Bytes, Value::Bytes(vec![0, 0xff, 1])),
        ("uuid", DataType::Uuid, Value::Uuid([7; 16])),
        (
            "embedding",
            DataType::Embedding(2),
            Value::Embedding(vec![0.5, -1.0]),
        ),
    ]
}

/// Returns two schema versions of the fixture table.
fn versions() -> (TableDef, TableDef) {
    let types: Vec<_> = samples()
        .iter()
        .map(|(_, data_type, _)| *data_type)
        .collect();
    let first = table(&types);
    let mut second = first.clone();
    second.schema_version = 2;
    second.columns.remove(1);
    second.columns[1].data_type = DataType::BigInt;
    second.columns.push(column(50, "added", DataType::Text));
    second.columns.last_mut().unwrap().initial = Value::Text("initial".into());
    second.options.flush_policy = Some(FlushPolicy {
        rows: Some(1_000),
        interval_s: None,
    });
    second.options.ttl_seconds = Some(30);
    (first, second)
}

fn check_commands(file: &str, commands: &[(&str, kalam_model::Command)]) {
    let written = commands
        .iter()
        .map(|(name, command)| ((*name).to_owned(), command.encode()));
    let lines = committed(file, &written.collect());
    for (name, command) in commands {
        check_record(&lines, name, command);
    }
}

#[test]
fn i11_rows_of_the_first_release_are_readable() {
    let (first, second) = versions();
    let old = Layouts::new(vec![first.clone()]);
    let new = Layouts::new(vec![first, second]);
    let values: Vec<_> = samples().into_iter().map(|(_, _, value)| value).collect();
    let full = Row(values.clone());
    let nulls = Row(values
        .iter()
        .enumerate()
        .map(|(i, v)| if i == 0 { v.clone() } else { Value::Null })
        .collect());
    let mut altered = values;
    altered.remove(1);
    altered[1] = Value::BigInt(-300);
    altered.push(Value::Text("initial".into()));
    let altered = Row(altered);
    let written = Lines::from([
        ("full".to_owned(), row_codec::encode(&old, &full).unwrap()),
        ("nulls".to_owned(), row_codec::encode(&old, &nulls).unwrap()),
        (
            "second_version".to_owned(),
            row_codec::encode(&new, &altered).unwrap(),
        ),
    ]);
    let lines = committed("v1/rows.txt", &written);
    assert_eq!(row_codec::decode(&old, &lines["full"]).unwrap(), full);
    assert_eq!(row_codec::decode(&old, &lines["nulls"]).unwrap(), nulls);
    assert_eq!(row_codec::decode(&new, &lines["full"]).unwrap(), altered);
    assert_eq!(
        row_codec::decode(&new, &lines["second_version"]).unwrap(),
        altered
    );
}

#[test]
fn i11_primary_keys_of_the_first_release_are_readable() {
    let written: Lines = samples()
        .into_iter()
        .map(|(name, _, value)| {
            (
                name.to_owned(),
                key_encoding::encode_key(&[&value]).unwrap().0,
            )
        })
        .collect();
    let lines = committed("v1/primary_keys.txt", &written);
    for (name, data_type, value) in samples() {
        let decoded = key_encoding::decode_key(&RowKey(lines[name].clone()), &[data_type]).unwrap();
        assert_eq!(decoded, [value], "{name}");
    }
}

/// Checks the overall layout: the keys and values of all column families after a few writes.
#[test]
fn i11_families_of_the_first_release_are_laid_out_the_same() {
    let store = Store::open_in_memory().unwrap();
    let ann = UserId::new("ann").unwrap();
    let slices = [
        Slice::new(TableNumber(7), &Scope::User(ann.clone())),
        Slice::new(TableNumber(7), &Scope::Shared),
    ];
    let row_key = key_encoding::encode_key(&[&Value::BigInt(5)]).unwrap();
    let seq = SeqId(1 << 45);
    let request = RequestRecord {
        expiring: None,
        on_behalf_of: Vec::new(),
        slot: Slot(9),
        user: ann,
        id: "r1".into(),
        hash: 1 << 60,
        answer: vec![1],
    };
    commit(&store, |batch| {
        for slice in &slices {
            hot_tier::insert(batch, slice, seq, &row_key, b"row".to_vec());
            hot_tier::remove(batch, slice, SeqId(1), SeqId(2), &RowKey(b"gone".to_vec()));
            stream_table::append(batch, slice, 60, seq, b"event".to_vec());
        }
        let outcome = WriteOutcome {
            first_seq: seq,
            last_seq: seq,
            rows: 1,
        };
        idempotent_requests::put(batch, &request, Timestamp(77), outcome);
        system_records::put_format_version(batch, 1);
        system_records::next_number(batch, system_records::TABLE_COUNTER).unwrap();
        system_records::LAST_SEQ.put(batch, &GroupId::LOCAL, &seq);
        system_records::AT_RISK.put(
            batch,
            &system_records::EmptyKey,
            &system_records::AtRisk::Streams,
        );
        system_records::RESUME_FLOOR.put(batch, &GroupId::LOCAL, &seq);
        let floors = system_records::TableFloors {
            tombstones: seq,
            schema: SeqId(1),
        };
        system_records::TABLE_FLOORS.put(batch, &(GroupId::LOCAL, TableNumber(7)), &floors);
        system_records::SETTINGS.put(batch, "name", &("name".to_owned(), "value".to_owned()));
    });
    let snapshot = store.snapshot();
    let mut written = Lines::new();
    for family in Family::ALL {
        let mut visit = |key: &[u8], value: &[u8]| {
            let digits: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
            written.insert(format!("{} {digits}", family.name()), value.to_vec());
            Ok(std::ops::ControlFlow::Continue(()))
        };
        snapshot.scan(family, &[]..&[0xff], &mut visit).unwrap();
    }
    assert_eq!(written.len(), 2 + 2 + 2 + 2 + 2 + 7);
    committed("v1/families.txt", &written);
}

fn check_record<V>(lines: &Lines, name: &str, expected: &V)
where
    V: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
{
    assert_eq!(
        system_records::decode::<V>("record", &lines[name]).unwrap(),
        *expected,
        "{name}"
    );
}

fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

fn account(authentication: Authentication) -> UserRecord {
    UserRecord {
        id: user("ann"),
        role: Role::Service,
        email: Some("ann@example.com".into()),
        authentication,
        storage_id: None,
        version: 3,
        revision: 6,
        created_at: Timestamp(3),
        updated_at: Timestamp(4),
        deleted_at: Some(Timestamp(5)),
        purged_at: Some(Timestamp(6)),
        last_seen: None,
        impersonation: None,
        is_isolated: false,
        quota: None,
        is_email_verified: false,
        is_self_registered: false,
        default_table_type: None,
        uses_own_rows: false,
        uses_all_rows: false,
    }
}

fn family() -> RefreshFamily {
    RefreshFamily {
        id: "00ff".into(),
        user: user("ann"),
        user_version: 4,
        generation: 2,
        expires_at: Timestamp(6),
        revoked: true,
        retry_key: None,
    }
}

fn audit() -> AuditRecord {
    AuditRecord {
        at: Timestamp(7),
        actor: user("root"),
        as_user: Some(user("ann")),
        action: "EXECUTE_AS".into(),
        target: "chat.t".into(),
        result: "success".into(),
        details: None,
        request_id: Some("r1".into()),
        address: None,
    }
}

fn view() -> ViewDef {
    ViewDef {
        written: None,
        bindings: Vec::new(),
        id: TableId::new(Namespace::new("chat").unwrap(), "v").unwrap(),
        columns: vec!["a".into()],
        query: "SELECT 1".into(),
        owner: user("root"),
        created_at: Timestamp(2),
    }
}

#[test]
fn i11_records_of_the_first_release_are_readable() {
    let namespace = NamespaceDef {
        enums: Vec::new(),
        extensions: Vec::new(),
        name: Namespace::new("chat").unwrap(),
        description: Some("text".into()),
        created_at: Timestamp(1),
    };
    let (_, table) = versions();
    let view = view();
    let password = account(Authentication::Password {
        hash: "$argon2id$".into(),
    });
    let oauth = account(Authentication::OAuth {
        identity: Some("{}".into()),
        link: None,
    });
    let internal = account(Authentication::Internal);
    let seen = UserRecord {
        last_seen: Some(Timestamp(8)),
        ..internal.clone()
    };
    let (family, audit) = (family(), audit());
    let addressed = AuditRecord {
        address: Some("203.0.113.7".into()),
        ..audit.clone()
    };
    let written: Lines = [
        ("namespace", versioned_msgpack::encode(&namespace)),
        ("table", versioned_msgpack::encode(&table)),
        ("view", versioned_msgpack::encode(&view)),
        ("user_password", versioned_msgpack::encode(&password)),
        ("user_oauth", versioned_msgpack::encode(&oauth)),
        ("user_internal", versioned_msgpack::encode(&internal)),
        ("user_seen", versioned_msgpack::encode(&seen)),
        ("refresh_family", versioned_msgpack::encode(&family)),
        ("audit_record", versioned_msgpack::encode(&audit)),
        (
            "audit_record_with_address",
            versioned_msgpack::encode(&addressed),
        ),
    ]
    .map(|(name, bytes)| (name.to_owned(), bytes))
    .into();
    let lines = committed("v1/records.txt", &written);
    check_record(&lines, "namespace", &namespace);
    check_record(&lines, "table", &table);
    check_record(&lines, "view", &view);
    check_record(&lines, "user_password", &password);
    check_record(&lines, "user_oauth", &oauth);
    check_record(&lines, "user_internal", &internal);
    check_record(&lines, "user_seen", &seen);
    check_record(&lines, "refresh_family", &family);
    check_record(&lines, "audit_record", &audit);
    check_record(&lines, "audit_record_with_address", &addressed);
}
