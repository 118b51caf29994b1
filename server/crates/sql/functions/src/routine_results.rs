//! The results of the stored functions that a query calls for each row.
//!
//! An expression cannot wait for the interpreter of routines. It looks a call up here, and continues with NULL if the result is
//! missing. The executor then runs the missing calls and repeats the query, until a *round* misses none.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::error::Error;

/// The name of the SQL function that looks a result up. Its arguments are the two parts of a [`CallKey`].
pub const LOOKUP: &str = "routine_result";

/// The number of missing calls that the first round records. Each later round records [`GROWTH`] times as many calls as are
/// known, so a query with a small LIMIT makes few calls, and a large query needs few rounds.
const FIRST_ROUND_CALLS: usize = 256;
const GROWTH: usize = 8;

/// The size of the missing calls from which a round records no more.
const ROUND_BYTES_MAX: usize = 8 << 20;

/// The identity of a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallKey {
    /// The call with a parameter for each argument, such as `app.f($1, b => $2)`.
    pub call: String,
    /// The [packed](crate::library::routine_arguments) arguments.
    pub arguments: String,
}

/// The outcome of a call.
#[derive(Clone, Debug)]
pub enum CallOutcome {
    Value(Option<String>),
    /// The executor keeps the error under this number, and reports it only if the last round reads the result.
    Failed(usize),
}

/// The function calls that one execution of the query has looked up.
#[derive(Debug, Default)]
pub struct Round {
    pub missing: BTreeSet<CallKey>,
    missing_bytes: usize,
    /// The number of the last failure that was read.
    pub failure: Option<usize>,
}

/// The calls of one statement, which all its threads share.
#[derive(Debug, Default)]
pub struct RoutineResults(Mutex<State>);

/// The contents of [`RoutineResults`].
#[derive(Debug, Default)]
struct State {
    known: HashMap<CallKey, CallOutcome>,
    round: Round,
}

impl CallKey {
    #[must_use]
    pub const fn memory_bytes(&self) -> usize {
        size_of::<(Self, CallOutcome)>() + self.call.len() + self.arguments.len()
    }
}

impl RoutineResults {
    /// Returns the result of a call as text. A statement without `results` cannot run calls.
    pub fn lookup(results: Option<&Self>, key: CallKey) -> Result<Option<String>, Error> {
        let unsupported = || {
            Error::unsupported_with_hint(
                "a view that calls a stored function in this statement",
                "read the view with SELECT, or in a FOR loop of a routine",
            )
        };
        let State { known, round } = &mut *results.ok_or_else(unsupported)?.state();
        match known.get(&key) {
            Some(CallOutcome::Value(text)) => return Ok(text.clone()),
            Some(CallOutcome::Failed(number)) => {
                round.failure = Some(*number);
                return Err(Error::argument("a stored function has failed"));
            }
            None => {}
        }
        let bytes = key.memory_bytes();
        if round.missing.len() < FIRST_ROUND_CALLS.max(known.len() * GROWTH)
            && round.missing_bytes < ROUND_BYTES_MAX
            && round.missing.insert(key)
        {
            round.missing_bytes += bytes;
        }
        Ok(None)
    }

    /// Fails if this round has missed a result. A write must then stop, because it has computed its rows from NULL.
    pub fn check_complete(results: Option<&Self>) -> Result<(), Error> {
        match results {
            Some(results) if !results.state().round.missing.is_empty() => Err(Error::argument(
                "the result of a stored function is missing",
            )),
            _ => Ok(()),
        }
    }

    pub fn finish_round(&self) -> Round {
        std::mem::take(&mut self.state().round)
    }

    pub fn insert(&self, key: CallKey, outcome: CallOutcome) {
        self.state().known.insert(key, outcome);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
