//! Builds the executor's requests from a connection's settings, and runs them under the same checks as a WebSocket's.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::TryFutureExt;
use kalam_engine::Catalog;
use kalam_engine::cluster::PERMISSIONS_AGE_MAX;
use kalam_executor::{
    DataRowEncoder, Freshness, InputRows, LockWait, RequestMeta, RequestSettings, RowStream,
    ScriptHandle, StatementResult, WritingCalls,
};
use kalam_link_core::BytesEncoding;
use kalam_link_core::http::SqlRequest;
use kalam_link_core::quote;
use kalam_link_core::statements::enclosable;
use kalam_model::{Caller, Role};
use kalam_serving::metrics::RunningSql;
use kalam_sql::code_pieces;
use serde_json::Value as Json;

use super::Connection;
use crate::listener::client::after;
use crate::listener::statement::Statement;
use crate::listener::{internal_error, query_error};
use crate::protocol::command::Effect;
use crate::protocol::error::sqlstate;
use crate::protocol::row_encoder::RowEncoder;
use crate::protocol::{Error, rewrite};

/// The unit of work in which the executor runs a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    /// The connection's transaction, which the first such statement opens.
    Transaction,
    Alone,
    /// Alone and without cancellation, because an administrative statement has several steps.
    Uninterrupted,
}

/// The optional parts of a request that its SQL and parameters do not contain.
#[derive(Clone, Copy, Default)]
pub(super) struct Attachments<'a> {
    pub input_rows: Option<&'a Arc<InputRows>>,
    pub encoder: Option<&'a RowEncoder<'a>>,
    pub script: Option<&'a ScriptHandle>,
    pub is_definition: bool,
}

impl Connection {
    /// Starts the statement's timeout and applies the rate limit.
    #[inline]
    pub(super) async fn admit(&mut self, statement: &Statement) -> Result<(), Error> {
        let runner = &self.context.runner;
        if let Some(rate) = &runner.rate
            && let Err(failure) = rate.check(&self.caller.user, 1)
        {
            runner.metrics.statement_failed(failure.error.code);
            return Err(failure.error.into());
        }
        self.confirm_access(&statement.sql).await
    }

    /// Fails if the connection is closing. A cluster member also checks the credentials against a recent read index.
    #[inline]
    pub(super) async fn confirm_access(&mut self, sql: &str) -> Result<(), Error> {
        self.client.check_open()?;
        self.restart_timeout();
        if self.context.auth.is_clustered() {
            let request = self.request(sql.to_owned(), Vec::new());
            let catching_up = Box::pin(self.context.runner.executor.catch_up(
                &self.caller,
                &request,
                PERMISSIONS_AGE_MAX,
            ));
            self.freshness =
                Freshness::after_catch_up(self.client.run(catching_up.err_into()).await?);
            let checked = self.client.access.check_credentials();
            self.client.close_on_error(checked)?;
        }
        Ok(())
    }

    pub(super) fn restart_timeout(&mut self) {
        self.client.deadline = after(self.settings.timeout("statement_timeout"));
    }

    /// Returns the catalog as the transaction sees it.
    #[inline]
    pub(super) fn catalog(&self) -> Arc<Catalog> {
        let executor = self.transaction.executor(&self.context);
        executor.state().engine.catalog()
    }

    /// Returns the first schema of `search_path` that exists, or else the last one.
    pub(super) fn namespace(&self) -> Option<String> {
        let mut names = self.settings.search_path().peekable();
        loop {
            let name = names.next()?;
            if names.peek().is_none()
                || (self.transaction.executor(&self.context))
                    .find_namespace(&self.caller, &name)
                    .is_ok()
            {
                return Some(name);
            }
        }
    }

    pub(super) fn request(&self, sql: String, params: Vec<Json>) -> SqlRequest {
        SqlRequest {
            sql,
            params: Some(params),
            namespace_id: self.namespace(),
            request_id: None,
        }
    }

    /// Returns the request for COMMIT or a savepoint statement, which must not depend on `search_path`.
    pub(super) fn control_request(sql: &str) -> SqlRequest {
        SqlRequest {
            sql: sql.to_owned(),
            ..SqlRequest::default()
        }
    }

    pub(super) fn bound_request(&self, statement: &Statement, mut params: Vec<Json>) -> SqlRequest {
        // A client may declare more parameters than the statement uses.
        params.truncate(statement.command.parameters);
        let sql = match statement.command.keywords.as_str() {
            "CREATE TABLE" | "DO" if self.settings.table_type() == Some("shared") => {
                rewrite::shared_by_default(&statement.sql)
            }
            _ => statement.sql_for(&params),
        };
        let is_table = matches!(
            statement.command.keywords.as_str(),
            "CREATE TABLE" | "ALTER TABLE"
        );
        match is_table.then(|| self.settings.numeric_scale()).flatten() {
            Some(scale) => self.request(rewrite::with_numeric_scale(&sql, scale), params),
            None => self.request(sql, params),
        }
    }

    /// Returns the user of SET ROLE, unless that is the authenticated account.
    pub(super) fn role(&self) -> Option<&str> {
        self.settings
            .role()
            .filter(|role| *role != self.caller.user.as_str())
    }

    /// Wraps the statement in EXECUTE AS USER if a role is set, so that it is checked and audited in the same way.
    pub(super) fn apply_role(&self, request: &mut SqlRequest, effect: Effect) -> Result<(), Error> {
        let Some(role) = self.role() else {
            return Ok(());
        };
        let sql = enclosable(&request.sql).ok_or_else(|| {
            Error::new(sqlstate::SYNTAX_ERROR, "unbalanced parentheses or quotes")
        })?;
        let form = if self.settings.has_service_writes() {
            "USER"
        } else {
            "ROLE"
        };
        request.sql = if matches!(effect, Effect::Read | Effect::Write | Effect::Call) {
            // With a parameter, all users share one cached statement.
            let params = request.params.get_or_insert_default();
            params.push(role.into());
            format!("EXECUTE AS {form} ${} ({sql})", params.len())
        } else {
            format!("EXECUTE AS {form} {} ({sql})", quote::literal(role))
        };
        Ok(())
    }

    /// Returns the caller that the role selects. The audit log records an impersonated access to `tables`.
    pub(super) async fn effective_caller(&mut self, tables: &[String]) -> Result<Caller, Error> {
        let (meta, is_role) = (self.meta(), !self.settings.has_service_writes());
        match self.role() {
            Some(role) => self
                .context
                .runner
                .executor
                .impersonate(&self.caller, role, tables, meta)
                .await
                .map(|caller| Caller { is_role, ..caller })
                .map_err(query_error),
            None => Ok(self.caller.clone()),
        }
    }

    pub(super) async fn call(
        &mut self,
        request: &SqlRequest,
        unit: Unit,
    ) -> Result<StatementResult, Error> {
        self.call_with(request, Attachments::default(), unit).await
    }

    #[inline]
    pub(super) async fn call_with(
        &mut self,
        request: &SqlRequest,
        attachments: Attachments<'_>,
        unit: Unit,
    ) -> Result<StatementResult, Error> {
        if unit == Unit::Transaction {
            self.open_session()?;
        }
        let is_committing = AtomicBool::new(unit == Unit::Uninterrupted);
        let meta = self.meta();
        let meta = RequestMeta {
            x_request_id: Some(&*self.request_id),
            input_rows: attachments.input_rows,
            data_rows: attachments
                .encoder
                .map(|encoder| encoder as &dyn DataRowEncoder),
            script: attachments.script,
            presence: Some(&self.presence),
            settings: RequestSettings {
                allows_missing_tables: attachments.is_definition
                    && self.settings.get("check_function_bodies")?.1 == "off",
                is_untimed: attachments.is_definition
                    && self.caller.role.is_admin()
                    && is_schema_change(&request.sql),
                ..meta.settings
            },
            lock_wait: self.lock_wait(unit),
            is_committing: Some(&is_committing),
            ..meta
        };
        let runner = &self.context.runner;
        let session = self
            .transaction
            .session
            .as_mut()
            .filter(|_| unit == Unit::Transaction);
        let running = pin!(runner.run_in(
            session,
            &self.caller,
            request,
            meta,
            RunningSql::begin(&runner.metrics)
        ));
        let mut response = self
            .client
            .run_until_committing(running, &is_committing)
            .await?;
        match response.error {
            Some(error) => {
                let failure = attachments.encoder.and_then(RowEncoder::failure);
                Err(failure.unwrap_or_else(|| error.into()))
            }
            None => response
                .results
                .pop()
                .ok_or_else(|| internal_error("a statement returned no result")),
        }
    }

    pub(super) async fn stream(&mut self, request: &SqlRequest) -> Result<RowStream, Error> {
        let meta = self.meta();
        let meta = RequestMeta {
            x_request_id: Some(&*self.request_id),
            ..meta
        };
        let runner = &self.context.runner;
        let opening = runner
            .executor
            .stream(&self.caller, request, meta)
            .inspect_err(|error| runner.metrics.statement_failed(error.code));
        self.client
            .run(opening.err_into())
            .await
            .inspect(|_| runner.metrics.statements_done(1))
    }

    /// Chooses by the authenticated role, because an end user must not be able to delay anyone.
    fn lock_wait(&self, unit: Unit) -> LockWait {
        if self.caller.role <= Role::User || unit == Unit::Uninterrupted {
            return LockWait::Never;
        }
        let timeout = self.settings.timeout("lock_timeout");
        timeout.map_or(LockWait::Bounded, LockWait::Timeout)
    }

    /// Returns the context of the next request. Only the first request after a catch-up can rely on it.
    pub(super) fn meta(&mut self) -> RequestMeta<'static> {
        self.caller.settings = self.settings.custom().cloned();
        RequestMeta {
            client_ip: Some(self.address),
            settings: RequestSettings {
                is_postgres_listener: true,
                time_zone: self.settings.time_zone(),
                transaction_start: self.transaction.started_at,
                user_rows: self.settings.user_rows(),
                rejects_partial_reads: self.transaction.is_explicit
                    || self.transaction.is_exporting,
                bytes: BytesEncoding::Base64,
                array_bytes: BytesEncoding::Base64,
                writing_calls: if self.settings.is_read_only() {
                    WritingCalls::Forbidden
                } else {
                    WritingCalls::Allowed
                },
                ..RequestSettings::default()
            },
            freshness: std::mem::take(&mut self.freshness),
            ..RequestMeta::default()
        }
    }
}

/// Returns whether a statement is CREATE INDEX or ALTER TABLE, whose duration grows with the table.
fn is_schema_change(sql: &str) -> bool {
    let (_, code) = code_pieces(sql);
    let starts_with = |words: &[&str]| {
        code.len() > words.len()
            && code
                .iter()
                .zip(words)
                .all(|(piece, word)| piece.eq_ignore_ascii_case(word))
    };
    starts_with(&["ALTER", "TABLE"])
        || starts_with(&["CREATE", "INDEX"])
        || starts_with(&["CREATE", "UNIQUE", "INDEX"])
}
