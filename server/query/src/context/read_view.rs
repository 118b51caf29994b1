//! A consistent view of the database: a storage snapshot together with the catalog.

use std::sync::Arc;

use kalam_engine::{Catalog, Engine, Permits, Rights};
use kalam_model::Caller;
use kalam_store::Snapshot;

/// The database at one moment. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Moment {
    /// Older than the catalog, so that no row is of a version that the catalog does not know.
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

    pub fn rights<'a>(&'a self, permits: &'a Permits, caller: &'a Caller) -> Rights<'a> {
        Rights {
            permits,
            caller,
            catalog: &self.catalog,
            snapshot: &self.snapshot,
        }
    }
}
