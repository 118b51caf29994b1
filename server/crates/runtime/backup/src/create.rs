//! Creates a backup: copies a checkpoint, its files and the keys into a repository, and writes the manifest last.
//!
//! The owner's previous backup supplies the parts that have not changed. An SST file or a segment never changes, and is
//! recognised by its fingerprint without being read. The write-ahead log and RocksDB's MANIFEST grow at their end, so
//! their earlier parts are recognised by their checksums.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use kalam_engine::Engine;
use kalam_model::{RaftGroup, Segment, Timestamp};
use kalam_segment::uploaded_file::UploadedFile;
use kalam_segment::{block_on, file_names};
use kalam_store::{
    CapturedCommits, Checkpoint, LastSeqs, Snapshot, SstFiles, Sync, cold_tier, restored_database,
};

use crate::data_directory::KEYS;
use crate::error::{Error, at};
use crate::manifest::{self, BackupFile, BackupInfo, FileKind, Manifest, Part};
use crate::prune::Marker;
use crate::repository::{FILES, MANIFEST_SUFFIX, MANIFESTS, PART_BYTES, Repository};
use crate::transfer::{Transfer, in_parallel};
use crate::{private_files, purged_users};

/// The number of parts above which a growing file is copied in full. Each backup adds a part to such a file.
const REUSED_PARTS_MAX: usize = 64;

/// Returns the id for a new backup. It sorts after the existing ids, even if the clock has been set back.
pub(crate) fn next_id(repository: &Repository) -> Result<String, Error> {
    let newest = repository.ids()?.with_manifest.pop_last();
    let newest = newest.and_then(|id| manifest::time_of(&id));
    manifest::new_id(Timestamp::now().max(newest.unwrap_or_default().plus_ms(1)))
}

/// Copies the files of the backup that `info` names, and returns its manifest. The backup is complete only after
/// [`commit`].
pub(crate) fn copy_files(
    repository: &Repository,
    mut info: BackupInfo,
    engine: &Engine,
    data: &Path,
    transfer: &Transfer<'_>,
) -> Result<Manifest, Error> {
    let new_directories = repository.create_directories()?;
    let marker = Marker::create(repository, &info.id, &info.node)?;
    let previous = previous_files(repository, &info)?;
    let checkpoint = crate::checkpoint::take(engine)?;
    info.created_at = Timestamp::now();
    info.last_seq = LastSeqs::read(&checkpoint.snapshot)?.highest();
    info.rocksdb_sequence = Some(checkpoint.sequence);

    let sources = list_sources(&checkpoint, data)?;
    transfer.report_progress(sources.iter().map(|source| source.bytes).sum());
    let upload = Upload {
        repository,
        id: &info.id,
        snapshot: &checkpoint.snapshot,
        previous,
        marker: Some(&marker),
        transfer,
    };
    let files = in_parallel(&sources, |source| upload.copy(source))?;
    // Verifying after the copy also finds a corruption that occurs during the backup.
    checkpoint.verify(sst_verification(&checkpoint, &files, &info.id))?;
    let parts = files.iter().flat_map(|file| &file.parts);
    let new_parts = Vec::from_iter(parts.filter(|part| part.file.starts_with(&info.id)));
    repository.sync_parts(&new_parts, new_directories)?;
    marker.check_present()?;
    transfer.check_running()?;

    info.finished_at = Timestamp::now();
    let mut manifest = Manifest::new(info, files);
    if let Some(oldest) = repository.ids()?.with_manifest.first() {
        let since = manifest::time_of(oldest).unwrap_or_default();
        manifest.purged_users = purged_users::since(&checkpoint.snapshot, since)?;
    }
    manifest.check(&repository.describe_manifest(&manifest.info.id))?;
    Ok(manifest)
}

/// Copies the segments and uploads that commits add, durably. The names of their parts start with `prefix`.
pub(crate) fn copy_new_files(
    repository: &Repository,
    prefix: &str,
    commits: &CapturedCommits,
    engine: &Engine,
) -> Result<Vec<BackupFile>, Error> {
    let snapshot = engine.snapshot();
    let (segments, uploads) =
        (commits.new_files(&snapshot)).map_err(|error| deleted_source(error.into()))?;
    let sources = segments.into_iter().map(Source::segment);
    let mut sources = Vec::from_iter(sources.chain(uploads.into_iter().map(Source::upload)));
    if sources.is_empty() {
        return Ok(Vec::new());
    }
    sources.sort_by(|one, other| one.name.cmp(&other.name));
    sources.dedup_by(|one, other| one.name == other.name);
    let new_directories = repository.create_directories()?;
    repository.check_room(engine.store(), sources.iter().map(|one| one.bytes).sum())?;
    let upload = Upload {
        repository,
        id: prefix,
        snapshot: &snapshot,
        previous: BTreeMap::new(),
        marker: None,
        transfer: &Transfer::default(),
    };
    let files = in_parallel(&sources, |source| upload.copy(source)).map_err(deleted_source)?;
    let parts = Vec::from_iter(files.iter().flat_map(|file| &file.parts));
    repository.sync_parts(&parts, new_directories)?;
    Ok(files)
}

/// Recognises the errors that no retry can cure, as after `DROP STORAGE`.
fn deleted_source(error: Error) -> Error {
    use kalam_segment::Error::{Missing, NoStorage};
    match error {
        Error::Storage(Missing { .. } | NoStorage { .. })
        | Error::Store(kalam_store::Error::Files(Missing { .. } | NoStorage { .. })) => {
            Error::SourceDeleted
        }
        other => other,
    }
}

/// Skips the SST files if each copy matches RocksDB's checksum. A file without one must come from an earlier backup, which
/// has verified it.
fn sst_verification(checkpoint: &Checkpoint, copies: &[BackupFile], id: &str) -> SstFiles {
    let expected = checkpoint.files.iter();
    let expected = BTreeMap::from_iter(expected.map(|file| (&file.name, file.crc32c)));
    let mut sst_copies = copies.iter().filter(|copy| copy.name.ends_with(".sst"));
    let is_verified = |copy: &BackupFile| match expected[&copy.name] {
        Some(crc32c) => copy.crc32c() == crc32c,
        None => !copy.parts.iter().any(|part| part.file.starts_with(id)),
    };
    if sst_copies.all(is_verified) {
        SstFiles::Skip
    } else {
        SstFiles::Read
    }
}

/// Writes the manifest atomically and durably, which completes the backup.
pub(crate) fn commit(repository: &Repository, manifest: &Manifest) -> Result<(), Error> {
    let name = format!("{}{MANIFEST_SUFFIX}", manifest.info.id);
    repository.write_file(MANIFESTS, &name, manifest.encode(), Sync::Yes)?;
    repository.sync_directory(MANIFESTS)
}

/// A file that the backup must contain.
struct Source {
    kind: FileKind,
    name: String,
    bytes: u64,
    fingerprint: Option<String>,
    origin: Origin,
}

impl Source {
    fn segment(segment: Segment) -> Self {
        Self {
            kind: FileKind::Segment,
            name: file_names::file(segment.name),
            bytes: segment.bytes,
            // The tail contains the checksums of the rest of the file.
            fingerprint: Some(format!("{:08x}", segment.tail_crc)),
            origin: Origin::Segment(Box::new(segment)),
        }
    }

    fn upload(file: UploadedFile) -> Self {
        Self {
            kind: FileKind::Upload,
            name: manifest::upload_name(file.place.id),
            bytes: file.info.size,
            fingerprint: Some(file.info.sha256.clone()),
            origin: Origin::Upload(Box::new(file)),
        }
    }
}

/// The place from which a [`Source`] is read.
enum Origin {
    File(PathBuf),
    Segment(Box<Segment>),
    Upload(Box<UploadedFile>),
    Group(RaftGroup),
}

/// Lists the files of a backup, largest first, so that the threads finish at about the same time.
fn list_sources(checkpoint: &Checkpoint, data: &Path) -> Result<Vec<Source>, Error> {
    let mut sources = Vec::new();
    for file in &checkpoint.files {
        let path = checkpoint.path_of(file);
        let metadata = fs::metadata(&path).map_err(at(&path))?;
        // After a power failure, RocksDB can use the number of a lost file again.
        let written_at = format!("{}.{:09}", metadata.mtime(), metadata.mtime_nsec());
        sources.push(Source {
            kind: FileKind::Database,
            name: file.name.clone(),
            bytes: file.bytes,
            fingerprint: file.name.ends_with(".sst").then_some(written_at),
            origin: Origin::File(path),
        });
    }
    let segments = restored_database::live_segments(&checkpoint.snapshot)?;
    sources.extend(
        segments
            .into_iter()
            .map(|live| Source::segment(live.segment)),
    );
    let uploads = restored_database::live_uploads(&checkpoint.snapshot)?;
    sources.extend(uploads.into_iter().map(Source::upload));
    sources.extend(checkpoint.snapshot.remote_groups().map(|group| Source {
        kind: FileKind::Group,
        name: manifest::group_name(group),
        bytes: 0,
        fingerprint: None,
        origin: Origin::Group(group),
    }));
    for name in KEYS {
        let path = data.join(name);
        if let Some(metadata) = private_files::unless_missing(fs::metadata(&path), &path)? {
            sources.push(Source {
                kind: FileKind::Key,
                name: name.to_owned(),
                bytes: metadata.len(),
                fingerprint: None,
                origin: Origin::File(path),
            });
        }
    }
    sources.sort_by_key(|source| std::cmp::Reverse(source.bytes));
    Ok(sources)
}

/// Returns the reusable files of the owner's newest intact manifest, by name.
fn previous_files(
    repository: &Repository,
    info: &BackupInfo,
) -> Result<BTreeMap<String, BackupFile>, Error> {
    for id in repository.ids()?.with_manifest.iter().rev() {
        let previous = match repository.read_manifest(id) {
            Ok(Some(previous)) if previous.info.owner == info.owner => previous,
            Ok(_) | Err(Error::Damaged { .. } | Error::NewerVersion { .. }) => continue,
            Err(error) => return Err(error),
        };
        let present = BTreeSet::from_iter(repository.list(FILES)?);
        let is_same_node = previous.info.node == info.node;
        let is_verified = previous.info.rocksdb_sequence.is_some();
        let files = previous.files.into_iter().filter(|file| {
            let is_comparable = match file.kind {
                FileKind::Database => is_same_node && is_verified,
                FileKind::Segment | FileKind::Upload => true,
                FileKind::Key | FileKind::Group => false,
            };
            is_comparable && file.parts.iter().all(|part| present.contains(&part.file))
        });
        return Ok(files.map(|file| (file.name.clone(), file)).collect());
    }
    Ok(BTreeMap::new())
}

/// The copying of the files of one backup or log file.
struct Upload<'a> {
    repository: &'a Repository,
    id: &'a str,
    snapshot: &'a Snapshot,
    previous: BTreeMap<String, BackupFile>,
    marker: Option<&'a Marker<'a>>,
    transfer: &'a Transfer<'a>,
}

impl Upload<'_> {
    fn copy(&self, source: &Source) -> Result<BackupFile, Error> {
        let previous = self.previous.get(&source.name);
        let previous = previous.filter(|file| file.fingerprint == source.fingerprint);
        let parts = match (previous, &source.origin) {
            (Some(file), _) if file.fingerprint.is_some() && file.bytes() == source.bytes => {
                self.transfer.advance(source.bytes)?;
                file.parts.clone()
            }
            (_, Origin::Segment(segment)) => self.copy_segment(source, segment)?,
            (_, Origin::Group(group)) => {
                let mut parts = Vec::new();
                while let Some(bytes) = self.snapshot.next_remote_part(*group)? {
                    self.add_part(source, &bytes, &mut parts)?;
                }
                parts
            }
            (_, Origin::Upload(file)) => {
                let mut parts = Vec::new();
                file.read_verified(PART_BYTES as usize, |bytes| {
                    self.add_part(source, &bytes, &mut parts)
                })?;
                parts
            }
            (Some(file), Origin::File(path)) if file.parts.len() <= REUSED_PARTS_MAX => {
                self.copy_file(source, path, &file.parts)?
            }
            (_, Origin::File(path)) => self.copy_file(source, path, &[])?,
        };
        Ok(BackupFile {
            kind: source.kind,
            name: source.name.clone(),
            fingerprint: source.fingerprint.clone(),
            parts,
        })
    }

    /// Copies a segment after verifying its own checksums, so that a backup never preserves corrupt rows.
    fn copy_segment(&self, source: &Source, segment: &Segment) -> Result<Vec<Part>, Error> {
        let storage = cold_tier::storage(self.snapshot, &segment.place.storage)?;
        let mut parts = Vec::new();
        let store_part = |bytes: &[u8]| self.add_part(source, bytes, &mut parts);
        let reading = kalam_segment::read_in_parts(&storage, segment, PART_BYTES, store_part);
        block_on(reading)?;
        Ok(parts)
    }

    /// Copies a local file, except for the `earlier` parts with which it starts.
    fn copy_file(
        &self,
        source: &Source,
        path: &Path,
        earlier: &[Part],
    ) -> Result<Vec<Part>, Error> {
        let file = File::open(path).map_err(at(path))?;
        let mut buffer = vec![0; source.bytes.min(PART_BYTES) as usize];
        let (mut parts, mut offset) = (Vec::new(), 0);
        for part in earlier {
            if part.bytes > (source.bytes - offset).min(PART_BYTES) {
                break;
            }
            let bytes = &mut buffer[..part.bytes as usize];
            file.read_exact_at(bytes, offset).map_err(at(path))?;
            if crc32c::crc32c(bytes) != part.crc32c {
                break;
            }
            self.transfer.advance(part.bytes)?;
            parts.push(part.clone());
            offset += part.bytes;
        }
        while offset < source.bytes {
            let length = (source.bytes - offset).min(PART_BYTES);
            let bytes = &mut buffer[..length as usize];
            file.read_exact_at(bytes, offset).map_err(at(path))?;
            self.add_part(source, bytes, &mut parts)?;
            offset += length;
        }
        Ok(parts)
    }

    fn add_part(&self, source: &Source, bytes: &[u8], parts: &mut Vec<Part>) -> Result<(), Error> {
        let file = match parts.len() {
            0 => format!("{}-{}", self.id, source.name),
            number => format!("{}-{}.{number}", self.id, source.name),
        };
        parts.push(self.repository.write_part(file, bytes, self.transfer)?);
        self.marker.map_or(Ok(()), Marker::renew)?;
        self.transfer.advance(bytes.len() as u64)
    }
}
