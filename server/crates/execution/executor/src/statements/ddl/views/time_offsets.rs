//! Finds the types that [`time_literals`] needs to store the times of a new view with the session's offset.

use kalam_model::DataType;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::ast::{BinaryOperator, Expr, Query, Value};
use kalam_sql::{ParameterType, Zone, time_literals};

use crate::statements::describe::ParameterTypes;

/// Adds an offset to each string that `query` reads as a `timestamptz`. `env` has the namespace of the view.
pub(super) async fn add(env: &StatementEnv<'_>, query: &mut Query) -> Result<(), Error> {
    if env.time_zone() == Zone::UTC {
        return Ok(());
    }
    // As in PostgreSQL, a string has the type that a parameter would have in its place.
    let mut inferred = ParameterTypes(Vec::new());
    let with_parameters = probe(env, query, |index| {
        inferred.0.push(None);
        Some(Value::Placeholder(format!("${}", index + 1)))
    })?;
    if !inferred.0.is_empty() {
        inferred.infer(env, &with_parameters).await?;
    }
    let (mut operands, context) = (Vec::new(), env.context());
    for (index, found) in inferred.0.into_iter().enumerate() {
        operands.push(match found {
            // The inference takes an instant such as NOW() for a TIMESTAMP. Only an instant can be compared with an offset.
            Some(ParameterType::Scalar(DataType::Timestamp)) => {
                let instant = || Value::SingleQuotedString("2000-01-01 00:00:00+01:00".to_owned());
                let with_offset = probe(env, query, |own| (own == index).then(instant))?;
                let planned = (env.state.runner).logical_fields(env.caller, &with_offset, &context);
                Some(
                    planned
                        .await
                        .map_or(DataType::Timestamp, |_| DataType::DateTime),
                )
            }
            Some(ParameterType::Scalar(data_type)) => Some(data_type),
            _ => None,
        });
    }
    Ok(time_literals::add_offsets(
        query,
        env.time_zone(),
        &operands,
    )?)
}

/// Returns the query in which each operand that is compared with times is compared with the `value` for its index instead.
fn probe(
    env: &StatementEnv<'_>,
    query: &Query,
    mut value: impl FnMut(usize) -> Option<Value>,
) -> Result<Query, Error> {
    let (mut query, mut indexes) = (query.clone(), 0_usize..);
    time_literals::visit_comparisons(&mut query, |operand| {
        Some(Expr::BinaryOp {
            right: Box::new(Expr::value(value(indexes.next()?)?)),
            op: BinaryOperator::Eq,
            left: Box::new(operand.clone()),
        })
    });
    kalam_routines::compile::bind_view_calls(&env.catalog(), &env.namespace, &mut query)?;
    Ok(query)
}
