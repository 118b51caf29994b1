//! The text format of intervals with `IntervalStyle` postgres, such as `1 year 2 mons -3 days +04:05:06.7`.

use kalam_sql::functions::Interval;

pub(crate) fn format(interval: Interval) -> String {
    let Interval {
        months,
        days,
        micros,
    } = interval;
    let (mut parts, mut plus) = (Vec::new(), "");
    for (number, unit) in [(months / 12, "year"), (months % 12, "mon"), (days, "day")] {
        if number != 0 {
            let sign = if number > 0 { plus } else { "" };
            let plural = if number == 1 { "" } else { "s" };
            parts.push(format!("{sign}{number} {unit}{plural}"));
            plus = if number < 0 { "+" } else { "" };
        }
    }
    if micros != 0 || parts.is_empty() {
        let sign = if micros < 0 { "-" } else { plus };
        let (seconds, fraction) = ((micros / 1_000_000).abs(), (micros % 1_000_000).abs());
        let (hours, minutes, seconds) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
        let clock = format!("{sign}{hours:02}:{minutes:02}:{seconds:02}.{fraction:06}");
        parts.push(clock.trim_end_matches('0').trim_end_matches('.').to_owned());
    }
    parts.join(" ")
}
