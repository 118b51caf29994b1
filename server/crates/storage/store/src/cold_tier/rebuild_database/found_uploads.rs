//! Rebuilds the records of uploads from the values of recovered rows.

use std::collections::BTreeMap;
use std::path::Path;

use kalam_model::{
    Row, RowKey, Scope, SliceDirectory, StorageLocation, TableDef, UploadId, UploadPlace, upload,
};
use kalam_segment::file_names;

use super::location_of;
use crate::key_encoding::Slice;
use crate::uploads;
use crate::write_batch::Batch;

/// The uploaded files in the storage `local`. A file whose row is lost gets no record, and is left untouched.
#[derive(Default)]
pub(super) struct FoundUploads(BTreeMap<UploadId, StorageLocation>);

impl FoundUploads {
    /// Remembers a file if it is an upload.
    pub fn add(&mut self, file: &Path, local: &Path) {
        let id = file
            .file_name()
            .and_then(|name| name.to_str()?.parse().ok());
        let directory = file
            .parent()
            .filter(|parent| parent.ends_with(file_names::UPLOADS));
        let location = directory.and_then(|directory| location_of(directory, local));
        self.0.extend(id.map(UploadId).zip(location));
    }

    /// Stores the records of a row's files.
    pub fn attach(
        &self,
        batch: &mut Batch,
        table: &TableDef,
        scope: &Scope,
        key: &RowKey,
        row: &Row,
    ) {
        for (position, column) in table.file_columns() {
            let value = &row.0[position];
            let Some((id, info)) = UploadId::of_value(value).zip(upload::info_of(value)) else {
                continue;
            };
            let Some(place) = self.0.get(&id).cloned() else {
                tracing::warn!(table = %table.id, id = id.0, "an uploaded file is missing");
                // Without the attachment, an update of the row would be rejected.
                uploads::set_attachment(
                    batch,
                    &Slice::new(table.number, scope),
                    key,
                    column,
                    Some(id),
                );
                continue;
            };
            let directory = SliceDirectory {
                table: table.number,
                scope: scope.clone(),
                place,
            };
            uploads::attach(
                batch,
                UploadPlace { directory, id },
                info,
                key.clone(),
                column,
            );
        }
    }
}
