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
    /// The action for changed parent keys, which is `NoAction` if they are primary keys.
    pub on_update: OnDelete,
    pub is_deferrable: bool,
    pub to_parent: ParentLookup,
    pub to_children: ChildLookup,
}

impl ForeignKeyLink {
    /// Returns whether a delete or an update of a parent can change its children.
    #[must_use]
    pub const fn changes_children(&self) -> bool {
        self.on_delete.changes_children() || self.on_update.changes_children()
    }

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
                    && let Some(to_parent) =
                        ParentLookup::new(key, def, parent.current(), &indexes_of(key.parent))
                    && let Some(to_children) =
                        ChildLookup::new(key, def, &indexes_of(def.number), parent.current())
                {
                    keys.add(ForeignKeyLink {
                        name: constraint.name.clone(),
                        child: Arc::clone(child),
                        parent: Arc::clone(parent),
                        on_delete: key.on_delete.clone(),
                        on_update: key
                            .on_update
                            .clone()
                            .filter(|_| to_parent.is_by_index())
                            .unwrap_or(OnDelete::NoAction),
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

    /// Returns whether a write to `parent` can delete or update other rows.
    #[must_use]
    pub fn has_cascades(&self, parent: TableNumber) -> bool {
        let mut links = self.referencing(parent).iter();
        links.any(|link| link.changes_children())
    }

    /// Returns whether a foreign key references unique columns of `parent`. Its updates and deletes then need their old rows.
    #[must_use]
    pub fn needs_old_rows(&self, parent: TableNumber) -> bool {
        self.referencing(parent)
            .iter()
            .any(|link| link.to_parent.is_by_index())
    }

    fn add(&mut self, link: ForeignKeyLink) {
        let link = Arc::new(link);
        let of_child = self.by_child.entry(link.child_number()).or_default();
        of_child.push(Arc::clone(&link));
        let of_parent = self.by_parent.entry(link.parent_number()).or_default();
        of_parent.push(link);
    }
}
