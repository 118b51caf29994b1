//! Simulates thousands of subscribers on one thread. They connect, authenticate, subscribe and count the changes that
//! they receive.
//!
//! This module is the scenarios' interface: it sends commands to the thread in `event_loop` and returns the results.

mod connection;
mod event_loop;

use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::json;
use tokio::sync::{Notify, oneshot};

use crate::Failure;

/// Timeout for one step, generous enough for any machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// Builds a subscribe message from the socket's index and the subscription's index on that socket.
pub type MakeMessage = Arc<dyn Fn(usize, usize) -> String + Send + Sync>;

/// The server, credentials and subscriptions for a set of sockets.
#[derive(Clone)]
pub struct SubscriberScript {
    pub port: u16,
    /// `Authorization` values for the upgrade requests, used round-robin.
    pub authorizations: Arc<[String]>,
    /// Number of subscriptions to start on each socket.
    pub subscriptions: usize,
    pub message: MakeMessage,
}

/// The initial rows that a subscription asks for.
#[derive(Clone, Copy, Debug)]
pub enum Start {
    All,
    Nothing,
    After(u64),
}

/// Builds a `subscribe` message. A subscription with the id `k<number>` must only receive rows whose marker has that
/// number as its target.
pub fn subscribe(id: &str, sql: &str, start: Start) -> String {
    let options = match start {
        Start::All => json!({}),
        Start::Nothing => json!({"last_rows": 0}),
        Start::After(seq) => json!({"from": seq}),
    };
    json!({"type": "subscribe", "subscription": {"id": id, "sql": sql, "options": options}})
        .to_string()
}

/// The result of opening sockets or of adding subscriptions to them.
pub struct OpenResult {
    pub elapsed: Duration,
    /// Time from each socket's first step until its last initial row, in µs.
    pub each: Histogram<u64>,
    /// Total number of initial rows.
    pub rows: u64,
    /// The lowest sequence number that any subscription has reached.
    pub last_seq: u64,
    /// The bytes that the server sent to the first socket: the handshake, and the response to its subscription.
    pub responses: [Vec<u8>; 2],
}

/// The messages received since the last call to `take`.
pub struct ReceivedChanges {
    /// Number of changes per socket.
    pub changes: Vec<u32>,
    /// Time from the marker's send time until arrival, in µs.
    pub latency: Histogram<u64>,
    pub pings: u64,
    /// The frame of the first change.
    pub sample: Vec<u8>,
}

impl ReceivedChanges {
    pub fn total(&self) -> u64 {
        self.changes.iter().map(|changes| u64::from(*changes)).sum()
    }

    /// Checks that every socket received the `expected` number of changes.
    pub fn check(&self, expected: impl Fn(usize) -> u64) -> Result<(), Failure> {
        for (socket, changes) in self.changes.iter().enumerate() {
            let expected = expected(socket);
            if u64::from(*changes) != expected {
                let text =
                    format!("socket {socket} received {changes} changes, expected {expected}");
                return Err(text.into());
            }
        }
        Ok(())
    }
}

/// The sockets on which a task runs its script.
#[derive(Clone, Copy)]
enum TaskKind {
    /// Open additional sockets.
    Open { sockets: usize },
    /// Add subscriptions to every open socket.
    Subscribe,
}

/// A command to the subscriber thread.
enum Command {
    /// Run a script on at most this many sockets concurrently.
    Begin(TaskKind, SubscriberScript, usize, Reply<OpenResult>),
    Take(Reply<ReceivedChanges>),
    Close(Reply<()>),
}

type Reply<T> = oneshot::Sender<Result<T, Failure>>;

/// The subscriber thread's progress, which the scenario waits on.
struct Progress {
    arrived: AtomicU64,
    awaited: AtomicU64,
    last_ns: AtomicU64,
    failure: Mutex<Option<String>>,
    notify: Notify,
}

impl Progress {
    fn change(&self, now_ns: u64) {
        self.last_ns.store(now_ns, Ordering::Relaxed);
        let arrived = self.arrived.load(Ordering::Relaxed) + 1;
        // Each side stores its own counter before it loads the other's, so at least one of them sees that the target
        // has been reached.
        self.arrived.store(arrived, Ordering::SeqCst);
        if arrived == self.awaited.load(Ordering::SeqCst) {
            self.notify.notify_one();
        }
    }

    fn fail(&self, failure: &str) {
        let mut known = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        known.get_or_insert_with(|| failure.to_owned());
        self.notify.notify_one();
    }

    fn check(&self) -> Result<(), Failure> {
        let failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        failure.clone().map_or(Ok(()), |text| Err(text.into()))
    }
}

/// A handle to the subscriber thread and its sockets.
pub struct SubscriberPool {
    /// The command channel, which is `None` during shutdown.
    commands: Option<mpsc::Sender<Command>>,
    wake: UnixStream,
    progress: Arc<Progress>,
    thread: Option<JoinHandle<()>>,
}

impl SubscriberPool {
    pub fn start() -> Result<Self, Failure> {
        let (wake, woken) = UnixStream::pair()?;
        let (commands, receiver) = mpsc::channel();
        let progress = Arc::new(Progress {
            arrived: AtomicU64::new(0),
            awaited: AtomicU64::new(u64::MAX),
            last_ns: AtomicU64::new(0),
            failure: Mutex::new(None),
            notify: Notify::new(),
        });
        let mut thread = event_loop::EventLoop::new(woken, receiver, Arc::clone(&progress))?;
        let failed = Arc::clone(&progress);
        let thread = std::thread::Builder::new()
            .name("swarm".to_owned())
            .spawn(move || {
                if let Err(failure) = thread.run() {
                    failed.fail(&failure.to_string());
                }
            })?;
        Ok(Self {
            commands: Some(commands),
            wake,
            progress,
            thread: Some(thread),
        })
    }

    /// Opens sockets, at most `pending_max` concurrently, and waits until all are live.
    pub async fn open(
        &self,
        script: &SubscriberScript,
        sockets: usize,
        pending_max: usize,
    ) -> Result<OpenResult, Failure> {
        let kind = TaskKind::Open { sockets };
        self.command(|reply| Command::Begin(kind, script.clone(), pending_max, reply))
            .await
    }

    /// Starts the script's subscriptions on every socket, on at most `pending_max` sockets concurrently.
    pub async fn subscribe(
        &self,
        script: &SubscriberScript,
        pending_max: usize,
    ) -> Result<OpenResult, Failure> {
        let kind = TaskKind::Subscribe;
        self.command(|reply| Command::Begin(kind, script.clone(), pending_max, reply))
            .await
    }

    /// Returns the messages received since the last call.
    pub async fn take(&self) -> Result<ReceivedChanges, Failure> {
        self.command(Command::Take).await
    }

    /// Closes every socket.
    pub async fn close(&self) -> Result<(), Failure> {
        self.command(Command::Close).await
    }

    /// Sets how many more changes `wait_for_expected` waits for.
    pub fn expect(&self, changes: u64) {
        self.expect_until(self.arrived() + changes);
    }

    /// Sets the total number of changes that `wait_for_expected` waits for.
    pub fn expect_until(&self, changes: u64) {
        self.progress.awaited.store(changes, Ordering::SeqCst);
    }

    /// Returns the total number of changes received.
    pub fn arrived(&self) -> u64 {
        self.progress.arrived.load(Ordering::SeqCst)
    }

    /// Waits until the expected changes have arrived, and returns the arrival time of the last one.
    pub async fn wait_for_expected(&self) -> Result<u64, Failure> {
        loop {
            self.progress.check()?;
            let (arrived, awaited) = (
                self.progress.arrived.load(Ordering::SeqCst),
                self.progress.awaited.load(Ordering::SeqCst),
            );
            if arrived >= awaited {
                return Ok(self.progress.last_ns.load(Ordering::SeqCst));
            }
            tokio::time::timeout(STEP_TIMEOUT, self.progress.notify.notified())
                .await
                .map_err(|_| format!("timed out after receiving {arrived} of {awaited} changes"))?;
        }
    }

    async fn command<T>(&self, make: impl FnOnce(Reply<T>) -> Command) -> Result<T, Failure> {
        self.progress.check()?;
        let (reply, response) = oneshot::channel();
        let commands = self.commands.as_ref().ok_or("the subscribers stopped")?;
        commands.send(make(reply))?;
        (&self.wake).write_all(&[1])?;
        match tokio::time::timeout(STEP_TIMEOUT, response).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) => self
                .progress
                .check()
                .and(Err("the subscribers stopped".into())),
            Err(_) => Err("timed out waiting for the subscribers".into()),
        }
    }
}

impl Drop for SubscriberPool {
    fn drop(&mut self) {
        drop(self.commands.take());
        let _ = (&self.wake).write_all(&[1]);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
