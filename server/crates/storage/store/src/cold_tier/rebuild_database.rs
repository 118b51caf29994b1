//! Rebuilds a database from the storage `local` alone. Table definitions come from the manifests, and primary key
//! entries from the segment files. No file is modified.
//!
//! If two rows have the same key, the one with the higher sequence number is kept. A row that is marked dead stays
//! dead, because its newer version may have been deleted before it was flushed.

mod found_uploads;

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kalam_model::{
    Authentication, ConstraintRule, EnumType, FileTask, GroupId, Impersonation, NamespaceDef,
    ReplacedFile, Role, Scope, Segment, SeqId, SeqRange, SliceDirectory, StorageLocation, TableDef,
    TableId, TableNumber, TableOptions, Timestamp, UserId, UserRecord, Value,
};
use kalam_segment::manifest::Manifest;
use kalam_segment::{FileOptions, block_on, file_names};

use self::found_uploads::FoundUploads;
use crate::db::{Store, StoreOptions, directory_error};
use crate::error::Error;
use crate::hot_tier::{self, Direction};
use crate::key_encoding::Slice;
use crate::list_slices::{SliceLister, SlicesWith};
use crate::row_layout::Layouts;
use crate::slice::SliceReader;
use crate::system_records::{self, AtRisk, EmptyKey};
use crate::write_batch::{Batch, Sync};

/// The number of primary key entries per commit.
const COMMIT_ROWS: u64 = 10_000;

/// The numbers of tables and rows that were recovered.
#[derive(Debug, Default)]
pub struct RecoveryReport {
    pub tables: usize,
    pub rows: u64,
}

/// Returns whether there are manifests but no database. The server must not start then, because an empty database would
/// treat their directories as its own.
pub fn is_database_lost(database: &Path, local: &Path) -> Result<bool, Error> {
    if fs::read_dir(database).is_ok_and(|mut entries| entries.next().is_some()) || !local.exists() {
        return Ok(false);
    }
    let mut at_manifest = |path: &Path| {
        Ok(if path.ends_with(file_names::MANIFEST) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    };
    Ok(walk(local, &mut at_manifest)?.is_break())
}

/// Rebuilds the database in a temporary directory and renames it into place, so that a crash leaves no partial
/// database. Every user with files gets a locked account, except `root`, which the first start creates.
pub fn rebuild(
    database: &Path,
    local: &Path,
    root: &str,
    now: Timestamp,
) -> Result<RecoveryReport, Error> {
    let staging = database.with_extension("recovering");
    if staging.exists() {
        fs::remove_dir_all(&staging).map_err(|source| directory_error(&staging, source))?;
    }
    let files = FileOptions {
        local: Some(local.to_owned()),
        ..FileOptions::default()
    };
    let store = Store::open(&staging, &StoreOptions::default())?.with_files(files);
    let recovered = Recovery {
        store,
        local,
        root,
        now,
        tables: BTreeMap::new(),
        uploads: FoundUploads::default(),
        last_seq: SeqId::ZERO,
    }
    .run()?;
    let renamed = fs::rename(&staging, database)
        .and_then(|()| fs::File::open(database.join(".."))?.sync_all());
    renamed.map_err(|source| directory_error(database, source))?;
    Ok(recovered)
}

fn walk(
    directory: &Path,
    visit: &mut impl FnMut(&Path) -> Result<ControlFlow<()>, Error>,
) -> Result<ControlFlow<()>, Error> {
    let unreadable = |source| directory_error(directory, source);
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let is_directory =
            entry.file_type().map_err(unreadable)?.is_dir() && entry.file_name() != "lost+found";
        let flow = if is_directory {
            walk(&entry.path(), visit)?
        } else {
            visit(&entry.path())?
        };
        if flow.is_break() {
            return Ok(flow);
        }
    }
    Ok(ControlFlow::Continue(()))
}

fn read(path: &Path) -> Result<Manifest, Error> {
    let json = fs::read(path).map_err(|error| unrecoverable(path, &error))?;
    Manifest::decode(&json).map_err(|error| unrecoverable(path, &error))
}

/// Reads a manifest, and adds the dead rows of the increments in its directory.
fn read_with_increments(path: &Path) -> Result<Manifest, Error> {
    let (mut manifest, directory) = (read(path)?, path.with_file_name(""));
    let unreadable = |source| directory_error(&directory, source);
    for entry in fs::read_dir(&directory).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        if file_names::increment_of(&entry.file_name().to_string_lossy()).is_some() {
            let path = entry.path();
            let json = fs::read(&path).map_err(|error| unrecoverable(&path, &error))?;
            manifest
                .add_increment(&json)
                .map_err(|error| unrecoverable(&path, &error))?;
        }
    }
    Ok(manifest)
}

fn unrecoverable(path: &Path, reason: &impl ToString) -> Error {
    Error::Unrecoverable {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

/// Returns the directory of `file`, relative to `top`, as a location in `local`.
fn location_of(file: &Path, top: &Path) -> Option<StorageLocation> {
    let directory = file
        .parent()?
        .strip_prefix(top)
        .ok()?
        .to_str()
        .filter(|directory| !directory.is_empty())?;
    Some(StorageLocation {
        storage: TableOptions::LOCAL_STORAGE.to_owned(),
        folder: directory.to_owned(),
    })
}

/// A table that was found in the manifests.
struct FoundTable {
    /// The first manifest that mentioned the table.
    manifest: PathBuf,
    /// The schema versions, oldest first.
    versions: Vec<TableDef>,
}

impl FoundTable {
    fn current(&self) -> &TableDef {
        self.versions
            .last()
            .expect("a table is found through a version")
    }
}

/// The state of a recovery in progress.
struct Recovery<'a> {
    store: Store,
    local: &'a Path,
    root: &'a str,
    now: Timestamp,
    tables: BTreeMap<TableNumber, FoundTable>,
    uploads: FoundUploads,
    last_seq: SeqId,
}

impl Recovery<'_> {
    fn run(mut self) -> Result<RecoveryReport, Error> {
        let (mut manifests, mut replaced) = (Vec::<PathBuf>::new(), Vec::new());
        let waiting = self.local.join(file_names::REPLACED);
        let _ = walk(self.local, &mut |path| {
            self.uploads.add(path, self.local);
            manifests.extend(
                path.ends_with(file_names::MANIFEST)
                    .then(|| path.to_owned()),
            );
            replaced.extend(
                location_of(path, &waiting).zip(path.to_str().and_then(file_names::segment_of)),
            );
            Ok(ControlFlow::Continue(()))
        })?;
        for path in &manifests {
            read(path)?
                .versions
                .into_iter()
                .try_for_each(|version| self.register_version(path, version))?;
        }
        self.check_names()?;
        self.put_tables()?;
        for path in &manifests {
            self.put_directory(path)?;
        }
        let mut recovered = RecoveryReport {
            tables: self.tables.len(),
            rows: 0,
        };
        for FoundTable { versions, .. } in self.tables.values() {
            recovered.rows += self.put_keys(&Arc::new(Layouts::new(versions.clone())))?;
        }
        let mut batch = self.store.batch();
        for (location, name) in replaced {
            let user = match system_records::DIRECTORIES
                .get(&batch, &location)?
                .map(|directory| directory.scope)
            {
                Some(Scope::User(user)) => Some(user),
                _ => None,
            };
            let file = ReplacedFile {
                name,
                place: location,
                user,
                at: self.now,
                sequence: 0,
                is_upload: false,
            };
            system_records::REPLACED.put(&mut batch, &(file.at, name), &file);
        }
        system_records::LAST_SEQ.put(&mut batch, &GroupId::LOCAL, &self.last_seq);
        // This makes the next start raise the resume floor, so that every live query resyncs (I6).
        system_records::AT_RISK.put(&mut batch, &EmptyKey, &AtRisk::Everything);
        batch.commit(Sync::Yes)?;
        self.store.flush()?;
        Ok(recovered)
    }

    /// Registers a schema version. Fails if two different tables have the same number, because nothing shows which one
    /// is current. After a backup was restored, it may be the older one.
    fn register_version(&mut self, manifest: &Path, mut version: TableDef) -> Result<(), Error> {
        TableOptions::LOCAL_STORAGE.clone_into(&mut version.options.storage_id);
        // Foreign keys do not survive, because their indexes are lost, and so are the parents that were still hot.
        (version.constraints).retain(|one| !matches!(one.rule, ConstraintRule::ForeignKey(_)));
        let found = self
            .tables
            .entry(version.number)
            .or_insert_with(|| FoundTable {
                manifest: manifest.to_owned(),
                versions: vec![version.clone()],
            });
        let contradicts = |known: &TableDef| {
            known.created_at != version.created_at
                || known.id.namespace != version.id.namespace
                || (known.schema_version == version.schema_version && known.id != version.id)
        };
        if found.versions.iter().any(contradicts) {
            return Err(Error::ConflictingTables {
                manifests: [found.manifest.clone(), manifest.to_owned()],
            });
        }
        if let Err(index) = found
            .versions
            .binary_search_by_key(&version.schema_version, |known| known.schema_version)
        {
            found.versions.insert(index, version);
        }
        Ok(())
    }

    /// Fails if two tables have the same current name. Earlier names do not count, because tables can be renamed.
    fn check_names(&self) -> Result<(), Error> {
        let mut manifests = BTreeMap::new();
        for found in self.tables.values() {
            if let Some(other) = manifests.insert(&found.current().id, &found.manifest) {
                return Err(Error::ConflictingTables {
                    manifests: [other.clone(), found.manifest.clone()],
                });
            }
        }
        Ok(())
    }

    /// Returns the enum types of all columns. A manifest may be older than some labels, so the longest list is the newest.
    fn newest_enums(&self) -> BTreeMap<TableId, Arc<EnumType>> {
        let columns = self
            .tables
            .values()
            .flat_map(|found| &found.current().columns);
        let mut copies = Vec::from_iter(columns.filter_map(|column| column.enum_type().cloned()));
        copies.sort_by_key(|copy| copy.labels.len());
        copies
            .into_iter()
            .map(|copy| (copy.id.clone(), copy))
            .collect()
    }

    fn put_tables(&self) -> Result<(), Error> {
        let mut batch = self.store.batch();
        let enums = self.newest_enums();
        for def in self.tables.values().flat_map(|found| &found.versions) {
            let types = def
                .columns
                .iter()
                .filter_map(|column| Some(&column.enum_type().filter(|own| !own.is_citext())?.id));
            for TableId {
                namespace: name, ..
            } in types.chain([&def.id])
            {
                let namespace = NamespaceDef {
                    name: name.clone(),
                    description: None,
                    extensions: Vec::new(),
                    created_at: def.created_at,
                    enums: enums
                        .values()
                        .filter(|own| own.id.namespace == *name)
                        .cloned()
                        .collect(),
                };
                system_records::NAMESPACES.put(&mut batch, &namespace.name, &namespace);
            }
            system_records::TABLE_HISTORY.put(&mut batch, &(def.number, def.schema_version), def);
        }
        for found in self.tables.values() {
            let current = found.current();
            // The rebuilt entries have the current key, so the data group must not replay its addition.
            if (found.versions.iter()).any(|old| current.replaces_hidden_key_of(old)) {
                for def in &found.versions {
                    let key = (GroupId::LOCAL, def.number, def.schema_version);
                    system_records::SCHEMAS.put(&mut batch, &key, def);
                }
            }
            let mut current = current.clone();
            for copy in current
                .columns
                .iter_mut()
                .filter_map(|column| column.declared.as_mut()?.enum_type_mut())
            {
                *copy = Arc::clone(&enums[&copy.id]);
            }
            system_records::TABLE_HISTORY.put(
                &mut batch,
                &(current.number, current.schema_version),
                &current,
            );
            system_records::TABLES.put(&mut batch, &current.id, &current);
        }
        let next = self
            .tables
            .last_key_value()
            .map_or(1, |(number, _)| u64::from(number.0) + 1);
        system_records::COUNTERS.put(&mut batch, system_records::TABLE_COUNTER, &next);
        batch.commit(Sync::No)
    }

    fn put_directory(&mut self, path: &Path) -> Result<(), Error> {
        let Manifest {
            versions,
            scope,
            segments,
        } = read_with_increments(path)?;
        let location = location_of(path, self.local)
            .ok_or_else(|| unrecoverable(path, &"it must be in its own directory"))?;
        let directory = SliceDirectory {
            table: versions[0].number,
            scope,
            place: location,
        };
        let mut batch = self.store.batch();
        system_records::DIRECTORIES.put(&mut batch, &directory.place, &directory);
        let work = (FileTask::Folder(directory.clone()), SeqId::ZERO);
        system_records::FILE_TASKS.put(&mut batch, &work, &work);
        if let Scope::User(user) = &directory.scope
            && user.as_str() != self.root
        {
            system_records::USERS.put(&mut batch, user, &locked_account(user, self.now));
        }
        for (segment, dead) in segments {
            self.last_seq = self.last_seq.max(segment.name);
            let segment = Segment {
                place: directory.place.clone(),
                ..segment
            };
            self.put_segment(&mut batch, &Slice::of(&directory), &segment, &dead)?;
            if let Some(found) = self.tables.get(&directory.table) {
                advance_serial_counters(&mut batch, found.current(), &segment)?;
            }
        }
        batch.commit(Sync::No)
    }

    /// Registers a segment. If a manifest is out of date, two directories of a slice may list the same rows. The newer
    /// segment then replaces the older one.
    fn put_segment(
        &self,
        batch: &mut Batch,
        slice: &Slice,
        segment: &Segment,
        dead: &[SeqId],
    ) -> Result<(), Error> {
        let path = self
            .local
            .join(file_names::path(&segment.place, segment.name));
        match block_on(kalam_segment::verify(&self.store.files()?.local(), segment)) {
            Ok(()) => {}
            Err(kalam_segment::Error::Missing { .. }) => {
                tracing::warn!(path = %path.display(), rows = segment.rows, "segment file is missing; its rows are lost");
                return Ok(());
            }
            Err(error) => return Err(unrecoverable(&path, &error.for_administrators())),
        }
        let others = super::segments(batch, slice, segment.seqs)?;
        if others.iter().all(|other| other.name < segment.name) {
            super::replace(batch, slice, segment.seqs, Some(segment))?;
        } else if others.iter().all(|other| other.name != segment.name) {
            return Ok(());
        }
        dead.iter()
            .for_each(|seq| super::mark_dead(batch, slice, segment.name, *seq));
        Ok(())
    }

    /// Rebuilds a table's primary key entries, and returns its number of rows.
    fn put_keys(&self, layouts: &Arc<Layouts>) -> Result<u64, Error> {
        let (snapshot, table) = (self.store.snapshot(), layouts.current().number);
        let (mut lister, mut count) = (SliceLister::new(table, SlicesWith::Segments), 0);
        loop {
            let page = lister.next_page(&snapshot)?;
            if page.is_empty() {
                return Ok(count);
            }
            for found in page {
                let reader = SliceReader::new(
                    &snapshot,
                    layouts,
                    Slice::new(table, &found.scope),
                    self.now,
                );
                count += block_on(self.put_keys_of(&reader, layouts, &found.scope))?;
            }
        }
    }

    async fn put_keys_of(
        &self,
        reader: &SliceReader,
        layouts: &Layouts,
        scope: &Scope,
    ) -> Result<u64, Error> {
        let (slice, mut batch, mut count) = (reader.slice(), self.store.batch(), 0_u64);
        let mut rows = reader.rows(SeqRange::ALL, Direction::Reverse)?;
        while let Some((seq, row)) = rows.next().await? {
            let key = layouts
                .key_of(&row)
                .ok_or(Error::corrupt("segment", "a row has no key"))?;
            if hot_tier::live_seq(&batch, slice, &key)?.is_some() {
                for segment in super::segments(&batch, slice, SeqRange::new(seq, seq))? {
                    super::mark_dead(&mut batch, slice, segment.name, seq);
                }
                continue;
            }
            hot_tier::put_key(&mut batch, slice, &key, seq);
            self.uploads
                .attach(&mut batch, layouts.current(), scope, &key, &row);
            count += 1;
            if count.is_multiple_of(COMMIT_ROWS) {
                std::mem::replace(&mut batch, self.store.batch()).commit(Sync::No)?;
            }
        }
        batch.commit(Sync::No)?;
        Ok(count)
    }
}

/// Moves the counter of each serial column past the values in a segment.
fn advance_serial_counters(
    batch: &mut Batch,
    table: &TableDef,
    segment: &Segment,
) -> Result<(), Error> {
    for column in table.columns.iter().filter(|column| column.is_serial()) {
        let mut summaries = segment.columns.iter();
        let summary = summaries.find(|summary| summary.id == column.id);
        let largest = match summary.map(|summary| &summary.max) {
            Some(Value::SmallInt(max)) => i64::from(*max),
            Some(Value::Int(max)) => i64::from(*max),
            Some(Value::BigInt(max)) => *max,
            _ => continue,
        };
        let key = (table.number, column.id.0);
        let stored = system_records::SERIAL_COUNTERS.get(batch, &key)?;
        let mut counter = stored.unwrap_or_else(|| table.serial_start(column.id));
        counter.next = counter.next.max(largest.max(0).unsigned_abs() + 1);
        system_records::SERIAL_COUNTERS.put(batch, &key, &counter);
    }
    Ok(())
}

fn locked_account(id: &UserId, now: Timestamp) -> UserRecord {
    UserRecord {
        id: id.clone(),
        role: Role::User,
        email: None,
        authentication: Authentication::Internal,
        storage_id: None,
        // The current Unix time in seconds is higher than the version of any token issued so far.
        version: u32::try_from(now.unix_ms() / 1_000).unwrap_or(u32::MAX / 2),
        revision: 1,
        created_at: now,
        updated_at: now,
        deleted_at: None,
        purged_at: None,
        last_seen: None,
        // The account may have been an administrator's, whose rows no service may read.
        impersonation: Some(Impersonation::Denied),
        is_isolated: false,
        quota: None,
        is_email_verified: false,
        is_self_registered: false,
        default_table_type: None,
        uses_own_rows: false,
        uses_all_rows: false,
    }
}
