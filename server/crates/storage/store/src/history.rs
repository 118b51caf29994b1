//! The history of a database, which is what PostgreSQL calls a timeline.
//!
//! A restore or a copy of the data directory forks the history: the original and the copy then assign the same sequence
//! numbers, table numbers and column ids to different things. The history's id tells them apart in backups and in resume points.

use kalam_model::{TableDef, TableKind, TableNumber, Timestamp};
use kalam_segment::storage_lease::random_token;
use serde::{Deserialize, Serialize};

use crate::cluster_records::Identity;
use crate::cold_tier::storage_owner::DirectoryId;
use crate::db::{Reader, Store};
use crate::error::Error;
use crate::system_records::{EmptyKey, Space, TABLES};
use crate::write_batch::Sync;

const HISTORY: Space<EmptyKey, History> = Space::new(190, "history");
/// The data directory in which the history runs. Between a fork and the next start, it is missing unless the history replaces another.
pub(crate) const HISTORY_DIRECTORY: Space<EmptyKey, DirectoryId> =
    Space::new(191, "directory of the history");
/// The USER tables at each fork, by fork and table.
pub const FORKED_TABLES: Space<(String, TableNumber), ForkedTable> =
    Space::new(192, "table at a fork");

/// The number of earlier histories that a history records.
const PREDECESSORS_MAX: usize = 64;

/// One line of a database's changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub id: String,
    /// The time of the first start after the fork. It is zero for a history without a parent.
    pub began_at: Timestamp,
    /// The parent comes first.
    pub predecessors: Vec<Predecessor>,
}

/// An ancestor of a history, or a history that ran in the same data directory until a restore replaced it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    pub id: String,
    pub began_at: Timestamp,
    /// The time of the last state that is inherited from it. `None` unless it is an ancestor.
    pub forked_at: Option<Timestamp>,
    /// Whether a restore has taken over its data directory. Otherwise it may still run on another server.
    pub is_replaced: bool,
}

/// A table's definition at a fork, which is the last one that both histories have in common.
#[derive(Serialize, Deserialize)]
pub struct ForkedTable {
    pub fork: String,
    pub def: TableDef,
}

impl History {
    /// Creates a history without a parent.
    #[must_use]
    pub fn first(id: String) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    /// Reads the history of a database. A cluster that an older release has formed has no record, and uses its own id.
    pub fn read(reader: &impl Reader) -> Result<Option<Self>, Error> {
        if let Some(history) = HISTORY.get(reader, &EmptyKey)? {
            return Ok(Some(history));
        }
        Ok(Identity::read(reader)?.map(|identity| Self::first(identity.cluster.to_string())))
    }

    #[must_use]
    pub fn parent(&self) -> Option<&Predecessor> {
        self.predecessors.first()
    }

    /// Starts a new history in a database that has the state of this history at the time `at`. `replaced` is the history whose data
    /// directory it will take over.
    pub fn fork(&self, store: &Store, at: Timestamp, replaced: Option<&Self>) -> Result<(), Error> {
        let mut child = Self::first(new_id()?);
        child.predecessors.push(self.as_predecessor(Some(at)));
        child.predecessors.extend_from_slice(&self.predecessors);
        if let Some(replaced) = replaced {
            child.add_replaced(replaced.as_predecessor(None));
            let earlier = replaced.predecessors.iter().filter(|one| one.is_replaced);
            earlier.for_each(|one| child.add_replaced(one.clone()));
        }
        child.predecessors.truncate(PREDECESSORS_MAX);

        let mut batch = store.batch();
        for def in TABLES.all(&batch)? {
            if def.kind == TableKind::User {
                let fork = child.id.clone();
                let key = (fork.clone(), def.number);
                FORKED_TABLES.put(&mut batch, &key, &ForkedTable { fork, def });
            }
        }
        HISTORY.put(&mut batch, &EmptyKey, &child);
        match replaced {
            Some(_) => HISTORY_DIRECTORY.put(&mut batch, &EmptyKey, &DirectoryId::of(store)?),
            None => HISTORY_DIRECTORY.delete(&mut batch, &EmptyKey),
        }
        batch.commit(Sync::Yes)
    }

    /// Records that this history runs in the store's data directory.
    pub fn write(&self, store: &Store) -> Result<(), Error> {
        let mut batch = store.batch();
        HISTORY.put(&mut batch, &EmptyKey, self);
        HISTORY_DIRECTORY.put(&mut batch, &EmptyKey, &DirectoryId::of(store)?);
        batch.commit(Sync::Yes)
    }

    fn as_predecessor(&self, forked_at: Option<Timestamp>) -> Predecessor {
        Predecessor {
            id: self.id.clone(),
            began_at: self.began_at,
            forked_at,
            is_replaced: false,
        }
    }

    fn add_replaced(&mut self, replaced: Predecessor) {
        match (self.predecessors.iter_mut()).find(|known| known.id == replaced.id) {
            Some(known) => known.is_replaced = true,
            None => self.predecessors.push(Predecessor {
                forked_at: None,
                is_replaced: true,
                ..replaced
            }),
        }
    }
}

/// Returns the data directory in which the database's history runs or will run, if that is known.
pub fn directory(reader: &impl Reader) -> Result<Option<DirectoryId>, Error> {
    HISTORY_DIRECTORY.get(reader, &EmptyKey)
}

pub fn new_id() -> Result<String, Error> {
    Ok(format!("{:016x}", random_token()?))
}
