//! Runs a function in a transaction, and runs it again while the transaction is known not to have committed.

use std::time::Duration;

use kalam_link_core::ErrorCode;

use super::{Transaction, TransactionOptions};
use crate::client::Client;
use crate::error::Error;

/// The upper bound of the first delay. It doubles with each retry, and the delay is a random part of it.
const DELAY_FIRST_MS: u64 = 10;
const DELAY_MAX_MS: u64 = 1_000;

/// The error of an attempt, by whether another attempt may succeed.
enum Failure<E> {
    Transient(E),
    Final(E),
}

impl Client {
    /// Runs `body` in a SERIALIZABLE transaction. Commits if it returns `Ok`, and rolls back otherwise.
    ///
    /// `body` runs again after a `CONFLICT`, and after a lost connection or an unavailable cluster before the commit. It
    /// should therefore have no effects outside the transaction. A commit with an unknown outcome is never retried.
    pub async fn transaction<T, E, Body>(
        &self,
        body: impl FnMut(Transaction) -> Body,
    ) -> Result<T, E>
    where
        Body: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        self.transaction_with(TransactionOptions::default(), body)
            .await
    }

    /// Like [`transaction`](Self::transaction), with options.
    pub async fn transaction_with<T, E, Body>(
        &self,
        options: TransactionOptions,
        mut body: impl FnMut(Transaction) -> Body,
    ) -> Result<T, E>
    where
        Body: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let (mut retries, mut bound_ms) = (options.retries, DELAY_FIRST_MS);
        loop {
            let attempt = match self.begin(&options).await {
                Ok(transaction) => finish(body(transaction.clone()).await, transaction).await,
                Err(error) => Err(Failure::new(is_transient(&error), error.into())),
            };
            match attempt {
                Ok(value) => return Ok(value),
                Err(Failure::Transient(_)) if retries > 0 => retries -= 1,
                Err(Failure::Transient(error) | Failure::Final(error)) => return Err(error),
            }
            let random = getrandom::u64().map_err(Error::Random)?;
            tokio::time::sleep(Duration::from_millis(random % bound_ms)).await;
            bound_ms = DELAY_MAX_MS.min(2 * bound_ms);
        }
    }
}

impl<E> Failure<E> {
    fn new(is_transient: bool, error: E) -> Self {
        if is_transient {
            Self::Transient(error)
        } else {
            Self::Final(error)
        }
    }
}

/// Commits or rolls back, depending on the function's result.
async fn finish<T, E: From<Error>>(
    result: Result<T, E>,
    transaction: Transaction,
) -> Result<T, Failure<E>> {
    match result {
        Ok(value) => transaction.commit().await.map(|()| value).map_err(|error| {
            // After other transient errors, the commit may still take effect.
            let is_rolled_back = matches!(error, Error::TransactionLost)
                || error.code() == Some(ErrorCode::Conflict.as_str());
            Failure::new(is_rolled_back, error.into())
        }),
        Err(error) => {
            let is_transient = transaction.0.progress().has_transient_failure;
            // Nothing is committed even if this fails.
            let _ = transaction.rollback().await;
            Err(Failure::new(is_transient, error))
        }
    }
}

/// Returns whether a statement that failed with `error` may succeed in a new transaction.
pub(super) fn is_transient(error: &Error) -> bool {
    match error {
        Error::TransactionLost => true,
        Error::Server { error, .. } => matches!(
            error.code,
            ErrorCode::Conflict
                | ErrorCode::RateLimitExceeded
                | ErrorCode::StorageUnavailable
                | ErrorCode::NotLeader
                | ErrorCode::ClusterUnavailable
                | ErrorCode::LeaderNotAvailable
                | ErrorCode::ShuttingDown
        ),
        _ => false,
    }
}
