//! Bounded-staleness reads: the request field `max_staleness_ms`, and the response field `staleness_ms`.
//!
//! Only this route reads the field, so it is not part of the request that sockets, batches and other nodes share.

use std::time::Duration;

use kalam_link_core::{ErrorCode, http as wire};
use kalam_serving::response::RequestError;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The highest value of `max_staleness_ms`. It bounds how long revoked credentials can read on a node that is cut off.
const STALENESS_MS_MAX: u64 = 60_000;

/// The body of `POST /v1/api/sql`. `serde(flatten)` would buffer every parameter.
#[derive(Deserialize)]
pub(super) struct SqlRequest {
    sql: String,
    params: Option<Vec<Json>>,
    namespace_id: Option<String>,
    request_id: Option<String>,
    max_staleness_ms: Option<u64>,
}

impl SqlRequest {
    /// Returns the request for the executor, and the staleness that it accepts.
    pub(super) fn split(self) -> Result<(wire::SqlRequest, Option<Duration>), RequestError> {
        if self.max_staleness_ms > Some(STALENESS_MS_MAX) {
            let message = format!("`max_staleness_ms` must be at most {STALENESS_MS_MAX}");
            return Err(RequestError::new(ErrorCode::InvalidInput, message));
        }
        let request = wire::SqlRequest {
            sql: self.sql,
            params: self.params,
            namespace_id: self.namespace_id,
            request_id: self.request_id,
        };
        Ok((request, self.max_staleness_ms.map(Duration::from_millis)))
    }
}

/// The response to a request that has `max_staleness_ms`.
#[derive(Serialize)]
pub(super) struct StaleResponse<'a, R> {
    #[serde(flatten)]
    response: &'a R,
    staleness_ms: u64,
}

impl<'a, R> StaleResponse<'a, R> {
    pub(super) fn new(response: &'a R, age: Duration) -> Self {
        Self {
            response,
            // Rounded up, because it is an upper bound.
            staleness_ms: age.as_micros().div_ceil(1_000) as u64,
        }
    }
}
