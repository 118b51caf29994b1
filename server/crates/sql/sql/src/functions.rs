//! The shared function library, and the SQL syntax that calls its functions.

pub mod syntax;

use std::collections::HashSet;
use std::sync::LazyLock;

pub use kalam_functions::library::*;

/// The functions that return a new value for each call.
pub const VOLATILE_FUNCTIONS: [&str; 10] = [
    "clock_timestamp",
    "gen_random_bytes",
    "gen_random_uuid",
    "rand",
    "random",
    "snowflake_id",
    "ulid",
    "uuid",
    "uuid_v7",
    "uuidv4",
];

/// Returns whether a lower-case name before `(` has a meaning of its own, as a function or as a keyword. Any other name calls
/// a routine, which the parser can therefore recognize without the catalog and without starting the planner.
#[must_use]
pub fn is_built_in(name: &str) -> bool {
    static NAMES: LazyLock<HashSet<&str>> = LazyLock::new(|| {
        include_str!("functions/built_in_names.txt")
            .split_whitespace()
            .collect()
    });
    NAMES.contains(name) || name.starts_with("pg_") || find(name).is_some()
}

/// Returns whether a routine can also have the name of this built-in function. Existing programs may use any name that a
/// release has not reserved, so each new function belongs here.
#[must_use]
pub fn is_unreserved(name: &str) -> bool {
    matches!(
        name,
        "assert_true"
            | "digest"
            | "gen_random_bytes"
            | "normalize_jsonb"
            | "round_timestamp"
            | "seq_time"
    )
}
