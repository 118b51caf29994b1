//! Rejects a query whose result types depend on whether a parameter has a fraction, as those of `SELECT id * $1` do.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_model::Field;
use kalam_query::read::{self, Planning};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::ast::{self, BinaryOperator as Op, Expr};
use kalam_sql::{parameter_index, walk};
use serde_json::Value as Json;

/// The number of parameters that are checked. Each check describes the query again.
const PARAMETERS_MAX: usize = 32;

/// Describes `query` with a fraction in place of each integer parameter in arithmetic, and compares the types with `fields`.
pub(super) async fn check(
    env: &StatementEnv<'_>,
    query: &ast::Query,
    fields: &[Field],
) -> Result<(), Error> {
    let mut operands = BTreeSet::new();
    let _ = walk::expressions(query, |expr| {
        if let Expr::BinaryOp {
            left,
            op: Op::Plus | Op::Minus | Op::Multiply | Op::Divide | Op::Modulo,
            right,
        } = expr
        {
            operands.extend(parameter_index(left));
            operands.extend(parameter_index(right));
        }
        ControlFlow::<()>::Continue(())
    });
    operands.retain(|index| env.params.get(*index).is_some_and(Json::is_i64));
    for index in operands.into_iter().take(PARAMETERS_MAX) {
        let mut params = env.params.to_vec();
        params[index] = Json::from(0.5);
        let env = StatementEnv {
            params: &params,
            ..env.clone()
        };
        let others = read::describe(&env, query, Planning::Logical).await;
        let mut pairs = fields.iter().zip(others.unwrap_or_default());
        if pairs.any(|(field, other)| field.data_type != other.data_type) {
            let source = kalam_sql::Error::invalid_with_hint(
                "the type of the result depends on whether it has a fraction",
                "add a cast, as in $1::INT or $1::DOUBLE",
            );
            let (index, source) = (index + 1, Box::new(source));
            return Err(kalam_sql::Error::Parameter { index, source }.into());
        }
    }
    Ok(())
}
