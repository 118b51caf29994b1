//! K1: a webhook sink and a bare HTTP client send the same bodies to the same receiver, with the same concurrency.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::{get, post};
use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::TopicServer;
use crate::Failure;
use crate::create_accounts::Accounts;
use crate::http_client::Client;
use crate::load_generator::{LoadClient, generate_load};
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::table_setup::{load_rows, message};

const USERS: u64 = 1_000;
const CONCURRENCY: usize = 16;
const SECRET: &str = "TheBenchmarkSignsWithThisKey0000";

/// The state of a receiver that does no work.
#[derive(Default)]
struct Receiver {
    requests: AtomicU64,
    first_body: OnceLock<Bytes>,
}

/// A connection that posts one body again and again.
struct BareClient(Client, Bytes);

impl LoadClient for BareClient {
    async fn operate(&mut self, _: u64) -> Result<(), Failure> {
        self.0.send("POST", "/", self.1.clone()).await.map(drop)
    }
}

pub(super) async fn run(plan: &RunPlan) -> Result<(), Failure> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let receiver = Arc::<Receiver>::default();
    let mut serving = JoinSet::new();
    let port = listener.local_addr()?.port();
    let routes = Router::new()
        .route("/", post(receive))
        .route("/health", get(()))
        .with_state(Arc::clone(&receiver));
    serving.spawn(axum::serve(listener, routes).into_future());

    let mut topic = TopicServer::start(plan, "sync").await?;
    let mut writer = Client::connect(topic.server.port).await?;
    let rows_per_user = plan.rows.div_ceil(USERS);
    for authorization in Accounts::from_root(&topic.root)?
        .create(&mut topic.root, USERS as usize)
        .await?
    {
        writer.authorize(&authorization);
        load_rows(&mut writer, "bench.messages", rows_per_user, message).await?;
    }
    topic.server.wait_until_idle().await?;
    let create = format!("CREATE SINK bench.hook FROM TOPIC bench.changes TO WEBHOOK 'http://127.0.0.1:{port}'
        WITH (SECRET = '{SECRET}', ALLOW_HTTP = true, START = 'earliest', CONCURRENCY = {CONCURRENCY})");
    let backlog = Measurement::new("K1", "webhook sink, backlog");
    let sink = topic.drain(&create, USERS * rows_per_user, backlog).await?;
    if receiver.requests.load(Ordering::Relaxed) != USERS * rows_per_user {
        return Err("the receiver did not get each message once".into());
    }

    let body = receiver
        .first_body
        .get()
        .ok_or("the receiver has no body")?;
    let mut clients = Vec::new();
    for _ in 0..CONCURRENCY {
        clients.push(BareClient(Client::connect(port).await?, body.clone()));
    }
    let bare = generate_load(plan, clients, 0, &|| Ok(Duration::ZERO)).await?;
    let ratio = sink.per_second.unwrap_or_default() / bare.per_second();
    plan.record(sink.metric("rate / bare client", ratio));
    plan.record(bare.measurement("K1", "bare client").into_reference());
    topic.record_idle(plan, "K1", "idle webhook sink").await
}

async fn receive(State(receiver): State<Arc<Receiver>>, body: Bytes) {
    receiver.requests.fetch_add(1, Ordering::Relaxed);
    receiver.first_body.get_or_init(|| body);
}
