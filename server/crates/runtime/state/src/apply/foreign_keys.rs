//! Enforces foreign keys after the last mutation of a command: every written row has its parent, and no deleted row has
//! a child. The order of commands decides every race, so no locks are needed.
//!
//! The executor expands ON DELETE CASCADE and SET NULL into ordinary mutations, because it can read cold rows. A *late
//! child* is a row that was committed after the executor had read the children. It is almost always hot, so `apply`
//! cascades to it. A retry would never succeed while children keep arriving.

use std::sync::Arc;

use kalam_model::topic::Author;
use kalam_model::{
    ColumnId, ConstraintRule, ForeignKeyViolation, Mutation, OnDelete, Rejection, RowKey, Scope,
    SeqId, SeqRange, TableWrite, TriggerEvent, UserId, Value,
};
use kalam_store::{KeyRange, Layouts, Reader, Slice, hot_tier, row_codec};

use super::{Applier, ApplyError};
use crate::catalog::{ForeignKeyLink, ForeignKeys};

/// The maximum number of late children per command, because all writers wait for them.
const LATE_CHILDREN_MAX: usize = 10_000;

impl Applier {
    /// Resolves the foreign keys again after the data group's schemas or indexes have changed.
    pub(super) fn refresh_foreign_keys(&mut self) {
        self.foreign_keys = Arc::new(ForeignKeys::new(
            self.schemas.values(),
            |table| self.schemas.get(&table),
            |table| self.indexes_of(table).iter().collect(),
        ));
    }
}

/// The references that a command must leave intact.
pub(super) struct ReferenceChecks {
    /// The command's first seq.
    first: SeqId,
    /// The parents that written rows reference.
    referenced: Vec<ParentKeys>,
    /// The deleted parents whose foreign keys change their children.
    cascading: Vec<ParentKeys>,
    /// The other deleted parents.
    restricted: Vec<ParentKeys>,
    /// The parent keys that updates have replaced.
    changed: Vec<ParentKeys>,
    truncated: Vec<(Arc<ForeignKeyLink>, Scope)>,
    late_children: usize,
}

/// The parent keys that one write uses, for one foreign key.
struct ParentKeys {
    link: Arc<ForeignKeyLink>,
    scope: Scope,
    parents: Slice,
    children: Slice,
    /// Each key, with the index of its mutation in the write.
    keys: Vec<(RowKey, usize)>,
    /// The seq of the write's first mutation.
    first: SeqId,
    authors: Vec<Author>,
}

impl ReferenceChecks {
    pub const fn new(first: SeqId) -> Self {
        Self {
            first,
            referenced: Vec::new(),
            cascading: Vec::new(),
            restricted: Vec::new(),
            changed: Vec::new(),
            truncated: Vec::new(),
            late_children: 0,
        }
    }

    /// Collects the references of a write before it is applied. Its mutations get the seqs from `first` on.
    pub fn collect(
        &mut self,
        foreign_keys: &ForeignKeys,
        reader: &impl Reader,
        write: &TableWrite,
        first: SeqId,
    ) -> Result<(), ApplyError> {
        // The cascade to a late child only removes references.
        if self.late_children == 0 {
            for link in foreign_keys.of(write.table) {
                let keys = referenced_keys(link, write);
                self.referenced
                    .extend(ParentKeys::new(link, write, first, keys));
            }
        }
        let links = foreign_keys.referencing(write.table);
        let Some(layouts) = links.first().map(|link| &link.parent) else {
            return Ok(());
        };
        let deleted = deleted_keys(reader, layouts, write)?;
        let is_truncated = (write.mutations.iter()).any(|one| matches!(one, Mutation::Truncate));
        for link in links {
            let mut keys = deleted.clone();
            if link.to_parent.is_by_index() {
                let changed;
                [keys, changed] = released_keys(reader, link, write)?;
                self.changed
                    .extend(ParentKeys::new(link, write, first, changed));
            }
            let keys = ParentKeys::new(link, write, first, keys);
            if link.on_delete.changes_children() {
                self.cascading.extend(keys);
            } else {
                self.restricted.extend(keys);
            }
            if is_truncated {
                self.truncated.push((Arc::clone(link), write.scope.clone()));
            }
        }
        Ok(())
    }

    /// Forgets the references of DEFERRABLE foreign keys. As in PostgreSQL, ON DELETE RESTRICT is never deferred.
    pub fn skip_deferrable(&mut self) {
        self.referenced.retain(|keys| !keys.link.is_deferrable);
        self.restricted
            .retain(|keys| !keys.link.is_deferrable || keys.link.on_delete == OnDelete::Restrict);
        self.changed
            .retain(|keys| !keys.link.is_deferrable || keys.link.on_update == OnDelete::Restrict);
    }

    /// Returns the next write that cascades to late children, or `None` if there are no more. Call it after the last
    /// mutation, and collect and apply the write like any other.
    pub fn next_cascade(&mut self, reader: &impl Reader) -> Result<Option<TableWrite>, ApplyError> {
        // A row that the command itself adds to a deleted parent is an error, and no late child.
        self.verify_parents_exist(reader)?;
        while let Some(deleted) = self.cascading.last_mut() {
            let Some((key, mutation)) = deleted.keys.pop() else {
                self.cascading.pop();
                continue;
            };
            let rows_max = LATE_CHILDREN_MAX - self.late_children;
            let orphans = deleted.orphans(reader, &key, rows_max + 1)?;
            if orphans.is_empty() {
                continue;
            }
            // A delete without an author was made by the server, and never cascades.
            let author =
                Author::of(&deleted.authors, mutation).filter(|_| orphans.len() <= rows_max);
            let author = author.ok_or_else(|| deleted.still_referenced())?;
            self.late_children += orphans.len();
            return deleted.cascade(reader, &orphans, author).map(Some);
        }
        Ok(None)
    }

    /// Rejects the command if it leaves a row without its parent. Call it after the last mutation.
    pub fn verify(&mut self, reader: &impl Reader) -> Result<(), ApplyError> {
        self.verify_parents_exist(reader)?;
        for deleted in self.restricted.iter().chain(&self.cascading) {
            for (key, _) in &deleted.keys {
                if !deleted.orphans(reader, key, 1)?.is_empty() {
                    return Err(deleted.still_referenced());
                }
            }
        }
        for updated in &self.changed {
            for (key, _) in &updated.keys {
                if !updated.orphans(reader, key, 1)?.is_empty() {
                    return Err(violation(&updated.link, ForeignKeyViolation::ValuesChanged));
                }
            }
        }
        for (link, scope) in &self.truncated {
            // The rows that the command wrote were checked one by one. Checking the older rows would take too long.
            let older = SeqRange::new(SeqId::ZERO, SeqId(self.first.0 - 1));
            let children = Slice::new(link.child_number(), scope);
            if !hot_tier::keys_of_seqs(reader, &children, &KeyRange::default(), older, 1)?
                .is_empty()
            {
                return Err(violation(link, ForeignKeyViolation::Truncated));
            }
        }
        Ok(())
    }

    fn verify_parents_exist(&mut self, reader: &impl Reader) -> Result<(), ApplyError> {
        for written in std::mem::take(&mut self.referenced) {
            let mut last_found = None;
            for (key, index) in &written.keys {
                if last_found == Some(key) || written.has_parent(reader, key)? {
                    last_found = Some(key);
                    continue;
                }
                // A later mutation of the command may have removed the row again.
                let seq = SeqId(written.first.0 + *index as u64);
                if hot_tier::get(reader, &written.children, seq)?.is_some() {
                    let mutation = seq.0 - self.first.0;
                    let missing = ForeignKeyViolation::MissingParent { mutation };
                    return Err(violation(&written.link, missing));
                }
            }
        }
        Ok(())
    }
}

impl ParentKeys {
    /// Returns `None` if there are no keys.
    fn new(
        link: &Arc<ForeignKeyLink>,
        write: &TableWrite,
        first: SeqId,
        keys: Vec<(RowKey, usize)>,
    ) -> Option<Self> {
        (!keys.is_empty()).then(|| Self {
            link: Arc::clone(link),
            scope: write.scope.clone(),
            parents: Slice::new(link.parent_number(), &write.scope),
            children: Slice::new(link.child_number(), &write.scope),
            keys,
            first,
            authors: write.authors.clone(),
        })
    }

    /// Returns whether a referenced parent exists. An update of that parent is no reason to run a READ COMMITTED statement
    /// again, and the commit detects its deletion.
    fn has_parent(&self, reader: &impl Reader, key: &RowKey) -> Result<bool, ApplyError> {
        let exists = || self.link.to_parent.exists(reader, &self.parents, key);
        let log = reader.read_log();
        Ok(log.map_or_else(exists, |log| log.record_if_missing(exists))?)
    }

    /// Returns up to `limit` children of a deleted parent, unless the command has inserted that parent again.
    fn orphans(
        &self,
        reader: &impl Reader,
        key: &RowKey,
        limit: usize,
    ) -> Result<Vec<(RowKey, SeqId)>, ApplyError> {
        let mut scan = self.link.to_children.scan(&self.children, key)?;
        let mut children = scan.next_page(reader, limit)?;
        if !children.is_empty() && self.link.to_parent.exists(reader, &self.parents, key)? {
            children.clear();
        }
        Ok(children)
    }

    /// Returns the write that deletes or updates late children. If that needs a segment file, a CHECK or a trigger, the
    /// command is rejected, and the executor repeats it.
    fn cascade(
        &self,
        reader: &impl Reader,
        orphans: &[(RowKey, SeqId)],
        author: &UserId,
    ) -> Result<TableWrite, ApplyError> {
        let layouts = &self.link.child;
        let event = match self.link.on_delete {
            OnDelete::SetNull(_) => TriggerEvent::Update,
            _ => TriggerEvent::Delete,
        };
        if layouts.current().has_trigger(event) {
            return Err(self.still_referenced());
        }
        let mut mutations = Vec::with_capacity(orphans.len());
        for &(_, old_seq) in orphans {
            let stored = hot_tier::get(reader, &self.children, old_seq)?;
            let stored = stored.ok_or_else(|| self.still_referenced())?;
            mutations.push(match &self.link.on_delete {
                OnDelete::SetNull(columns) => {
                    let mut row = row_codec::decode(layouts, &stored)?;
                    for id in columns {
                        let position = freely_nullable(layouts, *id);
                        row.0[position.ok_or_else(|| self.still_referenced())?] = Value::Null;
                    }
                    Mutation::Update {
                        old_seq,
                        old: None,
                        row,
                    }
                }
                _ => Mutation::Delete {
                    old_seq,
                    old: None,
                    key: None,
                },
            });
        }
        Ok(TableWrite {
            table: layouts.current().number,
            schema_version: layouts.current().schema_version,
            scope: self.scope.clone(),
            omits_old_rows: false,
            mutations,
            authors: Author::only(Some(author.clone())),
        })
    }

    fn still_referenced(&self) -> ApplyError {
        violation(&self.link, ForeignKeyViolation::StillReferenced)
    }
}

fn referenced_keys(link: &ForeignKeyLink, write: &TableWrite) -> Vec<(RowKey, usize)> {
    let referenced = |(index, mutation): (usize, &Mutation)| match mutation {
        Mutation::Insert { row } | Mutation::Update { row, .. } => {
            Some((link.to_parent.key_of(row)?, index))
        }
        Mutation::Delete { .. } | Mutation::Truncate | Mutation::InsertEncoded { .. } => None,
    };
    let mutations = write.mutations.iter().enumerate();
    mutations.filter_map(referenced).collect()
}

/// Returns the keys of the rows that a write deletes. A row that is neither hot nor named by its key is left out, because
/// its mutation will be rejected as stale.
fn deleted_keys(
    reader: &impl Reader,
    layouts: &Layouts,
    write: &TableWrite,
) -> Result<Vec<(RowKey, usize)>, ApplyError> {
    let (slice, mut keys) = (Slice::new(write.table, &write.scope), Vec::new());
    for (index, mutation) in write.mutations.iter().enumerate() {
        let Mutation::Delete { old_seq, key, .. } = mutation else {
            continue;
        };
        let key_of = |stored: &[u8]| row_codec::key_of(layouts, stored);
        let stored_key = hot_tier::read(reader, &slice, *old_seq, key_of)?.flatten();
        let key = stored_key.or_else(|| key.clone());
        keys.extend(key.map(|key| (key, index)));
    }
    Ok(keys)
}

/// Returns the unique values that the deletes of a write remove from the parent, and those that its updates remove.
fn released_keys(
    reader: &impl Reader,
    link: &ForeignKeyLink,
    write: &TableWrite,
) -> Result<[Vec<(RowKey, usize)>; 2], ApplyError> {
    let (slice, mut keys) = (
        Slice::new(write.table, &write.scope),
        [Vec::new(), Vec::new()],
    );
    for (index, mutation) in write.mutations.iter().enumerate() {
        let (old_seq, old, new) = match mutation {
            Mutation::Delete { old_seq, old, .. } => (old_seq, old, None),
            Mutation::Update { old_seq, old, row } => (old_seq, old, Some(row)),
            Mutation::Insert { .. } | Mutation::InsertEncoded { .. } | Mutation::Truncate => {
                continue;
            }
        };
        let key = match old {
            Some(old) => link.to_parent.key_of_parent(old),
            None => match hot_tier::get(reader, &slice, *old_seq)? {
                Some(stored) => link
                    .to_parent
                    .key_of_parent(&row_codec::decode(&link.parent, &stored)?),
                // The server deletes rows that it cannot read, and any of them may have children.
                None if write.omits_old_rows && write.authors.is_empty() => {
                    return Err(violation(link, ForeignKeyViolation::StillReferenced));
                }
                None => return Err(Rejection::Stale.into()),
            },
        };
        if key != new.and_then(|row| link.to_parent.key_of_parent(row)) {
            keys[usize::from(new.is_some())].extend(key.map(|key| (key, index)));
        }
    }
    Ok(keys)
}

/// Returns the position of a column, if it accepts NULL and no CHECK constraint or generated column can read it.
fn freely_nullable(layouts: &Layouts, id: ColumnId) -> Option<usize> {
    let def = layouts.current();
    let is_checked = def.constraints.iter().any(
        |one| matches!(&one.rule, ConstraintRule::Check { columns, .. } if columns.contains(&id)),
    ) || def.has_generated_column();
    def.position_of(id)
        .filter(|position| !is_checked && def.accepts_null(&def.columns[*position]))
}

fn violation(link: &ForeignKeyLink, violation: ForeignKeyViolation) -> ApplyError {
    ApplyError::Rejected(Rejection::ForeignKey {
        table: link.child_number(),
        constraint: link.name.clone(),
        violation,
    })
}
