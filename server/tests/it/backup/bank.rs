//! A workload of transfers between accounts, during flushes and compactions, and the checks of a restored bank.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::{failure, rows};
use crate::harness::{Session, USER_PASSWORD, eventually, login};

const ACCOUNTS: u64 = 200;
const OPENING_BALANCE: u64 = 1_000;

/// Creates the bank. Its accounts and Ann's letters are flushed to `storage`, and its transfers to `local`.
pub async fn open(session: &Session, storage: &str) {
    let sql = format!(
        "CREATE SHARED TABLE accounts (id INT PRIMARY KEY, name TEXT, balance INT) WITH (STORAGE_ID = '{storage}');
         CREATE UNIQUE INDEX account_names ON accounts (name) INCLUDE (balance);
         CREATE POLICY first ON accounts FOR SELECT USING (id = 1);
         CREATE SHARED TABLE transfers (id INT PRIMARY KEY, payer INT, payee INT);
         CREATE TOPIC payments; ALTER TOPIC payments ADD SOURCE transfers ON INSERT;
         CREATE USER TABLE letters (id INT PRIMARY KEY) WITH (USE_USER_STORAGE = true);
         CREATE USER 'Ann' WITH PASSWORD '{USER_PASSWORD}' ROLE 'user'; ALTER USER 'Ann' SET STORAGE {storage};
         EXECUTE AS USER 'Ann' (INSERT INTO letters VALUES (7));
         INSERT INTO accounts SELECT value, concat('account ', value), {OPENING_BALANCE}
           FROM generate_series(1, {ACCOUNTS});
         STORAGE FLUSH ALL"
    );
    rows(session, &sql).await;
}

/// The tasks that transfer money, flush and compact.
pub struct Workload {
    state: Arc<Progress>,
    tasks: [JoinHandle<()>; 2],
}

#[derive(Default)]
struct Progress {
    is_stopped: AtomicBool,
    transfers: AtomicU64,
    jobs: AtomicU64,
}

impl Workload {
    pub fn start(session: &Session) -> Self {
        let state = Arc::<Progress>::default();
        let tasks = [
            tokio::spawn(transfer(session.clone(), Arc::clone(&state))),
            tokio::spawn(flush_and_compact(session.clone(), Arc::clone(&state))),
        ];
        Self { state, tasks }
    }

    /// Waits for further transfers and another flush or compaction. Returns the number of acknowledged transfers.
    pub async fn advance(&self) -> u64 {
        let read = || [&self.state.transfers, &self.state.jobs].map(|n| n.load(Ordering::SeqCst));
        let before = read();
        eventually("the workload to advance", async || {
            let now = read();
            (now[0] > before[0] + 2 && now[1] > before[1]).then_some(now[0])
        })
        .await
    }

    pub async fn stop(self) {
        self.state.is_stopped.store(true, Ordering::SeqCst);
        for task in self.tasks {
            task.await.unwrap();
        }
    }
}

async fn transfer(session: Session, state: Arc<Progress>) {
    while !state.is_stopped.load(Ordering::SeqCst) {
        let id = state.transfers.load(Ordering::SeqCst);
        let (payer, payee) = (id * 7 % ACCOUNTS + 1, (id * 7 + 31) % ACCOUNTS + 1);
        let sql = format!(
            "BEGIN;
             UPDATE accounts SET balance = balance - 1 WHERE id = {payer};
             UPDATE accounts SET balance = balance + 1 WHERE id = {payee};
             INSERT INTO transfers VALUES ({id}, {payer}, {payee});
             COMMIT"
        );
        rows(&session, &sql).await;
        state.transfers.fetch_add(1, Ordering::SeqCst);
    }
}

async fn flush_and_compact(session: Session, state: Arc<Progress>) {
    let jobs = [
        "STORAGE FLUSH ALL",
        "STORAGE FLUSH ALL",
        "STORAGE COMPACT ALL",
    ];
    for sql in jobs.into_iter().cycle() {
        if state.is_stopped.load(Ordering::SeqCst) {
            return;
        }
        rows(&session, sql).await;
        state.jobs.fetch_add(1, Ordering::SeqCst);
    }
}

/// Checks that the bank is in the state of one commit, and has at least the `acknowledged` transfers.
pub async fn check(session: &Session, acknowledged: u64) {
    let transfers = rows(
        session,
        "SELECT id, payer, payee FROM transfers ORDER BY id",
    )
    .await;
    let transfers: Vec<[usize; 3]> = serde_json::from_value(transfers).unwrap();
    assert!(transfers.len() as u64 >= acknowledged);
    let mut balances = vec![OPENING_BALANCE; ACCOUNTS as usize];
    for (position, &[id, payer, payee]) in transfers.iter().enumerate() {
        assert_eq!(id, position);
        balances[payer - 1] -= 1;
        balances[payee - 1] += 1;
    }
    let expected: Value = balances.iter().map(|balance| json!([balance])).collect();
    assert_eq!(
        rows(session, "SELECT balance FROM accounts ORDER BY id").await,
        expected
    );

    let by_name = "SELECT id FROM accounts WHERE name = 'account 5'";
    assert_eq!(rows(session, by_name).await, json!([[5]]));
    let duplicate = "INSERT INTO accounts VALUES (0, 'account 5', 0)";
    failure(session, duplicate, "CONSTRAINT_VIOLATION").await;

    let from_last = format!(
        "CONSUME FROM payments FROM {} LIMIT 10",
        transfers.len() - 1
    );
    assert_eq!(rows(session, &from_last).await.as_array().unwrap().len(), 1);

    let token = login(&session.client, &session.url, "Ann", USER_PASSWORD).await;
    let ann = Session {
        token,
        ..session.clone()
    };
    assert_eq!(rows(&ann, "SELECT id FROM accounts").await, json!([[1]]));
    assert_eq!(rows(&ann, "SELECT id FROM letters").await, json!([[7]]));
}
