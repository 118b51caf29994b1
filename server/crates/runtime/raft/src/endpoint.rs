//! [`Endpoint`], a node from the moment that it listens for other nodes, when it may not be a member yet.
//!
//! A node starts with [`discover`](Endpoint::discover). Depending on the result, it calls [`found`](Endpoint::found) or
//! [`join`](Endpoint::join). It then calls [`start`](Endpoint::start) and
//! [`wait_until_ready`](Endpoint::wait_until_ready). All of them must run in a task of the environment.

mod accept;
mod discover;
mod found;
mod join;
mod readiness;

use std::sync::{Arc, OnceLock};

use kalam_live::Live;
use kalam_model::MemberId;
use kalam_state::Applier;
use kalam_store::Store;
use kalam_store::cluster_records::{Identity, RUN};
use kalam_store::system_records::EmptyKey;
use parking_lot::Mutex;

pub use discover::Discovery;

use crate::environment::Environment;
use crate::error::Error;
use crate::options::{ClusterOptions, Secrets};
use crate::replica::{Replica, ReplicaSetup};
use crate::watched::Watched;

/// A node that is, or is becoming, a cluster member.
pub struct Endpoint<E: Environment> {
    environment: Arc<E>,
    options: ClusterOptions,
    store: Store,
    /// The random number that identifies this process until it has a member id.
    token: u64,
    secrets: Mutex<Secrets>,
    identity: OnceLock<Identity>,
    replica: OnceLock<Replica<E>>,
    waiting_for: Watched<String>,
}

impl<E: Environment> Endpoint<E> {
    /// Checks that the database can be used with these options. `secrets` are those that this node has so far.
    pub fn new(
        environment: Arc<E>,
        options: ClusterOptions,
        store: Store,
        secrets: Secrets,
    ) -> Result<Self, Error> {
        let endpoint = Self {
            token: environment.random()?,
            environment,
            options,
            store,
            secrets: Mutex::new(secrets),
            identity: OnceLock::new(),
            replica: OnceLock::new(),
            waiting_for: Watched::default(),
        };
        if let Some(identity) = endpoint.check_database()? {
            endpoint.identity.get_or_init(|| identity);
        }
        Ok(endpoint)
    }

    /// Returns this node's id, once it is a member.
    pub fn member(&self) -> Option<MemberId> {
        self.identity.get().map(|identity| identity.member)
    }

    /// Sets the secrets that are handed to joining nodes.
    pub fn set_secrets(&self, secrets: Secrets) {
        *self.secrets.lock() = secrets;
    }

    /// Returns a description of what the start of this node is waiting for.
    pub fn waiting_for(&self) -> String {
        self.waiting_for.get()
    }

    /// Starts replicating. `applier` must have been loaded after [`discover`](Self::discover), [`found`](Self::found)
    /// and [`join`](Self::join).
    pub async fn start(&self, applier: Applier, live: Arc<Live>) -> Result<Replica<E>, Error> {
        let identity = self.identity()?.clone();
        let (environment, options, store) = (
            Arc::clone(&self.environment),
            self.options.clone(),
            self.store.clone(),
        );
        let run = self.next_run().await?;
        let replica = Replica::start(
            ReplicaSetup {
                environment,
                options,
                identity,
                run,
                store,
                live,
            },
            applier,
        )
        .await?;
        Ok(self.replica.get_or_init(|| replica).clone())
    }

    /// Takes a run number. It is at least the time in milliseconds, so it is new even if the disk was rolled back.
    async fn next_run(&self) -> Result<u64, Error> {
        let mut batch = self.store.batch();
        let last = RUN.get(&batch, &EmptyKey)?.unwrap_or_default();
        let run = self.environment.now().unix_ms().max(last + 1);
        RUN.put(&mut batch, &EmptyKey, &run);
        self.environment.commit_synced(batch).await?;
        Ok(run)
    }

    fn identity(&self) -> Result<&Identity, Error> {
        self.identity
            .get()
            .ok_or_else(|| Error::stopped("the node is not a member yet"))
    }

    fn replica(&self) -> Result<&Replica<E>, Error> {
        self.replica
            .get()
            .ok_or_else(|| Error::stopped("the node has not started yet"))
    }

    async fn store_identity(&self, identity: Identity) -> Result<(), Error> {
        let mut batch = self.store.batch();
        identity.write(&mut batch)?;
        self.environment.commit_synced(batch).await?;
        self.identity.get_or_init(|| identity);
        Ok(())
    }

    /// Publishes and logs what the start is waiting for, unless that is unchanged.
    fn report_waiting(&self, reason: String) {
        if self.waiting_for.set(reason.clone()) {
            tracing::info!("waiting: {reason}");
        }
    }
}
