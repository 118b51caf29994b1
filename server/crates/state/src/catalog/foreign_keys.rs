//! The foreign keys of all tables, resolved for writes and listed by child and by parent.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::{IndexDef, OnDelete, TableNumber};
use kalam_store::Layouts;
use kalam_store::foreign_key::{ChildLookup, ParentLookup};

/// A foreign key, resolved against the current versions of its tables.
#[derive(Debug)]
pub struct ForeignKeyLink {
    /// The name of the constraint, which belongs to the child.
    pub name: String,
    pub child: Arc<Layouts>,
    pub parent: Arc<Layouts>,
    pub on_delete: OnDelete,
    pub is_deferrable: bool,
    pub to_parent: ParentLookup,
    pub to_children: ChildLookup,
}

impl ForeignKeyLink {
    #[must_use]
    pub fn child_number(&self) -> TableNumber {
        self.child.current().number
    }

    #[must_use]
    pub fn parent_number(&self) -> TableNumber {
        self.parent.current().number
    }
}

/// The foreign keys of a set of tables.
#[derive(Debug, Default)]
pub struct ForeignKeys {
    by_child: BTreeMap<TableNumber, Vec<Arc<ForeignKeyLink>>>,
    by_parent: BTreeMap<TableNumber, Vec<Arc<ForeignKeyLink>>>,
}

impl ForeignKeys {
    /// Resolves the foreign keys of `tables`, which must be in a deterministic order (I2).
    ///
    /// DDL keeps the parent and the index of every foreign key. They are missing only while the definitions of one commit
    /// are being copied to the data group, when no row is written.
    pub(crate) fn new<'a>(
        tables: impl Iterator<Item = &'a Arc<Layouts>>,
        layouts_of: impl Fn(TableNumber) -> Option<&'a Arc<Layouts>>,
        indexes_of: impl Fn(TableNumber) -> Vec<&'a IndexDef>,
    ) -> Self {
        let mut keys = Self::default();
        for child in tables {
            let def = child.current();
            for (constraint, key) in def.foreign_keys() {
                if let Some(parent) = layouts_of(key.parent)
                    && let Some(to_parent) = ParentLookup::new(key, def, parent.current())
                    && let Some(to_children) =
                        ChildLookup::new(key, def, &indexes_of(def.number), parent.current())
                {
                    keys.add(ForeignKeyLink {
                        name: constraint.name.clone(),
                        child: Arc::clone(child),
                        parent: Arc::clone(parent),
                        on_delete: key.on_delete.clone(),
                        is_deferrable: key.deferral.is_some(),
                        to_parent,
                        to_children,
                    });
                }
            }
        }
        keys
    }

    /// Returns the foreign keys of a child table.
    #[must_use]
    pub fn of(&self, child: TableNumber) -> &[Arc<ForeignKeyLink>] {
        self.by_child.get(&child).map_or(&[], Vec::as_slice)
    }

    /// Returns the foreign keys that reference a parent table.
    #[must_use]
    pub fn referencing(&self, parent: TableNumber) -> &[Arc<ForeignKeyLink>] {
        self.by_parent.get(&parent).map_or(&[], Vec::as_slice)
    }

    /// Returns whether deleting a row of `parent` can delete or update other rows.
    #[must_use]
    pub fn has_cascades(&self, parent: TableNumber) -> bool {
        let mut links = self.referencing(parent).iter();
        links.any(|link| link.on_delete.changes_children())
    }

    fn add(&mut self, link: ForeignKeyLink) {
        let link = Arc::new(link);
        let of_child = self.by_child.entry(link.child_number()).or_default();
        of_child.push(Arc::clone(&link));
        let of_parent = self.by_parent.entry(link.parent_number()).or_default();
        of_parent.push(link);
    }
}
