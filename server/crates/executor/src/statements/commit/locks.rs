//! The locks with which the writers of one node take turns. They only avoid retries: `apply` decides every conflict.

use std::collections::BTreeMap;

use kalam_engine::KeyGuard;
use kalam_model::RowKey;
use kalam_planner::Error;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::KeyDependency;
use kalam_store::Slice;

use crate::statements::dml::{Step, target};

/// The key locks that a statement or transaction holds.
#[derive(Default)]
pub(super) struct Locks {
    held: Option<KeyGuard>,
    keys: BTreeMap<Slice, Vec<RowKey>>,
    /// Whether the locks were already released once because an attempt took too long.
    were_released: bool,
}

impl Locks {
    /// Returns whether locks are held that may still be released because an attempt takes too long.
    pub fn can_release(&self) -> bool {
        self.held.is_some() && !self.were_released
    }

    pub fn release(&mut self) {
        self.held = None;
        self.were_released = true;
    }

    pub fn cover(&self, dependencies: &[KeyDependency]) -> bool {
        self.held.is_some()
            && dependencies.iter().all(|dependency| {
                self.keys
                    .get(&dependency.slice)
                    .is_some_and(|keys| keys.binary_search(&dependency.key).is_ok())
            })
    }

    /// Locks these keys in addition to those already held. It releases all locks first, because locking more keys while
    /// holding some can deadlock.
    pub async fn extend(
        &mut self,
        env: &StatementEnv<'_>,
        dependencies: &[KeyDependency],
    ) -> Result<(), Error> {
        self.held = None;
        for dependency in dependencies {
            self.keys
                .entry(dependency.slice.clone())
                .or_default()
                .push(dependency.key.clone());
        }
        for keys in self.keys.values_mut() {
            keys.sort_unstable();
            keys.dedup();
        }
        // Build a list, because a chain of closures would prevent the statement's future from being `Send`.
        let mut all = Vec::new();
        for (slice, keys) in &self.keys {
            for key in keys {
                all.push((slice, key));
            }
        }
        self.held = Some(env.with_deadline(env.state.engine.lock_keys(all)).await?);
        Ok(())
    }
}

/// Makes one user's writes with a LIMIT on the same slice run one at a time. The workers of a job queue would otherwise
/// all choose the first row, and all but one would retry, only to choose the same row again.
#[inline]
pub(super) async fn wait_for_turn(
    env: &StatementEnv<'_>,
    steps: &[Step<'_>],
) -> Result<Option<KeyGuard>, Error> {
    let mut turns = Vec::new();
    for step in steps {
        // Evaluating the step reports a missing table.
        if step.statement.write_limit().is_some()
            && let Some(reference) = step.statement.written_table()
            && let Ok((table, scope)) = target(step, reference)
        {
            let user = RowKey(step.env.caller.user.as_str().as_bytes().to_vec());
            turns.push((Slice::new(table.def.number, &scope), user));
        }
    }
    if turns.is_empty() {
        return Ok(None);
    }
    let turns = Vec::from_iter(turns.iter().map(|(slice, user)| (slice, user)));
    let waiting = env.with_deadline(env.state.engine.lock_turns(turns));
    Box::pin(waiting).await.map(Some)
}
