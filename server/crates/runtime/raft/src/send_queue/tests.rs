//! Tests of the numbering, resending and time limits of proposals.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::sync::oneshot::error::TryRecvError;

use super::*;

const RUN: u64 = 7;
const START: Duration = Duration::ZERO;

/// The size of a command of one byte, with its length.
const SMALL: usize = 9;

type Reply = oneshot::Receiver<CommandOutcome>;

fn id(number: u64) -> ProposalId {
    ProposalId { run: RUN, number }
}

fn submit(queue: &SendQueue, bytes: usize) -> Reply {
    let budget = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
    queue.submit(vec![0; bytes], budget, START)
}

/// Returns the number and size of every proposal that a new connection sends.
fn send_all(queue: &SendQueue) -> Vec<(u64, usize)> {
    let mut sent = Vec::<(u64, usize)>::new();
    while let Some((id, commands)) =
        queue.next_proposal(sent.last().map_or(0, |last| last.0), START)
    {
        sent.push((id.number, commands.bytes()));
    }
    sent
}

/// Sends each of `count` commands as a proposal of its own, as far as the queue allows.
fn send_separately(queue: &SendQueue, count: usize) -> Vec<Reply> {
    let send = |_| {
        let reply = submit(queue, 1);
        send_all(queue);
        reply
    };
    (0..count).map(send).collect()
}

#[track_caller]
fn check(replies: &mut [Reply], expected: &[&str]) {
    let describe = |reply: &mut Reply| match reply.try_recv() {
        Ok(Ok((result, index))) => format!("{result:?} at {index}"),
        Ok(Err(error)) => format!("{error:?}"),
        Err(TryRecvError::Empty) => "waiting".to_owned(),
        Err(TryRecvError::Closed) => "closed".to_owned(),
    };
    assert_eq!(Vec::from_iter(replies.iter_mut().map(describe)), expected);
}

#[test]
fn waiting_commands_share_a_proposal_and_get_their_own_results() {
    let queue = SendQueue::new(RUN);
    let mut replies = [submit(&queue, 1), submit(&queue, 1)];
    assert_eq!(send_all(&queue), [(1, 2 * SMALL)]);
    queue.complete(id(1), vec![ApplyResult::Done, ApplyResult::Unfinished], 40);
    check(&mut replies, &["Done at 40", "Unfinished at 40"]);
    assert!(send_all(&queue).is_empty());
}

#[test]
fn only_a_single_command_may_exceed_the_size_of_a_proposal() {
    let queue = SendQueue::new(RUN);
    let _replies = [1, PROPOSAL_BYTES_MAX + 1, 1, 1].map(|bytes| submit(&queue, bytes));
    let large = PROPOSAL_BYTES_MAX + SMALL;
    assert_eq!(send_all(&queue), [(1, SMALL), (2, large)]);
    queue.complete(id(1), vec![ApplyResult::Done], 40);
    assert_eq!(send_all(&queue), [(2, large), (3, 2 * SMALL)]);
}

#[test]
fn commands_wait_while_two_proposals_are_in_flight() {
    let queue = SendQueue::new(RUN);
    let _replies = send_separately(&queue, 4);
    assert_eq!(send_all(&queue), [1, 2].map(|number| (number, SMALL)));
    queue.complete(id(1), vec![ApplyResult::Done], 40);
    assert_eq!(send_all(&queue), [(2, SMALL), (3, 2 * SMALL)]);
}

#[test]
fn a_proposal_of_an_earlier_run_completes_nothing() {
    let queue = SendQueue::new(RUN);
    let mut replies = send_separately(&queue, 1);
    let earlier = ProposalId {
        run: RUN - 1,
        number: 1,
    };
    queue.complete(earlier, vec![ApplyResult::Done], 40);
    queue.skip_up_to(earlier);
    check(&mut replies, &["waiting"]);
}

#[test]
fn proposals_that_a_snapshot_covers_have_an_unknown_outcome() {
    let queue = SendQueue::new(RUN);
    let mut replies = send_separately(&queue, 3);
    queue.skip_up_to(id(2));
    check(
        &mut replies,
        &["OutcomeUnknown", "OutcomeUnknown", "waiting"],
    );
    assert_eq!(send_all(&queue), [(3, SMALL)]);
}

#[test]
fn a_command_that_expires_before_it_is_sent_is_never_sent() {
    let queue = SendQueue::new(RUN);
    let mut replies = [submit(&queue, 1)];
    queue.expire(LEADER_WAIT_MAX / 2);
    check(&mut replies, &["waiting"]);
    queue.expire(LEADER_WAIT_MAX);
    check(&mut replies, &["NoLeader"]);
    assert!(send_all(&queue).is_empty());
}

#[test]
fn a_proposal_that_expires_in_flight_is_resent_without_its_commands() {
    let queue = SendQueue::new(RUN);
    let mut replies = send_separately(&queue, 1);
    queue.expire(LEADER_WAIT_MAX);
    check(&mut replies, &["waiting"]);
    queue.expire(RESULT_WAIT_MAX);
    check(&mut replies, &["OutcomeUnknown"]);
    assert_eq!(send_all(&queue), [(1, 0)]);
    // The copy with the commands may still be the one that is applied.
    queue.complete(id(1), vec![ApplyResult::Done], 40);
    assert!(send_all(&queue).is_empty());
}

#[test]
fn proposals_are_resent_after_each_period_without_progress() {
    let queue = SendQueue::new(RUN);
    let is_due = |half_periods: u32| queue.expire(RESEND_AFTER / 2 * half_periods);
    let _replies = send_separately(&queue, 2);
    assert_eq!([0, 1, 2, 3].map(is_due), [false, false, true, false]);
    queue.complete(id(1), vec![ApplyResult::Done], 40);
    assert_eq!([4, 5, 6].map(is_due), [false, false, true]);
    queue.complete(id(2), vec![ApplyResult::Done], 41);
    assert!(!is_due(9));
}

#[test]
fn closing_distinguishes_sent_from_unsent_commands() {
    let queue = SendQueue::new(RUN);
    let mut replies = send_separately(&queue, 1);
    replies.push(submit(&queue, 1));
    queue.close();
    replies.push(submit(&queue, 1));
    check(&mut replies, &["OutcomeUnknown", "closed", "closed"]);
}

#[test]
fn a_job_fails_when_it_expires_or_its_term_ends() {
    let queue = SendQueue::new(RUN);
    let (_, mut old) = queue.submit_job(START);
    let (_, mut new) = queue.submit_job(RESULT_WAIT_MAX);
    queue.expire(RESULT_WAIT_MAX);
    queue.fail_jobs();
    assert!(matches!(old.try_recv(), Ok(Err(Error::OutcomeUnknown))));
    assert!(matches!(new.try_recv(), Ok(Err(Error::NotLeader))));
}
