//! Decides whether a write that `apply` has rejected is evaluated again.

use std::collections::BTreeSet;

use kalam_model::Rejection;

/// The kinds of [`CommitUnit`](super::CommitUnit) that are retried differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnitKind {
    Autocommit,
    /// A transaction whose results no client has seen. It does not check unique values itself.
    Request,
    /// A transaction that spanned requests. Its replay checks all constraints itself.
    Session,
}

/// The facts about a rejected attempt on which the decision depends.
#[derive(Clone, Copy)]
pub(super) struct RejectedAttempt<'a> {
    pub unit: UnitKind,
    pub is_last: bool,
    pub has_run_routines: bool,
    /// Whether the attempt has looked up a key, as an upsert does.
    pub is_conditional: bool,
    /// The unique indexes whose conflicts ON CONFLICT handles.
    pub arbiters: &'a BTreeSet<String>,
    /// The number of earlier attempts that ended with [`RetryCause::Violation`].
    pub violations: u32,
}

/// The reason for another attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryCause {
    /// A row that the attempt has read has changed.
    StaleRead,
    /// The next attempt finds the row that violates a constraint, and handles or reports it.
    ConcurrentWrite,
    /// The same for a unique index or a foreign key, for which some units have only one retry.
    Violation,
}

impl RejectedAttempt<'_> {
    /// Returns `None` if the rejection is final, unless the schema has changed.
    pub fn retry_cause(self, rejection: &Rejection) -> Option<RetryCause> {
        use Rejection::{DuplicateKey, DuplicateValues, ForeignKey, Stale};
        let is_first_violation = self.violations == 0;
        match rejection {
            Stale => Some(RetryCause::StaleRead),
            DuplicateKey { .. } | DuplicateValues { .. } | ForeignKey { .. }
                if self.has_run_routines && !self.is_last =>
            {
                Some(RetryCause::ConcurrentWrite)
            }
            DuplicateKey { .. } if self.is_conditional || self.unit != UnitKind::Autocommit => {
                Some(RetryCause::ConcurrentWrite)
            }
            DuplicateValues { index, .. } if !self.is_last => {
                let may_change = self.arbiters.contains(index)
                    || self.unit == UnitKind::Session
                    || (self.unit == UnitKind::Request && is_first_violation);
                may_change.then_some(RetryCause::Violation)
            }
            // Each statement has satisfied the foreign keys before, so the replay finds a conflict.
            ForeignKey { .. } if self.unit == UnitKind::Session && is_first_violation => {
                Some(RetryCause::Violation)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use kalam_model::{ForeignKeyViolation, TableNumber};

    use super::RetryCause::{ConcurrentWrite, StaleRead, Violation};
    use super::UnitKind::{Autocommit, Request, Session};
    use super::*;

    static NO_ARBITERS: BTreeSet<String> = BTreeSet::new();

    fn attempt(unit: UnitKind, violations: u32) -> RejectedAttempt<'static> {
        RejectedAttempt {
            unit,
            is_last: false,
            has_run_routines: false,
            is_conditional: false,
            arbiters: &NO_ARBITERS,
            violations,
        }
    }

    /// Returns the decisions for a duplicate key, a duplicate in the index `email`, and a missing parent.
    fn decisions(attempt: RejectedAttempt<'_>) -> [Option<RetryCause>; 3] {
        let (table, mutation) = (TableNumber(1), 0);
        let violation = ForeignKeyViolation::MissingParent { mutation };
        [
            Rejection::DuplicateKey { table, mutation },
            Rejection::DuplicateValues {
                index: "email".to_owned(),
                mutation,
            },
            Rejection::ForeignKey {
                table,
                constraint: "owner".to_owned(),
                violation,
            },
        ]
        .map(|rejection| attempt.retry_cause(&rejection))
    }

    #[test]
    fn a_plain_insert_reports_every_violation() {
        assert_eq!(decisions(attempt(Autocommit, 0)), [None; 3]);
    }

    #[test]
    fn an_upsert_retries_only_the_conflicts_that_it_handles() {
        for (arbiter, expected) in [("email", Some(Violation)), ("phone", None)] {
            let arbiters = &BTreeSet::from([arbiter.to_owned()]);
            let upsert = RejectedAttempt {
                is_conditional: true,
                arbiters,
                ..attempt(Autocommit, 3)
            };
            assert_eq!(decisions(upsert), [Some(ConcurrentWrite), expected, None]);
        }
    }

    #[test]
    fn a_transaction_retries_a_violation_that_it_does_not_check_only_once() {
        let (key, violation) = (Some(ConcurrentWrite), Some(Violation));
        assert_eq!(decisions(attempt(Request, 0)), [key, violation, None]);
        assert_eq!(decisions(attempt(Request, 1)), [key, None, None]);
        assert_eq!(decisions(attempt(Session, 0)), [key, violation, violation]);
        assert_eq!(decisions(attempt(Session, 1)), [key, violation, None]);
    }

    #[test]
    fn a_routine_can_handle_every_violation_until_the_last_attempt() {
        let call = RejectedAttempt {
            has_run_routines: true,
            ..attempt(Autocommit, 0)
        };
        assert_eq!(decisions(call), [Some(ConcurrentWrite); 3]);
        assert_eq!(
            decisions(RejectedAttempt {
                is_last: true,
                ..call
            }),
            [None; 3]
        );
    }

    #[test]
    fn a_stale_read_is_retried_and_an_exceeded_limit_is_not() {
        for unit in [Autocommit, Request, Session] {
            assert_eq!(
                attempt(unit, 0).retry_cause(&Rejection::Stale),
                Some(StaleRead)
            );
            assert_eq!(
                attempt(unit, 0).retry_cause(&Rejection::TooManyPostings),
                None
            );
        }
    }
}
