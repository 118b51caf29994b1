//! The `sync` exchange, with which a client learns that its live queries reflect all earlier commits.

use super::Session;
use super::state_machine::Link;
use crate::message::ClientMessage;

/// The numbers of a session's `sync` messages. One is in flight at a time, and stands for all lower numbers.
#[derive(Debug, Default)]
pub(super) struct Syncs {
    wanted: u64,
    is_in_flight: bool,
    done: u64,
}

impl Session {
    /// Asks the server to bring all subscriptions up to date, and returns a number. Drain the outputs afterwards.
    ///
    /// Once [`synced`](Self::synced) has reached that number, every subscription that is live reflects the commits from before
    /// this call. The request survives reconnects.
    pub fn sync(&mut self) -> u64 {
        self.syncs.wanted += 1;
        self.send_sync();
        self.syncs.wanted
    }

    /// Returns the highest completed number of [`sync`](Self::sync).
    #[must_use]
    pub const fn synced(&self) -> u64 {
        self.syncs.done
    }

    /// Starts the exchange on a new connection, after its subscriptions have been sent.
    pub(super) fn restart_sync(&mut self) {
        self.syncs.is_in_flight = false;
        self.send_sync();
    }

    pub(super) fn on_synced(&mut self, id: u64) {
        (self.syncs.done, self.syncs.is_in_flight) = (id, false);
        self.send_sync();
    }

    fn send_sync(&mut self) {
        let syncs = &mut self.syncs;
        if matches!(self.link, Link::Ready(_)) && !syncs.is_in_flight && syncs.done < syncs.wanted {
            syncs.is_in_flight = true;
            let id = syncs.wanted;
            self.send(&ClientMessage::Sync { id });
        }
    }
}
