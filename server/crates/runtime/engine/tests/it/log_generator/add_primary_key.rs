//! Generates the commands of ADD PRIMARY KEY, which are valid only in their order.

use kalam_model::{
    AnalyzerVersion, ColumnId, Command, IndexColumn, IndexDef, IndexMethod, IndexNumber,
    IndexOrigin, IndexState, MetaCommand, Mutation, TableKind, Value,
};

use super::LogGenerator;
use crate::support::{at, table_def, table_write, write};

impl LogGenerator {
    /// Creates a table with a hidden key, two indexes and some rows, and makes the first index its key.
    pub fn add_primary_key(&mut self) {
        let mut table = table_def("keyed", TableKind::User);
        table.add_hidden_key();
        let index = |name: &str, id, origin| IndexDef {
            number: IndexNumber(0),
            table: table.number,
            name: name.to_owned(),
            columns: vec![IndexColumn {
                id: ColumnId(id),
                is_descending: false,
            }],
            is_unique: origin == IndexOrigin::UniqueConstraint,
            state: IndexState::Ready,
            created_at: at(0),
            origin,
            method: IndexMethod::BTree,
            analyzer_version: AnalyzerVersion::default(),
            included: Vec::new(),
            declared: None,
        };
        let indexes = vec![
            index("keyed_pkey", 1, IndexOrigin::UniqueConstraint),
            index("keyed_body", 2, IndexOrigin::Statement),
        ];
        self.apply(Command::Meta(MetaCommand::CreateTableWithIndexes {
            table,
            indexes,
        }));
        let mut table = self.table(|table| table.has_hidden_key()).unwrap();
        for id in 0..4 {
            let mut row = self.row(&table, id);
            row.0[2] = Value::BigInt(100 - id);
            let part = table_write(
                table.number,
                &self.scope(&table),
                vec![Mutation::Insert { row }],
            );
            self.apply(Command::Write(write(at(1), vec![part])));
        }
        table.columns.pop();
        (table.primary_key, table.schema_version) = (vec![ColumnId(1)], 2);
        self.apply(Command::Meta(MetaCommand::AlterTable { table }));
        assert!(self.table(|table| table.has_hidden_key()).is_none());
    }
}
