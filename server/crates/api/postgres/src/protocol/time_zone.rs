//! The values of the setting `TimeZone`.

use kalam_sql::Zone;
use kalam_sql::functions::time_zones::offset_text;

const UTC: &str = "UTC";

/// Checks a name or an offset, and returns it as PostgreSQL reports it. Every spelling of UTC becomes `UTC`.
pub(super) fn normalize(value: &str) -> Option<String> {
    Some(match parse(value)? {
        Zone::UTC => UTC.to_owned(),
        Zone::Offset(east) if value.parse::<f64>().is_ok() => {
            format!("<{}>{}", offset_text(east), offset_text(-east))
        }
        Zone::Offset(_) => value.to_owned(),
        named @ Zone::Named(_) => named.into(),
    })
}

/// Reads a name, a number of hours east of UTC, or a POSIX zone such as `GMT-05:30`, whose offset is west of UTC.
pub(crate) fn parse(value: &str) -> Option<Zone> {
    let lower = value.to_ascii_lowercase();
    let name = lower.strip_prefix("etc/").unwrap_or(&lower);
    if matches!(
        name,
        "utc" | "gmt" | "gmt0" | "gmt+0" | "gmt-0" | "z" | "zulu" | "local"
    ) {
        return Some(Zone::UTC);
    }
    let hours = value.parse::<f64>().ok().or_else(|| posix_hours(&lower));
    match hours {
        Some(hours) => (hours.abs() < 24.0).then(|| Zone::Offset((hours * 3_600.0).round() as i32)),
        None => Zone::parse_name(value).ok(),
    }
}

/// Returns the hours east of UTC.
fn posix_hours(zone: &str) -> Option<f64> {
    let offset = match zone.strip_prefix('<') {
        Some(quoted) => quoted.split_once('>')?.1,
        None => zone.trim_start_matches(|own: char| own.is_ascii_alphabetic()),
    };
    let mut parts = offset.strip_prefix(['+', '-']).unwrap_or(offset).split(':');
    let mut hours = 0.0;
    for (unit, part) in [1.0, 60.0, 3_600.0].into_iter().zip(&mut parts) {
        hours += f64::from(part.parse::<u8>().ok().filter(|number| *number < 60)?) / unit;
    }
    let sign = if offset.starts_with('-') { 1.0 } else { -1.0 };
    parts.next().is_none().then_some(sign * hours)
}
