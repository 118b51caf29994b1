//! Undoes overlapping runs on schemas with random triggers, migrations and row sizes, and compares the rows with earlier snapshots.
//! The server is a process, so `KALAMDB_SERVER_BINARY` can select another one. `KALAMDB_AGENT_SEED` selects the first seed.

use std::collections::{BTreeMap, BTreeSet};

use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use super::JOURNAL;
use crate::harness::{ServerProcess, TestResponse, USER_PASSWORD, assert_no_violations, login};
use crate::text_generator::SeededRng;

/// A few rows of the largest size reach the limit on a commit, and the quota.
const BODY_BYTES: [u64; 6] = [0, 0, 0, 10, 30_000, 60_000];
const COMMAND_BYTES_MAX: &str = "100000";
const QUOTA: &str = "200 KB";

/// A regeneration that cannot restore a row of the user, because another row has its unique value.
const REUSE: &str = "regenerated after a reused value";

/// An undo that has a value of a dropped column to keep.
const DROPPED: &str = "kept a dropped value";

const COLUMNS: &str = "id, title, colour, parent, stamp, body";

/// `PARENTS` and `CHILDREN` get names in either alphabetical order.
const SCHEMA: &str = "
    CREATE USER TABLE PARENTS (id INT PRIMARY KEY, title TEXT UNIQUE, colour TEXT, parent INT, stamp TEXT, body TEXT, rating TEXT DEFAULT 'r');
    CREATE USER TABLE CHILDREN (id INT PRIMARY KEY, title TEXT, colour TEXT, parent INT REFERENCES PARENTS ON DELETE CASCADE, stamp TEXT, body TEXT,
        rating TEXT DEFAULT 'r', code TEXT GENERATED ALWAYS AS (upper(title)) STORED UNIQUE);
    CREATE USER TABLE audit (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), deleted INT)";

/// Each trigger with its function's body, and one in how many schemas has it.
const TRIGGERS: [(&str, &str, u64); 7] = [
    (
        "BEFORE INSERT OR UPDATE ON CHILDREN",
        "NEW.colour := (SELECT colour FROM PARENTS WHERE id = NEW.parent); RETURN NEW;",
        2,
    ),
    (
        "BEFORE INSERT ON CHILDREN",
        "IF NOT EXISTS (SELECT 1 FROM PARENTS WHERE id = NEW.parent) THEN RAISE EXCEPTION 'no parent'; END IF; RETURN NEW;",
        3,
    ),
    (
        "AFTER INSERT ON PARENTS",
        "IF (SELECT count(*) FROM PARENTS) > 3 THEN RAISE EXCEPTION 'too many'; END IF; RETURN NEW;",
        2,
    ),
    (
        "BEFORE INSERT OR UPDATE ON PARENTS",
        "NEW.stamp := now()::text; RETURN NEW;",
        2,
    ),
    (
        "BEFORE UPDATE ON CHILDREN",
        "NEW.stamp := coalesce(OLD.stamp, '') || '+'; RETURN NEW;",
        2,
    ),
    (
        "BEFORE DELETE ON CHILDREN",
        "IF OLD.id % 3 = 0 THEN RAISE EXCEPTION 'permanent'; END IF; RETURN OLD;",
        5,
    ),
    (
        "AFTER DELETE ON PARENTS",
        "INSERT INTO audit (deleted) VALUES (OLD.id); RETURN OLD; EXCEPTION WHEN OTHERS THEN RETURN OLD;",
        8,
    ),
];

/// The rows by their id, which is unique among both tables. A body is replaced by its length.
type Snapshot = BTreeMap<u64, Value>;

/// A violated expectation.
type Checked = Result<(), String>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_random_histories_are_undone_exactly_or_lose_nothing() {
    let server =
        ServerProcess::start(&[("KALAMDB_LIMITS_COMMAND_BYTES_MAX", COMMAND_BYTES_MAX)]).await;
    server.sql_ok(JOURNAL).await;
    let first = std::env::var("KALAMDB_AGENT_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut failures, mut counts) = (Vec::new(), BTreeMap::new());
    for seed in (first..).take(short_or_long(48, 1_000)) {
        let mut history = History::start(&server, seed, &mut counts).await;
        if let Err(failure) = history.check().await {
            failures.push(format!(
                "seed {seed}: {failure}\n    {}",
                history.log.join("\n    ")
            ));
        }
    }
    eprintln!("{counts:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for outcome in [
        "written",
        "rejected",
        "exact",
        "conflict",
        "regenerated",
        "migrated",
        DROPPED,
    ] {
        assert!(counts.contains_key(outcome), "{outcome}: {counts:?}");
    }
    let reuses = counts.get(REUSE).copied().unwrap_or(0);
    assert!(reuses >= 3, "{counts:?}");
    assert_no_violations(&server.sql_ok("CHECK DATABASE").await);
}

/// The runs, edits and migrations of one user, in a namespace with the user's name.
struct History<'a> {
    server: &'a ServerProcess,
    counts: &'a mut BTreeMap<&'static str, u64>,
    random: SeededRng,
    user: String,
    token: String,
    /// The names of the parents and the children.
    tables: [&'static str; 2],
    has_audit: bool,
    /// The tables whose column `rating` was dropped.
    dropped: BTreeSet<String>,
    last_id: u64,
    /// The rows that the user has inserted and not deleted, which no undo may lose.
    owned: BTreeSet<u64>,
    /// The titles that each table has had, in order of their last appearance.
    titles: [Vec<String>; 2],
    /// The rows from which `existing` has chosen last.
    last_rows: Snapshot,
    log: Vec<String>,
}

impl<'a> History<'a> {
    async fn start(
        server: &'a ServerProcess,
        seed: u64,
        counts: &'a mut BTreeMap<&'static str, u64>,
    ) -> Self {
        let (mut random, user) = (SeededRng::seeded(seed), format!("user{seed}"));
        let (tables, mut schema) = (random.pick(&[["a", "b"], ["b", "a"]]), SCHEMA.to_owned());
        for (number, (event, body, rarity)) in TRIGGERS.into_iter().enumerate() {
            if random.one_in(rarity) {
                schema += &format!(
                    "; CREATE FUNCTION f{number}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body} END $$;
                    CREATE TRIGGER t{number} {event} FOR EACH ROW EXECUTE FUNCTION f{number}()"
                );
            }
        }
        if random.one_in(2) {
            schema += "; REVOKE UPDATE (stamp) ON PARENTS FROM user; REVOKE UPDATE (stamp) ON CHILDREN FROM user";
        }
        let schema = schema
            .replace("PARENTS", tables[0])
            .replace("CHILDREN", tables[1]);
        let account = format!(
            "CREATE USER {user} WITH PASSWORD '{USER_PASSWORD}'; ALTER USER {user} SET QUOTA '{QUOTA}'"
        );
        (server.sql_ok(&format!(
            "{account}; CREATE NAMESPACE {user}; USE {user}; {schema}"
        )))
        .await;
        Self {
            token: login(server.client(), server.url(), &user, USER_PASSWORD).await,
            server,
            counts,
            random,
            user,
            tables,
            has_audit: schema.contains("INSERT INTO audit"),
            dropped: BTreeSet::new(),
            last_id: 0,
            owned: BTreeSet::new(),
            titles: Default::default(),
            last_rows: Snapshot::new(),
            log: Vec::new(),
        }
    }

    async fn check(&mut self) -> Checked {
        for table in [0, 0, 0, 1, 1, 1] {
            let sql = self.insert(table).await;
            self.edit(&sql).await;
        }
        let (has_edits, mut snapshots) = (!self.random.one_in(3), Vec::new());
        for run in 0..=self.random.below(3) {
            snapshots.push(self.snapshot().await);
            self.answer(run, has_edits).await?;
            if self.random.one_in(2) {
                self.regenerate(run).await?;
                if !has_edits {
                    self.expect_rows(snapshots.last().unwrap()).await?;
                }
                self.answer(run, has_edits).await?;
            }
        }
        if has_edits || self.random.one_in(4) {
            return self.undo_in_any_order(snapshots.len() as u64).await;
        }
        for (run, earlier) in snapshots.iter().enumerate().rev() {
            let (run, undo) = (run as u64, format!("UNDO RUN '{run}'"));
            if self.dropped_ratings(run).await.is_empty() {
                self.expect_success(&undo).await?;
            } else if is_success(&self.as_user(&undo).await).is_ok() {
                return Err(format!("{undo} does not report a dropped value"));
            } else {
                self.undo_with(run, "SKIP CONFLICTS").await?;
            }
            self.expect_rows(earlier).await?;
        }
        Ok(())
    }

    async fn regenerate(&mut self, run: u64) -> Checked {
        self.count("regenerated");
        let response = self.undo_with(run, "RESTART").await?;
        let rows = self.snapshot().await;
        let mut changes = response["results"][0]["rows"]
            .as_array()
            .into_iter()
            .flatten();
        let has_reuse = changes.any(|change| {
            let key: Value = serde_json::from_str(change[2].as_str().unwrap()).unwrap();
            let id = key["id"].as_u64().unwrap();
            (change[4].as_str()).is_some_and(|reason| reason.contains("unique value"))
                && self.owned.contains(&id)
                && !rows.contains_key(&id)
        });
        if has_reuse {
            self.count(REUSE);
        }
        Ok(())
    }

    /// Undoes a run, which must report each rating that it cannot restore, and keep it in the journal.
    async fn undo_with(&mut self, run: u64, clause: &str) -> Result<Value, String> {
        let sql = format!("UNDO RUN '{run}' {clause}");
        let (before, response) = (self.dropped_ratings(run).await, self.as_user(&sql).await);
        self.note(&sql, &response);
        is_success(&response)?;
        let after = self.dropped_ratings(run).await;
        for key in before {
            self.count(DROPPED);
            let mut changes = response["results"][0]["rows"].as_array().unwrap().iter();
            if !after.contains(&key) || !changes.any(|own| own[2] == key && own[3] == "kept") {
                return Err(format!("the rating of row {key} is lost"));
            }
        }
        Ok(response)
    }

    /// Returns the keys of the rows that a run has deleted but not inserted, and whose dropped rating is in its journal.
    async fn dropped_ratings(&self, run: u64) -> Vec<Value> {
        let sql = format!(
            "SELECT table_name, row_key, old_values IS NULL, old_values->>'rating' FROM agent.changes WHERE run = '{run}' AND status <> 'undone'"
        );
        let journal = self.as_user(&sql).await["results"][0]["rows"].take();
        let changes = journal.as_array().unwrap();
        let is_inserted = |key: &Value| changes.iter().any(|own| own[1] == *key && own[2] == true);
        let ratings = changes.iter().filter(|own| {
            self.dropped.contains(own[0].as_str().unwrap())
                && own[3] == "r"
                && !is_inserted(&own[1])
        });
        ratings.map(|own| own[1].clone()).collect()
    }

    /// Runs the statements of one answer, between the user's edits and the migrations.
    async fn answer(&mut self, run: u64, has_edits: bool) -> Checked {
        let verbs = ["insert", "update", "delete"];
        let request = json!({"user": self.user, "run": run.to_string(), "tables": {"a": verbs, "b": verbs}, "namespace_id": self.user});
        let granted = self
            .post("/v1/api/agent/token", self.server.token(), &request)
            .await;
        for _ in 0..2 + self.random.below(4) {
            let (sql, before) = (self.random_write().await, self.snapshot().await);
            let body = json!({"sql": sql, "namespace_id": self.user});
            let response = self
                .post(
                    "/v1/api/agent/sql",
                    granted["token"].as_str().unwrap(),
                    &body,
                )
                .await;
            self.note(&format!("run {run}: {sql}"), &response);
            self.count(if response["status"] == "success" {
                "written"
            } else {
                "rejected"
            });
            let after = self.snapshot().await;
            let is_deleted_parent =
                |(id, row): (&u64, &Value)| row[0] == self.tables[0] && !after.contains_key(id);
            if self.has_audit && before.iter().any(is_deleted_parent) {
                return Err("a deletion has no audit row".to_owned());
            }
            if has_edits && !self.random.one_in(4) {
                let sql = self.random_write().await;
                self.edit(&sql).await;
            }
            if self.random.one_in(12) {
                self.migrate().await;
            }
        }
        Ok(())
    }

    /// Undoes all runs repeatedly, because one undo can resolve the conflicts of another. Then accounts for every row.
    async fn undo_in_any_order(&mut self, runs: u64) -> Checked {
        // A change that is marked by hand is not reversed in part.
        let marks_by_hand = self.random.one_in(2) && self.dropped.is_empty();
        for run in (0..runs).chain((0..runs).rev().cycle().take(2 * runs as usize)) {
            if marks_by_hand {
                self.undo_by_hand(run).await?;
            } else {
                self.undo_with(run, "SKIP CONFLICTS").await?;
            }
        }
        // A change that has only its dropped values left excuses no missing row.
        let sql = "SELECT table_name, row_key, old_values, new_values FROM agent.changes
            WHERE status <> 'undone' AND table_version NOT LIKE '% reverted%'";
        let journal = self.as_user(sql).await["results"][0]["rows"].take();
        let object = |cell: &Value| {
            cell.as_str()
                .map_or(Value::Null, |text| serde_json::from_str(text).unwrap())
        };
        // Finds the remaining change of a row that lacks its old or its new values.
        let find = |id: u64, missing: usize| {
            let mut changes = journal.as_array().unwrap().iter();
            changes.find(|change| object(&change[1])["id"] == id && change[missing].is_null())
        };
        let rows = self.snapshot().await;
        if let Some(id) = rows
            .keys()
            .find(|id| !self.owned.contains(id) && find(**id, 2).is_none())
        {
            return Err(format!("no undo removes row {id}"));
        }
        for id in self.owned.iter().filter(|id| !rows.contains_key(id)) {
            let change = find(*id, 3).ok_or(format!("row {id} is lost"))?;
            let (table, old) = (change[0].as_str().unwrap(), object(&change[2]));
            let values = Vec::from_iter(
                COLUMNS
                    .split(", ")
                    .map(|name| old[name].to_string().replace('"', "'")),
            );
            let insert = format!(
                "INSERT INTO {table} ({COLUMNS}) VALUES ({})",
                values.join(", ")
            );
            if self.as_user(&insert).await["status"] == "success" {
                return Err(format!(
                    "row {id} stays deleted, although it can be inserted"
                ));
            }
        }
        if journal != json!([]) {
            self.count("conflict");
        }
        Ok(())
    }

    /// Keeps the conflicting rows by setting their status, and then reopens them.
    async fn undo_by_hand(&mut self, run: u64) -> Checked {
        let (undo, mark) = (
            format!("UNDO RUN '{run}'"),
            "UPDATE agent.changes SET status =",
        );
        let mut marked = String::new();
        loop {
            let response = self.as_user(&undo).await;
            self.note(&undo, &response);
            let details = response["error"]["details"].as_str().unwrap_or_default();
            let Some(positions) = details.strip_prefix("UNDO_CONFLICT ") else {
                is_success(&response)?;
                break;
            };
            // The changes that a restart has skipped are marked already.
            if std::mem::replace(&mut marked, positions.to_owned()) == positions {
                return self.expect_success(&format!("{undo} SKIP CONFLICTS")).await;
            }
            // One statement for each row stays within the limit on a commit.
            for position in positions.split(',') {
                self.expect_success(&format!(
                    "{mark} 'kept' WHERE run = '{run}' AND position = {position}"
                ))
                .await?;
            }
        }
        let reopen = format!("{mark} 'applied' WHERE run = '{run}' AND status = 'kept' LIMIT 1");
        while self.as_user(&reopen).await["results"][0]["row_count"] == 1 {}
        Ok(())
    }

    async fn random_write(&mut self) -> String {
        let table = self.random.below(2) as usize;
        let (name, id) = (self.tables[table], self.existing(table).await);
        let (title, number) = (self.title(table), self.random.below(100));
        match self.random.below(10) {
            0..3 => self.insert(table).await,
            3 | 4 => format!("UPDATE {name} SET title = '{title}' WHERE id = {id}"),
            5 => format!("UPDATE {name} SET colour = 'c{number}' WHERE id <= {id}"),
            6 => format!(
                "UPDATE {name} SET parent = {} WHERE id = {id}",
                self.existing(0).await
            ),
            7 => format!("DELETE FROM {name} WHERE id >= {id}"),
            _ => format!("DELETE FROM {name} WHERE id = {id}"),
        }
    }

    async fn insert(&mut self, table: usize) -> String {
        self.last_id += 1;
        let (id, parent) = (self.last_id, self.existing(0).await);
        let (title, bytes) = (self.title(table), self.random.pick(&BODY_BYTES));
        let name = self.tables[table];
        format!(
            "INSERT INTO {name} ({COLUMNS}) VALUES ({id}, '{title}', 'c{id}', {parent}, NULL, repeat('x', {bytes}))"
        )
    }

    /// Returns any title. Most are ones that the table has had before and that are free again.
    fn title(&mut self, table: usize) -> String {
        let own = self
            .last_rows
            .values()
            .filter(|row| row[0] == self.tables[table]);
        let taken = Vec::from_iter(own.filter_map(|row| Some(row[2].as_str()?.to_owned())));
        let known = &mut self.titles[table];
        known.retain(|title| !taken.contains(title));
        let freed = known.last().cloned();
        known.extend(taken);
        match freed {
            Some(title) if !self.random.one_in(4) => title,
            _ => format!("t{}", self.random.below(8)),
        }
    }

    async fn existing(&mut self, table: usize) -> u64 {
        self.last_rows = self.snapshot().await;
        let mut rows = self.last_rows.clone();
        rows.retain(|_, row| row[0] == self.tables[table]);
        if rows.is_empty() {
            return 0;
        }
        self.random.pick(&Vec::from_iter(rows.into_keys()))
    }

    /// Runs a write of the user, which may fail.
    async fn edit(&mut self, sql: &str) {
        let (before, response) = (self.snapshot().await, self.as_user(sql).await);
        self.note(&format!("user: {sql}"), &response);
        let after = self.snapshot().await;
        self.owned
            .retain(|id| after.contains_key(id) || !before.contains_key(id));
        self.owned
            .extend(after.keys().filter(|id| !before.contains_key(id)));
    }

    async fn migrate(&mut self) {
        self.last_id += 1;
        let (table, column) = (self.random.pick(&self.tables), self.last_id);
        let alter = format!("ALTER TABLE {}.{table}", self.user);
        let add = format!("{alter} ADD COLUMN c{column}");
        let (kind, name) = (self.random.below(8), format!("{}.{table}", self.user));
        let drop = format!("{alter} DROP COLUMN rating");
        let sql = match kind % 4 {
            0 if kind == 4 && self.dropped.insert(name.clone()) => format!("{add} INT; {drop}"),
            3 if kind == 7 && self.dropped.insert(name) => drop,
            0 => format!("{add} INT"),
            1 => format!("{add} INT NOT NULL DEFAULT 7"),
            2 => format!("{add} INT DEFAULT 7; {alter} RENAME COLUMN c{column} TO d{column}"),
            _ => format!("{add} INT; {alter} DROP COLUMN c{column}"),
        };
        self.server.sql_ok(&sql).await;
        self.log.push(sql);
        self.count("migrated");
    }

    async fn snapshot(&self) -> Snapshot {
        let select = |table: &str| {
            format!("SELECT '{table}', id, title, colour, parent, stamp, length(body) FROM {table}")
        };
        let response = self.as_user(&self.tables.map(select).join("; ")).await;
        assert_eq!(response["status"], "success", "{response}");
        let rows = (0..2).flat_map(|at| response["results"][at]["rows"].as_array().unwrap());
        rows.map(|row| (row[1].as_u64().unwrap(), row.clone()))
            .collect()
    }

    async fn expect_rows(&mut self, expected: &Snapshot) -> Checked {
        self.count("exact");
        let rows = self.snapshot().await;
        (rows == *expected).then_some(()).ok_or_else(|| {
            format!(
                "the rows are {} instead of {}",
                json!(rows),
                json!(expected)
            )
        })
    }

    async fn expect_success(&mut self, sql: &str) -> Checked {
        let response = self.as_user(sql).await;
        self.note(sql, &response);
        is_success(&response)
    }

    async fn as_user(&self, sql: &str) -> Value {
        let body = json!({"sql": sql, "namespace_id": self.user});
        self.post("/v1/api/sql", &self.token, &body).await
    }

    async fn post(&self, path: &str, token: &str, body: &Value) -> Value {
        let request = self
            .server
            .client()
            .post(format!("{}{path}", self.server.url()));
        TestResponse::of(request.bearer_auth(token).json(body))
            .await
            .json()
    }

    fn note(&mut self, what: &str, response: &Value) {
        let message = response["error"]["message"].as_str().unwrap_or("ok");
        self.log.push(format!("{what}: {message}"));
    }

    fn count(&mut self, outcome: &'static str) {
        *self.counts.entry(outcome).or_default() += 1;
    }
}

/// A run may have changed nothing.
fn is_success(response: &Value) -> Checked {
    let error = &response["error"];
    (error.is_null() || error["details"] == "UNKNOWN_RUN")
        .then_some(())
        .ok_or_else(|| error.to_string())
}
