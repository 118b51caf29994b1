//! Shifts the clock of a server process.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use tempfile::TempDir;

use crate::harness::compile_library;

/// The system clock of the processes that are started with its [`settings`](Self::settings).
pub struct ShiftedClock {
    library: String,
    shifts: String,
    _dir: TempDir,
}

impl ShiftedClock {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let library = compile_library("wrong_clocks/shift_clock.c", dir.path());
        let shifts = dir.path().join("shifts").display().to_string();
        std::fs::write(&shifts, [0; 16]).unwrap();
        Self {
            library,
            shifts,
            _dir: dir,
        }
    }

    pub fn settings(&self) -> [(&'static str, &str); 2] {
        [
            ("LD_PRELOAD", self.library.as_str()),
            ("CLOCK_SHIFTS", self.shifts.as_str()),
        ]
    }

    pub fn set_error_days(&self, days: i64) {
        self.set_error_seconds(days * 86_400);
    }

    pub fn set_error_seconds(&self, seconds: i64) {
        self.write(0, seconds);
    }

    /// Lets time pass, as if the machine had been suspended for this long in total.
    pub fn set_suspended_seconds(&self, seconds: i64) {
        self.write(8, seconds);
    }

    fn write(&self, position: u64, seconds: i64) {
        let file = File::options().write(true).open(&self.shifts).unwrap();
        file.write_all_at(&seconds.to_ne_bytes(), position).unwrap();
    }
}
