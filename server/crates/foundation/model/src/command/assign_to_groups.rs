//! Decides which Raft groups of a split cluster apply a command.

use std::collections::BTreeMap;

use crate::topic::TopicCommand;
use crate::{
    Command, FileRecordChange, GroupLayout, MemberCommand, MetaCommand, PresenceCommand, RaftGroup,
    Scope, StageCommand, UploadCommand, UploadPlace, WriteCommand,
};

impl Command {
    /// Returns whether `group` owns all the data that the command names. A command that names no slice, such as the expiry
    /// of a table's rows, belongs to every group and changes only that group's keys.
    #[must_use]
    pub fn belongs_to(&self, group: RaftGroup, layout: GroupLayout) -> bool {
        let owns = |scope: &Scope| layout.group_of(scope) == group;
        match self {
            Self::Write(write) | Self::Presence(PresenceCommand::Write { write, .. }) => {
                write.groups(layout).all(|other| other == group)
            }
            Self::PurgeTombstones { scopes, .. } | Self::ForgetSegments { scopes, .. } => {
                scopes.iter().all(owns)
            }
            Self::PurgeRequestsOfUsers { slot, .. } => layout.group_of_slot(*slot) == group,
            Self::BeginSegment { folder, .. } => owns(&folder.scope),
            Self::AddSegment { begun, .. } => owns(&begun.folder.scope),
            Self::AbandonSegment { scope, .. }
            | Self::EndSweep { scope, .. }
            | Self::IndexMarkedRows { scope, .. }
            | Self::EndDeferredIndexing { scope, .. } => owns(scope),
            Self::ChangeFileRecords { changes } => changes.iter().map(scope_of_change).all(owns),
            Self::SettleEntries { slices, .. } => slices.iter().all(|(scope, _)| owns(scope)),
            Self::Upload(
                UploadCommand::Begin { place, .. } | UploadCommand::Finish { place, .. },
            ) => owns(scope_of_upload(place)),
            Self::Upload(UploadCommand::Release { places }) => {
                places.iter().map(scope_of_upload).all(owns)
            }
            Self::Stage { command, .. } => match command {
                StageCommand::Table { table, .. } => group.is_main() || !table.has_one_scope(),
                StageCommand::Rows { slices, .. } => slices.iter().all(|(scope, _)| owns(scope)),
                StageCommand::Entries { slices, .. } => slices.iter().all(|(scope, _)| owns(scope)),
            },
            Self::Relay(relay) => relay.from.is_main() != group.is_main(),
            Self::PutSchema { table } => group.is_main() || !table.has_one_scope(),
            Self::DropTable { .. }
            | Self::PutIndexes { .. }
            | Self::PurgeUser { .. }
            | Self::MarkPurged { .. }
            | Self::ExpireStream { .. }
            | Self::PurgeRequests { .. }
            | Self::ExpireAnswers { .. }
            | Self::Presence(PresenceCommand::End { .. })
            | Self::Topic {
                command: TopicCommand::Define(_) | TopicCommand::Forget,
                ..
            }
            | Self::Meta(MetaCommand::Member(MemberCommand::Mark { .. })) => true,
            Self::Topic { .. }
            | Self::Meta(_)
            | Self::AllUsers { .. }
            | Self::Connector(_)
            | Self::FinishPurges { .. }
            | Self::SchemaLock { .. }
            | Self::Transaction(_)
            | Self::Audited { .. } => group.is_main(),
        }
    }

    /// Returns the part of the command for each group that it concerns. A write is atomic, so it is never divided: it goes
    /// to the group of its first slice, which rejects it if it names the data of another group.
    #[must_use]
    pub fn into_parts(self, layout: GroupLayout) -> Vec<(RaftGroup, Self)> {
        if let Self::Write(write) | Self::Presence(PresenceCommand::Write { write, .. }) = &self {
            let first = write.groups(layout).next();
            if let Some(group) = first {
                return vec![(group, self)];
            }
        }
        match self {
            Self::PurgeTombstones {
                table,
                below,
                scopes,
            } => divide(
                layout,
                scopes,
                |scope| scope,
                |scopes| Self::PurgeTombstones {
                    table,
                    below,
                    scopes,
                },
            ),
            Self::ForgetSegments { table, scopes } => divide(
                layout,
                scopes,
                |scope| scope,
                |scopes| Self::ForgetSegments { table, scopes },
            ),
            Self::ChangeFileRecords { changes } => {
                divide(layout, changes, scope_of_change, |changes| {
                    Self::ChangeFileRecords { changes }
                })
            }
            Self::SettleEntries {
                table,
                index,
                slices,
            } => divide(
                layout,
                slices,
                |(scope, _)| scope,
                |slices| Self::SettleEntries {
                    table,
                    index,
                    slices,
                },
            ),
            Self::Upload(UploadCommand::Release { places }) => {
                divide(layout, places, scope_of_upload, |places| {
                    Self::Upload(UploadCommand::Release { places })
                })
            }
            Self::Stage {
                lock,
                command:
                    StageCommand::Rows {
                        table,
                        time,
                        slices,
                    },
            } => divide(
                layout,
                slices,
                |(scope, _)| scope,
                |slices| Self::Stage {
                    lock,
                    command: StageCommand::Rows {
                        table,
                        time,
                        slices,
                    },
                },
            ),
            Self::Stage {
                lock,
                command: StageCommand::Entries { index, slices },
            } => divide(
                layout,
                slices,
                |(scope, _)| scope,
                |slices| Self::Stage {
                    lock,
                    command: StageCommand::Entries {
                        index: index.clone(),
                        slices,
                    },
                },
            ),
            whole => layout
                .groups()
                .filter(|group| whole.belongs_to(*group, layout))
                .map(|group| (group, whole.clone()))
                .collect(),
        }
    }
}

impl WriteCommand {
    /// Returns the group of each slice and record that the command writes or validates.
    fn groups(&self, layout: GroupLayout) -> impl Iterator<Item = RaftGroup> {
        let written = self.writes.iter().map(|write| &write.scope);
        let scopes = written.chain(self.reads.iter().map(|read| read.scope()));
        let request = self.request.iter().map(|request| request.slot);
        let slots = request.chain(self.writer_step.iter().map(|step| step.slot));
        scopes
            .map(move |scope| layout.group_of(scope))
            .chain(slots.map(move |slot| layout.group_of_slot(slot)))
            .chain(self.source_step.as_ref().map(|_| RaftGroup::MAIN))
    }
}

/// Builds one command for the items of each group.
fn divide<T>(
    layout: GroupLayout,
    items: Vec<T>,
    scope_of: fn(&T) -> &Scope,
    command: impl Fn(Vec<T>) -> Command,
) -> Vec<(RaftGroup, Command)> {
    let mut parts = BTreeMap::<RaftGroup, Vec<T>>::new();
    for item in items {
        parts
            .entry(layout.group_of(scope_of(&item)))
            .or_default()
            .push(item);
    }
    parts
        .into_iter()
        .map(|(group, items)| (group, command(items)))
        .collect()
}

/// The record of a directory belongs to its slice. The leader's other file records belong to the main group.
const fn scope_of_change(change: &FileRecordChange) -> &Scope {
    match change {
        FileRecordChange::ReleaseDirectory(directory) => &directory.scope,
        _ => &Scope::Shared,
    }
}

const fn scope_of_upload(place: &UploadPlace) -> &Scope {
    &place.directory.scope
}
