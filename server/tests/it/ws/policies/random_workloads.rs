//! Runs random policies, memberships, writes, live queries and reconnects against the reference model.
//!
//! Every write must have the outcome that the model predicts. At each quiescent point, every user's live rows must
//! equal both a SELECT and the model.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::cases;
use super::reference_model::{Command, IDS, Key, Message, Model, Policy, ROOMS, USERS};
use crate::harness::TestNode;
use crate::text_generator::SeededRng;
use crate::ws::test_client::Client;

const STEPS: usize = 80;

const COMMANDS: [Command; 5] = [
    Command::Select,
    Command::Insert,
    Command::Update,
    Command::Delete,
    Command::All,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i16_live_rows_and_queries_match_a_naive_model() {
    let node = TestNode::start().await;
    for user in USERS {
        node.create_user(user, "user").await;
    }
    let mut seen = BTreeMap::new();
    for seed in 0..cases(40) {
        let mut case = Case::begin(&node, seed).await;
        for _ in 0..STEPS {
            *seen.entry(case.step().await).or_insert(0) += 1;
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
    ] {
        assert!(seen.contains_key(event), "{seen:?}");
    }
    node.stop().await;
}

/// The clauses that follow the table name in a query.
#[derive(Clone, Copy, Debug)]
enum Query {
    All,
    Room(u64),
    SmallN,
    FirstThree,
}

impl Query {
    fn sql(self, namespace: &str) -> String {
        let rest = match self {
            Self::All => String::new(),
            Self::Room(room) => format!("WHERE room_id = {room}"),
            Self::SmallN => "WHERE n < 5".to_owned(),
            Self::FirstThree => "ORDER BY n LIMIT 3".to_owned(),
        };
        format!("SELECT room_id, id, author, n FROM {namespace}.messages {rest}")
    }

    fn rows(self, model: &Model, user: &'static str) -> BTreeMap<Key, Value> {
        let mut rows = Vec::from_iter(
            model
                .messages
                .values()
                .filter(|row| model.may_see(user, row.key)),
        );
        match self {
            Self::All => {}
            Self::Room(room) => rows.retain(|row| row.key.0 == room),
            Self::SmallN => rows.retain(|row| row.n < 5),
            Self::FirstThree => {
                rows.sort_by_key(|row| row.n);
                rows.truncate(3);
            }
        }
        let cells = |row: &Message| (row.key, json!([row.key.0, row.key.1, row.author, row.n]));
        rows.into_iter().map(cells).collect()
    }
}

/// The client-side state of one subscription.
struct SubscriptionState {
    query: Query,
    rows: BTreeMap<Key, Value>,
    last_seq: Option<u64>,
    is_loading: bool,
}

/// One user's client and subscriptions.
struct Watcher {
    user: &'static str,
    socket: Option<Client>,
    watched: Vec<SubscriptionState>,
    /// The keys that the user was allowed to see at any time since the second-to-last quiescent point, and since the
    /// last one.
    allowed: [BTreeSet<Key>; 2],
}

impl Watcher {
    async fn connect(&mut self, node: &TestNode, namespace: &str) {
        let mut socket = Client::open(node, self.user).await;
        socket
            .subscribe_with(
                "beat",
                &format!("SELECT * FROM {namespace}.beats"),
                json!({"last_rows": 0}),
            )
            .await;
        for (id, watched) in self.watched.iter_mut().enumerate() {
            if watched.last_seq.is_none() {
                watched.rows.clear();
            }
            watched.is_loading = true;
            let options = json!({"batch_size": 3, "from": watched.last_seq});
            socket
                .request(&id.to_string(), &watched.query.sql(namespace), options)
                .await;
        }
        self.socket = Some(socket);
    }

    /// Handles the next message. If it is a beat (a marker write), returns its number.
    async fn receive(&mut self) -> Option<u64> {
        let socket = self.socket.as_mut().unwrap();
        let message = socket.next().await;
        let id = message["subscription_id"].as_str().unwrap();
        let Ok(number) = id.parse::<usize>() else {
            return message["rows"][0]["n"].as_u64();
        };
        let watched = &mut self.watched[number];
        let is_delete = message["change_type"] == "delete";
        let rows = message[if is_delete { "old_values" } else { "rows" }].as_array();
        for row in rows.into_iter().flatten() {
            let key = (
                row["room_id"].as_u64().unwrap(),
                row["id"].as_u64().unwrap(),
            );
            let is_allowed = self.allowed.iter().any(|keys| keys.contains(&key));
            assert!(is_allowed, "{} was sent {message}", self.user);
            watched.rows.remove(&key);
            if !is_delete {
                watched
                    .rows
                    .insert(key, json!([key.0, key.1, row["author"], row["n"]]));
            }
        }
        match message["type"].as_str().unwrap() {
            "resync" => {
                watched.rows.clear();
                (watched.last_seq, watched.is_loading) = (None, true);
            }
            "initial_data_batch" => {
                let control = &message["batch_control"];
                watched.last_seq = control["last_seq_id"].as_u64();
                watched.is_loading = control["has_more"] == true;
                if watched.is_loading {
                    socket.next_batch(id).await;
                }
            }
            "change" if !watched.is_loading => watched.last_seq = message["seq"].as_u64(),
            "change" | "subscription_ack" => {}
            _ => panic!("{message}"),
        }
        None
    }
}

struct Case<'a> {
    node: &'a TestNode,
    namespace: String,
    rng: SeededRng,
    model: Model,
    watchers: Vec<Watcher>,
    /// The counter that numbers policies and beats.
    counter: u64,
}

impl<'a> Case<'a> {
    #[expect(clippy::print_stdout, reason = "a failing test prints its seed")]
    async fn begin(node: &'a TestNode, seed: u64) -> Self {
        println!("seed {seed}");
        let mut case = Self {
            node,
            namespace: format!("case{seed}"),
            rng: SeededRng::seeded(seed),
            model: Model::default(),
            watchers: Vec::new(),
            counter: 0,
        };
        node.sql_ok("root", &format!("CREATE NAMESPACE {}", case.namespace))
            .await;
        let key = case.pick(&["user_id, room_id", "room_id, user_id"]);
        let index = case.pick(&["n", "id", "room_id, n DESC", "author"]);
        case.as_root(&format!(
            "CREATE SHARED TABLE members (user_id TEXT, room_id BIGINT, is_admin BOOLEAN, PRIMARY KEY ({key}));
             CREATE INDEX ON members (user_id);
             CREATE SHARED TABLE messages (room_id INT, id INT, author TEXT, n INT, PRIMARY KEY (room_id, id));
             CREATE INDEX ON messages ({index});
             CREATE SHARED TABLE beats (n INT PRIMARY KEY) WITH (ACCESS_LEVEL='PUBLIC')"
        ))
        .await;
        for command in COMMANDS {
            case.add_policy(command).await;
            case.change_membership().await;
            case.write_as_root().await;
        }
        for user in USERS {
            let queries = [
                Query::All,
                Query::Room(case.rng.below(ROOMS)),
                Query::SmallN,
                Query::FirstThree,
            ];
            let watched = queries.map(|query| SubscriptionState {
                query,
                rows: BTreeMap::new(),
                last_seq: None,
                is_loading: true,
            });
            case.watchers.push(Watcher {
                user,
                socket: None,
                watched: watched.into(),
                allowed: Default::default(),
            });
        }
        case.settle().await;
        case
    }

    /// Performs one random step and returns its description.
    async fn step(&mut self) -> &'static str {
        let who = self.rng.below(USERS.len() as u64) as usize;
        match self.rng.below(40) {
            0..=15 => return self.write_as(USERS[who]).await,
            16..=21 => self.write_as_root().await,
            22..=27 => self.change_membership().await,
            28 => {
                let command = self.pick(&COMMANDS);
                self.add_policy(command).await;
            }
            29 => self.drop_policy().await,
            30 => {
                self.as_root(&format!("STORAGE FLUSH ALL IN {}", self.namespace))
                    .await
            }
            31..=35 if self.watchers[who].socket.take().is_none() => {
                self.watchers[who].connect(self.node, &self.namespace).await;
                return "back";
            }
            31..=35 => {}
            _ if self.settle().await > 0 => return "quiet with rows",
            _ => {}
        }
        "other"
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.rng.below(from.len() as u64) as usize]
    }

    fn message(&mut self) -> Message {
        Message {
            key: (self.rng.below(ROOMS), self.rng.below(IDS)),
            author: self.pick(&USERS),
            n: self.rng.below(10),
        }
    }

    async fn as_root(&self, sql: &str) {
        let response = self.node.sql_in("root", &self.namespace, sql).await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
    }

    fn record_visible_keys(&mut self) {
        for watcher in &mut self.watchers {
            let keys = (0..ROOMS).flat_map(|room| (0..IDS).map(move |id| (room, id)));
            let user = watcher.user;
            watcher.allowed[1].extend(keys.filter(|key| self.model.may_see(user, *key)));
        }
    }

    async fn add_policy(&mut self, command: Command) {
        let policy = Policy::random(&mut self.rng, command);
        self.counter += 1;
        self.as_root(&policy.sql(self.counter)).await;
        self.model.policies.insert(self.counter, policy);
        self.record_visible_keys();
    }

    async fn drop_policy(&mut self) {
        if let Some((number, _)) = self.model.policies.pop_first() {
            self.as_root(&format!("DROP POLICY p{number} ON messages"))
                .await;
        }
    }

    async fn change_membership(&mut self) {
        let (user, room) = (self.pick(&USERS), self.rng.below(ROOMS));
        let sql = if let Some(is_admin) = self.pick(&[None, Some(false), Some(true)]) {
            self.model.members.insert((user, room), is_admin);
            format!(
                "INSERT INTO members VALUES ('{user}', {room}, {is_admin}) ON CONFLICT (user_id, room_id) DO UPDATE SET is_admin = {is_admin}"
            )
        } else {
            self.model.members.remove(&(user, room));
            format!("DELETE FROM members WHERE user_id = '{user}' AND room_id = {room}")
        };
        self.as_root(&sql).await;
        self.record_visible_keys();
    }

    async fn write_as_root(&mut self) {
        let message = self.message();
        self.model.messages.insert(message.key, message);
        let update =
            "ON CONFLICT (room_id, id) DO UPDATE SET author = excluded.author, n = excluded.n";
        self.as_root(&format!("{} {update}", insert(&message)))
            .await;
    }

    async fn write_as(&mut self, user: &'static str) -> &'static str {
        let mut message = self.message();
        message.author = self.pick(&[user, user, message.author]);
        let ((room, id), n) = (message.key, message.n);
        let (filter, is_meant): (_, &dyn Fn(&Message) -> bool) = match self.rng.below(2) {
            0 => (format!("room_id = {room} AND id = {id}"), &|row| {
                row.key == (room, id)
            }),
            _ => (format!("n % 4 = {}", n % 4), &|row| row.n % 4 == n % 4),
        };
        let mut after = self.model.clone();
        let (sql, expected) = match self.rng.below(5) {
            0 | 1 => (insert(&message), inserted(&mut after, user, message, None)),
            2 => (
                format!(
                    "{} ON CONFLICT (room_id, id) DO UPDATE SET n = {n}",
                    insert(&message)
                ),
                inserted(&mut after, user, message, Some(n)),
            ),
            3 => (
                format!("UPDATE messages SET n = {n} WHERE {filter}"),
                changed(&mut after, user, is_meant, Some(n)),
            ),
            _ => (
                format!("DELETE FROM messages WHERE {filter}"),
                changed(&mut after, user, is_meant, None),
            ),
        };
        let response = self.node.sql_in(user, &self.namespace, &sql).await;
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
        self.record_visible_keys();
        for watcher in self
            .watchers
            .iter_mut()
            .filter(|watcher| watcher.socket.is_none())
        {
            watcher.connect(self.node, &self.namespace).await;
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
                let response = self
                    .node
                    .sql_ok(watcher.user, &query.sql(&self.namespace))
                    .await;
                let mut selected = response["results"][0]["rows"]
                    .as_array()
                    .cloned()
                    .unwrap_or_default();
                selected.sort_by_key(Value::to_string);
                assert_eq!(
                    selected,
                    Vec::from_iter(expected.values().cloned()),
                    "{query:?}"
                );
                // If the rows never converge, waiting for the next message times out.
                while watcher.watched[at].is_loading || watcher.watched[at].rows != expected {
                    watcher.receive().await;
                }
                rows += expected.len();
            }
            watcher.allowed = [std::mem::take(&mut watcher.allowed[1]), BTreeSet::new()];
        }
        self.record_visible_keys();
        rows
    }
}

const DENIED: Result<u64, &str> = Err("PERMISSION_DENIED");

fn insert(message: &Message) -> String {
    let Message { key, author, n } = message;
    format!(
        "INSERT INTO messages VALUES ({}, {}, '{author}', {n})",
        key.0, key.1
    )
}

/// Applies an INSERT to the model. `on_conflict` is the `n` that DO UPDATE sets.
fn inserted(
    model: &mut Model,
    user: &'static str,
    message: Message,
    on_conflict: Option<u64>,
) -> Result<u64, &'static str> {
    let may_read = on_conflict.is_none() || model.may_see(user, message.key);
    if !may_read || !model.may_write(user, Command::Insert, &message) {
        return DENIED;
    }
    match (model.messages.get(&message.key), on_conflict) {
        (None, _) => {
            model.messages.insert(message.key, message);
            Ok(1)
        }
        (Some(_), None) => Err("CONSTRAINT_VIOLATION"),
        (Some(old), Some(_)) if !model.may_touch(user, Command::Update, old) => DENIED,
        (Some(_), n) => changed(model, user, &|row| row.key == message.key, n),
    }
}

/// Applies an UPDATE of `n` to the model, or a DELETE if `n` is `None`.
fn changed(
    model: &mut Model,
    user: &'static str,
    is_meant: &dyn Fn(&Message) -> bool,
    n: Option<u64>,
) -> Result<u64, &'static str> {
    let command = n.map_or(Command::Delete, |_| Command::Update);
    let rows = model.messages.values().copied();
    let rows =
        Vec::from_iter(rows.filter(|row| is_meant(row) && model.may_touch(user, command, row)));
    for row in &rows {
        match n.map(|n| Message { n, ..*row }) {
            Some(new) if !model.may_write(user, command, &new) => return DENIED,
            Some(new) => model.messages.insert(row.key, new),
            None => model.messages.remove(&row.key),
        };
    }
    Ok(rows.len() as u64)
}
