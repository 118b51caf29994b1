//! Stores purge markers, and rejects the writes that were in flight while their user was purged.

use std::collections::BTreeSet;

use kalam_model::{
    ApplyResult, FileTask, Mutation, RaftGroup, Rejection, Scope, Slot, TableDef, TableWrite,
    Timestamp, UserId, WriteCommand,
};
use kalam_store::system_records::USERS;
use kalam_store::{
    Batch, Layouts, Slice, Snapshot, cluster_records, erased_users, idempotent_requests,
    owned_rows, purges, uploads,
};

use super::ddl::missing;
use super::{Applier, ApplyError, purge_result};
use crate::usage_cache::{new_row, old_version};

/// The first protocol in which a new owner column repeats the purges.
const REPEATED_PURGES_PROTOCOL: u32 = 22;

pub(super) fn has_markers(
    snapshot: &Snapshot,
    group: RaftGroup,
) -> Result<bool, kalam_store::Error> {
    Ok(!purges::markers(group).page(snapshot, None, 1)?.is_empty())
}

impl Applier {
    pub(super) fn drop_and_purge_user(
        &mut self,
        batch: &mut Batch,
        id: &UserId,
        at: Timestamp,
    ) -> Result<ApplyResult, ApplyError> {
        let mut account = USERS.get(batch, id)?.ok_or_else(|| missing(id))?;
        if account.purged_at.is_some() {
            return Err(Rejection::Stale.into());
        }
        account.deleted_at.get_or_insert(at);
        account.version = account.version.wrapping_add(1);
        USERS.put(batch, id, &account);
        self.purge_user(batch, id, account.revision, at)
    }

    pub(super) fn mark_purged(
        &mut self,
        batch: &mut Batch,
        user: &UserId,
    ) -> Result<ApplyResult, ApplyError> {
        if self.group.is_main() {
            let mut tables = self.schemas.values();
            if tables.any(|layouts| layouts.current().options.on_purge.is_some()) {
                purges::PENDING.put(batch, user, user);
            }
            for (_, id) in uploads::shared_of(batch, user)? {
                uploads::delete_uploader(batch, id)?;
            }
        } else if self.layout.group_of_user(user) != self.group {
            return Ok(ApplyResult::Done);
        }
        purges::markers(self.group).put(batch, user, user);
        self.has_purge_markers = true;
        self.effects.erasure_candidates.insert(user.clone());
        Ok(ApplyResult::Done)
    }

    /// Makes all purges pending again if the next version of a table has a new owner column, which may name purged users.
    pub(super) fn repeat_purges_for_new_owner(
        &mut self,
        batch: &mut Batch,
        next: &TableDef,
    ) -> Result<(), ApplyError> {
        let owner = |table: &TableDef| table.options.on_purge.and(table.options.owner_column);
        let is_new = owner(next).is_some()
            && (self.schema_of(next.number)).is_some_and(|old| owner(old) != owner(next));
        if !is_new
            || !self.group.is_main()
            || cluster_records::predates(batch, REPEATED_PURGES_PROTOCOL)?
        {
            return Ok(());
        }
        for user in purges::markers(self.group).all(batch)? {
            if purges::PENDING.get(batch, &user)?.is_some() {
                purges::PARTIAL_ERASURES.put(batch, &user, &purges::MUST_REPEAT);
            }
            purges::PENDING.put(batch, &user, &user);
            self.effects.erasure_candidates.insert(user);
        }
        Ok(())
    }

    /// Deletes stored responses. A snapshot may have brought them to this node after its erasure of the users, which is then repeated.
    pub(super) fn purge_requests_of(
        &mut self,
        batch: &mut Batch,
        slot: Slot,
        users: &BTreeSet<UserId>,
    ) -> Result<ApplyResult, ApplyError> {
        self.effects.erasure_candidates.extend(users.clone());
        let removed = idempotent_requests::purge_users(batch, slot, users)?;
        for user in users.iter().filter(|_| removed > 0) {
            erased_users::mark_unerased(batch, user);
        }
        Ok(purge_result(removed))
    }

    /// Lets every node erase the files that had the owned rows of these users.
    pub(super) fn finish_purges(
        &mut self,
        batch: &mut Batch,
        users: Vec<UserId>,
        blocked: Vec<UserId>,
    ) -> Result<ApplyResult, ApplyError> {
        for user in &blocked {
            if purges::PENDING.get(batch, user)?.is_some() {
                let count = purges::PARTIAL_ERASURES.get(batch, user)?.unwrap_or(0);
                purges::PARTIAL_ERASURES.put(batch, user, &(count + 1));
            }
        }
        for user in &users {
            let count = purges::PARTIAL_ERASURES.get(batch, user)?;
            if count.is_some() {
                purges::PARTIAL_ERASURES.delete(batch, user);
            }
            if count != Some(purges::MUST_REPEAT) {
                purges::PENDING.delete(batch, user);
            }
            // A repeated purge follows an earlier erasure.
            if erased_users::is_erased(batch, user)? {
                erased_users::mark_unerased(batch, user);
            }
        }
        for user in users.into_iter().chain(blocked) {
            self.effects.erasure_candidates.insert(user.clone());
            self.request_file_work(batch, FileTask::PurgedUser(user));
        }
        self.durable = true;
        Ok(ApplyResult::Done)
    }

    /// Rejects a write that would store a response, a topic message or a new row of a purged user.
    pub(super) fn check_purge_markers(
        &self,
        batch: &Batch,
        command: &WriteCommand,
    ) -> Result<(), ApplyError> {
        if !self.has_purge_markers {
            return Ok(());
        }
        let mut users = BTreeSet::new();
        if let Some(request) = &command.request {
            users.insert(&request.user);
            users.extend(&request.on_behalf_of);
        }
        let adds_rows = |write: &&TableWrite| write.mutations.iter().any(Mutation::adds_rows);
        for write in command.writes.iter().filter(adds_rows) {
            users.extend(write.authors.iter().flat_map(|author| &author.user));
            match &write.scope {
                Scope::User(user) => users.extend([user]),
                Scope::Shared => self.check_owners(batch, write)?,
            }
        }
        users
            .into_iter()
            .try_for_each(|user| self.check_not_purged(batch, user))
    }

    pub(super) fn check_not_purged(&self, batch: &Batch, user: &UserId) -> Result<(), ApplyError> {
        match purges::markers(self.group).get(batch, user)? {
            Some(user) => Err(Rejection::UserPurged { user }.into()),
            None => Ok(()),
        }
    }

    /// A row may keep a purged owner, because a cascade can update the row before the purge reaches it.
    fn check_owners(&self, batch: &Batch, write: &TableWrite) -> Result<(), ApplyError> {
        let (layouts, mut last_valid) = (self.check_schema(write)?, None);
        for mutation in &write.mutations {
            let owner =
                new_row(mutation).and_then(|row| owned_rows::owner_of(layouts.current(), row));
            let Some(user) = owner.filter(|user| last_valid.as_ref() != Some(user)) else {
                continue;
            };
            if purges::markers(self.group).get(batch, &user)?.is_none() {
                last_valid = Some(user);
            } else if !may_have_owned(batch, &layouts, mutation, &user)? {
                return Err(Rejection::UserPurged { user }.into());
            }
        }
        Ok(())
    }
}

/// Returns whether a mutation replaces a version that `user` owns, or a cold version that the command omits.
fn may_have_owned(
    batch: &Batch,
    layouts: &Layouts,
    mutation: &Mutation,
    user: &UserId,
) -> Result<bool, ApplyError> {
    let Some((seq, included)) = old_version(mutation) else {
        return Ok(false);
    };
    let table = layouts.current();
    let hot = owned_rows::hot_version(
        batch,
        layouts,
        &Slice::new(table.number, &Scope::Shared),
        seq,
    )?;
    let cold = || included.map(|row| owned_rows::owner_of(table, row));
    let owner = hot.map(|(owner, _)| owner).or_else(cold);
    Ok(owner.is_none_or(|owner| owner.as_ref() == Some(user)))
}
