//! The message loop of an authenticated connection.

mod call_executor;
mod copy;
mod extended_protocol;
mod log_failures;
mod portals;
mod prepare;
mod run_statement;
mod session_statements;
mod simple_protocol;
mod transaction;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kalam_engine::Presence;
use kalam_executor::Freshness;
use kalam_model::Caller;
use tokio::runtime::Handle;

use super::Context;
use super::advisory_locks::HeldLocks;
use super::client::Client;
use super::statement::Statement;
use super::transport::disconnected;
use crate::protocol::command::Action;
use crate::protocol::frontend::Message;
use crate::protocol::messages::response::{EmptyQueryResponse, ReadyForQuery};
use crate::protocol::messages::startup::ParameterStatus;
use crate::protocol::settings::Settings;
use crate::protocol::{Error, Severity};
use extended_protocol::PreparedStatement;
use portals::Portals;
use transaction::Transaction;

/// The space for a typical response.
const RESPONSE_BYTES: usize = 512;

/// The state of one connection. Dropping it rolls back its transaction.
pub(super) struct Connection {
    context: Arc<Context>,
    client: Client,
    /// The authenticated account, whatever role is set.
    caller: Caller,
    address: IpAddr,
    /// The request id of the connection's statements, which is its process id.
    request_id: Box<str>,
    presence: Arc<Presence>,
    /// The state of a cluster member when the current statement was admitted.
    freshness: Freshness,
    settings: Settings,
    /// The settings as the client knows them.
    reported: Option<Settings>,
    transaction: Transaction,
    /// The statements by name. The unnamed one has the empty name.
    statements: BTreeMap<String, Arc<PreparedStatement>>,
    portals: Portals,
    locks: Option<Arc<HeldLocks>>,
    /// Whether an error makes the extended protocol ignore messages until the next Sync.
    is_skipping: bool,
}

impl Connection {
    pub fn new(
        context: Arc<Context>,
        client: Client,
        caller: Caller,
        address: IpAddr,
        settings: Settings,
    ) -> Self {
        Self {
            presence: Presence::new(
                Arc::clone(&context.engine),
                Handle::current(),
                client.access.entry.queue(),
            ),
            request_id: client.cancel_key.pid.to_string().into(),
            context,
            client,
            caller,
            address,
            freshness: Freshness::Unconfirmed,
            settings,
            reported: None,
            transaction: Transaction::default(),
            statements: BTreeMap::new(),
            portals: Portals::default(),
            locks: None,
            is_skipping: false,
        }
    }

    /// Serves the connection until it closes. The work is boxed, so that the task of an idle connection stays small.
    pub async fn serve(&mut self) {
        let _ = self.ready().await;
        let reason = loop {
            if let Some(reason) = self.client.fatal.take() {
                break reason;
            }
            let timeout = self
                .settings
                .timeout("idle_in_transaction_session_timeout")
                .filter(|_| self.transaction.is_explicit);
            if self.client.has_input() || self.client.idle(timeout).await.is_ok() {
                Box::pin(self.handle_input()).await;
            }
        };
        self.transaction = Transaction::default();
        self.portals.clear();
        if let Some(locks) = self.locks.take() {
            Box::pin(locks.release(|_, _| true)).await;
        }
        self.client.transport.close(reason).await;
    }

    /// Handles the messages that have arrived. A failure of the socket is recorded in the client.
    #[inline]
    async fn handle_input(&mut self) {
        self.client.output().0.reserve(RESPONSE_BYTES);
        while self.client.has_input() && self.client.fatal.is_none() {
            let Ok(message) = self.client.receive().await else {
                return;
            };
            let oversized = self.client.oversized.take();
            let ends_request = match message {
                Message::Sync(_) => true,
                Message::Query(_) if !self.is_skipping => true,
                Message::Terminate(_) => false,
                _ if self.is_skipping => continue,
                _ => false,
            };
            let handled = match oversized {
                Some(error) => Err(*error),
                None => self.handle(message).await,
            };
            if let Err(error) = handled {
                if self.client.fatal.is_some() {
                    return;
                }
                let error = self.log_failure(None, error);
                self.client.output().report(Severity::Error, error);
                Box::pin(self.fail_transaction()).await;
                self.is_skipping = true;
            }
            if ends_request {
                // A write wakes the client, which can preempt this thread. Running the other ready statements first keeps their
                // code in the CPU caches. A lone client skips this, because yielding costs several system calls.
                let pid = self.client.cancel_key.pid;
                if self.context.last_active_pid.swap(pid, Ordering::Relaxed) != pid {
                    tokio::task::yield_now().await;
                }
                let _ = self.ready().await;
            } else if self.is_skipping || self.client.transport.is_output_full() {
                let _ = self.client.flush().await;
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    #[inline]
    async fn handle(&mut self, message: Message) -> Result<(), Error> {
        match message {
            Message::Query(query) => Box::pin(self.simple_query(&query.query)).await,
            Message::Parse(parse) => Box::pin(self.parse(parse)).await,
            Message::Bind(bind) => self.bind(bind),
            Message::Describe(describe) => self.describe(describe).await,
            Message::Execute(execute) => self.execute(execute).await,
            Message::Close(close) => self.close(close),
            Message::Sync(_) => self.commit_implicit().await,
            Message::Flush(_) => self.client.flush().await,
            // The rest of a COPY that has failed.
            Message::CopyData(_) | Message::CopyDone(_) | Message::CopyFail(_) => Ok(()),
            Message::Terminate(_) => self
                .client
                .close_on_error(Err(disconnected(std::io::ErrorKind::NotConnected.into()))),
            _ => self
                .client
                .close_on_error(Err(Error::protocol("unexpected message"))),
        }
    }

    /// Ends the response to a statement. `had_failed` describes the transaction before the statement.
    fn complete(
        &mut self,
        statement: &Statement,
        rows: u64,
        had_failed: bool,
    ) -> Result<(), Error> {
        let output = self.client.output();
        let tag = match statement.command.action {
            Action::Empty => {
                output.send(&EmptyQueryResponse::new());
                return Ok(());
            }
            Action::Commit if !had_failed => ("COMMIT", None),
            Action::Commit | Action::Rollback => ("ROLLBACK", None),
            Action::Begin(_) => ("BEGIN", None),
            _ => statement.command.tag(rows),
        };
        output.complete(tag)
    }

    /// Reports the changed settings and the transaction's status, and sends the output.
    #[inline]
    async fn ready(&mut self) -> Result<(), Error> {
        self.is_skipping = false;
        if !(self.reported.as_ref()).is_some_and(|known| self.settings.has_values_of(known)) {
            self.report_settings();
        }
        self.client
            .output()
            .send(&ReadyForQuery::new(self.transaction.status()));
        self.client.flush().await
    }

    fn report_settings(&mut self) {
        for (name, value) in self.settings.to_report(self.reported.as_ref()) {
            self.client
                .output()
                .send(&ParameterStatus::new(name.to_owned(), value.to_owned()));
        }
        self.reported = Some(self.settings.clone());
    }

    fn notify(&mut self, severity: Severity, code: &'static str, message: &str) {
        if self.settings.shows(severity) {
            self.client
                .output()
                .report(severity, Error::new(code, message));
        }
    }
}
