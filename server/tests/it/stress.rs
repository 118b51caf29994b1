//! The stress test: users write, read and subscribe on real server processes, while the schema changes and nodes fail.
//!
//! Each list of [`Operation`]s runs concurrently with the others, in an order that the seed determines. To test a new feature, add
//! one function to one list. Writes are retried with their request id, so the model knows the outcome of each.

mod agent_runs;
mod contention;
mod coverage;
pub mod database;
mod disk;
mod faults;
mod greedy_accounts;
mod histories;
mod machine;
mod maintenance;
mod power_loss;
mod restores;
mod schema_changes;
mod traffic;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::future::{LocalBoxFuture, join_all};
use kalam_testkit::{is_long, short_or_long};
use serde_json::Value;
use tokio::sync::{Mutex, MutexGuard};

use self::database::{Database, Topology};
use self::histories::SavedDatabase;
use self::restores::RestorePoint;
use self::traffic::User;
use crate::harness::ClusterProcess;
use crate::text_generator::SeededRng;

const USERS: usize = 8;

/// The number of violations that are reported for each operation.
const VIOLATIONS_MAX: usize = 3;

const SCHEMA: &str = "
    CREATE USER TABLE folders (id INT PRIMARY KEY);
    CREATE USER TABLE notes (id BIGINT PRIMARY KEY, body TEXT, folder INT DEFAULT 0 REFERENCES folders, price INT)
        WITH (FLUSH_POLICY = 'rows:{flush_rows}');
    CREATE INDEX ON notes (body); CREATE INDEX ON notes USING fulltext (body);
    CREATE USER TABLE samples (id BIGINT PRIMARY KEY, body TEXT) WITH (FLUSH_POLICY = 'rows:{flush_rows}');
    CREATE USER TABLE chores (id INT PRIMARY KEY, n INT) WITH (FLUSH_POLICY = 'rows:{flush_rows}');
    CREATE USER TABLE docs (id INT PRIMARY KEY, f FILE);
    CREATE USER TABLE events (id BIGINT PRIMARY KEY, body TEXT);
    CREATE TOPIC news; ALTER TOPIC news ADD SOURCE events ON INSERT;
    CREATE SHARED TABLE posts (id BIGINT PRIMARY KEY, body TEXT, author TEXT DEFAULT CURRENT_USER(), price INT)
        WITH (OWNER_COLUMN = 'author', ON_PURGE = 'DELETE');
    CREATE INDEX ON posts USING fulltext (body);
    CREATE POLICY own ON posts USING (author = CURRENT_USER());
    CREATE SHARED TABLE likes (id BIGINT PRIMARY KEY REFERENCES posts ON DELETE CASCADE, body TEXT, price INT)
        WITH (ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC');
    CREATE SHARED TABLE bans (id BIGINT PRIMARY KEY, name TEXT UNIQUE, body TEXT, price INT);
    CREATE SHARED TABLE secrets (id INT PRIMARY KEY);
    CREATE POLICY unbanned ON secrets USING (NOT EXISTS (SELECT 1 FROM bans WHERE name = CURRENT_USER())) WITH (security_invoker = false);
    CREATE USER TABLE profiles (id INT PRIMARY KEY);
    CREATE USER TABLE inbox (id BIGINT PRIMARY KEY); CREATE USER TABLE archive (id BIGINT PRIMARY KEY);
    CREATE SHARED TABLE bookings (event BIGINT, guest INT, PRIMARY KEY (event, guest)) WITH (ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC');
    CREATE USER TABLE meetings (id BIGINT PRIMARY KEY, at TIMESTAMPTZ);
    CREATE STREAM TABLE readings (value TEXT) WITH (TTL_SECONDS = 5);
    CREATE SHARED TABLE counters (id INT PRIMARY KEY, n INT) WITH (ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC');
    CREATE SHARED TABLE accounts (id INT PRIMARY KEY, balance INT)
        WITH (ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC', FLUSH_POLICY = 'rows:{flush_rows}');
    INSERT INTO counters VALUES (0, 0), (1, 0); INSERT INTO accounts VALUES (0, 0), (1, 0), (2, 0);
    CREATE PROCEDURE add_note(new_id BIGINT, new_body TEXT) LANGUAGE sql AS 'INSERT INTO notes (id, body) VALUES (new_id, new_body)';
    GRANT EXECUTE ON PROCEDURE add_note TO user;
    INSERT INTO posts VALUES (0, 'stable', 'root', 0); INSERT INTO likes VALUES (0, 'stable', 0);
    INSERT INTO bans VALUES (0, 'banned', 'stable', 0); INSERT INTO secrets VALUES (0)";

/// A value, or the description of a violation.
pub type Checked<T = ()> = Result<T, String>;

/// A named step that checks its own results.
type Operation = (
    &'static str,
    for<'a> fn(&'a Stress) -> LocalBoxFuture<'a, Checked>,
);

macro_rules! operations {
    ($($name:ident),+ $(,)?) => {
        &[$((stringify!($name), |stress| Box::pin($name(stress)))),+]
    };
}
use operations;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_node_keeps_its_guarantees_under_stress() {
    let stress = Stress::run(Topology::Single).await;
    coverage::check(&stress.database.statement_kinds.borrow());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_cluster_keeps_its_guarantees_under_stress() {
    Stress::run(Topology::Replicated).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_split_cluster_keeps_its_guarantees_under_stress() {
    Stress::run(Topology::Split).await;
}

/// The database under test, and the model of its contents. Lock `jobs`, `prices`, the nodes and the users in this order.
struct Stress {
    database: Database,
    users: Vec<Mutex<User>>,
    banned: User,
    greedy: [greedy_accounts::Account; 2],
    /// The client of root, which streams on behalf of the users.
    worker: kalam_link::Client,
    /// Each maintenance operation holds this lock.
    jobs: Mutex<()>,
    /// The price of the stable rows in each table, which every conversion raises. A schema change holds the lock.
    prices: Mutex<BTreeMap<&'static str, u64>>,
    /// The ids of the acknowledged events that no consumer has received yet.
    unconsumed: RefCell<BTreeSet<u64>>,
    /// The number of acknowledged increments of the counter.
    increments: Cell<u64>,
    profile_columns: RefCell<Vec<String>>,
    /// The id of the database's current history.
    history: RefCell<Value>,
    /// Some earlier states, also of histories that a restore has discarded.
    saved: RefCell<Vec<Rc<SavedDatabase>>>,
    /// The values of purged users.
    purged: RefCell<Vec<String>>,
    random: RefCell<SeededRng>,
    last_id: Cell<u64>,
    /// The number of successes and the violations of each operation.
    outcomes: RefCell<BTreeMap<&'static str, (u64, Vec<String>)>>,
}

/// The locks under which no acknowledged write can happen.
struct Paused<'a> {
    prices: MutexGuard<'a, BTreeMap<&'static str, u64>>,
    nodes: MutexGuard<'a, Vec<ClusterProcess>>,
    users: Vec<MutexGuard<'a, User>>,
}

/// Returns the operations that hold the lock `jobs`.
fn jobs(topology: Topology) -> Vec<Operation> {
    // A new cluster can take longer than the short form has.
    let (has_time, has_log) = (
        is_long() || topology == Topology::Single,
        topology.has_continuous_backups(),
    );
    let lists = [
        (maintenance::OPERATIONS, true),
        (restores::OPERATIONS, true),
        (restores::TIMED, has_log),
        (histories::OPERATIONS, has_time),
        (histories::IN_PLACE, topology == Topology::Single),
        (faults::OF_CLOCK, has_time),
        (faults::OF_BACKUPS, has_time && has_log),
    ];
    let included = lists.into_iter().filter(|(_, is_included)| *is_included);
    included.flat_map(|(list, _)| list).copied().collect()
}

impl Stress {
    async fn run(topology: Topology) -> Self {
        let stress = Self::start(topology).await;
        let seconds = setting("KALAMDB_STRESS_SECONDS").unwrap_or(short_or_long(8, 900));
        let (end, is_done) = (
            Instant::now() + Duration::from_secs(seconds),
            Cell::new(false),
        );
        // A single node runs every operation even in the short form.
        let is_over = |rounds| Instant::now() > end && (rounds > 0 || topology != Topology::Single);
        let (jobs, traffic) = (
            jobs(topology),
            [
                traffic::OPERATIONS,
                contention::OPERATIONS,
                agent_runs::OPERATIONS,
            ]
            .concat(),
        );
        let background = async {
            tokio::join!(
                stress.repeat(schema_changes::OPERATIONS, 20, is_over),
                stress.repeat(&jobs, short_or_long(200, 2_000), is_over),
                stress.repeat(faults::of(topology), short_or_long(6_000, 40_000), is_over),
            );
            is_done.set(true);
        };
        let clients = (0..USERS).map(|_| stress.repeat(&traffic, 200, |_| is_done.get()));
        let reader = stress.repeat(traffic::STABLE_READS, 20, |_| is_done.get());
        let greedy = stress.repeat(greedy_accounts::OPERATIONS, 400, |_| is_done.get());
        tokio::join!(background, join_all(clients), reader, greedy);
        for operation in maintenance::FINAL_CHECKS {
            stress.perform(operation).await;
        }
        stress.report();
        stress
    }

    async fn start(topology: Topology) -> Self {
        let size = match topology {
            Topology::Single => 1,
            // The recovery of a group needs five nodes.
            Topology::Split if is_long() => 5,
            _ => 3,
        };
        let mut random = SeededRng::seeded(setting("KALAMDB_STRESS_SEED").unwrap_or(1));
        let database = Database::start(size, topology, &[], &mut random).await;
        let schema = SCHEMA.replace("{flush_rows}", random.pick(&["10", "40"]));
        database.administer(crate::agents::JOURNAL).await.unwrap();
        database.administer(&schema).await.unwrap();
        let mut users = Vec::new();
        for number in 0..USERS {
            users.push(Mutex::new(
                User::create(&database, &format!("user{number}")).await,
            ));
        }
        let stress = Self {
            banned: User::create(&database, "banned").await,
            greedy: greedy_accounts::create(&database).await,
            worker: database.connect("root", &database.root).await,
            database,
            users,
            jobs: Mutex::default(),
            prices: Mutex::new(schema_changes::TABLES.map(|table| (table, 0)).into()),
            unconsumed: RefCell::default(),
            purged: RefCell::default(),
            increments: Cell::new(0),
            profile_columns: RefCell::default(),
            history: RefCell::default(),
            saved: RefCell::default(),
            random: random.into(),
            last_id: Cell::new(0),
            outcomes: RefCell::default(),
        };
        stress.learn_history().await.unwrap();
        if topology == Topology::Split {
            let writes = join_all(traffic::OPERATIONS.iter().map(|one| stress.perform(one)));
            tokio::join!(
                stress.database.administer("CLUSTER SPLIT INTO 4 GROUPS"),
                writes
            )
            .0
            .unwrap();
        }
        stress
    }

    /// Runs rounds of all operations in random order, each after a random pause. `is_over` gets the number of finished rounds.
    async fn repeat(
        &self,
        operations: &[Operation],
        pause_ms_max: u64,
        is_over: impl Fn(u32) -> bool,
    ) {
        let skipped = std::env::var("KALAMDB_STRESS_SKIP").unwrap_or_default();
        for round in 0.. {
            let mut order = Vec::from_iter(operations);
            order.sort_by_cached_key(|_| self.below(u64::MAX));
            for operation in order {
                tokio::time::sleep(Duration::from_millis(self.below(pause_ms_max))).await;
                if is_over(round) {
                    return;
                }
                if !skipped.split(',').any(|name| name == operation.0) {
                    self.perform(operation).await;
                }
            }
        }
    }

    async fn perform(&self, (name, run): &Operation) {
        let is_job = jobs(self.database.topology)
            .iter()
            .any(|(job, _)| job == name);
        let _jobs = if is_job {
            Some(self.jobs.lock().await)
        } else {
            None
        };
        let outcome = run(self).await;
        let mut outcomes = self.outcomes.borrow_mut();
        let (successes, violations) = outcomes.entry(name).or_default();
        match outcome {
            Ok(()) => *successes += 1,
            Err(violation) => {
                if violations.len() < VIOLATIONS_MAX {
                    eprintln!(
                        "{} violation in {name}: {violation}",
                        chrono::Utc::now().time()
                    );
                }
                violations.push(violation);
            }
        }
    }

    fn report(&self) {
        let outcomes = self.outcomes.borrow();
        for (name, (successes, violations)) in &*outcomes {
            eprintln!(
                "{name:32} {successes:6} succeeded {:4} failed",
                violations.len()
            );
        }
        eprintln!("retried errors: {:?}", self.database.retries.borrow());
        let failed = outcomes
            .iter()
            .filter_map(|(name, (_, violations))| Some((name, violations.first()?)));
        assert_eq!(Vec::from_iter(failed), []);
    }

    fn below(&self, end: u64) -> u64 {
        self.random.borrow_mut().below(end)
    }

    fn pick<T: Copy>(&self, from: &[T]) -> T {
        self.random.borrow_mut().pick(from)
    }

    fn next_id(&self) -> u64 {
        self.last_id.set(self.last_id.get() + 1);
        self.last_id.get()
    }

    async fn pause(&self) -> Paused<'_> {
        let (prices, nodes) = (self.prices.lock().await, self.database.nodes.lock().await);
        let mut users = Vec::new();
        for user in &self.users {
            users.push(user.lock().await);
        }
        Paused {
            prices,
            nodes,
            users,
        }
    }

    async fn learn_history(&self) -> Checked {
        let history = RestorePoint::of_backup(self).await?.history;
        self.history.replace(history);
        Ok(())
    }

    /// Locks a random user, whose rows only the caller then changes.
    async fn user(&self) -> MutexGuard<'_, User> {
        self.users[self.below(USERS as u64) as usize].lock().await
    }
}

pub fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap())
}

fn expect_equal<T: PartialEq + Debug>(what: &str, actual: T, expected: T) -> Checked {
    if actual == expected {
        return Ok(());
    }
    Err(format!(
        "{what}: expected {expected:?}, but found {actual:?}"
    ))
}
