//! Raises the process's open file limit (`RLIMIT_NOFILE`) and derives the connection limit from it.

/// File descriptors reserved for uses other than connections, mainly database files.
const RESERVED: u64 = 1_024;

/// Raises the open file limit as far as is needed and allowed. Returns how many connections fit within it, at most
/// `wanted`.
pub(crate) fn connections_max(wanted: usize) -> usize {
    let needed = RESERVED.saturating_add(wanted as u64);
    let Some(limit) = raise(needed) else {
        return wanted;
    };
    let max = connections_within(wanted, limit);
    if max < wanted {
        tracing::warn!(
            wanted,
            max,
            limit,
            "the open file limit reduces the maximum number of connections"
        );
    }
    max
}

/// Returns how many connections fit within `limit`. Connections get at least half of it, even if that cuts into the
/// reserve.
fn connections_within(wanted: usize, limit: u64) -> usize {
    let available = limit.saturating_sub(RESERVED).max(limit / 2);
    wanted.min(usize::try_from(available).unwrap_or(usize::MAX))
}

/// Tries to raise the soft limit to `needed` and returns the resulting limit, or `None` if it cannot be read.
#[cfg(unix)]
fn raise(needed: u64) -> Option<u64> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the pointer refers to a valid `rlimit`, which the call fills in.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) } != 0 {
        return None;
    }
    let before = limit.rlim_cur;
    if before >= needed {
        return Some(before);
    }
    // macOS enforces a maximum below the hard limit that it reports, so halve the value until it is accepted.
    limit.rlim_cur = limit.rlim_max.min(needed);
    while limit.rlim_cur > before {
        // SAFETY: the call only reads the value and changes a limit of this process.
        if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) } == 0 {
            return Some(limit.rlim_cur);
        }
        limit.rlim_cur /= 2;
    }
    Some(before)
}

#[cfg(not(unix))]
fn raise(_: u64) -> Option<u64> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_room_for_the_database() {
        assert_eq!(connections_within(20_000, 1 << 20), 20_000);
        assert_eq!(connections_within(20_000, 10_000), 8_976);
        assert_eq!(connections_within(20_000, 1_024), 512);
        assert_eq!(connections_within(100, 1_024), 100);
    }
}
