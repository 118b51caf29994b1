//! `system.constraints`, and the descriptions of constraints that other statements and tables show.

use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_link_core::quote;
use kalam_link_core::{DataType, Value};
use kalam_model::Deferral;
use kalam_model::{
    Caller, ColumnId, Constraint, ConstraintKind, ConstraintRule, ConstraintState, ForeignKey,
    IndexDef, IndexOrigin, IndexState, OnDelete, TableDef,
};

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, optional_text, text};

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "constraints",
    columns: &[
        ("namespace_id", DataType::Text),
        ("table_name", DataType::Text),
        ("constraint_name", DataType::Text),
        ("constraint_type", DataType::Text),
        ("column_names", DataType::Text),
        ("definition", DataType::Text),
        ("referenced_namespace_id", DataType::Text),
        ("referenced_table_name", DataType::Text),
        ("referenced_column_names", DataType::Text),
        ("on_delete", DataType::Text),
        ("index_name", DataType::Text),
        ("is_validated", DataType::Boolean),
    ],
    rows: Rows::All(|context| Ok(visible_rows(context, |def, one| vec![row(def, one)]))),
};

/// A constraint of any kind, as one caller sees it.
pub struct ConstraintDescription {
    pub name: String,
    pub kind: ConstraintKind,
    pub columns: Vec<String>,
    /// The SQL that follows `CONSTRAINT name` in a statement that creates the constraint.
    pub definition: String,
    /// The table that a foreign key references, unless it is hidden from the caller.
    pub parent: Option<Arc<Table>>,
    /// The referenced columns, and the name of the key or the index that keeps them unique.
    pub parent_key: Option<(Vec<String>, String)>,
    pub on_delete: Option<&'static str>,
    pub on_update: Option<&'static str>,
    pub deferral: Option<Deferral>,
    /// The index that was created for the constraint.
    pub index: Option<String>,
    pub is_validated: bool,
}

/// Describes the constraints of a table: the primary key, then the others by name.
pub fn describe(catalog: &Catalog, caller: &Caller, table: &Table) -> Vec<ConstraintDescription> {
    let def = &table.def;
    let mut all = Vec::new();
    for constraint in &def.constraints {
        match &constraint.rule {
            ConstraintRule::PrimaryKey => {}
            ConstraintRule::Check { sql, .. } => {
                all.push(of_rule(def, constraint, format!("CHECK ({sql})")));
            }
            ConstraintRule::ForeignKey(key) => {
                let parent = catalog.table_by_number(key.parent);
                let parent = parent.filter(|parent| caller.can_see(&parent.def));
                all.push(of_foreign_key(table, constraint, key, parent));
            }
        }
    }
    let is_unique = |index: &&Arc<IndexDef>| index.origin == IndexOrigin::UniqueConstraint;
    for index in table.indexes.iter().filter(is_unique) {
        let ids = Vec::from_iter(index.columns.iter().map(|column| column.id));
        all.push(ConstraintDescription {
            index: Some(index.name.clone()),
            is_validated: index.state == IndexState::Ready,
            ..of_key(def, index.name.clone(), ConstraintKind::Unique, &ids)
        });
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    if !def.declared_key().is_empty() {
        let (name, kind) = (def.primary_key_name(), ConstraintKind::PrimaryKey);
        all.insert(0, of_key(def, name, kind, &def.primary_key));
    }
    all
}

/// Returns the rows that `rows_of` builds for each constraint of each table that the caller may see.
pub(super) fn visible_rows(
    context: &SystemContext<'_>,
    rows_of: impl Fn(&TableDef, &ConstraintDescription) -> Vec<Vec<Value>>,
) -> Vec<Vec<Value>> {
    let (catalog, caller, mut rows) = (&context.catalog, context.caller, Vec::new());
    for table in catalog.tables().filter(|table| caller.can_see(&table.def)) {
        for constraint in describe(catalog, caller, table) {
            rows.extend(rows_of(&table.def, &constraint));
        }
    }
    rows
}

fn row(def: &TableDef, constraint: &ConstraintDescription) -> Vec<Value> {
    let parent = constraint.parent.as_ref().map(|parent| &parent.def);
    vec![
        text(def.id.namespace.as_str()),
        text(&*def.id.name),
        text(&constraint.name),
        text(constraint.kind.as_str()),
        text(constraint.columns.join(", ")),
        text(&constraint.definition),
        optional_text(parent.map(|parent| parent.id.namespace.as_str())),
        optional_text(parent.map(|parent| &*parent.id.name)),
        optional_text(
            constraint
                .parent_key
                .as_ref()
                .map(|(columns, _)| columns.join(", ")),
        ),
        optional_text(constraint.on_delete),
        optional_text(constraint.index.as_deref()),
        Value::Boolean(constraint.is_validated),
    ]
}

fn of_key(
    def: &TableDef,
    name: String,
    kind: ConstraintKind,
    columns: &[ColumnId],
) -> ConstraintDescription {
    ConstraintDescription {
        name,
        kind,
        columns: names(def, columns),
        definition: format!("{kind} {}", column_list(def, columns)),
        parent: None,
        parent_key: None,
        on_delete: None,
        on_update: None,
        deferral: None,
        index: None,
        is_validated: true,
    }
}

fn of_rule(def: &TableDef, constraint: &Constraint, definition: String) -> ConstraintDescription {
    let (rule, is_validated) = (&constraint.rule, constraint.state == ConstraintState::Valid);
    ConstraintDescription {
        definition: definition + if is_validated { "" } else { " NOT VALID" },
        is_validated,
        ..of_key(def, constraint.name.clone(), rule.kind(), rule.columns())
    }
}

fn of_foreign_key(
    table: &Table,
    constraint: &Constraint,
    key: &ForeignKey,
    parent: Option<&Arc<Table>>,
) -> ConstraintDescription {
    let def = &table.def;
    let mut definition = format!("FOREIGN KEY {}", column_list(def, &key.columns));
    if let Some(parent) = parent.map(|parent| &parent.def) {
        definition += &format!(
            " REFERENCES {}.{} {}",
            quote::if_needed(parent.id.namespace.as_str()),
            quote::if_needed(&parent.id.name),
            column_list(parent, key.referenced(parent))
        );
    }
    if let Some(action) = &key.on_update {
        definition += &format!(" ON UPDATE {}", action.as_str());
    }
    if key.on_delete != OnDelete::NoAction {
        definition += &format!(" ON DELETE {}", key.on_delete.as_str());
    }
    if let OnDelete::SetNull(columns) = &key.on_delete
        && *columns != key.columns
    {
        definition += &format!(" {}", column_list(def, columns));
    }
    definition.extend(
        key.deferral
            .map(|deferral| format!(" {}", deferral.as_str())),
    );
    let mut indexes = table.indexes.iter();
    let index = indexes.find(|index| index.origin == IndexOrigin::ForeignKey && key.can_use(index));
    ConstraintDescription {
        parent: parent.cloned(),
        parent_key: parent.map(|parent| {
            let unique = parent.indexes.iter().find(|index| key.relies_on(index));
            (
                names(&parent.def, key.referenced(&parent.def)),
                unique.map_or_else(|| parent.def.primary_key_name(), |index| index.name.clone()),
            )
        }),
        on_delete: Some(key.on_delete.as_str()),
        on_update: key.on_update.as_ref().map(OnDelete::as_str),
        deferral: key.deferral,
        index: index.map(|index| index.name.clone()),
        ..of_rule(def, constraint, definition)
    }
}

fn names(def: &TableDef, ids: &[ColumnId]) -> Vec<String> {
    let columns = ids.iter().filter_map(|id| def.column(*id));
    columns.map(|column| column.name.clone()).collect()
}

fn column_list(def: &TableDef, ids: &[ColumnId]) -> String {
    let columns = Vec::from_iter(names(def, ids).iter().map(|name| quote::if_needed(name)));
    format!("({})", columns.join(", "))
}
