//! Records the failures that the executor does not see, such as a `statement_timeout`, for `system.failed_statements`.

use kalam_engine::statement_log::{
    LogEntry, NOT_PARSED, Operation, new_request_id, redacted, redacted_without_quoted_names,
};
use kalam_executor::{RequestMemory, condition_name};
use kalam_model::{ErrorCode, UserId};
use kalam_sql::parse::session::SessionStatement;

use super::Connection;
use crate::listener::client::statement_timeout;
use crate::listener::statement::Statement;
use crate::protocol::Error;
use crate::protocol::command::Action;
use crate::protocol::error::sqlstate;

impl Connection {
    /// Logs an error unless it already has a request id, and returns it with the id.
    #[cold]
    pub(super) fn log_failure(&self, statement: Option<&Statement>, mut error: Error) -> Error {
        let field = |kind: u8| {
            let found = error.details.fields.iter().find(|field| field.0 == kind);
            found.map(|field| field.1.as_str())
        };
        // The statements after a failure would displace its entry, and those over the rate limit must stay cheap.
        if field(b'F').is_some()
            || self.client.fatal.is_some()
            || error.code == sqlstate::IN_FAILED_SQL_TRANSACTION
            || field(b'R') == Some(ErrorCode::RateLimitExceeded.as_str())
        {
            return error;
        }
        let is_timeout = error.message == statement_timeout().message;
        let own_code = match error.code {
            sqlstate::QUERY_CANCELED if is_timeout => ErrorCode::StatementTimeout,
            sqlstate::INSUFFICIENT_PRIVILEGE => ErrorCode::PermissionDenied,
            sqlstate::FEATURE_NOT_SUPPORTED => ErrorCode::Unsupported,
            sqlstate::INTERNAL_ERROR => ErrorCode::InternalError,
            sqlstate::SYNTAX_ERROR => ErrorCode::InvalidSql,
            _ => ErrorCode::SqlExecutionError,
        };
        let code = field(b'R').filter(|_| error != Error::result_type_changed());
        // Other statements can fail with a role that was never granted.
        let role = self
            .role()
            .filter(|_| statement.is_some_and(|one| one.is_for_executor() || is_import(one)));
        let (caller, id) = (&self.caller, new_request_id());
        let user = caller.actor.as_ref().unwrap_or(&caller.user);
        self.context.engine.statement_log().push(LogEntry {
            as_user: role
                .and_then(UserId::new)
                .or_else(|| caller.actor.as_ref().map(|_| caller.user.clone())),
            sql: statement
                .and_then(|one| logged_text(one, &error))
                .or_else(|| Some(NOT_PARSED.to_owned())),
            code: Some(code.unwrap_or(own_code.as_str()).to_owned()),
            // Any other message can quote a value.
            reason: if is_timeout {
                Some(error.message.clone())
            } else {
                condition_name(error.code).map(|name| name.replace('_', " "))
            },
            request_id: id.clone(),
            ..LogEntry::new(Operation::Statement, Some(user))
        });
        if let Some(id) = id {
            error.details.fields.extend(Error::request_id_fields(id));
        }
        error
    }
}

fn is_import(statement: &Statement) -> bool {
    matches!(&statement.command.action, Action::Session(SessionStatement::Copy(copy)) if copy.into.is_some())
}

/// Returns a query, write or import without its literals. Other statements can have unquoted values, as SET does, so only
/// their keywords are returned. Returns `None` for invalid SQL.
fn logged_text(statement: &Statement, error: &Error) -> Option<String> {
    let (sql, command) = (&statement.sql, &statement.command);
    // No memory is reserved to parse a large statement.
    let is_small = sql.len() <= RequestMemory::UNCOUNTED_BYTES_MAX;
    let is_parsed = || is_small && kalam_sql::parse(sql).is_ok();
    if is_import(statement) || (command.is_dml() && is_parsed()) {
        return Some(match error.code {
            sqlstate::UNDEFINED_TABLE | sqlstate::INVALID_SCHEMA_NAME => {
                redacted_without_quoted_names(sql)
            }
            _ => redacted(sql),
        });
    }
    let is_known = command.is_dml() || !statement.is_for_executor() || is_parsed();
    is_known.then(|| command.keywords.clone())
}
