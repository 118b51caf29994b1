//! Tests the client against an in-process mock server. Each test scripts the server message by message, so nothing
//! depends on timing.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod credentials;
mod doc_examples;
mod failover;
mod files;
mod http;
mod live;
mod mock_server;
mod query_streams;
mod retry_rules;
mod slow_reader;
mod socket;
mod stream_into;
mod subscriptions;
mod tls;
mod transactions;

use std::collections::BTreeMap;

use kalam_link::{
    Auth, BackoffOptions, Client, ClientBuilder, Error, LiveRows, Subscription, SubscriptionEvent,
};

use futures::StreamExt as _;
use mock_server::Server;

/// Reconnects without a delay, so that no test waits.
const NO_BACKOFF: BackoffOptions = BackoffOptions {
    delay_first_ms: 0,
    delay_max_ms: 0,
    attempts_max: None,
};

fn builder(server: &Server) -> ClientBuilder {
    Client::builder(&server.url)
        .auth(Auth::jwt("token"))
        .backoff(NO_BACKOFF)
}

fn client(server: &Server) -> Client {
    builder(server).build().unwrap()
}

/// Returns a summary of the subscription's next item.
async fn next_summary(subscription: &mut Subscription) -> String {
    match subscription.next().await {
        None => "end".to_owned(),
        Some(Err(error)) => format!("error: {error}"),
        Some(Ok(event)) => summarize(&event),
    }
}

fn summarize(event: &SubscriptionEvent) -> String {
    match event {
        SubscriptionEvent::Acknowledged { load, .. } => format!("{load:?}").to_lowercase(),
        SubscriptionEvent::Batch { rows, .. } => format!("batch {}", rows.len()),
        SubscriptionEvent::Live => "live".to_owned(),
        SubscriptionEvent::Change(change) => match change.seq {
            Some(seq) => format!("change {seq}"),
            None => "change".to_owned(),
        },
        SubscriptionEvent::Resync { .. } => "resync".to_owned(),
        SubscriptionEvent::Offline => "offline".to_owned(),
        other => format!("{other:?}"),
    }
}

async fn next_summaries(subscription: &mut Subscription, times: usize) -> Vec<String> {
    let mut all = Vec::new();
    for _ in 0..times {
        all.push(next_summary(subscription).await);
    }
    all
}

/// The rows that a reader builds from events, keyed by `id`.
#[derive(Default)]
struct Replica(LiveRows);

impl Replica {
    /// Applies events until one has the summary `last`.
    async fn read_until(&mut self, subscription: &mut Subscription, last: &str) {
        loop {
            let event: Result<_, Error> = subscription.next().await.expect("the stream continues");
            let event = event.unwrap();
            let word = summarize(&event);
            self.0.apply(event, kalam_link::core::time::Millis(0));
            if word == last {
                return;
            }
        }
    }

    fn values(&self) -> BTreeMap<String, String> {
        self.0
            .rows()
            .map(|(_, row)| {
                let cell = |name| mock_server::text(&row.get(name).unwrap());
                (cell("id"), cell("value"))
            })
            .collect()
    }
}

fn values(expected: &[(&str, &str)]) -> BTreeMap<String, String> {
    expected
        .iter()
        .map(|(id, value)| ((*id).to_owned(), (*value).to_owned()))
        .collect()
}
