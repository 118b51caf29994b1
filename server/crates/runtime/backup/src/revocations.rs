//! The purges and revocations that followed a restored state, which a restore must not undo.
//!
//! A restore finds them by comparing its accounts with those of later states, and stores them in the data directory. The first
//! start applies them as ordinary commands before it serves a request, so a purge also erases the restored files.

mod permissions;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use futures::executor::block_on;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kalam_engine::Engine;
use kalam_model::{
    ApplyResult, Authentication, Command, GroupId, MetaCommand, Rejection, Timestamp, UserId,
    UserRecord,
};
use kalam_store::history::History;
use kalam_store::system_records::{API_KEYS, REFRESH_FAMILIES, USERS};
use kalam_store::{Snapshot, Sync};
use serde::{Deserialize, Serialize};

use self::permissions::Restrictions;
pub(crate) use self::permissions::membership_warning;
use crate::error::Error;
use crate::private_files;

/// The file in a restored data directory. It is deleted once it has been applied.
pub(crate) const REVOCATIONS: &str = "revocations.json";

const PAGE_RECORDS: usize = 1_024;

/// The number of commands that can share an fsync.
const COMMANDS_IN_FLIGHT: usize = 64;

/// The known changes to accounts, credentials and permissions after a restored state.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Revocations {
    /// The id of the history that the restored state belongs to.
    history: String,
    pub purged_users: BTreeSet<UserId>,
    /// The newest record of each changed account.
    accounts: BTreeMap<UserId, UserRecord>,
    api_keys: BTreeSet<String>,
    /// The ids of the revoked refresh token families.
    sessions: BTreeSet<String>,
    restrictions: Restrictions,
    /// Whether every account loses its credentials, as in a staging copy.
    #[serde(default)]
    pub removes_credentials: bool,
}

/// Applies the revocations of a restore, if the data directory has any. Idempotent. Blocks.
pub fn apply_revocations(engine: &Engine, data: &Path) -> Result<(), Error> {
    let Some(revocations) = Revocations::read(data)? else {
        return Ok(());
    };
    revocations.apply(engine)?;
    private_files::remove_file(&data.join(REVOCATIONS))?;
    private_files::sync(data)
}

impl Revocations {
    pub fn new(history: &str) -> Self {
        Self {
            history: history.to_owned(),
            ..Self::default()
        }
    }

    pub fn read(data: &Path) -> Result<Option<Self>, Error> {
        let path = data.join(REVOCATIONS);
        let decode = |bytes: Vec<u8>| {
            serde_json::from_slice(&bytes).map_err(|_| Error::Damaged {
                file: path.display().to_string(),
                problem: "is not a valid list of revocations",
            })
        };
        let bytes = private_files::unless_missing(fs::read(&path), &path)?;
        bytes.map(decode).transpose()
    }

    pub fn write(&self, data: &Path) -> Result<(), Error> {
        let bytes = serde_json::to_vec(self).expect("revocations are plain data");
        private_files::replace(&data.join(REVOCATIONS), &bytes, Sync::Yes)?;
        private_files::sync(data)
    }

    /// Adds the changes in the database that the restore replaces.
    pub fn add_replaced(&mut self, restored: &Snapshot, replaced: &Snapshot) -> Result<(), Error> {
        let own = History::read(replaced)?.unwrap_or_default();
        let shared_until = if own.id == self.history {
            Some(Timestamp::now())
        } else {
            let ancestor = own.predecessors.iter().find(|one| one.id == self.history);
            ancestor.and_then(|one| one.forked_at)
        };
        self.add(restored, replaced, shared_until.unwrap_or_default())
    }

    /// Adds the changes in a later state, which has the restored history's commits up to `shared_until`. It lacks the API keys
    /// that were created after that time, although nobody has dropped them.
    pub fn add(
        &mut self,
        restored: &Snapshot,
        later: &Snapshot,
        shared_until: Timestamp,
    ) -> Result<(), Error> {
        for key in API_KEYS.all(restored)? {
            if key.created_at <= shared_until && API_KEYS.get(later, &key.id)?.is_none() {
                self.api_keys.insert(key.id);
            }
        }
        let mut cursor = Vec::new();
        while let page = USERS.next_page(restored, &mut cursor, PAGE_RECORDS)?
            && !page.is_empty()
        {
            for account in page.iter().filter(|account| account.purged_at.is_none()) {
                if let Some(newer) = USERS.get(later, &account.id)? {
                    self.add_account(account, newer);
                }
            }
        }
        cursor.clear();
        while let page = REFRESH_FAMILIES.next_page(restored, &mut cursor, PAGE_RECORDS)?
            && !page.is_empty()
        {
            for family in page.into_iter().filter(|family| !family.revoked) {
                if (REFRESH_FAMILIES.get(later, &family.id)?).is_some_and(|newer| newer.revoked) {
                    self.sessions.insert(family.id);
                }
            }
        }
        self.restrictions.add(restored, later, shared_until)
    }

    /// Describes the changes for the administrator, unless they are only sign-outs.
    pub fn describe(&self) -> impl Iterator<Item = String> {
        let [purges, accounts, keys, objects] = [
            self.purged_users.len(),
            self.changed_accounts().count(),
            self.api_keys.len(),
            self.restrictions.count(),
        ];
        let summary = (purges + accounts + keys + objects > 0).then(|| {
            format!(
                "later changes stay in effect: {purges} purged user(s), {accounts} changed or dropped account(s), {keys} dropped API key(s), {objects} restricted table(s) or routine(s); to undo them too, restore with REVIVE ACCOUNTS or --revive-accounts"
            )
        });
        summary.into_iter().chain(self.restrictions.warnings())
    }

    fn add_account(&mut self, restored: &UserRecord, later: UserRecord) {
        // Another database can have an account with the same name.
        if later.created_at != restored.created_at {
            return;
        }
        let known = self.accounts.get(&later.id).unwrap_or(restored);
        if later.purged_at.is_some() {
            self.purged_users.insert(later.id);
        } else if (later.version, later.updated_at) > (known.version, known.updated_at) {
            self.accounts.insert(later.id.clone(), later);
        }
    }

    fn changed_accounts(&self) -> impl Iterator<Item = &UserRecord> {
        (self.accounts.values()).filter(|account| !self.purged_users.contains(&account.id))
    }

    fn apply(&self, engine: &Engine) -> Result<(), kalam_engine::Error> {
        let (users, now) = (engine.users(), Timestamp::now());
        block_on(self.restrictions.apply(engine))?;
        run_all(self.purged_users.iter().map(|user| users.purge(user, now)))?;
        // Addresses and external identities are unique, and may have moved between accounts. All are released first.
        let released = self.changed_accounts().map(without_identities);
        run_all(released.map(|account| put_account(engine, account)))?;
        run_all((self.changed_accounts()).map(|account| put_account(engine, account.clone())))?;
        run_all(self.sessions.iter().map(|id| users.revoke_refresh(id)))?;
        let mut api_keys = self.api_keys.clone();
        if self.removes_credentials {
            remove_credentials(engine)?;
            api_keys.extend(
                API_KEYS
                    .all(&engine.snapshot())?
                    .into_iter()
                    .map(|key| key.id),
            );
        }
        run_all(api_keys.into_iter().map(|id| async move {
            // The only rejection is that a purge or an earlier start has dropped the key.
            let command = Command::Meta(MetaCommand::DropApiKey { id });
            engine.propose(GroupId::Meta, command).await.map(drop)
        }))
    }
}

/// Removes every password and external identity, and revokes every token. The server then gives `root` a new password.
fn remove_credentials(engine: &Engine) -> Result<(), kalam_engine::Error> {
    let (snapshot, mut cursor) = (engine.snapshot(), Vec::new());
    while let page = USERS.next_page(&snapshot, &mut cursor, PAGE_RECORDS)?
        && !page.is_empty()
    {
        let accounts = page.into_iter().filter(|one| one.purged_at.is_none());
        run_all(accounts.map(|mut account| {
            if account.authentication != Authentication::Guest {
                account.authentication = Authentication::Internal;
            }
            account.version += 1;
            put_account(engine, account)
        }))?;
    }
    Ok(())
}

fn run_all(
    commands: impl Iterator<Item = impl Future<Output = Result<(), kalam_engine::Error>>>,
) -> Result<(), kalam_engine::Error> {
    let results = stream::iter(commands).buffer_unordered(COMMANDS_IN_FLIGHT);
    block_on(results.try_collect())
}

fn without_identities(account: &UserRecord) -> UserRecord {
    let mut account = account.clone();
    account.is_email_verified = false;
    if let Authentication::OAuth { link, .. } = &mut account.authentication {
        *link = None;
    }
    account
}

async fn put_account(engine: &Engine, account: UserRecord) -> Result<(), kalam_engine::Error> {
    let id = account.id.clone();
    let stored = USERS.get(&engine.snapshot(), &id)?;
    let stored = stored.ok_or_else(|| kalam_engine::Error::UserNotFound(id.clone()))?;
    let user = UserRecord {
        revision: stored.revision.wrapping_add(1),
        // The restored database has only the storage `local`.
        storage_id: None,
        ..account
    };
    let command = Command::Meta(MetaCommand::PutUser { user });
    match engine.propose(GroupId::Meta, command).await? {
        ApplyResult::Done => Ok(()),
        // Two histories have given the identity to different accounts.
        ApplyResult::Rejected(Rejection::Exists { name }) => {
            tracing::warn!(user = %id, holder = name, "the account's address or external identity belongs to another account, and no longer signs it in");
            Ok(())
        }
        _ => Err(kalam_engine::Error::Conflict),
    }
}
