//! Generates FILE columns, their values and the commands for uploads. The uploads have no files.

use kalam_model::{
    Command, DataType, FileInfo, MetaCommand, SliceDirectory, StorageLocation, TableDef, TableKind,
    Upload, UploadCommand, UploadId, UploadPlace, UploadState, Value, upload,
};
use kalam_store::uploads::{self, Selection};

use super::{LogGenerator, folder_of};
use crate::support::altered;

impl LogGenerator {
    pub(super) fn upload(&mut self) -> Option<Command> {
        let Some(table) = self.table(TableDef::has_file_column) else {
            return self.add_file_column();
        };
        let existing = self.uploads_of(&table);
        let command = match existing.iter().find(|upload| upload.info.is_none()) {
            _ if self.one_in(8) => UploadCommand::Release {
                places: Vec::from_iter(self.try_pick(&existing).map(|upload| upload.place)),
            },
            Some(Upload { place, .. }) => UploadCommand::Finish {
                place: place.clone(),
                info: info_of(place.id),
            },
            None => UploadCommand::Begin {
                place: self.place(&table),
                uploader: self.account(),
                at: self.time(),
                unattached_max: Some(3),
            },
        };
        Some(Command::Upload(command))
    }

    /// Returns the value of an upload, which is usually unattached.
    pub(super) fn file_value(&mut self, table: &TableDef) -> Option<Value> {
        let mut existing = self.uploads_of(table);
        existing.retain(|upload| {
            matches!(upload.state, UploadState::Unattached { .. }) || self.one_in(8)
        });
        Some(upload::value_of(&self.try_pick(&existing)?.info?))
    }

    fn add_file_column(&mut self) -> Option<Command> {
        let old = self.table(|table| {
            table.kind != TableKind::Stream
                && table.schema_version.max(table.next_column.0) < u32::MAX
        })?;
        let mut table = altered(&old, &format!("c{}", old.next_column.0));
        let column = table.columns.last_mut()?;
        (column.data_type, column.initial, column.nullable) = (DataType::File, Value::Null, true);
        Some(Command::Meta(MetaCommand::AlterTable { table }))
    }

    fn place(&mut self, table: &TableDef) -> UploadPlace {
        let scope = self.scope(table);
        let place = StorageLocation {
            storage: self.pick(&["local", "s0"]).to_owned(),
            folder: folder_of(&scope, 0),
        };
        let directory = SliceDirectory {
            table: table.number,
            scope,
            place,
        };
        UploadPlace {
            directory,
            id: UploadId(self.log.len() as u64),
        }
    }

    fn uploads_of(&self, table: &TableDef) -> Vec<Upload> {
        let page = uploads::next_page(
            &self.fixture.store.snapshot(),
            Selection::Table(table.number),
            &mut Vec::new(),
        );
        page.unwrap().unwrap_or_default()
    }
}

fn info_of(id: UploadId) -> FileInfo {
    FileInfo {
        id: id.0.to_string(),
        sub: FileInfo::SUB.to_owned(),
        name: "a.txt".to_owned(),
        size: 1,
        mime: "text/plain".to_owned(),
        sha256: "00".to_owned(),
    }
}
