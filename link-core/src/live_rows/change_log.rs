//! A bounded log of recent row edits, for readers that maintain their own copy of the rows.

use std::collections::VecDeque;
use std::sync::Arc;

use super::RowChange;
use crate::message::Row;

// A reader that is further behind reads all rows instead, which by then costs little more.
const CHANGES_KEPT_MAX: usize = 4_096;

/// The limit on the row versions that only the log keeps in memory. Current rows cost it nothing, so they do not count.
const REPLACED_BYTES_MAX: usize = 1 << 20;

/// The most recent edits. The last one produced `version`.
#[derive(Clone, Debug)]
pub(super) struct ChangeLog {
    version: u64,
    /// At most `kept_max` edits. The first applies to version `version - changes.len()`.
    /// Each has the size of the row that it replaced or removed.
    changes: VecDeque<(RowChange, usize)>,
    /// The sum of those sizes.
    replaced_bytes: usize,
    kept_max: usize,
}

impl Default for ChangeLog {
    fn default() -> Self {
        Self {
            version: 0,
            changes: VecDeque::new(),
            replaced_bytes: 0,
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

    pub(super) fn push(&mut self, change: RowChange, replaced: Option<&Arc<Row>>) {
        self.version += 1;
        if self.kept_max == 0 {
            return;
        }
        while (self.changes.len() >= self.kept_max || self.replaced_bytes > REPLACED_BYTES_MAX)
            && let Some((_, bytes)) = self.changes.pop_front()
        {
            self.replaced_bytes -= bytes;
        }
        let bytes = replaced.map_or(0, |row| row.as_json().len());
        self.replaced_bytes += bytes;
        self.changes.push_back((change, bytes));
    }

    /// Invalidates all earlier versions, which forces readers to read all rows again.
    pub(super) fn reset(&mut self) {
        self.version += 1;
        self.clear();
    }

    pub(super) fn clear(&mut self) {
        self.changes.clear();
        self.replaced_bytes = 0;
    }

    pub(super) fn since(&self, version: u64) -> Option<impl Iterator<Item = &RowChange>> {
        let behind = usize::try_from(self.version.checked_sub(version)?).ok()?;
        let skipped = self.changes.len().checked_sub(behind)?;
        Some(self.changes.iter().skip(skipped).map(|(change, _)| change))
    }
}
