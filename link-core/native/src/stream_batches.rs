//! Lets the streams of one client write on the same tick, and combines their appends into few requests.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep};

use crate::auth::Tokens;
use crate::error::Error;
use crate::http::Http;

const ROWS_MAX: usize = 512;

/// How long a batch waits for the other streams that its tick has woken.
const LINGER: Duration = Duration::from_millis(1);

/// A statement, and the Raft group of its rows if the server has named it.
pub(crate) type BatchKey = (Arc<str>, Option<u16>);

/// The parameters of a batch, or `None` once it has been sent.
type Rows = Arc<Mutex<Option<Vec<Vec<Json>>>>>;

type Sent = Result<Arc<Response>, Error>;

/// The ticks and the open batches of a client.
#[derive(Debug)]
pub(crate) struct StreamBatches {
    http: Arc<Http>,
    tokens: Arc<Tokens>,
    /// The latest tick of each interval, which may be in the future.
    ticks: Mutex<HashMap<Duration, Instant>>,
    open: Mutex<HashMap<BatchKey, Weak<Batch>>>,
}

/// One request. Each of its streams can drive it, so cancelling one does not affect the others.
struct Batch {
    rows: Rows,
    response: Shared<BoxFuture<'static, Sent>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Response {
    counts: Vec<Option<u64>>,
    groups: Vec<u16>,
}

impl StreamBatches {
    pub fn new(http: &Arc<Http>, tokens: &Arc<Tokens>) -> Self {
        Self {
            http: Arc::clone(http),
            tokens: Arc::clone(tokens),
            ticks: Mutex::default(),
            open: Mutex::default(),
        }
    }

    /// Returns the time of the next write, which is the current time if the client has been idle for `pause`.
    pub fn next_tick(&self, pause: Duration) -> Instant {
        // A longer pause could overflow an `Instant`.
        let pause = pause.min(Duration::from_hours(24 * 365));
        let (now, mut ticks) = (Instant::now(), lock(&self.ticks));
        ticks.retain(|pause, tick| *tick + *pause > now);
        let advance = |tick: &mut Instant| {
            if *tick <= now {
                *tick += pause;
            }
        };
        *ticks.entry(pause).and_modify(advance).or_insert(now)
    }

    /// Runs an idempotent statement in a batch, and returns its row count. Returns `None` if it must be sent alone.
    pub async fn run(&self, key: &mut BatchKey, params: &[Json]) -> Result<Option<u64>, Error> {
        // The first response may only name the group.
        for _ in 0..2 {
            let (batch, index) = self.join(key, params.to_vec());
            let response = batch.response.clone().await?;
            match response.groups.get(index) {
                Some(group) => key.1 = Some(*group),
                None => return Ok(response.counts.get(index).copied().flatten()),
            }
        }
        Ok(None)
    }

    /// Adds a row to a batch, and returns its position.
    fn join(&self, key: &BatchKey, params: Vec<Json>) -> (Arc<Batch>, usize) {
        let mut open = lock(&self.open);
        if let Some(batch) = open.get(key).and_then(Weak::upgrade) {
            let mut rows = lock(&batch.rows);
            if let Some(rows) = rows.as_mut().filter(|rows| rows.len() < ROWS_MAX) {
                rows.push(params);
                return (Arc::clone(&batch), rows.len() - 1);
            }
        }
        let rows = Arc::new(Mutex::new(Some(vec![params])));
        let (http, tokens) = (Arc::clone(&self.http), Arc::clone(&self.tokens));
        let response = send(http, tokens, Arc::clone(&key.0), Arc::clone(&rows))
            .boxed()
            .shared();
        let batch = Arc::new(Batch { rows, response });
        open.retain(|_, batch| batch.strong_count() > 0);
        open.insert(key.clone(), Arc::downgrade(&batch));
        (batch, 0)
    }
}

async fn send(http: Arc<Http>, tokens: Arc<Tokens>, sql: Arc<str>, rows: Rows) -> Sent {
    sleep(LINGER).await;
    let rows = lock(&rows).take().unwrap_or_default();
    if rows.len() == 1 {
        return Ok(Arc::default());
    }
    let body = json!({"sql": &*sql, "rows": rows}).to_string();
    let reply = http.post("/v1/api/sql/batch", &body, &tokens).await?;
    if reply.status != 200 {
        return Err(reply.failure("the batch has failed"));
    }
    reply.json::<Response>().map(Arc::new)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
