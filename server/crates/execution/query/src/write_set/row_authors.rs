//! Records which user wrote each pending row of a table that is a topic source. With EXECUTE AS USER, the statements of
//! one transaction can write to a SHARED table as different users.

use kalam_engine::{Catalog, Table};
use kalam_model::UserId;
use kalam_model::topic::Author;

use crate::request::statement_env::StatementEnv;

/// The authors of one slice's pending rows. Nothing is recorded unless a topic may need it.
#[derive(Default)]
pub struct Authors {
    pub(super) is_needed: bool,
    /// Whether a topic captures updates or deletes on the table, or `has_unique_references` is true.
    pub needs_old_rows: bool,
    /// Whether a foreign key references unique columns of the table.
    pub has_unique_references: bool,
    is_purge: bool,
    /// The user of the statement that is being evaluated.
    current: Option<UserId>,
    /// The user who last wrote each entry.
    by_entry: Vec<Option<UserId>>,
}

impl Authors {
    /// Sets the current author. Call it before a statement writes to the slice.
    pub fn begin(&mut self, env: &StatementEnv<'_>, table: &Table) {
        let catalog = env.catalog();
        self.is_purge = env.routines.is_purge;
        // A row that is deleted on disconnect needs its author at that time, and the table may have become a topic
        // source by then. A delete needs its author for the cascades that `apply` completes.
        if catalog.topics().has_source(table.def.number)
            || table.def.options.deletes_on_disconnect
            || catalog.foreign_keys().has_cascades(table.def.number)
            || catalog.foreign_keys().needs_old_rows(table.def.number)
        {
            self.set(&catalog, table, &env.caller.user);
        }
    }

    /// Records `user` as the author of the following writes.
    pub fn set(&mut self, catalog: &Catalog, table: &Table, user: &UserId) {
        self.is_needed = true;
        self.has_unique_references = catalog.foreign_keys().needs_old_rows(table.def.number);
        self.needs_old_rows =
            self.has_unique_references || catalog.topics().needs_old_rows(table.def.number);
        self.current = Some(user.clone());
    }

    pub fn touch(&mut self, entry: usize) {
        if self.is_needed {
            if self.by_entry.len() <= entry {
                self.by_entry.resize(entry + 1, None);
            }
            self.by_entry[entry].clone_from(&self.current);
        }
    }

    /// Returns the authors in the format of a write command. `offsets` is `Some` for each entry that became a mutation.
    pub fn seal(self, offsets: &[Option<u64>]) -> Vec<Author> {
        let is_purge = self.is_purge;
        let entries = self.by_entry.into_iter().zip(offsets);
        let written = entries.filter(|(_, offset)| offset.is_some()).enumerate();
        let mut authors = Vec::from_iter(written.map(|(from, (user, _))| Author {
            from,
            user,
            is_purge,
        }));
        authors.dedup_by(|later, earlier| later.user == earlier.user);
        authors
    }
}
