//! Computes the ticks of EVERY and CRON, in UTC.

use chrono::{DateTime, SecondsFormat, SubsecRound as _, Utc};
use croner::Cron;
use croner::parser::{CronParser, Year};
use kalam_model::Timestamp;
use kalam_model::connector::Timing;

use crate::error::Error;

/// A parsed [`Timing`].
pub(super) enum Ticks {
    Every { micros: i64 },
    Cron(Box<Cron>),
}

impl Ticks {
    /// Fails for a pattern that never matches, such as one for February 30.
    pub fn new(timing: &Timing) -> Result<Self, Error> {
        let ticks = match timing {
            Timing::Every { micros, .. } => Self::Every { micros: *micros },
            Timing::Cron(pattern) => Self::Cron(Box::new(parse_cron(pattern)?)),
        };
        ticks.after(Timestamp::now()).map(|_| ticks)
    }

    pub fn after(&self, time: Timestamp) -> Result<Timestamp, Error> {
        Ok(Timestamp(match self {
            Self::Every { micros } => self.at_or_before(time)?.0.saturating_add(*micros),
            Self::Cron(cron) => cron
                .find_next_occurrence(&utc(time).trunc_subsecs(0), false)
                .map_err(|_| Error::NoTick)?
                .timestamp_micros(),
        }))
    }

    pub fn at_or_before(&self, time: Timestamp) -> Result<Timestamp, Error> {
        Ok(Timestamp(match self {
            Self::Every { micros } => time.0 - time.0.rem_euclid(*micros),
            Self::Cron(cron) => cron
                .find_previous_occurrence(&utc(time).trunc_subsecs(0), true)?
                .timestamp_micros(),
        }))
    }
}

/// As in cron, a date must match both day fields if one of them starts with `*`. croner alone applies that rule only to a
/// plain `*`, so `0 0 */1 * MON` would match every day.
fn parse_cron(pattern: &str) -> Result<Cron, Error> {
    let mut day_fields = pattern.split_whitespace().rev().step_by(2).take(2);
    let parser = CronParser::builder()
        .year(Year::Disallowed)
        .dom_and_dow(day_fields.any(|field| field.starts_with(['*', '?'])));
    Ok(parser.build().parse(pattern)?)
}

pub(super) fn iso_8601(time: Timestamp) -> String {
    utc(time).to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

fn utc(time: Timestamp) -> DateTime<Utc> {
    DateTime::from_timestamp_micros(time.0).unwrap_or_default()
}
