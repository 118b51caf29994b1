//! The `progress` message, which advances the resume points of quiet subscriptions. Without it, a reconnect would read
//! every change to the slice since the subscription's last own change.

use kalam_link_core::message::ServerMessage;
use kalam_model::Timestamp;
use kalam_store::raft_groups;

use super::State;
use crate::connection::{Conn, Output, REPORT_PAUSE_MS};
use crate::feed::polled_rows::is_system_table;

impl Conn {
    pub(in crate::connection) fn report_progress_if_due(&mut self, now: Timestamp) {
        if self.progress_at <= now {
            self.report_progress(now);
        }
    }

    /// Processes the queued events and sends a report. A subscription is listed even if its seq has not advanced,
    /// because hidden rows can decide that (I16).
    pub fn report_progress(&mut self, now: Timestamp) {
        if self.subscriptions.subs.is_empty() {
            return;
        }
        // The seqs are read first, so that the queue has every change up to them (I6).
        let routed = self.live.registry.routed.lock().clone();
        let is_drained = self.drain_queue(now);
        self.progress_at = now.plus_ms(REPORT_PAUSE_MS);
        if !is_drained {
            return;
        }
        // A resume point after a change of the user's role would hide that change from the next connection.
        if self
            .output
            .iter()
            .any(|output| matches!(output, Output::Recheck(_)))
        {
            return;
        }
        let (catalog, snapshot) = (self.live.catalog(), self.live.store.snapshot());
        let mut seqs = Vec::new();
        for sub in &mut self.subscriptions.subs {
            let (State::Live { after }, Some(registration)) = (&mut sub.state, &sub.registration)
            else {
                continue;
            };
            let feed = &registration.feed;
            let can_resume = feed.is_current(&catalog)
                && !feed.is_outdated()
                && !feed.can_hide_rows()
                && !is_system_table(feed.key.slice.table());
            if sub.owes_commit || !can_resume {
                continue;
            }
            match raft_groups::owner(&snapshot, &feed.key.slice) {
                Ok(group) => {
                    *after = routed.get(&group).copied().unwrap_or_default().max(*after);
                    seqs.push((sub.id.clone(), *after));
                }
                Err(error) => tracing::warn!(%error, "could not report a subscription's progress"),
            }
        }
        if !seqs.is_empty() {
            self.message(&ServerMessage::Progress { seqs });
        }
    }
}
