//! Resumes the subscriptions of a reconnecting client from one snapshot. Most have missed nothing, so a thread hand-off
//! and storage reads for each would be most of their cost.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Instant;

use kalam_link_core::message::BatchControl;
use kalam_model::{SeqId, Timestamp};
use kalam_store::read_log::validation::has_changes_after;
use kalam_store::{Slice, Snapshot};

use super::resume::cannot_resume;
use super::{
    JobContext, LoadJob, LoadOutcome, LoadResult, LoadTask, NextAction, Progress, SubscribeRequest,
    SubscriptionFailure,
};
use crate::feed::polled_rows::is_system_table;
use crate::feed::read_snapshot_or_changes::{
    BATCH_BYTES, LoadBatch, ScanControl, TableSnapshot, YieldFn,
};
use crate::routing::FeedRegistration;

/// The snapshot's seq by slice, schema version and resume point, or `None` if something has happened since that point.
/// Progress reports give the subscriptions of a connection the same point.
type QuietSlices = BTreeMap<(Arc<Slice>, u32, SeqId), Option<SeqId>>;

impl LoadJob {
    /// Returns whether the job starts a subscription from a resume point.
    #[must_use]
    pub fn is_resume(&self) -> bool {
        self.resume_request().is_some()
    }

    /// Runs jobs of one connection in order, like [`run_with`](Self::run_with). It stops once a job has paused or the
    /// results are as large as a batch, and returns the remaining jobs too.
    #[must_use]
    pub fn run_together(
        jobs: Vec<Self>,
        pause: &YieldFn<'_>,
        clock: &dyn Fn() -> Timestamp,
    ) -> (Vec<LoadResult>, Vec<Self>) {
        // A job that cannot register runs alone, which reports its error or starts a derived feed.
        let registrations = Vec::from_iter(jobs.iter().map(|job| {
            let request = job.resume_request().filter(|_| job.is_needed())?;
            job.context(pause, clock).register(job.slot, request).ok()
        }));
        let has_paused = Cell::new(false);
        let pause: &YieldFn<'_> = &|meanwhile: &mut dyn FnMut()| {
            has_paused.set(true);
            pause(meanwhile);
        };
        let (mut snapshot, mut quiet) = (None, QuietSlices::new());
        let (mut results, mut rest, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (job, registration) in jobs.into_iter().zip(registrations) {
            if has_paused.get() || bytes >= BATCH_BYTES {
                rest.push(job);
                continue;
            }
            let timer = job.start_timer();
            let outcome = registration.and_then(|registration| {
                let context = job.context(pause, clock);
                // Every subscription has joined its feed by now (I6).
                let snapshot: &Snapshot = snapshot.get_or_insert_with(|| context.snapshot());
                let seq_sum = job.resume_request()?.seq_sum;
                match context.resume_in(snapshot, &registration, seq_sum, &mut quiet) {
                    Ok(progress) => progress.map(|(frames, next)| LoadOutcome::Subscribed {
                        registration,
                        frames,
                        next,
                    }),
                    Err(failure) => Some(LoadOutcome::Failed(failure)),
                }
            });
            let result = match outcome {
                Some(mut outcome) => {
                    if let Some(timer) = timer {
                        timer.finish(&mut outcome);
                    }
                    LoadResult::new(&job.client.queue, job.slot, outcome)
                }
                None => job.run_with(pause, clock),
            };
            if let LoadOutcome::Subscribed { frames, .. } = &result.outcome {
                for frame in frames {
                    bytes += frame.len();
                }
            }
            results.push(result);
        }
        (results, rest)
    }

    fn resume_request(&self) -> Option<&SubscribeRequest> {
        let LoadTask::Subscribe {
            request,
            resync: None,
        } = &self.task
        else {
            return None;
        };
        request.options?.from.map(|_| &**request)
    }

    fn context<'a>(
        &'a self,
        pause: &'a YieldFn<'a>,
        clock: &'a dyn Fn() -> Timestamp,
    ) -> JobContext<'a> {
        JobContext {
            live: &self.live,
            client: &self.client,
            scan_control: ScanControl {
                now: self.now,
                cancellation: &self.cancellation,
                pause,
                rows: Cell::new(0),
                yielded_at: Cell::new(self.client.limited_ledger().map(|_| Instant::now())),
            },
            clock,
        }
    }
}

impl JobContext<'_> {
    /// Works like [`start`](Self::start), but reads no rows of a slice that has not changed.
    fn resume_in(
        &self,
        snapshot: &Snapshot,
        registration: &FeedRegistration,
        seq_sum: Option<u64>,
        quiet: &mut QuietSlices,
    ) -> Result<Option<Progress>, SubscriptionFailure> {
        let (feed, subscriber) = (&registration.feed, &registration.subscriber);
        let slice = &feed.key.slice;
        if is_system_table(slice.table()) {
            return self.start(registration, self.table_snapshot(feed)?, None, None);
        }
        let view = TableSnapshot::Stored(snapshot.clone());
        let depends_only_on_slice = feed.table().def.policies.is_none()
            && feed.policy.is_none()
            && feed.ttl_seconds().is_none()
            && !feed.is_window()
            && feed.is_current(&self.live.catalog());
        let Some(from) = subscriber.options.from.filter(|_| depends_only_on_slice) else {
            return self.start(registration, view, None, seq_sum);
        };
        let last = match quiet.entry((Arc::clone(slice), feed.key.schema_version, from)) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(entry) => {
                let is_quiet = cannot_resume(feed, &view, from)?.is_none()
                    && !has_changes_after(snapshot, slice, from)?;
                *entry.insert(is_quiet.then_some(view.seq(feed)?))
            }
        };
        let Some(seq) = last else {
            return self.start(registration, view, None, seq_sum);
        };
        let empty = LoadBatch {
            removed: Vec::new(),
            rows: Vec::new(),
            last,
            more: false,
        };
        let frames = vec![
            self.ack(feed, subscriber, BatchControl::new(0, true, None)),
            self.rows(feed, subscriber, &empty, &BatchControl::new(0, false, last)),
        ];
        Ok(Some((frames, NextAction::Live(seq))))
    }
}
