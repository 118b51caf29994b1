//! Definitions of row triggers. They are part of their table's definition, so the schema version of a write proves that
//! the write has fired the current triggers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::object_name::TableId;
use crate::table::{ColumnId, TableDef};

/// A function that runs for each row that a statement writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerDef {
    pub name: String,
    pub timing: TriggerTiming,
    pub events: BTreeSet<TriggerEvent>,
    /// The columns of `UPDATE OF`. If empty, every UPDATE fires the trigger.
    pub columns: Vec<ColumnId>,
    /// The SQL text of WHEN, which reads `new.column` and `old.column`.
    pub condition: Option<String>,
    pub function: TableId,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_disabled: bool,
}

impl TriggerDef {
    pub const PER_TABLE_MAX: usize = 16;

    #[must_use]
    pub fn fires_on(&self, event: TriggerEvent) -> bool {
        !self.is_disabled && self.events.contains(&event)
    }
}

/// The point in a statement at which a trigger runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerTiming {
    Before,
    After,
}

/// The kind of write that fires a trigger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TriggerEvent {
    Insert,
    Delete,
    Update,
}

impl TableDef {
    #[must_use]
    pub fn has_trigger(&self, event: TriggerEvent) -> bool {
        self.triggers.iter().any(|one| one.fires_on(event))
    }
}
