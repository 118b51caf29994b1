//! Generates the commands for tables, policies, routines and indexes.

use kalam_model::{
    Analyzer, AnalyzerVersion, ColumnId, Command, Condition, Conjunction, DataType, DeclaredIndex,
    DefinitionChange, IndexColumn, IndexCondition, IndexDef, IndexEntry, IndexMethod, IndexNumber,
    IndexOrigin, IndexState, MemberLookup, MemberOperator, MemberQuery, Membership, MetaCommand,
    Policy, PolicyCommand, PrivilegeChange, RoutineDef, TableDef, TableKind,
};
use kalam_store::index::entries_of;
use kalam_store::system_records::INDEXES;

use super::LogGenerator;
use crate::support::{altered, at, row_key, table_def, trigger_function, with_trigger};

/// The column `body`, which holds user names.
const BODY: ColumnId = ColumnId(2);

impl LogGenerator {
    pub(super) fn create_table(&mut self) -> Command {
        let kind = self.pick(&[TableKind::User, TableKind::Shared, TableKind::Stream]);
        let mut table = table_def(&format!("t{}", self.random.below(5)), kind);
        table.options.deletes_on_disconnect = kind == TableKind::Stream && self.one_in(2);
        Command::Meta(MetaCommand::CreateTable { table })
    }

    /// Adds a column, and sometimes also widens or drops a column or changes the policies or column privileges.
    pub(super) fn alter_table(&mut self) -> Option<Command> {
        let old = self.table(|table| table.schema_version.max(table.next_column.0) < u32::MAX)?;
        let mut table = altered(&old, &format!("c{}", old.next_column.0));
        match self.random.below(4) {
            0 => table.columns.last_mut()?.data_type = DataType::BigInt,
            1 => table.columns.truncate(2),
            2 if table.columns.len() > 2 => table.columns[2].data_type = DataType::BigInt,
            _ => {}
        }
        if table.kind == TableKind::Shared && self.one_in(2) {
            let members = self.table(|table| table.kind == TableKind::Shared)?;
            let lookup = self.pick(&[MemberLookup::CurrentUser, MemberLookup::Nested]);
            let policy = (!self.one_in(4)).then(|| policy(members, lookup));
            table.policies = Some(Vec::from_iter(policy));
        }
        if self.one_in(6) {
            let privileges = &mut table.options.updatable_columns;
            privileges.change(PrivilegeChange::Revoke, BODY);
        }
        Some(Command::Meta(MetaCommand::AlterTable { table }))
    }

    /// Stores or drops a function, and adds or drops its trigger on one table.
    pub(super) fn change_definitions(&mut self) -> Option<Command> {
        let function = trigger_function(
            &format!("f{}", self.random.below(3)),
            self.pick(&["a", "b"]),
        );
        let mut table = with_trigger(
            &self.table(|table| table.schema_version < u32::MAX)?,
            &function,
        );
        let (id, drops) = (function.id.clone(), self.one_in(3));
        table.triggers.retain(|_| !drops);
        let stored = self
            .fixture
            .applier
            .catalog()
            .routine(&id)
            .map(|def| RoutineDef::clone(def));
        Some(Command::Meta(MetaCommand::ChangeDefinitions(Box::new(
            DefinitionChange {
                expected_tables: [(table.number, table.schema_version - 1)].into(),
                expected_routines: [(id.clone(), stored)].into(),
                tables: vec![table],
                routines: Vec::from_iter((!drops).then_some(function)),
                dropped_routines: drops.then_some(id).into_iter().collect(),
                enums: Vec::new(),
                extensions: std::collections::BTreeMap::new(),
                rename: None,
            },
        ))))
    }

    pub(super) fn drop_table(&mut self) -> Option<Command> {
        let TableDef { id, number, .. } = self.table(|_| true)?;
        Some(Command::Meta(MetaCommand::DropTable { id, number }))
    }

    pub(super) fn index(&mut self) -> Option<Command> {
        let def = self.table(|table| table.kind != TableKind::Stream)?;
        let (table, scope) = (def.number, self.scope(&def));
        let indexes = INDEXES
            .under(&self.fixture.store.snapshot(), &table)
            .unwrap();
        let Some(existing) = self.try_pick(&indexes) else {
            let method = self.pick(&[IndexMethod::BTree, IndexMethod::FullText(Analyzer::English)]);
            let is_covering = method.is_btree() && !self.one_in(4);
            let mut index = IndexDef {
                number: IndexNumber(0),
                table,
                name: format!("index_{}", table.0),
                columns: vec![IndexColumn {
                    id: BODY,
                    is_descending: self.one_in(2),
                }],
                is_unique: self.one_in(4),
                state: self.pick(&[IndexState::Building, IndexState::Ready]),
                created_at: at(0),
                origin: IndexOrigin::Statement,
                method,
                analyzer_version: AnalyzerVersion::default(),
                included: Vec::from_iter(is_covering.then_some(BODY)),
                declared: None,
            };
            if self.one_in(3) {
                (index.method, index.is_unique) = (IndexMethod::Uniqueness, true);
                index.declared = Some(Box::new(DeclaredIndex {
                    lowered: vec![BODY],
                    conditions: vec![IndexCondition {
                        column: BODY,
                        values: vec![kalam_model::Value::Null],
                        is_negated: true,
                    }],
                    ..DeclaredIndex::default()
                }));
            }
            return Some(Command::Meta(MetaCommand::CreateIndex { index }));
        };
        let index = existing.number;
        Some(match self.random.below(8) {
            0 => Command::Meta(MetaCommand::DropIndex { table, index }),
            1 => Command::Meta(MetaCommand::FinishIndex { table, index }),
            2 if self.random.below(2) == 0 => {
                Command::Meta(MetaCommand::RefillIndex { table, index })
            }
            2 => Command::Meta(MetaCommand::RebuildIndex {
                table,
                index,
                version: AnalyzerVersion::V2,
            }),
            3 => Command::EndDeferredIndexing {
                table,
                scope,
                last: self.fixture.applier.last_seq(),
            },
            4 => Command::EndSweep {
                table,
                scope,
                until: self.fixture.applier.last_seq(),
            },
            _ => {
                let (id, seq) = self.row_version(&def, &scope);
                let entry = IndexEntry {
                    values: entries_of(&existing, &def, &self.row(&def, id)).next()?,
                    key: row_key(id),
                    seq: seq.unwrap_or_default(),
                };
                Command::SettleEntries {
                    table,
                    index,
                    slices: vec![(scope, vec![entry])],
                }
            }
        })
    }
}

/// Returns a policy with one subquery. `apply` records the changes to a nested subquery by its lookup column alone, so
/// the inner subquery is left out.
fn policy(members: TableDef, lookup: MemberLookup) -> Policy {
    let is_nested = lookup == MemberLookup::Nested;
    let query = MemberQuery {
        table: members.number,
        table_id: members.id,
        selected: vec![ColumnId(1)],
        lookup_column: if is_nested { ColumnId(1) } else { BODY },
        lookup,
        filter: Conjunction::default(),
        is_negated: false,
    };
    let condition = Condition {
        sql_version: kalam_model::SqlVersion::V2,
        closed_table: None,
        sql: format!(
            "id IN (SELECT id FROM {} WHERE body = CURRENT_USER)",
            query.table_id
        ),
        root: Conjunction {
            memberships: vec![Membership {
                columns: vec![ColumnId(1)],
                operator: MemberOperator::Exists,
                query,
            }],
            ..Conjunction::default()
        },
        needs_format_9: is_nested,
    };
    Policy {
        name: "members".to_owned(),
        command: PolicyCommand::All,
        using: Some(condition),
        check: None,
        created_at: at(0),
        is_restrictive: is_nested,
        expansion: Default::default(),
    }
}
