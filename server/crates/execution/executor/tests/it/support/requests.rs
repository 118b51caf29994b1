//! Helpers that send a complete request and return the complete response.

use kalam_executor::RequestMeta;
use kalam_link_core::http::SqlRequest;
use kalam_link_core::{ErrorCode, Role};
use kalam_model::{Caller, ServerError};

use crate::support::database::{Db, caller};

pub fn root() -> Caller {
    caller("root", Role::System)
}

/// Returns a caller who may write every table, but whose writes never become rewrites.
pub fn service() -> Caller {
    caller("service", Role::Service)
}

pub fn alice() -> Caller {
    caller("alice", Role::User)
}

/// Executes a request and returns all results as the JSON that a client receives.
pub async fn send(db: &Db, caller: &Caller, request: &SqlRequest) -> Result<String, ServerError> {
    let outcome = db
        .executor
        .execute(caller, request, RequestMeta::default())
        .await;
    match outcome.error {
        Some(error) => Err(error),
        None => Ok(serde_json::to_string(&outcome.results).unwrap()),
    }
}

/// Executes `sql` with the request id `id`.
pub async fn send_with_id(
    db: &Db,
    caller: &Caller,
    id: &str,
    sql: &str,
) -> Result<String, ServerError> {
    let request = SqlRequest {
        sql: sql.to_owned(),
        request_id: Some(id.to_owned()),
        ..SqlRequest::default()
    };
    send(db, caller, &request).await
}

/// Executes `sql` and returns `Ok` or the error code.
pub async fn outcome_of(db: &Db, caller: &Caller, sql: &str) -> Result<(), ErrorCode> {
    match db.try_run(caller, sql, &[]).await {
        Ok(_) => Ok(()),
        Err(error) => Err(error.code),
    }
}

/// Returns the error code of a request that must fail.
pub async fn code(db: &Db, caller: &Caller, sql: &str) -> ErrorCode {
    db.error(caller, sql).await.code
}
