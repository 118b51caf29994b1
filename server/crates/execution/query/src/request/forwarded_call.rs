//! The request and the response with which one node of a cluster runs statements on another.

use std::net::IpAddr;
use std::time::Instant;

use kalam_engine::cluster::Call;
use kalam_model::{Caller, Field, IndexDef, Namespace, ServerError, TableId, Timestamp};
use kalam_query_runtime::output::result::{EncodedRows, StatementResult};
use kalam_query_runtime::{Error, ResultBudget};
use kalam_sql::RoundedParams;
use kalam_sql::parse::transaction::TransactionModes;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::idempotency::RequestKey;
use super::replay_list::ReplayList;
use super::request_settings::RequestSettings;
use super::statement_env::StatementEnv;

/// A statement or transaction for another node, with the environment that it has on the sender.
#[derive(Serialize, Deserialize)]
pub struct ForwardedCall {
    pub action: ForwardedAction,
    pub statements: Vec<ForwardedStatement>,
    pub params: Vec<Json>,
    pub rounded: Option<RoundedParams>,
    pub now: Timestamp,
    /// The time that remains until the deadline. It is a duration, because the clocks of two nodes can differ.
    pub timeout_ms: u64,
    pub result_budget: ResultBudget,
    pub x_request_id: Option<String>,
    pub client_ip: Option<IpAddr>,
    pub settings: RequestSettings,
    /// The modes of a forwarded BEGIN … COMMIT.
    pub modes: TransactionModes,
}

/// The work that the receiver does for the statements of a call.
#[derive(Serialize, Deserialize)]
pub enum ForwardedAction {
    /// Runs one DDL or administrative statement.
    Utility,
    /// Runs one INSERT, UPDATE or DELETE.
    Write(RequestKey),
    /// Runs the statements between BEGIN and COMMIT.
    Transaction(RequestKey),
    /// Waits for the index of a CREATE INDEX that the sender has run.
    WaitForIndex { table: TableId, index: IndexDef },
    /// Replays and commits an interactive transaction. The only statement of the call is its COMMIT.
    Replay {
        key: RequestKey,
        replay_list: ReplayList,
    },
}

/// One statement of a call. The sender has already checked and audited any EXECUTE AS USER in `sql`, so `caller` is the
/// impersonated caller.
#[derive(Serialize, Deserialize)]
pub struct ForwardedStatement {
    pub caller: Caller,
    pub namespace: Namespace,
    pub sql: String,
}

impl ForwardedCall {
    /// Creates a call for `statements`, which share the parameters, the time and the limits of `env`.
    pub fn new(
        env: &StatementEnv<'_>,
        action: ForwardedAction,
        statements: Vec<ForwardedStatement>,
    ) -> Self {
        Self {
            action,
            statements,
            params: env.params.to_vec(),
            rounded: env.meta.rounded.cloned(),
            now: env.now,
            timeout_ms: remaining_ms(env),
            result_budget: env.result_budget,
            x_request_id: env.meta.x_request_id.map(str::to_owned),
            client_ip: env.meta.client_ip,
            settings: env.meta.settings,
            modes: TransactionModes::default(),
        }
    }
}

/// Returns the time until the statement's deadline, or zero if it has passed.
pub fn remaining_ms(env: &StatementEnv<'_>) -> u64 {
    let remaining = env.deadline.saturating_duration_since(Instant::now());
    u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX)
}

impl ForwardedStatement {
    pub fn of(env: &StatementEnv<'_>) -> Self {
        Self {
            caller: env.caller.clone(),
            namespace: env.namespace.clone(),
            sql: env.sql.to_owned(),
        }
    }
}

impl Call for ForwardedCall {
    const NAME: &'static str = "run_statements";

    type Response = ForwardedResponse;
}

/// The outcome of a call.
#[derive(Serialize, Deserialize)]
pub enum ForwardedResponse {
    /// The results, each with its rows as JSON text.
    Results(Vec<StatementResult<String, Vec<Field>>>),
    Failure {
        /// The 1-based position of the failed statement in a transaction. It is not part of the message, because only
        /// the sender knows the position in the client's request.
        statement: Option<usize>,
        error: ServerError,
    },
}

impl ForwardedResponse {
    pub fn encode(outcome: Result<Vec<StatementResult>, Error>) -> Self {
        match outcome {
            Ok(results) => Self::Results(results.into_iter().map(encode_result).collect()),
            Err(Error::Statement { statement, source }) => Self::Failure {
                statement: Some(statement),
                error: source.to_server_error(),
            },
            Err(error) => Self::Failure {
                statement: None,
                error: error.to_server_error(),
            },
        }
    }

    pub fn decode(self) -> Result<Vec<StatementResult>, Error> {
        match self {
            Self::Results(results) => results.into_iter().map(decode_result).collect(),
            Self::Failure { statement, error } => {
                let error = Error::Forwarded(Box::new(error));
                Err(match statement {
                    Some(statement) => Error::Statement {
                        statement,
                        source: Box::new(error),
                    },
                    None => error,
                })
            }
        }
    }
}

fn encode_result(result: StatementResult) -> StatementResult<String, Vec<Field>> {
    result.map(
        |rows| Some(rows?.get().to_owned()),
        |schema| schema.to_vec(),
    )
}

fn decode_result(
    mut result: StatementResult<String, Vec<Field>>,
) -> Result<StatementResult, Error> {
    let rows = result.rows.take().map(RawValue::from_string).transpose();
    let rows = rows.map_err(Error::library)?.map(EncodedRows::from);
    Ok(result.map(|_| rows, Into::into))
}

#[cfg(test)]
mod tests {
    use kalam_link_core::diagnostics::{ErrorKind, Severity};
    use kalam_link_core::{DataType, UserId, Value};
    use kalam_model::versioned_msgpack;

    use super::*;
    use kalam_query_runtime::output::result;

    fn transfer(
        outcome: Result<Vec<StatementResult>, Error>,
    ) -> Result<Vec<StatementResult>, Error> {
        let bytes = versioned_msgpack::encode(&ForwardedResponse::encode(outcome));
        let response: ForwardedResponse = versioned_msgpack::decode(&bytes).unwrap();
        response.decode()
    }

    #[test]
    fn results_reach_the_client_unchanged() {
        let results = || {
            let user = UserId::new("ann").unwrap();
            let fields = result::fields(&[("v", DataType::Embedding(2))]);
            let rows = [vec![Value::Null]];
            vec![
                result::message(&user, "done"),
                result::rows(&user, fields, &rows),
            ]
        };
        assert_eq!(
            serde_json::to_string(&transfer(Ok(results())).unwrap()).unwrap(),
            serde_json::to_string(&results()).unwrap()
        );
    }

    #[test]
    fn errors_and_notices_keep_their_fields() {
        let syntax = || Error::from(kalam_sql::parse("SELECT 1; SELEC").unwrap_err());
        let error = transfer(Err(syntax())).unwrap_err().to_server_error();
        assert_eq!(error.fields.kind, Some(ErrorKind::SyntaxError));
        assert_eq!(error, syntax().to_server_error());
        let mut result = result::message(&UserId::new("ann").unwrap(), "done");
        result.notify(Severity::Warning, "a view is broken".to_owned());
        let notices = result.notices.clone();
        assert_eq!(transfer(Ok(vec![result])).unwrap()[0].notices, notices);
    }

    #[test]
    fn errors_keep_their_code_message_hint_and_details() {
        let errors: [fn() -> Error; 3] = [
            || Error::Conflict,
            || Error::RequestReused { id: "r".to_owned() },
            || Error::Statement {
                statement: 2,
                source: Box::new(Error::TooManyRows { rows_max: 1 }),
            },
        ];
        for error in errors {
            let received = transfer(Err(error())).unwrap_err();
            assert_eq!(received.to_server_error(), error().to_server_error());
        }
    }
}
