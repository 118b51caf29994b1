//! Generates the retry rules of the JavaScript client.

use kalam_link::BackoffOptions;
use kalam_link::core::ErrorCode;
use kalam_link::core::retry::{
    HINT_PAUSE_MS, NOT_COMMITTED_CODES, OUTAGE_PAUSE_MS_MAX, Outcome, PAUSE_MS, TEMPORARY_CODES,
    TEMPORARY_STATUSES, TRANSACTION_BACKOFF, UNKNOWN_OUTCOME_CODES,
};

fn typescript() -> String {
    let names = |codes: &[ErrorCode]| Vec::from_iter(codes.iter().map(|code| code.as_str()));
    let matching =
        |test: fn(u16) -> bool| Vec::from_iter((100..600).filter(|status| test(*status)));
    let statuses = TEMPORARY_STATUSES.map(|range| [*range.start(), *range.end()]);
    let BackoffOptions {
        delay_first_ms,
        delay_max_ms,
        ..
    } = TRANSACTION_BACKOFF;
    format!(
        "// Generated from link-core/src/retry.rs. To update it, run the tests with KALAMDB_UPDATE_REFERENCE=1.\n\
        // biome-ignore-all format: generated\n\
        export const TEMPORARY_CODES: string[] = {:?};\n\
        export const UNKNOWN_OUTCOME_CODES: string[] = {:?};\n\
        export const NOT_APPLIED_STATUSES: number[] = {:?};\n\
        export const UNDECISIVE_STATUSES: number[] = {:?};\n\
        export const TEMPORARY_STATUSES: [number, number][] = {statuses:?};\n\
        export const TRANSACTION_BACKOFF: [number, number] = [{delay_first_ms}, {delay_max_ms}];\n\
        export const PAUSE_MS: number = {PAUSE_MS};\n\
        export const OUTAGE_PAUSE_MS_MAX: number = {OUTAGE_PAUSE_MS_MAX};\n\
        export const HINT_PAUSE_MS: number = {HINT_PAUSE_MS};\n",
        names(&TEMPORARY_CODES),
        names(&UNKNOWN_OUTCOME_CODES),
        matching(|status| Outcome::of_status(status) == Outcome::NotApplied),
        matching(|status| !Outcome::Final.decides_earlier_attempt(status)),
    )
}

#[test]
fn the_typescript_rules_are_up_to_date() {
    let directory = std::env::var("CARGO_MANIFEST_DIR").unwrap();
    let path = format!("{directory}/../../link-ts/src/retry-rules.ts");
    if std::env::var_os("KALAMDB_UPDATE_REFERENCE").is_some() {
        std::fs::write(&path, typescript()).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), typescript());
}

/// JavaScript derives `not_applied` from the other two lists.
#[test]
fn a_temporary_error_has_no_effect_or_an_unknown_outcome() {
    for code in TEMPORARY_CODES {
        let is_unknown = UNKNOWN_OUTCOME_CODES.contains(&code);
        assert_ne!(NOT_COMMITTED_CODES.contains(&code), is_unknown, "{code:?}");
    }
}
