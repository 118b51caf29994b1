//! Decides where a statement runs: in the connection, in the catalog interpreter or in the executor, and whether it is
//! part of a transaction.

use std::borrow::Cow;
use std::sync::Arc;

use kalam_executor::{IsolationLevel, StatementResult};
use kalam_link_core::diagnostics;
use kalam_link_core::http::SqlRequest;
use kalam_link_core::quote;
use kalam_sql::parse::policy::PolicyStatement;
use kalam_sql::statement::Statement::{CreateNamespace, DropNamespace, Policy};
use kalam_sql::{PUBLIC_SCHEMA, PublicSchema};

use super::Connection;
use super::call_executor::{Attachments, Unit};
use crate::catalog::CatalogQuery;
use crate::listener::advisory_locks::HeldLocks;
use crate::listener::catalog::CatalogRequest;
use crate::listener::rows::Rows;
use crate::listener::setval::SetvalQuery;
use crate::listener::statement::Statement;
use crate::protocol::command::{Action, Effect, effect_of};
use crate::protocol::error::sqlstate;
use crate::protocol::row_encoder::RowEncoder;
use crate::protocol::types::Column;
use crate::protocol::{Error, Formats, Severity, rewrite};

const USER_TABLE_NOTICE: &str = "this is a USER table, in which each account sees only its own rows: to choose the type of new tables, run ALTER USER … SET kalam.table_type = 'shared' or 'user', and reconnect";

/// The place of a statement in its implicit transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    BeforeOthers,
    Last,
}

/// The way in which a client reads a result.
#[derive(Clone, Copy)]
pub(super) enum Fetch<'a> {
    /// All rows in these formats. The client may already know the columns.
    All(&'a Formats, Option<&'a [Column]>),
    InParts,
}

impl Connection {
    /// Runs a statement with the decoded values of its parameters.
    #[inline]
    pub(super) async fn run(
        &mut self,
        statement: &Statement,
        values: &[Option<String>],
        position: Position,
        fetch: Fetch<'_>,
    ) -> Result<Rows, Error> {
        self.transaction.check_usable(&statement.command)?;
        // A client must always be able to roll back, and COMMIT has its own checks.
        if !statement.command.ends_failure() {
            self.admit(statement).await?;
        }
        if let Some(setval) = &statement.setval {
            return Box::pin(self.run_setval(setval)).await;
        }
        if let Some(query) = &statement.catalog_query {
            return Box::pin(self.run_catalog_query(statement, query, values)).await;
        }
        match &statement.command.action {
            Action::Execute(effect) => {
                return self
                    .run_in_executor(statement, *effect, values, position, fetch)
                    .await;
            }
            Action::Session(session) => {
                return Box::pin(self.run_session_statement(session, position)).await;
            }
            Action::Empty => {}
            Action::Begin(modes) => self.begin(*modes)?,
            Action::Commit => Box::pin(self.commit()).await?,
            Action::Rollback => Box::pin(self.roll_back()).await,
            Action::Control(control) => Box::pin(self.control(control, &statement.sql)).await?,
            Action::Use(name) => self.use_namespace(name)?,
        }
        Ok(Rows::default())
    }

    #[inline]
    async fn run_in_executor(
        &mut self,
        statement: &Statement,
        mut effect: Effect,
        values: &[Option<String>],
        position: Position,
        fetch: Fetch<'_>,
    ) -> Result<Rows, Error> {
        self.transaction.start();
        if statement.command.is_dml() {
            self.check_row_security()?;
        }
        let style = self.settings.result_style();
        let params = statement
            .parameters
            .iter()
            .zip(values)
            .map(|(parameter, value)| parameter.to_json(value.as_deref(), style.zone));
        let mut request = self.bound_request(statement, params.collect::<Result<_, _>>()?);
        if matches!(effect, Effect::Definition | Effect::OutsideBlock) {
            // The keywords do not classify a statement that is misspelled, or that parses only with its parameters.
            effect = self
                .check_definition(&request, &statement.command.keywords)
                .map_err(|error| statement.locate(error, &request.sql))?;
        }
        self.apply_role(&mut request, effect)?;
        let sees_own_definitions = effect == Effect::Independent
            && statement.command.is_lookup()
            && matches!(self.transaction.executor(&self.context), Cow::Owned(_));
        let unit = if sees_own_definitions {
            Unit::Transaction
        } else {
            self.unit_for(effect, position, &statement.command.keywords)?
        };
        if (effect, unit) == (Effect::Read, Unit::Alone) && matches!(fetch, Fetch::InParts) {
            let stream = Box::pin(self.stream(&request)).await?;
            return Ok(Rows::stream(
                statement.columns(&stream.fields),
                stream,
                style,
            ));
        }
        let lacks_table_type = effect == Effect::Definition
            && self.settings.table_type().is_none()
            && rewrite::shared_by_default(&statement.sql) != statement.sql;
        // A dump suppresses the notice below, and a table's type cannot be changed later.
        if lacks_table_type && self.settings.forbids_row_security() {
            let what = "CREATE TABLE without a table type in a dump of PostgreSQL";
            return Err(Error::unsupported(what).with_hint(
                "first run SET kalam.table_type = shared; with 'user', each account sees only its own rows",
            ));
        }
        let tables_before = lacks_table_type.then(|| self.table_count());
        let encoder = match fetch {
            Fetch::All(formats, described) => Some(RowEncoder::new(formats, described, style)),
            Fetch::InParts => None,
        };
        let attachments = Attachments {
            encoder: encoder.as_ref(),
            script: Some(&statement.script),
            input_rows: None,
            is_definition: effect == Effect::Definition,
        };
        let result = self.call_with(&request, attachments, unit).await;
        let result = result.map_err(|error| statement.locate(error, &request.sql))?;
        if tables_before.is_some_and(|count| count < self.table_count()) {
            self.notify(Severity::Notice, sqlstate::SUCCESS, USER_TABLE_NOTICE);
        }
        self.transaction.has_run_query |= statement.command.is_dml();
        self.send_notices(&result, effect);
        Ok(match result.rows {
            Some(rows) => Rows::encoded(
                statement.columns(&result.schema),
                result.schema,
                rows,
                result.row_count,
                style,
            ),
            None => Rows::affected(result.row_count),
        })
    }

    fn send_notices(&mut self, result: &StatementResult, effect: Effect) {
        // The command tag replaces the usual message of a write or of DDL.
        if let Some(message) = &result.message
            && result.rows.is_some()
            && !matches!(effect, Effect::Read | Effect::Write | Effect::Call)
        {
            self.notify(Severity::Notice, sqlstate::SUCCESS, message);
        } else {
            for notice in &result.notices {
                let (severity, code) = match notice.severity {
                    diagnostics::Severity::Notice => (Severity::Notice, sqlstate::SUCCESS),
                    diagnostics::Severity::Warning => (Severity::Warning, sqlstate::WARNING),
                };
                self.notify(severity, code, &notice.message);
            }
        }
    }

    fn table_count(&self) -> usize {
        self.catalog().tables().count()
    }

    /// Checks the syntax, rejects the policies of a dump, and protects the schema `public`, which the catalog shows as an existing schema.
    /// Returns the statement's effect.
    fn check_definition(&self, request: &SqlRequest, keywords: &str) -> Result<Effect, Error> {
        let public = self.catalog().public_schema();
        let params = request.params.as_deref().unwrap_or_default();
        let parsed = kalam_sql::parse_with(&request.sql, params, public)?.pop();
        let parsed = parsed.ok_or(kalam_sql::Error::Empty)?.statement;
        let effect = effect_of(&parsed);
        match parsed {
            // `pg_dump` turns `row_security` off. Its policies rely on later statements and on privileges to restrict them.
            Policy(PolicyStatement::Create(_)) if self.settings.forbids_row_security() => {
                Err(Error::unsupported("CREATE POLICY in a dump of PostgreSQL").with_hint(
                    "use kalam import, which also copies the privileges; in a script of your own, remove SET row_security = off",
                ))
            }
            _ if public == PublicSchema::Literal => Ok(effect),
            CreateNamespace { name, .. }
                if name == PUBLIC_SCHEMA && keywords == "CREATE SCHEMA" =>
            {
                Err(Error::new(
                    sqlstate::DUPLICATE_SCHEMA,
                    "schema `public` already exists",
                ))
            }
            DropNamespace { name, .. } if name == PUBLIC_SCHEMA => {
                Err(Error::unsupported("dropping the schema `public`")
                    .with_hint("drop its tables, or keep them in another schema"))
            }
            _ => Ok(effect),
        }
    }

    pub(super) fn unit_for(
        &self,
        effect: Effect,
        position: Position,
        keywords: &str,
    ) -> Result<Unit, Error> {
        let (transaction, isolation) = (&self.transaction, self.settings.isolation());
        let is_alone = position == Position::Last && !transaction.is_explicit;
        Ok(match effect {
            Effect::Independent => Unit::Alone,
            Effect::Write | Effect::Definition | Effect::OutsideBlock
                if self.settings.is_read_only() =>
            {
                return Err(Error::new(
                    sqlstate::READ_ONLY_SQL_TRANSACTION,
                    format!("cannot execute {keywords} in a read-only transaction"),
                ));
            }
            Effect::OutsideBlock if transaction.is_explicit || transaction.session.is_some() => {
                let hint =
                    "a rollback could not undo it: commit first, and send it in autocommit mode";
                return Err(Error::new(
                    sqlstate::ACTIVE_SQL_TRANSACTION,
                    "this statement cannot run inside a transaction block",
                )
                .with_hint(hint));
            }
            Effect::OutsideBlock => Unit::Uninterrupted,
            _ if transaction.session.is_some() => Unit::Transaction,
            // Before its first write, READ COMMITTED takes a new snapshot for each query, so it needs no state.
            Effect::Read if is_alone || isolation == IsolationLevel::ReadCommitted => Unit::Alone,
            Effect::Call | Effect::Definition if is_alone => Unit::Alone,
            Effect::Write if is_alone && isolation != IsolationLevel::Serializable => Unit::Alone,
            Effect::Read | Effect::Write | Effect::Call | Effect::Definition => Unit::Transaction,
        })
    }

    async fn run_setval(&mut self, setval: &SetvalQuery) -> Result<Rows, Error> {
        let (query, mut calls) = (Statement::new(&setval.arguments, None)?, Vec::new());
        // A counter serves all users, so the maximum of the caller's rows would be too low.
        self.transaction.is_exporting = true;
        let rows = self
            .run(&query, &[], Position::BeforeOthers, Fetch::InParts)
            .await;
        self.transaction.is_exporting = false;
        let mut rows = rows?;
        let literal = |value: Option<&str>| value.map_or_else(|| "NULL".to_owned(), quote::literal);
        rows.send(&mut self.client, 2, |_, row| {
            calls.push(setval.call(&literal(row[0].as_deref()), &literal(row[1].as_deref())));
            Ok(())
        })
        .await?;
        drop(rows);
        let call = match &calls[..] {
            [] => setval.call("NULL", "NULL") + " WHERE false",
            [call] => call.clone(),
            _ => {
                return Err(Error::unsupported("setval for several rows of a table")
                    .with_hint("select max(id)"));
            }
        };
        self.run(
            &Statement::new(&call, None)?,
            &[],
            Position::Last,
            Fetch::InParts,
        )
        .await
    }

    async fn run_catalog_query(
        &mut self,
        statement: &Statement,
        query: &Arc<CatalogQuery>,
        values: &[Option<String>],
    ) -> Result<Rows, Error> {
        let caller = self.effective_caller(&["pg_catalog".to_owned()]).await?;
        if caller.role.is_admin() && self.locks.is_none() {
            self.locks = Some(HeldLocks::new(
                &self.context.locks,
                self.client.access.entry.queue(),
            )?);
        }
        let role = self.settings.role().map(str::to_owned);
        let request = CatalogRequest {
            query: Arc::clone(query),
            values: values.to_vec(),
            caller,
            namespace: self.namespace(),
            settings: self.settings.clone(),
            locks: self.locks.clone(),
            pid: self.client.cancel_key.pid,
            queued: Some(Vec::new()),
        };
        let (rows, request) = {
            let (context, parameters) = (&self.context, &statement.parameters);
            let executor = self.transaction.executor(context);
            let running = (context.catalog).run(context, executor.state(), request, parameters);
            self.client.run(running).await?
        };
        for sql in request.queued.unwrap_or_default() {
            let definition = Statement::new(&sql, None)?;
            self.run_in_executor(
                &definition,
                Effect::Definition,
                &[],
                Position::Last,
                Fetch::All(&Formats::default(), None),
            )
            .await?;
        }
        self.settings = request.settings;
        if self.settings.role() != role.as_deref() {
            self.effective_caller(&[]).await?;
        }
        Ok(rows)
    }
}
