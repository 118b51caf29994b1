//! The model test of schema transactions (I26). A seed draws transactions of DDL, writes, queries and savepoints, and PostgreSQL
//! runs the same statements. Users write, read and subscribe concurrently, and a fault can interrupt the last statement.
//!
//! Each seed starts from a new schema, so it can be repeated alone. A failure prints the seed's statements.

mod connection;
mod ending;
mod observers;
mod templates;
mod transaction;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kalam_testkit::short_or_long;
use tokio_postgres::Client;

use self::connection::{Connection, Outcome, compare, run};
use self::ending::Fault;
use self::observers::Subscribers;
use self::templates::{Sql, Templates};
use crate::harness::postgres_server::{PostgresServer, ROOT};
use crate::stress::database::{Database, Topology, until};
use crate::stress::{Checked, setting};
use crate::text_generator::SeededRng;

const USERS: [&str; 2] = ["alice", "bob"];

const TRANSACTIONS_PER_SEED: u64 = 6;

/// The largest command, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommandLimit {
    Default,
    /// Smaller than the tables `items` and `notes`, whose writes must then be staged.
    Tiny,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn i26_one_node_matches_postgres() {
    check(Topology::Single, &[CommandLimit::Default]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn i26_one_node_with_staged_writes_matches_postgres() {
    check(Topology::Single, &[CommandLimit::Tiny]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn i26_a_cluster_matches_postgres() {
    let limits = [CommandLimit::Tiny, CommandLimit::Default];
    check(Topology::Replicated, &limits[..short_or_long(1, 2)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn i26_a_split_cluster_matches_postgres() {
    let limits = [CommandLimit::Default, CommandLimit::Tiny];
    check(Topology::Split, &limits[..short_or_long(1, 2)]).await;
}

async fn check(topology: Topology, limits: &[CommandLimit]) {
    let seconds = setting("KALAMDB_SCHEMA_MODEL_SECONDS").unwrap_or(short_or_long(0, 900));
    let first_seed = setting("KALAMDB_SCHEMA_MODEL_SEED").unwrap_or(0);
    for limit in limits {
        let model = Model::start(topology, *limit, first_seed).await;
        let end = Instant::now() + Duration::from_secs(seconds);
        let mut seed = first_seed;
        loop {
            if let Err(violation) = model.run_seed(seed).await {
                panic!(
                    "{}\n\nViolation with KALAMDB_SCHEMA_MODEL_SEED={seed} and the {limit:?} command limit:\n{violation}",
                    model.log.borrow().join("\n")
                );
            }
            if Instant::now() > end {
                break;
            }
            seed += 1;
        }
        eprintln!(
            "{limit:?} limit, seeds {first_seed} to {seed}: {:#?}",
            model.counts.borrow()
        );
    }
}

/// KalamDB, and the PostgreSQL server that has the same committed state.
struct Model {
    database: Database,
    /// The access token of each user and of root.
    tokens: BTreeMap<&'static str, String>,
    /// A connection to PostgreSQL for each user, and the one on which root runs the transactions.
    postgres: BTreeMap<&'static str, Client>,
    _postgres_server: PostgresServer,
    templates: Templates,
    random: RefCell<SeededRng>,
    last_id: Cell<u64>,
    /// The serial numbers that KalamDB has returned during the current seed.
    tickets: RefCell<BTreeSet<String>>,
    /// The account that has rows, and that the next purge removes.
    leaver: Cell<Option<String>>,
    /// The steps of the current seed.
    log: RefCell<Vec<String>>,
    /// How often each kind of event has happened, which shows what a run has covered.
    counts: RefCell<BTreeMap<String, u64>>,
}

impl Model {
    async fn start(topology: Topology, limit: CommandLimit, seed: u64) -> Self {
        let (mut server, mut random) = (PostgresServer::spawn(), SeededRng::seeded(seed));
        let mut settings = Vec::new();
        if limit == CommandLimit::Tiny {
            settings.push(("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "8192"));
        }
        if topology == Topology::Split {
            settings.push(("KALAMDB_CLUSTER_INITIAL_GROUPS", "2"));
        }
        let size = if topology == Topology::Single { 1 } else { 3 };
        let database = Database::start(size, topology, &settings, &mut random).await;
        let mut tokens = BTreeMap::from([(ROOT, database.root.clone())]);
        let mut postgres = BTreeMap::from([(ROOT, server.connect(ROOT).await)]);
        for user in USERS {
            tokens.insert(user, database.create_user(user).await.unwrap());
            let role = format!("CREATE ROLE {user} LOGIN");
            postgres[ROOT].batch_execute(&role).await.unwrap();
            postgres.insert(user, server.connect(user).await);
        }
        for client in postgres.values() {
            // A wait for the transaction's locks would never end.
            let settings = "SET search_path = app; SET lock_timeout = '2s'";
            client.batch_execute(settings).await.unwrap();
        }
        Self {
            database,
            tokens,
            postgres,
            _postgres_server: server,
            templates: Templates::load(),
            random: random.into(),
            last_id: Cell::default(),
            tickets: RefCell::default(),
            leaver: Cell::default(),
            log: RefCell::default(),
            counts: RefCell::default(),
        }
    }

    async fn run_seed(&self, seed: u64) -> Checked {
        self.random.replace(SeededRng::seeded(seed));
        self.last_id.set(1_000);
        self.tickets.take();
        self.log.take();
        self.set_up(ROOT, &self.templates.setup).await?;
        for user in USERS {
            self.set_up(user, &self.templates.user_setup).await?;
        }
        self.create_leaver(seed).await?;
        let mut subscribers = Subscribers::start(self).await?;
        for index in 0..TRANSACTIONS_PER_SEED {
            let fault =
                Fault::in_turn(seed * TRANSACTIONS_PER_SEED + index, self.database.topology);
            transaction::run_one(self, fault).await?;
            self.compare_state().await?;
            subscribers.verify(self).await?;
        }
        observers::verify_topic(self).await?;
        self.check_database().await
    }

    async fn set_up(&self, user: &str, templates: &[String]) -> Checked {
        let kalam = self.connect(user).await?;
        for template in templates {
            let sql = self.draw(template);
            run(&self.postgres[user], &sql.postgres).await.unwrap();
            let outcome = kalam.run(&sql.kalam).await;
            outcome.map_err(|failure| format!("the set-up failed: {}: {failure}", sql.kalam))?;
        }
        Ok(())
    }

    async fn create_leaver(&self, seed: u64) -> Checked {
        let name = format!("leaver{seed}");
        self.database.create_user(&name).await?;
        let insert = format!(
            "{{EXECUTE AS USER '{name}' (|}}INSERT INTO notes ({{|_user, }}id, a, b) VALUES ({{|'{name}', }}1, 1, '1'){{)|}}"
        );
        self.leaver.set(Some(name));
        self.set_up(ROOT, &[insert]).await
    }

    /// Compares the definitions and all users' rows, while no transaction is open.
    async fn compare_state(&self) -> Checked {
        let kalam = self.connect(ROOT).await?;
        for template in &self.templates.state {
            let sql = self.draw(template);
            let expected = run(&self.postgres[ROOT], &sql.postgres).await;
            compare(&sql.kalam, &kalam.run(&sql.kalam).await, &expected)
                .map_err(|difference| format!("after the transaction, {difference}"))?;
        }
        Ok(())
    }

    async fn check_database(&self) -> Checked {
        let database = &self.database;
        let violations = database.rows(&database.root, "CHECK DATABASE").await?;
        if violations != serde_json::json!([]) {
            return Err(format!("CHECK DATABASE found {violations}"));
        }
        let nodes = database.nodes.lock().await;
        if nodes.len() > 1 {
            nodes[0].assert_replicas_agree(nodes.len()).await;
        }
        let logs = String::from_iter(nodes.iter().map(|node| node.log()));
        let panic = logs.lines().find(|line| line.contains("panicked"));
        panic.map_or(Ok(()), |line| Err(format!("a server has logged: {line}")))
    }

    /// Returns the result of each concurrent read for each user, as root's connection to PostgreSQL sees it in its transaction.
    async fn expected_reads(&self) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for (user, sql) in self.reads() {
            outcomes.push(self.try_on_postgres(user, sql).await);
        }
        outcomes
    }

    /// Returns each user with each concurrent read.
    fn reads(&self) -> Vec<(&'static str, &str)> {
        let mut reads = Vec::new();
        for sql in &self.templates.concurrent_reads {
            reads.extend(USERS.map(|user| (user, sql.as_str())));
        }
        reads
    }

    /// Runs a statement in PostgreSQL's open transaction, and undoes it.
    async fn try_on_postgres(&self, user: &str, sql: &str) -> Outcome {
        let postgres = &self.postgres[ROOT];
        let start = format!("SAVEPOINT trial; SET LOCAL ROLE {user}");
        postgres.batch_execute(&start).await.unwrap();
        let outcome = run(postgres, sql).await;
        let undo = "ROLLBACK TO trial; RELEASE trial";
        postgres.batch_execute(undo).await.unwrap();
        outcome
    }

    /// Connects to a random node.
    async fn connect(&self, user: &str) -> Checked<Connection> {
        self.connect_to(self.random_node(), user).await
    }

    async fn connect_to(&self, node: usize, user: &str) -> Checked<Connection> {
        let (address, token) = (self.database.postgres[node], &self.tokens[user]);
        until(async || Connection::open(address, user, token).await).await
    }

    fn random_node(&self) -> usize {
        self.below(self.database.postgres.len())
    }

    fn below(&self, end: usize) -> usize {
        self.random.borrow_mut().below(end as u64) as usize
    }

    fn one_in(&self, times: usize) -> bool {
        self.below(times) == 0
    }

    fn pick<T: Copy>(&self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    fn next_id(&self) -> u64 {
        self.last_id.replace(self.last_id.get() + 1)
    }

    fn draw(&self, template: &str) -> Sql {
        let id = self.next_id();
        Sql::draw(template, id, &mut self.random.borrow_mut())
    }

    fn draw_any(&self, templates: &[String]) -> Sql {
        self.draw(&templates[self.below(templates.len())])
    }

    fn note(&self, step: String) {
        self.log.borrow_mut().push(step);
    }

    fn count(&self, event: &str) {
        *self
            .counts
            .borrow_mut()
            .entry(event.to_owned())
            .or_default() += 1;
    }
}
