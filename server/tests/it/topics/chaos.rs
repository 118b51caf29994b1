//! Kills workers and the server at random while many users write. No message may be lost, and each user's messages must
//! arrive in order.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use kalam_link::{Auth, Client, Event};
use kalam_testkit::by_form;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use super::{POLL, SETUP};
use crate::harness::{ServerProcess, Session, poll_pause};
use crate::text_generator::SeededRng;

const WRITERS: u64 = 16;
const WORKERS: u64 = 4;
const ROWS_PER_STATEMENT: u64 = 5;
/// One in this many handler calls fails.
const FAILING: u64 = 500;

/// The scale of the test.
#[derive(Clone, Copy)]
struct Size {
    users: u64,
    changes_per_user: u64,
    server_kills: u64,
    /// The maximum number of messages handled between two worker kills.
    worker_life: u64,
}

fn size() -> Size {
    Size {
        users: by_form(32, 200, 1_000),
        changes_per_user: by_form(20, 50, 100),
        server_kills: by_form(2, 4, 10),
        worker_life: by_form(60, 200, 1_000),
    }
}

/// The record of the messages that all workers have handled.
#[derive(Default)]
struct Ledger {
    /// The id that each user's next new message must have.
    next: Mutex<BTreeMap<String, u64>>,
    handled: AtomicU64,
    repeated: AtomicU64,
    out_of_order: Mutex<Vec<Event>>,
}

impl Ledger {
    fn record(&self, event: Event) {
        let id = event.row["id"].as_u64().unwrap();
        let mut users = self.next.lock().unwrap();
        let next = users.entry(event.user.to_string()).or_default();
        if id == *next {
            *next += 1;
            self.handled.fetch_add(1, Ordering::Relaxed);
        } else if id < *next {
            self.repeated.fetch_add(1, Ordering::Relaxed);
        } else {
            self.out_of_order.lock().unwrap().push(event);
        }
    }
}

struct Worker {
    client: Client,
    task: JoinHandle<Result<(), kalam_link::Error>>,
}

impl Worker {
    fn start(server: &ServerProcess, ledger: &Arc<Ledger>, seed: u64) -> Self {
        let builder = Client::builder(server.url()).auth(Auth::jwt(server.token()));
        let client = builder.build().unwrap();
        let (ledger, mut rng) = (Arc::clone(ledger), SeededRng::seeded(seed));
        let handler = move |event| {
            let ledger = Arc::clone(&ledger);
            let (yields, fails) = (rng.below(4), rng.below(FAILING) == 0);
            async move {
                for _ in 0..yields {
                    poll_pause().await;
                }
                if fails {
                    return Err("by chance");
                }
                ledger.record(event);
                Ok(())
            }
        };
        let task = tokio::spawn(client.consume("ai.news", "g").run(handler));
        Self { client, task }
    }

    /// Aborts the worker at an arbitrary point, without notifying the server.
    async fn kill(self) {
        self.task.abort();
        let outcome = self.task.await;
        assert!(
            outcome.as_ref().is_err_and(|error| error.is_cancelled()),
            "{outcome:?}"
        );
        self.client.break_connection();
        self.client.close().await;
    }
}

/// Retries each statement until it gets a response, across server restarts.
async fn write(mut sessions: watch::Receiver<Session>, writer: u64, size: Size) {
    for first in (0..size.changes_per_user).step_by(ROWS_PER_STATEMENT as usize) {
        let rows = (first..first + ROWS_PER_STATEMENT).map(|id| format!("({id}, 'text')"));
        let rows = Vec::from_iter(rows).join(", ");
        for user in (writer..size.users).step_by(WRITERS as usize) {
            let sql = format!(
                "EXECUTE AS USER 'u{user}' (INSERT INTO ai.notes VALUES {rows} ON CONFLICT DO NOTHING)"
            );
            loop {
                let session = sessions.borrow_and_update().clone();
                match session.try_sql(&sql, Value::Null).await {
                    Some(response) => {
                        break assert_eq!(response["status"], "success", "{response}");
                    }
                    None => sessions.changed().await.unwrap(),
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i17_no_message_is_lost_or_reordered_when_workers_and_server_are_killed() {
    let size = size();
    let total = size.users * size.changes_per_user;
    let mut server = ServerProcess::start(&[]).await;
    server.sql_ok(SETUP).await;
    let users = (0..size.users).map(|user| format!("CREATE USER 'u{user}' WITH INTERNAL;"));
    server.sql_ok(&String::from_iter(users)).await;
    let (sessions, session) = watch::channel(server.session());
    let writers = JoinSet::from_iter((0..WRITERS).map(|n| write(session.clone(), n, size)));

    let (ledger, mut rng) = (Arc::new(Ledger::default()), SeededRng::seeded(17));
    let (mut workers, mut worker_kills, mut server_kills) = (Vec::new(), 0, 0);
    let mut handled = 0;
    while handled < total {
        while (workers.len() as u64) < WORKERS {
            workers.push(Worker::start(&server, &ledger, rng.next()));
        }
        let target = total.min(handled + 1 + rng.below(size.worker_life));
        while handled < target && !workers.iter().all(|worker| worker.task.is_finished()) {
            tokio::time::sleep(POLL).await;
            assert_eq!(*ledger.out_of_order.lock().unwrap(), []);
            handled = ledger.handled.load(Ordering::Relaxed);
        }
        if server_kills
            < size
                .server_kills
                .min(handled * (size.server_kills + 1) / total)
        {
            server.kill();
            server_kills += 1;
            // The restarted server has a different port.
            for worker in workers.drain(..) {
                worker.kill().await;
            }
            server = server.start_again().await;
            sessions.send_replace(server.session());
        } else {
            let victim = rng.below(WORKERS) as usize;
            workers.swap_remove(victim).kill().await;
            worker_kills += 1;
        }
    }
    writers.join_all().await;
    workers.push(Worker::start(&server, &ledger, rng.next()));
    let state = "SELECT messages, lag, missed FROM system.topics";
    while server.sql_ok(state).await["results"][0]["rows"][0][1] != "0" {
        tokio::time::sleep(POLL).await;
    }
    let rows = &server.sql_ok(state).await["results"][0]["rows"];
    assert_eq!(*rows, json!([[total.to_string(), "0", "0"]]));
    assert_eq!(*ledger.out_of_order.lock().unwrap(), []);
    assert!(server_kills > 0 && worker_kills > 0);
    let repeated = ledger.repeated.load(Ordering::Relaxed);
    println!(
        "{total} messages, {repeated} repeated; {worker_kills} workers and {server_kills} servers killed"
    );
    server.stop().await;
}
