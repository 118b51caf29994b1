//! The readers, subscribers and consumers of the model test. They may only see the state before or after a transaction.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use futures::{FutureExt as _, StreamExt as _};
use kalam_link::{Client, Live};
use serde_json::{Value, json};

use super::connection::{Connection, Failure, Outcome, compare, describe_beside, is_same, run};
use super::ending::{Ended, Fault};
use super::{Model, ROOT, USERS};
use crate::harness::poll_pause;
use crate::stress::Checked;
use crate::stress::database::until;
use crate::ws::test_client;

/// An index into [`Model::reads`], and the outcome of that read.
type Read = (usize, Outcome);

/// The outcomes of [`Model::reads`] in both states.
pub struct ExpectedReads<'a> {
    pub before: &'a [Outcome],
    pub after: &'a [Outcome],
}

impl ExpectedReads<'_> {
    /// Checks that consecutive reads saw the earlier state, and then the later one.
    pub fn check_reads(&self, model: &Model, reads: &[Read], fault: Fault) -> Checked {
        let mut first_later = None;
        for (index, outcome) in reads {
            if fault.is_outage() && outcome.as_ref().is_err_and(Failure::is_outage) {
                continue;
            }
            model.count("concurrent reads");
            if is_same(outcome, &self.after[*index]) {
                if !is_same(outcome, &self.before[*index]) {
                    first_later.get_or_insert(*index);
                }
            } else if !is_same(outcome, &self.before[*index]) {
                let read = self.describe(model, *index, outcome);
                return Err(format!("a concurrent read saw neither state: {read}"));
            } else if let Some(later) = first_later {
                return Err(format!(
                    "{:?} saw the later state, and then a read saw the earlier one: {}",
                    model.reads()[later],
                    self.describe(model, *index, outcome)
                ));
            }
        }
        Ok(())
    }

    /// Checks that all reads of a restored backup saw the same state.
    pub fn check_copy(&self, model: &Model, reads: &[Outcome]) -> Checked {
        let first_difference =
            |state: &[Outcome]| (0..reads.len()).find(|at| !is_same(&reads[*at], &state[*at]));
        match (first_difference(self.before), first_difference(self.after)) {
            (Some(one), Some(other)) => Err(format!(
                "a restored backup has neither state:\n{}\n{}",
                self.describe(model, one, &reads[one]),
                self.describe(model, other, &reads[other])
            )),
            _ => Ok(()),
        }
    }

    fn describe(&self, model: &Model, index: usize, outcome: &Outcome) -> String {
        let (before, after) = (&self.before[index], &self.after[index]);
        format!(
            "{:?}\n  result:   {}\n  before:   {}\n  result:   {}\n  after:    {}",
            model.reads()[index],
            describe_beside(outcome, before),
            describe_beside(before, outcome),
            describe_beside(outcome, after),
            describe_beside(after, outcome)
        )
    }
}

/// Repeats the concurrent reads, one at a time, on each node in turn.
#[derive(Default)]
pub struct Reader {
    is_stopped: Cell<bool>,
}

impl Reader {
    pub fn stop(&self) {
        self.is_stopped.set(true);
    }

    pub async fn read_until_stopped(&self, model: &Model) -> Vec<Read> {
        let (queries, addresses) = (model.reads(), &model.database.postgres);
        let (mut connections, mut reads) = (BTreeMap::new(), Vec::new());
        let mut turn = 0;
        while !self.is_stopped.get() {
            poll_pause().await;
            turn += 1;
            let (index, node) = (turn % queries.len(), turn % addresses.len());
            let (user, sql) = queries[index];
            let connection = match connections.remove(&(node, user)) {
                Some(connection) => Ok(connection),
                None => Connection::open(addresses[node], user, &model.tokens[user]).await,
            };
            let Ok(connection) = connection else {
                continue;
            };
            let outcome = connection.run(sql).await;
            if !outcome.as_ref().is_err_and(Failure::is_outage) {
                connections.insert((node, user), connection);
            }
            reads.push((index, outcome));
        }
        reads
    }
}

/// Checks that a user neither waits for the open transaction, nor sees its changes.
pub async fn read_beside_open_transaction(model: &Model, before: &[Outcome]) -> Checked {
    let reader = model.pick(&USERS);
    let connection = model.connect(reader).await?;
    for ((user, sql), expected) in model.reads().into_iter().zip(before) {
        if user == reader {
            compare(sql, &connection.run(sql).await, expected).map_err(|difference| {
                format!("for {user} beside the open transaction, {difference}")
            })?;
        }
    }
    Ok(())
}

/// A subscription for the duration of one transaction, whose every message is checked.
pub struct Subscription {
    client: test_client::Client,
    /// The index of the user, and of the query in [`Model::reads`].
    user: usize,
}

impl Subscription {
    pub async fn start(model: &Model) -> Self {
        let (user, url) = (
            model.below(USERS.len()),
            &model.database.urls[model.random_node()],
        );
        let mut client = test_client::Client::connect(url, "", None).await;
        client.authenticate(&model.tokens[USERS[user]]).await;
        client.subscribe("posts", model.reads()[user].1).await;
        Self { client, user }
    }

    pub async fn check(mut self, expected: &ExpectedReads<'_>, ended: &Ended) -> Checked {
        let states = [&expected.before[self.user], &expected.after[self.user]];
        let readable = BTreeSet::from_iter(states.into_iter().flatten().flatten());
        let (user, must_be_quiet) = (
            USERS[self.user],
            ended.reads.is_none() && !ended.fault.is_outage(),
        );
        self.client.send(json!({"type": "ping"})).await;
        while let Ok(message) = self.client.receive().await {
            if message["type"] == "pong" {
                break;
            }
            if must_be_quiet && message["subscription_id"] == "posts" {
                return Err(format!("a rollback has sent {user} a message: {message}"));
            }
            let rows = message["rows"].as_array().into_iter().flatten();
            let mut complete = rows.filter(|row| row["body"].is_string());
            if complete.any(|row| !readable.contains(&post(&row["id"], &row["body"]))) {
                return Err(format!(
                    "{user} may read only {readable:?} in the two states, but has received {message}"
                ));
            }
        }
        Ok(())
    }
}

fn post(id: &Value, body: &Value) -> String {
    format!("id={id} body={}", body.as_str().unwrap())
}

/// A live query of each user, which must survive all transactions of a seed.
pub struct Subscribers(Vec<(Client, Live)>);

impl Subscribers {
    pub async fn start(model: &Model) -> Checked<Self> {
        let mut all = Vec::new();
        for user in USERS {
            let client = model.database.connect(user, &model.tokens[user]).await;
            let live = client.live(model.reads()[0].1.to_owned(), &[]).await;
            all.push((client, live.map_err(|error| error.to_string())?));
        }
        Ok(Self(all))
    }

    /// Waits until each live query has PostgreSQL's rows.
    pub async fn verify(&mut self, model: &Model) -> Checked {
        for (user, (_, live)) in USERS.into_iter().zip(&mut self.0) {
            let mut expected = run(&model.postgres[user], model.reads()[0].1)
                .await
                .unwrap();
            expected.pop();
            until(async || {
                let error = live.next().now_or_never().flatten().and_then(Result::err);
                let rows = Vec::from_iter(
                    live.rows()
                        .iter()
                        .map(|row| post(&row.get("id").unwrap(), &row.get("body").unwrap())),
                );
                Ok(match error {
                    Some(error) => Err(format!("the live query of {user} failed: {error}")),
                    None if rows == expected => Ok(()),
                    None => {
                        return Err(format!(
                            "the live query of {user} has {rows:?} instead of {expected:?}"
                        ));
                    }
                })
            })
            .await??;
        }
        Ok(())
    }
}

/// Checks that the topic has one message for each committed event, and no other.
pub async fn verify_topic(model: &Model) -> Checked {
    let (database, sql) = (
        &model.database,
        "CONSUME FROM app.news FROM EARLIEST LIMIT 1000",
    );
    let events = "SELECT id FROM events ORDER BY id";
    let mut expected = run(&model.postgres[ROOT], events).await.unwrap();
    expected.pop();
    until(async || {
        let messages = database.rows(&database.root, sql).await?;
        let mut ids = Vec::from_iter(messages.as_array().unwrap().iter().map(|message| {
            let key: Value = message[3].as_str().map_or_else(
                || message[3].clone(),
                |key| serde_json::from_str(key).unwrap(),
            );
            format!("id={}", key["id"])
        }));
        ids.sort();
        match ids == expected {
            true => Ok(()),
            false => Err(format!("the topic has {ids:?} instead of {expected:?}")),
        }
    })
    .await
}
