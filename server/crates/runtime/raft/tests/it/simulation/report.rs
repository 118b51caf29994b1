//! The result of the simulation that runs on this thread: the guarantees that it violated, and the events that occurred.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::runtime;

/// A guarantee of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// No acknowledged write is missing, and a majority has the file of every listed segment.
    Durability,
    /// A command takes effect at most once, and never if it failed as not sent.
    AtMostOnce,
    /// Replicas with the same applied position have the same bytes (I2).
    EqualReplicas,
    /// A read sees every write and revocation that was acknowledged before the read began.
    FreshReads,
    /// A subscriber receives every change once and in order, whichever nodes it connects to (I6).
    Subscribers,
    /// The cluster serves writes soon after the faults have ended, and all members recover.
    Recovery,
    /// While a lasting fault leaves a connected majority, its nodes serve its users.
    Liveness,
    /// A node that cannot reach the main group's leader leads no user group.
    Handover,
    /// The other nodes take over the votes and the groups of a dead node.
    Healing,
    /// No task panics, and no member stops with an error.
    NoFailure,
}

/// The result of one run.
#[derive(Default)]
pub struct Report {
    /// The first violation of each check.
    pub violations: BTreeMap<Check, String>,
    pub events: BTreeMap<&'static str, u64>,
}

thread_local! {
    static REPORT: RefCell<Report> = RefCell::default();
}

/// Records a violation. The run continues, so that each check can be shown to detect its own bugs.
pub fn violation(check: Check, text: String) {
    tracing::error!("{check:?}: {text}");
    let text = format!("at {:.3?}: {text}", runtime::now());
    REPORT.with_borrow_mut(|report| {
        report.violations.entry(check).or_insert(text);
    });
}

/// Records a violation with a formatted message unless the condition holds.
macro_rules! check {
    ($check:ident, $condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            $crate::simulation::report::violation(
                $crate::simulation::report::Check::$check,
                format!($($message)+),
            );
        }
    };
}
pub(super) use check;

pub fn is_violated(check: Check) -> bool {
    REPORT.with_borrow(|report| report.violations.contains_key(&check))
}

pub fn count(event: &'static str) {
    REPORT.with_borrow_mut(|report| *report.events.entry(event).or_default() += 1);
}

pub fn take() -> Report {
    REPORT.take()
}
