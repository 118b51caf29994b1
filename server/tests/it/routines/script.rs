//! Runs the scripts in `tests/routines`. Unlike `.slt` files, they interleave open connections and retry requests.
//!
//! A step is `user[@route][#id]: SQL [--> expectation]`, and continues on indented lines. Each step goes to the next node.
//!
//! | Part | Meaning |
//! |---|---|
//! | no route | HTTP, with `id` as the request id |
//! | `@poll` | HTTP, repeated until the expectation holds |
//! | `@writer` | The numbered write `id` |
//! | `@ws` | The user's WebSocket, which stays open until the step `\close` |
//! | `@tx` | An interactive transaction on that WebSocket |
//! | `@pg`, `@prepared`, `@pipeline` | The user's PostgreSQL connection. The rows of a COPY follow `<<<`. |
//! | no expectation | The step succeeds. |
//! | `[[1]]` | The last rows that the step returns |
//! | `error: a & b` | The step fails, and the error's JSON contains `a` and `b`. |
//! | `notice: a & b`, `no notice` | The step succeeds with one notice, which contains `a` and `b`, or without any. |
//!
//! A response must not contain `SECRET` unless its expectation does.

use std::collections::BTreeMap;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::harness::{PgClient, Protocol, TestNode, TestResponse, eventually};
use crate::ws::test_client::Client;

/// The place of the rows that a script's steps find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    Hot,
    Cold,
}

/// One node or a cluster, with the state of the running script.
pub struct Database {
    pub nodes: Vec<TestNode>,
    namespace: String,
    sockets: BTreeMap<String, Client>,
    connections: BTreeMap<String, PgClient>,
    failed_steps: usize,
}

impl Database {
    pub async fn new(nodes: Vec<TestNode>) -> Self {
        for (name, role) in [
            ("alice", "user"),
            ("bob", "user"),
            ("worker", "service"),
            ("admin", "dba"),
        ] {
            nodes[0].create_user(name, role).await;
        }
        Self {
            nodes,
            namespace: String::new(),
            sockets: BTreeMap::new(),
            connections: BTreeMap::new(),
            failed_steps: 0,
        }
    }

    /// Runs a script in a namespace of its name, after replacing its placeholders.
    pub async fn run(&mut self, script: &str, values: &[(&str, &str)]) {
        self.namespace = script.to_owned();
        self.run_steps(script, values, Tier::Hot).await;
    }

    /// Runs a script whose tables have the placeholder `{type}`.
    pub async fn run_on(&mut self, script: &str, table_type: &str, tier: Tier) {
        self.namespace = format!("{script}_{table_type}_{tier:?}").to_lowercase();
        self.run_steps(script, &[("{type}", table_type)], tier)
            .await;
    }

    /// Sends a request to the node whose turn it is.
    pub async fn post(&self, turn: usize, user: &str, path: &str, body: Value) -> Value {
        let request = self.node(turn).post(path).json(&body);
        TestResponse::of(request.bearer_auth(self.nodes[0].token(user).await))
            .await
            .json()
    }

    /// Stops the nodes, and asserts that no step has failed.
    pub async fn finish(self) {
        join_all(self.nodes.into_iter().map(TestNode::stop)).await;
        assert_eq!(self.failed_steps, 0, "the steps above have failed");
    }

    fn node(&self, turn: usize) -> &TestNode {
        &self.nodes[turn % self.nodes.len()]
    }

    async fn run_steps(&mut self, script: &str, values: &[(&str, &str)], tier: Tier) {
        let path = crate::package_dir().join(format!("tests/routines/{script}.txt"));
        let mut text = std::fs::read_to_string(path).unwrap();
        for (placeholder, value) in values {
            text = text.replace(placeholder, value);
        }
        let namespace = self.namespace.clone();
        self.nodes[0]
            .sql_ok("root", &format!("CREATE NAMESPACE {namespace}"))
            .await;
        for (turn, (line, text)) in split_steps(&text).into_iter().enumerate() {
            let step = Step::parse(&text);
            let response = eventually(&text, async || {
                let response = self.send(turn, &step).await;
                (step.route != "poll" || self.failed_steps > 0 || step.accepts(&response))
                    .then_some(response)
            })
            .await;
            if !step.accepts(&response) {
                self.failed_steps += 1;
                let shown = response
                    .get("error")
                    .filter(|error| !error.is_null())
                    .unwrap_or(&response)
                    .to_string();
                eprintln!(
                    "{script}.txt:{line} in {namespace}: {text:.300}\n    returned {shown:.700}"
                );
            }
            if tier == Tier::Cold {
                self.nodes[0]
                    .sql_ok("root", &format!("STORAGE FLUSH ALL IN {namespace}"))
                    .await;
            }
        }
        self.sockets.clear();
        self.connections.clear();
    }

    async fn send(&mut self, turn: usize, step: &Step<'_>) -> Value {
        let mut body = json!({"sql": step.sql, "namespace_id": self.namespace});
        match step.route {
            "" | "poll" => {
                if !step.id.is_empty() {
                    body["request_id"] = format!("{}-{}", self.namespace, step.id).into();
                }
                self.post(turn, step.user, "/v1/api/sql", body).await
            }
            "writer" => {
                (body["id"], body["number"]) = (step.id.into(), step.id.parse().unwrap());
                let batch =
                    json!({"writer": {"id": self.namespace, "durable": true}, "writes": [body]});
                let response = self.post(turn, step.user, "/v1/api/writes", batch).await;
                response.pointer("/outcomes/0").unwrap_or(&response).clone()
            }
            "ws" if step.sql == "\\close" => {
                self.sockets.remove(step.user);
                json!({"status": "success"})
            }
            "ws" | "tx" => {
                if !self.sockets.contains_key(step.user) {
                    let token = self.nodes[0].token(step.user).await;
                    let socket = Client::open_by_token(self.node(turn), &token).await;
                    self.sockets.insert(step.user.to_owned(), socket);
                }
                if step.route == "tx" {
                    body["transaction"] = "script".into();
                }
                self.sockets
                    .get_mut(step.user)
                    .unwrap()
                    .query_with(step.sql, body)
                    .await
            }
            _ => self.send_to_listener(turn, step).await,
        }
    }

    async fn send_to_listener(&mut self, turn: usize, step: &Step<'_>) -> Value {
        if !self.connections.contains_key(step.user) {
            let mut client = PgClient::open(self.node(turn), step.user).await;
            client
                .ok(&format!("SET search_path = {}", self.namespace))
                .await;
            self.connections.insert(step.user.to_owned(), client);
        }
        let client = self.connections.get_mut(step.user).unwrap();
        match (step.route, step.sql.split_once(" <<< ")) {
            ("pg", Some((sql, rows))) => client.copy_in(sql, &rows.replace(' ', "\n"), 1024).await,
            ("pg", None) => client.sql(step.sql).await,
            ("prepared", None) => client.run(Protocol::Extended, step.sql, &[]).await,
            ("pipeline", None) => {
                step.sql
                    .split(';')
                    .for_each(|sql| client.queue(sql, &[], 0));
                client.sync().await
            }
            (route, _) => panic!("unknown route: {route}"),
        }
    }
}

/// One request of a script. An omitted part is empty.
struct Step<'a> {
    user: &'a str,
    route: &'a str,
    id: &'a str,
    sql: &'a str,
    expectation: &'a str,
}

impl<'a> Step<'a> {
    fn parse(text: &'a str) -> Self {
        let split = |text: &'a str, mark: &str| text.split_once(mark).unwrap_or((text, ""));
        let (text, expectation) = split(text, " --> ");
        let (text, sql) = split(text, ": ");
        let (text, id) = split(text, "#");
        let (user, route) = split(text, "@");
        Self {
            user,
            route,
            id,
            sql,
            expectation,
        }
    }

    fn accepts(&self, response: &Value) -> bool {
        let text = response.to_string();
        if text.contains("INTERNAL_ERROR")
            || text.contains("SECRET") != self.expectation.contains("SECRET")
        {
            return false;
        }
        if let Some(parts) = self.expectation.strip_prefix("error:") {
            let error = &response["error"];
            return error.is_object()
                && parts
                    .split('&')
                    .all(|part| error.to_string().contains(part.trim()));
        }
        let mut results = response["results"].as_array().into_iter().flatten();
        let notices = (results.clone()).filter_map(|result| result["notices"].as_array());
        let notices = Vec::from_iter(notices.flatten().map(Value::to_string));
        if self.expectation == "no notice" {
            return response["status"] == "success" && notices.is_empty();
        }
        if let Some(parts) = self.expectation.strip_prefix("notice:") {
            let mut parts = parts.split('&');
            return notices.len() == 1 && parts.all(|part| notices[0].contains(part.trim()));
        }
        let rows = results
            .rfind(|result| result["schema"].is_array())
            .map(|result| &result["rows"]);
        matches!(response["status"].as_str(), Some("success" | "committed"))
            && (self.expectation.is_empty() || rows == Some(&self.expectation.parse().unwrap()))
    }
}

/// Returns the first line number and the text of each step.
fn split_steps(script: &str) -> Vec<(usize, String)> {
    let mut steps = Vec::<(usize, String)>::new();
    for (line, number) in script.lines().zip(1..) {
        if line.starts_with(' ') {
            steps.last_mut().unwrap().1.extend(["\n", line]);
        } else if !line.is_empty() && !line.starts_with('#') {
            steps.push((number, line.to_owned()));
        }
    }
    steps
}
