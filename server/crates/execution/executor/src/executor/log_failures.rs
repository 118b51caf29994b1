//! Records failed statements for `system.failed_statements`, without any literal or parameter value.

use kalam_engine::FailedStatement;
use kalam_link_core::ErrorCode;
use kalam_link_core::diagnostics::ErrorKind;
use kalam_link_core::http::SqlRequest;
use kalam_model::{Caller, ServerError, Timestamp, UserId};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_sql::statement::ImpersonatedUser;

use super::Executor;
use super::slow_query_log::{Names, logged_text};

/// The length at which the reason is truncated.
const REASON_BYTES_MAX: usize = 512;

impl Executor {
    /// Records the failure of a statement or a transaction. `statements` is empty if the request could not be parsed.
    #[cold]
    pub(super) fn log_failure(
        &self,
        (caller, request_id): (&Caller, Option<&str>),
        (request, statements): (&SqlRequest, &[Prepared]),
        error: &ServerError,
    ) {
        let impersonated = statements.iter().find_map(|one| {
            UserId::new(match one.parsed.statement.properties().execute_as? {
                ImpersonatedUser::Name(name) | ImpersonatedUser::RoleName(name) => name.as_str(),
                ImpersonatedUser::Parameter(index) | ImpersonatedUser::RoleParameter(index) => {
                    request.params.as_ref()?.get(*index)?.as_str()?
                }
            })
        });
        let has_secrets = |one: &Prepared| one.parsed.statement.properties().has_secrets;
        let reason = reason(error).filter(|_| !statements.iter().any(has_secrets));
        self.state.engine.users().log_failure(FailedStatement {
            at: Timestamp::now(),
            user: caller.actor.as_ref().unwrap_or(&caller.user).clone(),
            as_user: impersonated.or_else(|| caller.actor.as_ref().map(|_| caller.user.clone())),
            sql: logged_text(&request.sql, statements, Names::Shown),
            code: error.code,
            reason: reason
                .map(|text| text[..text.floor_char_boundary(REASON_BYTES_MAX)].to_owned()),
            request_id: request_id.map(str::to_owned),
        });
    }
}

/// Returns the message if it names only objects and limits. Other messages can quote values, so they are replaced with the
/// violated constraint or the name of the condition.
fn reason(error: &ServerError) -> Option<String> {
    let names_objects = matches!(
        error.code,
        ErrorCode::PermissionDenied
            | ErrorCode::TableNotFound
            | ErrorCode::NamespaceNotFound
            | ErrorCode::QuotaExceeded
            | ErrorCode::StatementTimeout
            | ErrorCode::ResultTooLarge
    ) || matches!(
        error.fields.kind,
        Some(ErrorKind::UndefinedColumn | ErrorKind::AmbiguousColumn)
    );
    let condition = || {
        Some(
            serde_json::to_value(error.fields.kind?)
                .ok()?
                .as_str()?
                .replace('_', " "),
        )
    };
    match &error.fields.context {
        // A routine can put any value into its message and details.
        Some(context) => Some(context.clone()),
        None if names_objects => Some(error.message.clone()),
        None => error.details.clone().or_else(condition),
    }
}
