//! A bound on the time of regular expressions that are looked for again and again: each single search takes time in
//! proportion to the text, but `regexp_count(text, '.*[^A-Z]|[A-Z]')` looks at the rest of it for every match.

use std::time::{Duration, Instant};

use datafusion::common::{Result, exec_err};
use regex::Regex;

use super::{cancellation, memory};

/// How long one call may search. Others wait for its thread meanwhile.
const TIME_MAX: Duration = Duration::from_secs(2);

/// Steps that are taken without a look at the clock: a fraction of a second.
pub(super) const STEPS_MAX: u64 = 1 << 26;

/// The searches of one call.
pub(super) struct Search {
    function: &'static str,
    /// Which argument has the flags.
    pub flags: usize,
    until: Instant,
    /// The last pattern that was tried, with its flags.
    tried: Option<(String, Regex)>,
}

impl Search {
    /// `None` for functions that search once or not at all.
    pub fn begin(function: &str) -> Option<Self> {
        let (function, flags) = match function {
            "regexp_count" => ("regexp_count", 3),
            "regexp_instr" => ("regexp_instr", 4),
            "regexp_replace" => ("regexp_replace", 3),
            _ => return None,
        };
        Some(Self {
            function,
            flags,
            until: Instant::now() + TIME_MAX,
            tried: None,
        })
    }

    pub fn check_time(&self) -> Result<()> {
        if Instant::now() > self.until {
            return exec_err!("{}() searches for too long", self.function);
        }
        cancellation::check()
    }

    /// Steps that a text may take; one that may take too many is searched here first, with a look at the clock.
    pub fn steps(&mut self, text: &str, pattern: &str, flags: &str) -> Result<u64> {
        let bytes = text.len() as u64;
        if self.function == "regexp_replace" && !flags.contains('g') {
            // The first match only.
            return Ok(bytes);
        }
        let steps = bytes.saturating_mul(bytes);
        if steps > STEPS_MAX {
            if memory::is_planning() {
                // The planner tries each constant several times. Those that fail are left to the run.
                return exec_err!("{}() would search for long", self.function);
            }
            self.try_out(text, pattern, flags)?;
        }
        Ok(steps)
    }

    fn try_out(&mut self, text: &str, pattern: &str, flags: &str) -> Result<()> {
        let flags: String = flags.chars().filter(|flag| *flag != 'g').collect();
        let pattern = if flags.is_empty() {
            pattern.to_owned()
        } else {
            format!("(?{flags}){pattern}")
        };
        if self
            .tried
            .as_ref()
            .is_none_or(|(known, _)| *known != pattern)
        {
            // The function itself says what is wrong with it.
            self.tried = Regex::new(&pattern).ok().map(|regex| (pattern, regex));
        }
        let Some((_, regex)) = &self.tried else {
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
    fn a_search_that_begins_anew_for_each_match_ends_in_time() {
        let text = "A".repeat(1 << 20);
        let mut search = Search::begin("regexp_count").unwrap();
        assert!(search.steps(&text, "b", "i").is_ok());
        search.until = Instant::now();
        let error = search.steps(&text, ".*[^A-Z]|[A-Z]", "").unwrap_err();
        assert!(error.to_string().contains("searches for too long"));
        let mut replace = Search::begin("regexp_replace").unwrap();
        replace.until = search.until;
        assert!(replace.steps(&text, ".*[^A-Z]|[A-Z]", "i").is_ok());
        assert!(replace.steps(&text, ".*[^A-Z]|[A-Z]", "g").is_err());
    }
}
