//! Executes EXPLAIN. The planner's plans come first. The last row describes the direct read that would run instead, or says
//! why the query needs the planner.

use futures::{StreamExt as _, stream};
use kalam_engine::ReadView;
use kalam_link_core::{DataType, Value};
use kalam_query_runtime::output::{arrow_conversion, result};
use kalam_query_runtime::{Error, ExplainMode, PlanTarget, QueryStream};
use kalam_sql::statement::Statement;

use super::fallback::{Fallback, Path};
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
    let mode = ExplainMode { analyze, verbose };
    let read_view = env.read_view();
    let plan = prepared.direct(&read_view.catalog, &env.namespace, env.time_zone(), query);
    let target = PlanTarget::Explanation(mode);
    match plan.run_planned(env, &read_view, query, target).await {
        // The plans are shown even if a read fails.
        Ok(plans) => {
            let last = last_row(env, &read_view, &plan, mode, Ok(())).await;
            append(Some(plans), last.ok())
        }
        Err(failure) if plan.overrules(env, &failure) => {
            let last = last_row(env, &read_view, &plan, mode, Err(failure)).await?;
            append(None, Some(last))
        }
        Err(error) => Err(error),
    }
}

/// Describes the path that the query takes if the planner has the outcome `planned`.
async fn last_row(
    env: &StatementEnv<'_>,
    read_view: &ReadView,
    plan: &DirectPlan,
    mode: ExplainMode,
    planned: Result<(), Error>,
) -> Result<PlanRow, Error> {
    let fallback = match plan.run(env, read_view).await? {
        Ok(rows) => return Ok((DIRECT_PLAN, rows.explanation())),
        Err(fallback) => fallback,
    };
    let path = plan.choose_path(env, read_view, fallback, std::future::ready(planned));
    Ok(match path.await? {
        Path::LongRun(read) => (DIRECT_PLAN, read.explanation),
        Path::Planner((), fallback) => ("fallback_reason", fallback.with_sql()),
        Path::Unlimited(failure, _) if mode.analyze => {
            let read = plan.run_unlimited(env, read_view, failure).await?;
            (DIRECT_PLAN, read.explanation)
        }
        Path::Unlimited(failure, Fallback::Evaluation(_)) => return Err(failure),
        Path::Unlimited(_, fallback) => (DIRECT_PLAN, format!("LongRun: no row limit, {fallback}")),
    })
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
