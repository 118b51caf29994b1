//! Previews: snapshots that show the database as it will be after a batch is committed.

use std::sync::Arc;

use super::Batch;
use crate::snapshot::Snapshot;

/// The number of written keys up to which a batch is copied into a preview.
const KEYS_MAX: usize = 1_024;

impl Batch {
    /// Returns a preview with the writes so far, or `None` if they are too many or include a range delete. No other batch
    /// may be committed between the first call and the commit of this one.
    pub fn preview(&mut self) -> Option<Snapshot> {
        let keys = self.overlays.iter().map(|overlay| overlay.entries.len());
        let has_range_deletes = self.overlays.iter().any(|own| !own.deleted.is_empty());
        if keys.sum::<usize>() > KEYS_MAX || has_range_deletes || self.encoded.is_some() {
            return None;
        }
        if self.preview.is_none() {
            let mut preview = Snapshot::new(Arc::clone(&self.inner));
            for family in self.touched() {
                for (key, value) in self.overlays[family as usize].entries.iter() {
                    preview.set_previewed(family, key, value.as_deref());
                }
            }
            self.preview = Some(preview);
        }
        self.preview.as_ref().map(Snapshot::as_committed)
    }
}
