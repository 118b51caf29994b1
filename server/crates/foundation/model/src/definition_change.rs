//! An atomic change to routines, enum types and tables that depend on each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::enum_type::EnumType;
use crate::object_name::{Namespace, TableId};
use crate::routine::RoutineDef;
use crate::table::{TableDef, TableNumber};
use crate::topic::TopicDef;
use crate::view::ViewDef;

/// New definitions, and the stored ones from which they were derived. The change is stale if a stored definition differs,
/// or if a table that it does not list depends on a changed definition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DefinitionChange {
    /// The next version of each changed table.
    pub tables: Vec<TableDef>,
    /// The new definition of each changed routine.
    pub routines: Vec<RoutineDef>,
    pub dropped_routines: BTreeSet<TableId>,
    /// The schema version that each of these tables must have.
    pub expected_tables: BTreeMap<TableNumber, u32>,
    /// The definition that each of these routines must have, or `None` if it must not exist.
    pub expected_routines: Vec<(TableId, Option<RoutineDef>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub enums: Vec<EnumChange>,
    /// The namespace of each created extension, or `None` for a dropped one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extensions: BTreeMap<String, Option<Namespace>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rename: Option<Rename>,
}

/// The part of a change that renames one of its tables, or a column of that table. The change has all definitions that follow
/// the new name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rename {
    pub table: TableNumber,
    /// The stored and the new definition of each view that reads a table with a new name.
    pub views: Vec<(ViewDef, ViewDef)>,
    /// The next revision of each topic with a condition that has the name.
    pub topics: Vec<TopicDef>,
}

/// The stored and the new definition of an enum type. `None` means that the type does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnumChange {
    pub id: TableId,
    pub old: Option<Arc<EnumType>>,
    pub new: Option<Arc<EnumType>>,
}

impl DefinitionChange {
    /// Returns the existing routines that get a new definition. A change of grants alone does not count.
    #[must_use]
    pub fn replaced_routines(&self) -> BTreeSet<TableId> {
        let replaced = |new: &RoutineDef| {
            let (_, old) = self
                .expected_routines
                .iter()
                .find(|(id, _)| *id == new.id)?;
            let mut old = old.clone()?;
            old.grantees.clone_from(&new.grantees);
            (old != *new).then_some(old.id)
        };
        self.routines.iter().filter_map(replaced).collect()
    }
}
