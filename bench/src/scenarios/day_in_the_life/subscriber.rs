//! The online users of X2. Each has a socket, checks every row that it receives, and reconnects at a fixed interval.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use kalam_cli_common::bench_args::Activity;
use kalam_link_core::codec::DeltaDecoder;
use kalam_link_core::session::HeartbeatOptions;
use serde_json::{Value as Json, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Scale;
use super::latencies::Latencies;
use crate::Failure;
use crate::create_accounts::Accounts;
use crate::row_marker::{Marker, now_ns};
use crate::websocket_client::Socket;

/// The number of sockets that connect concurrently at the start.
const CONNECTING_MAX: usize = 64;

/// A user is offline for one part in this many, and misses the messages of that time.
const OFFLINE_SHARE: u32 = 100;

/// The totals of all subscribers.
pub(super) struct Deliveries {
    /// The number of writes that have reached their subscribers.
    pub count: AtomicU64,
    pub reconnects: AtomicU64,
    /// The longest time that a reconnect has taken to resume all its subscriptions, in µs.
    pub slowest_resume: AtomicU64,
    /// The time from the planned start of each message to its live delivery.
    pub latency: Latencies,
}

impl Deliveries {
    pub fn new() -> Result<Self, Failure> {
        Ok(Self {
            count: AtomicU64::new(0),
            reconnects: AtomicU64::new(0),
            slowest_resume: AtomicU64::new(0),
            latency: Latencies::new()?,
        })
    }
}

/// Connects all users, and returns their tasks, which end only with a failure.
pub(super) async fn start_all(
    port: u16,
    accounts: &Accounts,
    scale: Scale,
    deliveries: &Arc<Deliveries>,
) -> Result<JoinSet<Failure>, Failure> {
    let connect = async |user: usize| {
        let mut subscriber = Subscriber {
            port,
            authorization: accounts.authorization_of(user)?,
            subscriptions: vec![Subscription::default(); scale.conversations + 1],
            deliveries: Arc::clone(deliveries),
        };
        let connection = subscriber.connect().await?;
        Ok::<_, Failure>((user, subscriber, connection))
    };
    let mut connected = stream::iter(0..scale.online)
        .map(&connect)
        .buffer_unordered(CONNECTING_MAX);
    let (mut tasks, period) = (JoinSet::new(), scale.reconnect_interval);
    while let Some((user, subscriber, connection)) = connected.try_next().await? {
        let first_session = period.mul_f64((user + 1) as f64 / scale.online as f64);
        let first_session = scale
            .includes(Activity::Reconnects)
            .then_some(first_session);
        tasks.spawn(async move {
            let Err(failure) = subscriber.run(connection, first_session, period).await;
            Failure::from(format!("user{user}: {failure}"))
        });
    }
    Ok(tasks)
}

#[derive(Clone, Copy, Default)]
struct Subscription {
    resume_point: Option<u64>,
    /// The `number` of the last row.
    number: u64,
}

struct Connection {
    socket: Socket,
    deltas: DeltaDecoder,
    /// The number of subscriptions that have not received their last batch.
    loading: usize,
}

impl Connection {
    /// Waits for the next message. Like the SDKs, it pings an idle server, which then reports its progress.
    async fn receive(&mut self) -> Result<Vec<u8>, Failure> {
        let idle = Duration::from_millis(HeartbeatOptions::default().idle_ms);
        loop {
            match timeout(idle, self.socket.receive()).await {
                Ok(message) => return message,
                Err(_) => self.socket.enqueue_message(r#"{"type":"ping"}"#),
            }
        }
    }
}

struct Subscriber {
    port: u16,
    authorization: String,
    /// The subscription to each conversation, and then the one to the answers. An index is the subscription's id.
    subscriptions: Vec<Subscription>,
    deliveries: Arc<Deliveries>,
}

impl Subscriber {
    async fn run(
        mut self,
        mut connection: Connection,
        first_session: Option<Duration>,
        period: Duration,
    ) -> Result<Infallible, Failure> {
        let Some(first_session) = first_session else {
            loop {
                let message = connection.receive().await?;
                self.handle(&mut connection, &message).await?;
            }
        };
        let mut session_end = Instant::now() + first_session;
        loop {
            while let Ok(message) = timeout_at(session_end, connection.receive()).await {
                self.handle(&mut connection, &message?).await?;
            }
            drop(connection);
            sleep(period / OFFLINE_SHARE).await;
            let started = Instant::now();
            connection = self.connect().await?;
            let micros = u64::try_from(started.elapsed().as_micros())?;
            self.deliveries
                .slowest_resume
                .fetch_max(micros, Ordering::Relaxed);
            self.deliveries.reconnects.fetch_add(1, Ordering::Relaxed);
            session_end = started + period;
        }
    }

    fn is_for_answers(&self, id: usize) -> bool {
        id + 1 == self.subscriptions.len()
    }

    /// Opens a socket, and waits until all subscriptions are live.
    async fn connect(&mut self) -> Result<Connection, Failure> {
        let mut socket = Socket::connect(self.port, &self.authorization).await?;
        socket.keeps_progress = true;
        for (id, subscription) in self.subscriptions.iter().enumerate() {
            let (sql, params) = if self.is_for_answers(id) {
                ("SELECT * FROM day.answers", json!([]))
            } else {
                (
                    "SELECT * FROM day.messages WHERE conversation = $1",
                    json!([id]),
                )
            };
            let options = json!({"last_rows": 0, "from": subscription.resume_point});
            let subscription =
                json!({"id": id.to_string(), "sql": sql, "params": params, "options": options});
            socket.enqueue_message(
                &json!({"type": "subscribe", "subscription": subscription}).to_string(),
            );
        }
        socket.flush().await?;
        let mut connection = Connection {
            socket,
            deltas: DeltaDecoder::default(),
            loading: self.subscriptions.len(),
        };
        while connection.loading > 0 {
            let message = connection.receive().await?;
            self.handle(&mut connection, &message).await?;
        }
        Ok(connection)
    }

    async fn handle(&mut self, connection: &mut Connection, bytes: &[u8]) -> Result<(), Failure> {
        let mut message: Json = serde_json::from_slice(bytes)?;
        if message["type"] == "delta" {
            message = json!(connection.deltas.decode(str::from_utf8(bytes)?)?);
        }
        let unexpected = || format!("unexpected message: {message}");
        if message["type"] == "pong" {
            return Ok(());
        }
        if message["type"] == "progress" {
            for (id, seq) in message["seqs"].as_object().ok_or_else(unexpected)? {
                self.subscriptions[id.parse::<usize>()?].resume_point =
                    Some(seq.as_u64().ok_or_else(unexpected)?);
            }
            return Ok(());
        }
        let id: usize = message["subscription_id"]
            .as_str()
            .ok_or_else(unexpected)?
            .parse()?;
        let control = &message["batch_control"];
        let seq = match message["type"].as_str() {
            Some("change") => {
                if let Some(marker) = Marker::find(bytes) {
                    let latency = Duration::from_nanos(now_ns().saturating_sub(marker.sent_ns));
                    self.deliveries.latency.record(latency)?;
                }
                &message["seq"]
            }
            Some("subscription_ack") if control["has_more"] == true => return Ok(()),
            Some("subscription_ack" | "initial_data_batch") => &control["last_seq_id"],
            _ => return Err(unexpected().into()),
        };
        for row in message["rows"].as_array().into_iter().flatten() {
            self.check_row(id, row)?;
        }
        self.subscriptions[id].resume_point = Some(seq.as_u64().ok_or_else(unexpected)?);
        if control["has_more"] == true {
            let request = json!({"type": "next_batch", "subscription_id": id.to_string()});
            connection.socket.enqueue_message(&request.to_string());
            connection.socket.flush().await?;
        } else if control["has_more"] == false {
            connection.loading -= 1;
        }
        Ok(())
    }

    /// Each message must follow the previous one. An answer can skip versions, because a resume sends only the latest one.
    fn check_row(&mut self, id: usize, row: &Json) -> Result<(), Failure> {
        let (last, number) = (
            self.subscriptions[id].number,
            row["number"].as_u64().unwrap_or_default(),
        );
        let is_next = if self.is_for_answers(id) {
            number > last
        } else {
            number == last + 1 && row["conversation"] == id
        };
        if !is_next {
            return Err(format!("subscription {id} received {row} after number {last}").into());
        }
        self.subscriptions[id].number = number;
        self.deliveries
            .count
            .fetch_add(number - last, Ordering::Relaxed);
        Ok(())
    }
}
