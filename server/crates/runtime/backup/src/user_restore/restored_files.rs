//! Uploads the files of restored rows again. They get new ids, because their old files may still await deletion.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use kalam_engine::{Engine, NewUpload, UploadGuard};
use kalam_model::{FileInfo, Row, Scope, UploadId, Value, upload};
use kalam_store::{Snapshot, uploads};
use parking_lot::Mutex;

use super::table_pair::TablePair;
use crate::user_data_error::UserDataError;

/// The files that the restore of one table has uploaded. Dropping it releases those that no row refers to.
pub(super) struct RestoredFiles {
    engine: Arc<Engine>,
    backup: Snapshot,
    /// The new uploads by their ids in the backup, so that the retry of a command copies nothing.
    copies: Mutex<BTreeMap<UploadId, (FileInfo, UploadGuard)>>,
}

impl RestoredFiles {
    pub fn new(engine: &Arc<Engine>, backup: &Snapshot) -> Self {
        Self {
            engine: Arc::clone(engine),
            backup: backup.clone(),
            copies: Mutex::default(),
        }
    }

    /// Replaces each file of a row from the backup with an equal file of the `current` row, or else with a copy. Blocks.
    pub fn replace(
        &self,
        pair: &TablePair,
        row: &mut Row,
        current: Option<&Row>,
    ) -> Result<(), UserDataError> {
        for (position, id) in keep_equal_files(pair, row, current) {
            row.0[position] = match self.copies.lock().entry(id) {
                Entry::Occupied(copied) => upload::value_of(&copied.get().0),
                Entry::Vacant(vacant) => upload::value_of(&vacant.insert(self.copy(pair, id)?).0),
            };
        }
        Ok(())
    }

    fn copy(
        &self,
        pair: &TablePair,
        id: UploadId,
    ) -> Result<(FileInfo, UploadGuard), UserDataError> {
        let missing = || pair.violation(format!("the backup lacks the file {}", id.0));
        let record = uploads::get(&self.backup, pair.backup.slice(), id)?.ok_or_else(missing)?;
        let source = uploads::open(&self.backup, record)?.ok_or_else(missing)?;
        let new = NewUpload {
            table: &pair.table.def,
            scope: &Scope::User(pair.user.clone()),
            uploader: &pair.user,
            name: &source.info.name,
        };
        Ok(self.engine.upload_copy(new, &source)?)
    }
}

/// Replaces the files of a row from the backup with the equal files of the `current` row. Returns the positions and ids of the
/// other files.
pub(super) fn keep_equal_files(
    pair: &TablePair,
    row: &mut Row,
    current: Option<&Row>,
) -> Vec<(usize, UploadId)> {
    let contents = |value: &Value| upload::info_of(value).map(|info| (info.name, info.sha256));
    let mut others = Vec::new();
    for (position, _) in pair.table.def.file_columns() {
        let saved = &mut row.0[position];
        let current = current.map(|row| &row.0[position]);
        match current.filter(|current| contents(current) == contents(saved)) {
            Some(equal) => saved.clone_from(equal),
            None => others.extend(UploadId::of_value(saved).map(|id| (position, id))),
        }
    }
    others
}
