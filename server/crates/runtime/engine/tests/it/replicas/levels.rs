//! Pins what `apply` does with the log of each protocol. Members apply the same entry before or after their upgrade, and must
//! store the same bytes. If a test here fails, keep the old effect for old entries, and raise `PROTOCOL`.
//!
//! Setting `KALAMDB_RECORD_PROTOCOL` to the current protocol records its log and checksums.

use std::fs;
use std::path::PathBuf;

use kalam_model::connector::ConnectorDef;
use kalam_model::member::PROTOCOL;
use kalam_model::topic::{Operation, Payload, TopicDef, TopicNumber, TopicSource};
use kalam_model::{
    AllUsersJob, Analyzer, AnalyzerVersion, ApiKey, ColumnId, Command, Constraint, ConstraintRule,
    ConstraintState, IndexMethod, MetaCommand, QueryList, SqlVersion, TableKind, TableNumber,
};
use kalam_store::{hot_tier, index, key_encoding};
use sha2::{Digest as _, Sha256};

use super::split::Node;
use crate::log_generator::LogGenerator;
use crate::support::{Fixture, alice, at, insert, ready_indexes, table_def, table_write, write};

const COMMANDS: usize = 600;

/// The number of commands between two checksums. Later commands delete much of what earlier ones wrote.
const COMMANDS_PER_CHECKSUM: usize = 25;

fn path(protocol: u32, name: &str) -> PathBuf {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap());
    package.join(format!("tests/fixtures/level_{protocol}/{name}"))
}

/// Applies a log in which each encoded command follows its length. Returns one line per checksum. From protocol 7 on, the
/// cluster is split halfway.
fn checksums(protocol: u32, mut log: &[u8]) -> String {
    let (mut node, mut lines, mut count) = (
        Node::on(Fixture::at_protocol(protocol).store),
        String::new(),
        0,
    );
    while let Some((length, rest)) = log.split_first_chunk::<4>() {
        let encoded;
        (encoded, log) = rest.split_at(u32::from_be_bytes(*length) as usize);
        let command = Command::decode(encoded).unwrap();
        assert!(
            command.encode() == encoded,
            "the encoding has changed: {command:?}"
        );
        if protocol >= 7 && count == COMMANDS / 2 {
            node.split();
        }
        node.route(command);
        node.relay();
        count += 1;
        if count % COMMANDS_PER_CHECKSUM == 0 {
            let digest = Sha256::digest(node.bytes_by_group().concat());
            let checksum = u64::from_be_bytes(digest[..8].try_into().unwrap());
            lines += &format!("{count} {checksum:016x}\n");
        }
    }
    assert_eq!(count, COMMANDS);
    lines
}

fn record(protocol: u32) {
    let mut log = Vec::new();
    let mut generator = LogGenerator::new(protocol.into(), Fixture::at_protocol(protocol));
    generator.add_primary_key();
    crate::appends::stream_answer(&mut generator, 60);
    define_corrected_table(&mut generator);
    for command in generator.generate(COMMANDS) {
        let encoded = command.encode();
        log.extend((encoded.len() as u32).to_be_bytes());
        log.extend(encoded);
    }
    fs::create_dir_all(path(protocol, "")).unwrap();
    fs::write(path(protocol, "checksums.txt"), checksums(protocol, &log)).unwrap();
    fs::write(path(protocol, "commands.bin"), log).unwrap();
}

/// Creates a table with corrected expressions, and writes the words for which its index needs analyzer version 3.
fn define_corrected_table(generator: &mut LogGenerator) {
    let mut table = table_def("corrected", TableKind::User);
    table.columns[1].default = Some("encode('a', 'base64')".to_owned());
    table.columns[1].sql_version = SqlVersion::V5;
    table.constraints.push(Constraint {
        name: "matches".to_owned(),
        rule: ConstraintRule::Check {
            sql: "regexp_substr(body, 'a|ab') <> 'ab'".to_owned(),
            columns: vec![ColumnId(2)],
            sql_version: SqlVersion::V5,
        },
        state: ConstraintState::Valid,
    });
    let Command::PutIndexes { mut indexes, .. } = ready_indexes(table.number, &[&[2]]) else {
        unreachable!()
    };
    indexes[0].name = "lexemes".to_owned();
    indexes[0].method = IndexMethod::FullText(Analyzer::EnglishLexemes);
    indexes[0].analyzer_version = AnalyzerVersion::V3;
    let id = table.id.clone();
    generator.apply(Command::Meta(MetaCommand::CreateTableWithIndexes {
        table,
        indexes,
    }));
    let number = generator
        .fixture
        .applier
        .catalog()
        .table(&id)
        .unwrap()
        .def
        .number;
    generator.apply(Command::Meta(MetaCommand::PutTopic {
        topic: Box::new(corrected_topic(number)),
    }));
    let row = table_write(
        number,
        &alice(),
        vec![insert(1, "हिन्दी orders.total_price")],
    );
    generator.apply(Command::Write(write(at(0), vec![row])));
}

/// Returns a topic whose source publishes rows only with padded base64.
fn corrected_topic(table: TableNumber) -> TopicDef {
    let source = TopicSource {
        table,
        operation: Operation::Insert,
        condition: Some("encode(digest(body, 'md5'), 'base64') LIKE '%=='".to_owned()),
        payload: Payload::Full,
        sql_version: SqlVersion::V5,
        ordering_column: None,
        normalizes_key: false,
    };
    TopicDef {
        number: TopicNumber(0),
        id: table_def("corrected_news", TableKind::User).id,
        partitions: 1,
        retention_hours: 1,
        has_explicit_retention: false,
        sources: vec![source],
        revision: 1,
        created_at: at(0),
        attempts_max: Default::default(),
    }
}

#[test]
#[ignore = "slow"]
fn i11_each_recorded_log_produces_its_recorded_state() {
    if std::env::var("KALAMDB_RECORD_PROTOCOL") == Ok(PROTOCOL.to_string()) {
        record(PROTOCOL);
    }
    // The current protocol can change until its log is recorded.
    let current = path(PROTOCOL, "").exists().then_some(PROTOCOL);
    for protocol in (1..PROTOCOL).chain(current) {
        let log = fs::read(path(protocol, "commands.bin")).unwrap();
        let expected = fs::read_to_string(path(protocol, "checksums.txt")).unwrap();
        assert_eq!(checksums(protocol, &log), expected, "protocol {protocol}");
    }
}

/// The recorded logs are too small to reach these limits.
#[test]
fn i11_the_limits_of_apply_are_unchanged() {
    let limits = [
        (hot_tier::PURGE_KEYS_MAX, 10_000),
        (hot_tier::BASE_BYTES_MIN, 2 << 10),
        (key_encoding::KEY_BYTES_MAX, 4 << 10),
        (index::VALUES_BYTES_MAX, 4 << 10),
        (index::COVERED_ROW_BYTES_MAX, 1 << 10),
        (index::TEXT_BYTES_MAX, 1 << 20),
        (index::COMMAND_POSTINGS_MAX, 250_000),
        (index::posting_weight(&[0; 4 << 10]), 65),
        (index::markers::SLICE_WEIGHT_MAX, 4 << 20),
        (index::markers::WEIGHT_MIN, 2 << 10),
        (TopicDef::SOURCES_MAX, 256),
        (TopicDef::SOURCES_OF_TABLE_MAX, 64),
        (TopicDef::GROUPS_MAX, 256),
        (TopicDef::MESSAGE_BYTES_MAX, 16 << 20),
        (TopicDef::COMMAND_BYTES_MAX, 128 << 20),
        (ApiKey::COUNT_MAX, 1_000),
        (ConnectorDef::COUNT_MAX, 64),
        (kalam_model::connector::Schedule::COUNT_MAX, 2_000),
        (QueryList::ENTRIES_MAX, 200),
        (QueryList::BYTES_MAX, 1 << 20),
        (AllUsersJob::UNFINISHED_MAX, 100),
        (AllUsersJob::COUNT_MAX, 1_000),
    ];
    assert_eq!(
        limits.map(|(limit, _)| limit),
        limits.map(|(_, pinned)| pinned)
    );
}
