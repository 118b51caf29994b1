//! Checks the write lease of a storage from outside the cold tier thread.

use kalam_model::{TableOptions, clock};
use kalam_segment::storage_lease;
use kalam_state::Error;
use kalam_store::{Store, cold_tier};

use super::leases::LeaseStates;
use super::requests::Requests;

/// Access to this node's leases, which waits for the cold tier thread only if a lease must be taken.
#[derive(Clone)]
pub(super) struct LeaseCheck {
    pub store: Store,
    pub states: LeaseStates,
    pub requests: Requests,
}

impl LeaseCheck {
    /// Fails unless this node holds the lease or can take it.
    pub async fn require(&self, id: &str) -> Result<(), Error> {
        if id == TableOptions::LOCAL_STORAGE {
            return Ok(());
        }
        let storage = cold_tier::storage(&self.store.snapshot(), id)?;
        // An unmounted disk lacks the lease's file.
        if self.states.held(clock::system_time()).get(id) == Some(&true)
            && (storage.is_bucket() || storage.get(storage_lease::FILE).await?.is_some())
        {
            return Ok(());
        }
        let id = id.to_owned();
        self.requests
            .run_urgently(move |handles| handles.writable(&id).map(drop))
            .await
    }
}
