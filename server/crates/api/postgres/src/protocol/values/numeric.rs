//! The binary format of `numeric`: a count, a weight, a sign and a scale, followed by digits in base 10,000.

use bytes::{Buf, BufMut, BytesMut};

const NEGATIVE: i16 = 0x4000;
/// The number of decimal digits in one digit of the format.
const GROUP: usize = 4;
/// The limit on the digits on each side of the point. Without it, ten bytes could expand to 130 kB of zeros.
const GROUPS_MAX: i16 = 80;

/// Encodes a decimal number without an exponent.
pub(super) fn write(text: &str, out: &mut BytesMut) -> Option<()> {
    let (sign, digits) = text
        .strip_prefix('-')
        .map_or((0, text), |digits| (NEGATIVE, digits));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let padding = |part: &str| &"000"[..part.len().next_multiple_of(GROUP) - part.len()];
    let padded = [padding(whole), whole, fraction, padding(fraction)].concat();
    let groups: Vec<u16> = padded
        .as_bytes()
        .chunks(GROUP)
        .map(|group| str::from_utf8(group).ok()?.parse().ok())
        .collect::<Option<_>>()?;
    let first = groups.iter().position(|group| *group != 0).unwrap_or(0);
    let end = groups
        .iter()
        .rposition(|group| *group != 0)
        .map_or(0, |last| last + 1);
    let small = |number: usize| i16::try_from(number).ok();
    let weight = small(whole.len().div_ceil(GROUP))? - 1 - small(first)?;
    for field in [small(end - first)?, weight, sign, small(fraction.len())?] {
        out.put_i16(field);
    }
    groups[first..end]
        .iter()
        .for_each(|group| out.put_u16(*group));
    Some(())
}

/// Returns `None` for a malformed value, and for NaN and the infinities, which DECIMAL does not have.
pub(super) fn read(mut bytes: &[u8]) -> Option<String> {
    let mut next = || bytes.try_get_i16().ok();
    let (count, weight, sign, scale) = (next()?, next()?, next()?, usize::try_from(next()?).ok()?);
    let groups: Vec<i16> = (0..count)
        .map(|_| next().filter(|group| (0..10_000).contains(group)))
        .collect::<Option<_>>()?;
    let fraction_groups = i16::try_from(scale.div_ceil(GROUP)).ok()?;
    if !bytes.is_empty()
        || !matches!(sign, 0 | NEGATIVE)
        || weight.saturating_abs().max(fraction_groups) > GROUPS_MAX
    {
        return None;
    }
    let digits_at = |power: i16| {
        let group = usize::try_from(weight - power)
            .ok()
            .and_then(|index| groups.get(index));
        format!("{:04}", group.unwrap_or(&0))
    };
    let whole = String::from_iter((0..=weight).rev().map(digits_at));
    let fraction = String::from_iter((-fraction_groups..0).rev().map(digits_at));
    let (sign, point) = (
        if sign == NEGATIVE { "-" } else { "" },
        if scale > 0 { "." } else { "" },
    );
    Some(format!(
        "{sign}{:0>1}{point}{}",
        whole.trim_start_matches('0'),
        &fraction[..scale]
    ))
}
