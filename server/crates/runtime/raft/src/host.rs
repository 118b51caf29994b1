//! [`Host`], which runs a cluster member in a real process.
//!
//! Raft and all its connections have the thread `kalam-raft` to themselves, so no query can delay a heartbeat.

mod process_environment;
mod tls;

use std::sync::Arc;
use std::time::Duration;

use kalam_live::Live;
use kalam_model::MemberId;
use kalam_state::cluster::BoxFuture;
use kalam_state::{Applier, Proposer};
use kalam_store::Store;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::endpoint::{Discovery, Endpoint};
use crate::environment::{Environment as _, run_in};
use crate::error::Error;
use crate::options::{ClusterOptions, Secrets};
use crate::recover_single::{Recovered, recover_single};
pub(crate) use process_environment::ProcessEnvironment;
use tls::Tls;

/// The maximum number of concurrent TLS handshakes, which anyone who can reach the port can start.
const HANDSHAKES_MAX: usize = 256;

/// The pause after a failed accept, which usually means that the process has run out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A node that listens for other nodes. Its methods are those of [`Endpoint`], for callers on any thread. Dropping it
/// stops the node.
pub struct Host {
    environment: Arc<ProcessEnvironment>,
    endpoint: Arc<Endpoint<ProcessEnvironment>>,
}

impl Host {
    /// Checks the database, and starts listening on `listen` for nodes that know `secret`. Blocks.
    pub fn listen(
        listen: &str,
        secret: &[u8],
        options: ClusterOptions,
        store: Store,
        secrets: Secrets,
    ) -> Result<Self, Error> {
        let tls = Tls::from_secret(secret)?;
        let environment = Arc::new(ProcessEnvironment::start(tls.clone())?);
        let endpoint = Arc::new(Endpoint::new(
            Arc::clone(&environment),
            options,
            store,
            secrets,
        )?);
        let listener = environment.bind(listen).map_err(|source| Error::Listen {
            address: listen.to_owned(),
            source,
        })?;
        environment.spawn(accept(listener, tls, Arc::clone(&endpoint)));
        Ok(Self {
            environment,
            endpoint,
        })
    }

    /// Turns a member's database, which nothing else may use, into a single node's. Returns `None` if it is one already.
    /// Polling the future blocks.
    pub async fn recover_single(store: &Store) -> Result<Option<Recovered>, Error> {
        // A recovery opens no connection, so the key is never used.
        let environment = Arc::new(ProcessEnvironment::start(Tls::from_secret(&[])?)?);
        let recovered = recover_single(&environment, store).await;
        environment.shut_down();
        recovered
    }

    #[must_use]
    pub fn member(&self) -> Option<MemberId> {
        self.endpoint.member()
    }

    pub fn set_secrets(&self, secrets: Secrets) {
        self.endpoint.set_secrets(secrets);
    }

    #[must_use]
    pub fn waiting_for(&self) -> String {
        self.endpoint.waiting_for()
    }

    pub fn discover(&self) -> BoxFuture<'static, Result<Discovery, Error>> {
        self.run(|endpoint| async move { endpoint.discover().await })
    }

    pub fn found(&self) -> BoxFuture<'static, Result<(), Error>> {
        self.run(|endpoint| async move { endpoint.found().await })
    }

    pub fn join(&self) -> BoxFuture<'static, Result<(), Error>> {
        self.run(|endpoint| async move { endpoint.join().await })
    }

    pub fn start(
        &self,
        applier: Applier,
        live: Arc<Live>,
    ) -> BoxFuture<'static, Result<Arc<dyn Proposer>, Error>> {
        self.run(|endpoint| async move {
            Ok(Arc::new(endpoint.start(applier, live).await?) as Arc<dyn Proposer>)
        })
    }

    pub fn wait_until_ready(&self) -> BoxFuture<'static, Result<(), Error>> {
        self.run(|endpoint| async move { endpoint.wait_until_ready().await })
    }

    pub fn failure(&self) -> BoxFuture<'static, Error> {
        let failed = self.run(|endpoint| async move { Ok(endpoint.failure().await) });
        Box::pin(async move { failed.await.unwrap_or_else(|error| error) })
    }

    fn run<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        &self,
        operation: impl FnOnce(Arc<Endpoint<ProcessEnvironment>>) -> F,
    ) -> BoxFuture<'static, Result<T, Error>> {
        let output = run_in(&*self.environment, operation(Arc::clone(&self.endpoint)));
        Box::pin(async move {
            output
                .await
                .unwrap_or_else(|| Err(Error::stopped("the node is shutting down")))
        })
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.environment.shut_down();
    }
}

async fn accept(listener: TcpListener, tls: Tls, endpoint: Arc<Endpoint<ProcessEnvironment>>) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    while let Ok(handshake) = Arc::clone(&handshakes).acquire_owned().await {
        let Ok((socket, from)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let (tls, endpoint) = (tls.clone(), Arc::clone(&endpoint));
        tokio::spawn(async move {
            let accepted = tls.accept(socket).await;
            drop(handshake);
            match accepted {
                Ok(stream) => endpoint.serve(stream).await,
                Err(error) => {
                    tracing::debug!(%from, %error, "rejected a connection to the cluster port")
                }
            }
        });
    }
}

#[cfg(test)]
mod tests;
