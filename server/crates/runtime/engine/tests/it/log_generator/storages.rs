//! Generates the commands for storages, and those with which a leader records its work on buckets.

use kalam_model::{
    BucketConfig, Command, FileRecordChange, FileTask, LeaseTokens, MetaCommand, PathTemplates,
    ReplacedFile, StorageDef, StorageKind,
};
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::system_records::STORAGES;

use super::LogGenerator;
use crate::support::at;

impl LogGenerator {
    pub(super) fn storage(&mut self) -> Command {
        let id = format!("s{}", self.random.below(2));
        if self.one_in(6) {
            return Command::Meta(MetaCommand::DropStorage { id });
        }
        let stored = STORAGES
            .get(&self.fixture.store.snapshot(), id.as_str())
            .unwrap();
        let storage = Box::new(StorageDef {
            id,
            kind: self.pick(&[StorageKind::S3, StorageKind::S3, StorageKind::Filesystem]),
            name: None,
            description: None,
            base: "base".to_owned(),
            config: BucketConfig::default(),
            templates: PathTemplates::default(),
            sealed_credentials: None,
            revision: stored.map_or(1, |stored| stored.revision + 1),
            created_at: at(0),
            updated_at: at(0),
        });
        Command::Meta(MetaCommand::PutStorage { storage })
    }

    /// Completes one of the leader's file tasks.
    pub(super) fn file_records(&mut self) -> Option<Command> {
        let tasks = Maintainer::Leader
            .tasks()
            .all(&self.fixture.store.snapshot())
            .unwrap();
        let (task, name) = self.try_pick(&tasks)?;
        let mut changes = vec![FileRecordChange::DeleteTask((task.clone(), name))];
        if let FileTask::Folder(directory) = task {
            let (place, at) = (directory.place.clone(), at(0));
            let tokens = LeaseTokens {
                seen: None,
                next: name.0,
            };
            changes.extend([
                FileRecordChange::PutLease {
                    storage: place.storage.clone(),
                    tokens,
                },
                FileRecordChange::PutReplaced(ReplacedFile {
                    is_upload: false,
                    name,
                    place,
                    user: None,
                    at,
                    sequence: 0,
                }),
                FileRecordChange::ReleaseDirectory(directory),
            ]);
        }
        Some(Command::ChangeFileRecords { changes })
    }
}
