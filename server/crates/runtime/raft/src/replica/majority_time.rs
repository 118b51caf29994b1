//! Derives the cluster's time from the voters' system clocks. This module does no I/O.

use kalam_model::Timestamp;
use kalam_state::clock_jumps::TOLERANCE_MS;

/// Returns the median of the clocks of `voters` voters, unless it depends on those that are missing from `sorted`.
pub(super) fn median(sorted: &[Timestamp], voters: usize) -> Option<Timestamp> {
    let latest = *sorted.get(voters / 2)?;
    let earliest = *sorted.iter().nth_back(voters / 2)?;
    (latest.ms_since(earliest) <= TOLERANCE_MS).then_some(earliest)
}

/// Chooses among the clocks of a majority that disagrees. A clock before the last write is known to be wrong. Among the
/// others, the earliest deletes the least data.
pub(super) fn most_plausible(
    sorted: &[Timestamp],
    voters: usize,
    last_write: Timestamp,
) -> Option<Timestamp> {
    let plausible = sorted
        .iter()
        .find(|time| last_write.ms_since(**time) <= TOLERANCE_MS);
    plausible
        .or(sorted.last())
        .copied()
        .filter(|_| sorted.len() > voters / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEHIND: Timestamp = Timestamp::from_unix_ms(0);
    const RIGHT: Timestamp = Timestamp::from_unix_ms(100_000);
    const AHEAD: Timestamp = Timestamp::from_unix_ms(200_000);

    #[test]
    fn a_minority_never_decides_the_median() {
        assert_eq!(median(&[RIGHT], 1), Some(RIGHT));
        assert_eq!(median(&[RIGHT, RIGHT], 3), Some(RIGHT));
        assert_eq!(median(&[BEHIND, RIGHT, AHEAD], 3), Some(RIGHT));
        assert_eq!(median(&[RIGHT, RIGHT, RIGHT, AHEAD], 5), Some(RIGHT));
        assert_eq!(median(&[AHEAD], 3), None);
        assert_eq!(median(&[RIGHT, AHEAD], 3), None);
        assert_eq!(median(&[RIGHT, AHEAD, AHEAD], 5), None);
    }

    #[test]
    fn a_tie_goes_to_the_earliest_clock_after_the_last_write() {
        let choose = |sorted: &[Timestamp]| most_plausible(sorted, 3, RIGHT.minus_ms(9_000));
        assert_eq!(choose(&[RIGHT, AHEAD]), Some(RIGHT));
        assert_eq!(choose(&[BEHIND, RIGHT]), Some(RIGHT));
        assert_eq!(choose(&[AHEAD]), None);
    }
}
