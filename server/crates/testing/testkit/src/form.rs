//! Selects how much a test repeats.
//!
//! | `KALAMDB_LONG_TESTS` | Form | Use |
//! |---|---|---|
//! | unset or `0` | short | `make test` |
//! | `1` | long | `make test-long` |
//! | `soak` | soak | A search for rare bugs with a few selected tests, each of which can take hours. |

/// Returns the value for the selected form.
pub fn by_form<T>(short: T, long: T, soak: T) -> T {
    match std::env::var("KALAMDB_LONG_TESTS")
        .unwrap_or_default()
        .as_str()
    {
        "" | "0" => short,
        "1" => long,
        "soak" => soak,
        other => panic!("KALAMDB_LONG_TESTS must be `0`, `1` or `soak`, not `{other}`"),
    }
}

/// Returns whether the long form or the soak form is selected.
pub fn is_long() -> bool {
    by_form(false, true, true)
}

/// Returns the value for the selected form, in a test whose soak form equals its long form.
pub fn short_or_long<T>(short: T, long: T) -> T {
    if is_long() { long } else { short }
}
