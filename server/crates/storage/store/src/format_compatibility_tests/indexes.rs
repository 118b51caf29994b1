//! Fixtures for format 3: the index commands, and indexed values of each type. Index entries are covered by the data
//! directory that the server's tests open.

use kalam_model::{
    AnalyzerVersion, ColumnId, Command, IndexColumn, IndexDef, IndexEntry, IndexMethod,
    IndexNumber, IndexOrigin, IndexState, IndexValues, MetaCommand,
};

use super::*;

#[test]
fn i11_commands_and_values_of_indexes_are_readable() {
    let (table, index) = (TableNumber(7), IndexNumber(8));
    let columns = [false, true].map(|is_descending| IndexColumn {
        id: ColumnId(2),
        is_descending,
    });
    let mut values = IndexValues::default();
    for value in samples()
        .into_iter()
        .map(|(_, _, value)| value)
        .chain([Value::Null])
    {
        columns
            .iter()
            .for_each(|column| key_encoding::push_indexed(&mut values.bytes, &value, *column));
    }
    let entry = IndexEntry {
        values,
        key: RowKey(vec![0x80, 1]),
        seq: SeqId(5),
    };
    let def = |state| IndexDef {
        number: index,
        table,
        name: "by_room".into(),
        columns: columns.into(),
        is_unique: true,
        state,
        created_at: Timestamp(1),
        origin: IndexOrigin::Statement,
        method: IndexMethod::BTree,
        analyzer_version: AnalyzerVersion::default(),
        included: Vec::new(),
        declared: None,
    };
    check_commands(
        "v3/commands.txt",
        &[
            (
                "create_index",
                Command::Meta(MetaCommand::CreateIndex {
                    index: def(IndexState::Building),
                }),
            ),
            (
                "finish_index",
                Command::Meta(MetaCommand::FinishIndex { table, index }),
            ),
            (
                "drop_index",
                Command::Meta(MetaCommand::DropIndex { table, index }),
            ),
            (
                "put_indexes",
                Command::PutIndexes {
                    table,
                    indexes: vec![def(IndexState::Ready)],
                },
            ),
            (
                "settle_entries",
                Command::SettleEntries {
                    table,
                    index,
                    slices: vec![(Scope::Shared, vec![entry])],
                },
            ),
            (
                "end_sweep",
                Command::EndSweep {
                    table,
                    scope: Scope::Shared,
                    until: SeqId(9),
                },
            ),
        ],
    );
}
