//! The requests of the simulated clients. Each runs in the process of a node, as the executor would run it.

use std::sync::Arc;
use std::time::Duration;

use kalam_model::{
    ApplyResult, Command, GroupId, MemberCommand, MetaCommand, Mutation, Namespace, RaftGroup,
    RefreshFamily, Rejection, Scope, TableDef, TableKind, TableNumber, UserId,
};
use kalam_state::Error;
use kalam_state::cluster::{PERMISSIONS_AGE_MAX, UserRows};
use kalam_store::remote::RemoteRead;
use kalam_store::system_records::REFRESH_FAMILIES;
use kalam_store::{Family, Outbox, Reader as _, Slice, Snapshot};

use super::history::Outcome;
use super::report::{self, check};
use super::world::{Duty, Node, World};
use super::{Bug, random, tables};

/// A client that is connected to one node.
pub struct Client {
    pub world: Arc<World>,
    pub node: Node,
}

impl Client {
    pub async fn send_random_request(self) {
        let other_user = random::pick(&tables::USER_PER_GROUP).unwrap();
        match random::below(23) {
            0..=5 => drop(self.append_to_journal().await),
            6..=9 => drop(self.change_note().await),
            10..=14 => drop(self.read().await),
            15 | 16 => self.authenticate().await,
            17 => drop(self.log_in_and_out().await),
            18 => {
                let row = tables::row(random::below(1 << 40) as i64);
                drop(self.write(tables::ARCHIVE, Mutation::Insert { row }).await);
            }
            20 => drop(self.insert_for(&other_user).await),
            21 | 22 => drop(self.read_of(&other_user).await),
            19 if random::one_in(2) => drop(self.create_and_drop_table().await),
            _ => {
                let change_of_catalog = MetaCommand::SetNamespaceDescription {
                    name: Namespace::default_namespace(),
                    description: Some(random::next().to_string()),
                };
                drop(self.propose_meta(change_of_catalog).await);
            }
        }
    }

    pub async fn append_to_journal(&self) -> Result<(), Error> {
        let id = {
            let journal = &mut self.world.history.lock().journal;
            journal.push(Outcome::Unknown);
            journal.len() - 1
        };
        let row = tables::row(id as i64);
        let result = self.write(tables::JOURNAL, Mutation::Insert { row }).await;
        self.world.history.lock().journal[id] = match &result {
            Ok(ApplyResult::Written(outcome)) => Outcome::Acknowledged(outcome.last_seq),
            Err(Error::NoLeader | Error::NoGroupLeader { .. })
            | Ok(ApplyResult::Rejected(Rejection::Stale)) => Outcome::NotSent,
            Err(Error::OutcomeUnknown) => Outcome::Unknown,
            other => panic!("unexpected result: {other:?}"),
        };
        result.map(drop)
    }

    pub async fn split(self) {
        let split = MemberCommand::Split {
            user_groups: tables::layout().user_groups().len() as u16,
        };
        if matches!(
            self.propose_meta(MetaCommand::Member(split)).await,
            Ok(ApplyResult::Done)
        ) {
            report::count("split under faults");
        }
    }

    pub async fn insert_for(&self, user: &UserId) -> Result<(), Error> {
        let insert = Mutation::Insert {
            row: tables::row(random::below(1 << 40) as i64),
        };
        let write = tables::write(user, tables::NOTES, insert);
        let ApplyResult::Written(outcome) =
            self.node.proposer.propose(GroupId::LOCAL, write).await?
        else {
            return Err(Error::NoLeader);
        };
        let mut history = self.world.history.lock();
        let last = history.last_rows.entry(user.clone()).or_default();
        *last = outcome.last_seq.max(*last);
        Ok(())
    }

    /// Reads the user's last acknowledged row, from another node if this one has no replica.
    pub async fn read_of(&self, user: &UserId) -> Result<(), Error> {
        let Some(seq) = self.world.history.lock().last_rows.get(user).copied() else {
            return Ok(());
        };
        self.node
            .cluster()
            .catch_up_with(UserRows::of(user), Duration::ZERO)
            .await?;
        let (store, key) = (
            &self.node.store,
            [
                Slice::new(tables::NOTES, &Scope::User(user.clone())).prefix(),
                &seq.0.to_be_bytes(),
            ]
            .concat(),
        );
        let is_found = match store.remote_group_of(user) {
            None => store.snapshot().get(Family::Rows, &key)?.is_some(),
            Some(group) => {
                let failed = |reason| Error::CallFailed { reason };
                let definitions = Outbox::read(&store.snapshot(), RaftGroup::MAIN)?.end();
                let (read, _) = store
                    .remote_source()
                    .unwrap()
                    .pin(group, definitions)
                    .await
                    .map_err(failed)?;
                let page = read(RemoteRead::Get {
                    family: Family::Rows,
                    keys: vec![key.into()],
                })
                .await
                .map_err(failed)?;
                report::count("remote read");
                !page.entries.is_empty()
            }
        };
        check!(
            FreshReads,
            is_found,
            "host{} missed the row {seq} of {user}",
            self.node.process.host
        );
        Ok(())
    }

    /// Creates a table, which every user group must learn.
    pub async fn change_schema(&self) -> Result<ApplyResult, Error> {
        let table = tables::definition(&format!("t{}", random::next()), TableKind::User);
        self.propose_meta(MetaCommand::CreateTable { table }).await
    }

    /// Sends definitions through the main group's outbox. The new table must accept a write immediately.
    async fn create_and_drop_table(&self) -> Result<ApplyResult, Error> {
        let ApplyResult::Table(TableDef { id, number, .. }) = self.change_schema().await? else {
            panic!("the table was not created")
        };
        let result = self
            .write(
                number,
                Mutation::Insert {
                    row: tables::row(1),
                },
            )
            .await?;
        check!(
            FreshReads,
            matches!(
                result,
                ApplyResult::Written(_) | ApplyResult::Rejected(Rejection::Stale)
            ),
            "a write to {id} returned {result:?}"
        );
        self.propose_meta(MetaCommand::DropTable { id, number })
            .await
    }

    async fn change_note(&self) -> Result<ApplyResult, Error> {
        let id = random::below(tables::NOTE_IDS as u64) as i64;
        let (row, current) = (tables::row(id), tables::note(&self.read().await?, id));
        let mutation = match current {
            None => Mutation::Insert { row },
            Some(old_seq) if random::one_in(3) => Mutation::Delete {
                old_seq,
                old: None,
                key: None,
            },
            Some(old_seq) => Mutation::Update {
                old_seq,
                old: None,
                row,
            },
        };
        self.write(tables::NOTES, mutation).await
    }

    async fn write(&self, table: TableNumber, mutation: Mutation) -> Result<ApplyResult, Error> {
        let result = self
            .node
            .proposer
            .propose(
                GroupId::LOCAL,
                tables::write(&tables::user(), table, mutation),
            )
            .await?;
        if let ApplyResult::Written(outcome) = &result {
            report::count("acknowledged write");
            if !self.node.serves_user() {
                report::count("write through a node without a replica");
            }
            let mut history = self.world.history.lock();
            history.last_seen = history.last_seen.max(outcome.last_seq);
        }
        Ok(result)
    }

    /// Returns a snapshot for a linearizable read. It must contain everything that any client has written or read.
    pub async fn read(&self) -> Result<Snapshot, Error> {
        let expected = self.world.history.lock().last_seen;
        let catch_up = self
            .node
            .cluster()
            .catch_up_with(UserRows::of(&tables::user()), Duration::ZERO);
        match self.world.bug {
            Some(Bug::ReadAsksNobody) => {}
            Some(Bug::ReadJoinsEarlierRequest) => tokio::select! {
                biased;
                () = self.node.caught_up.notified() => {}
                result = catch_up => result.map(drop)?,
            },
            _ => catch_up.await.map(drop)?,
        }
        if !self.node.serves_user() {
            return Err(Error::Lagging);
        }
        self.node.caught_up.notify_waiters();
        report::count("linearizable read");
        let snapshot = self.node.store.snapshot();
        let (seen, host) = (tables::last_seq(&snapshot), self.node.process.host);
        check!(
            FreshReads,
            seen >= expected,
            "a read on host{host} saw {seen} after {expected}"
        );
        let mut history = self.world.history.lock();
        history.last_seen = history.last_seen.max(seen);
        Ok(snapshot)
    }

    /// Logs in and out, and then tries the revoked session on every node.
    async fn log_in_and_out(&self) -> Result<(), Error> {
        let id = random::next().to_string();
        let family = RefreshFamily {
            id: id.clone(),
            user: tables::user(),
            user_version: 1,
            generation: 0,
            expires_at: tables::START,
            revoked: false,
            retry_key: None,
        };
        self.propose_meta(MetaCommand::PutRefreshFamily { family })
            .await?;
        self.propose_meta(MetaCommand::RevokeRefresh { id: id.clone() })
            .await?;
        self.world.history.lock().revoked_sessions.push(id);
        for node in self.world.nodes() {
            let world = Arc::clone(&self.world);
            drop(node.run(|node| async move { Self { world, node }.authenticate().await }));
        }
        Ok(())
    }

    /// Tries the session that was revoked last, with a read index as old as authentication allows.
    ///
    /// A logout does not wait for a member that has just been removed. That member can neither read nor write.
    async fn authenticate(&self) {
        if self
            .world
            .hosts_with(Duty::Leaving)
            .contains(&self.node.process.host)
        {
            return;
        }
        let Some(id) = self.world.history.lock().revoked_sessions.last().cloned() else {
            return;
        };
        if self
            .node
            .cluster()
            .catch_up(PERMISSIONS_AGE_MAX)
            .await
            .is_ok()
        {
            report::count("revocation checked");
            let family = REFRESH_FAMILIES
                .get(&self.node.store.snapshot(), id.as_str())
                .unwrap();
            let host = self.node.process.host;
            check!(
                FreshReads,
                family.is_some_and(|family| family.revoked),
                "host{host} missed the revocation of {id}"
            );
        }
    }

    async fn propose_meta(&self, command: MetaCommand) -> Result<ApplyResult, Error> {
        self.node
            .proposer
            .propose(GroupId::Meta, Command::Meta(command))
            .await
    }
}
