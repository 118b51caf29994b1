//! Runs a query that a direct read could not finish, and records the reason.
//!
//! ```text
//! direct read ─ too large, and correlated ─> long run ─┐
//!      └─────── any other reason ──────────────────────┴─> planner ─ unsupported ─> long run without a row limit
//! ```

use std::fmt::{self, Display, Formatter};

use kalam_dialect::ResultConsumer;
use kalam_engine::ReadView;
use kalam_link_core::ErrorCode;
use kalam_link_core::value::FieldFlag;
use kalam_model::Field;
use kalam_plain_query::Obstacle;
use kalam_planner::context::statement_context::StatementContext;
use kalam_planner::{Error, QueryStream};
use kalam_sql::ast;

use super::direct_query::{FetchError, LongRead, RowLimit};
use crate::prepared::direct_plan::{DirectPlan, PlannerSupport};
use crate::request::statement_env::StatementEnv;

/// The reason why a direct read has no result. It never depends on hidden rows (I16).
pub(crate) enum Fallback {
    Disabled,
    Unsupported(Obstacle),
    /// The caller needs Arrow types, which only the planner knows for expressions.
    ComputedColumn,
    /// The planner rejects the query, or the caller cannot see one of its tables.
    Invalid,
    OtherTypes,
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
            Self::Invalid => "the planner has not validated the query",
            Self::OtherTypes => "only the planner knows the type of a result column",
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
        match self
            .retry_as_long_run(env, read_view, query, fallback)
            .await
        {
            Ok(read) => return Ok(read.rows),
            Err(FetchError::Failed(error)) => return Err(error),
            Err(FetchError::Fallback(fallback)) => env.note_fallback(&fallback),
        }
        select(env, read_view, query, consumer).await
    }

    /// Retries a correlated query with higher limits, because the planner would read the inner tables whole.
    pub(super) async fn retry_as_long_run(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        query: &ast::Query,
        fallback: Fallback,
    ) -> Result<LongRead, FetchError> {
        if !fallback.is_exceeded_limit() || !self.is_correlated() {
            return Err(fallback.into());
        }
        self.describe(env, query).await?;
        if self.planner_support() == Some(PlannerSupport::Unsupported) {
            return Err(fallback.into());
        }
        let fields = self.fields().to_vec();
        match self
            .run_long(env, read_view, fields, RowLimit::Bounded)
            .await
        {
            // The planner can spill to disk.
            Err(FetchError::Failed(Error::Evicted)) => Err(Fallback::TooManyBytes.into()),
            other => other,
        }
    }

    /// Runs a query that the planner has rejected as unsupported. Returns that rejection if a long run cannot run it either.
    pub(super) async fn run_unsupported(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        query: &ast::Query,
        rejection: Error,
    ) -> Result<LongRead, Error> {
        let context = env.context_at(read_view.clone());
        let Some(fields) = self
            .fields_if_unsupported(env, query, &context, &rejection)
            .await?
        else {
            return Err(rejection);
        };
        let read = self
            .run_long(env, read_view, fields, RowLimit::Unlimited)
            .await;
        read.map_err(|error| match error {
            FetchError::Failed(error) => error,
            FetchError::Fallback(Fallback::Unreadable(error)) => (*error).into(),
            FetchError::Fallback(Fallback::TooManyBytes) => Error::QueryMemory {
                bytes_max: env.state.limits.query_memory_bytes,
            },
            FetchError::Fallback(Fallback::Evaluation(error))
                if !matches!(*error, kalam_sql::Error::NeedsPlanner(_)) =>
            {
                (*error).into()
            }
            FetchError::Fallback(_) => rejection,
        })
    }

    /// Returns the result columns if the query is valid, and the planner has rejected it only because it cannot execute it.
    pub async fn fields_if_unsupported(
        &self,
        env: &StatementEnv<'_>,
        query: &ast::Query,
        context: &StatementContext,
        rejection: &Error,
    ) -> Result<Option<Vec<Field>>, Error> {
        if rejection.code() != ErrorCode::Unsupported || self.query.is_err() {
            return Ok(None);
        }
        let mut fields = (env.state.planner)
            .logical_fields(env.caller, query, context)
            .await?;
        // The logical plan copies the flag from a subquery's column, although the subquery may have no row.
        for field in &mut fields {
            field.flags.retain(|flag| *flag != FieldFlag::NotNull);
        }
        Ok(self.has_types_of(&fields).then_some(fields))
    }

    pub(super) fn is_correlated(&self) -> bool {
        self.query.as_ref().is_ok_and(|query| query.is_correlated())
    }
}

/// Runs a query with the planner, or as a long run if the planner does not support it.
async fn select(
    env: &StatementEnv<'_>,
    read_view: &ReadView,
    query: &ast::Query,
    consumer: ResultConsumer,
) -> Result<QueryStream, Error> {
    let context = env.context_at(read_view.clone());
    match (env.state.planner)
        .select(env.caller, query, &context, consumer)
        .await
    {
        Err(rejection) if rejection.code() == ErrorCode::Unsupported => {
            let plan = DirectPlan::compile(&read_view.catalog, &env.namespace, query);
            let read = plan.run_unsupported(env, read_view, query, rejection);
            Ok(Box::pin(read).await?.rows)
        }
        planned => planned,
    }
}

/// Returns the result columns of a query that the planner has rejected, if a long run can execute the query.
pub async fn fields_of_rejected_query(
    env: &StatementEnv<'_>,
    query: &ast::Query,
    rejection: Error,
) -> Result<Vec<Field>, Error> {
    let plan = DirectPlan::compile(&env.catalog(), &env.namespace, query);
    let fields = plan
        .fields_if_unsupported(env, query, &env.context(), &rejection)
        .await?;
    fields.ok_or(rejection)
}
