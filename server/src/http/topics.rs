//! The `/v1/api/topics/*` routes: the equivalents of CONSUME and ACK for consumers that do not use SQL.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kalam_engine::Engine;
use kalam_engine::topics::{
    Consume, Delivery, LIMIT_DEFAULT, LIMIT_MAX, Report, ReportOutcome, ReportTarget,
    WAIT_SECONDS_MAX,
};
use kalam_executor::RequestMeta;
use kalam_link_core::ErrorCode;
use kalam_model::object_name::DEFAULT_NAMESPACE;
use kalam_model::topic::{
    self, AckedOffsets, GroupName, Incarnation, Message, Operation, TopicDef,
};
use kalam_model::{Action, Caller, Namespace, TableId, Timestamp};
use kalam_serving::auth::credentials::authorization;
use kalam_serving::response::{RequestError, TopicError, json};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::middleware::RequestId;
use super::read_body::parse;
use super::serve::Peer;
use super::sql::SqlState;

/// The state of the topic routes.
#[derive(Clone)]
struct TopicsState {
    engine: Arc<Engine>,
    /// The SQL route's state. The topic routes share its authentication, body limits and rate limit.
    sql: SqlState,
}

/// A request for messages from one partition.
#[derive(Deserialize, ToSchema)]
struct ConsumeRequest {
    /// The topic, as `namespace.name`.
    topic_id: String,
    /// The consumer group. Without one, messages are read without being leased or tracked.
    group_id: Option<String>,
    /// The start position; `Earliest` by default for a consumer group, and `Latest` without one. For a consumer group, it
    /// applies only to the first request.
    start: Option<Start>,
    limit: Option<usize>,
    partition_id: Option<u16>,
    /// The long-poll timeout. If no message arrives, the response is sent 2 seconds before the timeout, or after half
    /// of it if that is later.
    timeout_seconds: Option<u32>,
}

/// The position at which reading starts.
#[derive(Deserialize, ToSchema)]
enum Start {
    Latest,
    Earliest,
    Offset(u64),
}

/// A batch of messages, in offset order.
#[derive(Serialize, ToSchema)]
struct ConsumeResponse {
    messages: Vec<TopicMessage>,
    next_offset: u64,
    has_more: bool,
    /// The number of messages that were skipped because the caller may not read them.
    skipped: u64,
}

/// A message that describes one row change.
#[derive(Serialize, ToSchema)]
struct TopicMessage {
    topic_id: String,
    partition_id: u16,
    offset: u64,
    /// The row as base64-encoded JSON, including `_seq`, `_deleted` and `_table`.
    payload: String,
    /// The primary key as JSON.
    key: Option<String>,
    timestamp_ms: u64,
    user: String,
    /// `Insert`, `Update` or `Delete`.
    op: String,
    /// The incarnation of the consumer group, to be passed back in the acknowledgement. Null without a group.
    incarnation: Option<i64>,
}

/// An acknowledgement of all messages up to an offset.
#[derive(Deserialize, ToSchema)]
struct AckRequest {
    topic_id: String,
    group_id: String,
    partition_id: Option<u16>,
    /// The last offset to acknowledge, inclusive.
    upto_offset: u64,
    /// The `incarnation` of the consumed message.
    incarnation: Option<i64>,
}

/// The confirmation that an acknowledgement is durable.
#[derive(Serialize, ToSchema)]
struct AckResponse {
    /// False if the acknowledgement was ignored, because it refers to a dropped topic or group.
    success: bool,
    acknowledged_offset: u64,
}

pub(super) fn routes(engine: &Arc<Engine>, sql: &SqlState) -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(consume))
        .routes(routes!(ack))
        .with_state(TopicsState {
            engine: Arc::clone(engine),
            sql: sql.clone(),
        })
}

/// Consumes messages from one partition of a topic. Messages that are not acknowledged within 60 seconds are
/// redelivered.
#[utoipa::path(post, path = "/v1/api/topics/consume", tag = "topics",
    security(("bearer" = []), ("basic" = [])),
    request_body = ConsumeRequest,
    responses(
        (status = 200, body = ConsumeResponse),
        (status = "4XX", body = TopicError),
        (status = "5XX", body = TopicError),
    ),
)]
async fn consume(
    State(state): State<TopicsState>,
    Extension(peer): Extension<Peer>,
    Extension(id): Extension<RequestId>,
    request: Request,
) -> Response {
    respond(state.consume(&id, peer, request).await)
}

/// Acknowledges the messages of one partition up to an offset.
#[utoipa::path(post, path = "/v1/api/topics/ack", tag = "topics",
    security(("bearer" = []), ("basic" = [])),
    request_body = AckRequest,
    responses(
        (status = 200, body = AckResponse),
        (status = "4XX", body = TopicError),
        (status = "5XX", body = TopicError),
    ),
)]
async fn ack(
    State(state): State<TopicsState>,
    Extension(peer): Extension<Peer>,
    request: Request,
) -> Response {
    respond(state.ack(peer, request).await)
}

fn respond(outcome: Result<impl Serialize, RequestError>) -> Response {
    outcome.map_or_else(RequestError::into_topics_response, |body| {
        json(StatusCode::OK, &body)
    })
}

impl TopicsState {
    async fn consume(
        &self,
        id: &RequestId,
        peer: Peer,
        request: Request,
    ) -> Result<ConsumeResponse, RequestError> {
        let meta = RequestMeta {
            x_request_id: Some(id.as_str()),
            client_ip: Some(peer.0.ip()),
            ..RequestMeta::default()
        };
        let (caller, params): (_, ConsumeRequest) = self.admit(peer, request).await?;
        let def = self.topic(&params.topic_id)?;
        let consume = params.validate()?;
        let executor = &self.sql.statements.executor;
        let consumed = executor.consume(&caller, &def, &consume, meta).await;
        let consumed = consumed.map_err(|error| RequestError::from(error.to_server_error()))?;
        let deliveries = consumed.deliveries.into_iter();
        Ok(ConsumeResponse {
            messages: deliveries.map(|delivery| message(&def, delivery)).collect(),
            next_offset: consumed.next_offset,
            has_more: consumed.has_more,
            skipped: consumed.skipped,
        })
    }

    async fn ack(&self, peer: Peer, request: Request) -> Result<AckResponse, RequestError> {
        let (caller, ack): (_, AckRequest) = self.admit(peer, request).await?;
        (self.engine.users().check_group_access(&caller)).map_err(failure)?;
        let (def, group) = (self.topic(&ack.topic_id)?, group(ack.group_id)?);
        let target = ReportTarget {
            group,
            partition: ack.partition_id.unwrap_or(0),
            incarnation: ack.incarnation.map(|number| Incarnation(Timestamp(number))),
        };
        let report = Report::Ack(AckedOffsets::UpTo(ack.upto_offset));
        let reported = self.engine.report(&def, &target, None, &report).await;
        Ok(AckResponse {
            success: reported.map_err(failure)? == ReportOutcome::Acknowledged,
            acknowledged_offset: ack.upto_offset,
        })
    }

    /// Authenticates, rate-limits and authorizes a request, then parses its body.
    async fn admit<T: DeserializeOwned>(
        &self,
        Peer(peer): Peer,
        request: Request,
    ) -> Result<(Caller, T), RequestError> {
        let (parts, mut body) = request.into_parts();
        let credentials = authorization(&parts.headers);
        let caller = self.sql.auth.caller(credentials, peer.ip()).await?;
        if let Some(rate) = &self.sql.statements.rate {
            rate.check(&caller.user, 1)?;
        }
        if !caller.may(Action::Consume) {
            return Err(failure(kalam_engine::Error::MayNotConsume));
        }
        let (limits, budget) = (
            self.sql.body_limits,
            self.sql.statements.executor.request_memory(),
        );
        let (text, _memory) = limits
            .counted_text(&parts.headers, &mut body, budget, &caller.user)
            .await?;
        Ok((caller, parse(&text)?))
    }

    fn topic(&self, name: &str) -> Result<Arc<TopicDef>, RequestError> {
        let (namespace, topic) = name.split_once('.').unwrap_or((DEFAULT_NAMESPACE, name));
        let namespace = self.engine.catalog().public_schema().resolve(namespace);
        let id = Namespace::new(namespace).and_then(|namespace| TableId::new(namespace, topic));
        let malformed = |_| kalam_engine::Error::NotFound {
            kind: "topic",
            name: name.to_owned(),
        };
        let def = id.map_err(malformed).and_then(|id| self.engine.topic(&id));
        def.map_err(failure)
    }
}

impl ConsumeRequest {
    fn validate(self) -> Result<Consume, RequestError> {
        let limit = self.limit.unwrap_or(LIMIT_DEFAULT);
        let wait_seconds = self.timeout_seconds.unwrap_or(0);
        if !(1..=LIMIT_MAX).contains(&limit) || wait_seconds > WAIT_SECONDS_MAX {
            return Err(RequestError::new(
                ErrorCode::InvalidInput,
                format!(
                    "`limit` must be 1 to {LIMIT_MAX}, and `timeout_seconds` at most {WAIT_SECONDS_MAX}"
                ),
            ));
        }
        let group = self.group_id.map(group).transpose()?;
        Ok(Consume {
            partition: Some(self.partition_id.unwrap_or(0)),
            start: match self.start {
                None => topic::StartPosition::default_for(group.as_ref()),
                Some(Start::Latest) => topic::StartPosition::Latest,
                Some(Start::Earliest) => topic::StartPosition::Earliest,
                Some(Start::Offset(offset)) => topic::StartPosition::Offset(offset),
            },
            group,
            limit,
            is_one_per_user: false,
            wait: poll_wait(wait_seconds),
        })
    }
}

/// Returns how long to wait for a message. Clients also use `timeout_seconds` as their request timeout, so an empty
/// response must arrive earlier.
fn poll_wait(timeout_seconds: u32) -> Duration {
    const MARGIN: Duration = Duration::from_secs(2);
    let timeout = Duration::from_secs(timeout_seconds.into());
    timeout.saturating_sub(MARGIN).max(timeout / 2)
}

fn group(name: String) -> Result<GroupName, RequestError> {
    GroupName::new(name)
        .map_err(|error| RequestError::new(ErrorCode::InvalidInput, error.to_string()))
}

fn message(def: &TopicDef, delivery: Delivery) -> TopicMessage {
    let message = delivery.message;
    TopicMessage {
        topic_id: def.id.to_string(),
        partition_id: delivery.partition,
        offset: message.offset,
        payload: STANDARD.encode(payload(&message)),
        key: message.key,
        timestamp_ms: message.at.unix_ms(),
        user: message.user.to_string(),
        op: message.operation.capitalised().to_owned(),
        incarnation: delivery.incarnation.map(|Incarnation(at)| at.0),
    }
}

/// Appends two fields to the stored JSON object, which is never empty because it has `_seq`. The object is not parsed,
/// so numbers keep all their digits.
fn payload(message: &Message) -> String {
    let fields = &message.payload[..message.payload.len() - "}".len()];
    let is_deleted = message.operation == Operation::Delete;
    let table = serde_json::Value::from(message.table.replacen('.', ":", 1));
    format!(r#"{fields},"_deleted":{is_deleted},"_table":{table}}}"#)
}

fn failure(error: kalam_engine::Error) -> RequestError {
    kalam_executor::Error::from(error).to_server_error().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_poll_returns_before_the_client_times_out() {
        let waits = [0, 1, 3, 4, 5, 30].map(|seconds| poll_wait(seconds).as_millis());
        assert_eq!(waits, [0, 500, 1_500, 2_000, 3_000, 28_000]);
    }
}
