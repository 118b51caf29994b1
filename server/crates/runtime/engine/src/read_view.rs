//! A consistent view of the database: a storage snapshot together with the catalog.

use std::sync::Arc;

use kalam_model::Caller;
use kalam_state::{Catalog, Permissions, PolicyCache};
use kalam_store::Snapshot;

use crate::engine::Engine;

/// The rows and the catalog at one point in time. Cheap to clone.
#[derive(Clone)]
pub struct ReadView {
    pub snapshot: Snapshot,
    pub catalog: Arc<Catalog>,
}

impl ReadView {
    #[inline]
    pub fn now(engine: &Engine) -> Self {
        let (snapshot, catalog) = match engine.private() {
            None => engine.state.read_view(engine.store()),
            Some(private) => private.read_view(),
        };
        Self { snapshot, catalog }
    }

    /// Returns the caller's permissions in this view.
    #[inline]
    pub fn permissions<'a>(
        &'a self,
        policy_cache: &'a PolicyCache,
        caller: &'a Caller,
    ) -> Permissions<'a> {
        Permissions {
            policy_cache,
            caller,
            catalog: &self.catalog,
            snapshot: &self.snapshot,
        }
    }
}
