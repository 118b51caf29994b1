//! One seeded run: the devices' storages, the network, the clock and the faults.

use std::collections::{BTreeMap, BTreeSet};

use kalam_engine::InjectedBug;
use kalam_link_core::offline::{Commit, Now, StorageRequest, StorageResponse};
use kalam_link_core::session::Input;
use serde_json::{Value as Json, json};

use super::ledger::{Checked, Ledger, TABLES, USERS, Write};
use super::server::{Operation, POLICY, Server};
use super::tab::Tab;
use crate::support::random::Random;

const STEPS: usize = 120;
const DAY_MS: u64 = 86_400_000;

/// A bug that the checks must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    RejectionsNotStored,
    /// Tabs take each change for a whole commit, so they save results within commits.
    CommitsSplit,
}

type Storage = BTreeMap<String, String>;

/// A batch or its response on the network.
#[derive(Clone)]
struct Packet {
    /// The id of the tab that still waits for the response.
    tab: Option<u64>,
    caller: usize,
    body: Json,
    response: Option<(u16, Json)>,
}

/// The state of a run.
pub struct World {
    random: Random,
    bug: Option<Bug>,
    now: Now,
    ledger: Ledger,
    server: Server,
    tabs: Vec<Tab>,
    last_tab: u64,
    /// The storage of each user, and an earlier copy of it.
    storages: [Storage; 2],
    copies: [Option<Storage>; 2],
    network: Vec<Packet>,
    /// Whether the server has been restored or a policy dropped, after which saved rows may disappear.
    may_lose_rows: [bool; 2],
}

impl World {
    /// Returns the events that the run has contained.
    pub async fn run(seed: u64, bug: Option<Bug>) -> Checked<BTreeSet<String>> {
        let (mut ledger, now) = (Ledger::default(), Now::default());
        let injected =
            (bug == Some(Bug::RejectionsNotStored)).then_some(InjectedBug::RejectionsNotStored);
        let mut world = Self {
            random: Random::new(seed),
            bug,
            now,
            server: Server::start(&[], injected, &mut ledger).await,
            ledger,
            tabs: vec![
                Tab::open(1, 0, now),
                Tab::open(2, 0, now),
                Tab::open(3, 1, now),
            ],
            last_tab: 3,
            storages: Default::default(),
            copies: Default::default(),
            network: Vec::new(),
            may_lose_rows: [false; 2],
        };
        // Faults that void a guarantee occur in some runs only.
        let has_disasters = seed % 2 == 1;
        for _ in 0..STEPS {
            let tab = world.below(3);
            match world.below(10) {
                0..4 => world.write(tab),
                4..7 => world.fault(tab, has_disasters).await?,
                _ => world.wait(world.now.unix_ms % 1_700 + 100),
            }
            for _ in 0..world.below(30) {
                let tab = world.below(3);
                world.step(tab).await?;
            }
        }
        world.finish().await?;
        Ok(world.ledger.events)
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.below(end as i64) as usize
    }

    fn wait(&mut self, ms: u64) {
        (self.now.monotonic, self.now.unix_ms) =
            (self.now.monotonic.plus_ms(ms), self.now.unix_ms + ms);
        for tab in &mut self.tabs {
            tab.session.handle_input(Input::Timer, self.now.monotonic);
        }
    }

    fn write(&mut self, tab: usize) {
        let (index, row, kind) = (self.below(2), self.below(2), self.below(8));
        let (table, token, tab) = (
            TABLES[index],
            self.ledger.writes.len() as u64 + 2,
            &mut self.tabs[tab],
        );
        let insert = format!("INSERT INTO {table} (id, log) VALUES ({token}, '{token}')");
        let append = |more: &str, row: usize| {
            format!("UPDATE {table} SET log = log || ' {token}'{more} WHERE id = {row}")
        };
        let sql = match kind {
            0 | 1 => insert,
            2 | 3 => format!("BEGIN; {insert}; {}; COMMIT", append("", row)),
            4 => append("", row),
            // This is rejected while the column is dropped, and would succeed later.
            5 | 6 => append(", extra = 1", row),
            _ => append("", row + 1_000),
        };
        let mut write = json!({"request": {"sql": sql}, "needs_row": kind > 3});
        if kind <= 3 {
            let key = json!({"owner": USERS[tab.user], "id": token});
            write["patches"] = json!([{"table": table, "op": "insert", "key": key, "values": {"log": token.to_string()}}]);
            tab.views[index].expected.insert(token);
        }
        self.ledger.writes.insert(
            token,
            Write {
                user: tab.user,
                ..Write::default()
            },
        );
        tab.offline
            .write(&token.to_string(), &write.to_string(), self.now);
    }

    /// Makes some progress in a tab or on the network.
    async fn step(&mut self, tab: usize) -> Checked {
        self.drain(tab)?;
        match self.below(5) {
            0 | 1 => drop(self.use_storage(tab)?),
            2 | 3 => drop(self.receive(tab).await),
            _ if self.network.is_empty() => {}
            _ => {
                // A request that nobody waits for tends to be slow.
                let index = self.below(self.network.len());
                if self.network[index].tab.is_some() || self.below(8) == 0 {
                    self.deliver(index).await;
                }
            }
        }
        (0..self.tabs.len()).try_for_each(|tab| self.drain(tab))
    }

    async fn receive(&mut self, tab: usize) -> bool {
        let splits_commits = self.bug == Some(Bug::CommitsSplit);
        self.tabs[tab]
            .receive(&mut self.server, splits_commits, self.now)
            .await
    }

    fn drain(&mut self, index: usize) -> Checked {
        let tab = &mut self.tabs[index];
        for (view, may_lose_rows) in tab.views.iter_mut().zip(self.may_lose_rows) {
            view.may_lose_rows = may_lose_rows;
        }
        tab.drain(&self.server, &mut self.ledger, self.now)?;
        if let Some(body) = tab.batch.take() {
            self.network.push(Packet {
                tab: Some(tab.id),
                caller: tab.signed_in,
                body: body.parse().unwrap(),
                response: None,
            });
        }
        if std::mem::take(&mut tab.announces) {
            let (id, user) = (tab.id, tab.user);
            let others = self
                .tabs
                .iter_mut()
                .filter(|other| other.user == user && other.id != id);
            others.for_each(|other| other.offline.announced());
        }
        if self.tabs[index].is_closed {
            self.reload(index);
        }
        Ok(())
    }

    fn reload(&mut self, tab: usize) {
        for packet in self
            .network
            .iter_mut()
            .filter(|packet| packet.tab == Some(self.tabs[tab].id))
        {
            packet.tab = None;
        }
        self.last_tab += 1;
        self.tabs[tab] = Tab::open(self.last_tab, self.tabs[tab].user, self.now);
    }

    /// Runs a tab's storage request. Returns false if it has none.
    fn use_storage(&mut self, tab: usize) -> Checked<bool> {
        let user = self.tabs[tab].user;
        let response = match self.tabs[tab].storage_request.take() {
            None => return Ok(false),
            Some(StorageRequest::Scan(prefix)) => {
                let entries = self.storages[user]
                    .iter()
                    .filter(|entry| entry.0.starts_with(&prefix));
                StorageResponse::Entries(
                    entries
                        .map(|(key, value)| (key.clone(), value.clone()))
                        .collect(),
                )
            }
            Some(StorageRequest::Commit(commit)) => self.commit(user, commit)?,
        };
        self.tabs[tab].offline.stored(response, self.now);
        Ok(true)
    }

    fn commit(&mut self, user: usize, commit: Commit) -> Checked<StorageResponse> {
        let (storage, ledger) = (&mut self.storages[user], &mut self.ledger);
        if commit
            .expected
            .iter()
            .any(|(key, value)| storage.get(key) != value.as_ref())
        {
            ledger.saw("conflict between tabs");
            return Ok(StorageResponse::Conflict);
        }
        if commit.deletes.iter().any(|key| key == "outbox/identity") {
            ledger.saw("erasure");
            ledger.abandon_pending(Some(user));
        }
        for (key, value) in commit.puts {
            ledger.stored(user, &key, None, Some(&value))?;
            storage.insert(key, value);
        }
        for key in commit.deletes {
            ledger.stored(user, &key, storage.remove(&key).as_deref(), None)?;
        }
        Ok(StorageResponse::Committed)
    }

    /// Passes a batch to the server, or a response to its tab.
    async fn deliver(&mut self, index: usize) {
        let mut packet = self.network.remove(index);
        if let Some((status, body)) = &packet.response {
            return self.respond(packet.tab, *status, body);
        }
        if packet.tab.is_none() {
            self.ledger.saw("delayed duplicate");
        } else if self.below(3) == 0 {
            self.network.push(Packet {
                tab: None,
                ..packet.clone()
            });
        }
        packet.response = Some(
            match packet.body["writer"]["account"] == USERS[packet.caller] {
                true => {
                    let batch = Operation::Batch {
                        user: packet.caller,
                        body: packet.body.take(),
                    };
                    self.server.run(batch, &mut self.ledger).await
                }
                false => (
                    401,
                    json!({"error": {"code": "INVALID_CREDENTIALS", "message": ""}}),
                ),
            },
        );
        self.network.push(packet);
    }

    fn respond(&mut self, id: Option<u64>, status: u16, body: &Json) {
        if let Some(tab) = self.tabs.iter_mut().find(|tab| Some(tab.id) == id) {
            tab.offline.responded(status, &body.to_string(), self.now);
        }
    }

    /// Ends a tab's wait for a response with an error. The packet stays on the network.
    fn fail_request(&mut self, index: usize) {
        let (status, code) = self.random.pick(&[
            (0, "NETWORK"),
            (0, "TIMEOUT"),
            (401, "TOKEN_EXPIRED"),
            (404, "NOT_FOUND"),
            (413, "BODY_TOO_LARGE"),
            (503, "UNAVAILABLE"),
        ]);
        let tab = self.network[index].tab.take();
        self.respond(
            tab,
            status,
            &json!({"error": {"code": code, "message": ""}}),
        );
    }

    async fn fault(&mut self, tab: usize, has_disasters: bool) -> Checked {
        let (user, table) = (self.tabs[tab].user, self.below(2));
        match self.below(if has_disasters { 44 } else { 38 }) {
            0..12 if self.network.is_empty() => {}
            0..9 => {
                let index = self.below(self.network.len());
                self.fail_request(index);
            }
            9..12 => {
                let index = self.below(self.network.len());
                self.fail_request(index);
                self.network.remove(index);
            }
            12..15 => self.tabs[tab].disconnect(self.now),
            15..17 => self.reload(tab),
            17..19 => {
                if let Some(StorageRequest::Commit(commit)) = self.tabs[tab].storage_request.take()
                {
                    self.commit(user, commit)?;
                    self.ledger.saw("crash after a commit");
                }
                self.reload(tab);
            }
            19..22 => {
                for _ in 0..=self.below(4) {
                    if self.tabs[tab].storage_request.take().is_some() {
                        self.tabs[tab]
                            .offline
                            .stored(StorageResponse::Failed("quota".to_owned()), self.now);
                        self.drain(tab)?;
                    }
                }
            }
            22..30 => {
                let change = self
                    .random
                    .pick(&["ADD COLUMN extra INT", "DROP COLUMN extra"]);
                self.sql(&format!("ALTER TABLE {} {change}", TABLES[table]))
                    .await;
                // A duplicate of a rejected write could succeed now.
                if let Some(index) = self
                    .network
                    .iter()
                    .rposition(|packet| packet.tab.is_none() && packet.response.is_none())
                {
                    self.deliver(index).await;
                }
            }
            30 | 31 => {
                self.ledger.saw("expiry");
                self.server.run(Operation::Expire, &mut self.ledger).await;
                let days = self.random.pick(&[2, 2, 40]);
                self.wait(days * DAY_MS);
            }
            32 | 33 => self.tabs[tab].reopen_query(table, self.now),
            34 => self.sign_in(tab, 1 - user),
            35..38 => self.sign_in(tab, user),
            38 => self.tabs[tab].offline.erase(table == 0),
            39 => {
                self.ledger.saw("revocation");
                self.may_lose_rows[1] = true;
                self.sql("DROP POLICY own ON app.board").await;
            }
            40 => self.sql(POLICY).await,
            41 if table == 0 => self.restore_server().await,
            _ => self.copy_storage(user),
        }
        Ok(())
    }

    async fn sql(&mut self, sql: &str) {
        self.server
            .run(Operation::Sql(sql.to_owned()), &mut self.ledger)
            .await;
    }

    fn sign_in(&mut self, tab: usize, user: usize) {
        let tab = &mut self.tabs[tab];
        if std::mem::replace(&mut tab.signed_in, user) != user {
            tab.disconnect(self.now);
        }
        tab.session.handle_input(Input::Connect, self.now.monotonic);
    }

    async fn restore_server(&mut self) {
        let length = self.below(self.server.log.len());
        self.ledger.abandon_pending(None);
        self.ledger
            .writes
            .values_mut()
            .for_each(|write| write.may_be_lost = true);
        while !self.network.is_empty() {
            self.fail_request(0);
            self.network.remove(0);
        }
        self.tabs
            .iter_mut()
            .for_each(|tab| tab.disconnect(self.now));
        self.server = Server::start(&self.server.log[..length], None, &mut self.ledger).await;
    }

    /// Copies a user's storage, or goes back to the earlier copy, like a device that is restored from its backup.
    fn copy_storage(&mut self, user: usize) {
        let Some(copy) = self.copies[user].take() else {
            return self.copies[user] = Some(self.storages[user].clone());
        };
        self.ledger.abandon_pending(Some(user));
        for (_, write) in copy.iter().filter(|entry| entry.0.starts_with("pending/")) {
            let token = write.parse::<Json>().unwrap()["id"]
                .as_str()
                .unwrap()
                .parse()
                .unwrap();
            self.ledger.writes.get_mut(&token).unwrap().is_uncertain = true;
        }
        self.storages[user] = copy;
        for tab in 0..self.tabs.len() {
            if self.tabs[tab].user == user {
                self.reload(tab);
            }
        }
    }

    /// Ends the faults, lets everything finish, and checks the outcome.
    async fn finish(&mut self) -> Checked {
        self.sql(POLICY).await;
        let mut quiet_rounds = 0;
        for _ in 0..10_000 {
            let mut has_worked = !self.network.is_empty();
            if has_worked {
                self.deliver(0).await;
            }
            for tab in 0..self.tabs.len() {
                self.sign_in(tab, self.tabs[tab].user);
                self.drain(tab)?;
                has_worked |= self.use_storage(tab)?;
                self.drain(tab)?;
                has_worked |= self.receive(tab).await;
            }
            if !has_worked {
                // This outlasts the longest backoff.
                quiet_rounds += 1;
                self.wait(4_000);
            }
            if quiet_rounds == 30 {
                break;
            }
        }
        for (user, storage) in self.storages.iter().enumerate() {
            if storage.keys().any(|key| key.starts_with("pending/")) {
                return Err(format!("the outbox of {} is not empty", USERS[user]));
            }
            let tables = self.server.tables(user).await;
            self.ledger.check_final(user, &tables)?;
            let mut tabs = self.tabs.iter().filter(|tab| tab.user == user);
            tabs.try_for_each(|tab| tab.check_final(&tables))?;
        }
        Ok(())
    }
}
