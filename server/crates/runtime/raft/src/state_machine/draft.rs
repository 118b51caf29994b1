//! Drafts a large write before its entry arrives, so that applying the entry only has to commit the draft.
//!
//! A draft never changes what is stored. An entry without a valid draft is applied like any other.

use kalam_model::{Command, Timestamp};
use kalam_state::Draft;
use kalam_store::Sync;
use tokio::sync::oneshot;

use super::apply::Worker;
use crate::environment::Environment;
use crate::proposal::Commands;
use crate::types::{Entry, Payload};

/// The contents of a proposal that has one large write, and is not in the log yet.
pub(crate) struct ExpectedWrite {
    pub commands: Commands,
    pub time: Timestamp,
}

impl<E: Environment> Worker<E> {
    /// Starts a draft, in place of any earlier one. `finished` is dropped when the draft is ready.
    pub fn start_draft(&mut self, write: ExpectedWrite, finished: oneshot::Sender<()>) {
        // This brings the applier's list of tables with subscribers up to date.
        drop(self.outputs.live.begin_commit(&mut self.applier));
        let (commands, time) = (write.commands.clone(), write.time);
        let command = move || match <[Command; 1]>::try_from(commands.decode().ok()?) {
            Ok([Command::Write(mut command)]) => {
                command.time = time;
                Some(command)
            }
            _ => None,
        };
        let batch = (self.store.batch(), Sync::No);
        self.drafter.start(&self.applier, batch, command, finished);
        self.expected = Some(write);
    }

    /// Frees the draft of the write with this time, if its entry has not arrived.
    pub fn expire_draft(&mut self, time: Timestamp) {
        if self.expected.take_if(|write| write.time == time).is_some() {
            self.drafter.discard();
        }
    }

    /// Returns whether a draft was started for the entry.
    pub fn expects(&self, entry: &Entry) -> bool {
        match (&self.expected, &entry.payload) {
            (Some(write), Payload::Normal(proposal)) => {
                write.time == proposal.at && write.commands == proposal.commands
            }
            _ => false,
        }
    }

    /// Returns the valid draft of the next entry, if there is one. Call it between commits.
    pub fn take_draft(&mut self, entry: &Entry) -> Option<Draft> {
        if !self.expects(entry) {
            return None;
        }
        self.expected = None;
        self.drafter.finish(&self.applier)
    }
}
