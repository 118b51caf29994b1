//! Limits the memory that requests take outside query execution: input buffers, parameters, syntax trees, and what
//! connections retain between requests.
//!
//! Memory is reserved before it is allocated, from the estimates of `request_size`. Each stage of a request has its own
//! part of the budget, and a request waits only for a later stage than those that it holds. Requests therefore cannot
//! deadlock.

use std::sync::Arc;
use std::time::Duration;

use kalam_model::UserId;
use serde_json::Value as Json;

use super::fair_budget::{FairBudget, RequestReservation};
use super::request_size;
use crate::error::Error;
use crate::limits::Limits;

/// A message exists twice: as bytes, and as the strings that are decoded from them.
const INPUT_COPIES: usize = 2;

/// The server-wide budget of `limits.request_memory_bytes`.
pub struct RequestMemory {
    bytes_max: usize,
    wait_max: Duration,
    input: Stage,
    parameters: Stage,
    syntax: Stage,
    /// Nothing waits for this part, because its holders may never release it.
    retained: FairBudget,
}

/// The memory of one stage. Small requests have a quarter of it, so that they do not queue behind large ones.
struct Stage {
    small_bytes_max: usize,
    small: FairBudget,
    large: FairBudget,
}

impl RequestMemory {
    /// The largest message that is not counted. It takes no more memory than its connection's buffers.
    pub const UNCOUNTED_BYTES_MAX: usize = 8 << 10;

    #[must_use]
    pub fn new(limits: &Limits) -> Self {
        let bytes_max = usize::try_from(limits.request_memory_bytes).unwrap_or(usize::MAX);
        Self {
            bytes_max,
            wait_max: Duration::from_millis(limits.statement_timeout_ms),
            input: Stage::new(bytes_max / 4),
            parameters: Stage::new(bytes_max / 8),
            syntax: Stage::new(bytes_max / 2),
            retained: FairBudget::new(bytes_max / 8),
        }
    }

    /// Waits for the memory to receive a message of up to `bytes` bytes.
    pub async fn reserve_input(
        &self,
        user: &UserId,
        bytes: usize,
    ) -> Result<RequestReservation, Error> {
        self.wait(
            &self.input,
            user,
            bytes.saturating_mul(INPUT_COPIES).min(self.bytes_max),
        )
        .await
    }

    /// Waits for the memory to decode a message, and adds it to the message's `input` reservation.
    pub async fn reserve_decoding(
        &self,
        user: &UserId,
        mut input: RequestReservation,
        message: &[u8],
    ) -> Result<RequestReservation, Error> {
        input.shrink_to(message.len() * INPUT_COPIES);
        let bytes = request_size::decoded_bytes(message);
        input.merge(self.wait(&self.parameters, user, bytes).await?);
        Ok(input)
    }

    /// Waits for the memory of the rows that are decoded from a message.
    pub async fn reserve_rows(
        &self,
        user: &UserId,
        bytes: usize,
    ) -> Result<RequestReservation, Error> {
        self.wait(&self.parameters, user, bytes).await
    }

    /// Waits for the memory to parse and plan `sql`. Returns `None` if the request is too small to count.
    #[inline]
    pub async fn reserve_syntax(
        &self,
        user: &UserId,
        sql: &str,
        params: &[Json],
    ) -> Result<Option<Arc<RequestReservation>>, Error> {
        let Some(bytes) = request_size::syntax_bytes(sql, params) else {
            return Ok(None);
        };
        // Boxed, so that the future of a small request stays small.
        let reservation = Box::pin(self.wait(&self.syntax, user, bytes)).await?;
        Ok(Some(Arc::new(reservation)))
    }

    /// Reserves memory that a connection keeps for as long as its client wants, or fails immediately.
    pub fn retain(&self, user: &UserId, bytes: usize) -> Result<RequestReservation, Error> {
        self.retained
            .try_reserve(user, bytes)
            .ok_or(Error::RetainedMemory)
    }

    /// Works like [`retain`](Self::retain) for a live query. Returns `None` if the query is too small to count.
    pub fn retain_live_query(
        &self,
        user: &UserId,
        sql: &str,
        params: &[Json],
    ) -> Result<Option<RequestReservation>, Error> {
        request_size::live_query_bytes(sql, params)
            .map(|bytes| self.retain(user, bytes))
            .transpose()
    }

    #[must_use]
    pub fn reserved_bytes(&self) -> u64 {
        let stages = [&self.input, &self.parameters, &self.syntax].into_iter();
        let budgets = stages
            .flat_map(|stage| [&stage.small, &stage.large])
            .chain([&self.retained]);
        budgets.map(|budget| budget.reserved_bytes() as u64).sum()
    }

    async fn wait(
        &self,
        stage: &Stage,
        user: &UserId,
        bytes: usize,
    ) -> Result<RequestReservation, Error> {
        if bytes > self.bytes_max {
            return Err(Error::RequestTooLarge {
                bytes,
                bytes_max: self.bytes_max,
            });
        }
        let budget = if bytes <= stage.small_bytes_max {
            &stage.small
        } else {
            &stage.large
        };
        let reserved = tokio::time::timeout(self.wait_max, budget.reserve(user, bytes)).await;
        reserved.map_err(|_| Error::RequestMemory)
    }
}

impl Stage {
    fn new(bytes: usize) -> Self {
        Self {
            small_bytes_max: bytes / 64,
            small: FairBudget::new(bytes / 4),
            large: FairBudget::new(bytes / 4 * 3),
        }
    }
}
