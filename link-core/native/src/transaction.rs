//! Interactive transactions, whose statements run one after another over the client's WebSocket. `retry` runs a whole
//! transaction again after a conflict.

mod options;
mod retry;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kalam_link_core::http::{SqlRequest, SqlResponse};
use kalam_link_core::message::TransactionState;
use kalam_link_core::retry::Outcome;
use kalam_link_core::session::QueryError;
use kalam_link_core::statements::{pieces, split};
use serde_json::Value as Json;
use tokio::sync::OwnedSemaphorePermit;

use crate::client::{Client, request};
use crate::error::Error;
use crate::http::accept;
pub use options::{Isolation, TransactionOptions};

/// An interactive transaction. Its statements see its earlier writes, which nobody else sees before the commit.
///
/// Clones refer to the same transaction. Dropping the last clone rolls it back, and so does a lost connection. A
/// statement whose future is dropped may still run in the transaction.
#[derive(Clone, Debug)]
pub struct Transaction(Arc<Shared>);

/// The state that the clones of a transaction share.
#[derive(Debug)]
struct Shared {
    client: Client,
    id: u64,
    namespace: Option<String>,
    progress: Mutex<Progress>,
}

/// The state of a transaction, as far as the responses have shown it.
#[derive(Debug)]
struct Progress {
    state: TransactionState,
    /// One of the WebSocket's limited transaction slots. It is held until the transaction is closed on the server.
    slot: Option<OwnedSemaphorePermit>,
    /// Whether a statement has failed in a way that another attempt may avoid.
    has_transient_failure: bool,
}

impl Client {
    /// Starts a transaction that the caller commits. Prefer [`transaction`](Self::transaction), which also retries.
    ///
    /// A WebSocket allows 16 open transactions. Further calls wait until one of them is closed.
    pub async fn begin(&self, options: &TransactionOptions) -> Result<Transaction, Error> {
        let (transaction, _) = self.begin_with_request(options.begin_request()).await?;
        Ok(transaction)
    }

    /// Starts a transaction with a BEGIN statement that a user has typed.
    #[doc(hidden)]
    pub async fn begin_with_request(
        &self,
        begin: SqlRequest,
    ) -> Result<(Transaction, SqlResponse), Error> {
        let slot = self.transaction_slot().await?;
        let transaction = Transaction(Arc::new(Shared {
            client: self.clone(),
            id: self.next_id(),
            namespace: begin.namespace_id.clone(),
            progress: Mutex::new(Progress {
                state: TransactionState::Open,
                slot: Some(slot),
                has_transient_failure: false,
            }),
        }));
        let response = transaction.request(begin).await?;
        Ok((transaction, response))
    }
}

impl Transaction {
    /// Runs one or more statements. `params` are the values of `$1`, `$2`, …
    ///
    /// After the server has rejected a statement, it accepts only a rollback. To continue after an error, run the
    /// statement in a [`savepoint`](Self::savepoint).
    pub async fn query(
        &self,
        sql: impl Into<String>,
        params: &[Json],
    ) -> Result<SqlResponse, Error> {
        self.request(request(sql, params)).await
    }

    /// Calls a function or procedure. [`SqlRequest::call`] describes the parameters.
    pub async fn call(&self, routine: &str, arguments: Json) -> Result<SqlResponse, Error> {
        self.request(SqlRequest::call(routine, arguments)).await
    }

    /// Like [`query`](Self::query), with the request's own default namespace. The server rejects a `request_id`.
    pub async fn request(&self, mut request: SqlRequest) -> Result<SqlResponse, Error> {
        let shared = &*self.0;
        request.namespace_id = request.namespace_id.or_else(|| shared.namespace.clone());
        let is_commit = has_commit(&request.sql);
        let closed = Some(TransactionState::Closed);
        let (result, state) = match shared.client.request_in(shared.id, request).await {
            Ok(result) => {
                let state = result.transaction;
                (accept(result.into_response()), state)
            }
            Err(Error::Query(QueryError::NotSent)) => (Err(Error::TransactionLost), closed),
            Err(Error::Query(QueryError::Interrupted)) if !is_commit => {
                (Err(Error::TransactionLost), closed)
            }
            Err(error) => (Err(error), None),
        };
        let result = result.map_err(|error| match outcome_in_transaction(&error) {
            Outcome::Unknown if is_commit => Error::CommitUnknown,
            _ => error,
        });
        let mut progress = shared.progress();
        progress.has_transient_failure |= result.as_ref().is_err_and(retry::is_transient);
        // Concurrent statements may record their responses in any order, but a closed transaction stays closed.
        if let Some(state) = state
            && progress.state != TransactionState::Closed
        {
            progress.state = state;
        }
        if state == closed {
            progress.slot = None;
        }
        result
    }

    /// Runs `body` in a savepoint. If it fails, its writes are undone and the transaction can continue.
    ///
    /// Savepoints can be nested, but they must not run concurrently with other statements of the transaction.
    pub async fn savepoint<T, E, Body>(&self, body: impl FnOnce(Self) -> Body) -> Result<T, E>
    where
        Body: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let name = format!("savepoint_{}", self.0.client.next_id());
        self.query(format!("SAVEPOINT {name}"), &[]).await?;
        let result = body(self.clone()).await;
        if result.is_ok() {
            self.query(format!("RELEASE {name}"), &[]).await?;
        } else {
            // If this fails, the transaction cannot commit, and the body's error is the more useful one.
            let undo = format!("ROLLBACK TO {name}; RELEASE {name}");
            let _ = self.query(undo, &[]).await;
        }
        result
    }

    /// Commits the transaction. Fails with [`Error::CommitUnknown`] if its outcome is unknown.
    pub async fn commit(self) -> Result<(), Error> {
        self.query("COMMIT", &[]).await.map(drop)
    }

    /// Discards the transaction's writes. This succeeds if the transaction is already closed or lost.
    pub async fn rollback(self) -> Result<(), Error> {
        if self.state() == TransactionState::Closed {
            return Ok(());
        }
        match self.query("ROLLBACK", &[]).await {
            Err(error) if self.state() != TransactionState::Closed => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the state after the last response.
    #[must_use]
    pub fn state(&self) -> TransactionState {
        self.0.progress().state
    }
}

impl Shared {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let Some(slot) = self.progress().slot.take() else {
            return;
        };
        let (client, id) = (self.client.clone(), self.id);
        // The task exits with the response, or after the request timeout.
        self.client.runtime().spawn(async move {
            // An error means that the connection is lost, which also rolls back.
            let _ = client.request_in(id, request("ROLLBACK", &[])).await;
            drop(slot);
        });
    }
}

/// Works like [`Error::outcome`], but the request's earlier statements have not committed by themselves.
fn outcome_in_transaction(error: &Error) -> Outcome {
    match error {
        Error::Server { error, .. } => Outcome::of_error(error, 0),
        other => other.outcome(),
    }
}

/// Returns whether any statement in `sql` is a COMMIT.
fn has_commit(sql: &str) -> bool {
    split(sql)
        .filter_map(|statement| pieces(statement.text).next())
        .any(|(_, word)| word.eq_ignore_ascii_case("COMMIT") || word.eq_ignore_ascii_case("END"))
}
