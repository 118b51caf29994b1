//! A bounded log of recent row edits, for readers that maintain their own copy of the rows.

use std::collections::VecDeque;

use super::RowChange;

// A reader that is further behind reads all rows instead, which by then costs little more.
const CHANGES_KEPT_MAX: usize = 4_096;

/// The most recent edits. The last one produced `version`.
#[derive(Clone, Debug)]
pub(super) struct ChangeLog {
    version: u64,
    /// At most `kept_max` edits. The first applies to version `version - changes.len()`.
    changes: VecDeque<RowChange>,
    kept_max: usize,
}

impl Default for ChangeLog {
    fn default() -> Self {
        Self {
            version: 0,
            changes: VecDeque::new(),
            kept_max: CHANGES_KEPT_MAX,
        }
    }
}

impl ChangeLog {
    /// Returns a log that retains nothing, for rows that are not visible yet.
    pub(super) fn discarding() -> Self {
        Self {
            kept_max: 0,
            ..Self::default()
        }
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn push(&mut self, change: RowChange) {
        self.version += 1;
        if self.changes.len() >= self.kept_max {
            self.changes.pop_front();
        }
        if self.kept_max > 0 {
            self.changes.push_back(change);
        }
    }

    /// Invalidates all earlier versions, which forces readers to read all rows again.
    pub(super) fn reset(&mut self) {
        self.version += 1;
        self.changes.clear();
    }

    pub(super) fn since(&self, version: u64) -> Option<impl Iterator<Item = &RowChange>> {
        let behind = usize::try_from(self.version.checked_sub(version)?).ok()?;
        let skipped = self.changes.len().checked_sub(behind)?;
        Some(self.changes.iter().skip(skipped))
    }
}
