//! Applies the commands for uploads, and keeps each upload attached to at most one value (I20). It accesses no files.

use kalam_model::{
    ApplyResult, ColumnId, FileTask, Rejection, Row, RowKey, Scope, TableDef, TableNumber, Upload,
    UploadCommand, UploadId, UploadPlace, UploadState, UserId, Value, upload,
};
use kalam_store::uploads::{self, Selection};
use kalam_store::{Batch, Layouts, Slice, cluster_records};

use super::{Applier, ApplyError};
use crate::usage_cache::UsageChange;

impl Applier {
    pub(super) fn apply_upload(
        &mut self,
        batch: &mut Batch,
        command: UploadCommand,
    ) -> Result<ApplyResult, ApplyError> {
        let (mut tasks, mut usage) = (Vec::new(), Vec::new());
        match command {
            UploadCommand::Begin {
                place,
                uploader,
                at,
                unattached_max,
            } => {
                self.check_new_upload(batch, &place)?;
                self.check_not_purged(
                    batch,
                    uploads::charged_user(&place.directory.scope, &uploader),
                )?;
                if let Some(max) = unattached_max
                    && uploads::unattached_of(batch, &Slice::of(&place.directory), &uploader)?.len()
                        >= max
                {
                    return Err(Rejection::ListFull.into());
                }
                uploads::begin(batch, place, uploader, at);
            }
            UploadCommand::Finish { place, info } => {
                let begun = uploads::get_at(batch, &place)?.filter(|upload| upload.info.is_none());
                let mut upload = begun.ok_or(Rejection::Stale)?;
                self.charge_upload(batch, &upload, info.size)?;
                upload.info = Some(info);
                uploads::put(batch, &upload);
                if self.cluster_buckets.is_some() && !self.is_in_cluster_bucket(&place.directory) {
                    tasks.push(FileTask::Upload(place));
                }
            }
            UploadCommand::Release { places } => {
                for place in places {
                    if !self.may_be_attached_by_commit(batch, &place)? {
                        tasks.extend(self.release_unless_attached(batch, place, &mut usage)?);
                    }
                }
            }
        }
        self.effects.usage_changes.extend(usage);
        for task in tasks {
            self.request_file_work(batch, task);
        }
        self.durable = true;
        Ok(ApplyResult::Done)
    }

    /// Releases the uploads in a user's slices, and the user's unattached uploads in shared tables. Their records contain
    /// names and keys, so this is not left to the background.
    pub(super) fn purge_uploads(
        &self,
        batch: &mut Batch,
        user: &UserId,
    ) -> Result<Vec<FileTask>, ApplyError> {
        let (scope, mut tasks) = (Scope::User(user.clone()), Vec::new());
        // A purged account has no limit left to count its files towards.
        let usage = &mut Vec::new();
        for &table in self.schemas.keys() {
            if self.layout.group_of(&scope) == self.group {
                let (selection, mut cursor) = (Selection::Slice(table, &scope), Vec::new());
                while let Some(page) = uploads::next_page(batch, selection, &mut cursor)? {
                    for upload in page {
                        tasks.push(release(batch, upload, usage)?);
                    }
                }
                uploads::clear_attachments(batch, selection)?;
            }
            for place in uploads::unattached_of(batch, &Slice::new(table, &Scope::Shared), user)? {
                tasks.extend(self.release_unless_attached(batch, place, usage)?);
            }
        }
        Ok(tasks)
    }

    /// Counts a finished upload towards a quota.
    fn charge_upload(
        &mut self,
        batch: &mut Batch,
        upload: &Upload,
        bytes: u64,
    ) -> Result<(), ApplyError> {
        if let UploadState::Unattached { uploader } = &upload.state {
            let scope = &upload.place.directory.scope;
            if *scope == Scope::Shared && !cluster_records::predates(batch, 13)? {
                uploads::put_uploader(batch, &upload.place, uploader);
            }
            let user = uploads::charged_user(scope, uploader).clone();
            self.effects
                .usage_changes
                .push(UsageChange::File(user, bytes));
        }
        Ok(())
    }

    fn check_new_upload(&self, batch: &Batch, place: &UploadPlace) -> Result<(), ApplyError> {
        let table = self.schema_of(place.directory.table);
        if !table.is_some_and(TableDef::has_file_column) || uploads::get_at(batch, place)?.is_some()
        {
            return Err(Rejection::Stale.into());
        }
        Ok(())
    }

    /// Returns whether a relayed schema commit could still attach the upload. A user group must not reject that commit (I26), so
    /// it keeps the upload, which the retention job releases later.
    fn may_be_attached_by_commit(
        &self,
        batch: &Batch,
        place: &UploadPlace,
    ) -> Result<bool, ApplyError> {
        if self.group.is_main() || self.check_unlocked(place.directory.table).is_ok() {
            return Ok(false);
        }
        Ok(uploads::get_at(batch, place)?.is_some_and(|upload| {
            upload.info.is_some() && matches!(upload.state, UploadState::Unattached { .. })
        }))
    }

    fn release_unless_attached(
        &self,
        batch: &mut Batch,
        place: UploadPlace,
        usage: &mut Vec<UsageChange>,
    ) -> Result<Option<FileTask>, ApplyError> {
        let table = self.schema_of(place.directory.table);
        Ok(match uploads::get_at(batch, &place)? {
            Some(upload) if uploads::row_of(batch, table, &upload)?.is_some() => None,
            Some(upload) if table.is_some() => Some(release(batch, upload, usage)?),
            Some(upload) => {
                let (scope, id) = (&place.directory.scope, place.id);
                match uploads::find_in(batch, self.definitions(), scope, id)? {
                    Some(copy) => {
                        uploads::delete(batch, &upload)?;
                        if let Some(user) = uploads::delete_uploader(batch, id)? {
                            uploads::put_uploader(batch, &copy.place, &user);
                        }
                        None
                    }
                    None => Some(release(batch, upload, usage)?),
                }
            }
            // The file may have been stored after a purge or a DROP TABLE had released it.
            None => Some(FileTask::Upload(place)),
        })
    }

    /// Gives a staging table its own records for the files of a row. The files stay where they are.
    pub(super) fn copy_uploads(
        &self,
        batch: &mut Batch,
        staging: &Layouts,
        scope: &Scope,
        row: &Row,
    ) -> Result<(), ApplyError> {
        let table = staging.current();
        for (position, column) in table.file_columns() {
            let Some(value) = row.0.get(position).filter(|value| !value.is_null()) else {
                continue;
            };
            let unusable = || Rejection::UnusableUpload {
                column: table.columns[position].name.clone(),
            };
            let described = UploadId::of_value(value).zip(upload::info_of(value));
            let ((id, info), key) = described.zip(staging.key_of(row)).ok_or_else(unusable)?;
            let slice = Slice::new(table.number, scope);
            if uploads::get(batch, &slice, id)?.is_some() {
                return Err(unusable().into());
            }
            let predecessors = self
                .definitions()
                .filter(|def| def.origin() == table.origin());
            match uploads::find_in(batch, predecessors, scope, id)? {
                Some(mut upload) if upload.info.as_ref() == Some(&info) => {
                    upload.place.directory.table = table.number;
                    uploads::attach(batch, upload.place, info, key, column);
                }
                Some(_) => return Err(unusable().into()),
                // `--recover` did not find the file.
                None => uploads::set_attachment(batch, &slice, &key, column, Some(id)),
            }
        }
        Ok(())
    }

    /// Copies the finished uploads that await their rows, if `new` is the version with which a staging table replaces another.
    pub(super) fn adopt_uploads(
        &self,
        batch: &mut Batch,
        new: &TableDef,
    ) -> Result<(), ApplyError> {
        let replaced = self
            .schema_of(new.number)
            .and_then(|def| def.options.replaces);
        let Some(old) = replaced.filter(|_| new.options.replaces.is_none()) else {
            return Ok(());
        };
        for (place, at) in uploads::unattached_in(batch, old)? {
            if self.layout.group_of(&place.directory.scope) == self.group
                && let Some(mut upload) = uploads::get_at(batch, &place)?
                && let UploadState::Unattached { uploader } = &upload.state
            {
                upload.place.directory.table = new.number;
                if upload.info.is_some()
                    && new.has_file_column()
                    && uploads::get_at(batch, &upload.place)?.is_none()
                {
                    uploads::begin(batch, upload.place.clone(), uploader.clone(), at);
                    uploads::put(batch, &upload);
                }
            }
        }
        Ok(())
    }

    fn definitions(&self) -> impl Iterator<Item = &TableDef> {
        self.schemas.values().map(|layouts| &**layouts.current())
    }

    pub(super) fn schema_of(&self, table: TableNumber) -> Option<&TableDef> {
        self.schemas.get(&table).map(|layouts| &**layouts.current())
    }
}

/// Returns the task that releases the orphans of one slice, or of all slices.
pub(super) const fn orphans_task(table: TableNumber, scope: Option<Scope>) -> FileTask {
    FileTask::OrphanedUploads {
        table,
        scope,
        cursor: Vec::new(),
    }
}

/// The attachments of one slice, while a command writes its rows. The overlay of a transaction has none, because its
/// snapshot lacks the uploads that were made after BEGIN.
pub(super) struct AttachmentWriter<'a> {
    table: &'a TableDef,
    scope: &'a Scope,
    slice: &'a Slice,
    /// The work on the released files, which is requested if the command succeeds.
    pub tasks: Vec<FileTask>,
    pub usage: Vec<UsageChange>,
}

impl<'a> AttachmentWriter<'a> {
    /// Returns `None` if the table has no FILE column.
    pub fn new(table: &'a TableDef, scope: &'a Scope, slice: &'a Slice) -> Option<Self> {
        table.has_file_column().then_some(Self {
            table,
            scope,
            slice,
            tasks: Vec::new(),
            usage: Vec::new(),
        })
    }

    /// Attaches the files that a row has gained, and releases those that it has lost. `row` is `None` for a delete.
    pub fn write(
        &mut self,
        batch: &mut Batch,
        key: &RowKey,
        row: Option<&Row>,
    ) -> Result<(), ApplyError> {
        for (position, column) in self.table.file_columns() {
            let value = row
                .map(|row| &row.0[position])
                .filter(|value| !value.is_null());
            if let Some(old) = uploads::attachment(batch, self.slice, key, column)? {
                if value.and_then(UploadId::of_value) == Some(old) {
                    continue;
                }
                uploads::set_attachment(batch, self.slice, key, column, None);
                if let Some(upload) = uploads::get(batch, self.slice, old)? {
                    self.tasks.push(release(batch, upload, &mut self.usage)?);
                }
            }
            if let Some(value) = value
                && !self.attach(batch, key, column, value)?
            {
                let column = self.table.columns[position].name.clone();
                return Err(Rejection::UnusableUpload { column }.into());
            }
        }
        Ok(())
    }

    pub fn truncate(&mut self, batch: &mut Batch) -> Result<(), ApplyError> {
        uploads::clear_attachments(batch, Selection::Slice(self.table.number, self.scope))?;
        self.tasks
            .push(orphans_task(self.table.number, Some(self.scope.clone())));
        Ok(())
    }

    /// Returns false unless the value describes a finished and unattached upload.
    fn attach(
        &self,
        batch: &mut Batch,
        key: &RowKey,
        column: ColumnId,
        value: &Value,
    ) -> Result<bool, ApplyError> {
        let Some((id, info)) = UploadId::of_value(value).zip(upload::info_of(value)) else {
            return Ok(false);
        };
        let is_usable = |upload: &Upload| {
            matches!(upload.state, UploadState::Unattached { .. })
                && upload.info.as_ref() == Some(&info)
        };
        let Some(upload) = uploads::get(batch, self.slice, id)?.filter(is_usable) else {
            return Ok(false);
        };
        debug_assert!(
            uploads::attachment(batch, self.slice, key, column)?.is_none(),
            "I20: a value has two files"
        );
        uploads::delete(batch, &upload)?;
        uploads::attach(batch, upload.place, info, key.clone(), column);
        Ok(true)
    }
}

/// Deletes an upload's records, and returns the task that deletes its file.
fn release(
    batch: &mut Batch,
    upload: Upload,
    usage: &mut Vec<UsageChange>,
) -> Result<FileTask, ApplyError> {
    uploads::delete(batch, &upload)?;
    let user = match &upload.place.directory.scope {
        Scope::Shared => uploads::delete_uploader(batch, upload.place.id)?,
        Scope::User(user) => Some(user.clone()),
    };
    Ok(match upload.state {
        UploadState::Unattached { .. } => FileTask::AbandonedUpload(upload.place),
        UploadState::Attached { .. } => {
            let charged = user.zip(upload.info);
            usage.extend(charged.map(|(user, info)| UsageChange::DeletedFile(user, info.size)));
            FileTask::Upload(upload.place)
        }
    })
}
