//! The application's handle to a connection. It holds no protocol state, and sends commands to the driver task instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kalam_link_core::http::failover::{Failover, Failure, Next};
use kalam_link_core::http::{HealthResponse, SqlRequest, SqlResponse, StatementDescription};
use kalam_link_core::ids::{Role, SubscriptionId, UserId};
use kalam_link_core::message::{self, Params, RowObject, SubscribeOptions, TRANSACTIONS_MAX};
use kalam_link_core::retry::Outcome;
use kalam_link_core::session::{
    CredentialsFailure, Delivery, NetworkHint, QueryId, SocketQuery, Subscribe,
};
use kalam_link_core::time::Millis;
use serde_json::Value as Json;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::accounts::Accounts;
use crate::agent_run::AgentRun;
use crate::auth::{Auth, ProviderError, Tokens};
use crate::builder::{ClientBuilder, SocketSettings};
use crate::driver::{Command, Driver, Parts, Signal, Signals};
use crate::error::Error;
use crate::files::Files;
use crate::http::{Http, accept, millis};
use crate::insert_arrow::ArrowInsert;
use crate::live::{Live, RowCache, RowCacheWriter};
use crate::outbox::{Outbox, OutboxView, invalid};
use crate::query_stream::{QueryStream, StreamFormat};
use crate::stream_batches::StreamBatches;
use crate::subscription::{Mailbox, MailboxWriter, Subscription};

// The capacity of the command channel. Callers wait while it is full.
const COMMANDS_MAX: usize = 64;

/// A connection to KalamDB.
///
/// Clones are cheap and share one WebSocket. The connection closes on [`close`](Self::close), or when all clones and
/// all of their [`Subscription`] and [`Live`] streams have been dropped.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
}

/// The state that all handles of one client share. Dropping it closes the command channel, which stops the driver.
#[derive(Debug)]
pub(crate) struct Shared {
    pub http: Arc<Http>,
    tokens: Arc<Tokens>,
    stream_batches: StreamBatches,
    outbox: Option<OutboxView>,
    commands: mpsc::Sender<Command>,
    pub signals: Arc<Signals>,
    link: watch::Receiver<Link>,
    settings: Arc<SocketSettings>,
    /// The last id assigned to a query, subscription or transaction.
    last_id: AtomicU64,
    transaction_slots: Arc<Semaphore>,
    runtime: Handle,
}

/// The state of a client's WebSocket connection. Watch it with [`Client::link`].
#[derive(Clone, Debug)]
pub enum Link {
    /// The WebSocket has not been needed yet, or has been closed.
    Offline,
    /// The WebSocket is being opened or authenticated.
    Connecting,
    /// The WebSocket is open and authenticated as `user`.
    Ready { user: UserId, role: Role },
    /// The connection was lost or could not be opened. The client will retry at `retry_at`.
    Waiting {
        error: Error,
        retry_at: Instant,
        /// The number of failures since the connection was last ready.
        failures: u32,
    },
    /// The client has stopped reconnecting. It starts again when the WebSocket is next used, or when a live query
    /// retries a provider's credentials.
    Failed { error: Error },
}

/// The transport that carries a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    /// One HTTP request per call.
    #[default]
    Http,
    /// The client's WebSocket, which avoids the overhead of an HTTP request. If the connection is lost, a request in
    /// flight fails unless it has a `request_id`, which a client with several servers adds to reads and writes.
    Socket,
}

impl Client {
    /// Returns a builder for a client of the server at `url`, which is an `http`, `https`, `ws` or `wss` URL.
    pub fn builder(url: impl Into<String>) -> ClientBuilder {
        ClientBuilder::new(url)
    }

    /// Creates a client with default settings and opens its WebSocket.
    pub async fn connect(url: impl Into<String>, auth: Auth) -> Result<Self, Error> {
        Self::builder(url).auth(auth).connect().await
    }

    pub(crate) fn start(
        http: Arc<Http>,
        parts: Parts,
        outbox: Option<OutboxView>,
        settings: Arc<SocketSettings>,
        runtime: &Handle,
    ) -> Self {
        let tokens = Arc::clone(&parts.tokens);
        let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
        let (sender, link) = watch::channel(Link::Offline);
        let signals = Arc::new(Signals::default());
        let driver = Driver::new(parts, receiver, Arc::clone(&signals), sender);
        // The task exits when the command channel closes, and `close` waits for that.
        runtime.spawn(driver.run());
        Self {
            shared: Arc::new(Shared {
                stream_batches: StreamBatches::new(&http, &tokens),
                http,
                tokens,
                outbox,
                commands,
                signals,
                link,
                settings,
                last_id: AtomicU64::new(0),
                transaction_slots: Arc::new(Semaphore::new(TRANSACTIONS_MAX)),
                runtime: runtime.clone(),
            }),
        }
    }

    /// Returns a client that is signed in as `user`, so that a service can subscribe to that user's rows.
    ///
    /// The account must have the role `user`. The new client requests user tokens with this client's credentials, and has
    /// its own WebSocket, because a cluster serves a socket on a node that stores its user's rows.
    pub fn connect_as(&self, user: impl Into<String>) -> Result<Self, Error> {
        let Shared {
            http,
            tokens,
            settings,
            runtime,
            ..
        } = &*self.shared;
        let source = Arc::new((Arc::clone(http), Arc::clone(tokens), user.into()));
        let auth = Auth::provider(move |_| {
            let source = Arc::clone(&source);
            async move {
                let (http, tokens, user) = &*source;
                let token = http.user_token(user, tokens).await;
                token.map_err(|error| match error.credentials_failure() {
                    CredentialsFailure::Temporary => ProviderError::Temporary(error.to_string()),
                    CredentialsFailure::Permanent => ProviderError::Permanent(error.to_string()),
                })
            }
        });
        let parts = settings.parts(&Tokens::new(auth, Arc::clone(http)))?;
        Ok(Self::start(
            Arc::clone(http),
            parts,
            None,
            Arc::clone(settings),
            runtime,
        ))
    }

    /// Signs in if necessary and returns the current access token, or `None` if the client has no credentials.
    pub async fn sign_in(&self) -> Result<Option<String>, Error> {
        self.shared.tokens.allow_password();
        let token = self.shared.tokens.current_or_fetch().await?;
        Ok(token.map(|token| token.as_str().to_owned()))
    }

    /// Returns the URL of the server that HTTP requests currently go to.
    #[must_use]
    pub fn address(&self) -> &str {
        self.shared.http.transport.address()
    }

    /// Returns the URLs of all servers, in the order in which they were added.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.shared.http.transport.addresses
    }

    /// Calls the server's health check, which needs no credentials.
    pub async fn health(&self) -> Result<HealthResponse, Error> {
        self.shared.http.health().await
    }

    /// Returns the types of a statement's parameters and result columns, without running it.
    pub async fn describe(
        &self,
        sql: &str,
        namespace: Option<&str>,
    ) -> Result<StatementDescription, Error> {
        let Shared { http, tokens, .. } = &*self.shared;
        let body = serde_json::json!({"sql": sql, "namespace_id": namespace}).to_string();
        http.post("/v1/api/sql/describe", &body, tokens)
            .await?
            .json()
    }

    /// Runs one SELECT and streams its result as bytes, without the usual limits on result size.
    ///
    /// A truncated response ends the stream with an error, so a stream that ends without one is complete.
    pub async fn query_stream(
        &self,
        request: SqlRequest,
        format: StreamFormat,
    ) -> Result<QueryStream, Error> {
        let Shared { http, tokens, .. } = &*self.shared;
        http.sql_stream(request, format, tokens).await
    }

    /// Returns a handle for signing up, and for managing the client's own account.
    #[must_use]
    pub fn accounts(&self) -> Accounts {
        Accounts {
            http: Arc::clone(&self.shared.http),
            tokens: Arc::clone(&self.shared.tokens),
        }
    }

    /// Requests an agent token for the Python package. `request` is the body of `/v1/api/agent/token`.
    #[doc(hidden)]
    pub async fn start_agent_run(&self, request: &Json) -> Result<AgentRun, Error> {
        AgentRun::start(&self.shared.http, &self.shared.tokens, request).await
    }

    /// Returns a handle for uploading and downloading a table's files. The names are case-sensitive and have no quotes.
    pub fn files(&self, namespace: impl Into<String>, table: impl Into<String>) -> Files {
        Files {
            http: Arc::clone(&self.shared.http),
            tokens: Arc::clone(&self.shared.tokens),
            namespace: namespace.into(),
            table: table.into(),
            user: None,
        }
    }

    /// Prepares a bulk insert of an Arrow IPC stream. The names are case-sensitive and have no quotes.
    pub fn insert_arrow(
        &self,
        namespace: impl Into<String>,
        table: impl Into<String>,
    ) -> ArrowInsert {
        ArrowInsert {
            http: Arc::clone(&self.shared.http),
            tokens: Arc::clone(&self.shared.tokens),
            namespace: namespace.into(),
            table: table.into(),
            user: None,
            request_id: None,
        }
    }

    /// Runs one or more statements over HTTP. `params` are the values of `$1`, `$2`, …
    pub async fn query(
        &self,
        sql: impl Into<String>,
        params: &[Json],
    ) -> Result<SqlResponse, Error> {
        self.request(request(sql, params), Transport::Http).await
    }

    /// Calls a function or procedure over HTTP, with a new request id. [`SqlRequest::call`] describes the parameters.
    pub async fn call(&self, routine: &str, arguments: Json) -> Result<SqlResponse, Error> {
        let mut request = SqlRequest::call(routine, arguments);
        request.request_id = Some(self.new_request_id());
        self.request(request, Transport::Http).await
    }

    /// Returns a request id that no other request has.
    #[must_use]
    pub fn new_request_id(&self) -> String {
        self.shared.http.new_request_id()
    }

    /// Like [`query`](Self::query), for a SELECT that may return data up to `max_staleness` old, at most a minute. A
    /// node of a cluster then does not have to contact the leader.
    pub async fn query_stale(
        &self,
        sql: impl Into<String>,
        params: &[Json],
        max_staleness: Duration,
    ) -> Result<SqlResponse, Error> {
        let Shared { http, tokens, .. } = &*self.shared;
        http.stale_sql(request(sql, params), max_staleness, tokens)
            .await
    }

    /// Like [`query`](Self::query), but over the WebSocket. See [`Transport::Socket`].
    pub async fn query_over_socket(
        &self,
        sql: impl Into<String>,
        params: &[Json],
    ) -> Result<SqlResponse, Error> {
        self.request(request(sql, params), Transport::Socket).await
    }

    /// Runs a request with full control over its default namespace, idempotency key and transport.
    pub async fn request(
        &self,
        request: SqlRequest,
        transport: Transport,
    ) -> Result<SqlResponse, Error> {
        match transport {
            Transport::Http => self.shared.http.sql(request, &self.shared.tokens).await,
            Transport::Socket => self.retry_over_socket(request).await,
        }
    }

    /// Runs a request over the WebSocket, and repeats it while the cluster is unavailable. The session moves to another
    /// server when the current one closes the WebSocket.
    async fn retry_over_socket(&self, mut request: SqlRequest) -> Result<SqlResponse, Error> {
        let servers = self.addresses().len();
        if servers == 1 {
            return self.request_over_socket(request, Duration::ZERO).await;
        }
        let repeat = self.shared.http.prepare_for_failover(&mut request);
        let (started, mut failover) =
            (Instant::now(), Failover::new(servers, 0, repeat, Millis(0)));
        loop {
            let result = self
                .request_over_socket(request.clone(), Duration::ZERO)
                .await;
            let failure = match &result {
                Err(Error::Server { error, completed }) => {
                    Failure::of_statement(error.code, completed.len())
                }
                _ => None,
            };
            let Some(failure) = failure else {
                let is_rejected = |error: &Error| error.outcome() == Outcome::NotApplied;
                return match failover.undecided() {
                    Some(Err(earlier)) if result.as_ref().is_err_and(is_rejected) => {
                        Err(Error::clone(earlier))
                    }
                    _ => result,
                };
            };
            match failover.fail(failure, result, Millis(millis(started.elapsed()))) {
                Next::Retry { pause_ms } => {
                    tokio::time::sleep(Duration::from_millis(pause_ms)).await
                }
                Next::GiveUp(result) => return result,
            }
        }
    }

    /// Runs a request over the WebSocket. `wait` extends the request timeout, for a statement that long-polls.
    pub(crate) async fn request_over_socket(
        &self,
        request: SqlRequest,
        wait: Duration,
    ) -> Result<SqlResponse, Error> {
        accept(self.send_query(request, None, wait).await?.into_response())
    }

    /// Sends a request of a transaction. The response may have an error status.
    pub(crate) async fn request_in(
        &self,
        transaction: u64,
        request: SqlRequest,
    ) -> Result<message::QueryResult, Error> {
        self.send_query(request, Some(transaction), Duration::ZERO)
            .await
    }

    async fn send_query(
        &self,
        request: SqlRequest,
        transaction: Option<u64>,
        wait: Duration,
    ) -> Result<message::QueryResult, Error> {
        let (reply, receiver) = oneshot::channel();
        let query = SocketQuery {
            id: QueryId(self.shared.number()),
            sql: request.sql,
            params: request.params.as_deref().map(Params::of),
            namespace: request.namespace_id,
            request_id: request.request_id,
        };
        let guard = CancelOnDrop {
            id: Some(query.id),
            signals: &self.shared.signals,
        };
        let response_future = async {
            let command = Command::Query {
                query,
                transaction,
                reply,
            };
            self.shared.send(command).await?;
            receiver.await.map_err(|_| Error::Closed)?
        };
        let timeout = self
            .shared
            .http
            .transport
            .timeouts
            .request
            .saturating_add(wait);
        let response = tokio::time::timeout(timeout, response_future)
            .await
            .map_err(|_| Error::Timeout {
                timeout_ms: millis(timeout),
            })?;
        guard.disarm();
        response
    }

    /// Subscribes to a query and returns its events: the initial snapshot in batches, then each change.
    ///
    /// An error in the query, such as invalid SQL, is reported as the stream's last item.
    pub async fn subscribe(
        &self,
        sql: impl Into<String>,
        params: &[Json],
        options: SubscribeOptions,
    ) -> Result<Subscription, Error> {
        let mailbox = Arc::new(Mailbox::default());
        let writer = MailboxWriter(Arc::clone(&mailbox));
        let request = self.live_query(sql, params, options, Delivery::Events);
        let id = request.id.clone();
        // Create the handle first, so that dropping this future cannot leak the subscription.
        let subscription = Subscription::new(id, mailbox, Arc::clone(&self.shared));
        let command = Command::Subscribe { request, writer };
        self.shared.send(command).await?;
        Ok(subscription)
    }

    /// Starts a live query and returns a stream of its complete result, which is updated as rows change.
    pub async fn live(&self, sql: impl Into<String>, params: &[Json]) -> Result<Live, Error> {
        self.start_live(sql.into(), params, RowCache::default(), None)
            .await
    }

    /// Like [`live`](Self::live), and shows the outbox's changes to `table` before the server has them.
    ///
    /// `map` returns a changed row as the query would, or `None` to hide it. The query must select
    /// the table's key and its changed columns without aliases. [`LiveSnapshot::is_pending`](crate::LiveSnapshot::is_pending)
    /// identifies the changed rows.
    pub async fn live_optimistic(
        &self,
        sql: impl Into<String>,
        params: &[Json],
        table: &str,
        map: impl Fn(RowObject) -> Option<RowObject> + Send + Sync + 'static,
    ) -> Result<Live, Error> {
        self.outbox()?;
        self.start_live(
            sql.into(),
            params,
            RowCache::optimistic(map),
            Some(table.to_owned()),
        )
        .await
    }

    /// Returns the outbox. Fails unless the client was built with [`ClientBuilder::offline`].
    pub fn outbox(&self) -> Result<Outbox, Error> {
        let view = self.shared.outbox.clone();
        let view =
            view.ok_or_else(|| invalid("the client was built without `offline`".to_owned()))?;
        Ok(Outbox {
            shared: Arc::clone(&self.shared),
            view,
        })
    }

    async fn start_live(
        &self,
        sql: String,
        params: &[Json],
        cache: RowCache,
        optimistic_table: Option<String>,
    ) -> Result<Live, Error> {
        let cache = Arc::new(cache);
        let writer = RowCacheWriter(Arc::clone(&cache));
        let options = SubscribeOptions::default();
        let request = self.live_query(sql, params, options, Delivery::Rows);
        let id = request.id.clone();
        let live = Live::new(id, cache, Arc::clone(&self.shared));
        self.shared
            .send(Command::Live {
                request,
                writer,
                optimistic_table,
            })
            .await?;
        Ok(live)
    }

    fn live_query(
        &self,
        sql: impl Into<String>,
        params: &[Json],
        options: SubscribeOptions,
        delivery: Delivery,
    ) -> Subscribe {
        Subscribe {
            id: SubscriptionId::new(format!("q{}", self.shared.number())),
            sql: sql.into(),
            params: Params::some(params),
            options,
            delivery,
        }
    }

    /// Returns a receiver that watches the state of the WebSocket connection.
    #[must_use]
    pub fn link(&self) -> watch::Receiver<Link> {
        self.shared.link.clone()
    }

    /// Passes on a network change that the platform has reported, which can shorten the wait before a reconnect.
    pub fn network(&self, hint: NetworkHint) {
        self.shared.signals.send(Signal::Network(hint));
    }

    /// Closes all subscriptions, fails pending WebSocket queries, and waits for the connection to close gracefully.
    pub async fn close(&self) {
        self.shared.signals.send(Signal::Close);
        let mut link = self.link();
        while link.changed().await.is_ok() {}
    }

    /// Drops the connection abruptly, as a network failure would. The server cancels the connection's statements.
    #[doc(hidden)]
    pub fn break_connection(&self) {
        self.shared.signals.send(Signal::Break);
    }

    /// Opens the WebSocket, trying each server once.
    pub(crate) async fn connected(&self) -> Result<(), Error> {
        let (reply, receiver) = oneshot::channel();
        self.shared.send(Command::Connect { reply }).await?;
        receiver.await.map_err(|_| Error::Closed)?
    }

    /// Waits until the WebSocket is open and has room for another transaction.
    pub(crate) async fn transaction_slot(&self) -> Result<OwnedSemaphorePermit, Error> {
        let slots = Arc::clone(&self.shared.transaction_slots);
        let slot = slots.acquire_owned().await.map_err(|_| Error::Closed)?;
        let is_ready = matches!(*self.shared.link.borrow(), Link::Ready { .. });
        if !is_ready {
            self.connected().await?;
        }
        Ok(slot)
    }

    pub(crate) fn has_reached_server(&self) -> bool {
        self.shared.http.transport.was_reached()
    }

    pub(crate) fn stream_batches(&self) -> &StreamBatches {
        &self.shared.stream_batches
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.shared.number()
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.shared.runtime
    }
}

impl Shared {
    pub async fn send(&self, command: Command) -> Result<(), Error> {
        self.commands.send(command).await.map_err(|_| Error::Closed)
    }

    fn number(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// A guard that cancels a query if its caller stops waiting.
struct CancelOnDrop<'a> {
    /// `None` once the response has arrived.
    id: Option<QueryId>,
    signals: &'a Signals,
}

impl CancelOnDrop<'_> {
    fn disarm(mut self) {
        self.id = None;
    }
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.signals.send(Signal::QueryDropped(id));
        }
    }
}

pub(crate) fn request(sql: impl Into<String>, params: &[Json]) -> SqlRequest {
    SqlRequest {
        sql: sql.into(),
        params: (!params.is_empty()).then(|| params.to_vec()),
        ..SqlRequest::default()
    }
}
