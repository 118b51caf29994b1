//! Encodes the results of a load job as WebSocket frames.

use kalam_link_core::codec::{ChangeBody, ChangeParts, Frame, batch_frame, encode_json};
use kalam_link_core::message::{BatchControl, ChangeType, ServerMessage};

use super::JobContext;
use crate::feed::encode_ack_and_window::{acknowledgement, remove_key};
use crate::feed::read_snapshot_or_changes::{LoadBatch, RemovedRow};
use crate::feed::{Feed, Subscriber};

impl JobContext<'_> {
    pub(super) fn ack(&self, feed: &Feed, subscriber: &Subscriber, control: BatchControl) -> Frame {
        let mut ack = acknowledgement(feed, subscriber.id.clone(), control, (self.clock)());
        if feed.is_window() && feed.ttl_seconds().is_some() {
            remove_key(&mut ack);
        }
        encode_json(&ServerMessage::SubscriptionAck(ack))
    }

    pub(super) fn rows(
        &self,
        feed: &Feed,
        subscriber: &Subscriber,
        step: &LoadBatch,
        control: &BatchControl,
    ) -> Frame {
        let mut rows = Vec::new();
        for (index, (seq, row)) in step.rows.iter().enumerate() {
            if index > 0 {
                rows.push(b',');
            }
            feed.shape
                .append_row(self.client.bytes, row, *seq, &mut rows);
        }
        batch_frame(&subscriber.id, &rows, control)
    }

    pub(super) fn delete_frame(
        &self,
        feed: &Feed,
        subscriber: &Subscriber,
        removed: &RemovedRow,
    ) -> Frame {
        let mut old = Vec::new();
        feed.shape
            .append_key(self.client.bytes, &removed.key, removed.seq, &mut old);
        let parts = ChangeParts {
            change_type: ChangeType::Delete,
            new: None,
            old: Some(&old),
            seq: removed.seq,
            old_seq: removed.old_seq,
            reason: None,
        };
        // The rows are consistent only after the last batch or a `commit` message.
        ChangeBody::new(&parts).frame(&subscriber.id, true)
    }
}
