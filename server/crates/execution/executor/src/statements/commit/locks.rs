//! The locks with which the writers of one node take turns. They only avoid retries: `apply` decides every conflict.

use std::collections::BTreeMap;
use std::pin::pin;

use futures::future::poll_immediate;
use kalam_engine::{KeyGuard, Preview, ReadView};
use kalam_model::RowKey;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::KeyDependency;
use kalam_query_runtime::Error;
use kalam_store::Slice;

use crate::statements::dml::{Step, target};

/// The key locks that a statement or transaction holds.
#[derive(Default)]
pub(super) struct Locks {
    held: Option<KeyGuard>,
    keys: BTreeMap<Slice, Vec<RowKey>>,
    /// Whether the locks were already released once because an attempt took too long.
    were_released: bool,
    /// Whether the locks are released before the commit, and previews are read. A retry after either does neither, so
    /// that no later writer can overtake it.
    shares_commits: bool,
    /// The preview that an attempt may have read.
    preview: Option<Preview>,
}

impl Locks {
    pub fn new(shares_commits: bool) -> Self {
        Self {
            shares_commits,
            ..Self::default()
        }
    }

    /// Returns whether the next command will release its locks before its commit.
    pub const fn shares_commit(&self) -> bool {
        self.shares_commits && self.held.is_some()
    }

    /// Returns the view with the uncommitted writes of the locks' previous owners, if there are any.
    pub fn preview(&self) -> Option<ReadView> {
        let preview = self.held.as_ref().and(self.preview.as_ref())?;
        Some(ReadView {
            snapshot: preview.snapshot.clone(),
            catalog: preview.catalog.clone(),
        })
    }

    /// Releases the locks, and waits until the writes that an attempt has read from a preview are durable (I12).
    #[inline]
    pub async fn finish(&mut self) -> Result<(), Error> {
        self.held = None;
        if let Some(preview) = self.preview.take() {
            self.shares_commits = false;
            preview.wait_until_durable().await?;
        }
        Ok(())
    }

    /// Waits for a proposed command. If commits are shared, the next writer gets the locks once the command is queued.
    #[inline]
    pub async fn hand_over<T>(&mut self, proposed: impl Future<Output = T>) -> T {
        let mut proposed = pin!(proposed);
        let Some(mut guard) = self.held.take_if(|_| self.shares_commits) else {
            return proposed.await;
        };
        self.shares_commits = false;
        if let Some(outcome) = poll_immediate(&mut proposed).await {
            return outcome;
        }
        guard.release_keys(self.preview.as_mut());
        proposed.await
    }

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
        self.finish().await?;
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
        let (engine, shares_commits) = (&env.state.engine, self.shares_commits);
        let locking = async {
            let mut guard = engine.lock_keys(all).await;
            let preview = match shares_commits {
                true => engine.preview_for(&guard).await,
                false => None,
            };
            if preview.is_none() {
                guard.wait_for_previous_writes().await;
            }
            Ok::<_, Error>((Some(guard), preview))
        };
        (self.held, self.preview) = env.read_with_deadline(locking).await?;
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
