//! Limits the time of functions that search for a regular expression repeatedly.
//!
//! A single search takes linear time, but `regexp_count(text, '.*[^A-Z]|[A-Z]')` scans the rest of the string for every
//! match, which takes quadratic time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use kalam_sql::Error;
use kalam_sql::functions::SearchTimer;

use super::{cancellation, memory};

/// The maximum duration of one call. The call blocks its thread, which other queries are waiting for.
const TIME_MAX: Duration = Duration::from_secs(2);

/// The number of bytes that may be searched between two deadline checks. That takes a fraction of a second.
const UNCHECKED_BYTES_MAX: usize = 1 << 26;

/// The functions that have a deadline. The others have the limits of a row expression.
const TIMED: [&str; 4] = [
    "regexp_count",
    "regexp_instr",
    "regexp_match",
    "regexp_replace",
];

/// The deadline of one function call.
#[derive(Debug)]
struct Deadline {
    function: &'static str,
    at: Instant,
    unchecked_bytes: AtomicUsize,
}

/// Starts timing a call.
pub(crate) fn start(function: &'static str) -> Option<Box<dyn SearchTimer>> {
    TIMED.contains(&function).then(|| {
        Box::new(Deadline {
            function,
            at: Instant::now() + TIME_MAX,
            unchecked_bytes: AtomicUsize::new(0),
        }) as _
    })
}

impl SearchTimer for Deadline {
    fn check(&self, bytes: usize) -> Result<(), Error> {
        if self.unchecked_bytes.fetch_add(bytes, Ordering::Relaxed) < UNCHECKED_BYTES_MAX {
            return Ok(());
        }
        self.unchecked_bytes.store(0, Ordering::Relaxed);
        // The optimizer evaluates a constant expression several times. Failing then defers the expression to run time.
        if Instant::now() > self.at || memory::is_planning() || cancellation::check().is_err() {
            let message = format!("{}() took too long to search", self.function);
            return Err(Error::Argument { message });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kalam_link_core::DataType;
    use kalam_sql::ScanBudget;
    use kalam_sql::functions::{Datum, PatternCache, Resources, Type, named};

    use super::*;

    #[test]
    fn a_search_that_rescans_for_each_match_times_out() {
        let text = "A".repeat(1 << 20);
        let replace_after_deadline = |pattern: &str, flags: &str| {
            let function = "regexp_replace";
            let timer = Deadline {
                function,
                at: Instant::now(),
                unchecked_bytes: AtomicUsize::new(0),
            };
            let patterns = PatternCache::with_timer(Some(Box::new(timer)));
            let arguments = [&text, pattern, "", flags].map(|text| Datum::Text(text.into()));
            let budget = ScanBudget::new(ScanBudget::LARGE);
            let result = named(function).evaluate(
                &arguments,
                Type::Of(DataType::Text),
                Resources::new(&budget, &patterns),
            );
            result.map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(replace_after_deadline("b", "gi"), Ok(()));
        assert_eq!(replace_after_deadline(".*[^A-Z]|[A-Z]", ""), Ok(()));
        let error = replace_after_deadline(".*[^A-Z]|[A-Z]", "g").unwrap_err();
        assert!(error.contains("took too long to search"));
    }
}
