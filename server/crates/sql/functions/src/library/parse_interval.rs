//! Parses PostgreSQL's input formats of intervals: `1.5 hours ago`, `3 days 01:30:00`, `1-6`, `3600` and `P1DT2H`.

use super::Interval;

/// The spellings of each unit, without a plural `s`, and its length.
const UNITS: [(&[&str], Interval); 12] = [
    (&["day", "d"], length(0, 1, 0)),
    (&["hour", "hr", "h"], length(0, 0, 3_600_000_000)),
    (&["minute", "min", "m"], length(0, 0, 60_000_000)),
    (&["second", "sec", "s"], length(0, 0, 1_000_000)),
    (&["week", "w"], length(0, 7, 0)),
    (&["month", "mon"], length(1, 0, 0)),
    (&["year", "yr", "y"], length(12, 0, 0)),
    (
        &["millisecond", "msecond", "msec", "ms"],
        length(0, 0, 1_000),
    ),
    (&["microsecond", "usecond", "usec", "us"], length(0, 0, 1)),
    (&["decade", "dec"], length(120, 0, 0)),
    (&["century", "centuries", "cent", "c"], length(1_200, 0, 0)),
    (&["millennium", "millennia", "mil"], length(12_000, 0, 0)),
];

impl Interval {
    /// Parses an interval. Returns `None` if it is malformed or out of range.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim_ascii().to_ascii_lowercase();
        if let Some(duration) = text.strip_prefix('p') {
            return iso_8601(duration);
        }
        let text = text.strip_prefix('@').unwrap_or(&text);
        match text.strip_suffix(" ago") {
            Some(past) => with_units(past)?.negated(),
            None => with_units(text),
        }
    }
}

const fn length(months: i32, days: i32, micros: i64) -> Interval {
    Interval {
        months,
        days,
        micros,
    }
}

fn iso_8601(duration: &str) -> Option<Interval> {
    let (date, time) = duration.split_once('t').unwrap_or((duration, ""));
    let date = fields(date).map(|(number, unit)| match unit {
        "m" => amount(number, "month"),
        "y" | "w" | "d" => amount(number, unit),
        _ => None,
    });
    let time = fields(time)
        .map(|(number, unit)| amount(number, unit).filter(|_| matches!(unit, "h" | "m" | "s")));
    sum(date.chain(time))
}

fn with_units(text: &str) -> Option<Interval> {
    let mut fields = fields(text).peekable();
    sum(std::iter::from_fn(|| {
        let (number, unit) = fields.next()?;
        let digits = number.strip_prefix(['+', '-']).unwrap_or(number);
        let signed = |part: Interval| {
            if number.starts_with('-') {
                part.negated()
            } else {
                Some(part)
            }
        };
        Some(match fields.peek() {
            _ if !unit.is_empty() => amount(number, unit),
            _ if digits.contains('-') => years_and_months(digits).and_then(signed),
            _ if digits.contains(':') => clock(digits).and_then(signed),
            Some((next, _)) if next.contains(':') => amount(number, "day"),
            Some(_) => None,
            None => amount(number, "second"),
        })
    }))
}

/// Splits `text` into numbers, each with the unit that follows it. Either may be empty.
fn fields(mut text: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_separator = |character: char| character.is_ascii_whitespace() || character == ',';
    std::iter::from_fn(move || {
        let field = text.trim_start_matches(is_separator);
        let end = field.find(|next: char| next.is_ascii_alphabetic() || is_separator(next));
        let (number, rest) = field.split_at(end.unwrap_or(field.len()));
        let rest = rest.trim_ascii_start();
        text = rest.trim_start_matches(|next: char| next.is_ascii_alphabetic());
        (!field.is_empty()).then_some((number, &rest[..rest.len() - text.len()]))
    })
}

/// Adds the parts, of which there must be at least one.
fn sum(mut parts: impl Iterator<Item = Option<Interval>>) -> Option<Interval> {
    let first = parts.next()??;
    parts.try_fold(first, |total, part| total.plus(part?))
}

fn years_and_months(text: &str) -> Option<Interval> {
    let (years, months) = text.split_once('-')?;
    let months = months
        .parse()
        .ok()
        .filter(|months| (0..12).contains(months))?;
    Interval::of_unit(years.parse().ok()?, "year")?.plus(length(months, 0, 0))
}

/// Parses `H:M`, `H:M:S` or `M:S.fraction`.
fn clock(text: &str) -> Option<Interval> {
    let (first, rest) = text.split_once(':')?;
    let (hours, minutes, seconds) = match rest.split_once(':') {
        Some((minutes, seconds)) => (first, minutes, seconds),
        None if rest.contains('.') => ("0", first, rest),
        None => (first, rest, "0"),
    };
    if hours.contains('.')
        || minutes.parse::<u8>().ok()? >= 60
        || seconds.parse::<f64>().ok()? >= 61.0
    {
        return None;
    }
    amount(hours, "hour")?
        .plus(amount(minutes, "minute")?)?
        .plus(amount(seconds, "second")?)
}

/// Returns `number` times the unit. A fraction of a year is rounded to months, and other fractions move to smaller units.
fn amount(number: &str, unit: &str) -> Option<Interval> {
    let find = |name: &str| UNITS.into_iter().find(|(names, _)| names.contains(&name));
    let (_, unit) = find(unit).or_else(|| find(unit.strip_suffix('s')?))?;
    let sign = number.parse::<f64>().ok()?.signum();
    let (whole, fraction) = number.split_at(number.find('.').unwrap_or(number.len()));
    let whole: i64 = match whole {
        "" | "+" | "-" => 0,
        digits => digits.parse().ok()?,
    };
    let fraction = match fraction {
        "" | "." => 0.0,
        digits => sign * digits.parse::<f64>().ok()?,
    };
    let rest = match unit.months {
        12.. => unit.scaled(|part| (part * fraction).round_ties_even()),
        _ => unit.scaled(|part| part * fraction),
    };
    let times = |part: i32| i32::try_from(whole.checked_mul(part.into())?).ok();
    length(
        times(unit.months)?,
        times(unit.days)?,
        whole.checked_mul(unit.micros)?,
    )
    .plus(rest.ok()?)
}
