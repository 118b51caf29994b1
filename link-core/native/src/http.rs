//! The client's HTTP requests and their responses. `transport` chooses the server.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kalam_link_core::auth::TokenNeed;
use kalam_link_core::http::failover::{Repeat, is_idempotent_write};
use kalam_link_core::http::write_queue::WRITES_PATH;
use kalam_link_core::http::{
    HealthResponse, HttpRequest, LoginResponse, Method, ReplyError, SqlRequest, SqlResponse,
    Status, health_reply, login_reply, sql_reply, user_token_reply,
};
use kalam_link_core::message::Credentials;
use reqwest::Url;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use crate::auth::{Token, Tokens};
use crate::error::Error;
use crate::query_stream::{QueryStream, StreamFormat};
use crate::resend::{after_attempt, send_write};
use crate::transport::{HttpTransport, Reply, Streaming};

/// An HTTP client. It stores no tokens.
#[derive(Debug)]
pub(crate) struct Http {
    pub transport: HttpTransport,
    /// The secret that makes refreshes idempotent.
    retry_key: Token,
    /// The random start of this client's request ids.
    id_prefix: String,
    last_id: AtomicU64,
}

/// The variant of a SQL request.
#[derive(Clone, Copy)]
enum Mode {
    Current,
    /// The data may be this old.
    Stale(Duration),
    Stream(StreamFormat),
}

impl Reply {
    /// Parses the response of a route that reports errors in the same way as the SQL route.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|_| self.failure("a field is missing"))
    }

    /// Returns the error in the response, or reports `problem` if there is none.
    pub fn failure(&self, problem: &str) -> Error {
        self.result().err().unwrap_or_else(|| {
            self.error(ReplyError::Unexpected {
                status: self.status,
                shown: problem.to_owned(),
            })
        })
    }

    pub fn session(&self) -> Result<LoginResponse, Error> {
        login_reply(self.status, &self.body).map_err(|error| self.error(error))
    }

    pub fn result(&self) -> Result<SqlResponse, Error> {
        sql_reply(self.status, &self.body).map_err(|error| self.error(error))
    }

    pub fn error(&self, error: ReplyError) -> Error {
        match error {
            ReplyError::Sql {
                mut error,
                response,
            } => {
                if error.fields.request_id.is_none() {
                    error.fields.request_id.clone_from(&self.request_id);
                }
                Error::Server {
                    error,
                    completed: response.results,
                }
            }
            ReplyError::Auth { status, error } => Error::SignIn {
                status,
                reason: error.error,
                message: error.message,
            },
            ReplyError::Unexpected { status, shown } => Error::UnexpectedAnswer {
                address: self.address.clone(),
                status,
                body: shown,
            },
        }
    }
}

impl Http {
    pub fn new(transport: HttpTransport) -> Result<Self, Error> {
        Ok(Self {
            transport,
            retry_key: Token::new(&random_id()?),
            id_prefix: random_id()?,
            last_id: AtomicU64::new(0),
        })
    }

    /// Signs in with a user name and password.
    pub async fn login(&self, user: &str, password: &str) -> Result<LoginResponse, Error> {
        self.send(|base| HttpRequest::login(base, user, password))
            .await?
            .session()
    }

    /// Exchanges an OIDC provider's token for a session.
    pub async fn exchange(&self, token: &Token) -> Result<LoginResponse, Error> {
        self.send(|base| HttpRequest::exchange(base, token.as_str()))
            .await?
            .session()
    }

    pub async fn health(&self) -> Result<HealthResponse, Error> {
        let reply = self.send(HttpRequest::health).await?;
        health_reply(reply.status, &reply.body).map_err(|error| reply.error(error))
    }

    /// Exchanges a refresh token for new tokens.
    pub async fn refresh(&self, refresh: &Token) -> Result<LoginResponse, Error> {
        let key = self.retry_key.as_str();
        self.send(|base| HttpRequest::idempotent_refresh(base, refresh.as_str(), key))
            .await?
            .session()
    }

    /// Requests an access token for a user.
    pub async fn user_token(&self, user: &str, tokens: &Arc<Tokens>) -> Result<String, Error> {
        let send_with = |token: Option<Token>| {
            self.send(move |base| {
                HttpRequest::user_token(base, token.as_ref().map(Token::as_str), user)
            })
        };
        let reply = send_with_token(tokens, send_with).await?;
        user_token_reply(reply.status, &reply.body).map_err(|error| reply.error(error))
    }

    /// Sends a request that is safe to repeat.
    async fn send(&self, request: impl Fn(&str) -> HttpRequest) -> Result<Reply, Error> {
        self.transport.send(Repeat::Safe, None, request).await
    }

    /// Adds a request id if that allows another server to take the request over.
    pub fn prepare_for_failover(&self, request: &mut SqlRequest) -> Repeat {
        if self.transport.addresses.len() == 1 {
            return Repeat::Unsafe;
        }
        let repeat = Repeat::of_sql(&request.sql);
        if repeat == Repeat::Safe && request.request_id.is_none() {
            request.request_id = Some(self.new_request_id());
        }
        repeat
    }

    pub fn new_request_id(&self) -> String {
        let number = self.last_id.fetch_add(1, Ordering::Relaxed);
        format!("{}-{number}", self.id_prefix)
    }

    pub async fn sql(
        &self,
        request: SqlRequest,
        tokens: &Arc<Tokens>,
    ) -> Result<SqlResponse, Error> {
        self.send_sql(request, Mode::Current, tokens)
            .await?
            .result()
    }

    /// Runs a SELECT on data that may be up to `max_staleness` old.
    pub async fn stale_sql(
        &self,
        request: SqlRequest,
        max_staleness: Duration,
        tokens: &Arc<Tokens>,
    ) -> Result<SqlResponse, Error> {
        self.send_sql(request, Mode::Stale(max_staleness), tokens)
            .await?
            .result()
    }

    /// Runs a SELECT and streams its result.
    pub async fn sql_stream(
        &self,
        request: SqlRequest,
        format: StreamFormat,
        tokens: &Arc<Tokens>,
    ) -> Result<QueryStream, Error> {
        let mut reply = self.send_sql(request, Mode::Stream(format), tokens).await?;
        if let Some(response) = reply.stream.take() {
            let idle_timeout = self.transport.timeouts.request;
            return Ok(QueryStream::new(reply.address, response, idle_timeout));
        }
        Err(reply.failure("the rows are not in the requested format"))
    }

    /// Posts a batch of a durable writer. Nobody has asked for this attempt, so it does not repeat a rejected password.
    pub async fn writes(&self, body: &str, tokens: &Arc<Tokens>) -> Result<Reply, Error> {
        tokens.get(TokenNeed::Retry, None).await?;
        send_write(body.len(), || self.post(WRITES_PATH, body, tokens)).await
    }

    /// Posts JSON that is safe to repeat.
    pub async fn post(&self, path: &str, body: &str, tokens: &Arc<Tokens>) -> Result<Reply, Error> {
        let send_with = |token: Option<Token>| {
            let credentials = token.map(Credentials::from);
            self.send(move |base| HttpRequest {
                url: format!("{base}{path}"),
                body: Some(body.to_owned()),
                ..HttpRequest::sql(base, &SqlRequest::default(), credentials.as_ref())
            })
        };
        send_with_token(tokens, send_with).await
    }

    async fn send_sql(
        &self,
        mut request: SqlRequest,
        mode: Mode,
        tokens: &Arc<Tokens>,
    ) -> Result<Reply, Error> {
        let repeat = self.prepare_for_failover(&mut request);
        let request = &request;
        let streaming = match mode {
            Mode::Stream(format) => Some(Streaming::Rows(format)),
            Mode::Current | Mode::Stale(_) => None,
        };
        let send_with = move |token: Option<Token>| {
            let credentials = token.map(Credentials::from);
            self.transport.send(repeat, streaming, move |base: &str| {
                let mut built = HttpRequest::sql(base, request, credentials.as_ref());
                if let Mode::Stale(max_staleness) = mode {
                    let mut body = json!(request);
                    body["max_staleness_ms"] = json!(millis(max_staleness));
                    built.body = Some(body.to_string());
                }
                built
            })
        };
        if request.request_id.is_some() && is_idempotent_write(&request.sql) {
            let params = request.params.iter().flatten();
            let bytes = request.sql.len() + params.map(approximate_bytes).sum::<usize>();
            return send_write(bytes, || send_with_token(tokens, send_with)).await;
        }
        send_with_token(tokens, send_with).await
    }
}

/// Sends a request. If the server rejects the token, renews it and retries once, which is safe because nothing was
/// executed.
pub(crate) async fn send_with_token<F: Future<Output = Result<Reply, Error>>>(
    tokens: &Arc<Tokens>,
    send_with: impl Fn(Option<Token>) -> F,
) -> Result<Reply, Error> {
    let token = tokens.current_or_fetch().await?;
    let reply = send_with(token.clone()).await?;
    match token {
        Some(token) if tokens.should_renew_after(reply.status) => {
            let renewed = match tokens.get(TokenNeed::Rejected, Some(&token)).await {
                Ok(token) => send_with(token).await,
                Err(error) => Err(error),
            };
            after_attempt(reply.earlier, renewed)
        }
        _ => Ok(reply),
    }
}

/// Estimates the length of a value's JSON without encoding it.
fn approximate_bytes(value: &Json) -> usize {
    match value {
        Json::String(text) => text.len(),
        Json::Array(items) => items.iter().map(approximate_bytes).sum(),
        Json::Object(fields) => fields.values().map(approximate_bytes).sum(),
        Json::Null | Json::Bool(_) | Json::Number(_) => 8,
    }
}

/// Appends path segments and query parameters to a server's URL.
pub(crate) fn url<'a>(
    base: &str,
    path: &[&str],
    query: impl Iterator<Item = (&'a str, &'a str)>,
) -> Url {
    let mut url = Url::parse(base).expect("the builder has parsed the server's URL");
    url.path_segments_mut()
        .expect("an HTTP URL has a path")
        .extend(path);
    for (name, value) in query {
        url.query_pairs_mut().append_pair(name, value);
    }
    url
}

/// Builds a request without a JSON body.
pub(crate) fn request(method: Method, url: Url, token: Option<&Token>) -> HttpRequest {
    HttpRequest {
        method,
        url: url.into(),
        authorization: token.map(|token| format!("Bearer {}", token.as_str())),
        body: None,
    }
}

/// Returns 128 random bits in hexadecimal.
fn random_id() -> Result<String, Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(Error::Random)?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts a response with an error status to an [`Error`].
pub(crate) fn accept(response: SqlResponse) -> Result<SqlResponse, Error> {
    match (response.status, response.error) {
        (Status::Success, error) => Ok(SqlResponse { error, ..response }),
        (Status::Error, Some(error)) => Err(Error::Server {
            error,
            completed: response.results,
        }),
        (Status::Error, None) => Err(Error::NoReason),
    }
}
