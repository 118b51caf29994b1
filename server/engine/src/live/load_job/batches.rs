//! Reads rows for an existing subscription: the next batch, the changes that it missed, or its whole LIMIT window.

use kalam_link_core::codec::ChangeParts;
use kalam_link_core::message::{BatchControl, ChangeType, Feature, ResyncReason};
use kalam_model::SeqId;

use super::{Context, Next, Progress, Refusal};
use crate::live::encode::ShiftEncoder;
use crate::live::feed::{Feed, Subscriber};
use crate::live::limit_window::{Placed, Window};
use crate::live::resume::cannot_resume;
use crate::live::row_loader::{Interleaving, Load, Rest};

/// The largest batch size that a client may request.
const BATCH_ROWS_MAX: u32 = 10_000;

const RIGHTS_CHANGED: Progress = (Vec::new(), Next::Anew(ResyncReason::RightsChanged));

impl Context<'_> {
    /// Reads the next batch, unless the user's permissions have changed since the load started.
    pub(super) fn next_batch(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        load: Box<Load>,
        batch_num: u32,
    ) -> Result<Progress, Refusal> {
        if feed.viewer.is_some() && !self.has_rights(feed, &self.view(feed)?)? {
            return Ok(RIGHTS_CHANGED);
        }
        self.batch(subscriber, feed, load, batch_num)
    }

    pub(super) fn batch(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        mut load: Box<Load>,
        batch_num: u32,
    ) -> Result<Progress, Refusal> {
        let rows_max = subscriber
            .options
            .batch_size
            .unwrap_or(self.client.batch_rows)
            .clamp(1, BATCH_ROWS_MAX);
        let step = load.step(feed, rows_max as usize, self.interleaving(), &self.pace)?;
        let mut frames = Vec::with_capacity(step.gone.len() + 1);
        for gone in &step.gone {
            frames.push(self.gone(feed, subscriber, gone));
        }
        let control = BatchControl::new(batch_num, step.more, step.last);
        frames.push(self.rows(feed, subscriber, &step, &control));
        let next = if step.more {
            Next::Wait {
                load,
                batch_num: batch_num + 1,
            }
        } else {
            live_after(*load)
        };
        Ok((frames, next))
    }

    pub(super) fn resume(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        rest: Rest,
        batch_num: u32,
    ) -> Result<Progress, Refusal> {
        let view = self.view(feed)?;
        // An ordered load keeps its original snapshot seq. The subscription resumes from that seq once the load is
        // complete.
        if rest.ordered.is_none()
            && let Some(reason) = cannot_resume(feed, &view, rest.deletes_after)?
        {
            return Ok((Vec::new(), Next::Anew(reason)));
        }
        if !self.has_rights(feed, &view)? {
            return Ok(RIGHTS_CHANGED);
        }
        let load = Load::again(view, rest)?;
        self.batch(subscriber, feed, Box::new(load), batch_num)
    }

    /// Reads one batch of missed changes. Changed rows are sent as inserts, which replace the client's version. Each
    /// batch uses a new snapshot, because the client may take any time to receive it.
    pub(super) fn catch_up(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        after: SeqId,
    ) -> Result<Progress, Refusal> {
        let view = self.view(feed)?;
        if let Some(reason) = cannot_resume(feed, &view, after)? {
            return Ok((Vec::new(), Next::Anew(reason)));
        }
        if !self.has_rights(feed, &view)? {
            return Ok(RIGHTS_CHANGED);
        }
        let mut load = Load::since(view, after)?;
        let rows_max = self.client.batch_rows as usize;
        let step = load.step(feed, rows_max, Interleaving::Strict, &self.pace)?;
        let mut frames = Vec::with_capacity(step.gone.len() + step.rows.len());
        for gone in &step.gone {
            frames.push(self.gone(feed, subscriber, gone));
        }
        for (seq, row) in &step.rows {
            let mut new = Vec::new();
            feed.shape.append_row(
                self.client.protocol.serialization,
                self.client.bytes,
                row,
                *seq,
                &mut new,
            );
            let parts = ChangeParts {
                change_type: ChangeType::Insert,
                new: Some(&new),
                old: None,
                seq: *seq,
                old_seq: None,
                reason: None,
            };
            frames.push(self.change(subscriber, &parts));
        }
        let next = if step.more {
            Next::Again(load.rest.rows_after)
        } else {
            Next::Live(load.rest.snapshot_seq)
        };
        Ok((frames, next))
    }

    pub(super) fn refresh(
        &self,
        subscriber: &Subscriber,
        feed: &Feed,
        shown: &[Placed],
    ) -> Result<Progress, Refusal> {
        let view = self.view(feed)?;
        // Rows with a schema that the feed does not know would be reported as corrupt.
        if !feed.is_current(&self.live.catalog()) {
            return Ok((Vec::new(), Next::Anew(ResyncReason::SchemaChanged)));
        }
        if !self.has_rights(feed, &view)? {
            return Ok(RIGHTS_CHANGED);
        }
        let load = Load::all(view)?;
        let seq = load.rest.snapshot_seq;
        let window = Window::load(&load, feed, &self.pace)?;
        let shifts = Window::difference(feed, shown, window.visible());
        let encoder = ShiftEncoder {
            feed,
            id: &subscriber.id,
            protocol: &self.client.protocol,
            bytes: self.client.bytes,
        };
        let frames = shifts
            .iter()
            .map(|shift| encoder.frame(shift, seq, true))
            .collect();
        Ok((frames, Next::Window(Box::new(window), seq)))
    }

    fn interleaving(&self) -> Interleaving {
        if self.client.protocol.has(Feature::Seq) {
            Interleaving::Grouped
        } else {
            Interleaving::Strict
        }
    }
}

pub(super) fn live_after(load: Load) -> Next {
    let seq = load.rest.snapshot_seq;
    match load.rest.window {
        Some(window) => Next::Window(Box::new(window), seq),
        None => Next::Live(seq),
    }
}
