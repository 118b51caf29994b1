//! A consistent view of the database: a storage snapshot together with the catalog.

use std::sync::Arc;

use kalam_engine::{Catalog, Engine, Permits, Rights};
use kalam_model::Caller;
use kalam_store::Snapshot;

/// The rows and the catalog at one point in time. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Moment {
    /// The rows. The snapshot is taken before the catalog, so that the catalog knows the schema version of every row.
    pub snapshot: Snapshot,
    pub catalog: Arc<Catalog>,
}

impl Moment {
    pub fn now(engine: &Engine) -> Self {
        let snapshot = engine.snapshot();
        Self {
            snapshot,
            catalog: engine.catalog(),
        }
    }

    /// Returns the caller's permissions in this view.
    pub fn rights<'a>(&'a self, permits: &'a Permits, caller: &'a Caller) -> Rights<'a> {
        Rights {
            permits,
            caller,
            catalog: &self.catalog,
            snapshot: &self.snapshot,
        }
    }
}
