//! A simulated tab: the driver of one session and its offline mode.

use std::collections::BTreeSet;

use kalam_link_core::live_rows::LiveStatus;
use kalam_link_core::message::Credentials;
use kalam_link_core::offline::{
    Now, Offline, OfflineOptions, OfflineOutput, RowEdit, StorageRequest, ViewOptions, WriteState,
};
use kalam_link_core::session::{
    ConnectionId, Delivery, Input, Output, Session, SessionEvent, SessionOptions, Subscribe,
};
use kalam_link_core::{SubscriptionId, UserId};
use serde_json::Value as Json;

use super::ledger::{Checked, Ledger, Rows, TABLES, USERS, WINDOW, rows_of, window};
use super::server::{Server, Socket};

/// One load of a page.
pub struct Tab {
    /// A number that no earlier tab has had.
    pub id: u64,
    pub user: usize,
    /// The user that the application has signed in as.
    pub signed_in: usize,
    pub session: Session,
    pub offline: Offline,
    socket: Option<(ConnectionId, Socket)>,
    pub storage_request: Option<StorageRequest>,
    /// The batch and the announcement that the world has yet to take.
    pub batch: Option<String>,
    pub announces: bool,
    pub is_closed: bool,
    /// An optimistic query of each table.
    pub views: [View; 2],
    /// The id of the query with a LIMIT.
    window: SubscriptionId,
}

/// The rows that the application has of an optimistic query.
pub struct View {
    id: SubscriptionId,
    rows: Vec<Json>,
    /// The inserted rows that must stay visible, unless their write fails.
    pub expected: BTreeSet<u64>,
    /// Whether the server may remove rows, after a restore or a revocation.
    pub may_lose_rows: bool,
}

impl Tab {
    pub fn open(id: u64, user: usize, now: Now) -> Self {
        let mut session = Session::new(SessionOptions::new("ws://simulation"), id);
        let options = OfflineOptions::new(UserId::new(USERS[user]).unwrap());
        let offline = Offline::new(options, &format!("tab{id}"), &mut session);
        session.handle_input(Input::Connect, now.monotonic);
        let view = |table| View {
            id: SubscriptionId::new(table),
            rows: Vec::new(),
            expected: BTreeSet::new(),
            may_lose_rows: false,
        };
        let mut tab = Self {
            id,
            user,
            signed_in: user,
            session,
            offline,
            socket: None,
            storage_request: None,
            batch: None,
            announces: false,
            is_closed: false,
            views: TABLES.map(view),
            window: SubscriptionId::new("window"),
        };
        for table in TABLES {
            tab.subscribe(
                table,
                format!("SELECT owner, id, log FROM {table}"),
                Some(table),
            );
        }
        tab.subscribe(
            "window",
            format!("SELECT owner, id, log FROM app.notes ORDER BY id DESC LIMIT {WINDOW}"),
            None,
        );
        tab
    }

    fn subscribe(&mut self, id: &str, sql: String, table: Option<&str>) {
        let request = Subscribe {
            delivery: Delivery::Rows,
            ..Subscribe::new(id, sql)
        };
        self.offline.subscribe(
            request,
            ViewOptions {
                persist: true,
                optimistic_table: table.map(str::to_owned),
            },
        );
    }

    /// Closes a query and opens it again.
    pub fn reopen_query(&mut self, table: usize, now: Now) {
        let id = self.views[table].id.clone();
        self.offline.unsubscribe(&id, &self.session, now);
        self.session
            .handle_input(Input::Unsubscribe { id }, now.monotonic);
        self.views[table].rows.clear();
        self.views[table].expected.clear();
        self.subscribe(
            TABLES[table],
            format!("SELECT owner, id, log FROM {}", TABLES[table]),
            Some(TABLES[table]),
        );
    }

    pub fn disconnect(&mut self, now: Now) {
        if let Some((connection, _)) = self.socket.take() {
            let closed = Input::Closed {
                connection,
                code: None,
                reason: String::new(),
            };
            self.session.handle_input(closed, now.monotonic);
        }
    }

    /// Receives the server's next message, if there is one. With `splits_commits`, each change looks like a whole commit.
    pub async fn receive(&mut self, server: &mut Server, splits_commits: bool, now: Now) -> bool {
        let Some((connection, socket)) = &mut self.socket else {
            return false;
        };
        server.serve(socket).await;
        match socket.unread.pop_front() {
            Some(text) => {
                let text = if splits_commits {
                    text.replace(r#","more":true"#, "")
                } else {
                    text
                };
                let input = Input::Frame {
                    connection: *connection,
                    frame: text,
                };
                self.session.handle_input(input, now.monotonic);
            }
            None if socket.is_closed => self.disconnect(now),
            None => return false,
        }
        true
    }

    /// Performs all outputs.
    pub fn drain(&mut self, server: &Server, ledger: &mut Ledger, now: Now) -> Checked {
        loop {
            match self.session.poll_output(now.monotonic) {
                Output::Wait(_) => match self.offline.poll(&mut self.session, now) {
                    Some(output) => self.perform(output, ledger)?,
                    None if self.session.has_outputs() => {}
                    None if self
                        .offline
                        .deadline()
                        .is_some_and(|at| at <= now.monotonic) => {}
                    None => return Ok(()),
                },
                Output::Dial(dial) => {
                    self.socket = Some((dial.connection, server.connect()));
                    self.session.handle_input(
                        Input::Opened {
                            connection: dial.connection,
                        },
                        now.monotonic,
                    );
                }
                Output::Send { connection, frame } => {
                    if let Some((_, socket)) =
                        self.socket.as_mut().filter(|open| open.0 == connection)
                    {
                        socket.receive(&frame);
                    }
                }
                Output::Close { connection, .. } => {
                    drop(self.socket.take_if(|open| open.0 == connection))
                }
                Output::NeedCredentials(_) => {
                    let token = USERS[self.signed_in].to_owned();
                    self.session.handle_input(
                        Input::Credentials(Credentials::Jwt { token }),
                        now.monotonic,
                    );
                }
                Output::Event(event) => {
                    if let SessionEvent::Failed(_) = event {
                        ledger.saw("other user");
                    }
                    self.offline.observe(&event);
                }
            }
        }
    }

    fn perform(&mut self, output: OfflineOutput, ledger: &mut Ledger) -> Checked {
        match output {
            OfflineOutput::Storage(request) => {
                assert_eq!(self.storage_request.replace(request), None)
            }
            OfflineOutput::Send(body) => self.batch = Some(body),
            OfflineOutput::Announce => self.announces = true,
            OfflineOutput::Closed(_) => self.is_closed = true,
            OfflineOutput::Error(error) if error.contains("WRITES_LOST") => {
                ledger.saw("WRITES_LOST")
            }
            OfflineOutput::Write(write) if write.state == WriteState::Failed => {
                ledger.saw("LOCAL_STORAGE");
                ledger
                    .writes
                    .get_mut(&write.id.parse().unwrap())
                    .unwrap()
                    .is_rejected = true;
            }
            OfflineOutput::Write(write)
                if write.state == WriteState::Rejected && write.id.ends_with(['0', '5']) =>
            {
                self.offline.dismiss(&write.id)
            }
            // The previous write can be unsent, in flight or settled.
            OfflineOutput::Write(write)
                if write.state == WriteState::Pending && write.id.ends_with('7') =>
            {
                let previous = write.id.parse::<u64>().unwrap() - 1;
                if let Some(write) = ledger.writes.get_mut(&previous) {
                    write.is_cancelled = true;
                    self.offline.cancel(&previous.to_string());
                }
            }
            OfflineOutput::Rows(id) => return self.update_view(&id, ledger),
            _ => {}
        }
        Ok(())
    }

    fn update_view(&mut self, id: &SubscriptionId, ledger: &mut Ledger) -> Checked {
        let view = self.views.iter_mut().find(|view| view.id == *id).unwrap();
        let is_offline = self
            .session
            .rows(id)
            .is_some_and(|rows| rows.status() == LiveStatus::Offline);
        if view.rows.is_empty() && is_offline {
            ledger.saw("start from a saved result");
        }
        for edit in self
            .offline
            .edits(id, &self.session, Some(&mut |row| Some(row.to_owned())))
        {
            match edit {
                RowEdit::Remove(index) => drop(view.rows.remove(index)),
                RowEdit::Insert(index, row) => {
                    view.rows.insert(index, row.as_json().parse().unwrap())
                }
                RowEdit::Replace(index, row) => view.rows[index] = row.as_json().parse().unwrap(),
            }
        }
        let rows = rows_of(&view.rows);
        if rows.len() < view.rows.len()
            || view.rows.iter().any(|row| row["owner"] != USERS[self.user])
        {
            return Err(format!(
                "{id} has a duplicate, or a row of another user: {:?}",
                view.rows
            ));
        }
        view.expected.extend(rows.keys().filter(|id| **id > 1));
        let must_stay = |token: &&u64| {
            let write = &ledger.writes[token];
            !(write.is_rejected
                || write.is_cancelled
                || write.is_uncertain
                || write.may_be_lost
                || view.may_lose_rows)
        };
        match view
            .expected
            .iter()
            .filter(must_stay)
            .find(|token| !rows.contains_key(token))
        {
            Some(token) => Err(format!(
                "row {token} is missing from {id} in tab {}",
                self.id
            )),
            None => Ok(()),
        }
    }

    /// Checks that every query is live with the rows of `tables`, none of which is patched.
    pub fn check_final(&self, tables: &[Rows]) -> Checked {
        let live = |id| {
            self.session
                .rows(id)
                .filter(|rows| rows.status() == LiveStatus::Live)
                .ok_or(format!("{id} is not live"))
        };
        for (view, table) in self.views.iter().zip(tables) {
            live(&view.id)?;
            if rows_of(&view.rows) != *table || view.rows.iter().any(|row| row["\0"] == true) {
                return Err(format!(
                    "{} has {:?} instead of {table:?}",
                    view.id, view.rows
                ));
            }
        }
        let rows = Vec::from_iter(
            live(&self.window)?
                .rows()
                .map(|(_, row)| row.as_json().parse().unwrap()),
        );
        match rows_of(&rows) == window(&tables[0]) {
            true => Ok(()),
            false => Err(format!("the window has {rows:?}")),
        }
    }
}
