//! The disk of the stress test, which can lose power, and whose backup directory can be slow or full.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use tempfile::TempDir;

use crate::backup::files;
use crate::harness::compile_library;
use crate::text_generator::SeededRng;

const SECTOR_BYTES: u64 = 512;

/// The effect on each write to the backup directory, or the fsync before which the process is killed. The values are those of `disk_faults.c`.
#[derive(Clone, Copy)]
pub enum WriteFault {
    None = 0,
    Slow = 1,
    Full = 2,
    CrashInManifest = 3,
    CrashInClosedLog = 4,
}

/// The disk of the processes that preload its library and have its settings.
pub struct Disk {
    pub library: String,
    dir: TempDir,
}

impl Disk {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("fault"), [WriteFault::None as u8]).unwrap();
        fs::write(dir.path().join("syncs"), []).unwrap();
        Self {
            library: compile_library("stress/disk_faults.c", dir.path()),
            dir,
        }
    }

    pub fn backups(&self) -> PathBuf {
        self.dir.path().join("backups")
    }

    pub fn settings(&self) -> [(&'static str, String); 3] {
        [
            ("DISK_FAULT", self.dir.path().join("fault")),
            ("DISK_SYNCS", self.dir.path().join("syncs")),
            ("DISK_FAULT_DIRECTORY", self.backups()),
        ]
        .map(|(name, path)| (name, path.display().to_string()))
    }

    pub fn set_fault(&self, fault: WriteFault) {
        let path = self.dir.path().join("fault");
        let file = File::options().write(true).open(path).unwrap();
        file.write_all_at(&[fault as u8], 0).unwrap();
    }

    /// Keeps a random subset of the sectors that were appended to a stopped server's files after their last fsync.
    /// It changes the files in `copy`, which may be `data` itself.
    pub fn lose_unsynced_sectors(&self, data: &Path, copy: &Path, random: &mut SeededRng) {
        let synced_sizes = self.synced_sizes();
        let lost_one_in = random.pick(&[2, 2, 8, 64]);
        for path in files(data) {
            let metadata = fs::metadata(&path).unwrap();
            let born = (metadata.created()).map(|time| time.duration_since(UNIX_EPOCH).unwrap());
            let key = (metadata.ino(), born.unwrap_or_default().as_nanos() as u64);
            let synced = synced_sizes.get(&key).copied().unwrap_or(0);
            if metadata.len() <= synced {
                continue;
            }
            let path = copy.join(path.strip_prefix(data).unwrap());
            let file = File::options().write(true).open(&path).unwrap();
            let shorter = synced + random.below(metadata.len() - synced);
            let size = random.pick(&[shorter, metadata.len()]);
            file.set_len(size).unwrap();
            let mut start = synced;
            while start < size {
                let end = (start + 1).next_multiple_of(SECTOR_BYTES).min(size);
                if random.one_in(lost_one_in) {
                    let zeros = vec![0; (end - start) as usize];
                    file.write_all_at(&zeros, start).unwrap();
                }
                start = end;
            }
        }
    }

    /// Returns the largest synced size of each file, by its inode and time of birth.
    fn synced_sizes(&self) -> BTreeMap<(u64, u64), u64> {
        let bytes = fs::read(self.dir.path().join("syncs")).unwrap();
        let numbers = Vec::from_iter(bytes.as_chunks().0.iter().copied().map(u64::from_ne_bytes));
        let mut sizes = BTreeMap::new();
        for [inode, born, size] in numbers.as_chunks().0.iter().copied() {
            let known = sizes.entry((inode, born)).or_default();
            *known = size.max(*known);
        }
        sizes
    }
}
