//! What one statement runs in. The code of each kind of statement imports this, and this imports none of it.

use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use kalam_engine::{Catalog, Engine, Job, JobInfo, JobStatus, Presence, Rights};
use kalam_link_core::BytesEncoding;
use kalam_link_core::http::SqlRequest;
use kalam_model::{AuditRecord, Caller, ErrorCode, Namespace, Timestamp};
use kalam_sql::statement::IfExists;
use kalam_sql::{Effort, EvalContext, RoundedParams};
use serde_json::Value as Json;

use super::idempotency::RequestKey;
use super::impersonation_audit::DueAudit;
use crate::context::id_generator::Ids;
use crate::context::read_view::Moment;
use crate::context::running_queries::SQL_CHARS_MAX;
use crate::context::statement_context::StatementContext;
use crate::error::Error;
use crate::limits::{Limits, Room};
use crate::output::result::{self, Answer};
use crate::output::unsent_responses::UnsentAnswers;
use crate::planner::Planner;

/// What is known about a request beyond its body.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestMeta<'a> {
    /// `X-Request-ID`, for logs and the audit log.
    pub x_request_id: Option<&'a str>,
    pub client_ip: Option<IpAddr>,
    /// Without it addresses are relative to that of the request.
    pub ws_origin: Option<WsOrigin<'a>>,
    /// Parameters that are not what was written; see [`rounded_params`](crate::rounded_params).
    pub rounded: Option<&'a RoundedParams>,
    /// Of the socket that the request came through.
    pub presence: Option<&'a Arc<Presence>>,
    /// How the client wants the values of BYTES columns.
    pub bytes: BytesEncoding,
}

/// Where the client reaches the server with a WebSocket. Displays as `ws://host:port`.
#[derive(Clone, Copy, Debug)]
pub struct WsOrigin<'a> {
    /// With the port, if it is not that of the scheme.
    pub host: &'a str,
    /// Whether there is TLS on the way.
    pub is_secure: bool,
}

impl Display for WsOrigin<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_secure { "wss" } else { "ws" };
        write!(f, "{scheme}://{}", self.host)
    }
}

/// What all statements of a server share.
pub(crate) struct Inner {
    pub engine: Arc<Engine>,
    pub limits: Limits,
    pub planner: Planner,
    pub ids: Ids,
    pub unsent: UnsentAnswers,
}

/// What one statement runs in.
#[derive(Clone)]
pub(crate) struct Call<'a> {
    pub inner: &'a Inner,
    pub caller: &'a Caller,
    pub namespace: Namespace,
    /// The text of the statement.
    pub sql: &'a str,
    pub params: &'a [Json],
    pub now: Timestamp,
    /// What the statement reads, inside of a unit of work that has to read the same.
    pub moment: Option<Moment>,
    pub deadline: Instant,
    pub room: Room,
    pub meta: RequestMeta<'a>,
    pub due_audit: Option<&'a DueAudit>,
}

impl<'a> Call<'a> {
    /// Sets clock and deadline for the next statement.
    pub fn restart(&mut self) {
        self.now = Timestamp::now();
        self.deadline = self.inner.limits.deadline();
    }

    /// What the planner needs.
    pub fn context(&self) -> StatementContext {
        StatementContext {
            namespace: self.namespace.clone(),
            sql: self.sql.chars().take(SQL_CHARS_MAX).collect(),
            x_request_id: self.meta.x_request_id.map(str::to_owned),
            params: self.params.to_vec(),
            rounded: self.meta.rounded.cloned(),
            now: self.now,
            moment: self.moment(),
            deadline: self.deadline,
        }
    }

    /// What the statement reads.
    pub fn moment(&self) -> Moment {
        let moment = self.moment.clone();
        moment.unwrap_or_else(|| Moment::now(&self.inner.engine))
    }

    /// What the caller may read and write at that moment.
    pub fn rights<'m>(&'m self, moment: &'m Moment) -> Rights<'m> {
        moment.rights(self.inner.engine.permits(), self.caller)
    }

    pub fn catalog(&self) -> Arc<Catalog> {
        match &self.moment {
            Some(moment) => Arc::clone(&moment.catalog),
            None => self.inner.engine.catalog(),
        }
    }

    /// What compiled expressions need that no planner can evaluate instead.
    pub fn eval(&self) -> EvalContext<'a> {
        self.eval_within(Effort::LARGE)
    }

    /// What compiled expressions need that may go through so many bytes of text together.
    pub fn eval_within(&self, effort: usize) -> EvalContext<'a> {
        EvalContext {
            now: self.now,
            user: &self.caller.user,
            params: self.params,
            rounded: self.meta.rounded,
            ids: &self.inner.ids,
            effort: Effort::new(effort),
        }
    }

    pub fn message(&self, text: impl Into<String>) -> Answer {
        result::message(&self.caller.user, text)
    }

    /// The answer of `DROP … [IF EXISTS]`.
    pub fn dropped(
        &self,
        what: &str,
        if_exists: IfExists,
        outcome: Result<(), kalam_engine::Error>,
    ) -> Result<Answer, Error> {
        match outcome {
            Ok(()) => Ok(self.message(format!("{what} dropped"))),
            Err(kalam_engine::Error::NotFound { .. }) if if_exists == IfExists::Ignore => {
                Ok(self.message(format!("{what} not found")))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub fn timeout(&self) -> Error {
        Error::Timeout {
            limit_ms: self.inner.limits.statement_timeout_ms,
        }
    }

    /// Fails if the statement's time is over.
    pub fn check_time(&self) -> Result<(), Error> {
        if Instant::now() > self.deadline {
            Err(self.timeout())
        } else {
            Ok(())
        }
    }

    /// Waits for `future`, at most until the deadline.
    pub async fn within<T>(&self, future: impl Future<Output = T>) -> Result<T, Error> {
        tokio::time::timeout_at(self.deadline.into(), future)
            .await
            .map_err(|_| self.timeout())
    }

    /// The same for a read of rows, which costs no timer unless it waits for a file.
    pub async fn reading<T, E: Into<Error>>(
        &self,
        read: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Error> {
        let mut read = pin!(read);
        if let Some(done) = read.as_mut().now_or_never() {
            return done.map_err(Into::into);
        }
        Box::pin(self.within(read)).await?.map_err(Into::into)
    }

    /// The same for work on a thread that may block.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, kalam_store::Error> + Send + 'static,
    ) -> Result<T, Error> {
        Ok(self
            .within(tokio::task::spawn_blocking(work))
            .await?
            .map_err(Error::foreign)??)
    }

    /// Succeeds only if the job is completed. One that takes too long, or waits for its storage, goes on without the statement.
    pub async fn completion(&self, job: &Job) -> Result<JobInfo, Error> {
        let info = self
            .within(job.settled())
            .await
            .unwrap_or_else(|_| job.info());
        let (code, state) = match (info.status, &info.error) {
            (JobStatus::Completed, _) => return Ok(info),
            (JobStatus::Cancelled, _) => (ErrorCode::SqlExecutionError, "was cancelled".to_owned()),
            // What a storage has answered is for administrators.
            (JobStatus::Retrying, Some((code, _))) if !self.caller.role.is_admin() => {
                (*code, "waits for its storage and tries again".to_owned())
            }
            (_, Some((code, _))) if !self.caller.role.is_admin() => (*code, "failed".to_owned()),
            (JobStatus::Failed, Some((code, cause))) => (*code, format!("failed: {cause}")),
            (JobStatus::Retrying, Some((code, cause))) => {
                (*code, format!("waits and tries again: {cause}"))
            }
            _ => (
                ErrorCode::StatementTimeout,
                format!("goes on, but {}", self.timeout()),
            ),
        };
        Err(Error::Job {
            id: info.id,
            code,
            state,
        })
    }

    /// The id under which a statement of the request is repeatable, if the request has one.
    pub fn request_key(
        &self,
        request: &SqlRequest,
        part: Option<usize>,
        text: &str,
    ) -> Result<Option<RequestKey>, Error> {
        let make = |id: &String| {
            RequestKey::new(
                self.caller,
                id,
                part,
                text,
                self.namespace.as_str(),
                self.params,
            )
        };
        request.request_id.as_ref().map(make).transpose()
    }

    /// Adds a line to the audit log, with both identities inside EXECUTE AS.
    pub async fn audit(&self, action: &str, target: &str, result: &str) -> Result<(), Error> {
        let record = self.audit_record(action, target, result);
        Ok(self.inner.engine.audit(record).await?)
    }

    pub fn audit_record(&self, action: &str, target: &str, result: &str) -> AuditRecord {
        let as_user = self
            .caller
            .actor
            .is_some()
            .then(|| self.caller.user.clone());
        AuditRecord {
            at: self.now,
            actor: self
                .caller
                .actor
                .as_ref()
                .unwrap_or(&self.caller.user)
                .clone(),
            as_user,
            action: action.to_owned(),
            target: target.to_owned(),
            result: result.to_owned(),
            details: None,
            request_id: self.meta.x_request_id.map(str::to_owned),
            address: self.meta.client_ip.map(|address| address.to_string()),
        }
    }
}
