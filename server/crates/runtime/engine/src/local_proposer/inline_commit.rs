//! Commits a small write on the caller's thread while no other command is in flight. Waking the writer thread, and being
//! woken by it, takes longer than such a write.
//!
//! Only `relaxed` durability has inline commits. An fsync would stall the other sockets of the worker thread, and handing
//! them to another thread costs more than the queue.
//!
//! An inline commit blocks its task, which hides the task's further writes from group commit. Some writes therefore
//! still take the queue, and the first overlap between two commands ends the inline commits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use kalam_live::Routing;
use kalam_model::Command;
use tokio::runtime::{Handle, RuntimeFlavor};

use super::{LocalProposer, PanicGuard, Proposal, Writer};

/// The size of the largest write that is committed inline.
const BYTES_MAX: usize = 16 << 10;

/// The number of consecutive commands without overlap after which commits are inline. One in this many commands then
/// takes the queue.
const LONE_COMMANDS: u32 = 16;

/// A token that a command holds until it is applied.
pub(super) type QueueTicket = Arc<()>;

/// A record of how recent commands have overlapped.
#[derive(Default)]
pub(super) struct Concurrency {
    tickets: QueueTicket,
    /// The number of commands since the last overlap.
    lone_commands: AtomicU32,
}

impl Concurrency {
    pub(super) fn ticket(&self) -> QueueTicket {
        Arc::clone(&self.tickets)
    }

    /// Counts a command that holds a ticket, and returns whether it may be committed inline.
    fn admit(&self, is_writer_busy: impl FnOnce() -> bool) -> bool {
        // One reference is this struct's, and one is the command's.
        if Arc::strong_count(&self.tickets) > 2 || is_writer_busy() {
            self.lone_commands.store(0, Ordering::Relaxed);
            return false;
        }
        let count = self.lone_commands.fetch_add(1, Ordering::Relaxed);
        count > LONE_COMMANDS && !count.is_multiple_of(LONE_COMMANDS)
    }
}

impl LocalProposer {
    /// Commits a proposal and sends its result, or returns the proposal if it must be queued.
    pub(super) fn try_commit_inline(&self, proposal: Proposal) -> Option<Proposal> {
        if self.concurrency.admit(|| self.writer.is_locked())
            && matches!(*proposal.command, Command::Write(_))
            && proposal.bytes <= BYTES_MAX
            && Handle::try_current()
                .is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
            && let Some(mut slot) = self.writer.try_lock()
            && let Some(mut writer) = slot.take_if(|writer| writer.can_commit_inline())
        {
            writer.commit_inline(proposal);
            *slot = Some(writer);
            return None;
        }
        Some(proposal)
    }
}

impl Writer {
    fn can_commit_inline(&self) -> bool {
        self.timer.is_some()
            && self.health.check().is_ok()
            && self.large_writes.is_empty()
            && !self.store.is_stalling_writes()
    }

    fn commit_inline(&mut self, proposal: Proposal) {
        let _panic_guard = PanicGuard(self.health.clone());
        let mut waiting = std::iter::once(proposal).peekable();
        self.commit_some(&mut waiting, &mut Vec::new(), Routing::InlineIfCheap, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_are_inline_until_two_commands_overlap() {
        let concurrency = Concurrency::default();
        let _own = concurrency.ticket();
        let inline_of_16 = || (0..16).filter(|_| concurrency.admit(|| false)).count();
        assert_eq!(
            [inline_of_16(), inline_of_16(), inline_of_16()],
            [0, 15, 15]
        );
        let queued = concurrency.ticket();
        assert_eq!([inline_of_16(), inline_of_16()], [0, 0]);
        drop(queued);
        assert_eq!([inline_of_16(), inline_of_16()], [0, 15]);
        assert!(!concurrency.admit(|| true));
        assert_eq!(inline_of_16(), 0);
    }
}
