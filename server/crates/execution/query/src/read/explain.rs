//! Executes EXPLAIN. The planner's plans come first. The last row describes the direct read that would run instead, or says
//! why the query needs the planner.

use futures::{StreamExt as _, stream};
use kalam_engine::ReadView;
use kalam_link_core::{DataType, Value};
use kalam_query_runtime::output::{arrow_conversion, result};
use kalam_query_runtime::{Error, ExplainMode, PlanTarget, QueryStream};
use kalam_sql::statement::Statement;

use super::direct_query::FetchError;
use super::fallback::Fallback;
use super::pending_seqs;
use crate::prepared::direct_plan::DirectPlan;
use crate::prepared::statement_cache::Prepared;
use crate::request::statement_env::StatementEnv;

pub const COLUMNS: &[(&str, DataType)] = &[("plan_type", DataType::Text), ("plan", DataType::Text)];

const DIRECT_PLAN: &str = "direct_plan";

/// A row of the output.
type PlanRow = (&'static str, String);

pub async fn run(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Result<QueryStream, Error> {
    let Statement::Explain {
        analyze,
        verbose,
        ref query,
    } = *statement
    else {
        return Err(Error::internal("expected an EXPLAIN statement"));
    };
    pending_seqs::check(env, query)?;
    let target = PlanTarget::Explanation(ExplainMode { analyze, verbose });
    let read_view = env.read_view();
    let context = env.context_at(read_view.clone());
    let plan = prepared.direct(&read_view.catalog, &env.namespace, query);
    let planned = |fallback: Fallback| Some(("fallback_reason", fallback.with_sql()));
    let unlimited = |fallback| match fallback {
        Fallback::Evaluation(_) => None,
        fallback => Some((DIRECT_PLAN, format!("LongRun: no row limit, {fallback}"))),
    };
    let (plans, last) = match env
        .state
        .runner
        .run(env.caller, query, &context, target)
        .await
    {
        Ok(plans) => (Some(plans), last_row(env, &read_view, &plan, planned).await),
        Err(rejection) if analyze => {
            let read = plan.run_rejected(env, &read_view, rejection).await?;
            (None, Some((DIRECT_PLAN, read.explanation)))
        }
        Err(rejection) if plan.overrules(env, &rejection) => {
            let row = last_row(env, &read_view, &plan, unlimited).await;
            (None, Some(row.ok_or(rejection)?))
        }
        Err(rejection) => return Err(rejection),
    };
    append(plans, last)
}

/// `fallback_row` describes a query that a direct read cannot finish. Returns `None` if a read fails, so that the plans are
/// still shown.
async fn last_row(
    env: &StatementEnv<'_>,
    read_view: &ReadView,
    plan: &DirectPlan,
    fallback_row: fn(Fallback) -> Option<PlanRow>,
) -> Option<PlanRow> {
    let fallback = match plan.run(env, read_view).await.ok()? {
        Ok(rows) => return Some((DIRECT_PLAN, rows.explanation())),
        Err(fallback) => fallback,
    };
    match plan.retry_as_long_run(env, read_view, fallback).await {
        Ok(read) => Some((DIRECT_PLAN, read.explanation)),
        Err(FetchError::Failed(_)) => None,
        Err(FetchError::Fallback(fallback)) => fallback_row(fallback),
    }
}

fn append(plans: Option<QueryStream>, last: Option<PlanRow>) -> Result<QueryStream, Error> {
    let fields =
        (plans.as_ref()).map_or_else(|| result::fields(COLUMNS), |plans| plans.fields.clone());
    let row = |(kind, text): PlanRow| vec![Value::Text(kind.to_owned()), Value::Text(text)];
    let (schema, last) = arrow_conversion::batch_of(&fields, &Vec::from_iter(last.map(row)))?;
    let plans = stream::iter(plans).flat_map(|plans| plans.stream);
    Ok(QueryStream {
        fields,
        schema,
        stream: plans.chain(stream::iter([Ok(last)])).boxed(),
    })
}
