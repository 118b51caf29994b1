//! Runs a function in a transaction, and runs it again while the transaction is known not to have committed.

use std::time::Duration;

use kalam_link_core::retry::{Outcome, TEMPORARY_CODES, TRANSACTION_BACKOFF};

use super::{Transaction, TransactionOptions, outcome_in_transaction};
use crate::client::Client;
use crate::error::Error;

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
        let mut failures = 0;
        loop {
            let attempt = match self.begin(&options).await {
                Ok(transaction) => finish(body(transaction.clone()).await, transaction).await,
                Err(error) => Err(Failure::new(is_transient(&error), error.into())),
            };
            match attempt {
                Ok(value) => return Ok(value),
                Err(Failure::Transient(_)) if failures < options.retries => {}
                Err(Failure::Transient(error) | Failure::Final(error)) => return Err(error),
            }
            let random = getrandom::u64().map_err(Error::Random)?;
            let bound_ms = TRANSACTION_BACKOFF.delay_bound_ms(failures).unwrap_or(1);
            tokio::time::sleep(Duration::from_millis(random % bound_ms)).await;
            failures += 1;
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
            Failure::new(
                outcome_in_transaction(&error) == Outcome::NotApplied,
                error.into(),
            )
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
        Error::Server { error, .. } => TEMPORARY_CODES.contains(&error.code),
        _ => false,
    }
}
