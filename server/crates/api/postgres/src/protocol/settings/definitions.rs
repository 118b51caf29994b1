//! The settings of a connection, with their defaults and the values that they accept.

use std::time::Duration;

use kalam_sql::parse::session::{UNITS_MS, parse_duration};
use kalam_sql::parse::transaction::IsolationLevel;

use crate::protocol::error::{Error, sqlstate};
use crate::protocol::time_zone;
use crate::protocol::values::parse_bool;

/// The size limit of a value.
const VALUE_BYTES_MAX: usize = 1_024;

/// The values that a setting accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Accepts {
    Nothing,
    /// Only other spellings of the default, in lower case and without spaces.
    Synonyms(&'static [&'static str]),
    OneOf(&'static [&'static str]),
    Boolean,
    Duration,
    /// A number between two bounds, inclusive.
    Number(u32, u32),
    Memory,
    Text,
    TimeZone,
}

/// The name, the default and the accepted values of a setting.
pub(super) type Definition = (&'static str, &'static str, Accepts);

pub(super) const LEVELS: [(IsolationLevel, &str); 3] = [
    (IsolationLevel::ReadCommitted, "read committed"),
    (IsolationLevel::RepeatableRead, "repeatable read"),
    (IsolationLevel::Serializable, "serializable"),
];

pub(super) const DEFINITIONS: &[Definition] = &[
    ("application_name", "", Accepts::Text),
    ("bytea_output", "hex", Accepts::Synonyms(&["hex"])),
    ("check_function_bodies", "on", Accepts::Boolean),
    // SQL_ASCII asks for no conversion. psql sends it in the C locale, and asyncpg adds the quotes.
    (
        "client_encoding",
        "UTF8",
        Accepts::Synonyms(&["utf8", "utf-8", "'utf-8'", "unicode", "sql_ascii"]),
    ),
    (
        "client_min_messages",
        "notice",
        Accepts::OneOf(&["notice", "warning", "error"]),
    ),
    (
        "DateStyle",
        "ISO, MDY",
        Accepts::Synonyms(&["iso", "iso,mdy"]),
    ),
    (
        "default_table_access_method",
        "heap",
        Accepts::Synonyms(&["heap"]),
    ),
    (
        "default_tablespace",
        "",
        Accepts::Synonyms(&["", "pg_default"]),
    ),
    (
        "default_transaction_isolation",
        "read committed",
        Accepts::OneOf(&[
            "read uncommitted",
            "read committed",
            "repeatable read",
            "serializable",
        ]),
    ),
    ("default_transaction_read_only", "off", Accepts::Boolean),
    // Each of these values selects the shortest exact form.
    ("extra_float_digits", "1", Accepts::OneOf(&["1", "2", "3"])),
    (
        "idle_in_transaction_session_timeout",
        "0",
        Accepts::Duration,
    ),
    ("in_hot_standby", "off", Accepts::Nothing),
    ("integer_datetimes", "on", Accepts::Nothing),
    (
        "IntervalStyle",
        "postgres",
        Accepts::OneOf(&["postgres", "iso_8601"]),
    ),
    ("jit", "off", Accepts::Synonyms(&["off"])),
    (
        "kalam.numeric_scale",
        "10",
        Accepts::OneOf(&["10", "17", "18", "20"]),
    ),
    ("kalam.service_writes", "off", Accepts::Boolean),
    (
        "kalam.table_type",
        "user",
        Accepts::OneOf(&["user", "shared"]),
    ),
    ("kalam.user_rows", "", Accepts::OneOf(&["", "own", "all"])),
    ("lc_monetary", "C", Accepts::Synonyms(&["c", "posix"])),
    ("lock_timeout", "0", Accepts::Duration),
    ("max_identifier_length", "63", Accepts::Nothing),
    ("max_index_keys", "32", Accepts::Nothing),
    ("role", "none", Accepts::Text),
    ("row_security", "on", Accepts::Boolean),
    ("search_path", "public", Accepts::Text),
    ("server_encoding", "UTF8", Accepts::Nothing),
    ("server_version", "15.0", Accepts::Nothing),
    ("server_version_num", "150000", Accepts::Nothing),
    (
        "standard_conforming_strings",
        "on",
        Accepts::Synonyms(&["on", "true"]),
    ),
    ("statement_timeout", "0", Accepts::Duration),
    ("TimeZone", "UTC", Accepts::TimeZone),
    ("transaction_isolation", "read committed", Accepts::Nothing),
    ("transaction_read_only", "off", Accepts::Nothing),
    ("transaction_timeout", "0", Accepts::Synonyms(&["0"])),
    ("xmloption", "content", Accepts::Synonyms(&["content"])),
];

/// The settings that tune PostgreSQL's planner and pgvector's indexes. They are checked and stored, but have no effect.
pub(super) const TUNING: &[Definition] = &[
    ("enable_bitmapscan", "on", Accepts::Boolean),
    ("enable_indexscan", "on", Accepts::Boolean),
    ("enable_seqscan", "on", Accepts::Boolean),
    ("hnsw.ef_search", "40", Accepts::Number(1, 1_000)),
    (
        "hnsw.iterative_scan",
        "off",
        Accepts::OneOf(&["off", "relaxed_order", "strict_order"]),
    ),
    (
        "hnsw.max_scan_tuples",
        "20000",
        Accepts::Number(1, u32::MAX / 2),
    ),
    ("hnsw.scan_mem_multiplier", "1", Accepts::Number(1, 1_000)),
    (
        "ivfflat.iterative_scan",
        "off",
        Accepts::OneOf(&["off", "relaxed_order"]),
    ),
    ("ivfflat.max_probes", "32768", Accepts::Number(1, 32_768)),
    ("ivfflat.probes", "1", Accepts::Number(1, 32_768)),
    ("maintenance_work_mem", "64MB", Accepts::Memory),
    (
        "max_parallel_maintenance_workers",
        "2",
        Accepts::Number(0, 1_024),
    ),
    (
        "max_parallel_workers_per_gather",
        "2",
        Accepts::Number(0, 1_024),
    ),
];

pub(super) fn find(name: &str) -> Result<&'static Definition, Error> {
    let found = DEFINITIONS
        .iter()
        .chain(TUNING)
        .find(|(known, ..)| known.eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        Error::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("unrecognized configuration parameter \"{name:.100}\""),
        )
    })
}

/// Checks a value, and returns it as SHOW displays it.
pub(super) fn normalize(
    &(name, default, accepts): &Definition,
    value: &str,
) -> Result<String, Error> {
    let lower = value.to_ascii_lowercase();
    let (normalized, expected) = match accepts {
        Accepts::Nothing => {
            return Err(Error::new(
                sqlstate::CANT_CHANGE_RUNTIME_PARAM,
                format!("parameter \"{name}\" cannot be changed"),
            ));
        }
        Accepts::Synonyms(names) => (
            names
                .contains(&&*lower.replace(' ', ""))
                .then(|| default.to_owned()),
            format!("'{default}'"),
        ),
        Accepts::OneOf(names) => (
            names.contains(&&*lower).then_some(lower),
            names.join(" or "),
        ),
        Accepts::Boolean => (
            parse_bool(value).map(|is_on| on_or_off(is_on).to_owned()),
            "on or off".to_owned(),
        ),
        Accepts::Duration => (
            parse_duration(value).map(format_duration),
            "milliseconds, or a duration such as '5s'".to_owned(),
        ),
        Accepts::Number(min, max) => (
            value
                .parse()
                .ok()
                .filter(|number| (f64::from(min)..=f64::from(max)).contains(number))
                .map(|number: f64| number.to_string()),
            format!("a number from {min} to {max}"),
        ),
        Accepts::Memory => (
            is_memory_size(value).then(|| value.to_owned()),
            "a size such as '64MB'".to_owned(),
        ),
        Accepts::Text => (
            (!value.contains('\0')).then(|| value.to_owned()),
            format!("at most {VALUE_BYTES_MAX} bytes of text"),
        ),
        Accepts::TimeZone => (time_zone::normalize(value), default.to_owned()),
    };
    let normalized = normalized.filter(|value| value.len() <= VALUE_BYTES_MAX);
    normalized.ok_or_else(|| {
        Error::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("invalid value for parameter \"{name}\": \"{value:.60}\""),
        )
        .with_hint(format!("use {expected}"))
    })
}

fn is_memory_size(text: &str) -> bool {
    let number = ["kB", "MB", "GB", "TB"]
        .into_iter()
        .find_map(|unit| text.strip_suffix(unit));
    number
        .unwrap_or(text)
        .trim()
        .parse::<f64>()
        .is_ok_and(|number| number > 0.0)
}

pub(super) const fn on_or_off(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

fn format_duration(duration: Duration) -> String {
    let ms = duration.as_millis() as u32;
    let unit = UNITS_MS
        .into_iter()
        .find(|(_, unit_ms)| ms > 0 && ms.is_multiple_of(*unit_ms));
    unit.map_or_else(
        || "0".to_owned(),
        |(name, unit_ms)| format!("{}{name}", ms / unit_ms),
    )
}
