//! Limits the time of functions that search for a regular expression repeatedly.
//!
//! A single search takes linear time, but `regexp_count(text, '.*[^A-Z]|[A-Z]')` scans the rest of the string for every
//! match, which takes quadratic time.

use std::time::{Duration, Instant};

use datafusion::common::{Result, exec_err};
use regex::Regex;

use super::{cancellation, memory};

/// The maximum duration of one call. The call blocks its thread, which other queries are waiting for.
const TIME_MAX: Duration = Duration::from_secs(2);

/// The number of steps that may run between two deadline checks. They take a fraction of a second.
pub(super) const STEPS_MAX: u64 = 1 << 26;

/// The deadline and the compiled pattern of one function call.
pub(super) struct RegexSearch {
    function: &'static str,
    /// The index of the argument that holds the flags.
    pub flags_index: usize,
    deadline: Instant,
    /// The most recently compiled pattern, including its flags.
    compiled: Option<(String, Regex)>,
}

impl RegexSearch {
    /// Starts timing a call. Returns `None` for functions that search at most once.
    pub fn begin(function: &str) -> Option<Self> {
        let (function, flags_index) = match function {
            "regexp_count" => ("regexp_count", 3),
            "regexp_instr" => ("regexp_instr", 4),
            "regexp_replace" => ("regexp_replace", 3),
            _ => return None,
        };
        Some(Self {
            function,
            flags_index,
            deadline: Instant::now() + TIME_MAX,
            compiled: None,
        })
    }

    pub fn check_time(&self) -> Result<()> {
        if Instant::now() > self.deadline {
            return exec_err!("{}() took too long to search", self.function);
        }
        cancellation::check()
    }

    /// Returns the worst-case number of steps for searching `text`. If that exceeds [`STEPS_MAX`], it first runs the
    /// search itself, with deadline checks.
    pub fn steps(&mut self, text: &str, pattern: &str, flags: &str) -> Result<u64> {
        let bytes = text.len() as u64;
        if self.function == "regexp_replace" && !flags.contains('g') {
            // Without the flag `g`, only the first match is searched for.
            return Ok(bytes);
        }
        let steps = bytes.saturating_mul(bytes);
        if steps > STEPS_MAX {
            if memory::is_planning() {
                // The optimizer evaluates a constant expression several times. Failing here defers the expression to
                // run time.
                return exec_err!(
                    "{}() may take too long to evaluate during planning",
                    self.function
                );
            }
            self.trial_search(text, pattern, flags)?;
        }
        Ok(steps)
    }

    /// Runs the search and checks the deadline after each match.
    fn trial_search(&mut self, text: &str, pattern: &str, flags: &str) -> Result<()> {
        let flags: String = flags.chars().filter(|flag| *flag != 'g').collect();
        let pattern = if flags.is_empty() {
            pattern.to_owned()
        } else {
            format!("(?{flags}){pattern}")
        };
        if self
            .compiled
            .as_ref()
            .is_none_or(|(known, _)| *known != pattern)
        {
            // An invalid pattern is ignored here, because the function itself reports it.
            self.compiled = Regex::new(&pattern).ok().map(|regex| (pattern, regex));
        }
        let Some((_, regex)) = &self.compiled else {
            return Ok(());
        };
        for _ in regex.find_iter(text) {
            self.check_time()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_that_rescans_for_each_match_times_out() {
        let text = "A".repeat(1 << 20);
        let mut search = RegexSearch::begin("regexp_count").unwrap();
        assert!(search.steps(&text, "b", "i").is_ok());
        search.deadline = Instant::now();
        let error = search.steps(&text, ".*[^A-Z]|[A-Z]", "").unwrap_err();
        assert!(error.to_string().contains("took too long to search"));
        let mut replace = RegexSearch::begin("regexp_replace").unwrap();
        replace.deadline = search.deadline;
        assert!(replace.steps(&text, ".*[^A-Z]|[A-Z]", "i").is_ok());
        assert!(replace.steps(&text, ".*[^A-Z]|[A-Z]", "g").is_err());
    }
}
