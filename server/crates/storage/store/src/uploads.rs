//! The records of uploads, which are the files of FILE columns (I20).
//!
//! `apply` cannot read cold rows, so *attachments* record which upload each value refers to. An upload is an *orphan* if
//! its attachment, column or table was removed in bulk. Orphans are invisible, and are released in the background.

use std::ops::ControlFlow;

use kalam_model::{
    ColumnId, FileInfo, RowKey, Scope, TableDef, TableKind, TableNumber, Timestamp, Upload,
    UploadId, UploadPlace, UploadState, UserId,
};
use kalam_segment::uploaded_file::UploadedFile;

use crate::cold_tier;
use crate::db::{Family, Reader};
use crate::error::Error;
use crate::key_encoding::{self, Slice};
use crate::snapshot::Snapshot;
use crate::system_records::{EmptyKey, MetaKey, PrefixOf, Space, TABLES};
use crate::write_batch::Batch;

pub(crate) const UPLOADS: Space<(SliceKey, u64), Upload> = Space::new(126, "upload");
/// The upload of each value, by column id and primary key.
const ATTACHMENTS: Space<(SliceKey, u32, RowKey), UploadId> = Space::new(127, "attachment");
/// The unattached uploads by uploader, each with the time at which it began.
const UNATTACHED: Space<(SliceKey, UserId, u64), (UploadPlace, Timestamp)> =
    Space::new(128, "unattached upload");
/// The finished uploads to shared tables by uploader, whose quota they count towards, and the uploader of each.
const SHARED_BY_UPLOADER: Space<(UserId, u64), (TableNumber, UploadId)> =
    Space::new(152, "shared upload");
const UPLOADERS: Space<u64, UserId> = Space::new(153, "uploader");

/// The number of records in a page.
const PAGE_RECORDS: usize = 512;

/// The start of every key. The table comes first, so that all uploads of a table are adjacent.
type SliceKey = (TableNumber, Slice);

impl PrefixOf<(UserId, u64)> for UserId {}
impl PrefixOf<(SliceKey, u64)> for Selection<'_> {}
impl PrefixOf<(SliceKey, UserId, u64)> for Selection<'_> {}
impl PrefixOf<(SliceKey, UserId, u64)> for (SliceKey, &UserId) {}

impl MetaKey for RowKey {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.0);
    }
}

/// The uploads that a scan covers.
#[derive(Clone, Copy)]
pub enum Selection<'a> {
    All,
    Table(TableNumber),
    Slice(TableNumber, &'a Scope),
}

impl MetaKey for Selection<'_> {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        match *self {
            Self::All => {}
            Self::Table(table) => table.push_to(bytes),
            Self::Slice(table, scope) => (table, Slice::new(table, scope)).push_to(bytes),
        }
    }
}

/// Returns the next page of uploads, or `None` after the last one. Start with an empty cursor.
pub fn next_page(
    reader: &impl Reader,
    selection: Selection<'_>,
    cursor: &mut Vec<u8>,
) -> Result<Option<Vec<Upload>>, Error> {
    let page = UPLOADS.next_page_under(reader, &selection, cursor, PAGE_RECORDS)?;
    Ok((!page.is_empty()).then_some(page))
}

pub fn get(reader: &impl Reader, slice: &Slice, id: UploadId) -> Result<Option<Upload>, Error> {
    UPLOADS.get(reader, &(slice_key(slice), id.0))
}

pub fn get_at(reader: &impl Reader, place: &UploadPlace) -> Result<Option<Upload>, Error> {
    get(reader, &Slice::of(&place.directory), place.id)
}

/// Returns the record that one of these tables has for an upload. During a rewrite and shortly afterwards, both the original
/// table and its replacement have a record for the same file.
pub fn find_in<'a>(
    reader: &impl Reader,
    tables: impl Iterator<Item = &'a TableDef>,
    scope: &Scope,
    id: UploadId,
) -> Result<Option<Upload>, Error> {
    let mut records = tables
        .filter(|table| table.has_file_column())
        .map(|table| get(reader, &Slice::new(table.number, scope), id));
    records.find_map(Result::transpose).transpose()
}

/// Returns the size of a user's finished uploads that no row refers to.
pub fn unattached_bytes(snapshot: &Snapshot, user: &UserId) -> Result<u64, Error> {
    let mut bytes = 0;
    for table in TABLES.all(snapshot)? {
        if table.file_columns().next().is_none() {
            continue;
        }
        let scope = match table.kind {
            TableKind::Shared => Scope::Shared,
            TableKind::User | TableKind::Stream => Scope::User(user.clone()),
        };
        for place in unattached_of(snapshot, &Slice::new(table.number, &scope), user)? {
            let info = get_at(snapshot, &place)?.and_then(|upload| upload.info);
            bytes += info.map_or(0, |info| info.size);
        }
    }
    Ok(bytes)
}

/// Stores a record whose state has not changed.
pub fn put(batch: &mut Batch, upload: &Upload) {
    let slice = Slice::of(&upload.place.directory);
    UPLOADS.put(batch, &(slice_key(&slice), upload.place.id.0), upload);
}

/// Stores the record of a new upload.
pub fn begin(batch: &mut Batch, place: UploadPlace, uploader: UserId, at: Timestamp) {
    let key = (
        slice_key(&Slice::of(&place.directory)),
        uploader.clone(),
        place.id.0,
    );
    UNATTACHED.put(batch, &key, &(place.clone(), at));
    put(
        batch,
        &Upload {
            place,
            info: None,
            state: UploadState::Unattached { uploader },
        },
    );
}

/// Stores the record of an upload that belongs to a value. [`delete`] any earlier record first.
pub fn attach(
    batch: &mut Batch,
    place: UploadPlace,
    info: FileInfo,
    key: RowKey,
    column: ColumnId,
) {
    set_attachment(
        batch,
        &Slice::of(&place.directory),
        &key,
        column,
        Some(place.id),
    );
    put(
        batch,
        &Upload {
            place,
            info: Some(info),
            state: UploadState::Attached { key, column },
        },
    );
}

/// Deletes the record of an upload, and the records that refer to it.
pub fn delete(batch: &mut Batch, upload: &Upload) -> Result<(), Error> {
    let (slice, id) = (Slice::of(&upload.place.directory), upload.place.id);
    UPLOADS.delete(batch, &(slice_key(&slice), id.0));
    match &upload.state {
        UploadState::Unattached { uploader } => {
            UNATTACHED.delete(batch, &(slice_key(&slice), uploader.clone(), id.0))
        }
        UploadState::Attached { key, column } => {
            if attachment(batch, &slice, key, *column)? == Some(id) {
                set_attachment(batch, &slice, key, *column, None);
            }
        }
    }
    Ok(())
}

/// Returns the upload that a value refers to. It has no record if `--recover` did not find its file.
pub fn attachment(
    reader: &impl Reader,
    slice: &Slice,
    key: &RowKey,
    column: ColumnId,
) -> Result<Option<UploadId>, Error> {
    ATTACHMENTS.get(reader, &(slice_key(slice), column.0, key.clone()))
}

pub fn set_attachment(
    batch: &mut Batch,
    slice: &Slice,
    key: &RowKey,
    column: ColumnId,
    id: Option<UploadId>,
) {
    let key = (slice_key(slice), column.0, key.clone());
    match id {
        Some(id) => ATTACHMENTS.put(batch, &key, &id),
        None => ATTACHMENTS.delete(batch, &key),
    }
}

/// Removes attachments in bulk, which makes their uploads orphans.
pub fn clear_attachments(batch: &mut Batch, selection: Selection<'_>) -> Result<(), Error> {
    batch.clear(
        Family::Meta,
        key_encoding::prefix_range(&ATTACHMENTS.key(&selection)),
    )
}

/// Returns the key of the row that refers to an upload, if there is one. `table` is `None` if it was dropped.
pub fn row_of<'a>(
    reader: &impl Reader,
    table: Option<&TableDef>,
    upload: &'a Upload,
) -> Result<Option<&'a RowKey>, Error> {
    let UploadState::Attached { key, column } = &upload.state else {
        return Ok(None);
    };
    let is_attached = table.is_some_and(|table| table.column(*column).is_some())
        && attachment(reader, &Slice::of(&upload.place.directory), key, *column)?
            == Some(upload.place.id);
    Ok(is_attached.then_some(key))
}

/// Visits the files that the rows of a table refer to.
pub fn visit_attached<E: From<Error>>(
    snapshot: &Snapshot,
    table: &TableDef,
    mut visit: impl FnMut(UploadedFile) -> Result<(), E>,
) -> Result<(), E> {
    let selection = Selection::Table(table.number);
    let mut cursor = Vec::new();
    while let Some(page) = next_page(snapshot, selection, &mut cursor)? {
        for upload in page {
            if row_of(snapshot, Some(table), &upload)?.is_some() {
                open(snapshot, upload)?.map_or(Ok(()), &mut visit)?;
            }
        }
    }
    Ok(())
}

/// Returns the file of an upload, or `None` if the upload is not finished.
pub fn open(snapshot: &Snapshot, upload: Upload) -> Result<Option<UploadedFile>, Error> {
    let Upload {
        place,
        info: Some(info),
        ..
    } = upload
    else {
        return Ok(None);
    };
    let storage = cold_tier::storage(snapshot, &place.directory.place.storage)?;
    Ok(Some(UploadedFile {
        storage,
        place,
        info,
    }))
}

/// Returns a user's unattached uploads in a slice.
pub fn unattached_of(
    reader: &impl Reader,
    slice: &Slice,
    uploader: &UserId,
) -> Result<Vec<UploadPlace>, Error> {
    let found = UNATTACHED.under(reader, &(slice_key(slice), uploader))?;
    Ok(found.into_iter().map(|(place, _)| place).collect())
}

/// Returns the unattached uploads of a table, each with the time at which it began.
pub fn unattached_in(
    reader: &impl Reader,
    table: TableNumber,
) -> Result<Vec<(UploadPlace, Timestamp)>, Error> {
    UNATTACHED.under(reader, &Selection::Table(table))
}

/// Returns the unattached uploads that began before a time.
pub fn unattached_before(
    reader: &impl Reader,
    before: Timestamp,
) -> Result<Vec<UploadPlace>, Error> {
    let mut found = Vec::new();
    UNATTACHED.visit(reader, &EmptyKey, |(place, at)| {
        found.extend((at < before).then_some(place));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Returns the user whose quota an upload counts towards.
#[must_use]
pub const fn charged_user<'a>(scope: &'a Scope, uploader: &'a UserId) -> &'a UserId {
    match scope {
        Scope::User(user) => user,
        Scope::Shared => uploader,
    }
}

/// Records who has uploaded a file to a shared table.
pub fn put_uploader(batch: &mut Batch, place: &UploadPlace, user: &UserId) {
    let upload = (place.directory.table, place.id);
    SHARED_BY_UPLOADER.put(batch, &(user.clone(), place.id.0), &upload);
    UPLOADERS.put(batch, &place.id.0, user);
}

/// Deletes the record of who has uploaded a file, and returns that user.
pub fn delete_uploader(batch: &mut Batch, id: UploadId) -> Result<Option<UserId>, Error> {
    let uploader = UPLOADERS.get(batch, &id.0)?;
    if let Some(user) = &uploader {
        SHARED_BY_UPLOADER.delete(batch, &(user.clone(), id.0));
        UPLOADERS.delete(batch, &id.0);
    }
    Ok(uploader)
}

/// Returns a user's finished uploads to shared tables.
pub fn shared_of(
    reader: &impl Reader,
    user: &UserId,
) -> Result<Vec<(TableNumber, UploadId)>, Error> {
    SHARED_BY_UPLOADER.under(reader, user)
}

fn slice_key(slice: &Slice) -> SliceKey {
    (slice.table(), slice.clone())
}

/// The tags of this module's spaces.
pub(crate) const SPACE_TAGS: [u8; 3] = [UPLOADS.tag(), ATTACHMENTS.tag(), UNATTACHED.tag()];
