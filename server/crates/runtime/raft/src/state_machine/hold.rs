//! Holds an entry of an earlier release that evaluates a topic condition whose result has changed. Other replicas may have applied
//! the entry with the old result, which this release cannot compute (I2). `replica::release_hold` decides how the group continues.

use std::io;
use std::sync::Arc;

use kalam_model::member::PROTOCOL;
use tokio::sync::{Mutex, MutexGuard};

use super::apply::Worker;
use super::{SnapshotData, StagedSnapshot};
use crate::environment::Environment;
use crate::records::AppliedState;
use crate::types::{Entry, Payload};
use crate::watched::Watched;

/// The state of a group's wait at such an entry.
#[derive(Clone, Default, PartialEq)]
pub(crate) enum Hold {
    #[default]
    None,
    /// The state machine waits at the entry with this index.
    At(u64),
    /// The state machine installs a snapshot that includes the entry.
    Install(StagedSnapshot),
    /// No other replica has applied the entry, so it and all later entries get this release's results.
    Evaluate,
}

impl Hold {
    pub const fn is_waiting(&self) -> bool {
        matches!(self, Self::At(_))
    }
}

impl<E: Environment> Worker<E> {
    /// Applies entries. While one of them is held, the other groups take their turns.
    pub async fn apply_or_hold(
        &mut self,
        entries: &[Entry],
        mut turn: MutexGuard<'_, ()>,
    ) -> io::Result<()> {
        let lock = MutexGuard::mutex(&turn);
        while let Some(index) = self.apply(entries)? {
            drop(turn);
            let hold = Arc::clone(&self.outputs.hold);
            let is_stopped = Arc::clone(&self.outputs.is_stopped);
            hold.set(Hold::At(index));
            tokio::select! {
                biased;
                _ = is_stopped.wait_until(|is_stopped| *is_stopped) => {}
                _ = hold.wait_until(|hold| !hold.is_waiting()) => {}
            }
            if let Hold::Install(staged) = hold.get() {
                let turn = take_turn(lock, &is_stopped).await?;
                self.install(SnapshotData::Staged(staged), turn).await?;
                hold.set(Hold::None);
            }
            turn = take_turn(lock, &is_stopped).await?;
        }
        Ok(())
    }

    /// Returns whether an entry that has evaluated an outdated condition must be held.
    pub fn must_hold(&self, entry: &Entry) -> bool {
        matches!(&entry.payload, Payload::Normal(proposal) if proposal.protocol < Some(PROTOCOL))
            && self.outputs.hold.get() != Hold::Evaluate
    }

    /// Returns to the state of the last commit.
    pub fn discard_uncommitted(&mut self) -> io::Result<()> {
        let snapshot = self.store.latest_snapshot();
        self.applier.reload(&snapshot).map_err(io::Error::other)?;
        self.state = AppliedState::read(&snapshot, self.applier.group())?;
        self.marks.clear();
        Ok(())
    }
}

async fn take_turn<'a>(
    lock: &'a Mutex<()>,
    is_stopped: &Watched<bool>,
) -> io::Result<MutexGuard<'a, ()>> {
    let turn = lock.lock().await;
    if is_stopped.get() {
        return Err(io::Error::other("the replica has stopped"));
    }
    Ok(turn)
}
