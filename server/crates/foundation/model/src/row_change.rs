//! Row changes, in the form in which committed writes are passed to subscribers.

use std::sync::Arc;

use kalam_link_core::SeqId;

use crate::row::Row;
use crate::slice_scope::Scope;
use crate::table::TableDef;

/// A change to one row. The old and new rows follow the column layout of `table`.
#[derive(Clone, Debug)]
pub struct Change {
    pub table: Arc<TableDef>,
    pub scope: Scope,
    /// The sequence number of this change in its group. A delete has its own sequence number, distinct from the deleted
    /// row's.
    pub seq: SeqId,
    pub kind: ChangeKind,
}

impl Change {
    /// Returns the memory used by the change, for enforcing limits.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + match &self.kind {
                ChangeKind::Insert { new } => new.memory_bytes(),
                ChangeKind::Update { old, new, .. } => old.memory_bytes() + new.memory_bytes(),
                ChangeKind::Delete { old, .. } => old.memory_bytes(),
            }
    }
}

/// The type of a change, with the row before and after it.
#[derive(Clone, Debug, PartialEq)]
pub enum ChangeKind {
    Insert { new: Row },
    Update { old_seq: SeqId, old: Row, new: Row },
    Delete { old_seq: SeqId, old: Row },
}
