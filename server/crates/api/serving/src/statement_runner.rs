//! Runs the statements of a request from any listener: applies the rate limit, records metrics and builds the response
//! envelope.

use std::sync::Arc;

use kalam_executor::{Executor, Outcome, RequestMeta, ResponseReservation, Session};
use kalam_link_core::http::{SqlRequest, Status};
use kalam_link_core::statements;
use kalam_model::Caller;

use crate::auth::rate_limit::RateLimit;
use crate::metrics::{Metrics, RunningSql};
use crate::response::{EncodedResponse, RequestError};

/// The executor, wrapped with rate limiting and metrics. Cheap to clone.
#[derive(Clone)]
pub struct StatementRunner {
    pub executor: Executor,
    pub rate: Option<Arc<RateLimit>>,
    pub metrics: Arc<Metrics>,
}

impl StatementRunner {
    /// Charges the request's statements to the caller's rate limit.
    #[inline]
    pub fn check_rate(&self, caller: &Caller, request: &SqlRequest) -> Result<(), RequestError> {
        let Some(rate) = &self.rate else {
            return Ok(());
        };
        let count = statements::split(&request.sql).count();
        rate.check(&caller.user, u32::try_from(count).unwrap_or(u32::MAX))
    }

    /// Runs a request that has passed the rate limit. Dropping the future cancels it.
    #[inline]
    pub fn run<'a>(
        &'a self,
        caller: &'a Caller,
        request: &'a SqlRequest,
        meta: RequestMeta<'a>,
        running: RunningSql,
    ) -> impl Future<Output = EncodedResponse> + use<'a> {
        self.run_in(None, caller, request, meta, running)
    }

    /// Like [`run`](Self::run), in the transaction of `session` if there is one.
    #[inline]
    pub async fn run_in(
        &self,
        session: Option<&mut Session>,
        caller: &Caller,
        request: &SqlRequest,
        meta: RequestMeta<'_>,
        mut running: RunningSql,
    ) -> EncodedResponse {
        let meta = RequestMeta {
            is_long_poll: Some(&running.is_long_poll),
            ..meta
        };
        let Outcome { results, error } = match session {
            // Boxed, so that the future of an ordinary request stays small.
            Some(session) => {
                Box::pin(self.executor.execute_in(session, caller, request, meta)).await
            }
            None => self.executor.execute(caller, request, meta).await,
        };
        running.finish();
        self.metrics.statements_done(results.len());
        if let Some(error) = &error {
            self.metrics.statement_failed(error.code);
        }
        EncodedResponse {
            status: if error.is_some() {
                Status::Error
            } else {
                Status::Success
            },
            results,
            took: milliseconds(&running),
            error,
        }
    }

    /// Builds the response to a request that was rejected before any statement ran.
    pub fn rejected(&self, failure: &RequestError, mut running: RunningSql) -> EncodedResponse {
        self.metrics.statement_failed(failure.error.code);
        running.finish();
        EncodedResponse {
            status: Status::Error,
            results: Vec::new(),
            took: milliseconds(&running),
            error: Some(failure.error.clone()),
        }
    }
}

/// Returns the total size of a response's encoded rows.
pub fn rows_bytes(response: &EncodedResponse) -> usize {
    response
        .results
        .iter()
        .filter_map(|result| result.rows.as_ref())
        .map(|rows| rows.get().len())
        .sum()
}

/// Takes the guards that count a response against `limits.unsent_answers_bytes`. Keep them until it has been sent.
pub fn take_unsent(response: &mut EncodedResponse) -> Vec<ResponseReservation> {
    response
        .results
        .iter_mut()
        .filter_map(|result| result.rows.as_mut()?.take_unsent())
        .collect()
}

/// Returns the elapsed time in milliseconds, with three decimals.
#[inline]
pub fn milliseconds(running: &RunningSql) -> f64 {
    running.took().as_micros() as f64 / 1_000.0
}
