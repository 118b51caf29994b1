//! Applies backpressure to a subscription whose reader has fallen behind.
//!
//! Snapshot batches are pulled, so it is enough to stop requesting them. Changes are pushed, so when too many are
//! buffered, the driver unsubscribes. Once they have been read, it resumes from the last sequence number, and each row
//! that changed in the meantime arrives once.

use kalam_link_core::JsonText;
use kalam_link_core::ids::SeqId;
use kalam_link_core::session::{Input, Subscribe, SubscriptionEvent};

use crate::error::Error;
use crate::subscription::{MailboxWriter, add_element_types};

/// The driver's end of a subscription, which fills the mailbox and tracks the resume point.
pub(super) struct Feed {
    mailbox: MailboxWriter,
    request: Subscribe,
    rows_max: usize,
    source: Source,
    stage: Stage,
    /// The resume point: everything up to here is in the mailbox or has been read.
    seq: Option<SeqId>,
    /// Whether the server can resume from `seq`.
    resume: Resume,
}

/// The flow control state of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Open,
    /// No more batches are requested.
    Paused,
    /// The subscription is cancelled on the server.
    Stopped,
}

/// Whether a stopped subscription can be resumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resume {
    FromSeq,
    /// It must be reloaded, because the query has a LIMIT or the server sends no sequence numbers.
    Never,
}

/// Whether a subscription is loading its snapshot or receiving changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Loading,
    Live,
}

impl Feed {
    pub fn new(request: Subscribe, mailbox: MailboxWriter, rows_max: usize) -> Self {
        let seq = request.options.from;
        Self {
            mailbox,
            request,
            rows_max,
            source: Source::Open,
            stage: Stage::Loading,
            seq,
            resume: Resume::FromSeq,
        }
    }

    /// Delivers an event to the reader. Returns the session input that applies backpressure, if it is needed.
    pub fn deliver(&mut self, mut event: SubscriptionEvent) -> Option<Input> {
        if let SubscriptionEvent::Acknowledged { ack, .. } = &mut event {
            let types = ack.element_types.as_ref().map(JsonText::as_str);
            add_element_types(&mut ack.schema, types);
        }
        self.track_progress(&event);
        let rows = self.mailbox.push(event);
        let id = self.request.id.clone();
        if self.stage == Stage::Live && rows >= self.rows_max {
            return self.throttle(Source::Stopped, Input::Unsubscribe { id });
        }
        if self.source == Source::Open && rows >= self.rows_max.div_ceil(2) {
            return self.throttle(Source::Paused, Input::Pause { id });
        }
        None
    }

    /// Returns the session input that continues the subscription after the reader has caught up.
    pub fn drained(&mut self) -> Option<Input> {
        let id = self.request.id.clone();
        match std::mem::replace(&mut self.source, Source::Open) {
            Source::Open => None,
            Source::Paused => Some(Input::Resume { id }),
            Source::Stopped => {
                if self.resume == Resume::Never {
                    self.seq = None;
                }
                let mut request = self.request.clone();
                request.options.from = self.seq;
                self.stage = Stage::Loading;
                Some(Input::Subscribe(request))
            }
        }
    }

    pub fn fail(&self, error: Error) {
        self.mailbox.fail(error);
    }

    fn throttle(&mut self, source: Source, input: Input) -> Option<Input> {
        // The reader may have drained the mailbox in the meantime.
        if !self.mailbox.await_level(self.rows_max / 4) {
            return None;
        }
        self.source = source;
        Some(input)
    }

    fn track_progress(&mut self, event: &SubscriptionEvent) {
        match event {
            SubscriptionEvent::Acknowledged { ack, .. } => {
                self.resume = match ack.limit {
                    None => Resume::FromSeq,
                    Some(_) => Resume::Never,
                };
                self.stage = Stage::Loading;
                // A load without rows is complete with its acknowledgement.
                if !ack.batch_control.has_more {
                    self.seq = self.seq.max(ack.batch_control.last_seq_id);
                }
            }
            SubscriptionEvent::Resync { .. } => {
                self.stage = Stage::Loading;
                self.seq = None;
            }
            SubscriptionEvent::Batch { control, .. } if !control.has_more => {
                self.seq = self.seq.max(control.last_seq_id);
            }
            SubscriptionEvent::Live => self.stage = Stage::Live,
            SubscriptionEvent::Change(change) if self.stage == Stage::Live => {
                self.seq = self.seq.max(change.seq);
                if change.seq.is_none() {
                    self.resume = Resume::Never;
                }
            }
            SubscriptionEvent::Offline => self.stage = Stage::Loading,
            _ => {}
        }
    }
}
