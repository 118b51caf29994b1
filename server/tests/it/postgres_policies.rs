//! Compares row-level security with a real PostgreSQL server. Both databases get the same random policies, rows and
//! statements, and must return the same rows and accept the same writes.

mod conditions;
mod databases;
mod edge_cases;
mod nested;
mod policies;
mod statements;
mod tables;

use std::collections::BTreeSet;
use std::ops::Range;

use crate::harness::postgres_server::ROOT;
use crate::harness::{RESULT_CACHE, TestNode};
use crate::text_generator::SeededRng;
use databases::{Databases, Outcome, Rejection, Statement};
use kalam_testkit::by_form;
use policies::Policies;
use tables::{DOCS, INVITATIONS, MEMBERS, TABLES, Table, USERS};

const STEPS: usize = 80;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn random_policies_match_postgres_on_one_node() {
    check(
        vec![TestNode::start_with(&[RESULT_CACHE]).await],
        0..by_form(4, 12, 1000),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn random_policies_match_postgres_on_three_nodes() {
    let nodes = TestNode::start_cluster(&[RESULT_CACHE]).await;
    check(nodes.into(), by_form(1001..1003, 1000..1005, 1000..1200)).await;
}

async fn check(nodes: Vec<TestNode>, seeds: Range<u64>) {
    let mut databases = Databases::start(nodes).await;
    if let Ok(seed) = std::env::var("KALAMDB_POLICY_SEED") {
        Case::run(&mut databases, seed.parse().unwrap()).await;
    } else {
        let mut seen = BTreeSet::new();
        for seed in seeds {
            seen.extend(Case::run(&mut databases, seed).await);
        }
        // Policies that allow everything or nothing would make the comparison trivial.
        for event in EXPECTED_EVENTS {
            assert!(seen.contains(&event), "{event:?} is not in {seen:?}");
        }
    }
    databases.stop().await;
}

/// The kind of a step and its effect.
type Event = (&'static str, &'static str);

const EXPECTED_EVENTS: [Event; 10] = [
    ("SELECT", "some rows hidden"),
    ("INSERT", "rows"),
    ("INSERT", "denied"),
    ("UPDATE", "rows"),
    ("UPDATE", "denied"),
    ("DELETE", "rows"),
    ("DO NOTHING", "denied"),
    ("DO UPDATE", "rows"),
    ("DO UPDATE", "denied"),
    ("FLUSH", "rows"),
];

/// The history of one seed. Odd seeds move rows to the cold tier, and even seeds keep all rows hot.
struct Case<'a> {
    databases: &'a mut Databases,
    rng: SeededRng,
    uses_cold_tier: bool,
    policies: [Policies; 3],
    seen: BTreeSet<Event>,
}

impl<'a> Case<'a> {
    async fn run(databases: &'a mut Databases, seed: u64) -> BTreeSet<Event> {
        let mut rng = SeededRng::seeded(seed);
        databases.reset(format!("seed {seed}"), &mut rng).await;
        let mut case = Self {
            databases,
            policies: TABLES.map(|table| Policies::new(&mut rng, table)),
            rng,
            uses_cold_tier: seed % 2 == 1,
            seen: BTreeSet::new(),
        };
        case.prepare().await;
        for _ in 0..STEPS {
            case.step().await;
        }
        for table in TABLES {
            case.compare_visible_rows(table).await;
        }
        case.seen
    }

    async fn prepare(&mut self) {
        for (table, rows_max) in [(&DOCS, 30), (&MEMBERS, 8), (&INVITATIONS, 10)] {
            self.create_indexes(table).await;
            self.fill(table, rows_max).await;
        }
        self.flush().await;
        for policies in &mut self.policies {
            for statement in policies.create_first(&mut self.rng) {
                self.databases.define(&statement).await;
            }
        }
    }

    /// Indexes the user column, which subqueries need, and up to two random columns.
    async fn create_indexes(&mut self, table: &Table) {
        let mut columns = Vec::new();
        if table.name != DOCS.name {
            columns.push(table.user_column());
        }
        for _ in 0..self.rng.below(3) {
            columns.push(self.rng.pick(&table.columns()));
        }
        for (number, column) in columns.iter().enumerate() {
            let name = table.name;
            let sql = format!("CREATE INDEX {name}_{number} ON {name} ({})", column.name);
            self.databases.define(&Statement::new(sql)).await;
        }
    }

    async fn step(&mut self) {
        let user = self.rng.pick(&USERS);
        let index = self.rng.pick(&[0, 0, 0, 1, 1, 2]);
        let table = self.policies[index].table;
        match self.rng.below(20) {
            0..=2 => {
                let change = self.policies[index].change(&mut self.rng);
                self.databases.define(&change).await;
                self.compare_visible_rows(table).await;
            }
            3 => self.flush().await,
            4 => self.fill(table, 4).await,
            5 => {
                // The policy filters of all tables are cached, and this write may have to replace them.
                let memberships = self.rng.pick(&[&MEMBERS, &INVITATIONS]);
                let (_, write) = statements::write(&mut self.rng, memberships);
                self.databases.compare(ROOT, &write).await.ok();
                self.compare_visible_rows(table).await;
            }
            6 => self.transaction(user).await,
            7..=9 => {
                let query = statements::select(&mut self.rng, table);
                self.databases.compare(user, &query).await.unwrap();
            }
            _ => {
                let (kind, write) = statements::write(&mut self.rng, table);
                let outcome = self.compare_write(user, table, &write).await;
                self.seen.insert((kind, effect(&outcome)));
            }
        }
    }

    async fn fill(&mut self, table: &Table, rows_max: usize) {
        let insert = statements::fill(&mut self.rng, table, rows_max);
        self.databases.compare(ROOT, &insert).await.unwrap();
    }

    async fn flush(&mut self) {
        if self.uses_cold_tier {
            let sql = "STORAGE FLUSH ALL IN app";
            let results = self.databases.run_in_kalamdb(ROOT, sql).await.unwrap();
            // The second column is the number of flushed rows.
            let mut jobs = results[0].rows.iter();
            if jobs.any(|job| job[1].as_deref() != Some("0")) {
                self.seen.insert(("FLUSH", "rows"));
            }
        }
    }

    /// Changes memberships and then uses `docs`, whose policies must see the uncommitted change.
    async fn transaction(&mut self, user: &str) {
        let memberships = self.rng.pick(&[&MEMBERS, &INVITATIONS]);
        let (_, first) = statements::write(&mut self.rng, memberships);
        let second = if self.rng.one_in(2) {
            statements::select_all(&DOCS)
        } else {
            statements::write(&mut self.rng, &DOCS).1
        };
        let both = Statement::transaction(&first, &second);
        self.compare_write(user, memberships, &both).await.ok();
        self.compare_rows(ROOT, &DOCS).await;
    }

    /// Compares the outcome of a write, and all rows of the table if the write succeeded.
    async fn compare_write(&mut self, user: &str, table: &Table, write: &Statement) -> Outcome {
        let outcome = self.databases.compare(user, write).await;
        if outcome.is_ok() {
            self.compare_rows(ROOT, table).await;
        }
        outcome
    }

    async fn compare_visible_rows(&mut self, table: &Table) {
        let all = self.compare_rows(ROOT, table).await;
        for user in USERS {
            if (1..all).contains(&self.compare_rows(user, table).await) {
                self.seen.insert(("SELECT", "some rows hidden"));
            }
        }
    }

    /// Compares the rows that `user` sees, and returns their number.
    async fn compare_rows(&mut self, user: &str, table: &Table) -> u64 {
        let query = statements::select_all(table);
        self.databases.compare(user, &query).await.unwrap()[0].row_count
    }
}

fn effect(outcome: &Outcome) -> &'static str {
    match outcome {
        Ok(results) if results[0].row_count > 0 => "rows",
        Ok(_) => "no rows",
        Err(Rejection::Denied) => "denied",
        Err(Rejection::DuplicateKey) => "duplicate key",
    }
}
