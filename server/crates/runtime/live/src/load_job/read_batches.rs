//! Reads rows for an existing subscription: the next batch, the changes that it missed, or its whole LIMIT window.

use kalam_link_core::codec::{ChangeBody, ChangeParts};
use kalam_link_core::message::{BatchControl, ChangeType, ResyncReason};
use kalam_model::SeqId;

use super::resume::cannot_resume;
use super::{JobContext, NextAction, Progress, SubscriptionFailure};
use crate::feed::encode_ack_and_window::WindowChangeEncoder;
use crate::feed::limit_window::{SeqRow, Window};
use crate::feed::read_snapshot_or_changes::{Interleaving, LoadProgress, RowLoader};
use crate::feed::{Feed, Subscriber};

/// The largest batch size that a client may request.
pub(crate) const BATCH_ROWS_MAX: u32 = 10_000;

const PERMISSIONS_CHANGED: Progress = (Vec::new(), NextAction::Resync(ResyncReason::RightsChanged));

const DELETES_UNKNOWN: Progress = (
    Vec::new(),
    NextAction::Resync(ResyncReason::BelowResumeFloor),
);

impl JobContext<'_> {
    /// Reads the next batch, unless the user's permissions have changed since the load started.
    pub(super) fn next_batch(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        load: Box<RowLoader>,
        batch_num: u32,
    ) -> Result<Progress, SubscriptionFailure> {
        if feed.policy.is_some() && !self.is_policy_current(feed, &self.table_snapshot(feed)?)? {
            return Ok(PERMISSIONS_CHANGED);
        }
        self.batch(subscriber, feed, load, batch_num)
    }

    pub(super) fn batch(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        mut load: Box<RowLoader>,
        batch_num: u32,
    ) -> Result<Progress, SubscriptionFailure> {
        if !load.can_find_removed_rows(feed, &subscriber.sent_rows) {
            return Ok(DELETES_UNKNOWN);
        }
        let rows_max = subscriber
            .options
            .batch_size
            .unwrap_or(self.client.batch_rows)
            .clamp(1, BATCH_ROWS_MAX);
        let step = load.next_batch(
            feed,
            &subscriber.sent_rows,
            rows_max as usize,
            Interleaving::Grouped,
            &self.scan_control,
        )?;
        let mut frames = Vec::with_capacity(step.removed.len() + 1);
        for removed in &step.removed {
            frames.push(self.delete_frame(feed, subscriber, removed));
        }
        let control = BatchControl::new(batch_num, step.more, step.last);
        frames.push(self.rows(feed, subscriber, &step, &control));
        let next = if step.more {
            NextAction::Wait {
                load,
                batch_num: batch_num + 1,
            }
        } else {
            // The subscriber is also owed the deletes of the rows that `last_rows` has left out.
            if subscriber.options.last_rows.is_some() {
                subscriber.sent_rows.stop();
            }
            live_after(*load)
        };
        Ok((frames, next))
    }

    pub(super) fn resume(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        rest: LoadProgress,
        batch_num: u32,
    ) -> Result<Progress, SubscriptionFailure> {
        let view = self.table_snapshot(feed)?;
        // An ordered load keeps its original snapshot seq. The subscription resumes from that seq once the load is
        // complete.
        if rest.ordered.is_none()
            && let Some(reason) = cannot_resume(feed, &view, rest.deletes_after)?
        {
            return Ok((Vec::new(), NextAction::Resync(reason)));
        }
        if !self.is_policy_current(feed, &view)? {
            return Ok(PERMISSIONS_CHANGED);
        }
        let load = RowLoader::resume(feed, view, rest)?;
        self.batch(subscriber, feed, Box::new(load), batch_num)
    }

    /// Reads one batch of missed changes. Changed rows are sent as inserts, which replace the client's version. Each
    /// batch uses a new snapshot, because the client may take any time to receive it.
    pub(super) fn catch_up(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        after: SeqId,
    ) -> Result<Progress, SubscriptionFailure> {
        let view = self.table_snapshot(feed)?;
        if let Some(reason) = cannot_resume(feed, &view, after)? {
            return Ok((Vec::new(), NextAction::Resync(reason)));
        }
        if !self.is_policy_current(feed, &view)? {
            return Ok(PERMISSIONS_CHANGED);
        }
        let mut load = RowLoader::since(feed, view, after)?;
        if !load.can_find_removed_rows(feed, &subscriber.sent_rows) {
            return Ok(DELETES_UNKNOWN);
        }
        let step = load.next_batch(
            feed,
            &subscriber.sent_rows,
            self.client.batch_rows as usize,
            Interleaving::Strict,
            &self.scan_control,
        )?;
        let mut frames = Vec::with_capacity(step.removed.len() + step.rows.len());
        for removed in &step.removed {
            frames.push(self.delete_frame(feed, subscriber, removed));
        }
        for (seq, row) in &step.rows {
            let mut new = Vec::new();
            feed.shape
                .append_row(self.client.bytes, row, *seq, &mut new);
            let parts = ChangeParts {
                change_type: ChangeType::Insert,
                new: Some(&new),
                old: None,
                seq: *seq,
                old_seq: None,
                reason: None,
            };
            frames.push(ChangeBody::new(&parts).frame(&subscriber.id, true));
        }
        let next = if step.more {
            NextAction::CatchUp(load.progress.rows_after)
        } else {
            NextAction::Live(load.progress.snapshot_seq)
        };
        Ok((frames, next))
    }

    pub(super) fn refresh(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        shown: &[SeqRow],
    ) -> Result<Progress, SubscriptionFailure> {
        let view = self.table_snapshot(feed)?;
        // Rows with a schema that the feed does not know would be reported as corrupt.
        if !feed.is_current(&self.live.catalog()) {
            return Ok((Vec::new(), NextAction::Resync(ResyncReason::SchemaChanged)));
        }
        if !self.is_policy_current(feed, &view)? {
            return Ok(PERMISSIONS_CHANGED);
        }
        let load = RowLoader::all(feed, view)?;
        let seq = load.progress.snapshot_seq;
        let window = Window::load(&load, feed, &self.scan_control)?;
        let changes = Window::difference(feed, shown, window.visible());
        let encoder = WindowChangeEncoder {
            feed,
            bytes: self.client.bytes,
        };
        let frames = changes
            .iter()
            .map(|change| encoder.body(change, seq).frame(&subscriber.id, true))
            .collect();
        Ok((frames, NextAction::Window(Box::new(window), seq)))
    }
}

pub(super) fn live_after(load: RowLoader) -> NextAction {
    let seq = load.progress.snapshot_seq;
    match load.progress.window {
        Some(window) => NextAction::Window(Box::new(window), seq),
        None => NextAction::Live(seq),
    }
}
