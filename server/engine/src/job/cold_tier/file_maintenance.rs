//! Brings the files in storages in line with the database. It processes the file work that commands have recorded, such
//! as rewriting manifests, and deletes replaced segment files after their retention period.
//!
//! A record is deleted only after its work is done, so a crash or a storage failure only delays the work.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use kalam_model::{Command, FileWork, Place, SeqId, SliceFolder, TableNumber, Timestamp, UserId};
use kalam_segment::wait_all;
use kalam_store::cold::{self, directories};
use kalam_store::list_slices::{Census, Having};
use kalam_store::meta::{FILE_WORK, FOLDERS, REPLACED, Replaced, Whole, WorkOf};
use kalam_store::{Slice, Sync};

use super::handles::Tools;
use super::purged_user_files;
use crate::apply::SliceName;
use crate::error::Error;

/// The number of directories or files that are processed concurrently.
const AT_ONCE: usize = 32;

/// The time that one step may spend clearing the slices of a dropped table.
const CLEARING_TIME: Duration = Duration::from_secs(1);

/// Whether a pass includes buckets or leaves them to a later pass, because each bucket request costs money.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Buckets {
    Included,
    LeftOut,
}

/// One incremental pass over all pending file work.
pub(super) struct Pass {
    buckets: Buckets,
    /// The cutoff time. Files that were replaced at or before it are deleted.
    kept_after: Timestamp,
    stage: Stage,
    cursor: Vec<u8>,
    /// The first storage error.
    failure: Option<Error>,
    /// Whether a file that was due for deletion was kept because a snapshot may still read it.
    pub has_met_readers: bool,
}

/// The phase of a pass: first the recorded work, then the deletion of replaced files.
#[derive(PartialEq, Eq)]
enum Stage {
    Asked,
    Replaced,
    Done,
}

impl Pass {
    pub fn new(buckets: Buckets) -> Self {
        Self {
            buckets,
            kept_after: Timestamp::default(),
            stage: Stage::Asked,
            cursor: Vec::new(),
            failure: None,
            has_met_readers: false,
        }
    }

    pub fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Runs one step of the pass. Returns the slices whose directories it has reconciled.
    pub fn step(&mut self, tools: &mut Tools, keep_ms: u64) -> Result<Vec<SliceName>, Error> {
        if self.stage == Stage::Replaced {
            self.remove_replaced(tools)?;
            return Ok(Vec::new());
        }
        let page = FILE_WORK.next_page(&tools.store.snapshot(), &mut self.cursor, AT_ONCE)?;
        if page.is_empty() {
            (self.stage, self.cursor, self.kept_after) = (
                Stage::Replaced,
                Vec::new(),
                Timestamp::now().minus_ms(keep_ms),
            );
        }
        let (mut slices, mut purged, mut done) = (BTreeSet::new(), BTreeMap::new(), Vec::new());
        for asked in page {
            match &asked.0 {
                FileWork::Folder(folder) => {
                    slices.extend(
                        self.takes(tools, &folder.place.storage)
                            .then(|| (folder.table, folder.scope.clone())),
                    );
                    continue;
                }
                // Each page records more directory work, which triggers the next pass.
                FileWork::DroppedTable(table) if !clear_some(tools, *table)? => continue,
                FileWork::DroppedTable(_) => {}
                FileWork::AlteredTable(table) => ask_for_one_manifest(tools, *table, asked.1)?,
                FileWork::PurgedUser(user) => {
                    purged.insert(user.clone(), asked.clone());
                    continue;
                }
            }
            done.push(asked);
        }
        let recorded =
            purged_user_files::expire_recorded(tools, &purged.keys().cloned().collect())?;
        for (user, asked) in purged {
            let places = recorded.iter().filter(|(owner, _)| *owner == user);
            if self.expire_listed(tools, &user, places.map(|(_, place)| place.clone()))? {
                done.push(asked);
            }
        }
        forget_work(tools, &done)?;
        let failures = of_slices(tools, &slices)?;
        self.failure = self.failure.take().or(failures.into_values().next());
        Ok(slices.into_iter().collect())
    }

    /// Expires the replaced files in a purged user's directories. Returns false if a directory is left for a later
    /// pass.
    fn expire_listed(
        &mut self,
        tools: &Tools,
        user: &UserId,
        recorded: impl Iterator<Item = Place>,
    ) -> Result<bool, Error> {
        let mut places = purged_user_files::current_places(tools, user)?;
        places.extend(recorded);
        let mut is_complete = true;
        for place in places {
            if !self.takes(tools, &place.storage) {
                is_complete = false;
            } else if let Err(error) = purged_user_files::expire_listed(tools, user, &place) {
                self.failure.get_or_insert(error);
                is_complete = false;
            }
        }
        Ok(is_complete)
    }

    fn takes(&self, tools: &Tools, storage: &str) -> bool {
        self.buckets == Buckets::Included
            || tools
                .storage(storage)
                .is_ok_and(|storage| !storage.is_bucket())
    }

    fn remove_replaced(&mut self, tools: &mut Tools) -> Result<(), Error> {
        let mut page = REPLACED.next_page(&tools.store.snapshot(), &mut self.cursor, AT_ONCE)?;
        page.retain(|file| file.at <= self.kept_after);
        let is_last = page.len() < AT_ONCE;
        let mut unread = Vec::new();
        for file in page {
            if file.is_in_use(&tools.store)? {
                self.has_met_readers = true;
            } else if self.takes(tools, &file.place.storage) {
                unread.push(file);
            }
        }
        self.failure = self.failure.take().or(remove_files(tools, &unread)?);
        if is_last {
            self.stage = Stage::Done;
            if let Some(error) = &self.failure {
                tracing::warn!(
                    error = error.for_administrators(),
                    "file maintenance failed and will be retried"
                );
            }
        }
        Ok(())
    }
}

/// Reconciles all directories of these slices, including those without recorded work: after a backup is restored, no
/// record says what has changed in them. Returns the failures by slice.
pub(super) fn of_slices(
    tools: &mut Tools,
    slices: &BTreeSet<SliceName>,
) -> Result<BTreeMap<Slice, Error>, Error> {
    let (mut asked, mut folders) = (Vec::new(), BTreeSet::new());
    for (table, scope) in slices {
        let snapshot = tools.store.snapshot();
        asked.extend(FILE_WORK.under(&snapshot, &WorkOf(&Slice::new(*table, scope)))?);
        folders.extend(cold::folders_of(&snapshot, *table, scope)?);
    }
    folders.extend(asked.iter().filter_map(folder_of).cloned());
    let folders = Vec::from_iter(folders);
    let failures = put_in_order(tools, &folders)?;
    asked.retain(|asked| {
        failures
            .iter()
            .all(|(failed, _)| folder_of(asked) != Some(failed))
    });
    forget_work(tools, &asked)?;
    Ok(failures
        .into_iter()
        .map(|(folder, error)| (Slice::of(folder), error))
        .collect())
}

fn folder_of((work, _): &(FileWork, SeqId)) -> Option<&SliceFolder> {
    match work {
        FileWork::Folder(folder) => Some(folder),
        _ => None,
    }
}

/// Reconciles each directory with the database, and returns the failures. A directory that its slice no longer owns is
/// skipped, because it may belong to another slice by now.
pub(super) fn put_in_order<'a>(
    tools: &mut Tools,
    all: &'a [SliceFolder],
) -> Result<Vec<(&'a SliceFolder, Error)>, Error> {
    let mut failures = Vec::new();
    for some in all.chunks(AT_ONCE) {
        let (store, snapshot) = (&tools.store.clone(), &tools.durable_snapshot()?);
        let mut working = Vec::new();
        for folder in some {
            if FOLDERS.get(snapshot, &folder.place)?.as_ref() == Some(folder) {
                let storage = tools.writable(&folder.place.storage);
                let work = async move {
                    Ok(directories::put_in_order(
                        store,
                        snapshot,
                        &*storage?,
                        folder,
                        Timestamp::now(),
                    )
                    .await?)
                };
                working.push(async move { work.await.err().map(|error: Error| (folder, error)) });
            }
        }
        failures.extend(wait_all(working).into_iter().flatten());
    }
    Ok(failures)
}

/// Deletes replaced files and their records. Returns the first storage error.
pub(super) fn remove_files(tools: &mut Tools, files: &[Replaced]) -> Result<Option<Error>, Error> {
    let mut failure = None;
    for some in files.chunks(AT_ONCE) {
        let removing = some.iter().map(|file| {
            let storage = tools.writable(&file.place.storage);
            async move { Ok::<_, Error>(file.remove(&*storage?).await?) }
        });
        let removed = wait_all(removing);
        let mut batch = tools.store.batch();
        for (file, removed) in some.iter().zip(removed) {
            match removed {
                Ok(()) => REPLACED.delete(&mut batch, &(file.at, file.name)),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        batch.commit(Sync::Yes)?;
    }
    Ok(failure)
}

pub(super) fn replaced_files(
    tools: &Tools,
    is_meant: impl Fn(&Replaced) -> bool,
) -> Result<Vec<Replaced>, Error> {
    let mut found = Vec::new();
    REPLACED.visit(&tools.store.snapshot(), &Whole, |file| {
        found.extend(is_meant(&file).then_some(file));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Clears some directories of dropped tables. Returns true if there were none. Jobs wait for this, so that an export
/// contains no dropped table and a new table with the same name gets the same directories.
pub(super) fn clear_dropped_tables(tools: &mut Tools) -> Result<bool, Error> {
    // Dropped tables sort before all other work.
    let first = FILE_WORK.page(&tools.store.snapshot(), None, 1)?;
    let [(FileWork::DroppedTable(table), _)] = first[..] else {
        return Ok(true);
    };
    if clear_some(tools, table)? {
        forget_work(tools, &first)?;
    }
    Ok(false)
}

/// Removes the segments of some slices of a dropped table, and empties their directories. Returns true if none were
/// left. A directory whose storage fails keeps its record for a later pass.
fn clear_some(tools: &mut Tools, table: TableNumber) -> Result<bool, Error> {
    let (mut census, began) = (Census::new(table, Having::Segments), Instant::now());
    loop {
        let page = census.next_page(&tools.store.snapshot())?;
        if page.is_empty() {
            return Ok(true);
        }
        let scopes: Vec<_> = page.into_iter().map(|found| found.scope).collect();
        let slices = scopes.iter().map(|scope| (table, scope.clone())).collect();
        tools
            .proposer
            .propose_blocking(Command::ForgetSegments { table, scopes })?;
        of_slices(tools, &slices)?;
        if began.elapsed() > CLEARING_TIME {
            return tools.check_open().map(|()| false);
        }
    }
}

/// Requests a manifest rewrite for one slice of an altered table. Recovery uses the newest definition in any manifest,
/// so one is enough even with a million users.
fn ask_for_one_manifest(tools: &Tools, table: TableNumber, position: SeqId) -> Result<(), Error> {
    let snapshot = tools.store.snapshot();
    let Some(found) = Census::new(table, Having::Segments)
        .next_page(&snapshot)?
        .pop()
    else {
        return Ok(());
    };
    let mut batch = tools.store.batch();
    for folder in cold::folders_of(&snapshot, table, &found.scope)? {
        let asked = (FileWork::Folder(folder), position);
        FILE_WORK.put(&mut batch, &asked, &asked);
    }
    batch.commit(Sync::Yes)?;
    tools.published.cold.tell(Vec::new(), true);
    Ok(())
}

fn forget_work(tools: &Tools, done: &[(FileWork, SeqId)]) -> Result<(), Error> {
    let mut batch = tools.store.batch();
    done.iter()
        .for_each(|asked| FILE_WORK.delete(&mut batch, asked));
    Ok(batch.commit(Sync::Yes)?)
}
