//! Executes ACK, NACK and KEEP, which are together called reports. A report never affects a topic or consumer group
//! that was re-created after the messages were delivered.
//!
//! A report that names an incarnation of the group is checked against it. An ACK without one is checked against the
//! [fence](kalam_store::topic::dropped_group_fence): below the fence, it applies only to messages that the current group has
//! received.

use std::time::Duration;

use kalam_model::Timestamp;
use kalam_model::topic::{AckedOffsets, Incarnation, TopicCommand, TopicDef, TopicRejection};
use kalam_sql::parse::topic::{Report, ReportTarget};
use kalam_state::consumers::Worker;
use kalam_state::{Error, partition_of};
use kalam_store::topic::{consumer_progress, dropped_group_fence, extent};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::engine::Engine;

/// The outcome of an ACK, NACK or KEEP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportOutcome {
    Acknowledged,
    /// Some or all offsets of an ACK were ignored, because they refer to a dropped topic or group, or to an unknown delivery.
    Stale,
    /// The number of messages in a NACK that the worker had leased.
    Nacked(usize),
    /// The number of messages in a KEEP that the worker had leased.
    Extended(usize),
}

/// The part of an ACK that refers to the current group.
struct CurrentAck {
    messages: AckedOffsets,
    incarnation: Option<Incarnation>,
    outcome: ReportOutcome,
}

impl Engine {
    /// Executes an ACK, NACK or KEEP. `worker` is `None` for HTTP requests, which together count as one worker.
    pub async fn report(
        &self,
        def: &TopicDef,
        target: &ReportTarget,
        worker: Option<&Worker>,
        report: &Report,
    ) -> Result<ReportOutcome, Error> {
        partition_of(def, target.partition)?;
        match self.cluster() {
            Some(cluster) => {
                Box::pin(self.forward_report(cluster, (def, target, worker), report)).await
            }
            None => self.report_here(def, target, worker, report).await,
        }
    }

    /// Executes a report against this node's assignments.
    pub(super) async fn report_here(
        &self,
        def: &TopicDef,
        target: &ReportTarget,
        worker: Option<&Worker>,
        report: &Report,
    ) -> Result<ReportOutcome, Error> {
        let (consumers, holder) = (
            self.state.consumers.topic(def.number),
            Worker::holder(worker),
        );
        let after = |seconds: &u32| Instant::now() + Duration::from_secs(u64::from(*seconds));
        Ok(match report {
            Report::Ack(messages) => {
                (self.acknowledge(def, target, worker, messages, None)).await?
            }
            Report::Fail { offsets, error } => {
                let messages = AckedOffsets::Offsets(offsets.clone());
                (self.acknowledge(def, target, worker, &messages, Some(error))).await?
            }
            Report::Nack {
                offsets,
                delay_seconds,
                is_unhandled,
            } => {
                let until = after(delay_seconds);
                let leased = consumers.update_assignment(target, |assignment| {
                    if *is_unhandled {
                        assignment.refund_attempts(holder, offsets);
                    }
                    assignment.nack(holder, offsets, until)
                });
                ReportOutcome::Nacked(leased.unwrap_or(0))
            }
            Report::Keep { offsets, seconds } => {
                let leased = consumers.update_assignment(target, |assignment| {
                    assignment.extend_leases(holder, offsets, after(seconds))
                });
                ReportOutcome::Extended(leased.unwrap_or(0))
            }
        })
    }

    /// Acknowledges messages, as failed ones if there is an `error`.
    async fn acknowledge(
        &self,
        def: &TopicDef,
        target: &ReportTarget,
        worker: Option<&Worker>,
        messages: &AckedOffsets,
        error: Option<&str>,
    ) -> Result<ReportOutcome, Error> {
        let _in_flight = self.state.consumers.begin_ack().await;
        let Some(ack) = self.current_part(def, target, worker, messages)? else {
            return Ok(ReportOutcome::Stale);
        };
        let (consumers, holder) = (
            self.state.consumers.topic(def.number),
            Worker::holder(worker),
        );
        let target = ReportTarget {
            incarnation: ack.incarnation,
            ..target.clone()
        };
        let (group, partition, at) = (target.group.clone(), target.partition, Timestamp::now());
        let command = match (error, &ack.messages, ack.incarnation) {
            (Some(error), AckedOffsets::Offsets(offsets), Some(incarnation)) => {
                TopicCommand::Fail {
                    attempts: consumers.attempts(&target, offsets),
                    error: error.to_owned(),
                    group,
                    partition,
                    incarnation,
                    at,
                }
            }
            // A group that does not exist has received no message.
            (Some(_), ..) => return Ok(ReportOutcome::Stale),
            (None, ..) => TopicCommand::Acknowledge {
                messages: ack.messages.clone(),
                incarnation: ack.incarnation,
                group,
                partition,
                at,
            },
        };
        match self.topic_command(def, command).await {
            Err(Error::Topic(TopicRejection::GroupDropped)) => return Ok(ReportOutcome::Stale),
            other => other?,
        }
        consumers.update_assignment(&target, |assignment| {
            assignment.has_http_up_to |=
                worker.is_none() && matches!(messages, AckedOffsets::UpTo(_));
            assignment.acknowledged(holder, &ack.messages);
        });
        Ok(ack.outcome)
    }

    /// Returns the part of an ACK that refers to the current group, or `None` if all of it is stale.
    fn current_part(
        &self,
        def: &TopicDef,
        target: &ReportTarget,
        worker: Option<&Worker>,
        messages: &AckedOffsets,
    ) -> Result<Option<CurrentAck>, Error> {
        let consumers = self.state.consumers.topic(def.number);
        // The snapshot is taken under the lock, so a delivered message is either open in the assignment or acknowledged
        // in the snapshot.
        let assignments = consumers.assignments.lock();
        let snapshot = self.snapshot();
        let position =
            consumer_progress::position(&snapshot, def.partition(target.partition), &target.group)?;
        let current = position
            .as_ref()
            .map(consumer_progress::GroupPosition::incarnation);
        let ack = |messages, outcome| CurrentAck {
            messages,
            incarnation: target.incarnation.or(current),
            outcome,
        };
        let fence_end = match target.incarnation {
            Some(_) => 0,
            None => dropped_group_fence::end(&snapshot, &def.id, &target.group)?,
        };
        let assignment = assignments.get(&(target.group.clone(), target.partition));
        let assignment = assignment.filter(|assignment| Some(assignment.incarnation) == current);
        // Any connection may acknowledge a delivery, except one that could be referring to its own delivery from the
        // dropped group.
        let only_own = fence_end > 0
            && worker.is_some_and(|worker| worker.used_other_group(def, target, current));
        let was_delivered = |offset: u64| {
            let receiver = assignment.and_then(|assignment| assignment.last_receiver(offset));
            receiver.is_some_and(|receiver| !only_own || receiver == Worker::holder(worker))
        };
        let has_reached = |offset: u64| match &position {
            _ if was_delivered(offset) => Ok(true),
            Some(position) => position.has_acknowledged(&snapshot, offset),
            None => Ok(false),
        };
        match messages {
            // Other workers may not have handled their earlier messages yet.
            &AckedOffsets::UpTo(last) if has_reached(last)? => {
                let own = assignment.map(|own| own.received_up_to(last, Worker::holder(worker)));
                let messages = AckedOffsets::Offsets(own.unwrap_or_else(|| vec![last]));
                Ok(Some(ack(messages, ReportOutcome::Acknowledged)))
            }
            &AckedOffsets::UpTo(last) if last < fence_end => Ok(None),
            // The delivery may precede a restart, so the earlier messages may be another worker's.
            &AckedOffsets::UpTo(last)
                if let Some(position) = position.as_ref().filter(|own| !own.has_only_acks) =>
            {
                // `apply` rejects an offset beyond the end.
                let end = extent(&snapshot, position.partition)?.end;
                let alone = ack(
                    AckedOffsets::Offsets(vec![last]),
                    ReportOutcome::Acknowledged,
                );
                Ok((last == position.next || last >= end).then_some(alone))
            }
            AckedOffsets::UpTo(_) => Ok(Some(ack(messages.clone(), ReportOutcome::Acknowledged))),
            AckedOffsets::Offsets(offsets) => {
                let mut kept = Vec::new();
                for &offset in offsets {
                    kept.extend((offset >= fence_end || has_reached(offset)?).then_some(offset));
                }
                let outcome = if kept.len() == offsets.len() {
                    ReportOutcome::Acknowledged
                } else {
                    ReportOutcome::Stale
                };
                Ok((!kept.is_empty()).then(|| ack(AckedOffsets::Offsets(kept), outcome)))
            }
        }
    }
}
