//! Writes the Prometheus text format, for metrics whose series come and go. The recorder cannot remove a series.

use std::cmp::Reverse;
use std::fmt::Write as _;

/// The maximum number of series of one metric.
const SERIES_MAX: usize = 250;

/// A series: its labels as [`labels`] formats them, and its value.
pub(super) type Series = (String, u64);

/// Appends the help text and the type of a metric. A name that ends in `_total` is a counter.
pub(super) fn describe(text: &mut String, name: &str, help: &str) {
    let kind = if name.ends_with("_total") {
        "counter"
    } else {
        "gauge"
    };
    let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

/// Appends a metric without labels.
pub(crate) fn write_value(text: &mut String, name: &str, help: &str, value: u64) {
    describe(text, name, help);
    let _ = writeln!(text, "{name} {value}");
}

/// Appends a metric with labels. If there are too many series, it keeps those with the largest values.
pub(super) fn write_series(
    text: &mut String,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = Series>,
) {
    let mut series = Vec::from_iter(series);
    series.sort_by_key(|(_, value)| Reverse(*value));
    series.truncate(SERIES_MAX);
    describe(text, name, help);
    for (labels, value) in series {
        let _ = writeln!(text, "{name}{{{labels}}} {value}");
    }
}

/// Formats pairs of a label and its value.
pub(super) fn labels(pairs: &[(&str, &str)]) -> String {
    let formatted = pairs.iter().map(|(label, value)| {
        let escaped = value
            .replace('\\', r"\\")
            .replace('"', "\\\"")
            .replace('\n', r"\n");
        format!("{label}=\"{escaped}\"")
    });
    Vec::from_iter(formatted).join(",")
}
