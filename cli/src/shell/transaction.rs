//! Routes statements to the session's interactive transaction, and tracks its state across inputs.

use kalam_link::core::http::Status;
use kalam_link::core::statements::split;
use kalam_link::{SqlResponse, Transaction, TransactionState, Transport};

use crate::error::Error;
use crate::script_parser::{TransactionEnd, is_begin, needs_request_id, transaction_end};
use crate::shell::{Messages, Shell};

/// The session's position relative to an interactive transaction.
#[derive(Debug, Default)]
pub enum TransactionBlock {
    #[default]
    Outside,
    Inside(Transaction),
    /// The transaction was rolled back before its COMMIT or ROLLBACK. Its remaining statements are rejected, because
    /// each of them would otherwise commit on its own.
    Aborted,
}

impl TransactionBlock {
    /// Returns psql's prompt marker: `*` in a transaction, and `!` in a failed transaction.
    #[must_use]
    pub fn marker(&self) -> &'static str {
        match self {
            Self::Outside => "",
            Self::Inside(transaction) if transaction.state() == TransactionState::Open => "*",
            Self::Inside(_) | Self::Aborted => "!",
        }
    }

    #[must_use]
    pub fn is_outside(&self) -> bool {
        matches!(self, Self::Outside)
    }

    /// Rejects a meta-command that cannot be part of a transaction.
    ///
    /// # Errors
    ///
    /// [`Error::CommandInTransaction`].
    pub fn require_outside(&mut self, command: &'static str) -> Result<(), Error> {
        if self.is_outside() {
            return Ok(());
        }
        self.abort();
        Err(Error::CommandInTransaction { command })
    }

    /// Rolls back because a statement could not run. A later COMMIT must not commit the others without it.
    pub(super) fn abort(&mut self) {
        if !self.is_outside() {
            *self = Self::Aborted;
        }
    }
}

impl Shell {
    /// Sends one of the user's statements, in the open transaction if there is one.
    pub(super) async fn execute(&mut self, sql: &str) -> Result<SqlResponse, Error> {
        match &self.transaction {
            TransactionBlock::Outside if is_begin(sql) && split(sql).count() == 1 => {
                self.begin(sql).await
            }
            TransactionBlock::Outside => {
                let mut request = self.request(sql);
                request.request_id = needs_request_id(sql).then(|| self.client.new_request_id());
                self.wait_for(self.client.request(request, Transport::Http))
                    .await
            }
            TransactionBlock::Inside(transaction) => {
                self.execute_in(transaction.clone(), sql).await
            }
            TransactionBlock::Aborted => self.execute_aborted(sql),
        }
    }

    async fn begin(&mut self, sql: &str) -> Result<SqlResponse, Error> {
        // A script that continues after a failed BEGIN must not run the transaction's statements.
        if !self.is_prompt() {
            self.transaction = TransactionBlock::Aborted;
        }
        let begin = self.client.begin_with_request(self.request(sql));
        let (transaction, response) = self.wait_for(begin).await?;
        self.transaction = TransactionBlock::Inside(transaction);
        Ok(response)
    }

    async fn execute_in(
        &mut self,
        transaction: Transaction,
        sql: &str,
    ) -> Result<SqlResponse, Error> {
        let response = transaction.request(self.request(sql));
        let result = self.wait_for(response).await;
        let end = last_transaction_end(sql);
        let has_response = matches!(
            result,
            Ok(_) | Err(Error::Link(kalam_link::Error::Server { .. }))
        );
        if has_response && transaction.state() != TransactionState::Closed {
            return result;
        }
        if transaction.state() != TransactionState::Closed {
            // The statement may still be running, and only closing its connection cancels it.
            self.client.break_connection();
        }
        self.transaction = match end {
            Some(_) => TransactionBlock::Outside,
            None if result.is_ok() => TransactionBlock::Outside,
            None => TransactionBlock::Aborted,
        };
        match (end, result) {
            (
                Some(TransactionEnd::Rollback),
                Err(Error::Link(kalam_link::Error::TransactionLost)),
            ) => Ok(self.rolled_back()),
            (Some(TransactionEnd::Commit), Err(Error::Interrupted)) => {
                self.print_message(&kalam_link::Error::CommitUnknown.to_string());
                Err(Error::Interrupted)
            }
            (_, result) => result,
        }
    }

    fn execute_aborted(&mut self, sql: &str) -> Result<SqlResponse, Error> {
        let end = transaction_end(sql).filter(|_| split(sql).count() == 1);
        let end = end.ok_or(Error::AbortedTransaction)?;
        self.transaction = TransactionBlock::Outside;
        match end {
            TransactionEnd::Commit => Err(Error::NotCommitted),
            TransactionEnd::Rollback => Ok(self.rolled_back()),
        }
    }

    /// Reports the ROLLBACK of a transaction that the server has already discarded, and returns an empty response.
    fn rolled_back(&self) -> SqlResponse {
        if self.messages == Messages::Shown {
            self.print_message("Transaction rolled back");
        }
        SqlResponse {
            status: Status::Success,
            results: Vec::new(),
            took: 0.0,
            error: None,
        }
    }
}

fn last_transaction_end(sql: &str) -> Option<TransactionEnd> {
    transaction_end(split(sql).last()?.text)
}
