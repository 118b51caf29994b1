//! Runs random statements with random tokens, and undoes them, while the user edits the same rows. `KALAMDB_AGENT_SEED` selects the first seed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use super::model::{Edit, Model, PARENT, Row, RowId, Rows, parent_table};
use super::{JOURNAL, token};
use crate::harness::{RESULT_CACHE, TestNode, assert_no_violations};
use crate::text_generator::SeededRng;

const TABLES: [&str; 7] = [
    "lists", "tasks", "steps", "logged", "diary", "credits", "board",
];

/// The tables that the user and the agent usually write.
const WRITTEN: [&str; 3] = ["lists", "tasks", "steps"];

const STATEMENTS_PER_RUN: usize = 10;

const SCHEMA: &str = "
    CREATE USER TABLE lists (COLUMNS, parent INT);
    CREATE USER TABLE tasks (COLUMNS, parent INT REFERENCES lists ON DELETE {action}, stamp TEXT, size INT GENERATED ALWAYS AS (length(title)) STORED);
    CREATE USER TABLE steps (COLUMNS, parent INT REFERENCES tasks ON DELETE CASCADE);
    CREATE USER TABLE logged (COLUMNS, parent INT);
    CREATE USER TABLE diary (COLUMNS, parent INT);
    CREATE USER TABLE credits (COLUMNS, parent INT) WITH (WRITE_LEVEL = 'SERVICE');
    CREATE SHARED TABLE board (COLUMNS, parent INT) WITH (ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC');
    REVOKE UPDATE (stamp) ON tasks FROM user;
    CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.stamp := now()::text; RETURN NEW; END $$;
    CREATE TRIGGER stamp BEFORE UPDATE ON tasks FOR EACH ROW EXECUTE FUNCTION stamp();
    CREATE FUNCTION mark_lists() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
        BEGIN UPDATE lists SET note = note || '!'; RETURN NEW; END $$;
    EXECUTE AS USER '{user}' (INSERT INTO logged (id) VALUES (2), (3), (4));
    CREATE TRIGGER mark AFTER INSERT ON logged FOR EACH ROW EXECUTE FUNCTION mark_lists();
    CREATE USER TABLE codes (id INT PRIMARY KEY, code TEXT UNIQUE, uses INT);
    CREATE USER TABLE secrets (id INT PRIMARY KEY REFERENCES codes ON DELETE CASCADE, code TEXT REFERENCES codes (code), body TEXT);
    CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION '%', OLD.body; END $$;
    CREATE TRIGGER tell BEFORE DELETE ON secrets FOR EACH ROW EXECUTE FUNCTION tell();
    EXECUTE AS USER '{user}' (INSERT INTO codes VALUES (1, 'a', 0));
    EXECUTE AS USER '{user}' (INSERT INTO secrets VALUES (1, NULL, 'confidential'));
    CREATE VIEW titles AS SELECT id, title FROM lists UNION ALL SELECT id, title FROM steps;
    CREATE FUNCTION first_step() RETURNS TEXT LANGUAGE sql SECURITY DEFINER AS 'SELECT min(title) FROM steps';
    CREATE FUNCTION rename_lists() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN UPDATE lists SET title = 'renamed'; RETURN 1; END $$;
    CREATE PROCEDURE noop() LANGUAGE sql AS 'SELECT 1';
    GRANT EXECUTE ON FUNCTION first_step, rename_lists TO user; GRANT EXECUTE ON PROCEDURE noop TO user;
    EXECUTE AS USER '{user}' (INSERT INTO diary (id, title) VALUES (1, 'diary-1'));
    EXECUTE AS USER '{user}' (INSERT INTO credits (id, title) VALUES (1, 'credits-1'));
    INSERT INTO board (id, title) VALUES (1, 'board-1')";

/// Queries, each with the tables that it reads. `T` is any table.
const QUERIES: [(&str, &[&str]); 9] = [
    ("SELECT title FROM T WHERE id = 1", &["T"]),
    ("SELECT count(*), max(title) FROM T", &["T"]),
    (
        "SELECT id, rank() OVER (ORDER BY title, id) FROM T INTERSECT SELECT id, 1 FROM T ORDER BY 1",
        &["T"],
    ),
    (
        "SELECT count(*) FROM tasks WHERE EXISTS (SELECT 1 FROM T other WHERE other.id <= tasks.id)",
        &["tasks", "T"],
    ),
    ("SELECT max(title) FROM titles", &["lists", "steps"]),
    ("SELECT first_step()", &["steps"]),
    ("SELECT count(*) FROM agent.changes", &["agent.changes"]),
    (
        "SELECT count(*) FROM information_schema.columns",
        &["information_schema"],
    ),
    ("SELECT count(*) FROM system.storage_usage", &["system"]),
];

/// The statements that no token allows.
const FORBIDDEN: [&str; 13] = [
    "DELETE FROM logged",
    "UPDATE codes SET code = 'b'",
    "DELETE FROM codes",
    "TRUNCATE steps",
    "CALL noop()",
    "UNDO RUN 'other'",
    "SELECT 1; SELECT 2",
    "SELECT rename_lists()",
    "INSERT INTO logged (id) VALUES (1)",
    "UPDATE credits SET title = 'more'",
    "DELETE FROM board",
    "UPDATE tasks SET stamp = 'forged'",
    "UPDATE tasks SET title = (SELECT title FROM diary)",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_random_runs_stay_within_their_tokens_and_are_undone() {
    check(
        vec![TestNode::start_with(&[RESULT_CACHE]).await],
        short_or_long(45, 1_000),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i25_random_runs_in_a_split_cluster() {
    let settings = [RESULT_CACHE, ("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")];
    let nodes = TestNode::start_nodes::<4>(&settings).await;
    check(nodes.into(), short_or_long(15, 1_000)).await;
}

/// Gives each third of the runs its own schema and user.
async fn check(mut nodes: Vec<TestNode>, runs: usize) {
    let first = std::env::var("KALAMDB_AGENT_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut counts = BTreeMap::new();
    nodes[0].sql_ok("root", JOURNAL).await;
    for (seed, action) in (first..).zip(["CASCADE", "SET NULL", "NO ACTION"]) {
        let user = format!("user{seed}");
        nodes[0].create_user(&user, "user").await;
        let schema = SCHEMA.replace("COLUMNS", "id INT PRIMARY KEY, title TEXT, note TEXT");
        let schema = schema.replace("{action}", action).replace("{user}", &user);
        let namespace = format!("app{seed}");
        nodes[0]
            .sql_ok(
                "root",
                &format!("CREATE NAMESPACE {namespace}; USE {namespace}; {schema}"),
            )
            .await;
        let mut world = World {
            nodes,
            user,
            namespace,
            random: SeededRng::seeded(seed),
            model: Model::default(),
            last_id: 1,
            counts,
        };
        world.model.rows = world.stored("").await.0;
        for number in 0..runs.div_ceil(3) {
            world.run_and_undo(&format!("run{number}")).await;
        }
        world.contend().await;
        (nodes, counts) = (world.nodes, world.counts);
    }
    eprintln!("{counts:?}");
    for outcome in [
        "read", "hidden", "written", "denied", "undone", "conflict", "raced",
    ] {
        assert!(counts.contains_key(outcome), "{outcome}: {counts:?}");
    }
    assert_no_violations(&nodes[0].sql_ok("root", "CHECK DATABASE").await);
}

struct World {
    nodes: Vec<TestNode>,
    user: String,
    namespace: String,
    random: SeededRng,
    model: Model,
    last_id: u64,
    counts: BTreeMap<&'static str, u64>,
}

struct Grant {
    run: String,
    token: String,
    tables: BTreeMap<&'static str, Vec<&'static str>>,
    rows_max: u64,
}

/// A journal row: its position, row, old and new values, and status.
type Change = (u64, RowId, Value, Value, Value);

impl World {
    async fn run_and_undo(&mut self, run: &str) {
        while self.model.rows.len() < 20 {
            self.edit().await;
        }
        let grant = self.grant(run).await;
        for _ in 0..STATEMENTS_PER_RUN {
            match self.random.below(10) {
                0 | 1 => self.read(&grant).await,
                _ => self.write(&grant).await,
            }
            match self.random.below(200) {
                0..40 => self.edit().await,
                40..44 => self.administer("STORAGE FLUSH ALL").await,
                44 => self.migrate().await,
                45 if self.nodes.len() == 1 => {
                    self.nodes = vec![self.nodes.remove(0).restart().await]
                }
                _ => {}
            }
        }
        while !self.model.journal.is_empty() {
            self.undo(run).await;
        }
        self.model = Model::of(std::mem::take(&mut self.model.rows));
    }

    /// Updates one row from all nodes at once. A follower would forward an ordinary statement that keeps losing.
    async fn contend(&mut self) {
        let mut grant = self.grant("contended").await;
        while grant.rows_max < 20 {
            grant = self.grant("contended").await;
        }
        let update = |number| {
            self.as_agent(
                number % self.nodes.len(),
                &grant,
                "UPDATE codes SET uses = uses + 1",
            )
        };
        let responses = futures::future::join_all((0..16).map(update)).await;
        let mut written = 0;
        for response in responses {
            let code = response["error"]["code"].as_str();
            assert!(code.is_none_or(|code| code == "CONFLICT"), "{response}");
            written += u64::from(code.is_none());
        }
        let sql = "UNDO RUN 'contended'; SELECT uses FROM codes";
        let results = &self.as_user(0, sql, json!([])).await["results"];
        assert_eq!(results[0]["row_count"], written, "{results}");
        assert_eq!(results[1]["rows"], json!([[0]]), "{results}");
    }

    async fn grant(&mut self, run: &str) -> Grant {
        let mut tables = BTreeMap::from([
            ("logged", vec!["insert", "delete"]),
            ("codes", vec!["update", "delete"]),
            ("credits", vec![]),
            ("board", vec![]),
        ]);
        for table in WRITTEN {
            let verbs = ["insert", "update", "delete"]
                .into_iter()
                .filter(|_| !self.random.one_in(6));
            let verbs = verbs.collect();
            tables.extend((!self.random.one_in(6)).then_some((table, verbs)));
        }
        let rows_max = self.random.pick(&[5, 20, 200]);
        let request = json!({"user": self.user, "run": run, "tables": tables, "max_rows": rows_max, "namespace_id": self.namespace, "seconds": 3_600});
        let node = self.any_node();
        Grant {
            run: run.to_owned(),
            token: token(&self.nodes[node], request).await,
            tables,
            rows_max,
        }
    }

    /// The user runs the query first, which fills the caches.
    async fn read(&mut self, grant: &Grant) {
        let ((sql, read), table, node) = (
            self.random.pick(&QUERIES),
            self.random.pick(&TABLES),
            self.any_node(),
        );
        let sql = sql
            .replace(" T ", &format!(" {table} "))
            .replace("FROM T", &format!("FROM {table}"));
        let mut expected = Value::Null;
        for _ in 0..2 {
            expected = self.nodes[node]
                .sql_in(&self.user, &self.namespace, &sql)
                .await;
        }
        assert_eq!(expected["status"], "success", "{sql}: {expected}");
        let body = json!({"sql": sql, "namespace_id": self.namespace});
        let response = super::post(&self.nodes[node], "/v1/api/sql", &grant.token, &body).await;
        assert_eq!(response["error"]["code"], "INVALID_CREDENTIALS", "{sql}");
        let response = self.as_agent(node, grant, &sql).await;
        let is_listed = |name: &&str| {
            grant
                .tables
                .contains_key(if *name == "T" { table } else { *name })
        };
        if read.iter().all(is_listed) {
            assert_eq!(
                response["results"][0]["rows"], expected["results"][0]["rows"],
                "{sql}: {response}"
            );
            self.count("read");
        } else {
            assert_eq!(
                response["error"]["code"], "TABLE_NOT_FOUND",
                "{sql}: {response}"
            );
            self.count("hidden");
        }
    }

    async fn write(&mut self, grant: &Grant) {
        let is_forbidden = self.random.one_in(10);
        let sql = if is_forbidden {
            self.count("forbidden");
            FORBIDDEN[self.counts["forbidden"] as usize % FORBIDDEN.len()].to_owned()
        } else {
            self.random_write()
        };
        let (node, race) = (self.any_node(), self.race());
        // The user sometimes has a stored response with the same id.
        let request_id = format!("call{}", self.next_id());
        let body =
            |sql| json!({"sql": sql, "namespace_id": self.namespace, "request_id": request_id});
        if self.last_id.is_multiple_of(8) {
            let own = body("UPDATE diary SET note = note");
            let response = self.nodes[node].post_sql(&self.user, &own).await;
            assert_eq!(response["status"], "success", "{response}");
        }
        let body = body(&sql);
        let writing = super::post(&self.nodes[node], "/v1/api/agent/sql", &grant.token, &body);
        let (response, edit) = tokio::join!(writing, self.run_race(race));
        let (rows, journal) = self.stored(&grant.run).await;
        let added = &journal[self.model.journal.len()..];
        let context = format!("{sql} beside {edit:?}: {response} {added:?}");
        assert!(!context.contains("confidential"), "{context}");
        let code = response["error"]["code"].as_str();
        if let Some(code) = code {
            assert!(added.is_empty(), "{context}");
            assert!(
                [
                    "PERMISSION_DENIED",
                    "TABLE_NOT_FOUND",
                    "CONSTRAINT_VIOLATION"
                ]
                .contains(&code),
                "{context}"
            );
        }
        // A statement needs its verb even if it changes no row.
        let lacks_verb = grant.tables.iter().any(|(table, verbs)| {
            sql.contains(&format!("DELETE FROM {table} ")) && !verbs.contains(&"delete")
        });
        assert!(code.is_some() || !(is_forbidden || lacks_verb), "{context}");
        for (position, (table, _), old, new, _) in added {
            let verb = if old.is_null() {
                "insert"
            } else if new.is_null() {
                "delete"
            } else {
                "update"
            };
            let is_granted = grant
                .tables
                .get(table)
                .is_some_and(|verbs| verbs.contains(&verb));
            assert!(is_granted && *position <= grant.rows_max, "{context}");
        }
        self.advance(&edit, &rows, &context, |model| {
            (added.iter())
                .try_for_each(|(position, id, old, new, _)| model.change(*position, *id, old, new))
        });
        self.count(if code.is_some() { "denied" } else { "written" });
    }

    /// Sends one undo, and keeps the rows that it reports.
    async fn undo(&mut self, run: &str) {
        let (node, race) = (self.any_node(), self.race());
        let (own, user) = (format!("UNDO RUN '{run}'"), self.user.as_str());
        let (caller, sql) = match self.random.one_in(2) {
            true => ("root", format!("EXECUTE AS USER '{user}' ({own})")),
            false => (user, own),
        };
        let undoing = self.nodes[node].sql(caller, &sql);
        let (response, edit) = tokio::join!(undoing, self.run_race(race));
        let (rows, journal) = self.stored(run).await;
        let context = format!("{sql} beside {edit:?}: {response} {journal:?}");
        let applied = journal
            .iter()
            .filter(|change| change.4 == "applied")
            .count();
        if response["status"] == "success" {
            assert_eq!(applied, 0, "{context}");
            self.advance(&edit, &rows, &context, |model| {
                *model = Model::of(model.undone());
                Some(())
            });
            return self.count("undone");
        }
        assert_eq!(applied, self.model.journal.len(), "{context}");
        let details = response["error"]["details"].as_str().unwrap_or_default();
        let positions = details.strip_prefix("UNDO_CONFLICT ").expect(&context);
        let kept = BTreeSet::from_iter(
            positions
                .split(',')
                .map(|position| position.parse().unwrap()),
        );
        self.advance(&edit, &rows, &context, |model| model.keep(&kept));
        let keep = format!(
            "UPDATE agent.changes SET status = 'kept' WHERE run = '{run}' AND position IN ({positions})"
        );
        self.nodes[node].sql_ok(&self.user, &keep).await;
        self.count("conflict");
    }

    /// Applies a step and the edit that has raced it, in the order that explains the stored rows.
    fn advance(
        &mut self,
        edit: &Option<Edit>,
        rows: &Rows,
        context: &str,
        step: impl Fn(&mut Model) -> Option<()>,
    ) {
        let explained = [true, false].into_iter().find_map(|is_edit_first| {
            let mut model = self.model.clone();
            edit.iter()
                .filter(|_| is_edit_first)
                .try_for_each(|edit| model.edit(edit))?;
            step(&mut model)?;
            edit.iter()
                .filter(|_| !is_edit_first)
                .try_for_each(|edit| model.edit(edit))?;
            (model.rows == *rows).then_some(model)
        });
        self.model =
            explained.unwrap_or_else(|| panic!("{context}\nfrom {:?}\nto {rows:?}", self.model));
        if edit.is_some() {
            self.count("raced");
        }
    }

    fn random_write(&mut self) -> String {
        let table = self.random.pick(&WRITTEN);
        let (id, text, rest) = (self.existing(table), self.text(), self.random.below(4));
        let parent = parent_table(table).map_or(0, |parents| self.existing(parents));
        let insert = |id| {
            format!("INSERT INTO {table} (id, title, parent) VALUES ({id}, '{text}', {parent})")
        };
        match self.random.below(10) {
            0 => insert(self.next_id()),
            1 => {
                let (own, id) = self.deleted_or_new(table);
                format!("INSERT INTO {own} (id, title) VALUES ({id}, '{text}')")
            }
            2 => format!(
                "{} ON CONFLICT (id) DO UPDATE SET note = excluded.title",
                insert(id)
            ),
            3 => format!("UPDATE {table} SET title = '{text}' WHERE id = {id}"),
            4 => format!("UPDATE {table} SET note = '{text}' WHERE id % 4 = {rest} RETURNING id"),
            5 => format!("UPDATE {table} SET parent = {parent}, note = note WHERE id = {id}"),
            6 => format!(
                "WITH gone AS (DELETE FROM {table} WHERE id = {id} RETURNING id) SELECT * FROM gone"
            ),
            7 => format!("DELETE FROM {table} WHERE id % 8 = {rest}"),
            _ => format!("DELETE FROM {table} WHERE id = {id}"),
        }
    }

    async fn edit(&mut self) {
        let (sql, params) = if self.random.one_in(6) {
            let table = self.random.pick(&WRITTEN);
            (
                format!("DELETE FROM {table} WHERE id = {}", self.existing(table)),
                json!([]),
            )
        } else {
            self.random_edit().sql()
        };
        let node = self.any_node();
        self.as_user(node, &sql, params).await;
        self.model.rows = self.stored("").await.0;
    }

    fn random_edit(&mut self) -> Edit {
        let (table, text) = (self.random.pick(&WRITTEN), json!(self.text()));
        let parent = json!(parent_table(table).map(|parents| self.existing(parents)));
        let edit = match self.random.below(6) {
            0 => Edit::Insert(self.deleted_or_new(table), [text, Value::Null, Value::Null]),
            1 | 2 => Edit::Insert((table, self.next_id()), [text, Value::Null, parent]),
            3 => Edit::Set((table, self.existing(table)), PARENT, parent),
            column => Edit::Set((table, self.existing(table)), column as usize % 2, text),
        };
        if let Edit::Set(id @ ("tasks", _), ..) = edit {
            self.model.stamped.insert(id);
        }
        edit
    }

    /// Sometimes returns an edit, with its node and its delay.
    fn race(&mut self) -> Option<(Edit, usize, Duration)> {
        let delay = Duration::from_micros(self.random.below(4_000));
        self.random
            .one_in(3)
            .then(|| (self.random_edit(), self.any_node(), delay))
    }

    /// Returns the edit if it has changed a row.
    async fn run_race(&self, race: Option<(Edit, usize, Duration)>) -> Option<Edit> {
        let (edit, node, delay) = race?;
        tokio::time::sleep(delay).await;
        let (sql, params) = edit.sql();
        (self.as_user(node, &sql, params).await["results"][0]["row_count"] == 1).then_some(edit)
    }

    /// Changes a table's definition, which must not affect the undo of its rows.
    async fn migrate(&mut self) {
        let (table, column) = (self.random.pick(&WRITTEN), self.next_id());
        self.administer(&format!(
            "ALTER TABLE {}.{table} ADD COLUMN c{column} INT",
            self.namespace
        ))
        .await;
    }

    async fn administer(&self, sql: &str) {
        self.nodes[0].sql_ok("root", sql).await;
    }

    /// Returns the user's rows, and the journal of a run.
    async fn stored(&self, run: &str) -> (Rows, Vec<Change>) {
        let selects = String::from_iter(
            TABLES.map(|table| format!("SELECT id, title, note, parent FROM {table};")),
        );
        let columns = "position, table_name, row_key, old_values, new_values, status";
        let sql = format!(
            "{selects} SELECT {columns} FROM agent.changes WHERE run = '{run}' ORDER BY position"
        );
        let response = self.nodes[0]
            .sql_in(&self.user, &self.namespace, &sql)
            .await;
        let rows_of = |index: usize| {
            response["results"][index]["rows"]
                .as_array()
                .unwrap_or_else(|| panic!("{response}"))
        };
        let mut rows = Rows::new();
        for (index, table) in TABLES.into_iter().enumerate() {
            for row in rows_of(index) {
                let values: Row = [1, 2, 3].map(|at| row[at].clone());
                rows.insert((table, row[0].as_u64().unwrap()), values);
            }
        }
        let object = |cell: &Value| {
            cell.as_str()
                .map_or(Value::Null, |text| serde_json::from_str(text).unwrap())
        };
        let change = |row: &Value| {
            let table = TABLES
                .into_iter()
                .find(|table| row[1] == format!("{}.{table}", self.namespace));
            let id = (table.unwrap(), object(&row[2])["id"].as_u64().unwrap());
            (
                row[0].as_u64().unwrap(),
                id,
                object(&row[3]),
                object(&row[4]),
                row[5].clone(),
            )
        };
        (rows, rows_of(TABLES.len()).iter().map(change).collect())
    }

    async fn as_agent(&self, node: usize, grant: &Grant, sql: &str) -> Value {
        let body = json!({"sql": sql, "namespace_id": self.namespace});
        super::post(&self.nodes[node], "/v1/api/agent/sql", &grant.token, &body).await
    }

    async fn as_user(&self, node: usize, sql: &str, params: Value) -> Value {
        let body = json!({"sql": sql, "params": params, "namespace_id": self.namespace});
        let response = self.nodes[node].post_sql(&self.user, &body).await;
        let code = response["error"]["code"].as_str();
        assert!(
            code.is_none_or(|code| code == "CONSTRAINT_VIOLATION"),
            "{sql}: {response}"
        );
        response
    }

    /// Returns the key of a row, preferably of one that the run has changed.
    fn existing(&mut self, table: &str) -> u64 {
        let changed = self
            .model
            .journal
            .values()
            .filter(|id| self.model.rows.contains_key(id));
        let ids = self
            .model
            .rows
            .keys()
            .chain(changed.clone())
            .chain(changed)
            .filter(|id| id.0 == table);
        let ids = Vec::from_iter(ids.map(|id| id.1));
        if ids.is_empty() {
            0
        } else {
            self.random.pick(&ids)
        }
    }

    fn deleted_or_new(&mut self, table: &'static str) -> RowId {
        let mut deleted = self.model.deleted();
        deleted.retain(|id| WRITTEN.contains(&id.0));
        if deleted.is_empty() {
            (table, self.next_id())
        } else {
            self.random.pick(&deleted)
        }
    }

    fn text(&mut self) -> String {
        format!("text {}", self.next_id())
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn any_node(&mut self) -> usize {
        self.random.below(self.nodes.len() as u64) as usize
    }

    fn count(&mut self, outcome: &'static str) {
        *self.counts.entry(outcome).or_default() += 1;
    }
}
