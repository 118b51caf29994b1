//! A client that keeps the rows of several live queries, and fails if it receives a row that policies hide.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::reference_model::{IDS, Key, Message, Model, ROOMS};
use crate::harness::TestNode;
use crate::ws::test_client::Client;

/// The selected columns, which include all that policies read.
const COLUMNS: [&str; 7] = [
    "room_id",
    "id",
    "author",
    "n",
    "shared_with",
    "is_public",
    "deleted_at",
];

/// The clauses that follow the table name in a query.
#[derive(Clone, Copy, Debug)]
pub enum Query {
    All,
    Room(u64),
    SharedWith(u64),
    SmallN,
    FirstThree,
}

/// The client-side state of one subscription.
pub struct SubscriptionState {
    pub query: Query,
    pub rows: BTreeMap<Key, Value>,
    last_seq: Option<u64>,
    pub is_loading: bool,
}

/// One user's client and subscriptions.
pub struct Watcher {
    pub user: &'static str,
    pub socket: Option<Client>,
    pub watched: Vec<SubscriptionState>,
    /// The data visible to the user at any time between the last two quiescent points, and since the last one.
    allowed: [Allowed; 2],
}

#[derive(Default)]
struct Allowed {
    /// The row versions, as JSON.
    versions: BTreeSet<String>,
    /// The keys whose rows were visible whatever their other values.
    keys: BTreeSet<Key>,
}

impl Query {
    pub fn sql(self, namespace: &str) -> String {
        let rest = match self {
            Self::All => String::new(),
            Self::Room(room) => format!("WHERE room_id = {room}"),
            Self::SharedWith(room) => format!("WHERE shared_with = {room}"),
            Self::SmallN => "WHERE n < 5".to_owned(),
            Self::FirstThree => "ORDER BY n LIMIT 3".to_owned(),
        };
        let columns = COLUMNS.join(", ");
        format!("SELECT {columns} FROM {namespace}.messages {rest}")
    }

    pub fn rows(self, model: &Model, user: &'static str) -> BTreeMap<Key, Value> {
        let mut rows = Vec::from_iter(model.messages.values());
        rows.retain(|row| model.may_see(user, row));
        match self {
            Self::All => {}
            Self::Room(room) => rows.retain(|row| row.key.0 == room),
            Self::SharedWith(room) => rows.retain(|row| row.shared_with == Some(room)),
            Self::SmallN => rows.retain(|row| row.n < 5),
            Self::FirstThree => {
                rows.sort_by_key(|row| row.n);
                rows.truncate(3);
            }
        }
        let entry = |row: &Message| {
            let (room, id) = row.key;
            let values = json!([
                room,
                id,
                row.author,
                row.n,
                row.shared_with,
                row.is_public,
                row.is_deleted
            ]);
            (row.key, values)
        };
        rows.into_iter().map(entry).collect()
    }
}

/// Converts the selected values of a row to the form of [`Query::rows`], which has a flag instead of the timestamp.
pub fn comparable(mut values: Value) -> Value {
    let deleted_at = &mut values[COLUMNS.len() - 1];
    *deleted_at = Value::Bool(!deleted_at.is_null());
    values
}

impl Watcher {
    pub fn new(user: &'static str, queries: &[Query]) -> Self {
        let state = |query: &Query| SubscriptionState {
            query: *query,
            rows: BTreeMap::new(),
            last_seq: None,
            is_loading: true,
        };
        Self {
            user,
            socket: None,
            watched: queries.iter().map(state).collect(),
            allowed: Default::default(),
        }
    }

    pub async fn connect(&mut self, node: &TestNode, namespace: &str) {
        let mut socket = Client::open(node, self.user).await;
        let beats = format!("SELECT * FROM {namespace}.beats");
        socket
            .subscribe_with("beat", &beats, json!({"last_rows": 0}))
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

    /// Records what the user may see in this state of the model.
    pub fn allow(&mut self, model: &Model) {
        let (user, allowed) = (self.user, &mut self.allowed[1]);
        let rows = Query::All.rows(model, user);
        allowed.versions.extend(rows.values().map(Value::to_string));
        if !model.can_hide_rows() {
            let keys = (0..ROOMS).flat_map(|room| (0..IDS).map(move |id| (room, id)));
            let is_visible = |key: &Key| model.may_see(user, &Message::with_key(*key));
            allowed.keys.extend(keys.filter(is_visible));
        }
    }

    /// Forgets what the user was allowed to see before the previous quiescent point.
    pub fn start_period(&mut self) {
        self.allowed = [std::mem::take(&mut self.allowed[1]), Allowed::default()];
    }

    /// Handles the next message. If it is a beat (a marker write), returns its number.
    pub async fn receive(&mut self) -> Option<u64> {
        let message = self.socket.as_mut().unwrap().next().await;
        let id = message["subscription_id"].as_str().unwrap();
        let Ok(number) = id.parse::<usize>() else {
            return message["rows"][0]["n"].as_u64();
        };
        for field in ["old_values", "rows"] {
            for row in message[field].as_array().into_iter().flatten() {
                let is_allowed = self.may_receive(&self.watched[number], row);
                assert!(is_allowed, "{} was sent {message}", self.user);
                let rows = &mut self.watched[number].rows;
                rows.remove(&key_of(row));
                if field == "rows" {
                    rows.insert(key_of(row), values_of(row));
                }
            }
        }
        let watched = &mut self.watched[number];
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
                    self.socket.as_mut().unwrap().next_batch(id).await;
                }
            }
            "change" if !watched.is_loading => watched.last_seq = message["seq"].as_u64(),
            "change" | "subscription_ack" => {}
            _ => panic!("{message}"),
        }
        None
    }

    fn may_receive(&self, watched: &SubscriptionState, row: &Value) -> bool {
        let mut allowed = self.allowed.iter();
        // A delete that the client had missed has only the key.
        if row.get("author").is_none() {
            let key = key_of(row);
            return watched.rows.contains_key(&key) || allowed.any(|one| one.keys.contains(&key));
        }
        let version = values_of(row).to_string();
        allowed.any(|one| one.versions.contains(&version))
    }
}

fn key_of(row: &Value) -> Key {
    let value = |name: &str| row[name].as_u64().unwrap();
    (value("room_id"), value("id"))
}

fn values_of(row: &Value) -> Value {
    comparable(Value::from_iter(COLUMNS.map(|name| row[name].clone())))
}
