//! Runs a query that a direct read could not finish, and records the reason.
//!
//! ```text
//! direct read ─ too large, and correlated ─> long run ─┐
//!      └─────── any other reason ──────────────────────┴─> planner ─ rejected ─> long run without a row limit
//! ```

use std::fmt::{self, Display, Formatter};

use kalam_direct_read::Obstacle;
use kalam_engine::ReadView;
use kalam_link_core::ErrorCode;
use kalam_query_runtime::ResultConsumer;
use kalam_query_runtime::{Error, PlanTarget, QueryStream};
use kalam_sql::ast;

use super::direct_query::{FetchError, LongRead, RowLimit};
use crate::prepared::direct_plan::DirectPlan;
use crate::request::statement_env::StatementEnv;

/// The reason why a direct read has no result. It never depends on hidden rows (I16).
pub(crate) enum Fallback {
    Disabled,
    Unsupported(Obstacle),
    /// The caller needs Arrow types, which only the planner knows for expressions, or exact values.
    ComputedColumn,
    /// The caller cannot see one of the tables.
    Hidden,
    Remote,
    NoIndex,
    Policy,
    Search,
    ColdScan,
    TooManyRows,
    TooManyLookups,
    TooManyBytes,
    Evaluation(Box<kalam_sql::Error>),
    /// A file is corrupt or missing, which the planner may not need.
    Unreadable(Box<kalam_store::Error>),
}

impl Fallback {
    /// Returns the reason together with the SQL that caused it, which may contain literals.
    pub fn with_sql(&self) -> String {
        match self {
            Self::Unsupported(Obstacle { sql: Some(sql), .. }) => format!("{self}: {sql}"),
            _ => self.to_string(),
        }
    }

    const fn is_exceeded_limit(&self) -> bool {
        matches!(
            self,
            Self::ColdScan | Self::TooManyRows | Self::TooManyLookups | Self::TooManyBytes
        )
    }
}

impl Display for Fallback {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disabled => "direct reads are turned off",
            Self::Unsupported(obstacle) => {
                return write!(f, "direct reads do not support {}", obstacle.feature);
            }
            Self::ComputedColumn => "a streamed result or a write needs a computed column",
            Self::Hidden => "a table was not found",
            Self::Remote => "the user's rows are on another node",
            Self::NoIndex => "no key or index leads to the rows of a table",
            Self::Policy => "no key or index leads to the rows that a policy allows",
            Self::Search => "the full-text index is not ready, or the search is too broad",
            Self::ColdScan => "the query scans the cold tier",
            Self::TooManyRows => "the query reads too many rows",
            Self::TooManyLookups => "the query makes too many lookups",
            Self::TooManyBytes => "the query reads too many bytes",
            Self::Evaluation(error) if error.needs_planner() => {
                "an expression needs the planner for these values"
            }
            Self::Evaluation(_) => "an expression failed",
            Self::Unreadable(_) => "a segment is unreadable",
        })
    }
}

impl DirectPlan {
    /// Runs the query after its direct read has ended with `fallback`.
    pub(crate) async fn fall_back(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        query: &ast::Query,
        fallback: Fallback,
        consumer: ResultConsumer,
    ) -> Result<QueryStream, Error> {
        match self.retry_as_long_run(env, read_view, fallback).await {
            Ok(read) => return Ok(read.rows),
            Err(FetchError::Failed(error)) => return Err(error),
            Err(FetchError::Fallback(fallback)) => env.note_fallback(&fallback),
        }
        let context = env.context_at(read_view.clone());
        let mut rows = match env
            .state
            .runner
            .run(env.caller, query, &context, PlanTarget::Rows(consumer))
            .await
        {
            Ok(rows) => rows,
            Err(rejection) => {
                Box::pin(self.run_rejected(env, read_view, rejection))
                    .await?
                    .rows
            }
        };
        // The planner's flags depend on its optimizations, and so on the parameters.
        for (planned, compiled) in rows.fields.iter_mut().zip(self.fields()) {
            planned.flags.clone_from(&compiled.flags);
        }
        Ok(rows)
    }

    /// Retries a correlated query with higher limits, because the planner would read the inner tables whole.
    pub(super) async fn retry_as_long_run(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        fallback: Fallback,
    ) -> Result<LongRead, FetchError> {
        if !fallback.is_exceeded_limit()
            || !self.query.as_ref().is_ok_and(|query| query.is_correlated())
        {
            return Err(fallback.into());
        }
        match self.run_long(env, read_view, RowLimit::Bounded).await {
            // The planner can spill to disk.
            Err(FetchError::Failed(Error::Evicted)) => Err(Fallback::TooManyBytes.into()),
            other => other,
        }
    }

    /// Returns whether the query is valid, although the planner has rejected it.
    pub(super) fn overrules(&self, env: &StatementEnv<'_>, rejection: &Error) -> bool {
        matches!(
            rejection.code(),
            ErrorCode::Unsupported | ErrorCode::InvalidSql
        ) && self.query_for(env.caller).is_some()
    }

    /// Runs a query that the planner has rejected. Returns that rejection if a long run cannot run it either.
    pub(super) async fn run_rejected(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        rejection: Error,
    ) -> Result<LongRead, Error> {
        if !self.overrules(env, &rejection) {
            return Err(rejection);
        }
        let read = self.run_long(env, read_view, RowLimit::Unlimited).await;
        read.map_err(|error| match error {
            FetchError::Failed(error) => error,
            FetchError::Fallback(Fallback::Unreadable(error)) => (*error).into(),
            FetchError::Fallback(Fallback::TooManyBytes) => Error::QueryMemory {
                bytes_max: env.state.limits.query_memory_bytes,
            },
            // Otherwise the planner has probably found the same invalid constant or parameter.
            FetchError::Fallback(Fallback::Evaluation(error))
                if rejection.code() == ErrorCode::Unsupported
                    && !matches!(*error, kalam_sql::Error::NeedsPlanner(_)) =>
            {
                (*error).into()
            }
            FetchError::Fallback(_) => rejection,
        })
    }
}
