//! Stops a migration before it drops data of a USER table that it has copied for only one user.
//!
//! The check follows the statements of all files, including the applied ones, because the copy and the drop are often in
//! different deployments. It asks the server only whether other users have data that the drop would delete.

mod effects;
mod routines;

use std::collections::{BTreeMap, BTreeSet};

use kalam_link::core::statements::split;

use super::MigrateError;
use super::files::Migration;
use super::history::History;
use super::step_request::StepRequest;
use crate::error::Error;
use effects::{ALL_COLUMNS, Effect, TableName, Write};
use routines::Routines;

/// The data that steps delete without a complete copy, by file version and step number.
pub struct DataLossCheck(BTreeMap<(i64, usize), Vec<Risk>>);

/// A table or column that is deleted after the write at the place `copy` has read it for one user.
struct Risk {
    table: TableName,
    column: Option<String>,
    copy: String,
}

/// The writes so far that have not been repeated for all users, each with its place, and the sources of each view.
#[derive(Default)]
struct PartialCopies {
    writes: Vec<(String, Write)>,
    views: Vec<Write>,
}

impl DataLossCheck {
    pub async fn new(history: &History<'_>, migrations: &[Migration]) -> Result<Self, Error> {
        let sql = "SELECT routine_schema, routine_name, routine_definition FROM information_schema.routines
            WHERE routine_definition IS NOT NULL";
        let mut routines = Routines::new(history.rows(sql).await?);
        let (mut copies, mut risks) = (PartialCopies::default(), BTreeMap::new());
        for migration in migrations {
            for (number, step) in (1..).zip(&migration.steps) {
                let effects = split(&step.sql)
                    .flat_map(|one| routines.effects_of(one.text, step.namespace.as_deref()));
                let found = effects.flat_map(|effect| copies.follow(effect, migration.place(step)));
                risks.insert((migration.version, number), Vec::from_iter(found));
            }
        }
        Ok(Self(risks))
    }

    /// Fails if the step would delete data of other users that was not copied.
    pub async fn check(&self, request: &StepRequest<'_>) -> Result<(), Error> {
        for risk in self
            .0
            .get(&(request.migration.version, request.number))
            .into_iter()
            .flatten()
        {
            let TableName { namespace, name } = &risk.table;
            let sql = format!(
                r#"SELECT true FROM all_users('"{namespace}"."{name}"') WHERE _user <> CURRENT_USER() AND "{}" IS NOT NULL LIMIT 1"#,
                risk.column.as_deref().unwrap_or("_user")
            );
            let rows = match request.history.rows::<(bool,)>(&sql).await {
                // The table or column does not exist, or all users share the table's rows.
                Err(Error::Link(error))
                    if matches!(error.code(), Some("TABLE_NOT_FOUND" | "INVALID_SQL")) =>
                {
                    continue;
                }
                rows => rows?,
            };
            if !rows.is_empty() {
                return Err(MigrateError::DataLoss {
                    place: request.migration.place(request.step),
                    table: format!("{namespace}.{name}"),
                    copy: risk.copy.clone(),
                }
                .into());
            }
        }
        Ok(())
    }
}

impl PartialCopies {
    /// Records the effect of a statement, and returns the partly copied data that the statement deletes.
    fn follow(&mut self, effect: Effect, place: String) -> Vec<Risk> {
        match effect {
            Effect::Write(write) => self.writes.push((place, self.through_views(write))),
            Effect::CreateView(view) => self.views.push(self.through_views(view)),
            Effect::WriteForAllUsers(write) => self.complete(&self.through_views(write)),
            Effect::RenameTable { from, to } => {
                for write in self.writes_and_views() {
                    for table in write
                        .sources
                        .iter_mut()
                        .chain([&mut write.target])
                        .filter(|table| **table == from)
                    {
                        table.name.clone_from(&to);
                    }
                }
            }
            Effect::RenameColumn { table, from, to } => {
                let rename =
                    |names: &mut BTreeSet<String>| names.remove(&from) && names.insert(to.clone());
                for write in self.writes_and_views() {
                    if write.reads(&table) {
                        rename(&mut write.names);
                    }
                    if write.target == table {
                        rename(&mut write.assigned);
                    }
                }
            }
            Effect::DropColumns { table, columns } => {
                let risks = columns.iter().flat_map(|one| self.drop_column(&table, one));
                return risks.collect();
            }
            Effect::DeleteRows(tables) => return self.delete_rows(|table| tables.contains(table)),
            Effect::DropNamespace(name) => {
                return self.delete_rows(|table| table.namespace == name);
            }
        }
        Vec::new()
    }

    fn writes_and_views(&mut self) -> impl Iterator<Item = &mut Write> {
        self.writes
            .iter_mut()
            .map(|(_, write)| write)
            .chain(&mut self.views)
    }

    fn through_views(&self, mut write: Write) -> Write {
        for view in &self.views {
            if write.sources.contains(&view.target) {
                write.sources.extend(view.sources.iter().cloned());
                write.names.extend(view.names.iter().cloned());
            }
        }
        write
    }

    /// Forgets the copies whose destination `repeated` fills for all users.
    fn complete(&mut self, repeated: &Write) {
        self.writes.retain_mut(|(_, write)| {
            if write.target != repeated.target {
                true
            } else if write.assigned.is_empty() {
                write
                    .sources
                    .retain(|table| !repeated.sources.contains(table));
                !write.sources.is_empty()
            } else {
                write
                    .assigned
                    .retain(|column| !repeated.assigned.contains(column));
                !write.assigned.is_empty()
            }
        });
    }

    fn drop_column(&self, table: &TableName, column: &str) -> Vec<Risk> {
        let copies = self.writes.iter().rev().filter(|(_, write)| {
            let is_in_place = write.target == *table && write.assigned.iter().eq([column]);
            write.reads(table)
                && !is_in_place
                && (write.names.contains(column) || write.names.contains(ALL_COLUMNS))
        });
        let risk = |(place, _): &(String, Write)| Risk {
            table: table.clone(),
            column: Some(column.to_owned()),
            copy: place.clone(),
        };
        copies.take(1).map(risk).collect()
    }

    fn delete_rows(&mut self, is_deleted: impl Fn(&TableName) -> bool) -> Vec<Risk> {
        let mut risks = Vec::new();
        for (place, write) in self
            .writes
            .iter_mut()
            .filter(|(_, write)| !is_deleted(&write.target))
        {
            let deleted = write.sources.extract_if(.., |table| is_deleted(table));
            risks.extend(deleted.map(|table| Risk {
                table,
                column: None,
                copy: place.clone(),
            }));
        }
        risks
    }
}
