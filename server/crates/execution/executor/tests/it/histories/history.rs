//! Runs one history: it interleaves the statements of several clients, and compares each result with the model.

use std::collections::BTreeSet;

use kalam_engine::InjectedBug;
use kalam_executor::{Autocommit, IsolationLevel, RequestMeta, Session};
use kalam_link_core::http::SqlRequest;
use kalam_link_core::{ErrorCode, Role, SeqId, UserId};
use kalam_model::{Command, GroupId, Scope};

use super::model::{Model, ModelTransaction, Reply};
use super::statement::{Filter, ROOMS, Shape, Statement, Table, USERS};
use crate::support::database::{Db, caller};
use crate::support::random::Random;
use crate::support::requests::root;

const CLIENTS: usize = 4;
const STEPS: usize = 400;

/// A variation of a history.
#[derive(Clone, Copy, PartialEq)]
pub enum Variant {
    Plain,
    WithBug(InjectedBug),
    /// The items are never opened to all users.
    Private,
    /// Like `Private`, while the items of a room without members keep changing.
    WithHiddenRows,
}

/// The record of a history in which every result was correct.
#[derive(Default)]
pub struct Transcript {
    /// Each statement of a user, with its rows, message or error.
    pub lines: Vec<String>,
    /// The kinds of event that have occurred.
    pub events: BTreeSet<&'static str>,
}

/// A user's connection.
struct Client {
    name: String,
    user: &'static str,
    session: Session,
    open: Option<OpenTransaction>,
}

/// A transaction as the client has seen it.
struct OpenTransaction {
    snapshot: Model,
    model: ModelTransaction,
    statements: Vec<(Statement, Reply)>,
    /// The length of [`History::altered`] when the snapshot was taken.
    known_ddl: usize,
    /// The same for [`History::tag_writers`].
    known_tag_writers: usize,
}

impl OpenTransaction {
    fn has_truncated(&self) -> bool {
        let mut statements = self.statements.iter();
        statements.any(|(statement, _)| matches!(statement, Statement::TruncateTags))
    }
}

/// The state of a running history.
struct History {
    db: Db,
    variant: Variant,
    random: Random,
    committed: Model,
    /// The table that each DDL statement has changed.
    altered: Vec<&'static str>,
    /// The user of each committed statement that may have changed tags.
    tag_writers: Vec<&'static str>,
    /// The tables that have an index on `grp`.
    indexed: BTreeSet<&'static str>,
    transcript: Transcript,
}

/// Runs a history. The error describes the first result that no serial execution would give.
pub async fn run(seed: u64, variant: Variant) -> Result<Transcript, String> {
    let mut history = History::start(seed, variant).await;
    let mut clients = Vec::from_iter((0..CLIENTS).map(Client::new));
    let mut hidden = Random::new(!seed);
    for _ in 0..STEPS {
        if variant == Variant::WithHiddenRows && hidden.below(3) == 0 {
            history.change_hidden_row(&mut hidden).await;
        }
        let client = &mut clients[history.random.below(CLIENTS as i64) as usize];
        if let Err(violation) = history.step(client).await {
            let lines = history.transcript.lines.join("\n");
            return Err(format!("{lines}\nseed {seed}: {violation}"));
        }
    }
    let violations = history.db.rows(&root(), "CHECK DATABASE").await;
    assert_eq!(violations, "[]", "seed {seed}");
    Ok(history.transcript)
}

impl Client {
    fn new(number: usize) -> Self {
        let user = USERS[number % USERS.len()];
        Self {
            name: format!("{user} {number}"),
            user,
            session: Session::new(IsolationLevel::Serializable, Autocommit::On),
            open: None,
        }
    }
}

impl History {
    async fn start(seed: u64, variant: Variant) -> Self {
        let db = Db::on_disk();
        if let Variant::WithBug(bug) = variant {
            db.engine.injected_bugs().inject(bug);
        }
        let columns = "room INT, id INT, grp INT NOT NULL, n INT NOT NULL, code INT UNIQUE, PRIMARY KEY (room, id)";
        let schema = format!(
            "CREATE USER 'alice' WITH INTERNAL ROLE user; CREATE USER 'bob' WITH INTERNAL ROLE user;
             CREATE SHARED TABLE members (user_id TEXT, member_of INT, PRIMARY KEY (user_id, member_of));
             CREATE SHARED TABLE items ({columns});
             CREATE USER TABLE notes ({columns});
             CREATE USER TABLE tags ({columns}, FOREIGN KEY (room, grp) REFERENCES notes ON DELETE CASCADE);
             CREATE POLICY everyone ON members USING (true);
             CREATE POLICY rooms ON items USING (room IN (SELECT member_of FROM members WHERE user_id = CURRENT_USER()))"
        );
        db.run(&root(), &schema).await;
        Self {
            db,
            variant,
            random: Random::new(seed),
            committed: Model::default(),
            altered: Vec::new(),
            tag_writers: Vec::new(),
            indexed: BTreeSet::new(),
            transcript: Transcript::default(),
        }
    }

    async fn step(&mut self, client: &mut Client) -> Result<(), String> {
        let (choice, statement) = (self.random.below(24), Statement::random(&mut self.random));
        let Some(open) = client.open.take() else {
            return match choice {
                0..5 => {
                    self.maintain().await;
                    Ok(())
                }
                5..12 => self.autocommit(client, statement).await,
                _ => self.begin(client, statement).await,
            };
        };
        match choice {
            0..6 => self.commit(client, open).await,
            6 => self.control(client, "ROLLBACK").await,
            7 | 8 if open.model.has_savepoint() => {
                self.execute(client, open, Statement::RollbackToSavepoint)
                    .await
            }
            7..10 => self.execute(client, open, Statement::Savepoint).await,
            _ => self.execute(client, open, statement).await,
        }
    }

    async fn autocommit(
        &mut self,
        client: &mut Client,
        statement: Statement,
    ) -> Result<(), String> {
        let mut model = ModelTransaction::new(&self.committed, client.user);
        let reply = self.send(client, &statement.sql()).await;
        require_equal(&reply, &model.run(statement))?;
        self.committed = model.state;
        self.note_commit(client, statement);
        Ok(())
    }

    async fn begin(&mut self, client: &mut Client, first: Statement) -> Result<(), String> {
        self.control(client, "BEGIN").await?;
        let open = OpenTransaction {
            snapshot: self.committed.clone(),
            model: ModelTransaction::new(&self.committed, client.user),
            statements: Vec::new(),
            known_ddl: self.altered.len(),
            known_tag_writers: self.tag_writers.len(),
        };
        self.execute(client, open, first).await
    }

    /// Runs a statement of a transaction, which must see the snapshot and the transaction's own writes. After an error,
    /// the client rolls back to its savepoint if it has one.
    async fn execute(
        &mut self,
        client: &mut Client,
        mut open: OpenTransaction,
        mut statement: Statement,
    ) -> Result<(), String> {
        // After DDL on a table that the statement uses, the transaction is replayed on a new snapshot.
        let (sql, altered) = (statement.sql(), &self.altered[open.known_ddl..]);
        let mut may_conflict = false;
        if altered.iter().any(|table| sql.contains(table)) {
            let (model, changed) = self.rerun(client, &open);
            if let Some(changed) = changed {
                if self.send(client, &sql).await.is_ok() {
                    return Err(format!(
                        "a replay succeeded although `{}` has another result now",
                        changed.sql()
                    ));
                }
                self.record("conflict after DDL");
                return self.control(client, "ROLLBACK").await;
            }
            self.record("replay after DDL");
            may_conflict = self.may_truncate_later_write(client, &open);
            open.known_tag_writers = self.tag_writers.len();
            (open.snapshot, open.model) = (self.committed.clone(), model);
            open.known_ddl = self.altered.len();
        }
        loop {
            let reply = self.send(client, &statement.sql()).await;
            if std::mem::take(&mut may_conflict) && reply == Err(ErrorCode::Conflict) {
                return self.control(client, "ROLLBACK").await;
            }
            require_equal(&reply, &open.model.run(statement))?;
            let has_failed = reply.is_err();
            open.statements.push((statement, reply));
            if !has_failed {
                client.open = Some(open);
                return Ok(());
            }
            if !open.model.has_savepoint() {
                return self.control(client, "ROLLBACK").await;
            }
            self.record("rollback to a savepoint after an error");
            statement = Statement::RollbackToSavepoint;
        }
    }

    /// Commits a transaction. One that writes is serialized at its commit: it must succeed exactly if its statements give
    /// the same results now. One that writes nothing is serialized at its snapshot.
    async fn commit(&mut self, client: &mut Client, open: OpenTransaction) -> Result<(), String> {
        let (serial, changed) = self.rerun(client, &open);
        let rows_before = self.db.engine.rows_written();
        let is_committed = self.send(client, "COMMIT").await.is_ok();
        let has_written = self.db.engine.rows_written() > rows_before;
        let event = match (is_committed, changed) {
            (true, _) if !has_written && open.model.state == open.snapshot => {
                "commit without writes"
            }
            (true, Some(statement)) => {
                return Err(format!(
                    "a commit succeeded although `{}` has another result now",
                    statement.sql()
                ));
            }
            (true, None) => {
                let is_concurrent = self.committed != open.snapshot;
                self.committed = serial.state;
                for (statement, _) in &open.statements {
                    self.note_commit(client, *statement);
                }
                if is_concurrent {
                    "commit after concurrent writes"
                } else {
                    "commit"
                }
            }
            (false, Some(_)) => "conflict",
            (false, None) if self.may_truncate_later_write(client, &open) => "conflict",
            (false, None) => {
                return Err("a commit failed although all results are the same now".to_owned());
            }
        };
        self.record(event);
        for table in [Table::Items, Table::Notes, Table::Tags] {
            self.autocommit(client, Statement::Select(table, Filter::All, Shape::Rows))
                .await?;
        }
        Ok(())
    }

    /// Runs a transaction on the current model. Also returns the first statement whose result is different there.
    fn rerun(
        &self,
        client: &Client,
        open: &OpenTransaction,
    ) -> (ModelTransaction, Option<Statement>) {
        let mut model = ModelTransaction::new(&self.committed, client.user);
        let mut statements = open.statements.iter();
        let changed = statements.find(|(statement, reply)| model.run(*statement) != *reply);
        let loses_tag =
            open.has_truncated() && self.committed.has_newer_tag(&open.snapshot, client.user);
        let changed = changed.map(|(statement, _)| *statement);
        (
            model,
            changed.or(loses_tag.then_some(Statement::TruncateTags)),
        )
    }

    fn note_commit(&mut self, client: &Client, statement: Statement) {
        let sql = statement.sql();
        if !sql.starts_with("SELECT")
            && (sql.contains("tags") || sql.starts_with("DELETE FROM notes"))
        {
            self.tag_writers.push(client.user);
        }
    }

    /// Returns whether a TRUNCATE may conflict with a later write, even if that has left no new row.
    fn may_truncate_later_write(&self, client: &Client, open: &OpenTransaction) -> bool {
        open.has_truncated() && self.tag_writers[open.known_tag_writers..].contains(&client.user)
    }

    /// Changes how rows are stored or found, or changes the policies.
    async fn maintain(&mut self) {
        let table = self.random.pick(&["items", "notes", "tags", "members"]);
        let indexed = self.random.pick(&["items", "notes"]);
        let may_open_items = !matches!(self.variant, Variant::Private | Variant::WithHiddenRows);
        let (event, sql) = match self.random.below(12) {
            0..4 => ("flush", format!("STORAGE FLUSH TABLE {table}")),
            4 => ("compaction", format!("STORAGE COMPACT TABLE {table}")),
            5..8 if !self.indexed.contains(indexed) => {
                self.indexed.insert(indexed);
                self.altered.push(indexed);
                (
                    "index build",
                    format!("CREATE INDEX {indexed}_by_group ON {indexed} (grp)"),
                )
            }
            5 => {
                self.indexed.remove(indexed);
                self.altered.push(indexed);
                ("index drop", format!("DROP INDEX {indexed}_by_group"))
            }
            8 | 9 if may_open_items => {
                self.altered.push("items");
                self.committed.are_items_public ^= true;
                let sql = if self.committed.are_items_public {
                    "CREATE POLICY everyone ON items USING (true)"
                } else {
                    "DROP POLICY everyone ON items"
                };
                ("policy change", sql.to_owned())
            }
            _ => return self.purge_tombstones().await,
        };
        self.db.run(&root(), &sql).await;
        self.record(event);
        self.transcript.lines.push(sql);
    }

    async fn purge_tombstones(&mut self) {
        let engine = &self.db.engine;
        let users = USERS.map(|user| Scope::User(UserId::new(user).unwrap()));
        let tables = Vec::from_iter(engine.catalog().tables().map(|table| table.def.number));
        for table in tables {
            let purge = Command::PurgeTombstones {
                table,
                below: SeqId(engine.last_seq().unwrap().0 + 1),
                scopes: [&users[..], &[Scope::Shared]].concat(),
            };
            engine.propose(GroupId::LOCAL, purge).await.unwrap();
        }
        self.record("tombstone purge");
        self.transcript
            .lines
            .push("-- tombstones purged".to_owned());
    }

    async fn change_hidden_row(&self, random: &mut Random) {
        let (id, grp) = (random.below(6), random.below(4));
        let sql = match random.below(3) {
            0 => format!("DELETE FROM items WHERE room = {ROOMS} AND id = {id}"),
            _ => format!(
                "INSERT INTO items VALUES ({ROOMS}, {id}, {grp}, 9, NULL) ON CONFLICT (room, id) DO UPDATE SET grp = {grp}"
            ),
        };
        self.db.run(&root(), &sql).await;
    }

    /// Sends a statement that must succeed.
    async fn control(&mut self, client: &mut Client, sql: &str) -> Result<(), String> {
        let reply = self.send(client, sql).await;
        reply
            .map(drop)
            .map_err(|code| format!("{sql} failed with {code:?}"))
    }

    async fn send(&mut self, client: &mut Client, sql: &str) -> Reply {
        let request = SqlRequest {
            sql: sql.to_owned(),
            ..SqlRequest::default()
        };
        let (caller, meta) = (caller(client.user, Role::User), RequestMeta::default());
        let outcome = self
            .db
            .executor
            .execute_in(&mut client.session, &caller, &request, meta)
            .await;
        let shown = match &outcome.error {
            Some(error) => format!("{error:?}"),
            None => serde_json::to_string(&(&outcome.results[0].message, &outcome.results[0].rows))
                .unwrap(),
        };
        self.transcript
            .lines
            .push(format!("{}: {sql} -> {shown}", client.name));
        if let Some(error) = outcome.error {
            return Err(error.code);
        }
        let result = &outcome.results[0];
        if !sql.starts_with("SELECT") {
            return Ok(vec![vec![Some(result.row_count as i64)]]);
        }
        let rows = result.rows.as_ref().map_or("[]", |rows| rows.get());
        // A BIGINT is a JSON string.
        Ok(serde_json::from_str(&rows.replace('"', "")).unwrap())
    }

    fn record(&mut self, event: &'static str) {
        self.transcript.events.insert(event);
    }
}

fn require_equal(reply: &Reply, expected: &Reply) -> Result<(), String> {
    if reply == expected {
        return Ok(());
    }
    Err(format!(
        "the result is {reply:?}, but should be {expected:?}"
    ))
}
