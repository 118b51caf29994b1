//! Evaluates one part of a large write into mutations, which `large_write` applies instead of proposing them.

use kalam_engine::cluster::BoxFuture;
use kalam_model::{Mutation, SeqRange};
use kalam_query::write_set::{WriteBudget, WriteSet};
use kalam_query_runtime::Error;

use super::insert::QueryCursor;
use super::{
    PendingResult, Step, cascade, cascading_target, check_routine_results, evaluate_write,
};
use crate::statements::all_users::own_rows;

/// One user's rows, or a range of them.
pub(crate) struct WritePart {
    /// The rows that an UPDATE or DELETE may change, or `None` for all rows of the caller.
    pub seqs: Option<SeqRange>,
    /// The mutations of the last evaluation.
    pub mutations: Vec<Mutation>,
}

impl WritePart {
    /// Evaluates a write without calls. With a `cursor`, INSERT … SELECT takes only the next rows of its query.
    pub fn evaluate<'a>(
        &'a mut self,
        step: &'a Step<'_>,
        cursor: Option<&'a mut Option<QueryCursor>>,
    ) -> BoxFuture<'a, Result<PendingResult, Error>> {
        Box::pin(async move {
            let env = &step.env;
            own_rows::check(env, step.prepared, step.statement)?;
            let budget = WriteBudget::new(env.state.limits.command_bytes_max);
            let mut write_set = WriteSet::new(env.read_view.clone(), budget);
            write_set.target_seqs = self.seqs;
            let mut result = evaluate_write(step, &mut write_set, cursor).await?;
            check_routine_results(env)?;
            if let Some((table, scope)) = cascading_target(step, &write_set)? {
                let own_bytes = write_set.budget().row_bytes();
                Box::pin(cascade::expand(env, &table, &scope, &mut write_set)).await?;
                if write_set.budget().row_bytes() > own_bytes {
                    return Err(Error::NotRewritable {
                        obstacle: "cascade to the referencing rows",
                        hint: "delete or update the referencing rows first",
                    });
                }
            }
            if let Some(fired) = write_set.triggers.take() {
                if !fired.queued.is_empty() {
                    return Err(Error::NotRewritable {
                        obstacle: "fire an AFTER trigger",
                        hint: "in one transaction, run ALTER TABLE … DISABLE TRIGGER, write, and enable the trigger again; or write fewer rows per transaction",
                    });
                }
                result.notices = fired.notices;
            }
            let writes = write_set.seal().writes.into_iter();
            self.mutations = writes.flat_map(|write| write.mutations).collect();
            Ok(result)
        })
    }
}
