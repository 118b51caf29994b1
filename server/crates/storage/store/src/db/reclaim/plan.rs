//! Decides which ranges are worth compacting. Benefits and costs are both expressed in rewritten bytes, so the total
//! rewriting stays proportional to the deleted data and to the time that reads have lost.

use super::garbage::KeySpan;

/// The number of bytes that may be rewritten to free one byte.
const REWRITTEN_PER_DELETED_BYTE: u64 = 8;

/// The number of bytes that a compaction rewrites in the time that a scan takes to skip one marker.
const REWRITTEN_PER_SKIPPED_MARKER: u64 = 32;

/// The cost of a flush and a compaction in an empty database, which consists mostly of fsyncs.
const FIXED_COST: u64 = 2 << 20;

/// A compaction also rewrites the rest of the files that its range touches, and its flush brings the next compaction of
/// every column family closer. That is estimated as half of the database, up to this limit.
const SIDE_COST_MAX: u64 = 128 << 20;

/// Ranges share a compaction if the data between them is below the first limit, or if the second range's benefit pays
/// for that data and it is below the second limit, which is the size of a file.
const FREE_GAP: u64 = 256 << 10;
const GAP_MAX: u64 = 32 << 20;

/// A range that a compaction would improve.
pub(super) struct Candidate {
    span: KeySpan,
    benefit: u64,
}

impl Candidate {
    pub fn deleted((span, bytes): (KeySpan, u64)) -> Self {
        let benefit = bytes.saturating_mul(REWRITTEN_PER_DELETED_BYTE);
        Self { span, benefit }
    }

    pub fn skipped((span, markers): (KeySpan, u64)) -> Self {
        let benefit = markers.saturating_mul(REWRITTEN_PER_SKIPPED_MARKER);
        Self { span, benefit }
    }
}

/// Returns the ranges to compact. `file_bytes` returns the size of a range in SST files.
pub(super) fn choose<E>(
    mut candidates: Vec<Candidate>,
    database_bytes: u64,
    file_bytes: impl Fn(&KeySpan) -> Result<u64, E>,
) -> Result<Vec<KeySpan>, E> {
    candidates.sort_by(|left, right| left.span.cmp(&right.span));
    let mut groups = Vec::<Candidate>::new();
    for next in candidates {
        // A wide range with few markers would make its neighbours look too expensive.
        if next.benefit < file_bytes(&next.span)? {
            continue;
        }
        if let Some(group) = groups.last_mut()
            && group.span.family == next.span.family
            && gap_bytes(&group.span, &next.span, &file_bytes)?
                <= next.benefit.clamp(FREE_GAP, GAP_MAX)
        {
            group.span.extend_to(&next.span);
            group.benefit = group.benefit.saturating_add(next.benefit);
        } else {
            groups.push(next);
        }
    }
    let overhead = FIXED_COST + SIDE_COST_MAX.min(database_bytes / 2);
    let mut chosen = Vec::new();
    for group in groups {
        if group.benefit >= overhead + file_bytes(&group.span)? {
            chosen.push(group.span);
        }
    }
    Ok(chosen)
}

fn gap_bytes<E>(
    left: &KeySpan,
    right: &KeySpan,
    file_bytes: impl Fn(&KeySpan) -> Result<u64, E>,
) -> Result<u64, E> {
    if right.start <= left.end {
        return Ok(0);
    }
    file_bytes(&KeySpan::new(left.family, &left.end, &right.start))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::Family;

    const MIB: u64 = 1 << 20;

    /// Returns a span in a database whose keys are the offsets of its data in MiB.
    fn span(start: u8, end: u8) -> KeySpan {
        KeySpan::new(Family::Rows, &[start], &[end])
    }

    fn bytes_in(span: &KeySpan) -> u64 {
        u64::from(span.end[0] - span.start[0]) * MIB
    }

    fn deleted(start: u8, end: u8) -> Candidate {
        Candidate::deleted((span(start, end), bytes_in(&span(start, end))))
    }

    fn check(candidates: Vec<Candidate>, expected: &[KeySpan]) {
        let chosen = choose(candidates, 200 * MIB, |span| Ok::<_, ()>(bytes_in(span)));
        assert_eq!(chosen.unwrap(), expected);
    }

    #[test]
    fn a_small_delete_does_not_rewrite_a_large_database() {
        check(vec![deleted(0, 2)], &[]);
        check(vec![deleted(0, 2), deleted(100, 120)], &[span(100, 120)]);
    }

    #[test]
    fn nearby_ranges_share_a_compaction() {
        let candidates = (0..20).map(|slot| deleted(slot * 4, slot * 4 + 2));
        check(candidates.collect(), &[span(0, 78)]);
    }

    #[test]
    fn markers_are_compacted_once_reads_have_lost_as_much_time() {
        let skipped = |start, end, markers| Candidate::skipped((span(start, end), markers));
        check(vec![skipped(5, 6, 100_000)], &[]);
        check(
            vec![skipped(0, 200, 1_000), skipped(5, 6, 4_000_000)],
            &[span(5, 6)],
        );
    }
}
