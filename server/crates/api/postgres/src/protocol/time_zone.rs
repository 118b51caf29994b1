//! Finds the statements that deserve a warning if the client has asked for a time zone.
//!
//! Every statement is computed in UTC, because stored expressions, cached results and other nodes have no session. Another
//! zone cannot be rejected: JDBC always sends its machine's zone, and PgBouncer repeats it with SET.

use kalam_sql::code_pieces;
use kalam_sql::functions::time_zones::Zone;

use crate::protocol::command::is_any;
use crate::protocol::values::time_input::lacks_zone;

pub(crate) const UTC: &str = "UTC";

const CLOCKS: [&str; 4] = [
    "current_date",
    "current_time",
    "localtime",
    "localtimestamp",
];
const FUNCTIONS: [&str; 8] = [
    "age",
    "date",
    "date_part",
    "date_trunc",
    "extract",
    "make_timestamptz",
    "to_char",
    "to_timestamp",
];
const TYPES: [&str; 4] = ["date", "time", "timestamp", "timestamptz"];

/// Checks a name or an offset, and returns [`UTC`] for any of its spellings.
pub(super) fn normalize(name: &str) -> Option<&str> {
    let lower = name.to_ascii_lowercase();
    let offset = ["etc/", "utc", "gmt"]
        .into_iter()
        .fold(&*lower, |rest, prefix| {
            rest.strip_prefix(prefix).unwrap_or(rest)
        });
    let hours = offset.replacen(':', ".", 1).parse::<f64>().ok();
    if !name.is_empty() && (matches!(offset, "" | "z" | "local") || hours == Some(0.0)) {
        return Some(UTC);
    }
    (hours.is_some_and(|hours| hours.abs() < 24.0) || Zone::parse(name).is_ok()).then_some(name)
}

/// Returns whether a statement has a function, cast or literal to which PostgreSQL can apply the session's time zone.
pub(crate) fn may_affect(sql: &str) -> bool {
    let (_, code) = code_pieces(sql);
    code.windows(2).any(|pair| {
        is_any(pair[1], &CLOCKS)
            || (pair[1] == "(" && is_any(pair[0], &FUNCTIONS))
            || (is_any(pair[0], &[":", "AS", "TYPE"]) && is_any(pair[1], &TYPES))
            || (pair[1].starts_with('\'') && lacks_zone(pair[1].trim_matches('\'')))
    })
}
