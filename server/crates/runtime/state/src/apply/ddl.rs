//! Applies namespace, table and view DDL in the meta group.

use std::sync::Arc;

use kalam_model::connector::ConnectorKind;
use kalam_model::{
    ApplyResult, ConstraintRule, DefinitionChange, IndexDef, Namespace, NamespaceDef, Rejection,
    TableDef, TableId, TableKind, TableNumber, Timestamp, ViewDef,
};
use kalam_store::connectors::CONNECTORS;
use kalam_store::{Batch, system_records, widens};

use super::index::store_new_index;
use super::{Applier, ApplyError, add_primary_key, constraint_dependencies, policy_dependencies};
use crate::catalog::Table;

impl Applier {
    pub(super) fn create_namespace(
        &mut self,
        batch: &mut Batch,
        name: Namespace,
        at: Timestamp,
    ) -> Result<ApplyResult, ApplyError> {
        if self.catalog.namespace(&name).is_some() {
            return Err(Rejection::Exists {
                name: name.to_string(),
            }
            .into());
        }
        self.store_namespace(
            batch,
            NamespaceDef {
                name,
                description: None,
                created_at: at,
                enums: Vec::new(),
                extensions: Vec::new(),
            },
        )
    }

    pub(super) fn describe_namespace(
        &mut self,
        batch: &mut Batch,
        name: &Namespace,
        description: Option<String>,
    ) -> Result<ApplyResult, ApplyError> {
        let stored = self.catalog.namespace(name).ok_or_else(|| missing(name))?;
        let namespace = NamespaceDef {
            description,
            ..NamespaceDef::clone(stored)
        };
        self.store_namespace(batch, namespace)
    }

    fn store_namespace(
        &mut self,
        batch: &mut Batch,
        namespace: NamespaceDef,
    ) -> Result<ApplyResult, ApplyError> {
        system_records::NAMESPACES.put(batch, &namespace.name, &namespace);
        self.change_catalog().put_namespace(namespace);
        Ok(ApplyResult::Done)
    }

    pub(super) fn drop_namespace(
        &mut self,
        batch: &mut Batch,
        name: &Namespace,
    ) -> Result<ApplyResult, ApplyError> {
        self.require_namespace(name)?;
        if self.catalog.tables_in(name).next().is_some()
            || self.catalog.views_in(name).next().is_some()
            || self.catalog.enums().any(|own| own.id.namespace == *name)
            || self.catalog.routines().any(|def| def.id.namespace == *name)
            || self.catalog.topics().of_namespace(name).next().is_some()
            || !CONNECTORS.under(batch, name)?.is_empty()
        {
            return Err(Rejection::NamespaceNotEmpty {
                name: name.to_string(),
            }
            .into());
        }
        system_records::NAMESPACES.delete(batch, name);
        self.change_catalog().remove_namespace(name);
        Ok(ApplyResult::Done)
    }

    /// Creates a table with its indexes. Its number comes from a persistent counter, so numbers are never reused.
    pub(super) fn create_table(
        &mut self,
        batch: &mut Batch,
        mut table: TableDef,
        indexes: Vec<IndexDef>,
    ) -> Result<ApplyResult, ApplyError> {
        self.require_namespace(&table.id.namespace)?;
        if self.catalog.is_taken(&table.id) {
            return Err(Rejection::Exists {
                name: table.id.to_string(),
            }
            .into());
        }
        check_rows_stay_readable(&table, &[])?;
        let is_unavailable = |old| {
            self.catalog.table_by_number(old).is_none() || self.catalog.is_being_rewritten(old)
        };
        if !self.catalog.has_enums_of(&table) || table.options.replaces.is_some_and(is_unavailable)
        {
            return Err(Rejection::Stale.into());
        }
        let number = system_records::next_number(batch, system_records::TABLE_COUNTER)?;
        let number = TableNumber(u32::try_from(number).expect("table numbers fit into 32 bits"));
        assign_number(&mut table, number);
        constraint_dependencies::check_definition(
            &self.catalog,
            &table,
            &Vec::from_iter(&indexes),
        )?;
        let mut stored = Vec::new();
        for mut index in indexes {
            if table.kind == TableKind::Stream || !index.fits(&table) {
                return Err(Rejection::Malformed { table: number }.into());
            }
            if table.options.replaces.is_none()
                && self
                    .catalog
                    .index(&table.id.namespace, &index.name)
                    .is_some()
            {
                return Err(Rejection::Stale.into());
            }
            index.table = number;
            stored.push(Arc::new(store_new_index(batch, index)?));
        }
        store_table(batch, &table);
        let catalog = self.change_catalog();
        catalog.put_table_version(table.clone());
        catalog.put_indexes(number, stored);
        Ok(ApplyResult::Table(table))
    }

    pub(super) fn alter_table(
        &mut self,
        batch: &mut Batch,
        table: TableDef,
    ) -> Result<ApplyResult, ApplyError> {
        let change = DefinitionChange {
            tables: vec![table.clone()],
            ..DefinitionChange::default()
        };
        self.change_definitions(batch, &change)?;
        Ok(ApplyResult::Table(table))
    }

    /// Checks the next version of a table, and writes it to the batch.
    pub(super) fn store_next_version(
        &self,
        batch: &mut Batch,
        table: &TableDef,
    ) -> Result<(), ApplyError> {
        let stored = self.stored_table(&table.id, table.number)?;
        if stored.def.schema_version.wrapping_add(1) != table.schema_version
            || !stored.indexes.iter().all(|index| index.fits(table))
        {
            return Err(Rejection::Stale.into());
        }
        let versions = system_records::TABLE_HISTORY.under(batch, &table.number)?;
        check_rows_stay_readable(table, &versions)?;
        self.check_topics_fit(table)?;
        policy_dependencies::check_alter(&self.catalog, &stored.def, table)?;
        let indexes = constraint_dependencies::dependable_indexes(batch, stored)?;
        constraint_dependencies::check_definition(&self.catalog, table, &Vec::from_iter(&indexes))?;
        if table.replaces_hidden_key_of(&stored.def) {
            add_primary_key::take_index(batch, stored, table)?;
        }
        store_table(batch, table);
        Ok(())
    }

    pub(super) fn drop_table(
        &mut self,
        batch: &mut Batch,
        id: &TableId,
        number: TableNumber,
    ) -> Result<ApplyResult, ApplyError> {
        let def = &self.stored_table(id, number)?.def;
        policy_dependencies::check_drop_table(&self.catalog, def)?;
        constraint_dependencies::check_drop_table(&self.catalog, def)?;
        self.catalog
            .check_routine_dependencies(|table| table == id, |_| false)?;
        system_records::TABLES.delete(batch, id);
        delete_numbered_records(batch, number)?;
        self.drop_connectors(batch, |def| {
            def.kind == ConnectorKind::KafkaSource { table: number }
        })?;
        self.drop_sources(batch, number);
        self.change_catalog().remove_table(id);
        Ok(ApplyResult::Done)
    }

    pub(super) fn put_view(
        &mut self,
        batch: &mut Batch,
        view: ViewDef,
        replace: bool,
    ) -> Result<ApplyResult, ApplyError> {
        self.require_namespace(&view.id.namespace)?;
        let name_is_taken = if replace {
            self.catalog.table(&view.id).is_some()
        } else {
            self.catalog.is_taken(&view.id)
        };
        if name_is_taken {
            return Err(Rejection::Exists {
                name: view.id.to_string(),
            }
            .into());
        }
        system_records::VIEWS.put(batch, &view.id, &view);
        self.change_catalog().put_view(view);
        Ok(ApplyResult::Done)
    }

    pub(super) fn drop_view(
        &mut self,
        batch: &mut Batch,
        id: &TableId,
    ) -> Result<ApplyResult, ApplyError> {
        self.catalog.view(id).ok_or_else(|| missing(id))?;
        system_records::VIEWS.delete(batch, id);
        self.change_catalog().remove_view(id);
        Ok(ApplyResult::Done)
    }

    fn require_namespace(&self, name: &Namespace) -> Result<(), Rejection> {
        self.catalog
            .namespace(name)
            .map(|_| ())
            .ok_or_else(|| missing(name))
    }

    /// Returns the table named `id`, provided that it has not been dropped and re-created under another number.
    fn stored_table(&self, id: &TableId, number: TableNumber) -> Result<&Table, Rejection> {
        self.catalog
            .table(id)
            .filter(|table| table.def.number == number)
            .map(AsRef::as_ref)
            .ok_or_else(|| missing(id))
    }
}

/// Rejects a definition with which the rows of its own or an earlier version could not be decoded. A row that `apply`
/// cannot decode would stop every cluster member.
fn check_rows_stay_readable(table: &TableDef, earlier: &[TableDef]) -> Result<(), Rejection> {
    let has_unique_ids = (table.columns.iter().enumerate())
        .all(|(position, column)| table.position_of(column.id) == Some(position));
    let mut old_columns = earlier.iter().flat_map(|version| &version.columns);
    let only_widens = old_columns.all(|old| {
        let position = table.position_of(old.id);
        position.is_none_or(|position| widens(old.data_type, table.columns[position].data_type))
    });
    if has_unique_ids && only_widens {
        return Ok(());
    }
    Err(Rejection::Malformed {
        table: table.number,
    })
}

/// Replaces the placeholder number of a new table, also in the foreign keys with which it references itself.
fn assign_number(table: &mut TableDef, number: TableNumber) {
    let placeholder = std::mem::replace(&mut table.number, number);
    for constraint in &mut table.constraints {
        if let ConstraintRule::ForeignKey(key) = &mut constraint.rule
            && key.parent == placeholder
        {
            key.parent = number;
        }
    }
}

pub(super) fn store_table(batch: &mut Batch, table: &TableDef) {
    system_records::TABLES.put(batch, &table.id, table);
    system_records::TABLE_HISTORY.put(batch, &(table.number, table.schema_version), table);
}

/// Deletes the records of a table that are stored under its number.
pub(super) fn delete_numbered_records(
    batch: &mut Batch,
    number: TableNumber,
) -> Result<(), ApplyError> {
    system_records::TABLE_HISTORY.delete_under(batch, &number)?;
    system_records::INDEXES.delete_under(batch, &number)?;
    system_records::SERIAL_COUNTERS.delete_under(batch, &number)?;
    Ok(())
}

pub(super) fn missing(name: &impl ToString) -> Rejection {
    Rejection::Missing {
        name: name.to_string(),
    }
}
