//! Facts about the process and its machine. They come from `/proc`, so they are `None` on systems other than Linux.

use std::fs::read_to_string;
use std::time::Duration;

/// The unit of the CPU times in `/proc`, which is the same on all supported architectures.
const TICK: Duration = Duration::from_millis(10);

/// Returns the resident set size of the process.
pub(super) fn resident_bytes() -> Option<u64> {
    size_in("/proc/self/status", "VmRSS:")
}

pub fn machine_memory_bytes() -> Option<u64> {
    size_in("/proc/meminfo", "MemTotal:")
}

pub fn hostname() -> Option<String> {
    Some(
        read_to_string("/proc/sys/kernel/hostname")
            .ok()?
            .trim()
            .to_owned(),
    )
}

/// Returns the user and system CPU time that the process has used.
pub(super) fn cpu_time() -> Option<Duration> {
    let text = read_to_string("/proc/self/stat").ok()?;
    // The two times are the 12th and 13th field after the process name, which can contain spaces.
    let times = text.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    let ticks: Option<u64> = times.map(|ticks| ticks.parse::<u64>().ok()).sum();
    Some(TICK.mul_f64(ticks? as f64))
}

fn size_in(path: &str, label: &str) -> Option<u64> {
    let text = read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    let kilobytes: u64 = line.trim().trim_end_matches("kB").trim().parse().ok()?;
    Some(kilobytes * 1_024)
}
