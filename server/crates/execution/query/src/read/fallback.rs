//! Runs a query that a direct read could not finish, and records the reason.
//!
//! ```text
//! direct read ─ too large, and correlated ─> long run ─┐
//!      └─────── any other reason ──────────────────────┴─> planner ─ overruled ─> long run without a row limit
//! ```
//!
//! The planner is overruled if it rejects a compiled query, or if a compiled, correlated query fails on a value. The planner
//! evaluates a subquery for all rows of its tables, including those that no outer row selects.

use std::fmt::{self, Display, Formatter};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use kalam_direct_read::Obstacle;
use kalam_engine::ReadView;
use kalam_link_core::ErrorCode;
use kalam_query_runtime::{Error, PlanTarget, QueryStream};
use kalam_sql::ast;
use kalam_sql::column_names::contains_subquery;

use super::UNCOUNTED_BYTES_MAX;
use super::direct_query::{FetchError, LongRead, RowLimit};
use crate::prepared::direct_plan::DirectPlan;
use crate::request::statement_env::StatementEnv;

/// The execution path of a query that a direct read could not finish. `T` is the planner's output.
pub(super) enum Path<T> {
    LongRun(LongRead),
    Planner(T, Fallback),
    /// A long run without a row limit, which has not started yet. The error is the planner's.
    Unlimited(Error, Fallback),
}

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
    ) -> Result<QueryStream, Error> {
        let planned = Box::pin(self.run_planned(env, read_view, query, PlanTarget::Rows));
        match self.choose_path(env, read_view, fallback, planned).await? {
            Path::LongRun(read) => Ok(read.rows),
            Path::Planner(mut rows, _) => {
                // The planner's flags depend on its optimizations, and so on the parameters.
                for (planned, compiled) in rows.fields.iter_mut().zip(self.fields()) {
                    planned.flags.clone_from(&compiled.flags);
                }
                Ok(rows)
            }
            Path::Unlimited(failure, _) => {
                let read = Box::pin(self.run_unlimited(env, read_view, failure)).await?;
                Ok(read.rows)
            }
        }
    }

    /// Chooses the path after a direct read has ended with `fallback`. It awaits `planned` only if it needs the planner.
    pub(super) async fn choose_path<T>(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        mut fallback: Fallback,
        planned: impl Future<Output = Result<T, Error>>,
    ) -> Result<Path<T>, Error> {
        // The planner would read the inner tables whole.
        if fallback.is_exceeded_limit() && self.is_correlated() {
            fallback = match self.run_long(env, read_view, RowLimit::Bounded).await {
                Ok(read) => return Ok(Path::LongRun(read)),
                // The planner can spill to disk.
                Err(FetchError::Failed(Error::Evicted)) => Fallback::TooManyBytes,
                Err(FetchError::Failed(error)) => return Err(error),
                Err(FetchError::Fallback(fallback)) => fallback,
            };
        }
        env.note_fallback(&fallback);
        match planned.await {
            Ok(output) => Ok(Path::Planner(output, fallback)),
            Err(failure) if self.overrules(env, &failure) => Ok(Path::Unlimited(failure, fallback)),
            Err(error) => Err(error),
        }
    }

    /// Starts the query in the planner. The first rows of a correlated query are held back, because a long run can take over
    /// only until a row has been delivered.
    pub(super) async fn run_planned(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        query: &ast::Query,
        target: PlanTarget,
    ) -> Result<QueryStream, Error> {
        let (runner, context) = (&env.state.runner, env.context_at(read_view.clone()));
        let rows = runner.run(env.caller, query, &context, target).await;
        let mut rows = rows.map_err(|error| self.with_obstacle(query, error))?;
        if self.is_correlated() {
            let (mut held, mut bytes, mut rest) = (Vec::new(), 0, rows.stream.fuse());
            while bytes <= UNCOUNTED_BYTES_MAX
                && let Some(batch) = rest.try_next().await?
            {
                bytes += batch.get_array_memory_size();
                held.push(Ok(batch));
            }
            rows.stream = stream::iter(held).chain(rest).boxed();
        }
        Ok(rows)
    }

    /// Returns whether the query may have a result, although the planner has failed.
    pub(super) fn overrules(&self, env: &StatementEnv<'_>, failure: &Error) -> bool {
        let is_doubtful = match failure.code() {
            ErrorCode::Unsupported | ErrorCode::InvalidSql => true,
            ErrorCode::SqlExecutionError => {
                self.is_correlated() && !matches!(failure, Error::Killed)
            }
            _ => false,
        };
        is_doubtful && self.query_for(env.caller).is_some()
    }

    /// Runs a query whose planner was overruled. Returns the planner's `failure` if a long run cannot run it either.
    pub(super) async fn run_unlimited(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        failure: Error,
    ) -> Result<LongRead, Error> {
        let read = self.run_long(env, read_view, RowLimit::Unlimited).await;
        read.map_err(|error| match error {
            FetchError::Failed(error) => error,
            FetchError::Fallback(Fallback::Unreadable(error)) => (*error).into(),
            FetchError::Fallback(Fallback::TooManyBytes)
                if failure.code() != ErrorCode::SqlExecutionError =>
            {
                Error::QueryMemory {
                    bytes_max: env.state.limits.query_memory_bytes,
                }
            }
            // Otherwise the planner has probably found the same invalid constant or parameter.
            FetchError::Fallback(Fallback::Evaluation(error))
                if failure.code() != ErrorCode::InvalidSql
                    && !matches!(*error, kalam_sql::Error::NeedsPlanner(_)) =>
            {
                (*error).into()
            }
            FetchError::Fallback(_) => failure,
        })
    }

    /// Adds to the planner's rejection of a query with subqueries why no long run can take over, because removing either
    /// obstacle may be enough.
    pub(super) fn with_obstacle(&self, query: &ast::Query, mut error: Error) -> Error {
        if let (Error::Unsupported { hint, .. }, Err(obstacle)) = (&mut error, &self.query)
            && (contains_subquery(&query.body)
                || contains_subquery(&query.with)
                || contains_subquery(&query.order_by))
        {
            let reason = Fallback::Unsupported(obstacle.clone()).with_sql();
            let advice = hint.take().map(|own| own + "; ").unwrap_or_default();
            *hint = Some(format!(
                "{advice}the query needs the planner because {reason}"
            ));
        }
        error
    }

    fn is_correlated(&self) -> bool {
        self.query.as_ref().is_ok_and(|query| query.is_correlated())
    }
}
