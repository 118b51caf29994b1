//! Evaluates autocommit statements in one transaction, so that they share an fsync. Each has the result and the changes that
//! it would have alone.

use std::time::{Duration, Instant};

use kalam_engine::ConstraintChecks;
use kalam_model::{Mutation, TableWrite, is_provisional};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::parse::transaction::TransactionModes;

use super::{StepResult, Transaction};
use crate::statements::dml::{PendingResult, Step};

/// The time after which the steps stop. A slow statement runs alone, with its own deadline and its own entry in the logs.
const EVALUATION_MAX: Duration = Duration::from_millis(100);

/// Runs the steps up to the first one that fails, or whose changes topics and subscribers would not see as they are. A command
/// groups its changes by table, and folds two writes of a row into one. Fails only if the first step does.
pub(crate) async fn evaluate(
    env: &StatementEnv<'_>,
    steps: &[Step<'_>],
) -> Result<(Transaction, Vec<PendingResult>), Error> {
    let modes = TransactionModes::default();
    let mut transaction = Transaction::new(modes, ConstraintChecks::Immediate);
    let (mut results, mut result_budget) = (Vec::with_capacity(steps.len()), env.result_budget);
    let deadline = env.deadline.min(Instant::now() + EVALUATION_MAX);
    let mut has_deleted = false;
    for step in steps {
        let env = StatementEnv {
            result_budget,
            deadline,
            ..step.env.clone()
        };
        let earlier = transaction.writes.len();
        let result = match transaction.run(Step { env, ..*step }).await {
            Ok(StepResult::Pending(result)) => result,
            Err(error) if results.is_empty() => return Err(error),
            _ => break,
        };
        // A statement whose triggers have written commits alone.
        if transaction.writes.len() > earlier + 1 {
            match earlier {
                0 => results.push(result),
                _ => transaction.writes.truncate(earlier),
            }
            break;
        }
        if let Some(statement) = transaction.writes.get(earlier) {
            let last = earlier
                .checked_sub(1)
                .map(|index| &transaction.writes[index].writes[..]);
            let is_mergeable = match (last, &statement.writes[..]) {
                (None, _) => true,
                (Some([last]), [write]) => {
                    last.table == write.table && !may_rewrite_row(write, has_deleted)
                }
                _ => false,
            };
            if !is_mergeable {
                transaction.writes.pop();
                break;
            }
            has_deleted |= statement.writes.iter().any(has_delete);
        }
        result.charge(&mut result_budget);
        results.push(result);
    }
    Ok((transaction, results))
}

fn may_rewrite_row(write: &TableWrite, has_deleted: bool) -> bool {
    write.mutations.iter().any(|mutation| match mutation {
        Mutation::Insert { .. } | Mutation::InsertEncoded { .. } | Mutation::Truncate => {
            has_deleted
        }
        Mutation::Update { old_seq, .. } | Mutation::Delete { old_seq, .. } => {
            is_provisional(*old_seq)
        }
    })
}

fn has_delete(write: &TableWrite) -> bool {
    let is_delete = |mutation: &Mutation| matches!(mutation, Mutation::Delete { .. });
    write.mutations.iter().any(is_delete)
}
