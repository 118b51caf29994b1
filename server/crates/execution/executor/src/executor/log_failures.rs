//! Records failed statements for `system.failed_statements`, without any literal or parameter value.

use kalam_engine::statement_log::{LogEntry, Operation, kind_name, new_request_id};
use kalam_link_core::ErrorCode;
use kalam_link_core::diagnostics::ErrorKind;
use kalam_link_core::http::SqlRequest;
use kalam_model::{Caller, ServerError, UserId, sqlstate};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query_runtime::Error;
use kalam_routines::conditions;
use kalam_sql::QuotedNames;
use kalam_sql::statement::ImpersonatedUser;

use super::Executor;
use super::slow_query_log::{Names, logged_text};

impl Executor {
    /// Works like [`log_failure`](Self::log_failure), and returns the error for the client.
    #[cold]
    pub(super) fn report_failure(
        &self,
        origin: (&Caller, Option<&str>),
        failed: (&SqlRequest, &[Prepared]),
        error: &Error,
    ) -> ServerError {
        let mut sent = error.to_server_error();
        let logged = error
            .failed_policy()
            .map(|cause| ServerError::new(sent.code, cause));
        sent.fields.request_id = self.log_failure(origin, failed, logged.as_ref().unwrap_or(&sent));
        sent
    }

    /// Works like [`report_failure`](Self::report_failure) for work without a request id, whose error gets a new one.
    #[cold]
    pub(super) fn report_unnamed(
        &self,
        caller: &Caller,
        failed: (&SqlRequest, &[Prepared]),
        error: &Error,
    ) -> Error {
        let id = new_request_id();
        let mut sent = self.report_failure((caller, id.as_deref()), failed, error);
        sent.fields.request_id = sent.fields.request_id.take().or(id);
        Error::Forwarded(Box::new(sent))
    }

    /// Records the failure of a statement or a transaction. `statements` is empty if the request could not be parsed.
    ///
    /// A request id that is a number, as WebSocket queries and PostgreSQL connections have, is not unique. It is replaced with
    /// the returned id.
    #[cold]
    pub(super) fn log_failure(
        &self,
        (caller, request_id): (&Caller, Option<&str>),
        (request, statements): (&SqlRequest, &[Prepared]),
        error: &ServerError,
    ) -> Option<String> {
        let impersonated = statements.iter().find_map(|one| {
            UserId::new(match one.parsed.statement.properties().execute_as? {
                ImpersonatedUser::Name(name) | ImpersonatedUser::RoleName(name) => name.as_str(),
                ImpersonatedUser::Parameter(index) | ImpersonatedUser::RoleParameter(index) => {
                    request.params.as_ref()?.get(*index)?.as_str()?
                }
            })
        });
        let has_secrets = |one: &Prepared| one.parsed.statement.properties().has_secrets;
        let quoted = if is_missing_table(error) {
            QuotedNames::AllHidden
        } else {
            QuotedNames::Hidden
        };
        let sql = logged_text(&request.sql, statements, Names::Shown(quoted));
        let is_number = |id: &&str| id.bytes().all(|byte| byte.is_ascii_digit());
        let new_id = request_id.filter(is_number).and_then(|_| new_request_id());
        let user = caller.actor.as_ref().unwrap_or(&caller.user);
        self.state.engine.statement_log().push(LogEntry {
            as_user: impersonated.or_else(|| caller.actor.as_ref().map(|_| caller.user.clone())),
            code: Some(error.code.as_str().to_owned()),
            reason: reason(error, &sql).filter(|_| !statements.iter().any(has_secrets)),
            sql: Some(sql),
            request_id: new_id.clone().or_else(|| request_id.map(str::to_owned)),
            ..LogEntry::new(Operation::Statement, Some(user))
        });
        new_id
    }
}

const fn is_missing_table(error: &ServerError) -> bool {
    matches!(
        error.code,
        ErrorCode::TableNotFound | ErrorCode::NamespaceNotFound
    )
}

/// Returns the message if it names only objects and limits. Other messages can quote values, so they are replaced with the
/// violated constraint or the name of the condition.
fn reason(error: &ServerError, logged_sql: &str) -> Option<String> {
    let hides_names = logged_sql.contains("\"?\"");
    // An unknown column that the logged SQL lacks is a string in the wrong quotes.
    let shows_column = || {
        let column = error.fields.subject.as_deref();
        !hides_names || column.is_some_and(|name| logged_sql.replace('"', "").contains(name))
    };
    let names_objects = matches!(
        error.code,
        ErrorCode::PermissionDenied
            | ErrorCode::QuotaExceeded
            | ErrorCode::StatementTimeout
            | ErrorCode::ResultTooLarge
    ) || (is_missing_table(error) && !hides_names)
        || (matches!(
            error.fields.kind,
            Some(ErrorKind::UndefinedColumn | ErrorKind::AmbiguousColumn)
        ) && shows_column());
    let condition = || {
        error.fields.kind.map(kind_name).or_else(|| {
            let own = error.fields.sqlstate.as_deref();
            let name = conditions::name_of(own.unwrap_or_else(|| sqlstate::derive(error)))?;
            Some(name.replace('_', " "))
        })
    };
    match &error.fields.context {
        // A routine can put any value into its message and details.
        Some(context) => Some(context.clone()),
        None if names_objects => Some(error.message.clone()),
        None => error.details.clone().or_else(condition),
    }
}
