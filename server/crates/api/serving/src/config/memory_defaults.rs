//! Lowers the default sizes of caches and memory budgets, so that together they fit the server's memory.

use std::fs::read_to_string;
use std::path::Path;

use super::{Config, Origin};
use crate::metrics::system_info::machine_memory_bytes;

/// The memory that one password hash takes.
const HASH_BYTES: u64 = 19 << 20;

/// The approximate memory that one cached account takes.
const ACCOUNT_BYTES: u64 = 512;

impl Config {
    fn memory_bytes(&self) -> Option<u64> {
        self.limits.memory_bytes.or_else(available_bytes)
    }

    /// Returns the number of accounts that fit into their part of the memory.
    #[must_use]
    pub fn cached_accounts(&self) -> usize {
        (self.memory_bytes().unwrap_or_default() / 256 / ACCOUNT_BYTES) as usize
    }

    /// Returns the memory for the subscriptions of all accounts together.
    #[must_use]
    pub fn live_memory_bytes(&self) -> usize {
        (self.memory_bytes()).map_or(usize::MAX, |bytes| (bytes / 4) as usize)
    }

    /// Returns the number of passwords that may be hashed concurrently.
    #[must_use]
    pub fn concurrent_hashes(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        concurrent_hashes(cores, self.memory_bytes())
    }

    /// Limits each size that is not set explicitly to its part of the memory. The parts leave a tenth for the code,
    /// the write buffers and the connections.
    pub(super) fn fit_defaults_to_memory(&mut self) {
        let Some(memory) = self.memory_bytes() else {
            return;
        };
        let (storage, limits, origins) = (&mut self.storage, &mut self.limits, &mut self.origins);
        let mut fit = |path: &'static str, bytes: u64, part: u64| {
            if bytes <= part || origins.contains_key(path) {
                return bytes;
            }
            origins.insert(path, Origin::MemoryLimit);
            part
        };
        for (path, bytes, part) in [
            (
                "storage.block_cache_bytes",
                &mut storage.block_cache_bytes,
                memory / 16,
            ),
            (
                "storage.row_cache_bytes",
                &mut storage.row_cache_bytes,
                memory / 16,
            ),
            (
                "storage.vector_cache_bytes",
                &mut storage.vector_cache_bytes,
                memory / 16,
            ),
            (
                "storage.segment_cache_bytes",
                &mut storage.segment_cache_bytes,
                memory / 32,
            ),
            (
                "websocket.large_changes_bytes",
                &mut self.websocket.large_changes_bytes,
                memory / 16,
            ),
            (
                "limits.live_memory_per_user_bytes",
                &mut limits.live_memory_per_user_bytes,
                memory / 16,
            ),
            (
                "accounts.guest_live_memory_bytes",
                &mut self.accounts.guest_live_memory_bytes,
                memory / 32,
            ),
        ] {
            *bytes = fit(path, *bytes as u64, part) as usize;
        }
        for (path, bytes, part) in [
            (
                "limits.request_memory_bytes",
                &mut limits.request_memory_bytes,
                memory / 8 * 3,
            ),
            (
                "limits.query_memory_bytes",
                &mut limits.query_memory_bytes,
                memory / 8,
            ),
            (
                "limits.unsent_answers_bytes",
                &mut limits.unsent_answers_bytes,
                memory / 8,
            ),
            (
                "limits.result_bytes_max",
                &mut limits.result_bytes_max,
                memory / 16,
            ),
            (
                "limits.transaction_memory_bytes",
                &mut limits.transaction_memory_bytes,
                memory / 16,
            ),
            (
                "limits.transaction_memory_per_user_bytes",
                &mut limits.transaction_memory_per_user_bytes,
                memory / 32,
            ),
        ] {
            *bytes = fit(path, *bytes, part);
        }
    }
}

/// Anyone can try to sign in, so hashing gets only a part of the cores and the memory.
fn concurrent_hashes(cores: usize, memory: Option<u64>) -> usize {
    let fitting = memory.map_or(usize::MAX, |bytes| (bytes / 32 / HASH_BYTES) as usize);
    (cores / 2).min(fitting).max(2)
}

/// Returns the container's memory limit or the machine's memory, whichever is lower. Both are known only on Linux.
fn available_bytes() -> Option<u64> {
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = cgroup_limit(&groups, Path::new("/sys/fs/cgroup"));
    limit.into_iter().chain(machine_memory_bytes()).min()
}

/// Returns the lowest limit of the process's control groups and their ancestors, in cgroup v2 or v1. A container may
/// have its own group mounted as the root, in which case the deeper directories do not exist.
fn cgroup_limit(groups: &str, mount: &Path) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let file = match controllers {
            "" => "memory.max",
            "memory" => "memory.limit_in_bytes",
            _ => return None,
        };
        let read = |group: &Path| {
            let text = read_to_string(mount.join(controllers).join(group).join(file)).ok()?;
            text.trim().parse::<u64>().ok()
        };
        Path::new(group).ancestors().filter_map(read).min()
    };
    groups.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Overrides;

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_applies() {
        let mount = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("pod/memory.max", "1000\n"),
            ("pod/app/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "2000\n"),
        ] {
            let path = mount.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, limit).unwrap();
        }
        let limit = |groups| cgroup_limit(groups, mount.path());
        assert_eq!(limit("0::/pod/app\n"), Some(1_000));
        assert_eq!(
            limit("5:cpu:/pod\n4:memory:/docker/1f\n0::/\n"),
            Some(2_000)
        );
        assert_eq!(limit("0::/\n"), None);
        assert_eq!(
            cgroup_limit("0::/\n", &mount.path().join("pod")),
            Some(1_000)
        );
    }

    #[test]
    fn hashing_follows_the_cores_and_the_memory() {
        assert_eq!(concurrent_hashes(1, None), 2);
        assert_eq!(concurrent_hashes(32, Some(64 << 30)), 16);
        assert_eq!(concurrent_hashes(32, Some(2 << 30)), 3);
    }

    #[test]
    fn only_defaults_are_lowered() {
        let load = |memory: u64| {
            let environment = |name: &str| match name {
                "KALAMDB_LIMITS_MEMORY_BYTES" => Some(memory.to_string()),
                "KALAMDB_STORAGE_ROW_CACHE_BYTES" => Some("500000000".to_owned()),
                _ => None,
            };
            Config::load(None, environment, &Overrides::default()).unwrap()
        };
        let small = load(1 << 30);
        assert_eq!(small.limits.request_memory_bytes, 384 << 20);
        assert_eq!(small.storage.block_cache_bytes, 64 << 20);
        assert_eq!(small.storage.row_cache_bytes, 500_000_000);
        assert_eq!(small.to_toml().matches("# memory limit").count(), 10);
        assert_eq!(small.limits.result_bytes_max, 64 << 20);
        assert_eq!(load(256 << 20).limits.result_bytes_max, 16 << 20);
        assert!(!load(8 << 30).to_toml().contains("# memory limit"));
    }
}
