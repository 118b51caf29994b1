//! Writes one user's rows from one snapshot into a zip file, as Parquet files, together with their uploaded files.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, BooleanArray};
use arrow::datatypes::{Schema, SchemaRef};
use chrono::{Datelike as _, Timelike as _};
use kalam_engine::{Engine, Job, ReadView, Table};
use kalam_model::user_column;
use kalam_model::{
    AllowedValues, Caller, DataType, Restriction, Scope, SeqRange, Timestamp, UploadId, UserId,
};
use kalam_segment::uploaded_file::UploadedFile;
use kalam_segment::{EncodedSegment, Writer, block_on};
use kalam_store::arrow_types::{arrow_field, seq_field};
use kalam_store::arrow_values::stored_values;
use kalam_store::{
    BatchScan, ColumnBatch, Direction, IndexSelector, ScanFilter, ScanRequest, Slice, SliceReader,
    uploads,
};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use super::portable_name::portable_name;
use crate::user_data_error::UserDataError;

const BATCH_ROWS: usize = 4_096;

/// The decoded size of the rows after which a table continues in another file. A file is encoded in memory, so this
/// bounds the memory of an export.
const PART_BYTES: usize = 16 << 20;

/// An upper bound on the bytes that the zip format adds for one file.
const ENTRY_OVERHEAD_BYTES: u64 = 512;

/// The contents and the size of a finished zip file.
#[derive(Default)]
pub(super) struct Totals {
    pub rows: u64,
    pub tables: u64,
    pub bytes: u64,
}

/// A zip file that is being written.
struct Archive<'a> {
    zip: ZipWriter<File>,
    entry_options: SimpleFileOptions,
    /// The uploads that the exported rows of the current table refer to.
    uploads: BTreeSet<UploadId>,
    job: &'a Job,
    reserve: &'a dyn Fn(u64) -> Result<(), UserDataError>,
}

/// Writes and fsyncs the file. `reserve` is called before bytes are added, and may reject them. Blocks.
pub(super) fn write(
    engine: &Engine,
    user: &UserId,
    caller: &Caller,
    file: File,
    job: &Job,
    reserve: &dyn Fn(u64) -> Result<(), UserDataError>,
) -> Result<Totals, UserDataError> {
    let (view, now) = (ReadView::now(engine), Timestamp::now());
    let mut archive = Archive {
        zip: ZipWriter::new(file),
        entry_options: entry_options(),
        uploads: BTreeSet::new(),
        job,
        reserve,
    };
    let tables = Vec::from_iter(view.catalog.tables().filter(|table| {
        !table.def.has_one_scope()
            || (table.def.options.on_purge.is_some() && caller.can_see(&table.def))
    }));
    let mut totals = Totals::default();
    for (index, table) in tables.iter().enumerate() {
        let (scope, batches) = if table.def.has_one_scope() {
            let reader = block_on(
                view.permissions(engine.policy_cache(), caller)
                    .reader(table, now),
            )?;
            (Scope::Shared, scan_owned(table, &reader, user)?)
        } else {
            // Policies apply only to tables with one scope, so the user may read every row of this slice.
            let (scope, request) = (
                Scope::User(user.clone()),
                ScanRequest::everything(&table.def),
            );
            let slice = Slice::new(table.def.number, &scope);
            let reader = SliceReader::new(&view.snapshot, &table.layouts, slice, now);
            (
                scope,
                reader.batches(request, None, SeqRange::ALL, Direction::Forward)?,
            )
        };
        let rows = archive.add_table(table, batches)?;
        for id in std::mem::take(&mut archive.uploads) {
            if let Some(upload) =
                uploads::get(&view.snapshot, &Slice::new(table.def.number, &scope), id)?
                && let Some(file) = uploads::open(&view.snapshot, upload)?
            {
                archive.add_upload(table, &file)?;
            }
        }
        totals.rows += rows;
        totals.tables += u64::from(rows > 0);
        job.update(|info| info.progress = (index + 1) as f64 / tables.len() as f64);
    }
    let file = archive.zip.finish().map_err(file_error)?;
    file.sync_all().map_err(file_error)?;
    totals.bytes = file.metadata().map_err(file_error)?.len();
    Ok(totals)
}

impl Archive<'_> {
    /// Adds the files of one table, and returns the number of rows.
    fn add_table(&mut self, table: &Table, mut batches: BatchScan) -> Result<u64, UserDataError> {
        let def = &table.def;
        let fields = def.columns.iter().map(arrow_field).chain([seq_field()]);
        let schema = Arc::new(Schema::new(Vec::from_iter(fields)));
        let (mut rows, mut number) = (0, 0_u64);
        while let Some(part) = self.encode_part(table, &schema, &mut batches)? {
            let name = format!("{}/part-{number:05}.parquet", directory_of(table));
            let bytes = part.bytes.len() as u64;
            (self.reserve)(bytes + ENTRY_OVERHEAD_BYTES)?;
            self.zip
                .start_file(name, self.entry_options)
                .map_err(file_error)?;
            self.zip.write_all(&part.bytes).map_err(file_error)?;
            self.job.update(|info| {
                info.files += 1;
                info.bytes += bytes;
            });
            rows += part.rows;
            number += 1;
        }
        Ok(rows)
    }

    fn add_upload(&mut self, table: &Table, file: &UploadedFile) -> Result<(), UserDataError> {
        let bytes = file.info.size;
        let name = format!(
            "{}/files/{}/{}",
            directory_of(table),
            file.info.id,
            portable_name(&file.info.name)
        );
        // The zip format stores each name twice.
        (self.reserve)(bytes + ENTRY_OVERHEAD_BYTES + 2 * name.len() as u64)?;
        let options = self.entry_options.large_file(bytes >= u64::from(u32::MAX));
        self.zip.start_file(name, options).map_err(file_error)?;
        file.read_verified(file.storage.part_bytes(), |part| {
            if self.job.is_finished() {
                return Err(UserDataError::Cancelled);
            }
            self.zip.write_all(&part).map_err(file_error)
        })?;
        self.job.update(|info| {
            info.files += 1;
            info.bytes += bytes;
        });
        Ok(())
    }

    /// Encodes the next rows as a Parquet file. Returns `None` if there are no more rows.
    fn encode_part(
        &mut self,
        table: &Table,
        schema: &SchemaRef,
        batches: &mut BatchScan,
    ) -> Result<Option<EncodedSegment>, UserDataError> {
        let (mut writer, mut bytes) = (Writer::new(Arc::clone(schema))?, 0_usize);
        while bytes < PART_BYTES
            && let Some(batch) = block_on(batches.next(BATCH_ROWS, usize::MAX))?
        {
            if self.job.is_finished() {
                return Err(UserDataError::Cancelled);
            }
            if batch.rows > 0 {
                bytes += decoded_bytes(&batch.arrays)?;
                for (position, _) in table.def.file_columns() {
                    for value in stored_values(DataType::File, &batch.arrays[position]) {
                        self.uploads.extend(UploadId::of_value(&value?));
                    }
                }
                writer.append(batch.arrays)?;
            }
        }
        Ok(writer.finish()?)
    }
}

/// Scans the rows that `user` owns, through the index on the owner column if that is possible.
fn scan_owned(
    table: &Table,
    reader: &SliceReader,
    user: &UserId,
) -> Result<BatchScan, UserDataError> {
    let column = table
        .def
        .owner_position()
        .ok_or(UserDataError::Internal("ON_PURGE has no owner column"))?;
    let data_type = table.def.columns[column].data_type;
    let owner = user_column::value_of(user, data_type);
    let allowed = AllowedValues::OneOf(Vec::from_iter(owner.clone()));
    let selector = IndexSelector {
        reader,
        indexes: &table.indexes,
        restrictions: &[Restriction { column, allowed }],
    };
    let listed = block_on(selector.list_visible(reader.listed_rows_max()))?;
    let filter = ScanFilter {
        columns: vec![column],
        passes: Arc::new(move |batch: ColumnBatch| {
            let values = batch
                .arrays
                .iter()
                .flat_map(|array| stored_values(data_type, array));
            let are_owned = values.map(|value| value.map(|value| Some(Some(value) == owner)));
            Ok(are_owned
                .collect::<Result<Vec<_>, _>>()
                .map(BooleanArray::from)?)
        }),
        may_pass: None,
    };
    let request = Arc::new(ScanRequest {
        columns: (0..=table.def.columns.len()).collect(),
        filter: Some(filter),
    });
    Ok(reader.batches(request, listed.as_ref(), SeqRange::ALL, Direction::Forward)?)
}

fn directory_of(table: &Table) -> String {
    let id = &table.def.id;
    // Without the escapes, `portable_name` could return the same name for two tables.
    let name = String::from_iter(id.name.chars().map(|character| match character {
        '<' | '>' | ':' | '|' | '?' | '*' | '%' | '-' | ' ' => {
            format!("%{:02X}", u32::from(character))
        }
        _ => character.to_string(),
    }));
    [id.namespace.as_str(), &name].map(portable_name).join("/")
}

/// Returns the options of the zip entries. Parquet files are already compressed.
fn entry_options() -> SimpleFileOptions {
    let now = chrono::Utc::now();
    let modified = zip::DateTime::from_date_and_time(
        now.year() as u16,
        now.month() as u8,
        now.day() as u8,
        now.hour() as u8,
        now.minute() as u8,
        now.second() as u8,
    );
    SimpleFileOptions::default()
        .compression_method(CompressionMethod::Stored)
        .last_modified_time(modified.unwrap_or_default())
}

fn decoded_bytes(arrays: &[ArrayRef]) -> Result<usize, UserDataError> {
    let bytes = |array: &ArrayRef| array.to_data().get_slice_memory_size();
    let total: Result<usize, _> = arrays.iter().map(bytes).sum();
    total.map_err(|_| UserDataError::Internal("an array has no size"))
}

pub(super) fn file_error(error: impl Into<io::Error>) -> UserDataError {
    UserDataError::ExportFile(error.into())
}
