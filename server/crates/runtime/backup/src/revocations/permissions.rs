//! The restrictions on tables and routines that followed a restored state. Later grants are undone with the schema.

use std::collections::{BTreeMap, BTreeSet};

use kalam_engine::Engine;
use kalam_model::{
    AccessLevel, ColumnId, Condition, Conjunction, DefinitionChange, Policy, PolicyCommand,
    PolicyExpansion, PrivilegeChange, Role, RoutineDef, RowFilter, SqlVersion, TableDef, TableId,
    TableNumber, Timestamp, UpdatableColumns, WriteLevel,
};
use kalam_sql::policy_renames;
use kalam_sql::sql_text::qualified;
use kalam_store::Snapshot;
use kalam_store::system_records::{ROUTINES, TABLES};
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The name of the restrictive policy that closes a table. `kalam doctor` looks for it.
const CLOSING_POLICY: &str = "closed_by_restore";

/// The permissions that replace those of restored tables and routines.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Restrictions {
    /// Each entry has the time of the later definition that it comes from.
    tables: BTreeMap<TableNumber, (Timestamp, TablePermissions)>,
    routines: Vec<(TableId, BTreeSet<Role>)>,
}

/// The parts of a table's definition that decide what users may read and write.
#[derive(PartialEq, Serialize, Deserialize)]
struct TablePermissions {
    access_level: AccessLevel,
    write_level: WriteLevel,
    updatable_columns: UpdatableColumns,
    policies: Option<Vec<Policy>>,
    /// The message for the administrator, if `policies` close the table.
    warning: Option<String>,
}

/// The restored definition of each table that still exists, with its later definition.
struct TableVersions(Vec<(TableDef, TableDef)>);

/// Returns a warning about the tables whose restored rows grant or deny access.
pub(crate) fn membership_warning(restored: &Snapshot) -> Result<Option<String>, Error> {
    let tables = TABLES.all(restored)?;
    let policies = tables.iter().flat_map(TableDef::each_policy);
    let read = policies.flat_map(Policy::member_queries);
    let names = Vec::from_iter(BTreeSet::from_iter(
        read.map(|query| format!("`{}`", query.table_id)),
    ));
    Ok((!names.is_empty()).then(|| {
        format!("policies read {}, whose rows are restored too: repeat later removals of members, and later bans", names.join(", "))
    }))
}

impl Restrictions {
    pub fn count(&self) -> usize {
        self.tables.len() + self.routines.len()
    }

    /// Returns a warning about each table that will be closed to users.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        (self.tables.values()).filter_map(|(_, permissions)| permissions.warning.clone())
    }

    /// Adds the restrictions in a later state. An object that was created after `shared_until` is unknown to that state.
    pub fn add(
        &mut self,
        restored: &Snapshot,
        later: &Snapshot,
        shared_until: Timestamp,
    ) -> Result<(), Error> {
        let versions = TableVersions::read(restored, later, shared_until)?;
        for (old, new) in &versions.0 {
            let known = self.tables.get(&old.number);
            if new.updated_at < known.map_or(old.updated_at, |(time, _)| *time) {
                continue;
            }
            let permissions = versions.restricted(old, new);
            if permissions == TablePermissions::of(old) {
                self.tables.remove(&old.number);
            } else {
                self.tables
                    .insert(old.number, (new.updated_at, permissions));
            }
        }
        for old in ROUTINES.all(restored)? {
            if old.created_at <= shared_until
                && let Some(new) = ROUTINES.get(later, &old.id)?
            {
                self.routines.retain(|(id, _)| *id != old.id);
                let is_kept = |role: &Role| new.grantees.iter().any(|one| one <= role);
                if !old.grantees.iter().all(is_kept) {
                    self.routines.push((old.id, new.grantees));
                }
            }
        }
        Ok(())
    }

    pub async fn apply(&self, engine: &Engine) -> Result<(), kalam_engine::Error> {
        for (number, (_, permissions)) in &self.tables {
            permissions.apply(engine, *number).await?;
        }
        for (id, grantees) in &self.routines {
            let stored = engine
                .catalog()
                .routine(id)
                .map(|def| RoutineDef::clone(def));
            let restricted = stored.clone().map(|def| RoutineDef {
                grantees: grantees.clone(),
                ..def
            });
            let change = DefinitionChange {
                routines: Vec::from_iter(restricted),
                expected_routines: vec![(id.clone(), stored)],
                ..DefinitionChange::default()
            };
            engine.change_definitions(change).await?;
        }
        Ok(())
    }
}

impl TablePermissions {
    fn of(table: &TableDef) -> Self {
        Self {
            access_level: table.options.access_level,
            write_level: table.write_level(),
            updatable_columns: table.options.updatable_columns.clone(),
            policies: table.policies.clone(),
            warning: None,
        }
    }

    async fn apply(&self, engine: &Engine, number: TableNumber) -> Result<(), kalam_engine::Error> {
        let catalog = engine.catalog();
        let table = catalog.table_by_number(number);
        let mut def = TableDef::clone(&table.ok_or(kalam_engine::Error::Conflict)?.def);
        def.schema_version += 1;
        def.updated_at = Timestamp::now();
        def.options.access_level = self.access_level;
        if def.write_level() != self.write_level {
            (def.options.write_level, def.options.write_level_is_set) = (self.write_level, true);
        }
        def.options.updatable_columns = self.updatable_columns.clone();
        let change = |policies| DefinitionChange {
            tables: vec![TableDef {
                policies,
                ..def.clone()
            }],
            // The later policies of the dependent tables are already compiled from this table's.
            expected_tables: (catalog.tables())
                .map(|table| (table.def.number, table.def.schema_version))
                .collect(),
            ..DefinitionChange::default()
        };
        match engine
            .change_definitions(change(self.policies.clone()))
            .await
        {
            Err(kalam_engine::Error::Conflict) if self.policies.is_some() => {
                let (policies, warning) = close(&def, def.updated_at);
                tracing::warn!("{warning}");
                engine.change_definitions(change(Some(policies))).await
            }
            result => result,
        }
    }
}

impl TableVersions {
    fn read(restored: &Snapshot, later: &Snapshot, shared_until: Timestamp) -> Result<Self, Error> {
        // A rewrite gives a table a new number.
        let is_current = |def: &TableDef| def.options.replaces.is_none();
        let later = TABLES.all(later)?.into_iter().filter(is_current);
        let mut later = BTreeMap::from_iter(later.map(|def| (def.origin(), def)));
        let restored = TABLES.all(restored)?.into_iter().filter(is_current);
        let shared = restored.filter(|old| old.created_at <= shared_until);
        let pairs = shared.filter_map(|old| later.remove(&old.origin()).map(|new| (old, new)));
        Ok(Self(pairs.collect()))
    }

    /// Returns the restored permissions of a table, without those that it has lost later.
    fn restricted(&self, old: &TableDef, new: &TableDef) -> TablePermissions {
        let mut permissions = TablePermissions::of(old);
        if permissions.access_level == AccessLevel::Public {
            permissions.access_level = new.options.access_level;
        }
        if permissions.write_level == WriteLevel::Public {
            permissions.write_level = new.write_level();
        }
        if old.options.updatable_columns != new.options.updatable_columns {
            permissions.updatable_columns = updatable_in_both(old, new);
        }
        if self.has_stricter_policies(old, new) {
            let fits = new.each_policy().all(|policy| self.fits(policy, old, new));
            if fits {
                permissions.policies.clone_from(&new.policies);
            } else {
                let (policies, warning) = close(old, new.updated_at);
                (permissions.policies, permissions.warning) = (Some(policies), Some(warning));
            }
        }
        permissions
    }

    /// Returns whether the later policies may hide a row that the restored definition shows. Following a rename changes no policy.
    fn has_stricter_policies(&self, old: &TableDef, new: &TableDef) -> bool {
        let mut restored = Vec::from_iter(old.each_policy().map(without_texts));
        for policy in &mut restored {
            for (before, after) in &self.0 {
                if policy_renames::follow(policy, old.number, before, after).is_err() {
                    return new.policies.is_some();
                }
            }
        }
        let later = Vec::from_iter(new.each_policy().map(without_texts));
        let is_private = old.has_one_scope() && old.options.access_level != AccessLevel::Public;
        new.policies.is_some()
            && ((old.policies.is_none() && !is_private)
                || (restored.iter()).any(|one| !one.is_restrictive && !later.contains(one))
                || (later.iter()).any(|one| one.is_restrictive && !restored.contains(one)))
    }

    /// Returns whether the restored schema has the tables and columns that a later policy of a table reads.
    fn fits(&self, policy: &Policy, old: &TableDef, new: &TableDef) -> bool {
        let mut columns = policy.conditions().flat_map(Condition::columns);
        columns.all(|id| is_unchanged(old, new, id))
            && policy.member_queries().all(|query| {
                self.0.iter().any(|(old, new)| {
                    query.reads(old) && query.columns().all(|id| is_unchanged(old, new, id))
                })
            })
    }
}

/// Returns policies that keep the restored ones but allow no row, and a message that says how to open the table.
fn close(table: &TableDef, now: Timestamp) -> (Vec<Policy>, String) {
    let restored = table.each_policy().filter(|own| own.name != CLOSING_POLICY);
    let mut policies = Vec::from_iter(restored.cloned());
    let remedy = if policies.is_empty() {
        "create its policies again".to_owned()
    } else {
        policies.push(closing_policy(now));
        format!(
            "check its restored policies, then run DROP POLICY {CLOSING_POLICY} ON {}",
            qualified(&table.id)
        )
    };
    let warning = format!(
        "`{}` is closed to users, because its later policies need a later schema: {remedy}",
        table.id
    );
    (policies, warning)
}

fn closing_policy(created_at: Timestamp) -> Policy {
    let filter = RowFilter {
        sql: "false".to_owned(),
        columns: Vec::new(),
        uses_time: false,
        uses_email: false,
        sql_version: SqlVersion::CURRENT,
    };
    let condition = Condition {
        sql: filter.sql.clone(),
        root: Conjunction {
            filter: Some(filter),
            ..Conjunction::default()
        },
        needs_format_9: false,
        sql_version: SqlVersion::CURRENT,
        closed_table: None,
    };
    Policy {
        name: CLOSING_POLICY.to_owned(),
        command: PolicyCommand::All,
        using: Some(condition),
        check: None,
        created_at,
        is_restrictive: true,
        expansion: PolicyExpansion::default(),
    }
}

fn without_texts(policy: &Policy) -> Policy {
    let mut policy = policy.clone();
    for condition in policy.using.iter_mut().chain(&mut policy.check) {
        condition.sql.clear();
    }
    policy
}

fn updatable_in_both(old: &TableDef, new: &TableDef) -> UpdatableColumns {
    let (before, after) = (
        &old.options.updatable_columns,
        &new.options.updatable_columns,
    );
    let mut updatable = before.clone();
    if matches!(after, UpdatableColumns::Only(_)) {
        updatable.change_all(PrivilegeChange::Revoke);
    }
    for column in &old.columns {
        let change = match before.contains(column.id) && after.contains(column.id) {
            true => PrivilegeChange::Grant,
            false => PrivilegeChange::Revoke,
        };
        updatable.change(change, column.id);
    }
    updatable
}

fn is_unchanged(old: &TableDef, new: &TableDef, id: ColumnId) -> bool {
    (old.column(id).zip(new.column(id)))
        .is_some_and(|(old, new)| old.name == new.name && old.data_type == new.data_type)
}
