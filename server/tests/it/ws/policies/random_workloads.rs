//! Runs random policies, memberships, writes, live queries and reconnects against the reference model.
//!
//! Every write must have the outcome that the model predicts. At each quiescent point, every user's live rows must
//! equal both a SELECT and the model.

use std::collections::BTreeMap;

use futures::future::join_all;
use kalam_testkit::by_form;
use serde_json::Value;

use super::random_policies::{Command, Inputs, Policy};
use super::reference_model::{Assignment, Message, Model, ROOMS, USERS, create_tables, pick};
use super::watcher::{Query, Watcher, comparable};
use super::{RoundRobin, start_cluster};
use crate::harness::{RESULT_CACHE, TestNode};
use crate::text_generator::SeededRng;

const STEPS: usize = 80;

const COMMANDS: [Command; 5] = [
    Command::Select,
    Command::Insert,
    Command::Update,
    Command::Delete,
    Command::All,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i16_live_rows_and_queries_match_a_naive_model() {
    let node = TestNode::start_with(&[RESULT_CACHE]).await;
    check(
        std::slice::from_ref(&node),
        &[Inputs::Key],
        by_form(2, 40, 1_000),
    )
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i16_policies_on_any_column_match_a_naive_model() {
    let node = TestNode::start_with(&[RESULT_CACHE]).await;
    check(
        std::slice::from_ref(&node),
        &[Inputs::AnyColumn],
        by_form(2, 15, 1_000),
    )
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i16_policies_on_three_nodes_match_a_naive_model() {
    let nodes = start_cluster().await;
    let inputs = [Inputs::AnyColumn, Inputs::AnyColumn, Inputs::Key];
    check(&nodes, &inputs, by_form(2, 4, 100)).await;
    join_all(nodes.map(TestNode::stop)).await;
}

/// Runs `count` cases, which take turns in using `read_inputs` for their conditions for reading.
#[expect(clippy::print_stdout, reason = "a failing test prints its seed")]
async fn check(nodes: &[TestNode], read_inputs: &[Inputs], count: u64) {
    for user in USERS {
        nodes[0].create_user(user, "user").await;
    }
    let mut seen = BTreeMap::new();
    for (seed, inputs) in (0..count).zip(read_inputs.iter().cycle()) {
        println!("seed {seed}");
        let mut case = Case::begin(nodes, seed, *inputs).await;
        for _ in 0..STEPS {
            *seen.entry(case.step().await).or_insert(0) += 1;
            case.record_visible_rows();
        }
        case.settle().await;
        case.as_root(&format!("DROP NAMESPACE {} CASCADE", case.namespace))
            .await;
    }
    println!("{seen:?}");
    for event in [
        "denied",
        "written",
        "passed over",
        "quiet with rows",
        "back",
        "altered",
        "flushed",
    ] {
        assert!(seen.contains_key(event), "{seen:?}");
    }
}

struct Case<'a> {
    nodes: RoundRobin<'a>,
    namespace: String,
    read_inputs: Inputs,
    rng: SeededRng,
    model: Model,
    watchers: Vec<Watcher>,
    /// The counter that numbers policies and beats.
    counter: u64,
}

impl<'a> Case<'a> {
    async fn begin(nodes: &'a [TestNode], seed: u64, read_inputs: Inputs) -> Self {
        let mut case = Self {
            nodes: RoundRobin::new(nodes),
            namespace: format!("case{seed}"),
            read_inputs,
            rng: SeededRng::seeded(seed),
            model: Model::default(),
            watchers: Vec::new(),
            counter: 0,
        };
        let create = format!("CREATE NAMESPACE {}", case.namespace);
        nodes[0].sql_ok("root", &create).await;
        let tables = create_tables(&mut case.rng);
        let beats = "CREATE SHARED TABLE beats (n INT PRIMARY KEY) WITH (ACCESS_LEVEL='PUBLIC')";
        case.as_root(&format!("{tables}; {beats}")).await;
        for command in COMMANDS {
            case.add_policy(command, false).await;
            case.change_membership().await;
            case.write_as_root().await;
        }
        if seed % 3 == 1 {
            case.add_policy(Command::All, true).await;
        }
        for user in USERS {
            let queries = [
                Query::All,
                Query::Room(case.rng.below(ROOMS)),
                Query::SharedWith(case.rng.below(ROOMS)),
                Query::SmallN,
                Query::FirstThree,
            ];
            case.watchers.push(Watcher::new(user, &queries));
        }
        case.settle().await;
        case
    }

    /// Performs one random step and returns its description.
    async fn step(&mut self) -> &'static str {
        let who = self.rng.below(USERS.len() as u64) as usize;
        match self.rng.below(45) {
            0..=15 => return self.write_as(USERS[who]).await,
            16..=24 => self.write_as_root().await,
            25..=30 => self.change_membership().await,
            31 => {
                let command = pick(&mut self.rng, &COMMANDS);
                let is_restrictive = self.rng.below(2) == 0;
                self.add_policy(command, is_restrictive).await;
            }
            32 => self.drop_policy().await,
            33 => return self.alter_policy().await,
            34 | 35 => {
                self.as_root(&format!("STORAGE FLUSH ALL IN {}", self.namespace))
                    .await;
                return "flushed";
            }
            36..=40 if self.watchers[who].socket.take().is_none() => {
                let node = self.nodes.pick();
                self.watchers[who].connect(node, &self.namespace).await;
                return "back";
            }
            36..=40 => {}
            _ if self.settle().await > 0 => return "quiet with rows",
            _ => {}
        }
        "other"
    }

    async fn as_root(&self, sql: &str) {
        let response = self.nodes.pick().sql_in("root", &self.namespace, sql).await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
    }

    fn record_visible_rows(&mut self) {
        for watcher in &mut self.watchers {
            watcher.allow(&self.model);
        }
    }

    async fn add_policy(&mut self, command: Command, is_restrictive: bool) {
        let policy = Policy::random(&mut self.rng, command, is_restrictive, self.read_inputs);
        self.counter += 1;
        self.as_root(&policy.sql(self.counter)).await;
        self.model.policies.insert(self.counter, policy);
    }

    async fn alter_policy(&mut self) -> &'static str {
        let at = self.rng.below(self.model.policies.len().max(1) as u64) as usize;
        let Some((number, policy)) = self.model.policies.iter_mut().nth(at) else {
            return "other";
        };
        let sql = policy.alter(&mut self.rng, *number, self.read_inputs);
        self.as_root(&sql).await;
        "altered"
    }

    async fn drop_policy(&mut self) {
        if let Some((number, _)) = self.model.policies.pop_first() {
            self.as_root(&format!("DROP POLICY p{number} ON messages"))
                .await;
        }
    }

    async fn change_membership(&mut self) {
        let sql = self.model.change_membership(&mut self.rng);
        self.as_root(&sql).await;
    }

    /// Inserts or replaces a row. A user's own updates cannot hide a row from that user, but these can.
    async fn write_as_root(&mut self) {
        let mut message = Message::random(&mut self.rng);
        let keys = Vec::from_iter(self.model.messages.keys().copied());
        if !keys.is_empty() && self.rng.below(3) == 0 {
            message.key = pick(&mut self.rng, &keys);
        }
        self.model.messages.insert(message.key, message);
        self.as_root(&message.upsert_sql()).await;
    }

    async fn write_as(&mut self, user: &'static str) -> &'static str {
        let mut message = Message::random(&mut self.rng);
        message.author = pick(&mut self.rng, &[user, user, message.author]);
        let (insert, set) = (message.insert_sql(), Assignment::random(&mut self.rng));
        let ((room, id), n) = (message.key, message.n);
        let (filter, is_meant): (_, &dyn Fn(&Message) -> bool) = match self.rng.below(2) {
            0 => (format!("room_id = {room} AND id = {id}"), &|row| {
                row.key == (room, id)
            }),
            _ => (format!("n % 4 = {}", n % 4), &|row| row.n % 4 == n % 4),
        };
        let mut after = self.model.clone();
        let (sql, expected) = match self.rng.below(6) {
            0 | 1 => (insert, after.insert(user, message, None)),
            2 => (
                format!(
                    "{insert} ON CONFLICT (room_id, id) DO UPDATE SET {}",
                    set.sql()
                ),
                after.insert(user, message, Some(set)),
            ),
            3 | 4 => (
                format!("UPDATE messages SET {} WHERE {filter}", set.sql()),
                after.change(user, is_meant, Some(set)),
            ),
            _ => (
                format!("DELETE FROM messages WHERE {filter}"),
                after.change(user, is_meant, None),
            ),
        };
        let response = self.nodes.pick().sql_in(user, &self.namespace, &sql).await;
        let code = response["error"]["code"].as_str();
        let found = code.map_or_else(
            || Ok(response["results"][0]["row_count"].as_u64().unwrap()),
            Err,
        );
        assert_eq!(
            found, expected,
            "{user}: {sql}: {response}\n{:?}",
            self.model.policies
        );
        let Ok(rows) = expected else { return "denied" };
        self.model = after;
        if rows > 0 { "written" } else { "passed over" }
    }

    /// Reaches a quiescent point and checks all rows. Returns the number of rows that the users have.
    async fn settle(&mut self) -> usize {
        self.record_visible_rows();
        for watcher in &mut self.watchers {
            if watcher.socket.is_none() {
                watcher.connect(self.nodes.pick(), &self.namespace).await;
            }
        }
        self.counter += 1;
        self.as_root(&format!("INSERT INTO beats VALUES ({})", self.counter))
            .await;
        let mut rows = 0;
        for watcher in &mut self.watchers {
            while watcher.receive().await != Some(self.counter) {}
            for at in 0..watcher.watched.len() {
                let query = watcher.watched[at].query;
                let expected = query.rows(&self.model, watcher.user);
                let sql = query.sql(&self.namespace);
                let response = self.nodes.pick().sql_ok(watcher.user, &sql).await;
                let selected = response["results"][0]["rows"].as_array().into_iter();
                let mut selected = Vec::from_iter(selected.flatten().cloned().map(comparable));
                selected.sort_by_key(Value::to_string);
                assert_eq!(
                    selected,
                    Vec::from_iter(expected.values().cloned()),
                    "{}: {sql}\n{:?}",
                    watcher.user,
                    self.model.policies
                );
                // If the rows never converge, waiting for the next message times out.
                while watcher.watched[at].is_loading || watcher.watched[at].rows != expected {
                    watcher.receive().await;
                }
                rows += expected.len();
            }
            watcher.start_period();
        }
        self.record_visible_rows();
        rows
    }
}
